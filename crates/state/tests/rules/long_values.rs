//! A long value in a row of its own behaves like one in its key's row, and is not copied for a new expiry or name.

use proptest::{collection::vec, option, prelude::*};
use state::{
    collection::Source,
    command::{Cleanup, Command, Condition, Expire, Expiry, Flush, Mode, Write, Writes},
    ids::{ApiKeyId, ScopeId, Slot, Store},
    kv::Value,
    pages::{Changes, Pages},
    snapshot::{self, Content},
};
use storage::Engine;

use crate::{
    deadlines::Timed,
    host::{Host, MemoryHost},
    words::parse_key,
};

const SCOPE: ScopeId = ScopeId::ROOT;

fn store_at(level: u32) -> Timed<impl Engine + use<>> {
    let mut store = Timed::new(MemoryHost::new().open(Store::Values));
    store.raise(level);
    store
}

fn digits(digit: u8, bytes: usize) -> Value {
    Value::new([vec![b'0'; bytes - 1], vec![digit]].concat(), usize::MAX).unwrap()
}

fn writes(writes: impl IntoIterator<Item = Write>) -> Command {
    Command::Writes(Writes::of_root(Vec::from_iter(writes), Mode::Plain))
}

fn command() -> impl Strategy<Value = Command> {
    let key = || "[a-c]".prop_map(|name| parse_key(&name));
    let value =
        || (b'1'..b'3', prop_oneof![Just(1), 4_096..4_098_usize]).prop_map(|(digit, bytes)| digits(digit, bytes));
    let condition = || prop_oneof![4 => Just(Condition::Always), 1 => value().prop_map(Condition::ValueIs)];
    let ttl = || option::of(1..20_u64);
    let write = prop_oneof![
        4 => (key(), value(), condition(), ttl()).prop_map(|(key, value, condition, ttl_ms)| {
            Write::Put { key, value, condition, expiry: ttl_ms.map(Expiry::After) }
        }),
        3 => (key(), condition(), ttl()).prop_map(|(key, condition, ttl_ms)| Write::Touch { key, condition, ttl_ms }),
        1 => (key(), condition()).prop_map(|(key, condition)| Write::Delete { key, condition }),
        1 => key().prop_map(|key| Write::bump(key, 1)),
    ];
    let flush =
        Flush { scope: SCOPE, api_key: ApiKeyId::ROOT, control_index: 0, space: Default::default(), once: None };
    prop_oneof![
        12 => vec(write, 1..3).prop_map(writes),
        1 => prop_oneof![Just(Command::Flush(flush)), Just(Command::FlushLazily(flush))],
        1 => Just(Command::Cleanup(Cleanup::Reap { scope: SCOPE, rows_max: 4 })),
        1 => Just(Command::Expire(Expire { scope: SCOPE, slot: Slot::FIRST, keys_max: 9 })),
    ]
}

type Exported = (Vec<u8>, Vec<u8>, Option<u64>);

/// All that readers and backups show.
fn seen(store: &Timed<impl Engine>) -> (Vec<Option<Vec<u8>>>, Vec<Exported>, snapshot::Contents) {
    let (reader, mut entries) = (store.machine.reader(), Vec::new());
    let recount = reader.recount().unwrap();
    assert_eq!(
        (recount.state_hash, recount.totals),
        (store.machine.applied().state_hash, store.machine.applied().totals)
    );
    let pieces = || reader.export().map(|piece| Ok(piece.unwrap()));
    let visit = |entry: snapshot::Entry<'_>| {
        let Content::Value(value) = entry.content else { panic!() };
        entries.push((entry.key.to_vec(), value.to_vec(), entry.expires_at_ms));
        Ok::<_, snapshot::Error>(())
    };
    snapshot::visit_entries(pieces(), |id, _| id == ApiKeyId::ROOT, visit).unwrap();
    entries.sort();
    let values = ["a", "b", "c"].map(|name| reader.get(SCOPE, &parse_key(name)).unwrap().map(|it| it.value().to_vec()));
    (values.into(), entries, snapshot::contents(pieces()).unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_upgrade_changes_no_result(commands in vec(command(), 1..40), upgrade_at in 0..20_usize) {
        let [mut old, mut new] = [7; 2].map(store_at);
        for (at, command) in commands.into_iter().enumerate() {
            if at == upgrade_at {
                new.raise(8);
            }
            (old.now_ms, new.now_ms) = (old.now_ms + 2, new.now_ms + 2);
            prop_assert_eq!(old.apply(command.clone()), new.apply(command));
            prop_assert_eq!(seen(&old), seen(&new));
        }
    }

    #[test]
    fn a_patch_has_the_effect_of_a_put(steps in vec((vec((0..20_000_usize, 1..6_000_usize, b'a'..=b'z'), 1..3), option::of(command())), 1..12)) {
        let ([mut whole, mut paged], key) = ([9; 2].map(store_at), parse_key("a"));
        for (runs, other) in steps {
            let reader = paged.machine.reader();
            let (source, stored) = (Source::new(&reader, SCOPE, &()).unwrap(), reader.get(SCOPE, &key).unwrap());
            let found = stored.and_then(|stored| Some((Pages::of(&stored).filter(|it| !it.is_whole())?, stored.value().to_vec())));
            let ((mut pages, mut bytes), mut changes) = (found.unwrap_or_default(), Changes::default());
            for (offset, length, byte) in runs {
                pages.write(source, &mut changes, offset, &vec![byte; length]).unwrap();
                bytes.resize(bytes.len().max(offset + length), 0);
                bytes[offset..][..length].fill(byte);
            }
            let patch = pages.patch(source, &changes).unwrap().into();
            let patch = Write::Patch { key: key.clone(), patch, condition: Condition::Always, expiry: None };
            let put = Write::put(key.clone(), Value::new(bytes, usize::MAX).unwrap(), Condition::Always);
            for (one, other) in [(writes([put]), writes([patch]))].into_iter().chain(other.clone().zip(other)) {
                prop_assert_eq!(whole.apply(one), paged.apply(other));
                prop_assert!(seen(&whole) == seen(&paged));
            }
        }
    }
}

#[test]
fn a_new_expiry_or_name_copies_a_value_at_most_once_after_the_upgrade() {
    let (mut store, value) = (store_at(7), digits(b'1', 1 << 20));
    let [key, other] = ["a", "b"].map(parse_key);
    store.apply(writes([Write::put(key.clone(), value.clone(), Condition::Always)]));
    store.raise(8);
    let touch = |ttl_ms| Write::Touch { key: key.clone(), condition: Condition::Always, ttl_ms };
    let copies = [touch(Some(9)), touch(None), Write::Rename { key: other.clone(), from: key.clone() }].map(|write| {
        let before = store.machine.shared().footprint().replaced_bytes;
        store.apply(writes([write]));
        (store.machine.shared().footprint().replaced_bytes - before) >> 20
    });
    assert_eq!(copies, [1, 0, 0]);
    assert!(store.machine.reader().get(SCOPE, &other).unwrap().unwrap().value() == value.as_bytes());
    seen(&store);
}
