//! What an import says and does about the keys, databases and functions that only one side has.

use serde_json::json;

use super::{
    Tenant,
    servers::{Source, assert_equal},
    sources::login,
};

#[test]
fn replace_removes_what_the_source_lacks_within_the_prefix_and_the_pattern() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    let import =
        |options: &[&str]| tenant.run(&[&["import", &url, "--prefix", "p/", "--match", "s:*"], options].concat());
    redis.pipeline(&["MSET s:kept 1 s:revoked 1", "RPUSH s:jobs a"]);
    tenant.ask(json!(["MSET", "s:outside", "1", "p/unmatched", "1"]));
    import(&[]).is_quiet("3 keys imported");
    redis.pipeline(&["DEL s:revoked s:jobs"]);
    import(&[]).is(0, "the target has 2 keys that the source lacks, such as key `p/s:jobs`");
    import(&["--replace", "--dry-run"]).is_quiet("2 that the source lacks would be removed");
    import(&["--replace", "--only-missing"]).is(2, "cannot be used with");
    assert_eq!(tenant.ask(json!(["DBSIZE"])), 5);
    import(&["--replace"]).is_quiet("2 that the source lacks were removed");
    redis.pipeline(&["FLUSHALL"]);
    import(&["--replace"]).is(3, "the source has no keys");
    tenant.import("", &["--replace"]).is(2, "are for Redis");

    let Some((_shard, port)) = Source::redis(
        tenant.dir.path(),
        &["--cluster-enabled", "yes", "--cluster-port", &crate::harness::cluster::free_port().to_string()],
    ) else {
        return;
    };
    tenant.run(&["import", &format!("redis://127.0.0.1:{port}"), "--replace"]).is(3, "one shard of a Redis Cluster");
    assert_eq!(tenant.ask(json!(["KEYS", "*"])), json!(["p/s:kept", "p/unmatched", "s:outside"]));
}

#[test]
fn all_databases_keep_their_numbers_and_the_import_says_what_the_tenant_lacks() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &["--databases", "4"]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    redis.pipeline(&["SET a 0", "SELECT 1", "SET a 1", "SELECT 3", "SET a 3"]);
    redis.ask(&["FUNCTION", "LOAD", "#!lua name=billing\nredis.register_function('f', function() end)"]);
    let import = |options: &[&str]| tenant.run(&[&["import", &url, "--all-databases"], options].concat());
    import(&[]).is(3, "--databases 4").is(3, "0 keys were imported");
    tenant.limit(json!({"databases": 16}));
    import(&["--dry-run"]).is(0, "3 keys with 6 bytes would be imported");
    import(&["--replace"])
        .is(0, "3 keys imported")
        .is(0, "database 1 goes into the volatile Cache")
        .is(0, "1 libraries of functions were loaded");
    assert_equal([&url, &tenant.url()], &[0, 1, 2, 3]);
    tenant.run(&["import", &format!("{url}/1")]).is(0, "selects 1 reaches other keys, in the volatile Cache");
    assert!(!tenant.run(&["--database", "3", "import", &format!("{url}/3")]).is(0, "").2.contains("selects"));
    tenant.run(&["import", &format!("{url}/1"), "--all-databases"]).is(2, "none can be chosen");
}

#[test]
fn small_streams_take_a_few_requests_in_and_out() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    let fill = "for n = 1, 1000 do redis.call('XGROUP', 'CREATE', n, 'g', 0, 'MKSTREAM') redis.call('XADD', n, '*', 'a', 1) \
        redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', n, '>') end";
    redis.eval(fill, &["0"]);
    let mut reads = || {
        let stats = redis.ask(&["INFO", "stats"]);
        stats.split_once("total_reads_processed:").unwrap().1.lines().next().unwrap().parse::<u64>().unwrap()
    };
    let before = reads();
    tenant.run(&["import", &url]).is_quiet("1000 keys imported");
    assert!(reads() - before < 300);
    tenant.limit(json!({"rate_per_second_data_limit": 1_000_000}));
    let requests = || {
        crate::harness::metric(tenant.server.private, r#"insidb_http_request_duration_seconds_count{class="values"}"#)
    };
    let before = requests();
    assert_eq!(tenant.run(&["export"]).is(0, "").1.lines().count(), 1_000);
    assert!(requests() - before < 100.0);
}
