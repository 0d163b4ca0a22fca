//! A model of the lease rules under random schedules. Three nodes with drifting clocks restart, are removed, and
//! replace the leader without its knowledge. Messages arrive late.

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;
use state::ids::NodeId;

use super::{
    NodeProcess,
    granted::{Barrier, GrantedLeases, Leave},
    held::HeldLease,
};
use crate::timing::NODE_LEASE_MARGIN;

const NODES: usize = 3;

/// An event of a schedule.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The node requests a lease. The leader's confirmation, grant and reply are each delayed.
    Renew { node: usize, up_ms: u64, hold_ms: u64, down_ms: u64 },
    /// The node applies what is committed.
    Apply { node: usize },
    /// The node reports its applied index, and the report arrives late.
    Report { node: usize, after_ms: u64 },
    /// A change is committed.
    Change,
    /// An administrator waits for all changes so far to be in force.
    Barrier,
    /// Another leader is elected, or the same again.
    Elect { node: usize },
    /// The node's process dies and another starts, which has applied less.
    Restart { node: usize, lost: u64 },
    /// The leader begins to remove a node.
    Depart { node: usize },
    /// Each leader checks whether its departing nodes may leave.
    CheckDepartures,
    /// Each leader whose check succeeded proposes the removal.
    Propose,
    /// Time passes.
    Wait { ms: u64 },
}

fn step() -> impl Strategy<Value = Step> {
    let node = || 0..NODES;
    let mostly = |usual: std::ops::Range<u64>| prop_oneof![2 => Just(0), 1 => usual];
    prop_oneof![
        6 => (node(), mostly(0..1_500), mostly(0..1_500), mostly(0..3_500))
            .prop_map(|(node, up_ms, hold_ms, down_ms)| Step::Renew { node, up_ms, hold_ms, down_ms }),
        4 => node().prop_map(|node| Step::Apply { node }),
        2 => (node(), mostly(0..2_000)).prop_map(|(node, after_ms)| Step::Report { node, after_ms }),
        2 => Just(Step::Change),
        2 => Just(Step::Barrier),
        1 => node().prop_map(|node| Step::Elect { node }),
        1 => (node(), 0_u64..4).prop_map(|(node, lost)| Step::Restart { node, lost }),
        1 => node().prop_map(|node| Step::Depart { node }),
        1 => Just(Step::CheckDepartures),
        1 => Just(Step::Propose),
        4 => (1_u64..2_000).prop_map(|ms| Step::Wait { ms }),
    ]
}

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Without {
    Nothing,
    Floor,
    NewLeadersPatience,
    CountingFromTheQuestion,
    Margin,
    Processes,
    WaitingBeforeANodeLeaves,
    RefusingWhoLeaves,
    ProposingInTheSameTerm,
}

/// A node's lease request.
#[derive(Clone, Copy, Debug)]
struct Question {
    node: usize,
    process: u64,
    number: u64,
    /// By the node's clock.
    asked_at: Duration,
    applied: u64,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Confirm { at: usize, hold_ms: u64, down_ms: u64, question: Question },
    Grant { at: usize, process: u64, term: u64, down_ms: u64, question: Question },
    Answer(Question),
    Report { at: usize, process: NodeProcess, applied: u64 },
}

struct Node {
    process: u64,
    lease: HeldLease,
    leases: GrantedLeases,
    applied: u64,
    /// The number of the node's latest lease request.
    asked: u64,
    /// How fast its clock runs.
    rate: f64,
}

/// A barrier in progress on a leader that has confirmed its leadership.
struct Waiting {
    at: usize,
    process: u64,
    term: u64,
    index: u64,
    members: BTreeSet<NodeId>,
}

/// A removal under way.
struct Removal {
    at: usize,
    process: u64,
    term: u64,
    node: NodeId,
    may_leave: bool,
}

struct Model {
    without: Without,
    /// The true time.
    now: Duration,
    term: u64,
    leader: Option<usize>,
    committed: u64,
    acknowledged: u64,
    members: BTreeSet<NodeId>,
    nodes: Vec<Node>,
    events: Vec<(Duration, Event)>,
    barriers: Vec<Waiting>,
    removals: Vec<Removal>,
    is_broken: bool,
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

impl Model {
    fn new(rates: [f64; NODES], without: Without) -> Self {
        let node = |rate| Node {
            process: 100,
            lease: HeldLease::default(),
            leases: GrantedLeases::default(),
            applied: 0,
            asked: 0,
            rate,
        };
        let mut model = Self {
            without,
            now: Duration::from_secs(10),
            term: 0,
            leader: None,
            committed: 0,
            acknowledged: 0,
            members: (0..NODES).map(id).collect(),
            nodes: rates.map(node).into(),
            events: Vec::new(),
            barriers: Vec::new(),
            removals: Vec::new(),
            is_broken: false,
        };
        model.elect(0);
        model.nodes.iter_mut().for_each(|node| node.applied = 1);
        model
    }

    /// The time by a node's clock.
    fn clock(&self, node: usize) -> Duration {
        self.now.mul_f64(self.nodes[node].rate)
    }

    fn process(&self, node: usize, process: u64) -> NodeProcess {
        NodeProcess { node: id(node), id: if self.without == Without::Processes { 0 } else { process } }
    }

    fn elect(&mut self, node: usize) {
        self.term += 1;
        self.leader = Some(node);
        // The new leader commits its first entry.
        self.committed += 1;
        self.nodes[node].applied = self.committed;
        let (term, applied, now) = (self.term, self.committed, self.clock(node));
        assert!(self.nodes[node].leases.enter(term, applied, now));
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.events.push((self.now + Duration::from_millis(ms), event));
    }

    fn run(&mut self, step: Step) {
        let mut wait = Duration::ZERO;
        match step {
            Step::Renew { node, up_ms, hold_ms, down_ms } => {
                let asked_at = self.clock(node);
                let Node { asked, process, applied, .. } = &mut self.nodes[node];
                *asked += 1;
                let question = Question { node, process: *process, number: *asked, asked_at, applied: *applied };
                if let Some(at) = self.leader {
                    self.after(up_ms, Event::Confirm { at, hold_ms, down_ms, question });
                }
            }
            Step::Apply { node } => self.nodes[node].applied = self.committed,
            Step::Report { node, after_ms } => {
                let Node { process, applied, .. } = self.nodes[node];
                let process = self.process(node, process);
                if let Some(at) = self.leader {
                    self.after(after_ms, Event::Report { at, process, applied });
                }
            }
            Step::Change => self.change(),
            Step::Barrier => self.barrier(),
            Step::Elect { node } => {
                // A removed node cannot be elected.
                if self.members.contains(&id(node)) {
                    self.elect(node);
                }
            }
            Step::Restart { node, lost } => self.restart(node, lost),
            Step::Depart { node } => self.depart(node),
            Step::CheckDepartures => self.look(),
            Step::Propose => self.propose(),
            Step::Wait { ms } => wait = Duration::from_millis(ms),
        }
        self.pass(wait);
    }

    fn change(&mut self) {
        if let Some(leader) = self.leader {
            self.committed += 1;
            self.nodes[leader].applied = self.committed;
        }
    }

    fn barrier(&mut self) {
        let Some(at) = self.leader else { return };
        let index = self.committed;
        self.nodes[at].applied = index;
        self.nodes[at].leases.raise_floor(index);
        let members = match self.without {
            Without::NewLeadersPatience => BTreeSet::new(),
            _ => self.members.clone(),
        };
        let process = self.nodes[at].process;
        self.barriers.push(Waiting { at, process, term: self.term, index, members });
    }

    fn restart(&mut self, node: usize, lost: u64) {
        if self.leader == Some(node) {
            self.leader = None;
        }
        let node = &mut self.nodes[node];
        node.process -= 1;
        node.lease = HeldLease::default();
        node.leases = GrantedLeases::default();
        node.applied = node.applied.saturating_sub(lost);
    }

    fn depart(&mut self, node: usize) {
        let Some(at) = self.leader.filter(|leader| *leader != node && self.members.contains(&id(node))) else {
            return;
        };
        if self.without != Without::RefusingWhoLeaves {
            self.nodes[at].leases.begin_departure(id(node));
        }
        let process = self.nodes[at].process;
        self.removals.push(Removal { at, process, term: self.term, node: id(node), may_leave: false });
    }

    fn look(&mut self) {
        let mut removals = std::mem::take(&mut self.removals);
        removals.retain(|removal| removal.process == self.nodes[removal.at].process);
        for removal in &mut removals {
            let leave =
                self.nodes[removal.at].leases.may_leave(removal.term, &[removal.node].into(), self.clock(removal.at));
            removal.may_leave |= leave == Leave::Now || self.without == Without::WaitingBeforeANodeLeaves;
        }
        self.removals = removals;
    }

    /// A proposal is never committed if its leader was deposed, or if it is bound to a different term.
    fn propose(&mut self) {
        let removals = std::mem::take(&mut self.removals);
        let (ready, rest): (Vec<_>, Vec<_>) = removals.into_iter().partition(|removal| removal.may_leave);
        self.removals = rest;
        for Removal { at, process, term, node, .. } in ready {
            if process != self.nodes[at].process {
                continue;
            }
            let is_in_term = term == self.term || self.without == Without::ProposingInTheSameTerm;
            if self.leader == Some(at) && is_in_term && self.members.remove(&node) {
                self.change();
            }
            if self.without != Without::RefusingWhoLeaves {
                self.nodes[at].leases.end_departure(node);
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        loop {
            self.events.sort_by_key(|(at, _)| *at);
            if self.events.first().is_none_or(|(at, _)| *at > until) {
                break;
            }
            let (at, event) = self.events.remove(0);
            self.now = self.now.max(at);
            self.happen(event);
            self.check();
        }
        self.now = until;
        self.check();
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Confirm { at, hold_ms, down_ms, question } => {
                if self.leader == Some(at) {
                    let (process, term) = (self.nodes[at].process, self.term);
                    self.after(hold_ms, Event::Grant { at, process, term, down_ms, question });
                }
            }
            Event::Grant { at, process, term, down_ms, question } => {
                let now = self.clock(at);
                let asking = self.process(question.node, question.process);
                let (applied, is_member) = match self.without {
                    Without::Floor => (u64::MAX, true),
                    _ => (question.applied, self.members.contains(&asking.node)),
                };
                let now = if self.without == Without::Margin { now - NODE_LEASE_MARGIN } else { now };
                let Node { leases, process: running, .. } = &mut self.nodes[at];
                if *running == process
                    && leases.enter(term, 0, now)
                    && leases.renew(asking, applied, is_member, now).granted
                {
                    self.after(down_ms, Event::Answer(question));
                }
            }
            Event::Answer(question) => {
                let now = self.clock(question.node);
                let node = &self.nodes[question.node];
                if node.process == question.process && node.asked == question.number {
                    let from_now = self.without == Without::CountingFromTheQuestion;
                    node.lease.granted(if from_now { now } else { question.asked_at });
                }
            }
            Event::Report { at, process, applied } => self.nodes[at].leases.applied(process, applied),
        }
    }

    /// Acknowledges the changes whose barriers have passed, then checks whether a serving node lacks one of them.
    fn check(&mut self) {
        let barriers = std::mem::take(&mut self.barriers);
        for barrier in barriers {
            let Node { leases, process, .. } = &self.nodes[barrier.at];
            if *process != barrier.process || leases.term != barrier.term {
                continue;
            }
            if leases.barrier(barrier.index, &barrier.members, self.clock(barrier.at)) == Barrier::Passed {
                self.acknowledged = self.acknowledged.max(barrier.index);
            } else {
                self.barriers.push(barrier);
            }
        }
        self.is_broken |= (0..NODES).any(|node| {
            let Node { lease, applied, .. } = &self.nodes[node];
            lease.is_valid(self.clock(node)) && *applied < self.acknowledged
        });
    }
}

const EQUAL: [f64; NODES] = [1.0; NODES];

fn breaks(rates: [f64; NODES], steps: &[Step], without: Without) -> bool {
    let mut model = Model::new(rates, without);
    steps.iter().for_each(|step| model.run(*step));
    model.is_broken
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]
    /// No node serves under keys and limits older than an acknowledged change, whatever happens.
    #[test]
    fn what_is_acknowledged_is_in_force_wherever_a_node_serves(
        rates in prop::array::uniform3(0.99..1.01_f64),
        steps in prop::collection::vec(step(), 1..80),
    ) {
        prop_assert!(!breaks(rates, &steps, Without::Nothing));
    }
}

#[test]
fn each_rule_is_needed() {
    use Step::{Apply, Barrier, Change, CheckDepartures, Depart, Elect, Propose, Restart, Wait};
    let renew = |node| Step::Renew { node, up_ms: 0, hold_ms: 0, down_ms: 0 };
    let settled = Wait { ms: 4_000 };
    // Node 2 leads, the others but node 1 have asked it, and a change is acknowledged.
    let change_without_1 = [Elect { node: 2 }, Change, Apply { node: 0 }, renew(0), renew(2), Barrier];
    let followed_by_it = |steps: &[Step]| [steps, &change_without_1[..]].concat();
    let late_answer = Step::Renew { node: 1, up_ms: 0, hold_ms: 0, down_ms: 2_900 };
    let late_question = Step::Renew { node: 1, up_ms: 500, hold_ms: 0, down_ms: 0 };
    let cases = [
        (Without::Floor, EQUAL, vec![settled, Change, Barrier, renew(1)]),
        (Without::NewLeadersPatience, EQUAL, vec![renew(1), Elect { node: 2 }, Change, Barrier]),
        (
            Without::CountingFromTheQuestion,
            EQUAL,
            vec![settled, late_answer, Wait { ms: 3_000 }, Change, Barrier, Wait { ms: 500 }],
        ),
        (Without::Margin, [1.01, 0.99, 1.0], vec![settled, renew(1), Change, Barrier, Wait { ms: 3_000 }]),
        (
            Without::Processes,
            EQUAL,
            vec![
                settled,
                Change,
                Apply { node: 1 },
                late_question,
                Restart { node: 1, lost: 1 },
                renew(1),
                Wait { ms: 600 },
                Barrier,
            ],
        ),
        (
            Without::WaitingBeforeANodeLeaves,
            EQUAL,
            followed_by_it(&[settled, renew(1), Depart { node: 1 }, CheckDepartures, Propose]),
        ),
        (
            Without::RefusingWhoLeaves,
            EQUAL,
            followed_by_it(&[settled, Depart { node: 1 }, CheckDepartures, renew(1), Propose]),
        ),
        (
            Without::ProposingInTheSameTerm,
            EQUAL,
            followed_by_it(&[
                settled,
                Depart { node: 1 },
                CheckDepartures,
                Elect { node: 2 },
                Apply { node: 1 },
                renew(1),
                Elect { node: 0 },
                Propose,
            ]),
        ),
    ];
    for (without, rates, steps) in cases {
        assert!(breaks(rates, &steps, without), "{without:?} does not break");
        assert!(!breaks(rates, &steps, Without::Nothing), "{without:?}");
    }
    // Guards against a vacuous model: some change must be acknowledged, and some node must serve.
    let mut model = Model::new(EQUAL, Without::Nothing);
    let usual = [renew(0), renew(1), renew(2), Change, Barrier, Apply { node: 1 }, Apply { node: 2 }];
    let reports = (0..NODES).map(|node| Step::Report { node, after_ms: 0 });
    usual.into_iter().chain(reports).for_each(|step| model.run(step));
    assert!(model.acknowledged == model.committed && model.nodes[1].lease.is_valid(model.clock(1)));
}
