//! Counts the lookups in lower layers, and compares random histories of layers with a plain set.

use std::{collections::BTreeSet, ops::Range, path::Path, sync::Arc};

use proptest::{collection::vec, prelude::*};

use super::*;
use crate::{
    disk::{DiskEngine, Options, layers::TOMBSTONES_MAX},
    engine::{Engine as _, Transaction as _},
    fs::faulty::FaultyDisk,
};

/// A set of rows that counts its lookups.
struct Counted<'a>(&'a BTreeSet<Bytes>, usize);

impl Rows for Counted<'_> {
    fn next_live(&mut self, range: &KeyRange) -> Result<Option<Bytes>> {
        self.1 += 1;
        Ok(first(self.0, range))
    }
}

fn first(rows: &BTreeSet<Bytes>, range: &KeyRange) -> Option<Bytes> {
    let found = rows.range(range.start.clone()..).next();
    found.filter(|key| range.end.as_ref().is_none_or(|end| *key < end)).cloned()
}

fn job(number: u32) -> Bytes {
    format!("job:{number:08}").into_bytes().into()
}

/// Returns the first live job, and the number of lookups in `below` that it took.
fn first_job(changes: &Tree, below: &BTreeSet<Bytes>) -> (Option<Bytes>, usize) {
    let mut rows = Overlay(changes, Counted(below, 0));
    let found = rows.next_live(&KeyRange::prefix(b"job:")).unwrap();
    (found, rows.1.1)
}

#[test]
fn removals_are_gone_through_once() {
    const REMOVED: u32 = 50_000;
    /// The first and last leaves are never marked as cleared: the first begins before the range, and the last has a
    /// live job.
    const ASKED_MAX: usize = 1_000;
    let below: BTreeSet<Bytes> = (0..=REMOVED).map(job).collect();
    let mut changes = Tree::default();
    for number in 0..REMOVED {
        changes.insert(&job(number), None);
    }
    let last = Some(job(REMOVED));
    let (found, asked) = first_job(&changes, &below);
    assert!(found == last && asked > REMOVED as usize, "{asked}");
    let (found, asked) = first_job(&changes, &below);
    assert!(found == last && asked < ASKED_MAX, "{asked}");

    // Insert a row among the tombstones, then delete it again.
    let (older, middle) = (changes.clone(), job(REMOVED / 2));
    changes.insert(&middle, Some(b"again"));
    assert_eq!(first_job(&changes, &below).0, Some(middle.clone()));
    assert_eq!(first_job(&older, &below), (last.clone(), asked));
    changes.insert(&middle, None);
    let (found, asked) = first_job(&changes, &below);
    assert!(found == last && asked < 2 * ASKED_MAX, "{asked}");
}

#[test]
fn a_scan_goes_through_few_removals_one_by_one() {
    const REMOVED: u32 = 5_000;
    let engine = DiskEngine::open(Arc::new(FaultyDisk::new()), Path::new("/store"), Options::default()).unwrap();
    let change = |numbers: Range<u32>, value: Option<&[u8]>| {
        let mut transaction = engine.begin();
        numbers.map(job).for_each(|key| match value {
            Some(value) => transaction.put(&key, value),
            None => transaction.delete(&key),
        });
        transaction.commit().unwrap();
    };
    change(0..REMOVED + 2, Some(b"value"));
    engine.checkpoint().unwrap();
    change(0..REMOVED, None);
    let view = engine.view();
    for offset in [0, 1] {
        let mut rows = view.0.merge(&KeyRange::prefix(b"job:"), offset, true);
        let (key, _) = rows.next().unwrap().unwrap();
        assert_eq!(key, job(REMOVED + offset as u32));
        assert!(rows.removals < TOMBSTONES_MAX, "{}", rows.removals);
    }
    change(0..REMOVED + 2, None);
    assert!(engine.view().0.merge(&KeyRange::prefix(b"job:"), 0, true).next().is_none());
}

/// Returns a key that is long and has no common prefix with others, so that few rows fill a leaf.
fn row(number: u32) -> Bytes {
    [format!("{number:03}").into_bytes(), vec![b'x'; 300]].concat().into()
}

fn rows(numbers: &Range<u32>) -> KeyRange {
    KeyRange { start: row(numbers.start), end: Some(row(numbers.end)) }
}

#[derive(Clone, Debug)]
enum Step {
    Put(Range<u32>),
    Remove(Range<u32>),
    /// A checkpoint begins.
    Freeze,
    /// The checkpoint succeeds.
    Sink,
    /// The checkpoint fails.
    Thaw,
    Look(Range<u32>),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let range = |most: u32| (0..900_u32, 0..most).prop_map(|(start, rows)| start..(start + rows).min(999));
    let step = prop_oneof![
        3 => range(4).prop_map(Step::Put),
        1 => range(600).prop_map(Step::Put),
        6 => range(600).prop_map(Step::Remove),
        1 => Just(Step::Freeze),
        1 => Just(Step::Sink),
        1 => Just(Step::Thaw),
        12 => range(999).prop_map(Step::Look),
    ];
    vec(step, 1..60)
}

/// The layers of an engine, with the set of keys that should be live in them.
#[derive(Clone, Default)]
struct History {
    active: Tree,
    frozen: Option<Tree>,
    below: BTreeSet<Bytes>,
    live: BTreeSet<Bytes>,
}

impl History {
    fn run(&mut self, step: &Step) {
        match step {
            Step::Put(numbers) => numbers.clone().map(row).for_each(|key| {
                self.active.insert(&key, Some(b"value"));
                self.live.insert(key);
            }),
            Step::Remove(numbers) => numbers.clone().map(row).for_each(|key| {
                self.active.insert(&key, None);
                self.live.remove(&key);
            }),
            Step::Freeze if self.frozen.is_none() => self.frozen = Some(std::mem::take(&mut self.active)),
            Step::Sink => {
                for (key, change) in self.frozen.take().unwrap_or_default().iter() {
                    match change {
                        Some(_) => self.below.insert(key),
                        None => self.below.remove(&key),
                    };
                }
            }
            Step::Thaw => {
                if let Some(mut thawed) = self.frozen.take() {
                    for (key, change) in self.active.iter() {
                        thawed.insert(&key, change.as_deref());
                    }
                    self.active = thawed;
                }
            }
            Step::Freeze => {}
            Step::Look(numbers) => self.look(&rows(numbers)),
        }
    }

    fn look(&self, range: &KeyRange) {
        let below = Counted(&self.below, 0);
        let found = match &self.frozen {
            Some(frozen) => Overlay(&self.active, Overlay(frozen, below)).next_live(range),
            None => Overlay(&self.active, below).next_live(range),
        };
        assert_eq!(found.unwrap(), first(&self.live, range));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_found_lives_in_every_view(steps in steps()) {
        let mut history = History::default();
        let mut views = Vec::new();
        for step in &steps {
            history.run(step);
            views.push(history.clone());
        }
        for view in &views {
            (0..999).step_by(50).for_each(|start| view.look(&rows(&(start..999))));
        }
    }
}
