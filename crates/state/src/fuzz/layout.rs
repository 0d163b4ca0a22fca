//! Fuzzes the encoding of row keys and values.
//!
//! Encoded keys must sort like their components, and decode back to them. Arbitrary bytes must either fail to decode as
//! a row, or give a record that survives an encoding round trip.

use uuid::Uuid;

use super::{Taker, Target};
use crate::{
    applied::Applied,
    ids::{RequestId, ScopeId, Store},
    layout::{
        self, AliasRow, CacheStart, Credential, Deletion, EntityRow, EvictedKeys, EvictionCursor, ExpiryCursor,
        FenceRow, Record, RequestCursor, RequestList, StoredValue,
    },
    outcome::RequestRecord,
    registry::RegistryState,
    usage::Account,
};

/// The fuzz target for the row encoding.
pub const LAYOUT: Target = Target { name: "layout", check, seeds };

fn check(input: &[u8]) {
    keys(&mut Taker(input));
    value(input);
    record::<Applied>(input);
    record::<Account>(input);
    record::<EntityRow>(input);
    record::<Credential>(input);
    record::<AliasRow>(input);
    record::<layout::AliasName>(input);
    record::<layout::Label>(input);
    record::<layout::AdminRecord>(input);
    record::<Deletion>(input);
    record::<RegistryState>(input);
    record::<FenceRow>(input);
    record::<EvictionCursor>(input);
    record::<EvictedKeys>(input);
    record::<RequestRecord>(input);
    record::<RequestList>(input);
    record::<RequestCursor>(input);
    record::<layout::SpentBy>(input);
    record::<crate::revocation::Grant>(input);
    record::<crate::salts::Salts>(input);
    record::<layout::LimitRow>(input);
    record::<layout::LastReceipt>(input);
    record::<crate::moves::Relay>(input);
}

fn keys(taker: &mut Taker<'_>) {
    let mut row = |store| {
        let scope = ScopeId(Uuid::from_bytes([taker.byte() % 4; 16]));
        let count = usize::from(taker.byte() % 32);
        (store, scope, taker.bytes(count).to_vec())
    };
    let (one, other) = (row(Store::Values), row(Store::Values));
    let built = |(store, scope, key): &(Store, ScopeId, Vec<u8>)| layout::value_key(*store, *scope, key);
    assert_eq!(
        built(&one).cmp(&built(&other)),
        (one.1, &one.2).cmp(&(other.1, &other.2)),
        "order of keys and of bytes"
    );
    // A scope's key prefix must not match the rows of another scope or another store.
    let prefix = layout::values(one.0).key(one.1);
    assert_eq!(built(&other).starts_with(&prefix), one.1 == other.1);
    assert!(!built(&(Store::Cache, one.1, one.2.clone())).starts_with(&prefix));
    assert_eq!(layout::client_key(&built(&one)).expect("it has one"), one.2);
    assert_eq!(layout::row_id(&built(&one)).expect("it has one"), one.1.0);
}

fn value(input: &[u8]) {
    if let Ok(stored) = layout::decode_value(input) {
        assert_eq!(&*layout::encode_value(stored), input, "a value's row is what it was");
    }
    for expires_at_ms in [None, Some(9)] {
        let stored = StoredValue {
            revision: 7,
            expires_at_ms,
            extended_from_ms: None,
            is_collection: false,
            is_long: false,
            is_in_own_index: false,
            space: None,
            value: input,
        };
        let row = layout::encode_value(stored);
        assert_eq!(layout::decode_value(&row).expect("what was encoded is decoded"), stored);
    }
    drop((layout::deadline_of(input), layout::slot_of(input)));
}

fn record<R: Record + PartialEq + std::fmt::Debug>(input: &[u8]) {
    if let Ok(record) = layout::decode::<R>(input) {
        let encoded = layout::encode(&record);
        assert!(encoded.len() <= input.len(), "the encoding is longer than what was decoded");
        assert_eq!(layout::decode::<R>(&encoded).expect("what was encoded is decoded"), record);
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let id = |byte| Uuid::from_bytes([byte; 16]);
    let hash = crate::ids::ApiKeyHash([2; 32]);
    let entity = EntityRow {
        scope: ScopeId(id(1)),
        hash,
        name: "name".to_owned(),
        expires_at_unix_ms: Some(3),
        created_at_unix_ms: 4,
        aliases: vec![crate::ids::ApiKeyId(id(5))],
    };
    let (owner, cursor) = (crate::ids::ApiKeyId(id(6)), b"cursor".to_vec());
    let request =
        RequestRecord { fingerprint: [7; 16], index: 8, at_ms: 9, revision: 10, was_absent: true, writes: Vec::new() };
    let rows = [
        layout::encode(&Applied::new(Store::Values)),
        layout::encode(&entity),
        layout::encode(&Credential { id: owner, alias_of: Some(owner) }),
        layout::encode(&AliasRow { hash, owner }),
        layout::encode(&Deletion { cursor, purged: true }),
        layout::encode(&FenceRow { control_index: 300 }),
        layout::encode(&CacheStart { generation: 3, revision: 1 << 50 }),
        layout::encode(&ExpiryCursor { begin: vec![0, 1, 2] }),
        layout::encode(&EvictionCursor { passed: vec![0, 1, 2] }),
        layout::encode(&request),
        layout::encode(&RequestList { at_ms: 9, revision: 10, ids: vec![RequestId([11; 16])] }),
        layout::encode(&RequestCursor { index: 8 }),
        layout::encode(&layout::LimitRow(1)),
        layout::encode(&layout::LimitRow(5_000)),
        layout::encode(&RegistryState::default()),
        layout::encode_value(StoredValue {
            revision: 9,
            expires_at_ms: None,
            extended_from_ms: None,
            is_collection: false,
            is_long: false,
            is_in_own_index: false,
            space: None,
            value: b"value",
        }),
        layout::encode_value(StoredValue {
            revision: 9,
            expires_at_ms: Some(5),
            extended_from_ms: None,
            is_collection: false,
            is_long: false,
            is_in_own_index: false,
            space: None,
            value: b"value",
        }),
        layout::encode_value(StoredValue {
            revision: 9,
            expires_at_ms: Some(5),
            extended_from_ms: Some(3),
            is_collection: false,
            is_long: false,
            is_in_own_index: false,
            space: None,
            value: b"v",
        }),
    ];
    rows.iter().map(|row| row.to_vec()).chain([b"\x00\x03abc\x01\x03abd".to_vec(), Vec::new()]).collect()
}
