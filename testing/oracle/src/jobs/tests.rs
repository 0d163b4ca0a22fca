use super::*;

const ACKNOWLEDGED: Entry = ((5, 0), 0);
const PENDING: Entry = ((5, 1), 1);
const UNDELIVERED: Entry = ((9, 0), 2);

fn at<T>(called_ns: u64, reply: T) -> Call<T> {
    Call::Answered { called_ns, returned_ns: called_ns + 5, reply }
}

/// Checks a correct ledger after one change.
fn check(change: fn(&mut Ledger)) -> Result<Counts, String> {
    let mut ledger = Ledger {
        adds: vec![at(10, ACKNOWLEDGED.0), at(20, PENDING.0), at(30, UNDELIVERED.0), Call::Unknown, Call::Refused],
        reads: vec![(2, at(40, vec![ACKNOWLEDGED, PENDING]))],
        claims: vec![at(60, vec![PENDING])],
        acks: vec![(ACKNOWLEDGED.0, at(50, true))],
        last_delivered: PENDING.0,
        pending: [PENDING.0].into(),
        entries: vec![ACKNOWLEDGED, PENDING, UNDELIVERED],
        violations: Vec::new(),
    };
    change(&mut ledger);
    ledger.check()
}

#[track_caller]
fn finds(expected: &str, change: fn(&mut Ledger)) {
    let violation = check(change).unwrap_err();
    assert!(violation.contains(expected), "{violation}");
}

#[test]
fn unknown_outcomes_and_overlapping_calls_are_accepted() {
    assert_eq!(check(|_| ()).unwrap()["jobs delivered"], 2);
    check(|it| it.entries.push(((9, 1), 3))).unwrap();
    check(|it| it.adds[2] = at(16, UNDELIVERED.0)).unwrap();
    check(|it| it.reads[0].1 = Call::Unknown).unwrap();
    check(|it| it.acks = vec![(ACKNOWLEDGED.0, Call::Unknown), (PENDING.0, Call::Unknown)]).unwrap();
    check(|it| it.acks.push((ACKNOWLEDGED.0, at(70, false)))).unwrap();
    check(|it| it.claims.push(at(52, vec![ACKNOWLEDGED]))).unwrap();
}

#[test]
fn a_wrong_stream_is_found() {
    finds("has lost", |it| it.entries.truncate(2));
    finds("has lost", |it| it.entries[2].0 = (9, 1));
    finds("in the stream twice", |it| it.entries.push(((9, 1), 2)));
    finds("refused", |it| it.entries.push(((9, 1), 4)));
    finds("never sent", |it| it.entries.push(((9, 1), 5)));
    finds("go back", |it| it.adds[2] = at(14, UNDELIVERED.0));
    finds("out of order", |it| it.entries.swap(0, 1));
    finds("a wrong reply", |it| it.violations.push("a wrong reply".to_owned()));
}

#[test]
fn a_wrong_group_is_found() {
    finds("delivered twice", |it| it.reads.push((1, at(70, vec![PENDING]))));
    finds("has lost", |it| it.reads.push((1, at(70, vec![((9, 1), 3)]))));
    finds("counts as undelivered", |it| it.reads.push((1, at(70, vec![UNDELIVERED]))));
    finds("counts as undelivered", |it| it.pending.extend([UNDELIVERED.0]));
    finds("skipped", |it| it.reads = vec![(1, Call::Unknown), (2, Call::Refused)]);
    finds("neither", |it| it.pending.clear());
    finds("neither", |it| it.acks[0].1 = at(50, false));
    finds("pending after", |it| it.pending.extend([ACKNOWLEDGED.0]));
    finds("acknowledged twice", |it| it.acks.push((ACKNOWLEDGED.0, at(70, true))));
    finds("claimed after", |it| it.claims.push(at(70, vec![ACKNOWLEDGED])));
}
