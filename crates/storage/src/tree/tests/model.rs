//! Compares the tree with a plain map over random histories. The nodes are so small that nearly every step splits or
//! joins some.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};

use super::{
    super::{Bounds, Mark, batch::Former},
    Bytes, Change, KeyRange, Tree, check,
};

type Model = BTreeMap<Bytes, Change>;

/// Bounds with two rows in a leaf. In the first, the number of children limits a branch, and in the second the size of
/// its separators.
const TINY: [Bounds; 2] = [
    Bounds {
        leaf_bytes: 64,
        leaf_rows: 64,
        inline_bytes: 8,
        page_step: 1,
        branch_children: 4,
        branch_bytes: 4096,
        undo_bytes: [4096; 2],
    },
    Bounds {
        leaf_bytes: 100,
        leaf_rows: 4,
        inline_bytes: 8,
        page_step: 32,
        branch_children: 20,
        branch_bytes: 90,
        undo_bytes: [100, 200],
    },
];

#[derive(Clone, Debug)]
enum Step {
    Insert(Bytes, Change),
    /// Puts a value at a key that exists, and may read it first.
    Overwrite(prop::sample::Index, Bytes, bool),
    Put(Bytes, Bytes),
    Remove(Bytes),
    RemoveRange(KeyRange),
    /// Removes a sorted batch of keys, some of which may not exist.
    RemoveSorted(Vec<Bytes>),
    MarkSorted(Vec<Bytes>, Mark),
    /// Keeps a clone, which must never change.
    Keep,
    /// Continues from the oldest kept clone, if there is one, and keeps the current tree.
    Return,
    Range(KeyRange),
}

fn keys() -> impl Strategy<Value = Bytes> {
    let byte = || prop_oneof![Just(0), Just(b'a'), Just(b'b'), Just(255)];
    prop_oneof![
        8 => vec(byte(), 0..5).prop_map(|key| Bytes::from(key.as_slice())),
        3 => (0usize..20, vec(byte(), 0..3)).prop_map(|(bytes, key)| [vec![b'k'; bytes], key].concat().into()),
        1 => (0usize..200, any::<u8>()).prop_map(|(bytes, last)| [vec![b'a'; bytes], vec![last]].concat().into()),
    ]
}

fn changes() -> impl Strategy<Value = Change> {
    proptest::option::weighted(0.9, (0usize..20, any::<u8>()).prop_map(|(bytes, byte)| vec![byte; bytes].into()))
}

fn ranges() -> impl Strategy<Value = KeyRange> {
    (keys(), proptest::option::of(keys())).prop_map(|(start, end)| KeyRange { start, end })
}

fn runs() -> impl Strategy<Value = Vec<Bytes>> {
    proptest::collection::btree_set(keys(), 0..40).prop_map(|keys| keys.into_iter().collect())
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        40 => (keys(), changes()).prop_map(|(key, change)| Step::Insert(key, change)),
        60 => (any::<prop::sample::Index>(), vec(any::<u8>(), 0..10), any::<bool>()).prop_map(|(key, value, reads)| Step::Overwrite(key, value.into(), reads)),
        40 => (keys(), vec(any::<u8>(), 0..10)).prop_map(|(key, value)| Step::Put(key, value.into())),
        20 => keys().prop_map(Step::Remove),
        1 => ranges().prop_map(Step::RemoveRange),
        2 => runs().prop_map(Step::RemoveSorted),
        2 => runs().prop_map(|keys| Step::MarkSorted(keys, Mark::Removed)),
        2 => runs().prop_map(|keys| Step::MarkSorted(keys, Mark::Empty)),
        6 => Just(Step::Keep),
        2 => Just(Step::Return),
        4 => ranges().prop_map(Step::Range),
    ];
    vec(step, 0..500)
}

struct History {
    tree: Tree,
    model: Model,
    kept: Vec<(Tree, Model)>,
}

impl History {
    fn run(&mut self, step: &Step) {
        match step {
            Step::Insert(key, change) => self.insert(key, change),
            Step::Overwrite(..) if self.model.is_empty() => {}
            Step::Overwrite(index, value, reads) => {
                let index = index.index(self.model.len());
                let (key, change) = self.model.iter_mut().nth(index).expect("the index is in range");
                if *reads {
                    assert_eq!(self.tree.get(key).as_ref(), Some(&*change));
                }
                let former_bytes = change.replace(value.clone()).map_or(0, |former| former.len());
                assert_eq!(self.tree.put(key, value), Some(former_bytes));
            }
            Step::Put(key, value) => {
                let former = self.model.insert(key.clone(), Some(value.clone()));
                assert_eq!(self.tree.put(key, value), former.map(|change| change.map_or(0, |value| value.len())));
            }
            Step::Remove(key) => self.remove(key),
            Step::RemoveRange(range) => {
                let keys: Vec<Bytes> = self.tree.range(range).map(|(key, _)| key).collect();
                keys.iter().for_each(|key| self.remove(key));
            }
            Step::RemoveSorted(keys) => {
                keys.iter().for_each(|key| drop(self.model.remove(key)));
                self.tree.remove_sorted(keys);
            }
            Step::MarkSorted(keys, mark) => self.mark(keys, *mark),
            Step::Keep => self.kept.push((self.tree.clone(), self.model.clone())),
            Step::Return if self.kept.is_empty() => {}
            Step::Return => {
                self.run(&Step::Keep);
                (self.tree, self.model) = self.kept.remove(0);
            }
            Step::Range(range) => {
                let end = range.end.as_ref();
                let rows =
                    self.model.iter().filter(|(key, _)| **key >= range.start && end.is_none_or(|end| *key < end));
                assert!(self.tree.range(range).eq(rows.map(|(key, change)| (key.clone(), change.clone()))));
            }
        }
    }

    fn insert(&mut self, key: &Bytes, change: &Change) {
        let former = self.model.insert(key.clone(), change.clone());
        let former_bytes = former.map(|change| change.map_or(0, |value| value.len()));
        assert_eq!(self.tree.insert(key, change.as_deref()), former_bytes);
        assert_eq!(self.tree.get(key), Some(change.clone()));
    }

    fn mark(&mut self, keys: &[Bytes], mark: Mark) {
        let mut former = Former::default();
        for key in keys {
            if let Some(change) = self.model.insert(key.clone(), mark.change().map(Bytes::from)) {
                former.rows += 1;
                former.bytes += (key.len() + change.map_or(0, |value| value.len())) as u64;
            }
        }
        assert_eq!(self.tree.mark_sorted(keys, mark), former);
    }

    fn remove(&mut self, key: &Bytes) {
        self.model.remove(key);
        self.tree.remove(key);
        assert_eq!((self.tree.get(key), self.tree.get(key)), (None, None));
    }

    fn check(&self) {
        assert_eq!(check(&self.tree).rows, self.model.len());
        assert_eq!(self.tree.is_empty(), self.model.is_empty());
        agree(&self.tree, &self.model);
        for (tree, model) in &self.kept {
            agree(tree, model);
            let is_absent = |key: &Bytes| tree.get(key).is_none() && !tree.visit(key, &mut |_| ());
            assert!(self.model.keys().filter(|key| !model.contains_key(*key)).all(is_absent));
        }
    }
}

fn agree(tree: &Tree, model: &Model) {
    assert!(model.iter().all(|(key, change)| tree.get(key).as_ref() == Some(change)));
    assert!(tree.iter().eq(model.iter().map(|(key, change)| (key.clone(), change.clone()))));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_tree_is_a_map(bounds in prop::sample::select(&[&TINY[0], &TINY[1]][..]), steps in steps()) {
        let mut history = History { tree: Tree::with_bounds(bounds), model: Model::new(), kept: Vec::new() };
        for step in &steps {
            history.run(step);
            history.check();
        }
    }
}
