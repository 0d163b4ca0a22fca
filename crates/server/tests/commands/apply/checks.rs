//! A plan is checked before its first step, deletes last, and renames aliases.

use std::fs;

use serde_json::json;
use state::bounds::ALIASES_MAX;

use super::{APPLIED, MATCHES, Site};

const PRUNE: &[&str] = &["--prune", "--yes"];

fn alias(name: &str, hash: &str) -> String {
    format!("[tenants.shop.aliases.{name}]\nsecret_sha256 = \"{hash}\"\n")
}

fn aliases(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("[tenants.shop.aliases.a{number}]\n")).collect()
}

#[test]
fn a_plan_with_a_step_that_would_be_refused_changes_nothing() {
    let site = Site::start(1);
    let [[key, hash], [worker, of_worker], [_, spent], [fresh, of_fresh]] = [(); 4].map(|()| site.new_secret());
    let shop = format!("[tenants.shop]\nsecret_sha256 = \"{hash}\"\n");
    let both = format!("{shop}{}[tenants.shop.aliases.other]\n", alias("worker", &of_worker));
    site.apply(&(both.clone() + &alias("gone", &spent)), &[]).is(0, APPLIED);
    site.apply(&both, PRUNE).is(0, APPLIED);
    assert_eq!(site.set(&key, "k"), 200);
    fs::write(site.1.path().join("secrets/team/copy.key"), fresh).unwrap();
    let state = || (site.json(&["keys", "list"]), fs::read_dir(site.1.path().join("secrets/team")).unwrap().count());
    let before = state();
    for (entries, cause) in [
        (format!("{shop}cache_databases = [0]\n"), "Database 0 has 1 keys"),
        (shop.clone() + &alias("back", &spent), "was used before"),
        (shop.replace("shop", "store"), "give it its `uuid`"),
        (shop.clone() + &alias("worker", &of_worker).replace("shop", "wiki"), "is in use"),
        (shop.clone() + &alias("other", &of_worker), "`other` exists, and its entry has the secret of `worker`"),
        (
            format!("{shop}{}write = [\"pay\"]\n[tenants.shop.aliases.worker]\n", alias("other", &of_worker)),
            "the secret of `worker`",
        ),
        (format!("{shop}{}[tenants.copy]\n", alias("new", &of_fresh)), "has the same secret"),
        (format!("[tenants.{}.aliases.\"{}\"]\n", "t".repeat(64), "/".repeat(64)), "the name is too long"),
    ] {
        for options in [PRUNE, &["--prune", "--dry-run"]] {
            site.apply(&format!("[tenants.blog]\n{entries}"), options).is(2, cause).is(2, "nothing was changed");
        }
    }
    site.write(format!("owner = \"team\"\n[tenants.blog]\nsecret_sha256 = \"{of_fresh}\"\n[tenants.wiki]\n"));
    site.run(&["apply", "tenants.toml", "--secrets", "tenants.toml"]).is(2, "cannot write");

    let observer = site.json(&["operators", "create", "ci", "--role", "observer"])["key"].as_str().unwrap().to_owned();
    site.apply("[tenants.blog]\n", &["--key", &observer, "--dry-run"]).is(0, "create  blog");
    site.apply("[tenants.blog]\n", &["--key", &observer]).is(3, "cannot create `blog`");
    assert_eq!((state(), site.set(&worker, "k")), (before, 200));
}

#[test]
fn deletions_come_last_unless_a_new_alias_needs_the_place() {
    let site = Site::start(1);
    site.apply(&format!("[tenants.blog]\n{}", aliases(1..ALIASES_MAX)), &[]).is(0, APPLIED);
    let file = format!("{}[tenants.wiki]\n", aliases(3..ALIASES_MAX + 2));
    let ran = site.apply(&file, PRUNE);
    let actions = ran.is(0, APPLIED).1.lines().filter_map(|line| line.split(' ').next()).filter(|it| !it.is_empty());
    assert_eq!(Vec::from_iter(actions), ["create", "delete", "create", "create", "delete", "delete"], "{}", ran.1);
    site.apply(&file, PRUNE).is(0, MATCHES);
}

#[test]
fn a_renamed_alias_keeps_its_secret() {
    let site = Site::start(1);
    let [secret, hash] = site.new_secret();
    // The tenant has no place for another alias.
    let file = |name| aliases(1..ALIASES_MAX) + &alias(name, &hash);
    site.apply(&file("worker"), &[]).is(0, APPLIED);
    let ids = || site.json(&["keys", "show", "shop"])["aliases"].clone();
    let before = ids();
    site.apply(&(file("jobs") + "write = [\"jobs/\"]\n"), PRUNE).is(0, "its name was worker");
    assert_eq!([site.set(&secret, "jobs/1"), site.set(&secret, "k")], [200, 403]);
    site.apply(&file("worker"), &[]).is(0, "its name was jobs");

    let dir = site.1.path().join("secrets/team");
    fs::rename(dir.join("shop.a1.key"), dir.join("shop.first.key")).unwrap();
    let last = file("worker").replace(".a1]", ".first]");
    site.apply(&last, PRUNE).is(0, "its name was a1");
    assert_eq!([site.set(&secret, "k"), site.set(&site.secret("secrets/team/shop.first.key"), "k")], [200, 200]);

    // The route takes neither a name that is in use, nor another tenant's alias.
    site.0.create_key(0, "blog");
    for (tenant, status) in [("shop", 400), ("blog", 404)] {
        let body = json!({"key_uuid": tenant, "name": "worker", "alias_uuid": before[0], "rights": {"read": [""]}});
        assert_eq!(site.0.ask_admin("/admin/alias/declare", &body).status, status);
    }
    site.apply(&last, PRUNE).is(0, MATCHES);
    assert_eq!(ids(), before);
}
