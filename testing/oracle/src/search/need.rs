//! Prunes the search by finding the values and the unknown-outcome operations that can still affect an answer.
//!
//! A value is irrelevant if no remaining answer mentions it, and additions cannot turn it into a value that one
//! mentions. It can only be overwritten, be deleted, or make a condition fail. So the search treats all irrelevant
//! values as equal, and likewise all unknown writes of such values. Otherwise it would distinguish states that no
//! remaining answer can tell apart.

use std::collections::BTreeMap;

use super::{Answered, Call};
use crate::register::{Answer, Content, Request};

/// How many mentioned values `last_of` examines individually before it falls back to a coarser bound.
const NEAR_MAX: usize = 32;

/// The position, counted from 1 in call order, of the last answered operation that may depend on something. 0 means
/// that there is none.
type Last = usize;

/// For each value, the last answered operation that mentions it.
#[derive(Debug)]
pub(super) struct Needs {
    mentioned: BTreeMap<i64, Last>,
    /// For each value, the last mention of that value or a higher one.
    from_here_on: BTreeMap<i64, Last>,
    /// For each value, the last operation whose condition expected this value and failed, or may have failed.
    refuted: BTreeMap<i64, Last>,
    /// The last operation whose condition expected an absent key and failed.
    refuted_absence: Last,
    /// The sum of all positive additions, and the sum of all negative additions.
    reach: (i64, i64),
}

impl Needs {
    /// `answered` must be sorted by call time.
    pub(super) fn new(answered: &[Answered], unanswered: &[Call]) -> Self {
        let mut reach = (0_i64, 0_i64);
        for request in answered.iter().map(|it| it.request).chain(unanswered.iter().map(|it| it.request)) {
            if let Request::Bump(by) = request {
                reach = (reach.0.saturating_add(by.max(0)), reach.1.saturating_add(by.min(0)));
            }
        }
        let mut needs = Self {
            mentioned: BTreeMap::new(),
            from_here_on: BTreeMap::new(),
            refuted: BTreeMap::new(),
            refuted_absence: 0,
            reach,
        };
        for (last, Answered { request, answer, .. }) in (1..).zip(answered) {
            match (*request, *answer) {
                (Request::Get, Answer::Content(content)) => needs.mention(content, last),
                (Request::Cas { old, .. }, Answer::Met(is_met)) => {
                    needs.mention(Some(old), last);
                    if !is_met {
                        needs.refuted.insert(old, last);
                    }
                }
                (Request::SetNx(_), Answer::Met(false)) => needs.refuted_absence = last,
                // An expiry acts as a conditional delete, and its condition may have failed.
                (Request::Expire(value), _) => {
                    needs.mention(Some(value), last);
                    needs.refuted.insert(value, last);
                }
                // A sum is clamped at 0, so it may not reveal the previous value.
                (Request::Bump(by), Answer::Sum(sum)) if sum == 0 || by < 0 => {
                    needs.mention(Some(0), last);
                    needs.mention(Some(sum.saturating_sub(by)), last);
                }
                (Request::Bump(by), Answer::Sum(sum)) => needs.mention(Some(sum.saturating_sub(by)), last),
                _ => {}
            }
        }
        // A value that may expire can explain any later answer that needs an absent key.
        for call in unanswered {
            if let Request::Expire(value) = call.request {
                needs.mention(Some(value), answered.len());
            }
        }
        needs.look_from_above();
        // A compare-and-swap with unknown outcome keeps its old value relevant for as long as its new value is
        // relevant.
        loop {
            let mut is_settled = true;
            for call in unanswered {
                let Request::Cas { old, new } = call.request else { continue };
                let last = needs.last_of(new);
                if last > needs.mentioned.get(&old).copied().unwrap_or(0) {
                    needs.mention(Some(old), last);
                    is_settled = false;
                }
            }
            if is_settled {
                return needs;
            }
            needs.look_from_above();
        }
    }

    fn look_from_above(&mut self) {
        let mut highest = 0;
        for (value, last) in self.mentioned.iter().rev() {
            highest = highest.max(*last);
            self.from_here_on.insert(*value, highest);
        }
    }

    fn mention(&mut self, content: Content, last: Last) {
        if let Some(value) = content {
            let known = self.mentioned.entry(value).or_default();
            *known = last.max(*known);
        }
    }

    /// The last operation that depends on `value`, or on a value that additions can make of it. The result is
    /// conservative: it may be too late, but never too early.
    pub(super) fn last_of(&self, value: i64) -> Last {
        let (up, down) = self.reach;
        if down < 0 {
            // With negative additions, a sum may be clamped at 0 and grow again, so any value can lead to any other.
            return self.from_here_on.values().next().copied().unwrap_or(0);
        }
        let near: Vec<Last> =
            self.mentioned.range(value..=value.saturating_add(up)).take(NEAR_MAX + 1).map(|(_, last)| *last).collect();
        if near.len() <= NEAR_MAX {
            return near.into_iter().max().unwrap_or(0);
        }
        self.from_here_on.range(value..).next().map_or(0, |(_, last)| *last)
    }

    /// The last operation whose condition expected `content` and failed, or may have failed.
    pub(super) fn last_refuted(&self, content: Content) -> Last {
        match content {
            Some(value) => self.refuted.get(&value).copied().unwrap_or(0),
            None => self.refuted_absence,
        }
    }

    /// The last operation whose condition failed or may have failed, whatever it expected.
    pub(super) fn last_refuted_at_all(&self) -> Last {
        self.refuted.values().copied().max().unwrap_or(0).max(self.refuted_absence)
    }
}
