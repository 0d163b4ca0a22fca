//! `insic export --to`: the way out of InsiDB.

use super::{
    Tenant,
    servers::{FILL, Source, Start, ask, assert_equal, connect},
    sources::login,
};
use crate::collections::streams;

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
    tenant.run(&["--database", "15", "export", "set", "--to", &format!("{new}/7")]).is_quiet("4 keys exported");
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
    export(&["--all-databases"]).is(3, "the target refuses SELECT");
    assert_eq!(redis.ask(&["DBSIZE"]), "0");
    redis.pipeline(&["CONFIG SET maxmemory 3mb"]);
    export(&[]).is(3, "raise the target's maxmemory").is(3, "keys were exported before the error");
    redis.pipeline(&["CONFIG SET maxmemory-policy allkeys-random"]);
    export(&["--overwrite"]).is(1, "were evicted by the target");
    redis.pipeline(&["CONFIG SET requirepass pw"]);
    export(&[]).is(3, "REDISCLI_AUTH");
    tenant.run(&["export", "--to", "http://127.0.0.1"]).is(2, "the target's URL");
}
