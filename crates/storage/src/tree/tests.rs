//! Example-based tests of the tree. Most use small nodes, so that few rows make a deep tree. [`model`] has random
//! histories, and [`shape`] checks the invariants.

mod model;
mod shape;

use self::shape::{Shape, check};
use super::{Bounds, Bytes, Change, KeyRange, Tree};

const SMALL: Bounds = Bounds {
    leaf_bytes: 256,
    leaf_rows: 64,
    inline_bytes: 16,
    page_step: 64,
    branch_children: 6,
    branch_bytes: 256,
    undo_bytes: [1024, 4096],
};

fn tree() -> Tree {
    Tree::with_bounds(&SMALL)
}

fn value(bytes: usize) -> Change {
    Some(vec![b'v'; bytes].into())
}

fn key(number: usize) -> Vec<u8> {
    format!("tenant:{number:05}").into_bytes()
}

fn filled(numbers: impl Iterator<Item = usize>) -> Tree {
    let mut tree = tree();
    for number in numbers {
        assert_eq!(tree.insert(&key(number), value(10).as_deref()), None);
    }
    tree
}

fn keys(tree: &Tree) -> Vec<Bytes> {
    tree.iter().map(|(key, _)| key).collect()
}

#[test]
fn an_empty_tree_has_nothing() {
    let mut tree = tree();
    tree.remove(b"a");
    assert!(tree.is_empty());
    assert_eq!(tree.get(b""), None);
    assert_eq!(tree.iter().next(), None);
    assert_eq!(check(&tree), Shape { depth: 1, leaves: 1, rows: 0, bytes: 0 });
}

#[test]
fn an_insert_answers_how_long_the_former_value_was() {
    let mut tree = tree();
    for (change, former) in [
        (value(3), None),
        (value(4), Some(3)),
        (None, Some(4)),
        (value(16), Some(0)),
        (value(17), Some(16)),
        (value(1000), Some(17)),
        (value(0), Some(1000)),
        (None, Some(0)),
    ] {
        assert_eq!(tree.insert(b"key", change.as_deref()), former);
        assert_eq!(tree.get(b"key"), Some(change));
        check(&tree);
    }
}

#[test]
fn empty_keys_and_empty_values_are_rows_too() {
    let mut tree = tree();
    for (key, change) in [(&b"a"[..], value(0)), (b"", value(0)), (b"\0", None), (b"\0\0", value(1))] {
        tree.insert(key, change.as_deref());
        check(&tree);
        assert_eq!(tree.get(key), Some(change));
    }
    assert_eq!(keys(&tree).iter().map(|key| &**key).collect::<Vec<_>>(), [&b""[..], b"\0", b"\0\0", b"a"]);
    tree.remove(b"");
    assert_eq!(tree.get(b""), None);
    assert_eq!(tree.get(b"\0"), Some(None));
    check(&tree);
}

#[test]
fn ascending_fills_leave_full_leaves() {
    let shape = check(&filled(0..2000));
    assert_eq!(shape.rows, 2000);
    assert!(shape.bytes / shape.leaves > SMALL.leaf_bytes * 8 / 10, "{shape:?}");
    assert!(shape.depth <= 5, "{shape:?}"); // 6 children to a branch, and 6 to the fourth are more than the leaves
}

#[test]
fn descending_fills_leave_full_leaves() {
    let shape = check(&filled((0..2000).rev()));
    assert!(shape.bytes / shape.leaves > SMALL.leaf_bytes * 8 / 10, "{shape:?}");
    assert!(shape.depth <= 5, "{shape:?}");
}

#[test]
fn fills_without_order_leave_leaves_half_full_at_least() {
    let shape = check(&filled((0..2000).map(|number| number * 1237 % 2000)));
    assert!(shape.bytes / shape.leaves > SMALL.leaf_bytes / 2, "{shape:?}");
}

#[test]
fn a_fill_between_two_rows_leaves_leaves_half_full_at_least() {
    // Descending inserts in the middle of the tree must not create one leaf for each key.
    let mut tree = filled([0, 90_000].into_iter());
    for number in (1..2000).rev() {
        tree.insert(&key(number), value(10).as_deref());
    }
    let shape = check(&tree);
    assert!(shape.bytes / shape.leaves > SMALL.leaf_bytes / 3, "{shape:?}");
}

#[test]
fn leaves_of_short_rows_are_split_and_joined_by_their_number() {
    let mut tree = Tree::default();
    for number in 0..6400 {
        tree.insert(&key(number), Some(b""));
    }
    assert_eq!(check(&tree).leaves, 100);
    (0..6400).filter(|number| number % 16 != 0).for_each(|number| tree.remove(&key(number)));
    let shape = check(&tree);
    assert!(shape.rows / shape.leaves >= 16, "{shape:?}");
}

#[test]
fn the_undo_log_is_large_only_while_overwrites_are_spread_widely() {
    let (mut tree, [min, max]) = (Tree::default(), Bounds::STANDARD.undo_bytes);
    let mut put = |count, number: fn(usize) -> usize| {
        (0..count).for_each(|at| _ = tree.put(&key(number(at)), &[0; 500]));
        tree.next_log_bytes()
    };
    assert_eq!(put(90_000, |at| at), min, "new keys");
    assert_eq!(put(20_000, |at| at * 1237 % 90_000), max, "all keys");
    assert_eq!(put(20_000, |_| 7), min, "one key");
}

#[test]
fn removing_all_gives_an_empty_tree() {
    for order in [1, 1999, 1237] {
        let mut tree = filled(0..2000);
        for number in 0..2000 {
            tree.remove(&key(number * order % 2000));
            if number % 100 == 0 {
                check(&tree);
            }
        }
        assert!(tree.is_empty());
        assert_eq!(check(&tree), Shape { depth: 1, leaves: 1, rows: 0, bytes: 0 });
    }
}

#[test]
fn removals_here_and_there_join_leaves() {
    let mut tree = filled(0..2000);
    let before = check(&tree);
    (0..2000).filter(|number| number % 200 != 0).for_each(|number| tree.remove(&key(number)));
    let after = check(&tree);
    assert!(after.leaves * 20 < before.leaves, "{before:?} {after:?}");
    assert!(after.depth < before.depth, "{before:?} {after:?}");
}

#[test]
fn thinning_out_a_range_leaves_few_of_its_rows_and_all_others() {
    for (start, end) in [(0, 20_000), (7, 19_000), (5_000, 5_003), (123, 4_567), (19_990, 30_000)] {
        let mut tree = Tree::growing();
        (0..20_000).for_each(|number| _ = tree.put(&key(number * 1237 % 20_000), &[0; 100]));
        let (mut kept, before) = (tree.clone(), keys(&tree));
        let (former, range) = (tree.thin_out(&key(start), &key(end)), key(start)..key(end));
        let (inside, outside): (Vec<_>, Vec<_>) = keys(&tree).into_iter().partition(|it| range.contains(&it.to_vec()));
        assert!(outside.iter().eq(before.iter().filter(|it| !range.contains(&it.to_vec()))));
        assert!(inside.len() < 1_000, "{} rows are left", inside.len());
        let dropped = 20_000 - check(&tree).rows as u64;
        assert_eq!((former.rows, former.bytes), (dropped, dropped * (12 + 100)));

        (start..end).step_by(50).for_each(|number| _ = tree.put(&[key(number), b"+".into()].concat(), b"new"));
        check(&tree);
        kept.catch_up();
        assert_eq!((keys(&kept), check(&kept).rows), (before, 20_000), "after a rollback");
    }
}

#[test]
fn very_long_keys_are_right_beside_short_ones() {
    let mut tree = tree();
    let long = |number: usize, bytes: usize| [vec![b'k'; bytes], number.to_be_bytes().to_vec()].concat();
    let mut all: Vec<Vec<u8>> = (0..100).map(|number| long(number, 5000)).collect();
    all.extend((0..50).map(|number| long(number, number * 100)));
    all.extend((0..100).map(key));
    all.push(vec![b'k'; 3 << 20]);
    for (number, key) in all.iter().enumerate() {
        tree.insert(key, value(number % 30).as_deref());
        check(&tree);
    }
    for (number, key) in all.iter().enumerate() {
        assert_eq!(tree.get(key), Some(value(number % 30)));
    }
    for key in &all {
        tree.remove(key);
        check(&tree);
    }
    assert!(tree.is_empty());
}

#[test]
fn a_long_row_in_the_middle_of_a_full_leaf_splits_it_in_three() {
    let mut tree = filled(0..6);
    assert_eq!(check(&tree).leaves, 1);
    tree.insert(&[b"tenant:00002".to_vec(), vec![b'x'; 1000]].concat(), None);
    assert_eq!(check(&tree).leaves, 3);
}

#[test]
fn the_standard_bounds_hold_too() {
    let mut tree = Tree::default();
    for number in 0..10_000 {
        tree.insert(&key(number * 1237 % 10_000), value(number % 700).as_deref());
    }
    let (kept, full) = (tree.clone(), check(&tree));
    assert_eq!(full.rows, 10_000);
    (0..10_000).filter(|number| number % 100 != 0).for_each(|number| tree.remove(&key(number)));
    let left = check(&tree);
    assert_eq!((left.rows, check(&kept)), (100, full));
    assert!(left.leaves < 100, "{left:?}");
}

#[test]
fn long_values_are_shared_not_copied() {
    let long: Bytes = vec![1; 65536].into();
    let mut tree = filled(0..50);
    tree.insert(&key(20), Some(&long));
    let (kept, stored) = (tree.clone(), tree.get(&key(20)).flatten().expect("it is there"));
    for number in 0..50 {
        tree.insert(&key(number + 100), value(17).as_deref());
        if number != 20 {
            tree.remove(&key(number));
        }
    }
    for tree in [tree, kept] {
        assert!(tree.get(&key(20)).flatten().is_some_and(|found| found.as_ptr() == stored.as_ptr() && found == long));
        check(&tree);
    }
}

#[test]
fn a_change_copies_nothing_that_is_not_on_its_way() {
    let mut tree = filled(0..2000);
    let kept = tree.clone();
    let (leaves, shared) = (check(&tree).leaves, |tree: &Tree| shape::shared_leaves(tree, &kept));
    tree.insert(&key(7), value(10).as_deref());
    tree.insert(&key(7), value(9).as_deref());
    assert_eq!(shared(&tree), leaves - 1);
    tree.remove(b"absent");
    assert_eq!(shared(&tree), leaves - 1);
    assert_eq!(kept.get(&key(7)), Some(value(10)));
}

#[test]
fn an_overwrite_copies_nothing_and_an_old_clone_pins_one_log() {
    let mut tree = filled(0..2000);
    tree.put(&key(7), b"first     ");
    let kept = tree.clone();
    tree.put(&key(7), b"second    ");
    tree.put(&key(7), b"third");
    assert_eq!(shape::shared_leaves(&tree, &kept), check(&tree).leaves);
    (0..1_000_u32).for_each(|number| _ = tree.put(&key(7), &number.to_be_bytes()));
    assert_eq!(kept.get(&key(7)).flatten().as_deref(), Some(&b"first     "[..]));
    assert_eq!(kept.overwrites.as_ref().map(std::sync::Arc::strong_count), Some(1));
}

#[test]
fn an_insert_into_slack_copies_nothing_and_no_clone_sees_it() {
    let mut tree = Tree::growing();
    (0..2000).for_each(|number| _ = tree.put(&key(number * 1237 % 2000 * 10), &[0; 100]));
    tree.put(&key(5001), b"makes slack");
    let (kept, rows) = (tree.clone(), keys(&tree));
    assert_eq!((tree.put(&key(5003), b"a"), tree.put(&key(5002), b"b")), (None, None));
    assert_eq!(shape::shared_leaves(&tree, &kept), check(&tree).leaves);
    assert_eq!((kept.get(&key(5002)), kept.get(&key(5003)), keys(&kept)), (None, None, rows));
    assert_eq!(kept.part(&key(5002)).first_value(&key(5002)), Some(key(5010).into()));
}

#[test]
fn a_leaf_of_tombstones_is_no_longer_cleared_after_a_put() {
    let mut tree = filled(0..200);
    (0..200).for_each(|number| _ = tree.put(&key(number), b"begins a log"));
    (50..150).for_each(|number| _ = tree.insert(&key(number), None));
    let (kept, new) = (tree.clone(), [key(100), b"a".into()].concat());
    tree.put(&new, b"");
    kept.note_cleared(&new);
    assert!(kept.part(&new).is_cleared() && !tree.part(&new).is_cleared());
}

#[test]
fn clones_on_other_threads_see_no_later_overwrite() {
    let (mut tree, (sender, clones)) = (tree(), std::sync::mpsc::sync_channel::<(Tree, Change)>(1));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for (clone, change) in clones {
                assert!((0..40).all(|number| clone.get(&key(number)).as_ref() == Some(&change)));
                assert_eq!(clone.iter().filter(|(_, found)| *found == change).count(), 40);
            }
        });
        for round in 0..5_000 {
            let value = vec![round as u8; 4 + round / 3 % 8];
            (0..40).for_each(|number| _ = tree.put(&key(number), &value));
            sender.send((tree.clone(), Some(value.into()))).expect("the reader has not failed");
        }
        drop(sender);
    });
}

#[test]
fn ranges_end_where_they_say() {
    let tree = filled(0..200);
    let count = |start: usize, end: usize| {
        let range = KeyRange { start: key(start).into(), end: Some(key(end).into()) };
        tree.range(&range).count()
    };
    for start in 0..200 {
        assert_eq!(count(start, start), 0);
        assert_eq!(count(start, start + 1), 1);
        assert_eq!(count(start, 200), 200 - start);
        assert_eq!(count(start, start / 2), 0);
    }
}

/// Two keys that differ only in their last byte need a separator as long as they are, wherever the branches are split.
#[test]
fn long_keys_that_are_gone_leave_no_separators() {
    const LONG: usize = 2000;
    let long = |number: usize, last: &str| [key(number), vec![b'x'; LONG], last.into()].concat();
    let mut tree = filled(0..400);
    for number in 0..400 {
        for last in ["a", "b"] {
            assert_eq!(tree.insert(&long(number, last), value(1).as_deref()), None);
        }
    }
    check(&tree);
    assert!(shape::separator_bytes_most(&tree.root) > LONG);
    for number in 0..400 {
        for last in ["a", "b"] {
            tree.remove(&long(number, last));
            check(&tree);
        }
    }
    assert!(shape::separator_bytes_most(&tree.root) < LONG);
}

#[test]
fn freeing_pauses_after_each_leaf_and_leaves_clones_alone() {
    let mut tree = filled(0..2_000);
    let clone = tree.clone();
    let leaves = check(&tree).leaves;
    // After this insert the two trees differ in one leaf and the branches above it.
    assert_eq!(tree.insert(&key(1_000), value(11).as_deref()), Some(10));
    let pauses = |tree: Tree| {
        let mut pauses = 0;
        tree.free(&mut || pauses += 1);
        pauses
    };
    let of_own = pauses(tree);
    assert!(of_own > 0 && of_own < leaves, "what the clone has is not gone through: {of_own}");
    assert_eq!(keys(&clone).len(), 2_000);
    assert_eq!(clone.get(&key(1_000)), Some(value(10)));
    assert_eq!(pauses(clone), leaves);
}
