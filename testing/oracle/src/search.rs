//! Decides whether the history of one register is linearizable.
//!
//! This is the search of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the memoization of Lowe
//! ("Testing for linearizability", 2017). It repeatedly linearizes an operation that real time allows next and whose
//! answer matches, and never visits a search state twice. A state ([`Place`]) is the set of linearized operations and
//! the resulting value. Of the answered operations of one pipeline, only the first that is left may be next.
//!
//! These rules keep it fast with thousands of operations, hundreds of them with unknown outcome:
//! - A matching read or failed swap is linearized immediately, since it changes nothing in any position.
//! - An operation with unknown outcome may take effect at any time after its call, or never. It is used only when an
//!   answer does not match without it, and is found by searching backwards from the value that the answer needs
//!   (`unknown.rs`). Among identical operations, the earliest call is used first. Using fewer is never worse, so a
//!   state that was reached with fewer is not revisited with more.
//! - Values that no remaining operation depends on are treated as equal, and so are the writes that produced them
//!   (`need.rs`).
//! - The search starts depth-first, which quickly finds an order if there is one. If that runs out of steps, it
//!   restarts breadth-first, in order of the number of explained answers. Each level is small, because states differ
//!   only in what still matters. If no state is left, there is no order.
//!
//! Every prefix of a linearizable history is linearizable. So a binary search finds the first unexplained answer, and
//! the excerpt shows the operations around it.

mod need;
mod unknown;

use std::collections::{BTreeMap, HashMap};

use self::{
    need::Needs,
    unknown::{Goal, Missed, Unknowns, Used},
};
use crate::{
    fault::Finding,
    operation::{Operation, Outcome},
    register::{Answer, Content, Request},
};

/// The step budget of the depth-first search, after which the breadth-first search takes over.
const DEPTH_STEPS_MAX: usize = 400_000;
/// The step budget of the breadth-first search, after which the result is undecided.
const BREADTH_STEPS_MAX: usize = 40_000_000;
/// The maximum number of visited states in memory, after which a search gives up.
const PLACES_MAX: usize = 400_000;
/// How many operations an excerpt shows that returned before the unexplained operation was called.
const BEFORE_MAX: usize = 8;
/// How many concurrent operations an excerpt shows.
const AROUND_MAX: usize = 16;

/// An operation, and the pipeline that it was sent in. A single operation is a pipeline of its own.
#[derive(Clone, Copy)]
pub(crate) struct Sent<'a> {
    pub(crate) operation: &'a Operation,
    pub(crate) pipeline: usize,
}

/// An operation on the register, with its return time and answer if it has them.
#[derive(Clone, Copy, Debug)]
struct Call {
    pipeline: usize,
    called: u64,
    request: Request,
    returned: Option<(u64, Answer)>,
}

/// An operation with a known outcome.
#[derive(Clone, Copy, Debug)]
struct Answered {
    pipeline: usize,
    called: u64,
    returned: u64,
    request: Request,
    answer: Answer,
}

/// Checks the operations of one register, which starts absent. Those of one pipeline must be adjacent and in order.
pub(crate) fn check(operations: &[Sent<'_>]) -> Result<(), Finding> {
    let calls: Vec<Call> = operations.iter().filter_map(call).collect();
    match decide(&calls) {
        Verdict::Linearizable => Ok(()),
        Verdict::Undecided => Err(Finding::Undecided { operations: operations.len() }),
        Verdict::Not(stuck) => Err(explain(operations, &calls, stuck)),
    }
}

fn call(&Sent { operation, pipeline }: &Sent<'_>) -> Option<Call> {
    let returned = match operation.outcome {
        // An expiry without a latest time need never happen. As an answer, it would be tried in every state.
        Outcome::Known { returned_ns: u64::MAX, .. } if matches!(operation.request, Request::Expire(_)) => None,
        Outcome::Known { returned_ns, answer, .. } => Some((returned_ns, answer)),
        Outcome::Unknown => None,
        Outcome::Refused => return None,
    };
    // A read with unknown outcome constrains nothing, so it is dropped.
    (returned.is_some() || !operation.request.is_read()).then_some(Call {
        pipeline,
        called: operation.called_ns,
        request: operation.request,
        returned,
    })
}

/// Finds the shortest prefix of the history that is not linearizable.
fn explain(sent: &[Sent<'_>], calls: &[Call], stuck: Stuck) -> Finding {
    let operations: Vec<&Operation> = sent.iter().filter(|it| call(it).is_some()).map(|it| it.operation).collect();
    let mut ends: Vec<u64> = calls.iter().filter_map(|call| call.returned.map(|(at, _)| at)).collect();
    ends.sort_unstable();
    ends.dedup();
    let mut holds = stuck.holds;
    // Prefixes that end before `good` are linearizable, and the one at `bad` is not. An undecided prefix counts as
    // linearizable.
    let (mut good, mut bad) = (0, ends.len() - 1);
    // Try first where the search got stuck, which is usually the end of the shortest bad prefix.
    let mut guesses = vec![stuck.returned, ends[ends.partition_point(|end| *end < stuck.returned).saturating_sub(1)]];
    while good < bad {
        let guess = guesses.pop().map(|end| ends.partition_point(|it| *it < end)).filter(|at| (good..bad).contains(at));
        let middle = guess.unwrap_or(usize::midpoint(good, bad));
        match decide(&until(calls, ends[middle])) {
            Verdict::Not(stuck) => (bad, holds) = (middle, stuck.holds),
            Verdict::Linearizable | Verdict::Undecided => good = middle + 1,
        }
    }
    let end = ends[bad];
    let returned = |operation: &Operation| match operation.outcome {
        Outcome::Known { returned_ns, .. } => Some(returned_ns),
        Outcome::Unknown | Outcome::Refused => None,
    };
    let first = operations.iter().find(|it| returned(it) == Some(end)).expect("an end is the return of an operation");
    let relevant = operations.iter().filter(|it| it.called_ns <= end && **it != *first);
    let (mut before, mut around): (Vec<&Operation>, Vec<&Operation>) =
        relevant.copied().partition(|it| returned(it).is_some_and(|at| at < first.called_ns));
    before.sort_by_key(|it| std::cmp::Reverse(returned(it)));
    before.truncate(BEFORE_MAX);
    around.sort_by_key(|it| std::cmp::Reverse(it.called_ns));
    around.truncate(AROUND_MAX);
    let mut excerpt: Vec<Operation> = before.into_iter().chain(around).cloned().collect();
    excerpt.sort_by_key(|it| it.called_ns);
    let explained = operations.iter().filter(|it| returned(it).is_some_and(|at| at < end)).count();
    Finding::NotLinearizable { first: Box::new((*first).clone()), explained, holds, excerpt }
}

/// The prefix of the history up to `end`. Operations that return later get an unknown outcome.
fn until(calls: &[Call], end: u64) -> Vec<Call> {
    let known = |call: &Call| Call { returned: call.returned.filter(|(at, _)| *at <= end), ..*call };
    let calls = calls.iter().filter(|call| call.called <= end).map(known);
    calls.filter(|call| call.returned.is_some() || !call.request.is_read()).collect()
}

#[derive(Debug)]
enum Verdict {
    Linearizable,
    Not(Stuck),
    Undecided,
}

/// The furthest state that the search reached.
#[derive(Clone, Copy, Debug)]
struct Stuck {
    holds: Content,
    /// The earliest return time among the operations that are unexplained in that state.
    returned: u64,
}

fn decide(calls: &[Call]) -> Verdict {
    let search = Search::new(calls);
    match search.run(Open::Depth(Vec::new()), DEPTH_STEPS_MAX) {
        Verdict::Undecided => search.run(Open::Breadth(BTreeMap::new()), BREADTH_STEPS_MAX),
        verdict => verdict,
    }
}

/// A state of the search.
#[derive(Clone)]
struct Place {
    /// All answered operations before this index are linearized.
    first: usize,
    /// The indexes after `first` that are also linearized, in ascending order.
    beyond: Vec<usize>,
    /// The operations with unknown outcome that are assumed to have taken effect.
    used: Used,
    /// The register's value.
    content: Content,
}

impl Place {
    /// How many answers are explained.
    fn explained(&self) -> usize {
        self.first + self.beyond.len()
    }
}

/// The states that are still to be explored.
enum Open {
    /// Depth-first: the most recently pushed state first.
    Depth(Vec<Place>),
    /// Breadth-first: fewest explained answers first, then fewest unknown operations used.
    Breadth(BTreeMap<(usize, u32), Vec<Place>>),
}

impl Open {
    fn push(&mut self, place: Place) {
        match self {
            Self::Depth(places) => places.push(place),
            Self::Breadth(places) => places.entry((place.explained(), place.used.total())).or_default().push(place),
        }
    }

    fn pop(&mut self) -> Option<Place> {
        match self {
            Self::Depth(places) => places.pop(),
            Self::Breadth(places) => {
                let mut least = places.first_entry()?;
                let place = least.get_mut().pop();
                if least.get().is_empty() {
                    least.remove();
                }
                place
            }
        }
    }
}

/// The memoization key of a state: the linearized operations and the register's value, without `used`. Values that no
/// remaining operation depends on count as equal.
type Where = (usize, Vec<usize>, Held);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Held {
    This(Content),
    WhatNobodyAsksFor,
}

/// The visited states. For each key it keeps the sets of consumed unknown operations, none of which contains another.
#[derive(Default)]
struct Visited {
    places: HashMap<Where, Vec<Missed>>,
    count: usize,
    /// The number of comparisons made, which counts against the step budget.
    steps: usize,
}

impl Visited {
    /// Records a state. Returns false if it, or a state that is at least as good, was already visited.
    fn add(&mut self, place: Where, missed: Missed) -> bool {
        let known = self.places.entry(place).or_default();
        self.steps += known.len();
        if known.iter().any(|known| known.is_within(&missed)) {
            return false;
        }
        let before = known.len();
        known.retain(|known| !missed.is_within(known));
        known.push(missed);
        self.count = self.count + known.len() - before;
        true
    }
}

struct Search {
    /// The answered operations, sorted by call time.
    answered: Vec<Answered>,
    unknowns: Unknowns,
    needs: Needs,
}

impl Search {
    fn new(calls: &[Call]) -> Self {
        let mut answered: Vec<Answered> = calls
            .iter()
            .filter_map(|call| {
                let (returned, answer) = call.returned?;
                Some(Answered { pipeline: call.pipeline, called: call.called, returned, request: call.request, answer })
            })
            .collect();
        answered.sort_by_key(|it| it.called);
        let unanswered: Vec<Call> = calls.iter().filter(|call| call.returned.is_none()).copied().collect();
        let needs = Needs::new(&answered, &unanswered);
        let unknowns = Unknowns::new(unanswered, &needs);
        Self { answered, unknowns, needs }
    }

    fn run(&self, mut open: Open, steps_max: usize) -> Verdict {
        let mut visited = Visited::default();
        let mut furthest = Place { first: 0, beyond: Vec::new(), used: self.unknowns.none_used(), content: None };
        let mut steps = 0;
        open.push(furthest.clone());
        while let Some(place) = open.pop() {
            if place.first == self.answered.len() {
                return Verdict::Linearizable;
            }
            if place.explained() > furthest.explained() {
                furthest = place.clone();
                if matches!(open, Open::Breadth(_)) {
                    // The search never returns to states with fewer explained answers, so forget them.
                    (visited.places, visited.count) = (HashMap::new(), 0);
                }
            }
            let missed = self.unknowns.missed(&place.used, place.first);
            if visited.add((place.first, place.beyond.clone(), self.held(&place)), missed) {
                steps += self.go_on(&place, &mut open, steps_max.saturating_sub(steps));
            }
            if visited.count > PLACES_MAX || visited.steps + steps > steps_max {
                return Verdict::Undecided;
            }
        }
        let (_, returned) = self.candidates(&furthest);
        Verdict::Not(Stuck { holds: furthest.content, returned })
    }

    fn held(&self, place: &Place) -> Held {
        match place.content {
            Some(value) if self.needs.last_of(value) <= place.first => Held::WhatNobodyAsksFor,
            content => Held::This(content),
        }
    }

    /// Returns the answered operations that may be linearized next, by descending return time, and the horizon: the
    /// latest call time that the next operation may have.
    fn candidates(&self, place: &Place) -> (Vec<usize>, u64) {
        let mut horizon = u64::MAX;
        let mut found = Vec::new();
        for (n, operation) in self.answered.iter().enumerate().skip(place.first) {
            if operation.called > horizon {
                break;
            }
            if place.beyond.binary_search(&n).is_err() {
                horizon = horizon.min(operation.returned);
                found.push(n);
            }
        }
        found.retain(|n| self.answered[*n].called <= horizon);
        // The operations of a pipeline are adjacent, because they share a call time and the sort is stable.
        found.dedup_by_key(|n| self.answered[*n].pipeline);
        found.sort_by_key(|n| std::cmp::Reverse(self.answered[*n].returned));
        (found, horizon)
    }

    /// Pushes the successors of `place` onto `open`, the most promising last. Returns the number of steps taken.
    fn go_on(&self, place: &Place, open: &mut Open, budget: usize) -> usize {
        let (candidates, horizon) = self.candidates(place);
        let mut steps = 1 + candidates.len();
        let fits = |n: usize, content: Content| self.answered[n].request.apply(content).1 == self.answered[n].answer;
        let (fitting, others): (Vec<usize>, Vec<usize>) = candidates.into_iter().partition(|n| fits(*n, place.content));
        let is_still = |n: &&usize| match self.answered[**n].request {
            Request::Get | Request::SetNx(_) | Request::Cas { .. } => {
                self.answered[**n].request.apply(place.content).0 == place.content
            }
            // Adding 0 creates an absent key, so it is certainly a no-op only if the sum is not 0.
            Request::Bump(0) => self.answered[**n].answer != Answer::Sum(0),
            // A bump that is clamped at 0 may be a no-op here but not in another position.
            Request::Set(_) | Request::Delete | Request::Bump(_) | Request::Expire(_) => false,
        };
        if let Some(n) = fitting.iter().find(is_still) {
            open.push(self.done(place, *n));
            return steps;
        }
        // An expiry matches in any state, but has an effect only if the register holds its value.
        let does = |n: usize, content: Content| match self.answered[n].request {
            Request::Expire(value) => content == Some(value),
            _ => fits(n, content),
        };
        let idle = fitting.iter().copied().filter(|n| !does(*n, place.content));
        let others: Vec<usize> = others.into_iter().chain(idle).collect();
        let mut goals: Vec<Goal> = Vec::new();
        for goal in others.iter().flat_map(|n| Goal::of(self.answered[*n].request, self.answered[*n].answer)) {
            if !goals.contains(&goal) {
                goals.push(goal);
            }
        }
        for goal in goals {
            let (chains, taken) = self.unknowns.chains(goal, place, horizon, budget.saturating_sub(steps));
            steps += taken;
            for chain in chains {
                let content = chain.requests.iter().fold(place.content, |content, request| request.apply(content).0);
                let after = Place { used: chain.used, content, ..place.clone() };
                // Linearize the operation that needed the chain immediately. Otherwise the chain could have been
                // applied later.
                for n in others.iter().filter(|n| does(**n, content)) {
                    open.push(self.done(&after, *n));
                }
            }
        }
        for n in &fitting {
            steps += self.forestall(place, *n, horizon, open);
        }
        fitting.into_iter().for_each(|n| open.push(self.done(place, n)));
        steps
    }

    /// If operation `n` expires the register's current value, also tries an unknown swap or bump before it. A blind
    /// write needs no such case, since it can equally follow the expiry. Returns the number of steps taken.
    fn forestall(&self, place: &Place, n: usize, horizon: u64, open: &mut Open) -> usize {
        if place.content.map(Request::Expire) != Some(self.answered[n].request) {
            return 0;
        }
        let (chains, steps) = self.unknowns.chains(Goal::Not(place.content), place, horizon, usize::MAX);
        for chain in chains {
            if let [change @ (Request::Cas { .. } | Request::Bump(_))] = *chain.requests {
                let after = Place { used: chain.used, content: change.apply(place.content).0, ..place.clone() };
                open.push(self.done(&after, n));
            }
        }
        steps
    }

    fn done(&self, place: &Place, n: usize) -> Place {
        let mut next = place.clone();
        next.content = self.answered[n].request.apply(place.content).0;
        let at = next.beyond.partition_point(|it| *it < n);
        next.beyond.insert(at, n);
        let ready = next.beyond.iter().zip(next.first..).take_while(|(done, expected)| **done == *expected).count();
        next.beyond.drain(..ready);
        next.first += ready;
        next
    }
}
