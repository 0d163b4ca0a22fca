//! The deadlines of hash fields, on each way in and out.

use serde_json::json;

use super::{
    Tenant,
    follow::{Following, READER},
    servers::{Source, ask, connect},
    sources::login,
};
use crate::harness::wait_for;

/// Two of three fields expire. The large hash is staged.
const FILL: &str = r"
for key, count in pairs{small = 3, large = 1500} do
  for n = 1, count do
    redis.call('HSET', key, '\255' .. n, n)
    if n % 3 > 0 then redis.call('HEXPIRE', key, 10000 * n, 'FIELDS', 1, '\255' .. n) end
  end
end
redis.call('EXPIRE', 'large', 5000)";

/// The fields of both hashes, with their values, and their times to live in units of 10,000 s.
fn dump(url: &str) -> [Vec<(Vec<u8>, u64, i64)>; 2] {
    let redis = &mut connect(url);
    [b"small", b"large"].map(|key| {
        let mut fields: Vec<(Vec<u8>, u64)> = ask(redis, &[b"HGETALL", key]);
        fields.sort();
        let count = fields.len().to_string();
        let words =
            [&b"HTTL"[..], key, b"FIELDS", count.as_bytes()].into_iter().chain(fields.iter().map(|it| &it.0[..]));
        let ttls: Vec<i64> = ask(redis, &Vec::from_iter(words));
        fields.into_iter().zip(ttls).map(|((name, value), ttl)| (name, value, (ttl + 5_000) / 10_000)).collect()
    })
}

#[test]
fn deadlines_pass_through_servers_files_and_backups() {
    let tenant = Tenant::for_redis();
    let Some((_valkey, port)) = Source::valkey(tenant.dir.path(), &[]) else { return };
    let url = format!("redis://127.0.0.1:{port}");
    login(port).eval(FILL, &["0"]);
    let expected = dump(&url);
    for has_scripts in [false, true] {
        tenant.limit(json!({"scripts": has_scripts}));
        tenant.run(&["import", &url]).is_quiet("2 keys imported");
        assert!(dump(&tenant.url()) == expected);
    }
    let backup = tenant.back_up();
    for source in [&["export"][..], &["export", "--format", "csv"], &["backup", "extract", &backup, "--key", "shop"]] {
        tenant.import(&tenant.run(source).is(0, "").1, &[]).is_quiet("2 keys imported");
        assert!(dump(&tenant.url()) == expected, "{source:?}");
    }
    tenant.run(&["export", "--to", &url, "--overwrite"]).is_quiet("2 keys exported");
    assert!(dump(&url) == expected);
    let Some((_old, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    tenant.run(&["export", "--to", &format!("redis://127.0.0.1:{port}")]).is(1, "1002 hash fields now never expire");
}

#[test]
fn fields_of_a_file_that_have_expired_are_left_out() {
    let tenant = Tenant::start();
    let import = |members| tenant.import(json!({"key": "h", "type": "hash", "members": members}).to_string(), &[]);
    import(json!([["old", "1", 1_700_000_000_000_u64], ["stays", "2"]])).is_quiet("1 keys imported");
    import(json!([["old", "1", 1_700_000_000_000_u64]])).is_quiet("0 keys imported; 1 have expired");
    import(json!([["seconds", "1", 4_000_000_000_u64]])).is(2, "milliseconds since 1970");
    assert_eq!(tenant.ask(json!(["HGETALL", "h"])), json!(["stays", "2"]));
}

#[test]
fn follow_copies_changed_deadlines_and_takes_no_expiry_for_a_write() {
    let tenant = Tenant::for_redis();
    let Some((_valkey, port)) = Source::valkey(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    redis.pipeline(&[READER]);
    redis.eval(FILL, &["0"]);
    redis.eval("for n = 1, 300 do redis.call('HSETEX', 'large', 'PX', 10 * n, 'FIELDS', 1, n, n) end", &["0"]);
    let mut following = Following::start(&tenant, port, &[]);
    following.await_line("following the changes");
    redis.eval(r"redis.call('HPERSIST', 'small', 'FIELDS', 1, '\2551') redis.call('HEXPIRE', 'large', 90000, 'FIELDS', 1, '\2551')", &["0"]);
    wait_for("the short fields to end", || (redis.ask(&["HLEN", "large"]) == "1500").then_some(()));
    following.signal("-INT");
    following.end().is(0, "both sides are equal");
    wait_for("equal fields", || (dump(&tenant.url()) == dump(&format!("redis://127.0.0.1:{port}"))).then_some(()));
}
