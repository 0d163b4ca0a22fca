//! `insic export --to`: the way out of InsiDB.

use super::{
    Tenant,
    relay::before,
    servers::{FILL, Source, Start, ask, assert_equal, connect},
    sources::login,
};
use crate::{
    collections::streams,
    harness::{redis::Redis, wait_for},
};

fn round_trip(start: Start) {
    let tenant = Tenant::for_redis();
    let Some(((_old, from), (_new, to))) = start(tenant.dir.path(), &[]).zip(start(tenant.dir.path(), &[])) else {
        return;
    };
    let [old, new] = [from, to].map(|port| format!("redis://127.0.0.1:{port}"));
    for (database, script) in streams::FILL.into_iter().map(|script| (0, script)).chain([(1, FILL), (15, FILL)]) {
        ask::<redis_rs::Value>(&mut connect(&format!("{old}/{database}")), &[b"EVAL", script.as_bytes(), b"0"]);
    }
    tenant.run(&["import", &old, "--all-databases"]).is_quiet("keys imported");
    let export = |options: &[&str]| tenant.run(&[&["export", "--to", &new, "--all-databases"], options].concat());
    export(&["--dry-run"]).is_quiet("keys would be exported");
    export(&[]).is_quiet("keys exported");
    assert_equal([&old, &new], &[0, 1, 2, 15]);

    export(&[]).is(3, "database 0 of the target has").is(3, "--overwrite");
    export(&["--overwrite"]).is_quiet("keys exported");
    assert_equal([&old, &new], &[0, 1, 2, 15]);
    let moved = tenant.run(&["--database", "15", "export", "set", "--to", &format!("{new}/7")]);
    assert_eq!(moved.is(0, "4 keys exported").is(0, "database 15 goes into database 7").2.lines().count(), 1);
}

#[test]
fn a_round_trip_through_redis_gives_the_same_data() {
    round_trip(Source::redis);
}

#[test]
fn a_round_trip_through_valkey_gives_the_same_data() {
    round_trip(Source::valkey);
}

#[test]
fn a_target_that_cannot_take_the_keys_is_refused_with_the_cause() {
    let tenant = Tenant::for_redis();
    let Some((_target, port)) = Source::redis(tenant.dir.path(), &["--databases", "2"]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    ask::<redis_rs::Value>(
        &mut connect(&format!("{}/5", tenant.url())),
        &[b"EVAL", b"redis.call('SET', 'a', 1)", b"0"],
    );
    tenant.import(
        String::from_iter((0..50).map(|n| format!("{{\"key\":\"{n}\",\"value\":\"{}\"}}\n", "x".repeat(100_000)))),
        &[],
    );
    let export = |options: &[&str]| tenant.run(&[&["export", "--to", &url], options].concat());
    export(&[]).is(3, "the target refuses SELECT");
    let export = |options: &[&str]| export(&[&["--database", "0"], options].concat());
    assert_eq!(redis.ask(&["DBSIZE"]), "0");
    redis.pipeline(&["CONFIG SET maxmemory 3mb"]);
    export(&[]).is(3, "raise the target's maxmemory").is(3, "keys were exported before the error");
    // The target may still be reading the commands that follow the refused one.
    wait_for("the end of the export's connection", || {
        redis.ask(&["INFO", "clients"]).contains("connected_clients:1\r").then_some(())
    });
    redis.pipeline(&["FLUSHALL", "CONFIG SET maxmemory-policy allkeys-random"]);
    export(&[]).is(1, "would evict keys");
    assert!(redis.ask(&["INFO", "stats"]).contains("evicted_keys:0"));
    export(&["--overwrite", "--trust-source"]).is(1, "were evicted by the target");
    redis.pipeline(&["CONFIG SET requirepass pw"]);
    export(&[]).is(3, "REDISCLI_AUTH");
    tenant.run(&["export", "--to", "http://127.0.0.1"]).is(2, "the target's URL");
}

#[test]
fn keys_that_only_one_side_has_are_named_or_removed() {
    let tenant = Tenant::start();
    let Some((_target, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    let export = |options: &[&str]| tenant.run(&[&["export", "a*", "--to", &url], options].concat());
    redis.pipeline(&["MSET a*done 1 another 1"]);
    Redis::login(&tenant.server, &tenant.key).pipeline(&["SELECT 1", "SET a*new 1"]);
    export(&["--replace"]).is(3, "the source has no keys");
    export(&["--all-databases"])
        .is(0, "database 0 of the target has 1 keys that the source lacks, such as key `a*done`");
    export(&["--all-databases", "--replace", "--dry-run"]).is_quiet("1 that the source lacks would be removed");
    export(&["--all-databases", "--replace"]).is_quiet("1 that the source lacks were removed");
    redis.pipeline(&["SET a*done 1"]);
    export(&["--replace", "--trust-source"]).is(0, "1 that the source lacks were removed");
    assert_eq!([redis.ask(&["DBSIZE"]), redis.ask(&["EXISTS", "another"])], ["1", "1"]);
    redis.pipeline(&["SELECT 9", "SET a 1"]);
    export(&["--all-databases", "--replace"]).is(0, "keeps its keys in database 9");
    redis.pipeline(&["ACL SETUSER default -info"]);
    export(&["--overwrite"]).is(0, "the target refuses INFO");
}

#[test]
fn every_change_during_an_export_is_reported_and_an_expiry_is_none() {
    let tenant = Tenant::for_redis();
    let Some((_target, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    for change in ["", "SET s 2 KEEPTTL", "DEL s", "EXPIRE s 9000", "SET t 1 EX 5000", "COPY s s DB 4"] {
        let mut ours = Redis::login(&tenant.server, &tenant.key);
        ours.pipeline(&["SET s 1 EX 5000", if change.is_empty() { "SET brief 1 PX 700" } else { "PING" }]);
        let port = before(port, "\nSET\r", move || match change {
            "" => wait_for("the expiry", || (ours.ask(&["EXISTS", "brief"]) == "0").then_some(())),
            change => drop(ours.pipeline(&[change])),
        });
        let ran =
            tenant.run(&["export", "--to", &format!("redis://127.0.0.1:{port}"), "--all-databases", "--overwrite"]);
        assert_eq!(
            ran.is((!change.is_empty()).into(), "keys exported").2.contains("keys changed"),
            !change.is_empty(),
            "{change}"
        );
    }
}
