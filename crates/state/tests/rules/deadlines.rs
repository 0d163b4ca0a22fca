//! Keys whose expiry is extended keep their place in the deadline index, from feature level 6 on.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};
use state::{
    apply::{Payload, StateMachine},
    command::{Batch, Command, Condition, Expire, Expiry, Mode, RaiseLevel, Write, Writes},
    ids::{Position, ScopeId, Slot, Store},
    outcome::{Done, Outcome},
};
use storage::Engine;

use crate::{
    host::{DiskHost, Host, MemoryHost},
    words::{parse_key, parse_value},
};

const SCOPE: ScopeId = ScopeId::ROOT;
const MEMBERSHIP: Position = Position { term: 1, index: 1 };

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Set(char, Option<u64>),
    Touch(char, Option<u64>),
    Delete(char),
    Wait(u64),
    /// Removes all expired keys, in steps of this many.
    Sweep(u32),
    RaiseLevel,
}

pub(crate) struct Timed<E: Engine> {
    pub(crate) machine: StateMachine<E>,
    pub(crate) index: u64,
    pub(crate) now_ms: u64,
}

impl<E: Engine> Timed<E> {
    pub(crate) fn new(mut machine: StateMachine<E>) -> Self {
        let mut transaction = machine.begin();
        transaction.apply(MEMBERSHIP, Payload::Membership(b"members")).unwrap();
        transaction.commit().unwrap();
        Self { machine, index: MEMBERSHIP.index, now_ms: 1 }
    }

    pub(crate) fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let batch = Batch { time_unix_ms: self.now_ms, commands: vec![command] };
        let mut transaction = self.machine.begin();
        let mut outcomes = transaction.apply(Position { term: 1, index: self.index }, Payload::Batch(&batch)).unwrap();
        transaction.commit().unwrap();
        outcomes.remove(0)
    }

    pub(crate) fn raise(&mut self, level: u32) {
        let raise = RaiseLevel { level, membership: MEMBERSHIP };
        assert_eq!(self.apply(Command::RaiseLevel(raise)), Outcome::Done(Done::Accepted));
    }

    pub(crate) fn step(&mut self, step: &Step) {
        let (key, condition) = (|name: &char| parse_key(&name.to_string()), Condition::Always);
        let write = match step {
            Step::Set(name, ttl_ms) => {
                Write::Put { key: key(name), value: parse_value("v"), condition, expiry: ttl_ms.map(Expiry::After) }
            }
            Step::Touch(name, ttl_ms) => Write::Touch { key: key(name), condition, ttl_ms: *ttl_ms },
            Step::Delete(name) => Write::Delete { key: key(name), condition },
            Step::Wait(time_ms) => return self.now_ms += time_ms,
            Step::Sweep(keys_max) => {
                let step = Command::Expire(Expire { scope: SCOPE, slot: Slot::FIRST, keys_max: *keys_max });
                while matches!(self.apply(step.clone()), Outcome::Done(Done::Expired { done: false, .. })) {}
                return;
            }
            Step::RaiseLevel => return self.raise(6),
        };
        self.apply(Command::Writes(Writes::of_root([write], Mode::Plain)));
    }

    /// The stored keys with their expiries, whether they have passed or not.
    fn keys(&self) -> BTreeMap<char, Option<u64>> {
        let reader = self.machine.reader();
        let expiry = |name: char| reader.get(SCOPE, &parse_key(&name.to_string())).unwrap().map(|it| it.ttl_ms(0));
        ('a'..='d').filter_map(|name| Some((name, expiry(name)?))).collect()
    }

    fn is_due(&self) -> bool {
        !self.machine.reader().expiries_due(Slot::FIRST, self.now_ms).unwrap().scopes.is_empty()
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || proptest::char::range('a', 'd');
    let ttl_ms = || proptest::option::weighted(0.9, prop_oneof![1..40_u64, 1..40_000_u64]);
    let step = prop_oneof![
        4 => (key(), ttl_ms()).prop_map(|(key, ttl_ms)| Step::Set(key, ttl_ms)),
        4 => (key(), ttl_ms()).prop_map(|(key, ttl_ms)| Step::Touch(key, ttl_ms)),
        1 => key().prop_map(Step::Delete),
        3 => prop_oneof![4 => 1..20_u64, 1 => 1..20_000_u64].prop_map(Step::Wait),
        2 => (1..4_u32).prop_map(Step::Sweep),
        1 => Just(Step::RaiseLevel),
    ];
    vec(step, 0..60)
}

/// Applies the steps with and without the rises of the level, and compares what clients can see.
fn compare<H: Host>(store: Store, steps: &[Step]) {
    let [mut raised, mut old] = [(); 2].map(|()| Timed::new(H::new().open(store)));
    for step in steps {
        raised.step(step);
        if !matches!(step, Step::RaiseLevel) {
            old.step(step);
        }
        assert_eq!(raised.keys(), old.keys());
        assert_eq!(raised.machine.reader().usage(SCOPE).unwrap(), old.machine.reader().usage(SCOPE).unwrap());
        // This fails unless each key that expires has exactly one row in the index.
        raised.machine.reader().recount().unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn keys_expire_as_if_the_index_had_followed_each_change(steps in steps()) {
        compare::<MemoryHost>(Store::Cache, &steps);
        compare::<DiskHost>(Store::Values, &steps);
    }
}

#[test]
fn an_extended_key_moves_in_the_index_only_when_its_old_deadline_is_due() {
    for has_level in [false, true] {
        let mut store = Timed::new(MemoryHost::new().open(Store::Cache));
        if has_level {
            store.step(&Step::RaiseLevel);
        }
        [Step::Set('a', Some(10)), Step::Touch('a', Some(100)), Step::Wait(50)]
            .iter()
            .for_each(|step| store.step(step));
        assert_eq!(store.is_due(), has_level);
        let expiries = |store: &Timed<_>| -> Vec<_> {
            store.machine.reader().expiries(SCOPE, 1).unwrap().flatten().map(|it| it.1).collect()
        };
        assert_eq!(expiries(&store), [Some(101)]);
        store.step(&Step::Sweep(1));
        assert!(!store.is_due());
        assert_eq!(store.keys(), [('a', Some(101))].into());
    }
}
