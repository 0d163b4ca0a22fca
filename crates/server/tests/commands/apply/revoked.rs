//! A file gives back nothing that was revoked, and its new secrets replace the old ones.

use std::fs;

use serde_json::json;

use super::{APPLIED, MATCHES, Site};
use crate::harness::cluster::Cluster;

const KEPT: &str = "--reinstate shop undoes it";

impl Site {
    fn alias_of(&self, key: &str) -> String {
        self.0.client(0, key).post("/alias/set", json!({})).json()["alias"].as_str().unwrap().to_owned()
    }
}

#[test]
fn a_suspension_lasts_until_its_entry_changes_or_an_operator_ends_it() {
    let site = Site::start(1);
    let entry = |year: u32| format!("[tenants.shop]\nexpires_at = {year}-01-01T00:00:00Z\n");
    site.apply(&entry(2098), &[]).is(0, APPLIED);
    let key = site.secret("secrets/team/shop.key");
    for suspend in [&["keys", "suspend", "shop"][..], &["keys", "expiry", "shop", "2020-01-01T00:00:00Z"]] {
        site.run(suspend).is(0, "");
        site.apply(&entry(2098), &["--prune", "--yes"]).is(0, KEPT);
        site.apply(&(entry(2098) + "rate_per_second = 77"), &[]).is(0, KEPT);
        assert_eq!(site.set(&key, "k"), 401);
    }
    site.run(&["keys", "resume", "shop"]).is(0, "");
    assert_eq!(site.json(&["keys", "show", "shop"])["expires_at"], "2098-01-01T00:00:00Z");

    for (file, options) in [(entry(2099), &[][..]), (entry(2099), &["--reinstate", "shop"])] {
        site.run(&["keys", "suspend", "shop"]).is(0, "");
        site.apply(&file, options).is(0, "this ends its suspension");
        assert_eq!(site.set(&key, "k"), 200);
    }
    site.apply(&entry(2099), &["--reinstate", "shpo"]).is(2, "the file has no entry `shpo`");
    site.apply(&entry(2099), &[]).is(0, MATCHES);
}

#[test]
fn rights_that_were_narrowed_by_hand_stay_narrow() {
    let site = Site::start(1);
    site.apply("[tenants.shop]\nwrite = [\"a\", \"b\"]", &[]).is(0, APPLIED);
    let (key, narrow) = (site.secret("secrets/team/shop.key"), "[tenants.shop]\nwrite = [\"a\", \"b\"]");
    site.run(&["keys", "rights", "shop", "--write", "a", "--write", "c"]).is(0, "");
    site.run(&["limits", "set", "shop", "--scripts", "false"]).is(0, "");
    site.apply(narrow, &[]).is(0, "scripts = false stays");
    assert_eq!(["a", "b", "c"].map(|name| site.set(&key, name)), [200, 403, 403]);

    site.apply("[tenants.shop]", &[]).is(0, "scripts = false stays");
    assert_eq!(["a", "b", "c"].map(|name| site.set(&key, name)), [200; 3]);
    site.run(&["keys", "rights", "shop", "--read-only"]).is(0, "");
    site.apply("[tenants.shop]", &[]).is(0, KEPT);
    assert_eq!(site.set(&key, "a"), 403);
    site.apply("[tenants.shop]", &["--reinstate", "shop"]).is(0, APPLIED);
    site.apply("[tenants.shop]", &[]).is(0, MATCHES);
}

#[test]
fn a_new_secret_replaces_the_present_one_and_a_former_one_changes_nothing() {
    let site = Site::start(1);
    let [[first, first_hash], [second, second_hash], [worker, worker_hash], [other, other_hash]] =
        [(); 4].map(|()| site.new_secret());
    let file = |own: &str, alias: &str| {
        format!(
            "[tenants.shop]\nsecret_sha256 = \"{own}\"\n[tenants.shop.aliases.worker]\nsecret_sha256 = \"{alias}\"\n[tenants.blog]\n"
        )
    };
    site.apply(&file(&first_hash, &worker_hash), &[]).is(0, APPLIED);
    let made = site.alias_of(&first);
    let statuses = || [&first, &made, &second, &worker, &other].map(|key| site.set(key, "k"));

    site.apply(&file(&second_hash, &worker_hash), &["--dry-run"]).is(0, "its secret is new");
    assert_eq!(statuses(), [200, 200, 401, 200, 401]);
    site.apply(&file(&second_hash, &worker_hash), &[]).is(0, APPLIED);
    assert_eq!(statuses(), [401, 401, 200, 200, 401]);
    site.apply(&file(&second_hash, &other_hash), &[]).is(0, APPLIED);
    site.apply(&file(&first_hash, &worker_hash), &[]).is(0, MATCHES);
    assert_eq!(statuses(), [401, 401, 200, 401, 200]);

    // The chart gives each secret in a file.
    let (path, [new, _]) = (site.1.path().join("secrets/team/blog.key"), site.new_secret());
    let old = site.secret("secrets/team/blog.key");
    for (secret, code, said) in [(&second, 2, "that of another tenant"), (&new, 0, APPLIED), (&old, 0, MATCHES)] {
        fs::write(&path, secret).unwrap();
        site.apply(&file(&second_hash, &other_hash), &[]).is(code, said);
    }
    assert_eq!([&old, &new].map(|key| site.set(key, "k")), [401, 200]);
}

#[test]
fn a_rotation_without_grace_ends_the_aliases_that_the_tenant_has_made() {
    let site = Site::start(1);
    site.apply("[tenants.shop]\n[tenants.shop.aliases.worker]", &[]).is(0, APPLIED);
    let [key, worker] = ["shop", "shop.worker"].map(|name| site.secret(&format!("secrets/team/{name}.key")));
    let made = site.alias_of(&key);
    site.run(&["keys", "rotate", "shop", "--grace", "1s"]).is(0, "These aliases stay valid");
    assert_eq!(site.set(&made, "k"), 200);

    // A suspended key is rotated before it works again.
    site.run(&["keys", "suspend", "shop"]).is(0, "");
    let rotated = site.json(&["keys", "rotate", "shop"]);
    assert_eq!(
        (rotated["deleted_aliases"].as_array().unwrap().len(), rotated["former_expires_at"].is_null()),
        (1, true)
    );
    site.run(&["keys", "resume", "shop"]).is(0, "");
    assert_eq!(
        [&key, &made, &worker, rotated["key"].as_str().unwrap()].map(|key| site.set(key, "k")),
        [401, 401, 200, 200]
    );
}

#[test]
fn an_alias_that_takes_the_name_of_a_declared_one_is_not_adopted() {
    let (site, file) = (Site::start(1), "[tenants.shop]\n[tenants.shop.aliases.worker]");
    site.apply(file, &[]).is(0, APPLIED);
    let key = site.secret("secrets/team/shop.key");
    let worker = site.secret("secrets/team/shop.worker.key");
    assert_eq!(site.0.client(0, &key).post("/alias/delete", json!({"alias": worker})).status, 200);
    let made = site.0.client(0, &key).post("/alias/grant", json!({"name": "worker", "write": [""]})).json();
    let made = made["alias"].as_str().unwrap();
    site.apply(file, &[]).is(0, "the tenant has made an alias of this name");
    assert_eq!(site.set(made, "k"), 200);
    site.run(&["keys", "rotate", "shop", "--grace", "0s"]).is(0, "have ended with it");
    assert_eq!(site.set(made, "k"), 401);
}

#[test]
fn below_level_11_a_file_widens_nothing_unasked_and_fails_on_a_new_secret() {
    let site = Site(Cluster::start_with(1, "feature_level_max = 10"), tempfile::tempdir().unwrap());
    site.apply("[tenants.shop]", &[]).is(0, APPLIED);
    let (key, [_, hash]) = (site.secret("secrets/team/shop.key"), site.new_secret());
    let made = site.alias_of(&key);
    site.run(&["keys", "suspend", "shop"]).is(0, "");
    site.apply("[tenants.shop]", &[]).is(0, KEPT);
    site.apply(&format!("[tenants.shop]\nsecret_sha256 = \"{hash}\""), &[]).is(2, "nothing was changed");
    assert_eq!(site.set(&key, "k"), 401);
    site.apply("[tenants.shop]", &["--reinstate", "shop"]).is(0, APPLIED);
    site.run(&["keys", "rotate", "shop", "--grace", "0s"]).is(0, "have ended with it");
    assert_eq!(site.set(&made, "k"), 401);
}
