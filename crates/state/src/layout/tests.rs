use std::fmt::Debug;

use proptest::{collection::vec, prelude::*};
use uuid::Uuid;

use super::{value::EXPIRY_BYTES, *};
use crate::{
    applied::{Applied, Membership, Totals},
    hash::StateHash,
    ids::{ApiKeyHash, ApiKeyId, NodeId, Position, ScopeId, Slot, Store},
    limits::Quotas,
    registry::{RegistryState, Standing},
    space::Space,
    summary::{SpaceSummary, Summaries},
    usage::{Account, Usage},
};

fn decode_all(row: &[u8]) {
    let _ = decode::<Applied>(row);
    let _ = decode::<Account>(row);
    let _ = decode::<EntityRow>(row);
    let _ = decode::<Credential>(row);
    let _ = decode::<AliasRow>(row);
    let _ = decode::<Deletion>(row);
    let _ = decode::<RegistryState>(row);
    let _ = decode::<FenceRow>(row);
    let _ = decode_value(row);
    let _ = client_key(row);
    let _ = row_id(row);
}

fn id(byte: u8) -> Uuid {
    Uuid::from_bytes([byte; 16])
}

fn applied() -> Applied {
    let mut state_hash = StateHash::default();
    state_hash.insert(b"key", b"value");
    let position = Position { term: u64::MAX, index: 7 };
    Applied {
        position: Some(position),
        membership: Some(Membership { position, bytes: b"opaque".as_slice().into() }),
        time_unix_ms: 1,
        state_hash,
        totals: Totals { bytes: 1, keys: 2, entities: 3 },
        ..Applied::new(Store::Cache)
    }
}

fn entity() -> EntityRow {
    EntityRow {
        scope: ScopeId(id(1)),
        hash: ApiKeyHash([2; 32]),
        name: "naïve".into(),
        expires_at_unix_ms: Some(3),
        created_at_unix_ms: 4,
        aliases: vec![ApiKeyId(id(5)), ApiKeyId(id(6))],
    }
}

fn round_trip<R: Record + PartialEq + Debug>(record: R) {
    let row = encode(&record);
    assert_eq!(decode::<R>(&row).unwrap(), record);
    for end in 0..row.len() {
        decode::<R>(&row[..end]).unwrap_err();
    }
    decode::<R>(&[&row[..], &[0]].concat()).unwrap_err();
    let mut later = row.to_vec();
    later[0] += 1;
    assert!(decode::<R>(&later).unwrap_err().to_string().contains("version 2"));
}

#[test]
fn records_come_back_and_nothing_else_passes_for_them() {
    round_trip(applied());
    round_trip(Applied::new(Store::Values));
    let usage = Usage { bytes: 1 << 40, keys: 2, revision: 3 };
    round_trip(Account { usage, limits: Some(Quotas::default()), closed: true, ..Account::default() });
    let linked = SpaceSummary { links: 1, ..SpaceSummary::default() };
    for (sum, is_summarized, rest) in
        [(0, true, &[][..]), (u128::MAX, false, &[]), (0, false, &[2, 1, 3, 0, 2, 0, 0, 0])]
    {
        let (earlier, mut summaries) = (Account { usage, ..Account::default() }, Summaries::default());
        summaries.add(Space::HOME, SpaceSummary::of_hash(crate::hash::StateHash(sum)));
        [Space::HOME, Space::numbered(3)].into_iter().take(rest.len()).for_each(|space| summaries.add(space, linked));
        let account = Account { summaries, is_summarized, ..earlier.clone() };
        let row = [&encode(&earlier)[..], &sum.to_le_bytes(), &[is_summarized.into()], rest].concat();
        assert_eq!((encode(&account), decode::<Account>(&row).unwrap()), (row.clone(), account));
        assert!(decode::<Account>(&row[..row.len() - 1]).is_err());
    }
    round_trip(entity());
    round_trip(Credential { id: ApiKeyId(id(1)), alias_of: Some(ApiKeyId(id(2))) });
    round_trip(AliasRow { hash: ApiKeyHash([3; 32]), owner: ApiKeyId(id(4)) });
    round_trip(Deletion { cursor: vec![1, 2], purged: true });
    round_trip(FenceRow { control_index: u64::MAX });
    round_trip(CacheStart { generation: 2, revision: 1 << 50 });
    round_trip(ExpiryCursor { begin: vec![1, 2] });
    let nodes = [
        (NodeId(1), Standing::Unregistered),
        (NodeId(2), Standing::Out { incarnation: 3 }),
        (NodeId(u64::MAX), Standing::In { generation: 4, incarnation: 5 }),
    ];
    round_trip(RegistryState { generation: 4, last_incarnation: 5, nodes: nodes.into(), ..RegistryState::default() });
}

/// These bytes exist on users' disks. Changing them changes the format, and requires a new version.
#[test]
fn formats_stand_as_they_are() {
    assert_eq!(row::APPLIED.key(), [0]);
    assert_eq!(row::REGISTRY.key(), [6]);
    assert_eq!(row::ACCOUNT.key(ScopeId(id(7)))[..], [[1].as_slice(), &[7; 16]].concat());
    assert_eq!(row::ENTITY.key(ApiKeyId(id(7)))[..], [[2].as_slice(), &[7; 16]].concat());
    assert_eq!(row::CREDENTIAL.key(&ApiKeyHash([7; 32]))[..], [[3].as_slice(), &[7; 32]].concat());
    assert_eq!(row::ALIAS.key(ApiKeyId(id(7)))[..], [[4].as_slice(), &[7; 16]].concat());
    assert_eq!(row::DELETION.key(ScopeId(id(7)))[..], [[5].as_slice(), &[7; 16]].concat());
    assert_eq!(row::FENCE.key(ScopeId(id(7)))[..], [[7].as_slice(), &[7; 16]].concat());
    assert_eq!(encode(&FenceRow { control_index: 300 })[..], [1, 0xac, 2]);
    assert_eq!(value_key(Store::Values, ScopeId(id(7)), b"k")[..], [[0x10].as_slice(), &[7; 16], b"k"].concat());
    assert_eq!(value_key(Store::Cache, ScopeId(id(7)), b"k")[..], [[0x11].as_slice(), &[7; 16], b"k"].concat());
    let stored = StoredValue {
        space: None,
        revision: 0x0102,
        expires_at_ms: None,
        extended_from_ms: None,
        is_collection: false,
        is_long: false,
        is_in_own_index: false,
        value: b"v",
    };
    assert_eq!(encode_value(stored)[..], [1, 0, 2, 1, 0, 0, 0, 0, 0, 0, b'v']);
    let expires = StoredValue { expires_at_ms: Some(0x0304), ..stored };
    assert_eq!(encode_value(expires)[..], [1, 1, 2, 1, 0, 0, 0, 0, 0, 0, 4, 3, 0, 0, 0, 0, 0, 0, b'v']);
    let extended = StoredValue { extended_from_ms: Some(9), ..expires };
    let row = encode_value(extended);
    assert_eq!(row[..], [1, 5, 2, 1, 0, 0, 0, 0, 0, 0, 4, 3, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, b'v']);
    assert_eq!(decode_value(&row).unwrap(), extended);
    let body = Body { id: 3, bytes: 4, hash: crate::hash::StateHash(5), is_paged: false }.encode();
    let row = encode_value(StoredValue { is_long: true, value: &body, ..stored });
    assert_eq!(row, [&[1, 16, 2, 1][..], &[0; 6], &[3], &[0; 7], &[4], &[0; 7], &[5], &[0; 15]].concat());
    assert_eq!(Body::key(ScopeId(id(7)), 3)[..], [[0x2e].as_slice(), &[7; 16], &[0; 7], &[3]].concat());
    let deadline = Deadline { scope: ScopeId(id(7)), space: Space::HOME, at_ms: 0x0102, key: b"k" };
    assert_eq!(deadline_key(deadline), [[8].as_slice(), &[7; 16], &[0, 0, 0, 0, 0, 0, 1, 2], b"k"].concat());
    let numbered = Deadline { space: Space::numbered(3), ..deadline };
    assert_eq!(deadline_key(numbered), [[0x50].as_slice(), &[7; 16], &[3, 0, 0, 0, 0, 0, 0, 1, 2], b"k"].concat());
    assert_eq!(deadline_of(&deadline_key(numbered)).unwrap(), numbered);
    let listed =
        StoredValue { space: Some(numbered.space), expires_at_ms: Some(0x0102), ..stored }.listed_as(Some(numbered));
    assert_eq!(encode_value(listed)[..], [1, 97, 2, 1, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 3, b'v']);
    assert_eq!([numbered.space.id(5), numbered.space.copied_id(5)], [0x8300_0000_0000_0005, 0x8380_0000_0000_0005]);
    assert_eq!([Space::HOME.id(5), Space::HOME.copied_id(5)], [5, 0x4000_0000_0000_0005]);
    let slot_key = slot_key(Slot::of(0x0102 << 14), ScopeId(id(7)));
    assert_eq!(slot_key, [[9].as_slice(), &[0, 0, 0, 0, 0, 0, 1, 2], &[7; 16]].concat());
    let usage = Usage { bytes: 300, keys: 2, revision: 3 };
    assert_eq!(encode(&Account { usage, closed: true, ..Account::default() })[..], [1, 0xac, 2, 2, 3, 0, 1]);
}

#[test]
fn a_value_of_a_later_version_is_refused() {
    let row = encode_value(StoredValue {
        space: None,
        revision: 1,
        expires_at_ms: Some(5),
        extended_from_ms: None,
        is_collection: false,
        is_long: false,
        is_in_own_index: false,
        value: b"value",
    });
    for changed in 0..2 {
        let mut later = row.to_vec();
        later[changed] ^= 8;
        assert!(decode_value(&later).unwrap_err().to_string().contains("unknown"));
    }
    for end in 0..VALUE_HEADER_BYTES + EXPIRY_BYTES {
        decode_value(&row[..end]).unwrap_err();
    }
}

proptest! {
    #[test]
    fn values_come_back(revision in any::<u64>(), expires_at_ms in any::<Option<u64>>(), value in vec(any::<u8>(), 0..64)) {
        let stored = StoredValue { space: None, revision, expires_at_ms, extended_from_ms: None, is_collection: false, is_long: false, is_in_own_index: false, value: &value };
        let row = encode_value(stored);
        prop_assert_eq!(decode_value(&row).unwrap(), stored);
    }

    #[test]
    fn deadlines_and_slots_come_back(scope in any::<u128>(), at_ms in any::<u64>(), key in vec(any::<u8>(), 1..64)) {
        let deadline = Deadline { scope: ScopeId(Uuid::from_u128(scope)), space: Space::HOME, at_ms, key: &key };
        let row_key = deadline_key(deadline);
        prop_assert_eq!(deadline_of(&row_key).unwrap(), deadline);
        let slot = Slot::of(at_ms);
        prop_assert_eq!(slot_of(&slot_key(slot, deadline.scope)).unwrap(), (slot, deadline.scope));
        prop_assert!(Slot::of(slot.last_ms()) == slot && slot.last_ms() >= at_ms);
    }

    #[test]
    fn keys_come_back(scope in any::<u128>(), key in vec(any::<u8>(), 0..64)) {
        let row_key = value_key(Store::Values, ScopeId(Uuid::from_u128(scope)), &key);
        prop_assert_eq!(client_key(&row_key).unwrap(), key.as_slice());
        prop_assert_eq!(row_id(&row_key).unwrap(), Uuid::from_u128(scope));
    }

    #[test]
    fn no_bytes_make_a_decoder_panic(version in 0..3_u8, rest in vec(any::<u8>(), 0..80)) {
        decode_all(&rest);
        decode_all(&[[version].as_slice(), &rest].concat());
    }

    #[test]
    fn no_damage_makes_a_decoder_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        for row in [encode(&applied()), encode(&entity())] {
            let mut row = row.to_vec();
            let at = at.index(row.len());
            row[at] = byte;
            decode_all(&row);
        }
    }
}

/// Release d26d81f chose by these tags.
#[test]
fn the_past_of_a_tenant_needs_neither_the_data_of_others_nor_the_notes_of_the_archive() {
    let (own, other) = (ScopeId(id(7)), ScopeId(id(8)));
    for tag in 0..=0x42 {
        let is_needed = |scope: ScopeId| row::is_needed_for(own, &[&[tag], &scope.0.as_bytes()[..]].concat());
        let is_data = matches!(tag, 0x08..=0x12 | 0x22..=0x24 | 0x27 | 0x28 | 0x2d..=0x30 | 0x34 | 0x35);
        let is_note = matches!(tag, 0x38..=0x3a | 0x3c);
        assert_eq!([own, own.twin(), other].map(is_needed), [!is_note, !is_note, !is_note && !is_data], "{tag:#x}");
    }
}
