//! Compares hashes whose fields expire with maps in memory, and recounts their usage after each step.

use std::collections::BTreeMap;

use proptest::{collection::vec, option::weighted, prelude::*};
use state::{
    collection::{Edit, Kind, Members, Order, Source},
    command::{Cleanup, Command, Condition, Expire, Expiry, Mode, Write, Writes},
    feature::FEATURE_LEVEL,
    ids::{ScopeId, Slot, Store},
    outcome::{Done, Outcome},
};
use storage::{Engine, KeyRange, Read};

use crate::{
    deadlines::{self, Timed},
    host::{DiskHost, Host, MemoryHost},
    words::parse_key,
};

const SCOPE: ScopeId = ScopeId::ROOT;

/// The length of each field's value, and its deadline.
type Fields = BTreeMap<u8, (usize, Option<u64>)>;
/// A field, the length of its value unless it is removed, and its time to live.
type Change = (u8, Option<usize>, Option<u64>);

#[derive(Clone, Debug)]
enum Step {
    Edit(char, Vec<Change>),
    Rename(char, char),
    OnKeys(deadlines::Step),
    Install,
}

struct Model<E: Engine> {
    store: Timed<E>,
    /// The live fields of each key, and its own deadline.
    keys: BTreeMap<char, (Fields, Option<u64>)>,
}

impl<E: Engine> Model<E> {
    fn new(mut store: Timed<E>) -> Self {
        store.raise(FEATURE_LEVEL);
        Self { store, keys: BTreeMap::new() }
    }

    fn write(&mut self, write: Write) -> bool {
        matches!(self.store.apply(Command::Writes(Writes::of_root([write], Mode::Plain))), Outcome::Writes(it) if it.result.is_ok())
    }

    fn edit(&mut self, name: char, edit: Edit, condition: Condition) -> bool {
        self.write(Write::Edit {
            key: parse_key(&name.to_string()),
            edit: edit.into(),
            condition,
            expiry: Some(Expiry::Kept),
        })
    }

    fn step(&mut self, step: &Step) {
        let now_ms = self.store.now_ms;
        match *step {
            Step::Edit(name, ref changes) => {
                let mut edit = Edit::new(Kind::Hash, !self.keys.contains_key(&name));
                let (fields, _) = self.keys.entry(name).or_default();
                for &(field, length, ttl_ms) in changes {
                    let deadline = ttl_ms.map(|ttl_ms| now_ms + ttl_ms);
                    if fields.remove(&field).map(|old| old.0) != length {
                        edit.push(&[field], length.map(|length| vec![0; length]).as_deref());
                    }
                    if let Some(length) = length {
                        edit.push_deadline(&[field], deadline);
                        fields.insert(field, (length, deadline));
                    }
                }
                if fields.is_empty() {
                    self.store.step(&deadlines::Step::Delete(name))
                } else {
                    assert!(self.edit(name, edit, Condition::Always))
                }
            }
            Step::Rename(from, to) => {
                if let Some(moved) = self.keys.remove(&from) {
                    self.write(Write::Rename { key: parse_key(&to.to_string()), from: parse_key(&from.to_string()) });
                    self.keys.insert(to, moved);
                }
            }
            Step::OnKeys(ref step) => {
                // The expired fields of a renamed hash are due in the next millisecond.
                self.store.now_ms += u64::from(matches!(step, deadlines::Step::Sweep(_)));
                self.store.step(step);
                if let deadlines::Step::Touch(name, ttl_ms) = *step {
                    self.keys.entry(name).or_default().1 = ttl_ms.map(|ttl_ms| now_ms + ttl_ms);
                } else if let deadlines::Step::Delete(name) = step {
                    self.keys.remove(name);
                }
            }
            Step::Install => {
                let pieces = Vec::from_iter(self.store.machine.reader().export().map(|piece| Ok(piece.unwrap())));
                self.store.machine.install(pieces.into_iter()).unwrap();
            }
        }
        let lives = |deadline: Option<u64>| deadline.is_none_or(|at_ms| at_ms >= self.store.now_ms);
        self.keys.values_mut().for_each(|(fields, _)| fields.retain(|_, field| lives(field.1)));
        self.keys.retain(|_, (fields, deadline)| !fields.is_empty() && lives(*deadline));
    }

    /// After a sweep, the state has exactly what lives.
    fn check_swept(&self) {
        let reader = self.store.machine.reader();
        let source = Source::new(&reader, SCOPE, &()).unwrap();
        let read = |name: char| {
            let stored = reader.get(SCOPE, &parse_key(&name.to_string())).unwrap()?;
            let hash = Members::of(&stored).unwrap().unwrap();
            let fields = hash
                .scan(source, Order::Cursor(0))
                .map(Result::unwrap)
                .map(|it| (it.name[0], (it.value.len(), hash.deadline(source, &it.name).unwrap())));
            Some((name, (Fields::from_iter(fields), stored.ttl_ms(0))))
        };
        assert_eq!(BTreeMap::from_iter(('a'..='c').filter_map(read)), self.keys);
        let bytes: usize = self.keys.values().flat_map(|(fields, _)| fields.values()).map(|field| 1 + field.0).sum();
        let usage = reader.usage(SCOPE).unwrap();
        assert_eq!([usage.keys, usage.bytes], [self.keys.len(), self.keys.len() + bytes].map(|it| it as u64));
    }
}

fn run<H: Host>(store: Store, steps: &[Step]) {
    let host = H::new();
    let mut model = Model::new(Timed::new(host.open(store)));
    let end = ('a'..='c').map(deadlines::Step::Delete).chain([deadlines::Step::Sweep(9)]).map(Step::OnKeys);
    for step in steps.iter().cloned().chain(end) {
        model.step(&step);
        let (recount, applied) = (model.store.machine.reader().recount().unwrap(), model.store.machine.applied());
        assert_eq!((recount.state_hash, recount.totals), (applied.state_hash, applied.totals));
        if matches!(step, Step::OnKeys(deadlines::Step::Sweep(_))) {
            model.check_swept();
        }
    }
    while !model.store.machine.reader().unreaped().unwrap().is_empty() {
        model.store.apply(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max: 7 }));
    }
    assert!(
        (0x22..=0x24).all(|tag| host.engine().view().scan(KeyRange::prefix(&[tag])).next().is_none()),
        "rows are left"
    );
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (key, time_ms) = (|| proptest::char::range('a', 'c'), || prop_oneof![4 => 1..40_u64, 1 => 1..40_000_u64]);
    let change = (0..8_u8, weighted(0.85, prop_oneof![0..2_usize, Just(400)]), weighted(0.8, time_ms()));
    let on_keys = prop_oneof![
        2 => (key(), weighted(0.7, time_ms())).prop_map(|(key, ttl_ms)| deadlines::Step::Touch(key, ttl_ms)),
        1 => key().prop_map(deadlines::Step::Delete),
        5 => time_ms().prop_map(deadlines::Step::Wait),
        4 => (1..5_u32).prop_map(deadlines::Step::Sweep),
    ];
    let step = prop_oneof![
        9 => (key(), vec(change, 1..9)).prop_map(|(key, changes)| Step::Edit(key, changes)),
        9 => on_keys.prop_map(Step::OnKeys),
        1 => (key(), key()).prop_map(|(from, to)| Step::Rename(from, to)),
        1 => Just(Step::Install),
    ];
    vec(step, 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn expiring_fields_equal_their_model_and_leave_nothing_behind(steps in steps()) {
        run::<MemoryHost>(Store::Cache, &steps);
        run::<DiskHost>(Store::Values, &steps);
    }
}

#[test]
fn fields_that_are_due_at_once_go_in_bounded_steps() {
    let (mut model, mut edit) =
        (Model::new(Timed::new(MemoryHost::new().open(Store::Cache))), Edit::new(Kind::Hash, true));
    edit.push(b"stays", Some(b""));
    for name in (0..2_050_u32).map(u32::to_be_bytes) {
        edit.push(&name, Some(b""));
        edit.push_deadline(&name, Some(10));
    }
    assert!(model.edit('a', edit, Condition::Always));
    model.store.now_ms = 11;
    let mut step = || {
        let outcome = model.store.apply(Command::Expire(Expire { scope: SCOPE, slot: Slot::FIRST, keys_max: 1_000 }));
        (
            matches!(outcome, Outcome::Done(Done::Expired { done: true, .. })),
            model.store.machine.reader().usage(SCOPE).unwrap().bytes,
        )
    };
    assert_eq!([step(), step(), step()], [(false, 4_206), (false, 206), (true, 6)]);
}

#[test]
fn a_write_that_relies_on_a_field_fails_after_its_deadline() {
    let (mut model, mut edit) =
        (Model::new(Timed::new(MemoryHost::new().open(Store::Cache))), Edit::new(Kind::Hash, true));
    edit.push(b"f", Some(b""));
    model.store.now_ms = 10;
    assert_eq!([10, 9].map(|at_ms| model.edit('a', edit.clone(), Condition::Until(at_ms))), [true, false]);
}
