use std::{io, sync::Arc};

use state::{
    apply::{Payload, StateMachine},
    command::{Batch, Command, Condition, Mode, Write, Writes},
    ids::{ApiKeyId, Position, ScopeId, Store},
    kv::{Key, Value},
};
use storage::MemoryEngine;

use super::{Backup, Error, Head, Writer, check};

fn head() -> Head {
    Head {
        created: "2026-01-02T03:04:05Z".to_owned(),
        cluster_id: "a".to_owned(),
        version: "0.1.0".to_owned(),
        unix_offset_ms: -7,
        origin: None,
    }
}

type Machine = StateMachine<MemoryEngine>;

fn empty() -> Machine {
    StateMachine::open(Arc::new(MemoryEngine::new()), Store::Values).unwrap()
}

/// Returns a state that is larger than one snapshot frame.
fn filled() -> Machine {
    let mut machine = empty();
    let put = |number: u32| {
        Write::put(
            Key::new(format!("key {number}"), 64).unwrap(),
            Value::new(vec![b'v'; 1_000], 1_000).unwrap(),
            Condition::Always,
        )
    };
    let (scope, api_key) = (ScopeId::ROOT, ApiKeyId::ROOT);
    let data = Writes {
        scope,
        api_key,
        control_index: 0,
        quota_bytes: None,
        writes: (0..1_000).map(put).collect(),
        mode: Mode::Plain,
    };
    let batch = Batch { time_unix_ms: 5, commands: vec![Command::Writes(data)] };
    let mut applying = machine.begin();
    applying.apply(Position { term: 1, index: 1 }, Payload::Batch(&batch)).unwrap();
    applying.commit().unwrap();
    machine
}

fn backup_of(machine: &Machine) -> Vec<u8> {
    Writer::new(&head(), machine.reader().export()).unwrap().collect::<io::Result<Vec<_>>>().unwrap().concat()
}

#[test]
fn what_is_read_is_what_was_written() {
    let machine = filled();
    let file = backup_of(&machine);
    assert!(file.len() < 100_000, "it is compressed: {} bytes", file.len());
    let (found, contents) = check(&file[..]).unwrap();
    assert_eq!((found, contents.totals), (head(), machine.applied().totals));
    let mut again = empty();
    let Backup { mut pieces, .. } = Backup::open(&file[..]).unwrap();
    again.install(&mut pieces).unwrap();
    assert_eq!(again.applied(), machine.applied());
}

#[test]
fn a_part_and_a_damaged_one_are_refused() {
    let file = backup_of(&filled());
    for length in (0..file.len()).step_by(97).chain([file.len() - 1]) {
        assert!(check(&file[..length]).is_err(), "its first {length} bytes");
    }
    for at in (0..file.len()).step_by(101) {
        let mut damaged = file.clone();
        damaged[at] ^= 0x10;
        assert!(check(&damaged[..]).is_err(), "byte {at}");
    }
    let longer = [&file[..], b"more"].concat();
    assert!(check(&longer[..]).is_err());
    for length in [30, file.len() / 2] {
        let error = check(&file[..length]).unwrap_err();
        assert!(error.to_string().starts_with("it is damaged or cut off, within its first "), "{error}");
    }
}

#[test]
fn other_files_are_named_as_such() {
    for other in [&b""[..], b"key,value\n", b"\x1f\x8b\x08", &zstd::encode_all(&b"text\nmore"[..], 1).unwrap()] {
        assert!(matches!(check(other), Err(Error::Foreign)), "{other:?}: {:?}", check(other));
    }
    let later = zstd::encode_all(&b"InsiDB backup 4\n"[..], 1).unwrap();
    assert!(matches!(check(&later[..]), Err(Error::Later(_))));
}
