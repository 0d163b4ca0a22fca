//! The commands with which release d26d81f creates, changes, moves and copies tenants keep their effect and their outcomes.
//!
//! As in `released.rs`, they are built as bytes, and the expected value was recorded with that release. Never update it.

use std::collections::BTreeSet;

use state::{
    apply::Payload,
    command::{Batch, Command, KeyRef, RaiseLevel},
    ids::{ApiKeyHash, ApiKeyId, Position, Store},
    rights::Rights,
};
use uuid::Uuid;
use xxhash_rust::xxh3::Xxh3;

use crate::{
    host::{Host, MemoryHost},
    released::{Dice, encode},
};

#[test]
fn histories_of_tenants_have_the_same_outcomes_and_states() {
    let (mut dice, mut digest, mut seen) = (Dice(0), Xxh3::new(), BTreeSet::new());
    for _ in 0..200 {
        let (mut machine, membership) = (MemoryHost::new().open(Store::Values), Position { term: 1, index: 1 });
        let mut applying = machine.begin();
        applying.apply(membership, Payload::Membership(b"")).unwrap();
        for index in 2..60 {
            let raise = encode(Command::RaiseLevel(RaiseLevel { level: 8, membership }));
            let (name, encoded) = if index == 2 { ("raise", vec![raise]) } else { dice.entry(index) };
            let commands = Vec::from_iter(encoded.iter().map(|bytes| decode(bytes)));
            let batch = Batch { time_unix_ms: index, commands };
            let outcomes = applying.apply(Position { term: 1, index }, Payload::Batch(&batch)).unwrap();
            digest.update(format!("{outcomes:?}").as_bytes());
            digest.update(&encode(applying.state_hash()));
            seen.insert(format!("{name} {:?}", outcomes.last().unwrap()));
        }
    }
    for name in ["create", "declare", "limits", "allowances", "alias", "grant", "receive", "take over", "adopt"] {
        let has = |outcome| seen.iter().any(|it| it.starts_with(&format!("{name} {outcome}")));
        assert!(has("Done") && has("Refused"), "{name}: {seen:#?}");
    }
    assert_eq!(digest.digest(), 11_727_875_740_729_607_871);
}

/// A leader encodes a forwarded command again, in the newest form, which must mean the same.
fn decode(bytes: &[u8]) -> Command {
    let (command, rest) = postcard::take_from_bytes::<Command>(bytes).unwrap();
    let again = encode(&command);
    assert!(rest.is_empty(), "{command:?}");
    assert_eq!(postcard::from_bytes::<Command>(&again).unwrap(), command);
    command
}

impl Dice {
    fn entry(&mut self, index: u64) -> (&'static str, Vec<Vec<u8>>) {
        let (id, other, hash, asked_by) = (self.id(), self.id(), self.hash(), self.hash());
        let (key, scope) = (self.pick(&[KeyRef::Id(id), KeyRef::Hash(asked_by)]), Uuid::from_u128((index / 2).into()));
        let (name, label, expiry) = (self.pick(&["a", "b"]), self.pick(&["x", "y", "z"]), self.number());
        let rights = self.pick(&[Rights::All, Rights::new(vec!["r".into()], vec!["w".into()])]);
        let (quotas, patch) = ([(); 3].map(|()| self.below(3)), [(); 3].map(|()| self.number()));
        let (evicts, policy, connections) = (self.below(2), self.pick(&[None, Some(0_u8), Some(1)]), self.number());
        let layout = self.pick(&[None, None, Some((2_u8, 2_u16)), Some((16, 0)), Some((9, 258))]);
        let allowances = (self.number(), self.number(), layout, 0_u8);
        let aliases =
            Vec::from_iter((0..self.below(3)).map(|_| (self.id(), self.hash(), expiry.map(|_| name), &rights)));
        let former = self.pick(&[None, Some((asked_by, 7_u8))]);
        let identity = (id, hash, name, expiry, 5_u8, quotas, evicts, &rights, former, aliases);
        let expect = encode((18_u8, 0_u8, &identity, scope));
        // The first chunk, without keys.
        let chunk = (id, (Uuid::nil(), index), (1_u8, [0_u8; 7]), true, Some((0_u8, &identity, [0_u8; 2])), [0_u8; 4]);
        let create = encode((1_u8, 0_u8, id, scope, hash, name, quotas, expiry));
        let admin = |name, fields: Vec<u8>| (name, vec![[vec![1], fields].concat()]);
        match self.below(18) {
            0 => ("create", vec![create]),
            1 => admin("delete", encode((1_u8, key))),
            2 => admin("limits", encode((2_u8, key, patch))),
            3 => admin("alias", encode((3_u8, id, other, hash))),
            4 => admin("delete alias", encode((4_u8, other, key))),
            5 => admin("limits", encode((5_u8, key, patch, evicts))),
            6 => admin("grant", encode((6_u8, asked_by, id, hash, &rights))),
            7 => admin("rotate", encode((8_u8, key, hash, expiry, evicts))),
            8 => admin("grant", encode((12_u8, asked_by, id, hash, &rights, name))),
            9 => admin("limits", encode((13_u8, key, patch, policy, self.below(3)))),
            10 => admin(
                "allowances",
                encode((14_u8, key, patch, policy, connections, self.number(), expiry, layout, evicts)),
            ),
            11 => admin("fence", encode((15_u8, key, self.pick(&[0, 2, u16::MAX])))),
            12 => {
                let limits = (quotas, evicts, connections, allowances);
                admin("declare", encode((16_u8, label, id, scope, hash, name, expiry, &rights, limits)))
            }
            13 => admin("label", encode((17_u8, key, label, name))),
            14 => admin("declare alias", encode((18_u8, id, name, &rights, Some((other, hash))))),
            15 => ("receive", vec![expect, encode((18_u8, 2_u8, chunk))]),
            16 => ("take over", vec![expect, encode((18_u8, 10_u8, chunk, allowances))]),
            _ => {
                let begin = encode((0_u8, 1_u8, (id, scope), id, [0_u8; 2], index));
                let (claim, found, fill) = (vec![1, 9], vec![2, 9, 1, 0, 0, 0, 0, 0], vec![2, 9, 2, 0, 0]);
                let commit = encode(([2_u8, 9, 3, 1], quotas, evicts, allowances));
                let step = |action| [encode((23_u8, scope, index)), action].concat();
                ("adopt", [create].into_iter().chain([begin, claim, found, fill, commit, vec![4]].map(step)).collect())
            }
        }
    }

    fn id(&mut self) -> ApiKeyId {
        ApiKeyId(Uuid::from_u128(self.below(12).into()))
    }

    fn hash(&mut self) -> ApiKeyHash {
        ApiKeyHash([self.below(16) as u8; 32])
    }

    fn number(&mut self) -> Option<u64> {
        self.pick(&[None, Some(0), Some(300)])
    }
}
