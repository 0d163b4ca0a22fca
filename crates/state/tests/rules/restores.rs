//! Replays one tenant's past from a snapshot and the log, and puts it back in place, in pages of a few keys.

use proptest::prelude::*;
use state::{
    command::{Admin, Cleanup, Command, KeyRef, Mode, Write, Writes},
    compare::Comparison,
    history::Moment,
    moves::Progress,
    outcome::{Done, Outcome},
    restore::{
        self, Action, Difference, Fit, Kind, Order, Past, Work,
        missing::{Request, Selection},
    },
    snapshot,
};
use storage::{Engine, KeyRange, Read};

use crate::{
    moves::{ACCEPTED, KEY, Pair, Side, Step, steps},
    words::parse_key,
};

/// A tenant beside a neighbour, and a backup of both.
struct Case {
    pair: Pair,
    backup: (u64, Vec<Vec<u8>>),
    attempt: u64,
}

fn export(side: &Side) -> Vec<Vec<u8>> {
    side.machine.reader().export().map(Result::unwrap).collect()
}

/// The keys without their revisions, which a restore renews.
fn contents(side: &Side) -> Vec<(String, Option<u64>)> {
    side.contents().into_iter().map(|(text, _, ttl_ms)| (text, ttl_ms)).collect()
}

impl Case {
    fn new() -> Self {
        let mut pair = Pair::new();
        pair.stay();
        pair.source.upgrade();
        pair.has_deadlines = true;
        Self { backup: (pair.source.index, export(&pair.source)), pair, attempt: 1 }
    }

    fn run(&mut self, steps: &[Step]) {
        for step in steps {
            match step {
                Step::Carry(..) => {
                    let writes = Writes::of_root([Write::bump(parse_key("a"), 1)], Mode::Plain);
                    self.pair.source.apply(Command::Writes(writes));
                }
                Step::UpgradeTarget => self.backup = (self.pair.source.index, export(&self.pair.source)),
                Step::UpgradeSource => {}
                step => self.pair.step(step),
            }
        }
    }

    /// The state after the entry `index`, without the keys that have expired since.
    fn past(&self, backup: &(u64, Vec<Vec<u8>>), index: u64, is_alone: bool) -> Side {
        let (present, mut past) = (&self.pair.source, Side::new(self.pair.source.now_ms));
        let (scope, pieces) = (present.entity().scope, backup.1.iter().cloned().map(Ok));
        if is_alone { past.machine.install_only(scope, pieces) } else { past.machine.install(pieces) }.unwrap();
        let mut applying = past.machine.begin();
        for entry in &present.log[backup.0 as usize..index as usize] {
            applying.replay(entry, is_alone.then_some(scope)).unwrap();
        }
        applying.commit().unwrap();
        while !past.machine.expire_past(scope, present.now_ms).unwrap() {}
        past
    }

    fn act(&mut self, job: u64, action: Action) -> Outcome {
        let scope = self.pair.source.entity().scope;
        self.pair.source.apply(Command::Restore(restore::Step { scope, job, action }.into()))
    }

    fn discard_spare(&mut self) {
        while matches!(self.act(0, Action::Discard(7)), Outcome::Done(Done::Purged { done: false, .. })) {}
    }

    /// Takes a job up to its switch. Each page arrives twice, and `meanwhile` runs after the first. Returns the job's id.
    fn fill(&mut self, past: &Side, bytes_max: usize, meanwhile: &[Step]) -> u64 {
        let (scope, reader, job) = (past.entity().scope, past.machine.reader(), self.pair.source.index + 1);
        let (point, usage) = (past.machine.applied().point(), reader.usage(scope).unwrap());
        let order =
            Order { kind: Kind::InPlace, source: (KEY, scope), key: KEY, at: Moment::Index(point.index), nonce: job };
        let found = Work::Found(Past { point, keys: usage.keys, bytes: usage.bytes, expired_keys: 0 });
        for action in [Action::Begin(order), Action::Claim(self.attempt), Action::Work(self.attempt, found)] {
            assert_eq!(self.act(job, action), ACCEPTED);
        }
        self.discard_spare();
        let mut progress = Progress::default();
        for number in 0.. {
            let (page, is_last) = reader.page(scope, &mut progress, bytes_max).unwrap();
            (0..2).for_each(|_| {
                assert_eq!(self.act(job, Action::Work(self.attempt, Work::Fill(number, page.clone()))), ACCEPTED)
            });
            self.run(if number == 0 { meanwhile } else { &[] });
            if is_last {
                break;
            }
        }
        job
    }

    fn switch(&mut self, job: u64) {
        for action in [Action::Work(1, Work::Commit(Fit::Keep(0))), Action::Switch, Action::Finish] {
            assert_eq!(self.act(job, action), ACCEPTED);
        }
        self.pair.source.sweep();
    }

    /// Brings back the absent keys. Each step arrives twice, and a new attempt begins after the step `broken_at`, with `meanwhile` before it.
    fn merge(&mut self, past: &Side, bytes_max: usize, (broken_at, meanwhile): (u64, &[Step])) {
        let (scope, reader, job) = (past.entity().scope, past.machine.reader(), self.pair.source.index + 1);
        let (point, request) =
            (past.machine.applied().point(), Request { selection: Selection::default(), again: false });
        let order =
            Order { kind: Kind::Missing, source: (KEY, scope), key: KEY, at: Moment::Index(point.index), nonce: job };
        assert_eq!(self.act(job, Action::BeginMissing(order, request.into())), ACCEPTED);
        for attempt in [0, u64::MAX].map(restore::attempt_number) {
            let found = Work::Found(Past { point, keys: 0, bytes: 0, expired_keys: 0 });
            [Action::Claim(attempt), Action::Work(attempt, found)]
                .into_iter()
                .for_each(|it| assert_eq!(self.act(job, it), ACCEPTED));
            let begun = self.pair.source.machine.reader().jobs().unwrap().remove(0);
            let mut walk = self.pair.source.machine.reader().missing(&begun).unwrap().unwrap().walk(&begun);
            for number in 0.. {
                let present = &self.pair.source;
                let step = walk.step((&reader, &present.machine.reader()), scope, (bytes_max, present.now_ms)).unwrap();
                let work = Action::Work(attempt, Work::Merge(number, step.clone().into(), 0));
                assert_eq!(self.act(job, work.clone()), ACCEPTED);
                if step.is_last() {
                    return;
                }
                assert_eq!(self.act(job, work), ACCEPTED);
                if number == broken_at && attempt == restore::attempt_number(0) {
                    break;
                }
            }
            self.run(meanwhile);
        }
    }

    fn difference(&self, past: &Side) -> Difference {
        let (present, mut comparison) = (&self.pair.source, Comparison::default());
        let readers = (&past.machine.reader(), &present.machine.reader());
        while !comparison.page(readers, present.entity().scope, present.now_ms).unwrap() {}
        comparison.difference
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn only_absent_keys_return_and_each_is_whole(before in steps(), after in steps(), bytes_max in 1..3_000_usize, broken_at in 0..6_u64) {
        let mut case = Case::new();
        case.run(&before);
        let (backup, index) = (case.backup.clone(), case.pair.source.index);
        case.run(&after);
        case.pair.source.sweep();
        let (past, mut expected) = (case.past(&backup, index, true), contents(&case.pair.source));
        let (revisions, names) = (case.pair.source.contents(), String::from_iter(expected.iter().map(|(text, _)| &text[..1])));
        expected.extend(contents(&past).into_iter().filter(|(text, _)| !names.contains(&text[..1])));
        expected.sort();
        case.merge(&past, bytes_max, (broken_at, &[]));
        prop_assert_eq!(contents(&case.pair.source), expected.clone());
        prop_assert!(revisions.iter().all(|it| case.pair.source.contents().contains(it)));
        prop_assert_eq!(case.pair.source.machine.reader().usage(past.entity().scope).unwrap().keys, expected.len() as u64);
        // A replay of the merge gives the same.
        prop_assert_eq!(contents(&case.past(&backup, case.pair.source.index, true)), expected);
    }

    /// The second round replays the first one's restore.
    #[test]
    fn a_restored_tenant_equals_its_past(
        rounds in [(steps(), steps(), 1..3_000_usize), (steps(), steps(), 1..3_000_usize)],
        ends_in_a_spare in any::<bool>(),
    ) {
        let mut case = Case::new();
        for (before, after, bytes_max) in &rounds {
            case.run(before);
            let (backup, index) = (case.backup.clone(), case.pair.source.index);
            let (earlier, meanwhile) = after.split_at(after.len() / 2);
            case.run(earlier);
            let past = case.past(&backup, index, true);
            prop_assert_eq!(past.contents(), case.past(&backup, index, false).contents());

            let job = case.fill(&past, *bytes_max, meanwhile);
            let revision = case.pair.source.machine.reader().usage(past.entity().scope).unwrap().revision;
            case.switch(job);
            let past = case.past(&backup, index, false);
            prop_assert_eq!(contents(&case.pair.source), contents(&past));
            prop_assert!(case.pair.source.contents().iter().all(|(_, new, _)| *new > revision));
            for (write, request, first) in case.pair.written.clone() {
                let again = case.pair.source.write(write, request);
                prop_assert!(again.revision == first.revision && again.result.unwrap().is_replay);
            }
            prop_assert_eq!(case.difference(&past), Difference::default());
        }

        // A backup counts no spare, and deleting the tenant leaves nothing of it.
        let summary = |case: &Case| snapshot::contents(export(&case.pair.source).into_iter().map(Ok)).unwrap();
        let before = summary(&case);
        if ends_in_a_spare {
            let past = case.past(&case.backup, case.backup.0, true);
            case.fill(&past, 1_000, &[]);
        } else {
            case.discard_spare();
        }
        prop_assert_eq!(summary(&case), before);
        let (scope, side) = (case.pair.source.entity().scope, &mut case.pair.source);
        side.apply(Command::Admin(Admin::DeleteKey(KeyRef::Id(KEY))));
        let purge = Command::Cleanup(Cleanup::Purge { scope, rows_max: 9 });
        while matches!(side.apply(purge.clone()), Outcome::Done(Done::Purged { done: false, .. })) {}
        let view = side.machine.engine().view();
        prop_assert!([0x0e, 0x22, 0x23, 0x24, 0x25, 0x33, 0x34].iter().all(|tag| view.scan(KeyRange::prefix(&[*tag])).next().is_none()));
        prop_assert!(side.machine.applied().totals.keys <= 1);
    }
}

#[test]
fn a_dry_run_names_the_keys_that_would_come_back_change_and_go() {
    let mut case = Case::new();
    case.run(&[Step::Set('a', 1, None), Step::Set('b', 1, None), Step::Set('c', 1, None), Step::Set('e', 1, Some(5))]);
    let index = case.pair.source.index;
    case.run(&[
        Step::Delete('a'),
        Step::Set('b', 2, None),
        Step::Set('c', 1, None),
        Step::Set('d', 1, None),
        Step::Wait(9),
    ]);
    let Difference { returning, changing, going, .. } = case.difference(&case.past(&case.backup, index, true));
    assert_eq!(
        [returning, changing, going].map(|keys| keys.first),
        [b"a", b"b", b"d"].map(|name| vec![(0, name.to_vec())])
    );
}

#[test]
fn no_key_returns_twice_and_one_that_is_written_meanwhile_stays() {
    let mut case = Case::new();
    case.run(&['a', 'b', 'c'].map(|name| Step::Set(name, 1, None)));
    let past = case.past(&case.backup, case.pair.source.index, true);
    case.run(&[Step::Flush]);
    case.merge(&past, 1, (0, &[Step::Delete('a'), Step::Set('c', 2, None)]));
    let once = contents(&case.pair.source);
    assert!(once.len() == 2 && once[0] == contents(&past)[1] && once[1] != contents(&past)[2], "{once:?}");
    case.merge(&past, 1, (9, &[]));
    assert_eq!(contents(&case.pair.source), once);
}

#[test]
fn a_cancelled_job_and_an_earlier_attempt_change_nothing() {
    let mut case = Case::new();
    let past = case.past(&case.backup, case.backup.0, true);
    case.run(&[Step::Set('a', 1, None)]);
    let present = case.pair.source.contents();
    for interruption in [Action::Claim(2), Action::Cancel] {
        let job = case.fill(&past, 1_000, &[]);
        assert_eq!(case.act(job, interruption), ACCEPTED);
        for late in [Action::Work(1, Work::Commit(Fit::Keep(0))), Action::Switch] {
            assert!(matches!(case.act(job, late), Outcome::Refused(_)));
        }
        assert_eq!((case.act(job, Action::Cancel), case.pair.source.contents()), (ACCEPTED, present.clone()));
    }
}

#[test]
fn only_a_job_that_an_earlier_release_has_decided_can_be_given_up() {
    for (attempt, is_stuck) in [(1, true), (restore::attempt_number(1), false)] {
        let mut case = Case { attempt, ..Case::new() };
        let past = case.past(&case.backup, case.backup.0, true);
        let job = case.fill(&past, 1_000, &[]);
        assert_eq!(case.act(job, Action::Work(attempt, Work::Commit(Fit::Keep(0)))), ACCEPTED);
        case.run(&[Step::Set('a', 1, None)]);
        let accepted = [Action::Cancel, Action::GiveUp, Action::Switch].map(|action| case.act(job, action) == ACCEPTED);
        assert_eq!(
            (accepted, contents(&case.pair.source) == contents(&past)),
            ([false, is_stuck, !is_stuck], !is_stuck)
        );
    }
}
