//! Random histories in several spaces of one scope, against a map. After each step, usage equals a recount.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use proptest::{collection::vec, prelude::*, sample::select};
use state::{
    apply::Payload,
    bounds::DELETE_KEYS_MAX,
    collection::{Edit, Kind},
    command::{Batch, Cleanup, Command, Condition, Evict, Expiry, Flush, Mode, Write, Writes},
    ids::{ApiKeyId, Position, ScopeId, Store},
    kv::{Key, Page, PageStart, Value},
    outcome::{Done, Outcome, Rejection},
    space::Space,
};
use storage::Engine;

use crate::{
    deadlines::{self, Timed},
    host::{DiskHost, Host, MemoryHost},
};

const SCOPE: ScopeId = ScopeId::ROOT;
const SPACES: [Space; 4] = [Space::HOME, Space::numbered(1), Space::numbered(2), Space::numbered(15)];

/// The position of a space in [`SPACES`], and a name.
type Place = (usize, Vec<u8>);

#[derive(Clone, Debug)]
enum Step {
    /// A value of this size, which may expire.
    Set(Place, usize, bool),
    /// A set with this many members of 100 bytes, which may expire.
    Collect(Place, usize, bool),
    Rename(Place, Place),
    Touch(Place, bool),
    Delete(Place),
    Flush(usize, bool),
    Reap(u32),
    ExpireAll,
    Evict(u64),
    /// Raises the level to 11.
    Upgrade,
    /// Scans the keys in pages of this size, if their hash is incomplete.
    Hash(usize),
    /// Applies the result of the last scan, however late and however often.
    CompleteHash,
}

fn key((space, name): &Place) -> Key {
    Key::within(SPACES[*space], name, 64).unwrap()
}

fn plain(write: Write) -> Command {
    Command::Writes(Writes::of_root([write], Mode::Plain))
}

fn put(place: &Place, size: usize, expires: bool) -> Command {
    let (value, expiry) = (Value::new(vec![7; size], size).unwrap(), expires.then_some(Expiry::After(9)));
    plain(Write::Put { key: key(place), value, condition: Condition::Always, expiry })
}

fn collect(place: &Place, members: usize, expires: bool) -> Command {
    let (mut edit, expiry) = (Edit::new(Kind::Set, true), expires.then_some(Expiry::After(9)));
    (0..members).for_each(|number| edit.push(format!("{number:0100}").as_bytes(), Some(b"")));
    plain(Write::Edit { key: key(place), edit: edit.into(), condition: Condition::Always, expiry })
}

fn flush(space: usize) -> Flush {
    Flush { scope: SCOPE, api_key: ApiKeyId::ROOT, control_index: 0, space: SPACES[space], once: None }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Some names of the home space look like the stored keys of another, and some sort on either side of those.
    let names = vec![b"a".to_vec(), b"ab".to_vec(), b"\0".to_vec(), b"\xff\xff".to_vec(), SPACES[2].stored(b"a")];
    let place = move || (0..SPACES.len(), select(names.clone()));
    let step = prop_oneof![
        12 => (place(), select(vec![0, 3, 40_000]), any::<bool>()).prop_map(|(at, size, expires)| Step::Set(at, size, expires)),
        5 => (place(), select(vec![2, 30]), any::<bool>()).prop_map(|(at, members, expires)| Step::Collect(at, members, expires)),
        5 => (place(), place()).prop_map(|(from, to)| Step::Rename(from, to)),
        2 => (place(), any::<bool>()).prop_map(|(at, expires)| Step::Touch(at, expires)),
        2 => place().prop_map(Step::Delete),
        3 => (0..SPACES.len(), any::<bool>()).prop_map(|(space, is_lazy)| Step::Flush(space, is_lazy)),
        2 => (1..9_u32).prop_map(Step::Reap),
        1 => Just(Step::ExpireAll),
        1 => (1..9_u64).prop_map(Step::Evict),
        2 => Just(Step::Upgrade),
        2 => (1..99_usize).prop_map(Step::Hash),
        2 => Just(Step::CompleteHash),
    ];
    vec(step, 1..60)
}

fn follow<H: Host>(store: Store, steps: &[Step]) {
    let (mut timed, mut model) = (Timed::new(H::new().open(store)), BTreeMap::<Place, (usize, bool)>::new());
    let mut completion = None;
    timed.raise(8);
    for step in steps.iter().cloned() {
        match step {
            Step::Set(place, size, expires) => {
                timed.apply(put(&place, size, expires));
                model.insert(place, (size, expires));
            }
            Step::Collect(place, members, expires) => {
                timed.apply(collect(&place, members, expires));
                model.insert(place, (100 * members, expires));
            }
            Step::Rename(from, to) => {
                timed.apply(plain(Write::Rename { key: key(&to), from: key(&from) }));
                // A short string cannot be renamed in this way.
                if let Some(moved) = model.get(&from).copied().filter(|(size, _)| *size > 3) {
                    model.remove(&from);
                    model.insert(to, moved);
                }
            }
            Step::Touch(place, expires) => {
                timed.apply(plain(Write::Touch {
                    key: key(&place),
                    condition: Condition::Always,
                    ttl_ms: expires.then_some(9),
                }));
                model.entry(place).and_modify(|entry| entry.1 = expires);
            }
            Step::Delete(place) => {
                timed.apply(plain(Write::Delete { key: key(&place), condition: Condition::Always }));
                model.remove(&place);
            }
            Step::Flush(space, is_lazy) => {
                timed.apply(if is_lazy { Command::FlushLazily(flush(space)) } else { Command::Flush(flush(space)) });
                model.retain(|place, _| place.0 != space);
            }
            Step::Reap(rows_max) => drop(timed.apply(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max }))),
            Step::Upgrade => timed.raise(11),
            Step::Hash(page_bytes) => completion = hash(&timed, page_bytes).or(completion),
            Step::CompleteHash => drop(completion.clone().map(|step| timed.apply(step))),
            Step::ExpireAll => {
                [deadlines::Step::Wait(10), deadlines::Step::Sweep(3)].iter().for_each(|step| timed.step(step));
                model.retain(|_, (_, expires)| !*expires);
            }
            Step::Evict(bytes) => {
                let before = timed.machine.reader().usage(SCOPE).unwrap().bytes;
                timed.apply(Command::Evict(Evict { scope: SCOPE, bytes, spared: Vec::new() }));
                let reader = timed.machine.reader();
                assert!(
                    store == Store::Values || before < bytes || reader.usage(SCOPE).unwrap().bytes <= before - bytes
                );
                model.retain(|place, _| store == Store::Values || reader.get(SCOPE, &key(place)).unwrap().is_some());
            }
        }
        check(&timed, &model);
    }
}

/// The command that completes the scope's hash, if it needs one.
fn hash<E: Engine>(timed: &Timed<E>, page_bytes: usize) -> Option<Command> {
    let reader = timed.machine.reader();
    let mut scan =
        reader.incomplete_summaries(SCOPE).unwrap().filter(|_| reader.applied().unwrap().feature_level >= 11)?;
    std::iter::repeat_with(|| scan.step(&reader, page_bytes).unwrap()).flatten().next().map(Command::Cleanup)
}

fn check<E: Engine>(timed: &Timed<E>, model: &BTreeMap<Place, (usize, bool)>) {
    let reader = timed.machine.reader();
    let (recount, applied) = (reader.recount().unwrap(), timed.machine.applied());
    assert_eq!((recount.totals, recount.state_hash), (applied.totals, applied.state_hash));
    let mut bytes = 0;
    for (at, space) in SPACES.into_iter().enumerate() {
        let expected = Vec::from_iter(model.iter().filter(|(place, _)| place.0 == at));
        let usage = reader.usage_in(SCOPE, space).unwrap();
        let recount: usize = expected.iter().map(|(place, (size, _))| place.1.len() + size).sum();
        assert_eq!((usage.keys, usage.bytes), (expected.len() as u64, recount as u64));
        bytes += usage.bytes;
        for offset in 0..3 {
            let page = Page::new("", PageStart::Offset(offset), 1_000).unwrap().within(space);
            let listed = Vec::from_iter(reader.keys(SCOPE, &page).map(|key| key.unwrap().as_bytes().to_vec()));
            assert!(listed.iter().eq(expected.iter().skip(offset as usize).map(|(place, _)| &place.1)), "{listed:?}");
        }
        for (place, (size, _)) in expected {
            assert_eq!(reader.get(SCOPE, &key(place)).unwrap().unwrap().content_bytes(), *size as u64);
        }
    }
    assert_eq!(reader.usage(SCOPE).unwrap().bytes, bytes);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn spaces_keep_apart_and_add_up(steps in steps()) {
        follow::<DiskHost>(Store::Values, &steps);
        follow::<MemoryHost>(Store::Cache, &steps);
    }
}

#[test]
fn from_level_11_a_flush_takes_any_number_of_keys_and_its_watchers_are_reset() {
    static PACES: AtomicUsize = AtomicUsize::new(0);
    let mut timed = Timed::new(MemoryHost::new().open(Store::Values));
    let put = |name: Vec<u8>| Write::put(key(&(0, name)), Value::default(), Condition::Always);
    let (keys, page) = (DELETE_KEYS_MAX as u64 + 1, Page::new("", PageStart::Offset(0), 9).unwrap());
    let flush = flush(0);
    timed.raise(10);
    let all = Vec::from_iter((0..keys).map(|number| put(number.to_be_bytes().into())));
    timed.apply(Command::Writes(Writes::of_root(all, Mode::Plain)));
    assert_eq!(timed.apply(Command::FlushLazily(flush)), Outcome::Refused(Rejection::NotReady));

    timed.raise(11);
    timed.machine.pace(|| _ = PACES.fetch_add(1, Relaxed));
    let mut applying = timed.machine.begin();
    applying.record(Some(Arc::new(|_| true)));
    let batch = Batch { time_unix_ms: 1, commands: vec![Command::FlushLazily(flush)] };
    let outcomes = applying.apply(Position { term: 1, index: timed.index + 1 }, Payload::Batch(&batch)).unwrap();
    let (recorded, reader) = (applying.commit().unwrap(), timed.machine.reader());
    timed.index += 1;
    assert_eq!((outcomes, recorded.changes.len()), (vec![Outcome::Done(Done::Accepted)], 0));
    assert_eq!(recorded.resets, [(SCOPE, reader.usage(SCOPE).unwrap().revision)]);
    assert_eq!((reader.keys(SCOPE, &page).count(), PACES.load(Relaxed)), (0, 0), "an empty space is not scanned");

    timed.apply(Command::Writes(Writes::of_root([put(b"last".into())], Mode::Plain)));
    assert_eq!(timed.machine.reader().keys(SCOPE, &page).count(), 1);
    assert!(PACES.load(Relaxed) >= DELETE_KEYS_MAX / 256);
    assert_eq!(timed.apply(Command::FlushLazily(flush)), Outcome::Done(Done::Accepted));
    while timed.machine.reader().flushed_keys(SCOPE).unwrap() > 0 {
        timed.apply(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max: 1 << 16 }));
    }
    check(&timed, &BTreeMap::new());
}

#[test]
fn a_flush_of_the_last_keys_leaves_nothing_to_the_reaper() {
    let (mut timed, mut model) = (Timed::new(DiskHost::new().open(Store::Values)), BTreeMap::new());
    let fill = |timed: &mut Timed<storage::DiskEngine>, model: &mut BTreeMap<_, _>| {
        let places = (0..600_usize).map(|number| (number % 2, number.to_be_bytes().to_vec()));
        model.extend(places.zip([3, 3, 5_000].into_iter().cycle()).map(|(place, size)| (place, (size, true))));
        let puts = model.iter().map(|(place, (size, _))| Write::Put {
            key: key(place),
            value: Value::new(vec![7; *size], *size).unwrap(),
            condition: Condition::Always,
            expiry: Some(Expiry::After(9)),
        });
        timed.apply(Command::Writes(Writes::of_root(Vec::from_iter(puts), Mode::Plain)));
        timed.machine.engine().checkpoint().unwrap();
    };
    // Returns the number of keys that wait for the reaper after each flush.
    let flush_both = |timed: &mut Timed<_>, model: &mut BTreeMap<Place, _>| {
        [0, 1].map(|at| {
            assert_eq!(timed.apply(Command::FlushLazily(flush(at))), Outcome::Done(Done::Accepted));
            model.retain(|place, _| place.0 != at);
            check(timed, model);
            timed.machine.reader().flushed_keys(SCOPE).unwrap()
        })
    };
    timed.raise(10);
    fill(&mut timed, &mut model);
    timed.raise(11);
    let completion = hash(&timed, 10_000).unwrap();
    assert_eq!(flush_both(&mut timed, &mut model), [300, 600], "the hash is incomplete");
    fill(&mut timed, &mut model);
    timed.apply(completion);
    assert!(hash(&timed, 1).is_none());
    assert_eq!(flush_both(&mut timed, &mut model), [0, 0]);
    assert_eq!(timed.machine.reader().unreaped().unwrap(), []);
}

/// Stores short and long values and large collections in three spaces, with and without deadlines, and ends a collection in each.
fn fill_three(timed: &mut Timed<impl Engine>, model: &mut BTreeMap<Place, (usize, bool)>) {
    for (space, number) in (0..3).flat_map(|space| (0..7_u8).map(move |number| (space, number))) {
        let (place, size, expires) =
            ((space, vec![number]), [3_000, 3, 5_000][usize::from(number) % 3], number % 2 == 1);
        timed.apply(if size == 3_000 { collect(&place, 30, expires) } else { put(&place, size, expires) });
        model.insert(place, (size, expires));
    }
    for place in (0..3).map(|space| (space, vec![6])) {
        timed.apply(plain(Write::Delete { key: key(&place), condition: Condition::Always }));
        model.remove(&place);
    }
}

/// Returns the number of keys that the flush has left to the reaper.
fn flush_one(timed: &mut Timed<impl Engine>, model: &mut BTreeMap<Place, (usize, bool)>, space: usize) -> u64 {
    let before = timed.machine.reader().flushed_keys(SCOPE).unwrap();
    assert_eq!(timed.apply(Command::FlushLazily(flush(space))), Outcome::Done(Done::Accepted));
    model.retain(|place, _| place.0 != space);
    check(timed, model);
    timed.machine.reader().flushed_keys(SCOPE).unwrap() - before
}

#[test]
fn a_flush_of_one_space_among_several_leaves_nothing_to_the_reaper() {
    for space in 0..3 {
        let (mut timed, mut model) = (Timed::new(DiskHost::new().open(Store::Values)), BTreeMap::new());
        timed.raise(11);
        fill_three(&mut timed, &mut model);
        timed.machine.engine().checkpoint().unwrap();
        assert_eq!(flush_one(&mut timed, &mut model, space), 0);
        assert_eq!(timed.machine.reader().unreaped().unwrap(), [(SCOPE, 2 * 3_000)], "those of the other spaces");
        [deadlines::Step::Wait(10), deadlines::Step::Sweep(1)].iter().for_each(|step| timed.step(step));
        model.retain(|_, (_, expires)| !*expires);
        check(&timed, &model);
    }
}

#[test]
fn a_key_with_rows_in_two_spaces_leaves_only_these_to_the_reaper() {
    let (mut timed, mut model) = (Timed::new(DiskHost::new().open(Store::Values)), BTreeMap::new());
    timed.raise(11);
    fill_three(&mut timed, &mut model);
    let (from, to) = ((1, vec![0]), (2, vec![0]));
    timed.apply(plain(Write::Rename { key: key(&to), from: key(&from) }));
    model.remove(&from);
    assert_eq!([0, 1].map(|space| flush_one(&mut timed, &mut model, space)), [0, 5]);
    fill_three(&mut timed, &mut model);
    assert_eq!(flush_one(&mut timed, &mut model, 2), 0, "the moved key was overwritten");
}

#[test]
fn spaces_of_level_10_are_deleted_as_ranges_once_their_keys_are_rewritten() {
    let (mut timed, mut model) = (Timed::new(DiskHost::new().open(Store::Values)), BTreeMap::new());
    timed.raise(10);
    fill_three(&mut timed, &mut model);
    timed.raise(11);
    timed.apply(hash(&timed, 10_000).unwrap());
    assert_eq!(flush_one(&mut timed, &mut model, 1), 6);
    timed.now_ms += 20;
    fill_three(&mut timed, &mut model);
    timed.apply(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max: 1_000 }));
    assert_eq!([0, 1].map(|space| flush_one(&mut timed, &mut model, space)), [0, 0]);
}

/// Level 10 must write tombstones, because the release before has no ranges.
#[test]
fn the_reaper_deletes_a_flushed_space_as_ranges_around_its_new_keys() {
    let [tombstones_bytes, ranges_bytes] = [10, 11].map(|level| {
        let (mut timed, mut model) = (Timed::new(DiskHost::new().open(Store::Values)), BTreeMap::new());
        let set = |timed: &mut Timed<_>, model: &mut BTreeMap<_, _>, space: usize, step: usize| {
            let places = Vec::from_iter((0..6_000_usize).step_by(step).map(|it| (space, it.to_be_bytes().to_vec())));
            let put = |place| Write::put(key(place), Value::new(vec![7; 3], 3).unwrap(), Condition::Always);
            timed.apply(Command::Writes(Writes::of_root(Vec::from_iter(places.iter().map(put)), Mode::Plain)));
            model.extend(places.into_iter().map(|place| (place, (3, false))));
        };
        timed.raise(10);
        [(0, 500), (1, 1), (2, 500)].into_iter().for_each(|(space, step)| set(&mut timed, &mut model, space, step));
        if level > 10 {
            timed.raise(level);
        }
        assert_eq!(timed.apply(Command::FlushLazily(flush(1))), Outcome::Done(Done::Accepted));
        model.retain(|place: &Place, _| place.0 != 1);
        set(&mut timed, &mut model, 1, 1_999);
        timed.machine.engine().checkpoint().unwrap();
        while timed.machine.reader().flushed_keys(SCOPE).unwrap() > 0 {
            timed.apply(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max: 4_096 }));
            check(&timed, &model);
        }
        let dirty_bytes = timed.machine.engine().dirty_bytes();
        timed.machine.engine().checkpoint().unwrap();
        check(&timed, &model);
        dirty_bytes
    });
    assert!(ranges_bytes < tombstones_bytes / 10, "{ranges_bytes} and {tombstones_bytes}");
}
