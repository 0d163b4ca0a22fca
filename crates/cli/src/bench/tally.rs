//! Counts and latencies. Each thread has its own tally, and the report adds them up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::code::Code;
use hdrhistogram::Histogram;

use super::answer::Answer;
use super::workload::Operation;

/// The largest latency that the histogram records, in microseconds: an hour.
const MICROS_MAX: u64 = 3_600_000_000;

/// Creates a histogram of latencies in microseconds, with three significant digits.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, MICROS_MAX, 3).expect("the bounds are legal")
}

/// One operation's answers.
#[derive(Clone)]
pub(crate) struct Served {
    /// How many requests found no key or failed their condition. They count as served, and are included in `latency`.
    pub(crate) negative: u64,
    pub(crate) latency: Histogram<u64>,
}

/// The counts since the end of the warm-up.
#[derive(Clone, Default)]
pub(crate) struct Tally {
    pub(crate) sent: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    /// When the last answer came.
    pub(crate) last_answer: Option<Instant>,
    served: [Option<Served>; Operation::ALL.len()],
    /// Error responses, by status and code. They are quick, so they are excluded from the latencies.
    pub(crate) refusals: BTreeMap<(u16, &'static str), Refusals>,
    pub(crate) connections: Connections,
    interval: Interval,
}

/// The error responses of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusals {
    pub(crate) code: Option<Code>,
    pub(crate) count: u64,
}

/// Connection statistics, including the warm-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Connections {
    pub(crate) opened: u64,
    /// Connections that broke or could not be opened.
    pub(crate) broken: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_reason: Option<String>,
}

/// The answers since the last sample of the series.
#[derive(Clone)]
pub(crate) struct Interval {
    pub(crate) refused: u64,
    pub(crate) latency: Histogram<u64>,
}

impl Default for Interval {
    fn default() -> Self {
        Self { refused: 0, latency: histogram() }
    }
}

impl Tally {
    /// Records a response. `latency` counts from when its request was due.
    pub(crate) fn answered(&mut self, operation: Operation, answer: Answer, latency: Duration) {
        let Answer { status, code, bytes, .. } = answer;
        self.bytes_received += bytes;
        let is_negative = matches!(code, Some(Code::KeyNotFound | Code::KeyExists | Code::ValueDiffers));
        if !is_negative && !(200..300).contains(&status) {
            let text = code.map_or("", Code::as_str);
            self.refusals.entry((status, text)).or_insert(Refusals { code, count: 0 }).count += 1;
            self.interval.refused += 1;
            return;
        }
        let micros = u64::try_from(latency.as_micros()).unwrap_or(MICROS_MAX);
        let served =
            self.served[operation as usize].get_or_insert_with(|| Served { negative: 0, latency: histogram() });
        served.negative += u64::from(is_negative);
        served.latency.saturating_record(micros);
        self.interval.latency.saturating_record(micros);
    }

    /// Returns and resets the counts since the previous call.
    pub(crate) fn take_interval(&mut self) -> Interval {
        std::mem::take(&mut self.interval)
    }

    /// Adds another thread's tally.
    pub(crate) fn add(&mut self, other: &Self) {
        let Self { sent, bytes_sent, bytes_received, last_answer, served, refusals, connections, interval } = other;
        self.sent += sent;
        self.bytes_sent += bytes_sent;
        self.bytes_received += bytes_received;
        self.last_answer = self.last_answer.max(*last_answer);
        for (mine, theirs) in self.served.iter_mut().zip(served) {
            match (mine.as_mut(), theirs) {
                (Some(mine), Some(theirs)) => {
                    mine.negative += theirs.negative;
                    mine.latency += &theirs.latency;
                }
                (None, Some(theirs)) => *mine = Some(theirs.clone()),
                (_, None) => {}
            }
        }
        for (kind, theirs) in refusals {
            self.refusals.entry(*kind).or_insert(Refusals { code: theirs.code, count: 0 }).count += theirs.count;
        }
        self.connections.opened += connections.opened;
        self.connections.broken += connections.broken;
        if let Some(reason) = &connections.last_reason {
            self.connections.last_reason = Some(reason.clone());
        }
        self.add_interval(interval);
    }

    /// Adds another thread's answers since the last sample.
    pub(crate) fn add_interval(&mut self, other: &Interval) {
        self.interval.refused += other.refused;
        self.interval.latency += &other.latency;
    }

    /// The answers of each operation that has any.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (Operation, &Served)> {
        Operation::ALL
            .into_iter()
            .zip(&self.served)
            .filter_map(|(operation, served)| Some((operation, served.as_ref()?)))
    }

    /// Merges the results of all operations.
    pub(crate) fn all(&self) -> Served {
        let mut all = Served { negative: 0, latency: histogram() };
        for (_, served) in self.operations() {
            all.negative += served.negative;
            all.latency += &served.latency;
        }
        all
    }

    /// The number of error responses.
    pub(crate) fn refused(&self) -> u64 {
        self.refusals.values().map(|refusals| refusals.count).sum()
    }

    /// The number of responses, including errors.
    pub(crate) fn answers(&self) -> u64 {
        self.operations().map(|(_, served)| served.latency.len()).sum::<u64>() + self.refused()
    }

    /// How many requests are without an answer.
    pub(crate) fn unanswered(&self) -> u64 {
        self.sent.saturating_sub(self.answers())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, code: Option<Code>) -> Answer {
        Answer { status, code, retry_after_seconds: None, is_last: false, bytes: 0 }
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn percentiles_are_those_of_what_was_recorded() {
        let mut tally = Tally::default();
        for millis in 1..=1_000 {
            tally.sent += 1;
            tally.answered(Operation::Get, answer(200, None), millis * MS);
        }
        let latency = tally.all().latency;
        for (quantile, micros) in [(0.5, 500_000), (0.9, 900_000), (0.99, 990_000), (0.999, 999_000), (1.0, 1_000_000)]
        {
            let found = latency.value_at_quantile(quantile);
            assert!(found.abs_diff(micros) * 1_000 <= micros, "{quantile}: {found}");
        }
        assert_eq!((latency.len(), tally.unanswered()), (1_000, 0));
        assert!((latency.mean() - 500_500.0).abs() < 500.0);
    }

    #[test]
    fn only_what_was_served_has_a_latency() {
        let mut tally = Tally { sent: 7, ..Tally::default() };
        tally.answered(Operation::Get, answer(200, None), MS);
        tally.answered(Operation::Get, answer(404, Some(Code::KeyNotFound)), MS);
        tally.answered(Operation::Cas, answer(409, Some(Code::ValueDiffers)), MS);
        for (status, code) in
            [(429, Some(Code::RateLimited)), (503, Some(Code::NoLeader)), (404, Some(Code::RouteNotFound))]
        {
            tally.answered(Operation::Get, answer(status, code), 1_000 * MS);
        }
        let all = tally.all();
        assert_eq!((all.latency.len(), all.negative), (3, 2));
        assert!(all.latency.max() < 2_000);
        assert_eq!((tally.refused(), tally.answers(), tally.unanswered()), (3, 6, 1));
        assert_eq!(tally.refusals[&(429, "rate_limited")].count, 1);
    }

    #[test]
    fn threads_add_up_and_an_interval_is_taken_once() {
        let mut first = Tally { sent: 3, ..Tally::default() };
        first.answered(Operation::Get, answer(200, None), MS);
        first.answered(Operation::Get, answer(429, Some(Code::RateLimited)), MS);
        let mut sum = first.clone();
        sum.answered(Operation::Set, answer(200, None), MS);
        sum.add(&first);
        assert_eq!((sum.sent, sum.answers(), sum.unanswered()), (6, 5, 1));
        assert_eq!(
            sum.operations().map(|(operation, _)| operation).collect::<Vec<_>>(),
            [Operation::Get, Operation::Set]
        );
        let interval = sum.take_interval();
        assert_eq!((interval.latency.len(), interval.refused), (3, 2));
        assert_eq!(sum.take_interval().latency.len(), 0);
    }
}
