//! Moves a tenant between two state machines while it is written, in chunks of a few keys.

use std::sync::Arc;

use proptest::{collection::vec, prelude::*, sample::select};
use state::{
    api_keys::Entity,
    apply::{Content, Entry, Payload, StateMachine},
    changes::Change,
    collection::{Edit, Gaps, Kind, Members, Order, Score, Source, position, stream},
    command::{
        Admin, Atomic, Batch, Cleanup, Command, Condition, Expire, Expiry, Flush, KeyRef, Mode, Once, RaiseLevel,
        Write, Writes,
    },
    ids::{ApiKeyHash, ApiKeyId, Position, ScopeId, Slot, Store},
    moves::{Chunk, Move, MoveId, Residence},
    outcome::{Done, Outcome, Rejection, WritesOutcome},
    tenant::Tenant,
};
use storage::{Engine, KeyRange, MemoryEngine, Read};
use uuid::Uuid;

use crate::words::{parse_key, parse_value};

pub(crate) const KEY: ApiKeyId = ApiKeyId(Uuid::from_u128(1));
const NAMES: std::ops::RangeInclusive<char> = 'a'..='f';
pub(crate) const ACCEPTED: Outcome = Outcome::Done(Done::Accepted);

pub(crate) struct Side {
    pub(crate) machine: StateMachine<MemoryEngine>,
    pub(crate) index: u64,
    pub(crate) now_ms: u64,
    changes: Vec<Change>,
    pub(crate) log: Vec<Entry>,
}

impl Side {
    pub(crate) fn new(now_ms: u64) -> Self {
        let machine = StateMachine::open(Arc::default(), Store::Values).unwrap();
        Self { machine, index: 0, now_ms, changes: Vec::new(), log: Vec::new() }
    }

    /// Applies a command as a follower decodes it, and checks the whole state.
    pub(crate) fn apply(&mut self, command: Command) -> Outcome {
        let batch = postcard::to_stdvec(&Batch { time_unix_ms: self.now_ms, commands: vec![command] }).unwrap();
        let (batch, mut applying) = (postcard::from_bytes::<Batch>(&batch).unwrap(), self.machine.begin());
        self.index += 1;
        applying.record(Some(Arc::new(|_| true)));
        let outcome =
            applying.apply(Position { term: 1, index: self.index }, Payload::Batch(&batch)).unwrap().remove(0);
        self.changes.extend(applying.commit().unwrap().changes.into_iter().map(|(_, change)| change));
        self.log
            .push(Entry { position: Position { term: 1, index: self.index }, content: Content::Batch(batch.into()) });
        let (recount, applied) = (self.machine.reader().recount().unwrap(), self.machine.applied());
        assert_eq!((recount.state_hash, recount.totals), (applied.state_hash, applied.totals));
        outcome
    }

    fn step(&mut self, step: Move) -> Outcome {
        self.apply(Command::Move(step.into()))
    }

    pub(crate) fn entity(&self) -> Entity {
        self.machine.reader().entity(&KeyRef::Id(KEY)).unwrap().unwrap()
    }

    pub(crate) fn write(&mut self, write: Write, request: u64) -> WritesOutcome {
        let writes: Arc<[Write]> = [write].into();
        let mode = Mode::Atomic(Atomic { once: Some(Once::new(&request.to_be_bytes(), &writes)), ..Atomic::default() });
        let writes = Writes { scope: self.entity().scope, api_key: KEY, ..Writes::of_root(writes, mode) };
        let Outcome::Writes(outcome) = self.apply(Command::Writes(writes)) else { panic!() };
        outcome
    }

    /// Raises the feature level, and indexes the streams that exist, as a leader does once.
    pub(crate) fn upgrade(&mut self) {
        self.index += 1;
        let (membership, mut applying) = (Position { term: 1, index: self.index }, self.machine.begin());
        applying.apply(membership, Payload::Membership(&[])).unwrap();
        applying.commit().unwrap();
        self.log.push(Entry { position: membership, content: Content::Membership(Vec::new()) });
        assert_eq!(
            self.apply(Command::RaiseLevel(RaiseLevel { level: state::feature::FEATURE_LEVEL, membership })),
            ACCEPTED
        );
        let mut last = None;
        while let Some((scope, id, _)) = self.machine.reader().collection_after(last).unwrap() {
            let step = Command::Cleanup(Cleanup::IndexPending { scope, id, rows_max: 3 });
            while self.apply(step.clone()) == Outcome::Done(Done::Purged { rows: 0, done: false }) {}
            last = Some((scope, id));
        }
    }

    pub(crate) fn sweep(&mut self) {
        self.apply(Command::Expire(Expire { scope: self.entity().scope, slot: Slot::FIRST, keys_max: 100 }));
    }

    /// Each key as text, with its revision and the time that it has left.
    pub(crate) fn contents(&self) -> Vec<(String, u64, Option<u64>)> {
        let (reader, scope) = (self.machine.reader(), self.entity().scope);
        let describe = |name: char| {
            let stored = reader.get(scope, &parse_key(&name.to_string())).unwrap()?;
            let members = Members::of(&stored).unwrap().map(|members| {
                let source = Source::new(&reader, scope, &()).unwrap();
                let order = match members.summary().kind {
                    Kind::List => Order::Position(i64::MIN),
                    Kind::Stream => {
                        let index =
                            members.pending_of(source, (b"g", b""), stream::Id::ZERO..=stream::Id::MAX).unwrap();
                        assert_eq!(index.is_some(), self.machine.applied().feature_level >= 8 && !members.is_inline());
                        Order::Names(&[], stream::END)
                    }
                    Kind::Hash | Kind::Set | Kind::SortedSet => Order::Cursor(0),
                };
                let all = members.scan(source, order).map(Result::unwrap);
                let left_ms = |name: &[u8]| {
                    members.deadline(source, name).unwrap().map(|at_ms| at_ms.saturating_sub(self.now_ms))
                };
                let name = |name: &[u8], at| {
                    if members.gaps().all().is_empty() { name.to_vec() } else { position(at).to_vec() }
                };
                let all = all.zip(members.first()..);
                (
                    members.summary(),
                    members.first(),
                    Vec::from_iter(all.map(|(it, at)| (name(&it.name, at), it.value.to_vec(), left_ms(&it.name)))),
                )
            });
            Some((format!("{name} {:?} {members:?}", stored.value()), stored.revision(), stored.ttl_ms(self.now_ms)))
        };
        NAMES.filter_map(describe).collect()
    }
}

pub(crate) struct Pair {
    pub(crate) source: Side,
    target: Side,
    id: MoveId,
    /// Whether most fields of hashes expire.
    pub(crate) has_deadlines: bool,
    /// The accepted writes, with their idempotency keys and outcomes.
    pub(crate) written: Vec<(Write, u64, WritesOutcome)>,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Set(char, u8, Option<u64>),
    Edit(char, Kind, bool, Vec<(u8, Option<u8>)>),
    Rename(char, char),
    Touch(char, Option<u64>),
    Delete(char),
    Flush,
    UpgradeSource,
    UpgradeTarget,
    /// Time passes, and both sides remove expired keys.
    Wait(u64),
    /// Carries a chunk of this size, which sees so many changes. It arrives twice.
    Carry(usize, usize),
}

impl Pair {
    pub(crate) fn new() -> Self {
        let (mut source, mut target) = (Side::new(5_000_000), Side::new(1));
        let (scope, hash, limits) = (ScopeId(Uuid::from_u128(2)), ApiKeyHash([3; 32]), crate::words::limits(None));
        source.apply(Command::Admin(Admin::CreateKey(Tenant::new(KEY, hash, "a".into(), limits).into(), scope)));
        let id = expect(&source, &mut target);
        assert_eq!(source.step(Move::Leave(KEY, id)), ACCEPTED);
        Self { source, target, id, has_deadlines: false, written: Vec::new() }
    }

    pub(crate) fn step(&mut self, step: &Step) {
        let (key, condition) = (|name: &char| parse_key(&name.to_string()), Condition::Always);
        let write = match step {
            Step::UpgradeSource => return self.source.upgrade(),
            Step::UpgradeTarget => return self.target.upgrade(),
            Step::Flush => {
                let Entity { id, scope, .. } = self.source.entity();
                return drop(self.source.apply(Command::FlushLazily(Flush {
                    once: None,
                    scope,
                    api_key: id,
                    control_index: 0,
                    space: Default::default(),
                })));
            }
            Step::Set(name, value, ttl_ms) => Write::Put {
                key: key(name),
                value: parse_value(&value.to_string().repeat(if value % 3 == 0 { 5_000 } else { 1 })),
                condition,
                expiry: ttl_ms.map(Expiry::After),
            },
            Step::Edit(name, kind, is_new, changes) => {
                let mut edit = Edit::new(*kind, *is_new);
                edit.first = changes[0].0.into();
                if *kind == Kind::Stream {
                    edit.push(stream::COUNTERS, Some(&stream::encode(&stream::Counters::default())));
                }
                for (number, value) in changes {
                    let name = match kind {
                        Kind::List => position((*number).into()).to_vec(),
                        Kind::Stream if *number < 6 => stream::Id((*number).into()).name(stream::ENTRIES),
                        Kind::Stream => stream::Id((*number).into()).name(&stream::pending_of(b"g")),
                        Kind::Hash | Kind::Set | Kind::SortedSet => vec![*number; 150],
                    };
                    let ttl_ms = value
                        .filter(|it| *kind == Kind::Hash && *it > 0 && self.has_deadlines)
                        .map(|it| 4_u64.pow(it.into()));
                    let value = value.map(|value| match kind {
                        Kind::Stream if *number >= 6 => stream::encode(&stream::Pending {
                            consumer: vec![value; 150],
                            delivered_ms: 1,
                            deliveries: 1,
                        }),
                        Kind::Hash | Kind::List | Kind::Stream => vec![value; 150],
                        Kind::Set => Vec::new(),
                        Kind::SortedSet => Score::new(value.into()).value().into(),
                    });
                    edit.push(&name, value.as_deref());
                    ttl_ms.into_iter().for_each(|ttl_ms| edit.push_deadline(&name, Some(self.source.now_ms + ttl_ms)));
                }
                Write::Edit { key: key(name), edit: edit.into(), condition, expiry: Some(Expiry::Kept) }
            }
            Step::Rename(from, to) => Write::Rename { key: key(to), from: key(from) },
            Step::Touch(name, ttl_ms) => Write::Touch { key: key(name), condition, ttl_ms: *ttl_ms },
            Step::Delete(name) => Write::Delete { key: key(name), condition },
            Step::Wait(time_ms) => {
                for side in [&mut self.source, &mut self.target] {
                    side.now_ms += time_ms;
                    side.sweep();
                }
                return;
            }
            Step::Carry(bytes_max, changes_max) => {
                let chunk = self.chunk(*bytes_max, *changes_max);
                return (0..2).for_each(|_| assert_eq!(self.target.step(Move::Receive(chunk.clone())), ACCEPTED));
            }
        };
        let request = self.source.index;
        let outcome = self.source.write(write.clone(), request);
        self.written.extend(outcome.result.is_ok().then_some((write, request, outcome)));
    }

    fn chunk(&self, bytes_max: usize, changes_max: usize) -> Chunk {
        let residence = self.target.machine.reader().residence(self.target.entity().scope).unwrap();
        let Some(Residence::Arriving(arrival)) = residence else { panic!("{residence:?}") };
        let is_new = |change: &&Change| arrival.progress.revision.is_some_and(|sent| change.revision > sent);
        let changes = Vec::from_iter(self.source.changes.iter().filter(is_new).take(changes_max).cloned());
        let (entity, now_ms) = (self.source.entity(), self.source.now_ms);
        self.source.machine.reader().chunk((&entity, self.id), arrival.progress, &changes, (bytes_max, now_ms)).unwrap()
    }

    /// Ends the move, so that only the source is used.
    pub(crate) fn stay(&mut self) {
        assert_eq!(self.source.step(Move::Stay(KEY, self.id)), ACCEPTED);
    }

    /// Freezes the tenant, and carries all but the chunk with the handover.
    fn last_chunk(&mut self, bytes_max: usize) -> Chunk {
        assert_eq!(self.source.step(Move::Freeze(KEY, self.id)), ACCEPTED);
        self.source.sweep();
        loop {
            let mut chunk = self.chunk(bytes_max, usize::MAX);
            if chunk.is_current {
                chunk.handover = Some(
                    self.source
                        .machine
                        .reader()
                        .handover(&self.source.entity(), 0, state::feature::FEATURE_LEVEL)
                        .unwrap(),
                );
                return chunk;
            }
            assert_eq!(self.target.step(Move::Receive(chunk)), ACCEPTED);
        }
    }

    fn cancel(&mut self) -> Outcome {
        self.target.step(Move::Cancel { key: KEY, index: self.id.index, deletes: false })
    }
}

fn expect(source: &Side, target: &mut Side) -> MoveId {
    let identity = source.machine.reader().tenant(&source.entity()).unwrap().into();
    assert_eq!(target.step(Move::Expect(identity, ScopeId(Uuid::from_u128(100 + u128::from(target.index))))), ACCEPTED);
    MoveId { cluster: Uuid::nil(), index: target.index }
}

fn is_served(side: &mut Side) -> bool {
    let refusal = side.write(Write::bump(parse_key("z"), 1), u64::MAX - side.index).result.err();
    assert!(refusal.is_none_or(|refusal| refusal.rejection == Rejection::NotServed), "{refusal:?}");
    refusal.is_none()
}

pub(crate) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (key, ttl) =
        (|| proptest::char::range(*NAMES.start(), *NAMES.end()), || proptest::option::weighted(0.3, 1..50_u64));
    let kind = select(
        &[
            Kind::Hash,
            Kind::Hash,
            Kind::Hash,
            Kind::Set,
            Kind::SortedSet,
            Kind::List,
            Kind::Stream,
            Kind::Stream,
            Kind::Stream,
        ][..],
    );
    let changes = vec((0..16_u8, proptest::option::weighted(0.7, 0..4_u8)), 1..24);
    let step = prop_oneof![
        2 => (key(), any::<u8>(), ttl()).prop_map(|(name, value, ttl_ms)| Step::Set(name, value, ttl_ms)),
        12 => (key(), kind, proptest::bool::weighted(0.3), changes).prop_map(|(name, kind, is_new, changes)| Step::Edit(name, kind, is_new, changes)),
        2 => (key(), key()).prop_map(|(from, to)| Step::Rename(from, to)),
        3 => (key(), ttl()).prop_map(|(name, ttl_ms)| Step::Touch(name, ttl_ms)),
        1 => key().prop_map(Step::Delete),
        1 => Just(Step::Flush),
        1 => select(vec![Step::UpgradeSource, Step::UpgradeTarget]),
        2 => (1..20_u64).prop_map(Step::Wait),
        8 => (1..1_500_usize, 0..12_usize).prop_map(|(bytes_max, changes_max)| Step::Carry(bytes_max, changes_max)),
    ];
    vec(step, 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_copy_equals_the_source(steps in steps(), bytes_max in 1..3_000_usize, has_deadlines in any::<bool>()) {
        let mut pair = Pair { has_deadlines, ..Pair::new() };
        [Step::UpgradeSource, Step::UpgradeTarget].iter().filter(|_| has_deadlines).for_each(|step| pair.step(step));
        steps.iter().for_each(|step| pair.step(step));
        let last = pair.last_chunk(bytes_max);
        prop_assert_eq!(pair.target.step(Move::Receive(last)), ACCEPTED);
        prop_assert_eq!(pair.source.contents(), pair.target.contents());
        let usage = |side: &Side| side.machine.reader().usage(side.entity().scope).unwrap();
        prop_assert_eq!(usage(&pair.source), usage(&pair.target));
        for (write, request, first) in pair.written {
            let again = pair.target.write(write, request);
            prop_assert!(again.revision == first.revision && again.result.unwrap().is_replay);
        }

        // Deleting the tenant leaves no member, no deadline and no idempotency record.
        let scope = pair.target.entity().scope;
        pair.target.apply(Command::Admin(Admin::DeleteKey(KeyRef::Id(KEY))));
        let purge = Command::Cleanup(Cleanup::Purge { scope, rows_max: 9 });
        while matches!(pair.target.apply(purge.clone()), Outcome::Done(Done::Purged { done: false, .. })) {}
        let view = pair.target.machine.engine().view();
        prop_assert!([0x08, 0x0e, 0x10, 0x22, 0x23, 0x24, 0x25].iter().all(|tag| view.scan(KeyRange::prefix(&[*tag])).next().is_none()));
    }
}

#[test]
fn a_copy_does_not_expire_while_the_source_may_extend_it() {
    let mut pair = Pair::new();
    let members = (0..16).map(|name| (name, Some(1))).collect();
    let steps = [Step::Edit('a', Kind::Hash, true, members), Step::Touch('a', Some(10)), Step::Carry(100_000, 9)];
    steps.iter().chain(&[Step::Touch('a', None), Step::Wait(100_000)]).for_each(|step| pair.step(step));
    assert_eq!(pair.target.machine.reader().expiries_due(Slot::FIRST, pair.target.now_ms).unwrap().scopes, []);
    let last = pair.last_chunk(1_000);
    assert_eq!(pair.target.step(Move::Receive(last)), ACCEPTED);
    assert_eq!((pair.target.contents().len(), pair.target.contents()), (1, pair.source.contents()));
}

#[test]
fn a_long_string_is_sent_once_however_often_it_has_changed() {
    // A string of 15,000 bytes fits beside the other changes of the larger chunk.
    for (bytes_max, chunks) in [(1_000, 2), (4_000, 1)] {
        let mut pair = Pair::new();
        pair.step(&Step::Carry(100_000, 9));
        [Step::Set('a', 255, None), Step::Set('b', 1, None)].iter().cycle().take(20).for_each(|step| pair.step(step));
        (0..chunks).for_each(|_| pair.step(&Step::Carry(bytes_max, usize::MAX)));
        assert_eq!(pair.target.contents(), pair.source.contents());
    }
}

#[test]
fn a_list_arrives_without_its_gaps_at_a_target_of_an_earlier_level() {
    for (bytes_max, chunks) in [(1, 0), (1, 5), (500, 2), (500, 9), (100_000, 1)] {
        let (mut pair, mut gaps) = (Pair::new(), Gaps::default());
        pair.step(&Step::UpgradeSource);
        pair.step(&Step::Edit('a', Kind::List, true, (0..20).map(|at| (at, Some(at))).collect()));
        for removed in [9, 3, 10, 15] {
            let mut edit = Edit::new(Kind::List, false);
            gaps.add(removed, 1);
            edit.push(&position(removed), None);
            edit.push_gaps(&gaps);
            let write =
                Write::Edit { key: parse_key("a"), edit: edit.into(), condition: Condition::Always, expiry: None };
            pair.source.write(write, pair.source.index).result.unwrap();
            (0..chunks).for_each(|_| pair.step(&Step::Carry(bytes_max, 9)));
            pair.step(&Step::Edit('a', Kind::List, false, vec![(0, Some(1)), (18, Some(removed as u8))]));
        }
        let last = pair.last_chunk(bytes_max);
        assert_eq!(pair.target.step(Move::Receive(last)), ACCEPTED);
        assert_eq!(pair.target.contents(), pair.source.contents());
    }
}

#[test]
fn a_copy_that_differs_is_refused() {
    let mut pair = Pair::new();
    [Step::Set('a', 1, None), Step::Set('b', 1, None), Step::Carry(1, 9), Step::Set('a', 2, None)]
        .iter()
        .for_each(|step| pair.step(step));
    // The history has a change of the wrong key.
    pair.source.changes.last_mut().unwrap().key = parse_key("b");
    assert_eq!(pair.target.step(Move::Receive(pair.chunk(1_000, 9))), Outcome::Refused(Rejection::CopyDiffers));
}

#[test]
fn a_cancelled_move_never_takes_over_and_never_freezes_again() {
    let (mut pair, conflict) = (Pair::new(), Outcome::Refused(Rejection::MoveConflict));
    assert!(is_served(&mut pair.source) && !is_served(&mut pair.target));
    let late = pair.last_chunk(1_000);
    assert!(!is_served(&mut pair.source));
    for change in [Admin::DeleteKey(KeyRef::Id(KEY)), Admin::SetExpiry(KeyRef::Id(KEY), Some(1))] {
        assert_eq!(pair.source.apply(Command::Admin(change)), Outcome::Refused(Rejection::NotServed));
    }
    let other = MoveId { index: 77, ..pair.id };
    for step in [Move::Leave(KEY, other), Move::Freeze(KEY, other), Move::Stay(KEY, other)] {
        assert_eq!(pair.source.step(step), conflict);
    }
    assert_eq!((pair.cancel(), pair.source.step(Move::Stay(KEY, pair.id))), (ACCEPTED, ACCEPTED));
    assert_eq!(pair.target.step(Move::Receive(late.clone())), conflict);
    expect(&pair.source, &mut pair.target);
    assert_eq!(pair.target.step(Move::Receive(late)), conflict);
    assert_eq!(pair.source.step(Move::Freeze(KEY, pair.id)), conflict);
    assert!(is_served(&mut pair.source) && !is_served(&mut pair.target));
}

#[test]
fn a_takeover_cannot_be_cancelled_even_after_the_tenant_has_gone_on() {
    let mut pair = Pair::new();
    let last = pair.last_chunk(1_000);
    assert_eq!(pair.target.step(Move::Receive(last)), ACCEPTED);
    assert!(!is_served(&mut pair.source) && is_served(&mut pair.target));
    pair.target.apply(Command::Admin(Admin::DeleteKey(KeyRef::Id(KEY))));
    assert_eq!(pair.cancel(), Outcome::Refused(Rejection::TookOver));
}
