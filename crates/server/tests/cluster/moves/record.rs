//! Gives every field of a tenant's record an odd value, and carries the record through each way of copying a tenant.
//!
//! The limits come from their table. A new field does not compile until [`assert_odd`] names it. Records are read from backups, so
//! they include what no route shows.

use std::fs::{self, File};

use api::{account::LimitsPatch, limits::Limit};
use serde_json::json;
use service::admission::callers::hash_api_key;
use state::{
    apply::StateMachine,
    ids::Store,
    limits::{Limits, Quotas},
    rights::Rights,
    tenant::{Alias, Standing, Tenant},
};
use storage::MemoryEngine;
use tempfile::tempdir;

use super::{PROFILES, Pair, SOURCE, TARGET};
use crate::{
    harness::{archive::in_directory, cluster::Cluster},
    repeated_moves::{back_up, restored},
};

/// The numbers of the secrets of the tenant and of its declared aliases.
const FIRST: u8 = 1;
const WORKER: u8 = 2;
const REVOKED: u8 = 3;

pub(super) fn secret(number: u8) -> String {
    format!("insi_{number:043}")
}

fn hash(number: u8) -> String {
    hash_api_key(&secret(number)).0.map(|byte| format!("{byte:02x}")).concat()
}

pub(super) fn entry(name: &str, secret: u8) -> String {
    format!("[tenants.{name}]\nsecret_sha256 = \"{}\"\n", hash(secret))
}

/// A tenant has the whole node only where an admin has given it that. `password.rs` tests that limit.
fn carried() -> impl Iterator<Item = &'static Limit> {
    Limit::ALL.iter().filter(|limit| **limit != Limit::AutoQuotas)
}

/// A number in the limit's range that is not its default.
fn odd(limit: Limit) -> u64 {
    match (limit, *limit.spec().range.end()) {
        (Limit::CacheDatabases, _) => 0b1_0000_1001,
        (_, 1) => 1,
        (_, end) => (end - 1).min(1_234_567 + limit as u64),
    }
}

fn assert_odd(tenant: &Tenant) {
    let Tenant {
        id: _,
        hash,
        name,
        label,
        expires_at_unix_ms,
        created_at_unix_ms,
        limits,
        rights,
        former,
        aliases,
        spent,
        standing: _,
    } = tenant;
    assert!(name == "shop" && label.is_some() && expires_at_unix_ms.is_some() && *created_at_unix_ms > 0);
    assert!(*rights != Rights::All && former.is_some_and(|former| former.0 != *hash));
    assert!(spent.len() == 4 && spent.contains(hash) && spent.contains(&hash_api_key(&secret(REVOKED))));
    for limit in carried() {
        assert!(
            limits[*limit] == odd(*limit) && limits[*limit] != Limits::from(Quotas::default())[*limit],
            "{limit:?}"
        );
    }
    let is_odd = |Alias { id: _, hash: _, name, rights, is_declared }: &Alias| {
        [name.is_some(), *rights != Rights::All, *is_declared]
    };
    assert_eq!(Vec::from_iter(aliases.iter().map(is_odd)), [[true; 3], [false; 3]]);
}

impl Pair {
    #[track_caller]
    pub(super) fn insic_at(&mut self, side: usize, arguments: &[&str], expected_exit: i32) -> String {
        let (exit, printed) = self.run(&[&["--profile", PROFILES[side]], arguments].concat(), None);
        assert_eq!(exit, Some(expected_exit), "{printed}");
        printed
    }

    /// Applies and prunes the file of the owner `team`.
    #[track_caller]
    pub(super) fn apply(&mut self, side: usize, entries: &str, expected_exit: i32) -> String {
        let file = self.config.path().join("tenants.toml");
        fs::write(&file, format!("owner = \"team\"\n{entries}")).unwrap();
        self.insic_at(side, &["apply", file.to_str().unwrap(), "--prune", "--yes"], expected_exit)
    }

    /// Creates the tenant `shop`, with all limits, and a neighbour that has a spent secret too.
    pub(super) fn create_odd(&mut self, side: usize) -> Tenant {
        let kept =
            entry("blog", 9) + &entry("shop", FIRST) + &entry("shop.aliases.worker", WORKER) + "read = [\"ä/\"]\n";
        self.apply(side, &(kept.clone() + &entry("shop.aliases.leaked", REVOKED)), 0);
        self.apply(side, &kept, 0);
        assert_eq!(self.client(side, &secret(FIRST)).post("/alias/set", json!({})).status, 200);
        let mut limits = LimitsPatch::default();
        carried().for_each(|it| limits.set(*it, Some(odd(*it))));
        let set = self.clusters[side].ask_admin("/admin/limits/set", &json!({"key_uuid": "shop", "limits": limits}));
        assert_eq!(set.status, 200, "{}", set.text());
        self.insic_at(side, &["keys", "rights", "shop", "--read", "ä/", "--write", "b \"c\"/"], 0);
        self.insic_at(side, &["keys", "expiry", "shop", "2111-03-05T07:11:13Z"], 0);
        self.insic_at(side, &["keys", "rotate", "shop"], 0);
        self.record(side, "shop")
    }

    pub(super) fn record(&self, side: usize, name: &str) -> Tenant {
        let (dir, mut machine) =
            (tempdir().unwrap(), StateMachine::open(MemoryEngine::new().into(), Store::Values).unwrap());
        let file = File::open(back_up(self, side, dir.path().join("backup"))).unwrap();
        machine.install(backup::Backup::open(file).unwrap().pieces).unwrap();
        let entity = machine.reader().entities(0, 9).unwrap().into_iter().find(|it| it.name == name).unwrap();
        machine.reader().tenant(&entity).unwrap()
    }

    /// The entries that `keys list` writes.
    fn listed(&mut self, side: usize) -> String {
        self.insic_at(side, &["keys", "list", "--format", "toml"], 0).replace("owner = \"team\"", "")
    }
}

#[test]
fn a_move_and_a_backup_carry_the_whole_record_and_no_file_revives_a_secret() {
    let (mut pair, dir) = (Pair::start(1), tempdir().unwrap());
    let record = pair.create_odd(SOURCE);
    assert_odd(&record);
    // The handover alone must carry it.
    pair.carry("shop", &[], Some((&["handover"], super::Fault::KillCommand)));
    assert_eq!(pair.record(TARGET, "shop"), record);
    assert!(!pair.succeed("shop", &[]).contains("warning"));

    pair.replace_target(restored(&back_up(&pair, TARGET, dir.path().join("backup"))));
    let file = pair.listed(TARGET);
    assert!(pair.apply(TARGET, &file, 0).contains("The cluster matches the file"));
    assert!(pair.apply(TARGET, &(file + &entry("shop.aliases.leaked", REVOKED)), 2).contains("was used before"));
    // The run has noted what the file grants.
    let applied = pair.record(TARGET, "shop");
    let record = Tenant { standing: Standing { grant: applied.standing.grant.clone(), ..record.standing }, ..record };
    assert_eq!(applied, record);

    pair.insic_at(SOURCE, &["keys", "delete", "shop", "--if-moved"], 0);
    pair.insic_at(TARGET, &["keys", "move", "shop", "--to", "source"], 0);
    assert_eq!(pair.record(SOURCE, "shop"), record);
}

#[test]
fn a_file_creates_and_changes_all_but_secrets_and_unnamed_aliases() {
    let mut pair = Pair::start(1);
    let record = pair.create_odd(SOURCE);
    let listed = pair.listed(SOURCE).replace("uuid =", "# uuid =");
    let with_secret = |file: String, (name, secret)| file.replace(&format!("[tenants.{name}]\n"), &entry(name, secret));
    let file = [("blog", 9), ("shop", FIRST), ("shop.aliases.worker", WORKER)].into_iter().fold(listed, with_secret);
    for action in ["create  shop", "change  shop"] {
        assert!(pair.apply(TARGET, &file, 0).contains(action));
        let new = pair.record(TARGET, "shop");
        let Tenant { id, hash, created_at_unix_ms, spent, standing, .. } = new.clone();
        let aliases = vec![Alias { id: new.aliases[0].id, ..record.aliases[0].clone() }];
        assert_eq!(
            new,
            Tenant { id, hash, created_at_unix_ms, spent, standing, former: None, aliases, ..record.clone() }
        );
        pair.apply(TARGET, "[tenants.blog]\n[tenants.shop]\n[tenants.shop.aliases.worker]\n", 0);
        assert_eq!(pair.record(TARGET, "shop").limits.with_layout(None), pair.record(TARGET, "blog").limits);
    }
}

#[test]
fn a_restore_in_place_keeps_the_record_and_a_copy_gets_all_limits() {
    let archive = tempdir().unwrap();
    let mut pair = Pair::of([Cluster::start(1), Cluster::start_with(1, &in_directory(archive.path()))]);
    pair.clusters[TARGET].create_key(0, "early");
    pair.clusters[TARGET].history("early");
    let record = pair.create_odd(SOURCE);
    // So the restores replay the record from the log.
    pair.succeed("shop", &[]);
    let at = pair.clusters[TARGET].position("shop");
    pair.insic_at(TARGET, &["limits", "set", "shop", "--connections", "7"], 0);

    pair.clusters[TARGET].restore(&json!({"key_uuid": "shop", "at": at}));
    let limits = record.limits.with(Limit::Connections, 7);
    assert_eq!(pair.record(TARGET, "shop"), Tenant { limits, ..record.clone() });
    pair.clusters[TARGET].restore(&json!({"key_uuid": "shop", "at": at, "as": "copy"}));
    let copy = pair.record(TARGET, "copy");
    let new = Tenant::new(copy.id, copy.hash, "copy".to_owned(), record.limits);
    assert_eq!(copy, Tenant { created_at_unix_ms: copy.created_at_unix_ms, ..new });

    // The replay of another tenant skips the move, and must still refuse what the cluster has refused.
    for (secret, status) in [(REVOKED, 400), (7, 200)] {
        let key = json!({"label": "late", "key_name": "late", "secret_sha256": hash(secret), "rights": {"write": [""]}, "limits": {}});
        assert_eq!(pair.clusters[TARGET].ask_admin("/admin/api/declare", &key).status, status);
    }
    pair.clusters[TARGET].restore(&json!({"key_uuid": "late", "at": pair.clusters[TARGET].position("late")}));
}

#[test]
fn a_move_carries_a_suspension_and_brings_back_no_secret_that_the_target_has_revoked() {
    let (mut pair, home) = (Pair::start(1), tempdir().unwrap());
    let file = entry("shop", FIRST) + "expires_at = 2099-01-01T00:00:00Z";
    pair.apply(SOURCE, &file, 0);
    pair.insic_at(SOURCE, &["keys", "suspend", "shop"], 0);
    let stale = back_up(&pair, SOURCE, home.path().join("backup"));
    pair.succeed("shop", &[]);
    assert!(pair.apply(TARGET, &file, 0).contains("--reinstate shop"));
    pair.insic_at(TARGET, &["keys", "rotate", "shop"], 0);
    pair.insic_at(TARGET, &["keys", "resume", "shop"], 0);
    assert_eq!(pair.record(TARGET, "shop").expires_at_unix_ms, text::rfc3339::parse("2099-01-01T00:00:00Z"));

    pair.insic_at(TARGET, &["keys", "delete", "shop"], 0);
    let [_, target] = pair.clusters;
    let (exit, printed) = Pair::of([restored(&stale), target]).carry("shop", &[], None);
    assert!(exit != Some(0) && printed.contains("has revoked one of its secrets"), "{printed}");
}
