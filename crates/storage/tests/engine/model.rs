//! Compares an engine with a plain map over random histories. The disk engine also crashes, and must then hold exactly
//! the last completed checkpoint or the interrupted one.

use std::{collections::BTreeMap, io::ErrorKind, path::Path, sync::Arc};

use proptest::{collection::vec, prelude::*};
use storage::{
    Bytes, DiskEngine, Engine, Error, KeyRange, MemoryEngine, Prefetched, Read, Transaction, View, disk::Options,
    fs::faulty::FaultyDisk,
};

type Model = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Debug)]
enum Phase {
    Transaction {
        steps: Vec<Step>,
        commit: bool,
    },
    Checkpoint,
    /// So many steps.
    Compact(u8),
    Replace(Model),
    HoldView,
    /// Prefetches rows for the next transaction. Any other phases may come before that transaction.
    LookAhead(Vec<Bytes>),
    Close,
    /// Crashes. The seed chooses which unsynced data survives, and with `None` nothing does.
    Crash(Option<u64>),
    /// The disk operation with this number fails during a checkpoint, and the machine then crashes.
    CrashInCheckpoint(u64, Option<u64>),
    CrashInReplace(Model, u64, Option<u64>),
    CrashInCompaction(u64, Option<u64>),
}

#[derive(Clone, Debug)]
enum Step {
    Put(Bytes, Bytes),
    Delete(Bytes),
    PutEmptyRun(Vec<Bytes>),
    DeleteRun(Vec<Bytes>),
    Get(Bytes),
    Prefetch(Vec<Bytes>, usize),
    Savepoint,
    Rollback,
    Scan(KeyRange),
}

fn keys() -> impl Strategy<Value = Bytes> {
    // Keys are few and similar, so that a history touches the same keys again. Some are long, to deepen the tree.
    prop_oneof![
        24 => vec(prop_oneof![Just(0), Just(b'a'), Just(b'b'), Just(255)], 0..4).prop_map(|key| Bytes::from(key.as_slice())),
        3 => (0u8..4).prop_map(|last| Bytes::from([vec![b'k'; 1500], vec![last]].concat())),
        // Cursors park at these. They differ at their start, in their middle or at their end.
        1 => (prop::sample::select(&[1, 300, 66_000, 139_999]), 0u8..3).prop_map(|(at, byte)| {
            let mut key = vec![b'a'; 140_000];
            key[at] = [0, b'b', 255][usize::from(byte)];
            Bytes::from(key)
        }),
    ]
}

fn values() -> impl Strategy<Value = Bytes> {
    prop_oneof![24 => 0usize..40, 3 => 3000usize..9000, 1 => 60_000usize..140_000]
        .prop_flat_map(|len| any::<u8>().prop_map(move |byte| Bytes::from(vec![byte; len])))
}

fn ranges() -> impl Strategy<Value = KeyRange> {
    (keys(), proptest::option::of(keys())).prop_map(|(start, end)| KeyRange { start, end })
}

fn runs() -> impl Strategy<Value = Vec<Bytes>> {
    proptest::collection::btree_set(keys(), 0..12).prop_map(Vec::from_iter)
}

fn models() -> impl Strategy<Value = Model> {
    proptest::collection::btree_map(keys(), values(), 0..30)
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => (keys(), values()).prop_map(|(key, value)| Step::Put(key, value)),
        4 => keys().prop_map(Step::Delete),
        1 => runs().prop_map(Step::PutEmptyRun),
        1 => runs().prop_map(Step::DeleteRun),
        4 => keys().prop_map(Step::Get),
        1 => (vec(keys(), 0..30), 0usize..20_000).prop_map(|(keys, bytes_max)| Step::Prefetch(keys, bytes_max)),
        1 => Just(Step::Savepoint),
        1 => Just(Step::Rollback),
        1 => ranges().prop_map(Step::Scan),
    ];
    vec(step, 0..25)
}

fn phases() -> impl Strategy<Value = Vec<Phase>> {
    let seed = || proptest::option::of(any::<u64>());
    let phase = prop_oneof![
        12 => (steps(), prop::bool::weighted(0.9)).prop_map(|(steps, commit)| Phase::Transaction { steps, commit }),
        8 => Just(Phase::Checkpoint),
        4 => (1u8..5).prop_map(Phase::Compact),
        1 => models().prop_map(Phase::Replace),
        2 => Just(Phase::HoldView),
        6 => vec(keys(), 0..30).prop_map(Phase::LookAhead),
        1 => Just(Phase::Close),
        2 => seed().prop_map(Phase::Crash),
        2 => (0u64..60, seed()).prop_map(|(at, seed)| Phase::CrashInCheckpoint(at, seed)),
        1 => (models(), 0u64..90, seed()).prop_map(|(rows, at, seed)| Phase::CrashInReplace(rows, at, seed)),
        2 => (0u64..60, seed()).prop_map(|(at, seed)| Phase::CrashInCompaction(at, seed)),
    ];
    vec(phase, 1..25)
}

fn range_of<'a>(model: &'a Model, range: &KeyRange) -> impl Iterator<Item = (Bytes, Bytes)> + use<'a> {
    let KeyRange { start, end } = range.clone();
    let inside = move |key: &Bytes| *key >= start && end.as_ref().is_none_or(|end| key < end);
    model.iter().filter(move |(key, _)| inside(key)).map(|(key, value)| (key.clone(), value.clone()))
}

fn assert_range(read: &impl Read, model: &Model, range: &KeyRange) {
    let found: Vec<_> = read.scan(range.clone()).collect::<Result<_, _>>().unwrap();
    assert_eq!(found, range_of(model, range).collect::<Vec<_>>());
}

fn assert_same(read: &impl Read, model: &Model) {
    assert_range(read, model, &KeyRange::prefix(b""));
    for (key, value) in model {
        assert_eq!(read.get(key).unwrap().as_ref(), Some(value));
    }
    assert_eq!(read.get(b"never a key").unwrap(), None);
}

/// As [`assert_same`], and from each offset.
fn assert_view(view: &impl View, model: &Model) {
    assert_same(view, model);
    for offset in 0..model.len() + 2 {
        let found: Vec<_> = view.keys(KeyRange::prefix(b""), offset as u64).collect::<Result<_, _>>().unwrap();
        assert!(found.iter().eq(model.keys().skip(offset)), "from {offset}");
    }
}

fn rows(model: &Model) -> impl Iterator<Item = Result<(Bytes, Bytes), Error>> + '_ {
    model.iter().map(|(key, value)| Ok((key.clone(), value.clone())))
}

/// An engine, its expected contents, and the views taken earlier.
struct History<E: Engine> {
    engine: E,
    committed: Model,
    durable: Model,
    held: Vec<(E::View, Model)>,
    ahead: Option<Prefetched<E::View>>,
}

impl<E: Engine> History<E> {
    fn new(engine: E) -> Self {
        Self::after(engine, Model::new())
    }

    /// An engine that has just been opened, and holds `durable`.
    fn after(engine: E, durable: Model) -> Self {
        Self { engine, committed: durable.clone(), durable, held: Vec::new(), ahead: None }
    }

    fn transaction(&mut self, steps: &[Step], commit: bool) {
        let mut model = self.committed.clone();
        let mut savepoints = Vec::new();
        let mut transaction = match self.ahead.take() {
            Some(ahead) => self.engine.begin_with(ahead),
            None => self.engine.begin(),
        };
        for step in steps {
            match step {
                Step::Put(key, value) => {
                    transaction.put(key, value);
                    model.insert(key.clone(), value.clone());
                }
                Step::Delete(key) => {
                    transaction.delete(key);
                    model.remove(key);
                }
                Step::PutEmptyRun(keys) => {
                    transaction.put_empty_sorted(keys);
                    model.extend(keys.iter().map(|key| (key.clone(), Bytes::from(&[][..]))));
                }
                Step::DeleteRun(keys) => {
                    transaction.delete_sorted(keys);
                    model.retain(|key, _| !keys.contains(key));
                }
                Step::Get(key) => assert_eq!(transaction.get(key).unwrap().as_ref(), model.get(key)),
                Step::Prefetch(keys, bytes_max) => {
                    transaction.prefetch(keys.iter().map(|key| key.to_vec()), *bytes_max).unwrap()
                }
                Step::Savepoint => savepoints.push((transaction.savepoint(), model.clone())),
                Step::Rollback => {
                    if let Some((savepoint, then)) = savepoints.pop() {
                        transaction.rollback(savepoint);
                        model = then;
                    }
                }
                Step::Scan(range) => assert_range(&transaction, &model, range),
            }
        }
        assert_same(&transaction, &model);
        if commit {
            transaction.commit().unwrap();
            self.committed = model;
        }
    }

    /// Runs a phase that every engine supports. Returns false for the other phases.
    fn run(&mut self, phase: &Phase) -> bool {
        match phase {
            Phase::Transaction { steps, commit } => self.transaction(steps, *commit),
            Phase::Checkpoint => {
                assert_view(&self.engine.checkpoint().unwrap(), &self.committed);
                self.durable = self.committed.clone();
                assert_eq!(self.engine.dirty_bytes(), 0);
            }
            Phase::Compact(steps) => {
                for _ in 0..*steps {
                    self.engine.compact(&mut |_| true).unwrap();
                }
            }
            Phase::Replace(model) => {
                self.engine.replace(rows(model)).unwrap();
                (self.committed, self.durable) = (model.clone(), model.clone());
            }
            Phase::HoldView => self.held.push((self.engine.view(), self.committed.clone())),
            Phase::LookAhead(keys) => {
                let keys = keys.iter().map(|key| key.to_vec());
                self.ahead = Some(Prefetched::look_up(self.engine.checkpointed(), keys, 1 << 16).unwrap());
            }
            Phase::Close
            | Phase::Crash(_)
            | Phase::CrashInCheckpoint(..)
            | Phase::CrashInReplace(..)
            | Phase::CrashInCompaction(..) => return false,
        }
        true
    }

    fn check(&self) {
        assert_view(&self.engine.view(), &self.committed);
        for (view, model) in &self.held {
            assert_view(view, model);
        }
    }
}

fn open(disk: &FaultyDisk) -> DiskEngine {
    // Only a store that is larger than its cache prefetches, so about half of the starts get no cache.
    let cache_bytes = if disk.syncs().is_multiple_of(2) { 0 } else { 256 << 10 };
    DiskEngine::open(Arc::new(disk.clone()), Path::new("/store"), Options { cache_bytes }).unwrap()
}

/// A disk engine that can crash and restart.
struct Mortal {
    disk: FaultyDisk,
    history: History<DiskEngine>,
}

impl Mortal {
    fn run(mut self, phase: &Phase) -> Self {
        if self.history.run(phase) {
            assert_view(&self.history.engine.checkpointed(), &self.history.durable);
            return self;
        }
        match phase {
            Phase::Close => self.reopen(None),
            Phase::Crash(seed) => self.reopen(Some(*seed)),
            Phase::CrashInCheckpoint(at, seed) => {
                self.disk.fail_at(self.disk.operations() + at, ErrorKind::Other);
                let after = self.history.committed.clone();
                match self.history.engine.checkpoint() {
                    Ok(_) => self.history.durable = after,
                    Err(error) => return self.die(&error, *seed, &after),
                }
                self.reopen(Some(*seed))
            }
            Phase::CrashInReplace(after, at, seed) => {
                self.disk.fail_at(self.disk.operations() + at, ErrorKind::Other);
                match self.history.engine.replace(rows(after)) {
                    Ok(()) => self.history.durable = after.clone(),
                    Err(error) => return self.die(&error, *seed, after),
                }
                self.reopen(Some(*seed))
            }
            Phase::CrashInCompaction(at, seed) => {
                self.disk.fail_at(self.disk.operations() + at, ErrorKind::Other);
                while let Ok(true) = self.history.engine.compact(&mut |_| true) {}
                self.reopen(Some(*seed))
            }
            Phase::Transaction { .. }
            | Phase::Checkpoint
            | Phase::Compact(_)
            | Phase::Replace(_)
            | Phase::HoldView
            | Phase::LookAhead(_) => unreachable!(),
        }
    }

    /// Crashes after a failed operation and restarts. The operation must have taken effect completely or not at all.
    fn die(mut self, error: &Error, seed: Option<u64>, after: &Model) -> Self {
        assert!(matches!(error, Error::Io { .. }), "{error}");
        let before = self.history.durable.clone();
        crash(&self.disk, seed);
        drop(self.history);
        let engine = open(&self.disk);
        let found: Model = engine.view().scan(KeyRange::prefix(b"")).collect::<Result<_, _>>().unwrap();
        assert!(found == before || found == *after, "found neither what was nor what was to be");
        self.history = History::after(engine, found);
        self
    }

    /// Crashes or closes the engine, and reopens it. Writes since the last checkpoint are lost.
    fn reopen(mut self, crash_seed: Option<Option<u64>>) -> Self {
        if let Some(seed) = crash_seed {
            crash(&self.disk, seed);
        }
        let durable = self.history.durable;
        drop((self.history.engine, self.history.held, self.history.ahead));
        let engine = open(&self.disk);
        self.history = History::after(engine, durable);
        self
    }
}

fn crash(disk: &FaultyDisk, seed: Option<u64>) {
    match seed {
        Some(seed) => disk.crash_torn(seed),
        None => disk.crash(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_memory_engine_is_a_map(phases in phases()) {
        let mut history = History::new(MemoryEngine::new());
        for phase in &phases {
            history.run(phase);
            history.check();
        }
    }

    #[test]
    fn the_disk_engine_is_a_map_that_outlives_its_process(phases in phases()) {
        let disk = FaultyDisk::new();
        let mut mortal = Mortal { history: History::new(open(&disk)), disk };
        for phase in &phases {
            mortal = mortal.run(phase);
            mortal.history.check();
        }
    }
}
