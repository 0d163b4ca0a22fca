//! Compares collections with maps in memory: their members, their orders, their usage, and that no row outlives them.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*, sample::select};
use state::{
    collection::{
        Edit, Gap, Kind, Members, Order, Score, Source, position,
        stream::{self, Id},
    },
    command::{Cleanup, Command, Condition, Expiry, Flush, Mode, Write, Writes},
    ids::{ApiKeyId, ScopeId, Store},
    kv::Key,
    outcome::{Done, Outcome},
    snapshot,
};
use storage::{Engine, KeyRange, Read};

use crate::{
    deadlines::{self, Timed},
    host::{DiskHost, Host, MemoryHost},
    words::parse_key,
};

const SCOPE: ScopeId = ScopeId::ROOT;
/// The tags of members, of unreaped collections, and of their counts.
const TAGS: [u8; 3] = [0x22, 0x23, 0x24];

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Debug)]
enum Step {
    /// Sets or removes numbered members. A key of another kind is replaced.
    Edit(char, Kind, Vec<(u8, Option<u8>)>),
    Rename(char, char),
    Overwrite(char),
    Delete(char),
    Expire(char),
    Reap(u32),
    Flush,
    /// Replaces the state by its own snapshot.
    Install,
    /// Raises the feature level, and makes one step towards the tree of each sorted set and the index of each stream.
    Rank(u32),
}

fn key(name: char) -> Key {
    parse_key(&name.to_string())
}

/// A member's name and value. Some are long, so that collections outgrow their heads.
fn member(kind: Kind, name: u8, value: u8) -> (Vec<u8>, Vec<u8>) {
    let bytes = |number: u8| vec![[0, 1, 0xff][usize::from(number % 3)]; [0, 1, 2, 400][usize::from(number / 3 % 4)]];
    match kind {
        Kind::Hash => (bytes(name), bytes(value)),
        Kind::Set => (bytes(name), Vec::new()),
        Kind::SortedSet => {
            // The longest have tails in the tree, and differ from each other at their ends.
            let common = vec![1; [0, 1_023, 4_159, 9_000][usize::from(name / 64)]];
            let name = [common, bytes(name), vec![name / 12; (name >= 12).into()]].concat();
            (name, Score::new(f64::from(value % 4) - 1.5).value().into())
        }
        Kind::List => (position(i64::from(name) - 6).into(), bytes(value)),
        Kind::Stream if name == 0 => (stream::COUNTERS.into(), stream::encode(&stream::Counters::default())),
        Kind::Stream if name < 5 => (Id(name.into()).name(stream::ENTRIES), stream::pack(&[b"f", &bytes(value)])),
        Kind::Stream => {
            let pending = stream::Pending { consumer: bytes(value), delivered_ms: 1, deliveries: 1 };
            (Id(name.into()).name(&stream::pending_of(b"group")), stream::encode(&pending))
        }
    }
}

/// The bytes of a member by the table in docs/collections.md.
fn usage(kind: Kind, name: &[u8], value: &[u8]) -> usize {
    match kind {
        Kind::Hash | Kind::Set | Kind::SortedSet => (name.len() + value.len()).max(1),
        Kind::List => value.len().max(1),
        Kind::Stream if name.starts_with(stream::ENTRIES) => {
            16 + 1 + stream::fields(value).last().unwrap().len().max(1)
        }
        Kind::Stream if name == stream::COUNTERS => 32,
        Kind::Stream => 32 + "group".len() + stream::decode::<stream::Pending>(value).unwrap().consumer.len(),
    }
}

struct Model<E: Engine> {
    store: Timed<E>,
    /// Each key's collection, or `None` for a value of one byte.
    keys: BTreeMap<char, Option<(Kind, Contents)>>,
}

impl<E: Engine> Model<E> {
    fn write(&mut self, write: Write) {
        self.store.apply(Command::Writes(Writes::of_root([write], Mode::Plain)));
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Edit(name, kind, ref changes) => self.edit(name, kind, changes),
            Step::Rename(from, to) => {
                self.write(Write::Rename { key: key(to), from: key(from) });
                if let Some(Some(moved)) = self.keys.get(&from).cloned() {
                    self.keys.remove(&from);
                    self.keys.insert(to, Some(moved));
                }
            }
            Step::Overwrite(name) => {
                self.store.step(&deadlines::Step::Set(name, None));
                self.keys.insert(name, None);
            }
            Step::Delete(name) => {
                self.store.step(&deadlines::Step::Delete(name));
                self.keys.remove(&name);
            }
            Step::Expire(name) => {
                self.store.step(&deadlines::Step::Touch(name, Some(1)));
                self.store.now_ms += 60_000;
                self.store.step(&deadlines::Step::Sweep(1));
                self.keys.remove(&name);
            }
            Step::Reap(rows_max) => drop(self.store.apply(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max }))),
            Step::Flush => {
                self.store.apply(Command::FlushLazily(Flush {
                    once: None,
                    space: Default::default(),
                    scope: SCOPE,
                    api_key: ApiKeyId::ROOT,
                    control_index: 0,
                }));
                self.keys.clear();
            }
            Step::Rank(rows_max) => _ = self.rank(rows_max),
            Step::Install => {
                let pieces: Vec<_> = self.store.machine.reader().export().map(|piece| Ok(piece.unwrap())).collect();
                self.store.machine.install(pieces.into_iter()).unwrap();
            }
        }
    }

    /// Returns whether all sorted sets have their trees and no order rows, and all streams their indexes.
    fn rank(&mut self, rows_max: u32) -> bool {
        self.store.raise(state::feature::FEATURE_LEVEL);
        let (mut last, mut is_done) = (None, true);
        while let Some((scope, id, is_due)) = self.store.machine.reader().collection_after(last).unwrap() {
            let step = if is_due {
                Cleanup::Rank { scope, id, rows_max }
            } else {
                Cleanup::IndexPending { scope, id, rows_max }
            };
            let is_due = is_due || self.store.machine.reader().lacks_pending_index(scope, id).unwrap();
            is_done &= !is_due
                || matches!(self.store.apply(Command::Cleanup(step)), Outcome::Done(Done::Purged { done: true, .. }));
            last = Some((scope, id));
        }
        is_done
    }

    /// Makes the changes as a proposer does, checks what it then reads, and applies them.
    fn edit(&mut self, name: char, kind: Kind, changes: &[(u8, Option<u8>)]) {
        let reader = self.store.machine.reader();
        let source = Source::new(&reader, SCOPE, &()).unwrap();
        let old = self.keys.remove(&name).flatten().filter(|(old, _)| *old == kind);
        let stored = || Members::of(&reader.get(SCOPE, &key(name)).unwrap().unwrap()).unwrap().unwrap();
        let (mut members, mut edit) =
            (if old.is_some() { stored() } else { Members::new(kind) }, Edit::new(kind, old.is_none()));
        let mut contents = old.map(|(_, contents)| contents).unwrap_or_default();
        for (number, value) in changes {
            let (name, bytes) = member(kind, *number, value.unwrap_or(0));
            let existed = members.change(source, &mut edit, &name, value.map(|_| &bytes[..])).unwrap();
            assert_eq!(
                existed,
                if value.is_some() { contents.insert(name, bytes) } else { contents.remove(&name) }.is_some()
            );
            if *number % 64 == 5 {
                compare(&members, source, kind, &contents);
            }
        }
        compare(&members, source, kind, &contents);
        drop(reader);
        if contents.is_empty() {
            return self.store.step(&deadlines::Step::Delete(name));
        }
        self.write(Write::Edit {
            key: key(name),
            edit: edit.into(),
            condition: Condition::Always,
            expiry: Some(Expiry::Kept),
        });
        self.keys.insert(name, Some((kind, contents)));
    }

    fn check(&self) {
        let reader = self.store.machine.reader();
        if reader.store() == Store::Values {
            // A backup shows the same keys.
            let (pieces, mut names) =
                (reader.export().map(|piece| Ok(piece.unwrap())), std::collections::BTreeSet::new());
            let visit = |entry: snapshot::Entry<'_>| {
                names.insert(char::from(entry.key[0]));
                Ok::<_, snapshot::Error>(())
            };
            snapshot::visit_entries(pieces, |id, _| id == ApiKeyId::ROOT, visit).unwrap();
            assert!(names.iter().eq(self.keys.keys()));
        }
        let mut bytes = 0;
        for name in 'a'..='c' {
            let members = reader.get(SCOPE, &key(name)).unwrap().map(|stored| Members::of(&stored).unwrap());
            match (members, self.keys.get(&name)) {
                (None, None) => {}
                (Some(None), Some(None)) => bytes += 2,
                (Some(Some(members)), Some(Some((kind, contents)))) => {
                    compare(&members, Source::new(&reader, SCOPE, &()).unwrap(), *kind, contents);
                    bytes += 1 + contents.iter().map(|(name, value)| usage(*kind, name, value)).sum::<usize>();
                }
                (found, expected) => panic!("{name} is {found:?}, and should be {expected:?}"),
            }
        }
        assert_eq!(reader.usage(SCOPE).unwrap().bytes, bytes as u64);
        reader.recount().unwrap();
    }
}

fn compare(members: &Members, source: Source<'_>, kind: Kind, contents: &Contents) {
    let scan = |order| {
        let members = members.scan(source, order).map(Result::unwrap);
        Vec::from_iter(members.map(|member| (member.name.into_owned(), member.value.into_owned())))
    };
    let mut expected = Vec::from_iter(contents.clone());
    assert_eq!((members.summary().kind, members.summary().length), (kind, expected.len() as u64));
    for (name, value) in contents {
        assert_eq!(members.get(source, name).unwrap().as_deref(), Some(&value[..]));
    }
    if kind == Kind::List {
        return assert_eq!(scan(Order::Position(i64::MIN)), expected);
    }
    if kind == Kind::Stream {
        for owner in (0..12).map(|value| member(Kind::Hash, 0, value).1) {
            let Some(found) = members.pending_of(source, (b"group", &owner), Id(6)..=Id(200)).unwrap() else { break };
            let is_own = |(name, value): &&(Vec<u8>, Vec<u8>)| matches!(stream::Part::decode(name, value), Some(stream::Part::Pending(_, Id(6..=200), it)) if it.consumer == owner);
            let found = found.map(Result::unwrap).map(|it| (it.name.into_owned(), it.value.into_owned()));
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected.iter().filter(is_own).cloned()));
        }
        return assert_eq!(scan(Order::Names(&[], stream::END)), expected);
    }
    let mut found = scan(Order::Cursor(0));
    found.sort();
    assert_eq!(found, expected);
    if kind == Kind::SortedSet {
        expected.sort_by_key(|(_, score)| score.clone());
        assert_eq!(scan(Order::Ascending(Score(0), b"")), expected);
        for (rank, (name, score)) in (0..).zip(&expected) {
            let (ranks, score) = (|| members.ranks(source).unwrap(), Score::of_value(score));
            let Some(index) = ranks() else { break };
            assert_eq!(
                [Gap::Before(score, name), Gap::After(score, Some(name))].map(|gap| index.of(gap).unwrap()),
                [rank, rank + 1]
            );
            for (gap, is_reverse) in [(rank, false), (rank + 1, true)] {
                assert_eq!(
                    *ranks().unwrap().members(Gap::Rank(gap), is_reverse).unwrap().next().unwrap().unwrap().name,
                    **name
                );
            }
        }
        expected.reverse();
        assert_eq!(scan(Order::Descending(Score(u64::MAX), None)), expected);
    }
}

fn run<H: Host>(store: Store, steps: &[Step]) {
    let host = H::new();
    let mut model = Model { store: Timed::new(host.open(store)), keys: BTreeMap::new() };
    model.store.step(&deadlines::Step::RaiseLevel);
    for step in steps.iter().cloned().chain(('a'..='c').map(Step::Delete)) {
        model.step(&step);
        model.check();
    }
    while !model.store.machine.reader().unreaped().unwrap().is_empty() {
        model.step(&Step::Reap(7));
        model.check();
    }
    let view = host.engine().view();
    assert!(TAGS.iter().all(|tag| view.scan(KeyRange::prefix(&[*tag])).next().is_none()), "rows are left");
    assert_eq!(model.store.machine.reader().totals().unwrap().bytes, 0);
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || proptest::char::range('a', 'c');
    let kind = select(&[Kind::Hash, Kind::Set, Kind::SortedSet, Kind::List, Kind::Stream, Kind::Stream][..]);
    let changes = vec((0..12_u8, proptest::option::weighted(0.8, 0..12_u8)), 1..20);
    // Most edits keep the kind that belongs to their key.
    let own = |name| [Kind::SortedSet, Kind::Hash, Kind::List][name as usize - 'a' as usize];
    let edit = (key(), proptest::option::weighted(0.2, kind), changes);
    let step = prop_oneof![
            10 => edit.prop_map(move |(name, kind, changes)| Step::Edit(name, kind.unwrap_or(own(name)), changes)),
            1 => (key(), key()).prop_map(|(from, to)| Step::Rename(from, to)),
            1 => key().prop_map(Step::Overwrite),
            1 => key().prop_map(Step::Delete),
            1 => key().prop_map(Step::Expire),
            3 => (1..9_u32).prop_map(Step::Reap),
    2 => (1..9_u32).prop_map(Step::Rank),
            1 => Just(Step::Install),
            1 => Just(Step::Flush),
        ];
    vec(step, 0..40)
}

/// One collection, which grows and shrinks a lot while it gets its tree or its index.
fn steps_of_upgrade(kind: Kind) -> impl Strategy<Value = Vec<Step>> {
    let edit = |share, count| {
        vec((any::<u8>(), proptest::option::weighted(share, 0..12_u8)), count)
            .prop_map(move |it| Step::Edit('a', kind, it))
    };
    let later = prop_oneof![edit(0.9, 1..200), edit(0.5, 1..4), edit(0.01, 1..700), (1..150_u32).prop_map(Step::Rank)];
    (edit(0.9, 1..400), vec(later, 0..24)).prop_map(|(first, later)| [vec![first], later].concat())
}

#[test]
fn a_sorted_set_of_level_6_gets_its_tree_and_keeps_its_hash_in_backups() {
    let host = DiskHost::new();
    let mut model = Model { store: Timed::new(host.open(Store::Values)), keys: BTreeMap::new() };
    model.edit('a', Kind::SortedSet, &Vec::from_iter((0..128).map(|name| (name, Some(name / 7)))));
    let look = |model: &Model<_>| {
        let reader = model.store.machine.reader();
        let members = Members::of(&reader.get(SCOPE, &key('a')).unwrap().unwrap()).unwrap().unwrap();
        let has_tree = members.ranks(Source::new(&reader, SCOPE, &()).unwrap()).unwrap().is_some();
        let rows = host.engine().view().scan(KeyRange::prefix(&TAGS[..1])).count() as u64;
        (
            has_tree,
            rows / members.summary().length,
            snapshot::contents(reader.export().map(|piece| Ok(piece.unwrap()))).unwrap(),
        )
    };
    let (false, 3, contents) = look(&model) else { panic!("it has no order rows") };
    while !model.rank(25) {
        model.check();
    }
    assert_eq!(look(&model), (true, 1, contents));
}

#[test]
fn a_stream_of_level_7_gets_in_steps_the_rows_that_a_new_one_has_at_once() {
    let start = |host: &DiskHost, level| {
        let mut model = Model { store: Timed::new(host.open(Store::Values)), keys: BTreeMap::new() };
        model.store.raise(level);
        model.edit('a', Kind::Stream, &Vec::from_iter((0..205).map(|name| (name, Some(name % 12)))));
        model
    };
    let rows =
        |host: &DiskHost| Vec::from_iter(host.engine().view().scan(KeyRange::prefix(&TAGS[..1])).map(Result::unwrap));
    let contents = |model: &Model<_>| {
        snapshot::contents(model.store.machine.reader().export().map(|piece| Ok(piece.unwrap()))).unwrap()
    };
    let hosts = [DiskHost::new(), DiskHost::new()];
    let (mut old, new) = (start(&hosts[0], 7), start(&hosts[1], 8));
    let early = Command::Cleanup(Cleanup::IndexPending { scope: SCOPE, id: 1, rows_max: 50 });
    assert_eq!(old.store.apply(early), Outcome::Refused(state::outcome::Rejection::NotReady));
    assert_eq!((hosts.each_ref().map(|host| rows(host).len()), contents(&old)), ([205, 406], contents(&new)));
    for step in 1..=4 {
        assert!(!old.rank(50));
        assert_eq!(rows(&hosts[0]).len(), 206 + 50 * step);
        old.check();
    }
    assert!(old.rank(50) && rows(&hosts[0]) == rows(&hosts[1]));
}

#[test]
fn a_set_that_comes_in_the_order_of_its_rows_has_the_same_state() {
    let names = Vec::from_iter((0..3_000).map(|number| format!("m{number}").into_bytes()));
    let mut sorted = names.clone();
    sorted.sort_by_key(|name| state::collection::cursor(name));
    let state = |names: &[Vec<u8>]| {
        let host = DiskHost::new();
        let mut model = Model { store: Timed::new(host.open(Store::Values)), keys: BTreeMap::new() };
        let mut edit = Edit::new(Kind::Set, true);
        names.iter().for_each(|name| edit.push(name, Some(&[])));
        edit.push(&sorted[2_000], None);
        model.write(Write::Edit { key: key('a'), edit: edit.into(), condition: Condition::Always, expiry: None });
        Vec::from_iter(host.engine().view().scan(KeyRange::prefix(&[])).map(Result::unwrap))
    };
    assert!(state(&sorted) == state(&names));
    assert!(state(&[&sorted[..1_500], &sorted[1_499..]].concat()) == state(&names), "a member comes twice");
}

#[test]
fn the_reaper_deletes_a_large_collection_as_ranges_and_spares_its_neighbours() {
    let host = DiskHost::new();
    let mut model = Model { store: Timed::new(host.open(Store::Values)), keys: BTreeMap::new() };
    model.store.raise(11);
    let members = Vec::from_iter((0..=255).map(|name| (name, Some(name))));
    ('a'..='c').for_each(|name| model.edit(name, Kind::Stream, &members));
    model.step(&Step::Delete('b'));
    host.engine().checkpoint().unwrap();
    while !model.store.machine.reader().unreaped().unwrap().is_empty() {
        model.step(&Step::Reap(150));
        model.check();
    }
    // The tombstones of its 256 members alone would take 8 kB, and those of its index as much again.
    assert!(host.engine().dirty_bytes() < 6_000, "{}", host.engine().dirty_bytes());
    host.engine().checkpoint().unwrap();
    model.check();
}

#[test]
fn a_short_member_rewrites_no_long_name_of_its_sorted_set() {
    let host = MemoryHost::new();
    let mut model = Model { store: Timed::new(host.open(Store::Cache)), keys: BTreeMap::new() };
    model.store.raise(state::feature::FEATURE_LEVEL);
    model.edit('a', Kind::SortedSet, &Vec::from_iter((192..=255).map(|name| (name, Some(0)))));
    let rows = || {
        let view = host.engine().view();
        Vec::from_iter(view.scan(KeyRange::prefix(&TAGS[..1])).map(|row| row.unwrap().1.to_vec()))
    };
    let before = rows();
    model.edit('a', Kind::SortedSet, &[(1, Some(0))]);
    let written_bytes: usize = rows().iter().filter(|row| !before.contains(row)).map(Vec::len).sum();
    assert!((1..4_096).contains(&written_bytes), "{written_bytes}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn collections_equal_their_model_and_leave_nothing_behind(steps in steps()) {
        run::<MemoryHost>(Store::Cache, &steps);
        run::<DiskHost>(Store::Values, &steps);
    }

    #[test]
    fn ranks_are_right_before_while_and_after_a_tree_is_built(steps in steps_of_upgrade(Kind::SortedSet)) {
        run::<MemoryHost>(Store::Cache, &steps);
    }

    #[test]
    fn pending_entries_are_right_before_while_and_after_their_index_is_built(steps in steps_of_upgrade(Kind::Stream)) {
        run::<MemoryHost>(Store::Cache, &steps);
    }
}
