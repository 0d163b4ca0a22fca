//! Finds chains of operations with unknown outcome that give the register the value that an answer needs.
//!
//! The search runs backwards: from the needed value to an operation that produces it, then to the value which that
//! operation needs, until it reaches a blind write or the register's current value. A chain contains no no-ops and
//! nothing before a blind write, since both would only consume operations that may be needed later.

use std::collections::{BTreeSet, HashMap};

use super::{Call, Place, need::Needs};
use crate::register::{Answer, Content, Request};

/// The value that an answer requires the register to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Goal {
    /// Exactly this content.
    Exactly(Content),
    /// A number up to this one, with absent counting as 0. A bump whose sum was clamped at 0 needs this.
    AtMost(i64),
    /// Any content except this.
    Not(Content),
}

impl Goal {
    /// The alternative goals under which `request` gives `answer`. Empty if the answer needs nothing, or is impossible.
    pub(super) fn of(request: Request, answer: Answer) -> Vec<Self> {
        match (request, answer) {
            (Request::Get, Answer::Content(content)) => vec![Self::Exactly(content)],
            // An expiry matches in any state, but it can make the key absent only if the key holds its value.
            (Request::Expire(value), _) => vec![Self::Exactly(Some(value))],
            (Request::SetNx(_), Answer::Met(true)) => vec![Self::Exactly(None)],
            (Request::SetNx(_), Answer::Met(false)) => vec![Self::Not(None)],
            (Request::Cas { old, .. }, Answer::Met(true)) => vec![Self::Exactly(Some(old))],
            (Request::Cas { old, .. }, Answer::Met(false)) => vec![Self::Not(Some(old))],
            (Request::Bump(by), Answer::Sum(sum)) => before_bump(by, sum),
            _ => Vec::new(),
        }
    }

    fn is_met(self, content: Content) -> bool {
        match self {
            Self::Exactly(wanted) => content == wanted,
            Self::AtMost(most) => content.unwrap_or(0) <= most,
            Self::Not(unwanted) => content != unwanted,
        }
    }
}

/// The values from which a bump gives this sum.
fn before_bump(by: i64, sum: i64) -> Vec<Goal> {
    match sum.checked_sub(by) {
        Some(_) if sum < 0 => Vec::new(),
        Some(most) if sum == 0 => vec![Goal::AtMost(most)],
        Some(0) => vec![Goal::Exactly(Some(0)), Goal::Exactly(None)],
        Some(before) => vec![Goal::Exactly(Some(before))],
        None => Vec::new(),
    }
}

/// How many operations of each [`Kind`] have taken effect. They are used in call order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Used(Vec<u32>);

impl Used {
    pub(super) fn total(&self) -> u32 {
        self.0.iter().sum()
    }
}

/// The counts of consumed unknown operations that the rest of the history could still need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Missed(Vec<u32>);

impl Missed {
    /// Whether `other` has consumed at least as many of every kind.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own <= other)
    }
}

/// The remaining use of a [`Kind`] once no operation depends on its particular value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spent {
    /// It is interchangeable with any other blind write.
    Write,
    /// It is interchangeable with any other write to an absent key.
    WriteWhereAbsent,
    /// It can no longer explain any answer.
    Nothing,
}

/// A group of identical operations with unknown outcome.
struct Kind {
    request: Request,
    /// The call times, in ascending order.
    calls: Vec<u64>,
    /// The index from which no answered operation depends on this particular kind.
    last: usize,
    spent: Spent,
}

/// Operations that take effect one after another.
pub(super) struct Chain {
    pub(super) requests: Vec<Request>,
    /// The unknown operations consumed so far, including this chain's.
    pub(super) used: Used,
}

/// All operations with unknown outcome, grouped by request.
pub(super) struct Unknowns {
    kinds: Vec<Kind>,
    /// The index from which no answered operation has a failed condition.
    last_refuted: usize,
    /// For each value, the kinds that write it.
    writers: HashMap<Content, Vec<usize>>,
    /// The kinds that are bumps, with their amounts.
    bumps: Vec<(usize, i64)>,
    /// Every number from which a chain of bumps may start.
    sources: BTreeSet<i64>,
}

impl Unknowns {
    pub(super) fn new(mut unanswered: Vec<Call>, needs: &Needs) -> Self {
        unanswered.sort_by_key(|call| call.called);
        let mut numbers: HashMap<Request, usize> = HashMap::new();
        let mut unknowns = Self {
            kinds: Vec::new(),
            last_refuted: needs.last_refuted_at_all(),
            writers: HashMap::new(),
            bumps: Vec::new(),
            sources: BTreeSet::from([0]),
        };
        for Call { called, request, .. } in unanswered {
            let number = *numbers.entry(request).or_insert_with(|| unknowns.add_kind(request, needs));
            unknowns.kinds[number].calls.push(called);
        }
        unknowns
    }

    fn add_kind(&mut self, request: Request, needs: &Needs) -> usize {
        let number = self.kinds.len();
        let (written, last, spent) = match request {
            Request::Set(value) => (Some(Some(value)), needs.last_of(value), Spent::Write),
            Request::SetNx(value) => (Some(Some(value)), needs.last_of(value), Spent::WriteWhereAbsent),
            Request::Cas { old, new } => {
                (Some(Some(new)), needs.last_of(new).max(needs.last_refuted(Some(old))), Spent::Nothing)
            }
            Request::Delete | Request::Expire(_) => (Some(None), usize::MAX, Spent::Nothing),
            Request::Bump(_) => (None, usize::MAX, Spent::Nothing),
            // Never unknown: such reads are dropped.
            Request::Get => (None, 0, Spent::Nothing),
        };
        if let Some(written) = written {
            self.writers.entry(written).or_default().push(number);
            self.sources.extend(written);
        }
        if let Request::Bump(by) = request {
            self.bumps.push((number, by));
        }
        self.kinds.push(Kind { request, calls: Vec::new(), last, spent });
        number
    }

    /// Reduces `used` to the counts that still matter once the answered operations before `first` are explained. Kinds
    /// that have become interchangeable are summed. That is sound because each used operation was already called, so
    /// the unused ones that were called remain available.
    pub(super) fn missed(&self, used: &Used, first: usize) -> Missed {
        let (mut writes, mut writes_where_absent) = (0, 0);
        let mut missed = Vec::with_capacity(used.0.len() + 2);
        for (kind, count) in self.kinds.iter().zip(&used.0) {
            match kind.spent {
                _ if kind.last > first => missed.push(*count),
                Spent::Write => writes += count,
                Spent::WriteWhereAbsent => writes_where_absent += count,
                Spent::Nothing => {}
            }
        }
        if self.last_refuted > first {
            missed.extend([writes, writes_where_absent]);
        }
        Missed(missed)
    }

    pub(super) fn none_used(&self) -> Used {
        Used(vec![0; self.kinds.len()])
    }

    /// Returns all chains of operations called by `horizon` that lead from `place` to `goal`, and the number of steps
    /// taken. The list is complete unless the steps exceed `budget`.
    pub(super) fn chains(&self, goal: Goal, place: &Place, horizon: u64, budget: usize) -> (Vec<Chain>, usize) {
        let Place { first, content, .. } = *place;
        let mut looking = Looking { unknowns: self, first, content, horizon, budget, steps: 0, found: Vec::new() };
        looking.look(goal, &mut place.used.clone(), &mut Vec::new());
        (looking.found, looking.steps)
    }
}

/// One search for chains.
struct Looking<'a> {
    unknowns: &'a Unknowns,
    /// All answered operations before this one are explained.
    first: usize,
    /// The register's value before the chain.
    content: Content,
    horizon: u64,
    budget: usize,
    steps: usize,
    found: Vec<Chain>,
}

impl Looking<'_> {
    /// Extends a chain backwards until `goal` is met. `later` holds the end of the chain, in reverse order.
    fn look(&mut self, goal: Goal, used: &mut Used, later: &mut Vec<Request>) {
        self.steps += 1;
        if self.steps > self.budget {
            return;
        }
        if goal.is_met(self.content) {
            let requests = later.iter().rev().copied().collect();
            self.found.push(Chain { requests, used: used.clone() });
            return;
        }
        match goal {
            Goal::Exactly(wanted) => {
                for kind in self.unknowns.writers.get(&wanted).into_iter().flatten() {
                    self.write(*kind, used, later);
                }
                self.bumps(goal, used, later);
            }
            Goal::AtMost(_) => {
                for kind in 0..self.unknowns.kinds.len() {
                    let request = self.unknowns.kinds[kind].request;
                    let written = request.apply(needed(request)).0;
                    if !matches!(request, Request::Bump(_)) && goal.is_met(written) {
                        self.write(kind, used, later);
                    }
                }
                self.bumps(goal, used, later);
            }
            // The register holds the one excluded value, so any change is enough. The rest of a longer chain can follow
            // the answer.
            Goal::Not(_) => self.any_change(used, later),
        }
    }

    /// Tries each operation that changes the register's value, but only one of those that are interchangeable.
    fn any_change(&mut self, used: &mut Used, later: &mut Vec<Request>) {
        let mut spent: Vec<Spent> = Vec::new();
        for (number, kind) in self.unknowns.kinds.iter().enumerate() {
            self.steps += 1;
            let is_spent = kind.last <= self.first;
            if kind.request.apply(self.content).0 == self.content || is_spent && spent.contains(&kind.spent) {
                continue;
            }
            let before = self.found.len();
            self.with(number, used, later, |looking, used, later| looking.end(used, later));
            if is_spent && kind.spent != Spent::Nothing && self.found.len() > before {
                spent.push(kind.spent);
            }
        }
    }

    /// Uses a write that produces the needed value, and then searches for that write's own precondition.
    fn write(&mut self, kind: usize, used: &mut Used, later: &mut Vec<Request>) {
        let needs = match self.unknowns.kinds[kind].request {
            // The chain would make the key absent twice.
            Request::SetNx(_) if later.iter().any(|request| matches!(request, Request::Expire(_))) => return,
            Request::SetNx(_) => Some(Goal::Exactly(None)),
            Request::Expire(value) => Some(Goal::Exactly(Some(value))),
            Request::Cas { old, new } if old != new => Some(Goal::Exactly(Some(old))),
            Request::Cas { .. } => return,
            Request::Set(_) | Request::Delete | Request::Get | Request::Bump(_) => None,
        };
        self.with(kind, used, later, |looking, used, later| match needs {
            Some(goal) => looking.look(goal, used, later),
            None => looking.end(used, later),
        });
    }

    /// Tries each bump that would meet `goal`, if the value that it needs is reachable.
    fn bumps(&mut self, goal: Goal, used: &mut Used, later: &mut Vec<Request>) {
        let unknowns = self.unknowns;
        for (kind, by) in &unknowns.bumps {
            let before = match goal {
                Goal::Exactly(Some(sum)) => before_bump(*by, sum),
                Goal::AtMost(most) if most >= 0 => vec![Goal::AtMost(most.saturating_sub(*by))],
                Goal::Exactly(None) | Goal::AtMost(_) | Goal::Not(_) => Vec::new(),
            };
            for goal in before {
                if self.is_in_reach(goal, used) {
                    self.with(*kind, used, later, |looking, used, later| looking.look(goal, used, later));
                }
            }
        }
    }

    /// Whether the remaining bumps could reach the needed number from any possible starting value.
    fn is_in_reach(&self, goal: Goal, used: &Used) -> bool {
        let Goal::Exactly(Some(wanted)) = goal else { return true };
        let (mut up, mut down) = (0_i64, 0_i64);
        for (kind, by) in &self.unknowns.bumps {
            let left = self.unknowns.kinds[*kind].calls.len() as u64 - u64::from(used.0[*kind]);
            let sum = by.saturating_mul(i64::try_from(left).unwrap_or(i64::MAX));
            (up, down) = (up.saturating_add(sum.max(0)), down.saturating_add(sum.min(0)));
        }
        let range = wanted.saturating_sub(up)..=wanted.saturating_sub(down);
        // 0 is always in `sources`, because a decrement can clamp the sum at 0, from where later bumps continue.
        self.content.is_some_and(|content| range.contains(&content))
            || self.unknowns.sources.range(range).next().is_some()
    }

    fn with(
        &mut self,
        kind: usize,
        used: &mut Used,
        later: &mut Vec<Request>,
        then: impl FnOnce(&mut Self, &mut Used, &mut Vec<Request>),
    ) {
        let Kind { request, calls, .. } = &self.unknowns.kinds[kind];
        if calls.get(used.0[kind] as usize).is_some_and(|called| *called <= self.horizon) {
            used.0[kind] += 1;
            later.push(*request);
            then(self, used, later);
            later.pop();
            used.0[kind] -= 1;
        }
    }

    /// Records a complete chain, whose first operation needs no other operation before it.
    fn end(&mut self, used: &Used, later: &[Request]) {
        self.steps += 1;
        self.found.push(Chain { requests: later.iter().rev().copied().collect(), used: used.clone() });
    }
}

/// The value that a request needs in order to take effect.
fn needed(request: Request) -> Content {
    match request {
        Request::Cas { old, .. } | Request::Expire(old) => Some(old),
        Request::Get | Request::Set(_) | Request::SetNx(_) | Request::Delete | Request::Bump(_) => None,
    }
}
