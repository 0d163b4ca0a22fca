//! Imports, exports and extracts carry all databases, unless the command names one.

use std::{fs, process::Command};

use serde_json::json;

use super::{
    Tenant,
    follow::{Following, READER},
    servers::{Source, assert_equal},
    sources::login,
};
use crate::harness::redis::Redis;

const DURABLE: [u8; 3] = [0, 2, 15];

/// Fills these databases. The lists take several lines, which an extract prints after the strings of all databases.
fn fill(redis: &mut Redis, databases: &[u8]) {
    for number in databases {
        redis.pipeline(&[format!("SELECT {number}"), format!("SET own {number}")]);
        redis.eval("for n = 1, 1100 do redis.call('RPUSH', 'jobs', n .. ARGV[1]) end", &["0", &number.to_string()]);
    }
}

#[test]
fn one_file_carries_all_databases() {
    let (source, target) = (Tenant::for_redis(), Tenant::for_redis());
    source.limit(json!({"cache_databases": [7]}));
    fill(&mut Redis::login(&source.server, &source.key), &[0, 2, 7, 15]);
    let (backup, mut theirs) = (source.back_up(), Redis::login(&target.server, &target.key));
    let extract = ["backup", "extract", &backup, "--key", "shop"];
    for (command, databases) in [(&["export"][..], &[0, 2, 7, 15][..]), (&extract, &DURABLE)] {
        for format in ["jsonl", "csv"] {
            let printed = source.run(&[command, &["--format", format]].concat());
            printed.is_quiet("");
            let file = source.dir.path().join("file");
            fs::write(&file, &printed.1).unwrap();
            theirs.pipeline(&["FLUSHALL"]);
            target.run(&["--database", "2", "import", file.to_str().unwrap()]).is(2, "the command names one place");
            target.import(&printed.1, &["--dry-run"]).is_quiet(&format!("{} keys with", 2 * databases.len()));
            assert!(target.contents().is_empty());
            target.import(&printed.1, &[]).is_quiet(&format!("{} keys imported", 2 * databases.len()));
            assert_equal([&source.url(), &target.url()], databases);
        }
        // The keys of a database that is named get no number, as in the files of earlier releases.
        let one = source.run(&[command, &["--database", "15"]].concat());
        target.import(&one.1, &["--database", "3"]).is_quiet("2 keys imported");
        assert_eq!(theirs.pipeline(&["SELECT 3", "GET own"]), ["OK", "15"]);
    }
    theirs.pipeline(&["SELECT 0", "FLUSHALL"]);
    target.limit(json!({"databases": 2}));
    target.import(source.run(&["export"]).1, &[]).is(3, "the tenant has only 2 databases");
    assert!(target.contents().is_empty());
}

#[test]
fn the_root_key_has_its_databases_too() {
    let tenant = Tenant::start();
    let root = Tenant { key: tenant.server.root_key.clone(), ..tenant };
    let line = json!({"database": 1, "key": "a", "value": "1"});
    root.import(line.to_string(), &[]).is(0, "1 keys imported");
    assert_eq!(Redis::login(&root.server, &root.key).pipeline(&["SELECT 1", "GET a"]), ["OK", "1"]);
    assert_eq!(root.contents(), [line]);
}

#[test]
fn a_json_array_has_the_objects_of_json_lines() {
    let tenant = Tenant::for_redis();
    let entries = json!([{"database": 2, "key": "l", "type": "list", "members": ["x"]}, {"key": "a", "value": "MQ=="}]);
    tenant.import(serde_json::to_string_pretty(&entries).unwrap(), &[]).is_quiet("2 keys imported");
    assert_eq!(json!(tenant.contents()), entries);
}

#[test]
fn replace_removes_keys_of_further_databases_only_when_asked() {
    let tenant = Tenant::for_redis();
    let Some((_server, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, mut ours) = (login(port), Redis::login(&tenant.server, &tenant.key));
    let url = format!("redis://127.0.0.1:{port}");
    redis.pipeline(&[READER]);
    fill(&mut redis, &DURABLE);
    tenant.run(&["import", &url]).is_quiet("6 keys imported");
    assert_equal([&url, &tenant.url()], &DURABLE);
    tenant.run(&["--database", "5", "import", &url, "--dry-run"]).is(1, "2 in database 2, 2 in database 15");
    tenant.run(&["export", "--to", &format!("{url}/5"), "--dry-run"]).is(1, "database 15 has keys that are not");

    for command in [&["import", &url][..], &["export", "--to", &url]] {
        let (source, target) = if command[0] == "import" { (&mut redis, &mut ours) } else { (&mut ours, &mut redis) };
        let replace = |options: &[&str]| tenant.run(&[command, &["--replace"], options].concat());
        source.pipeline(&["SELECT 0", "DEL jobs", "SET own 0"]);
        target.pipeline(&["SELECT 2", "SET stale 1", "SELECT 0", "SET stale 1", "SET own old"]);
        replace(&[]).is(3, "would remove the key `stale` from database 2").is(3, "--all-databases");
        assert_eq!(target.ask(&["MGET", "own", "stale"]), "[old 1]");
        replace(&["--all-databases"]).is_quiet("that the source lacks were removed");
        assert_equal([&url, &tenant.url()], &DURABLE);

        target.pipeline(&["SET stale 1"]);
        replace(&[]).is_quiet("1 that the source lacks were removed");
        // Keys in other databases do not allow emptying database 0.
        source.pipeline(&["FLUSHDB"]);
        replace(&[]).is(3, "the source has no keys");
        assert_eq!(target.ask(&["GET", "own"]), "0");
    }
    ours.pipeline(&["SELECT 3", "SET stale 1"]);
    Following::start(&tenant, port, &["--replace"]).end().is(3, "from database 3");
}

#[test]
fn a_source_that_refuses_select_is_imported_if_it_has_only_database_0() {
    let tenant = Tenant::for_redis();
    let Some((_server, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://reader:pw@127.0.0.1:{port}"));
    redis.pipeline(&[READER, "ACL SETUSER reader -select", "SET a 1"]);
    tenant.run(&["import", &url]).is_quiet("1 keys imported");
    redis.pipeline(&["SELECT 2", "SET a 1"]);
    tenant.run(&["import", &url]).is(3, "refuses SELECT");
    // Nothing shows now which databases are empty.
    redis.pipeline(&["ACL SETUSER reader -info"]);
    tenant.import(r#"{"database":2,"key":"a","value":"1"}"#, &[]).is_quiet("1 keys imported");
    tenant.run(&["import", &url, "--replace", "--all-databases"]).is(3, "refuses SELECT");
    tenant.run(&["import", &format!("{url}/0"), "--match", "*"]).is(0, "1 keys imported");
    assert_eq!(tenant.contents().len(), 2);
}

#[test]
fn an_export_that_fills_its_disk_at_the_end_of_a_line_is_refused() {
    let tenant = Tenant::for_redis();
    let lines = String::from_iter((0..100).map(|number| format!("{{\"key\":\"k{number:05}\",\"value\":\"vvvv\"}}\n")));
    tenant.import(&lines, &[]).is_quiet("100 keys imported");
    let (export, file) = (tenant.command(&["export"]), tenant.dir.path().join("file"));
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"trap '' XFSZ; ulimit -f 2; exec "$@" >"$0""#]).arg(&file).arg(export.get_program());
    limited.args(export.get_args()).envs(export.get_envs().filter_map(|(name, value)| Some((name, value?))));
    assert!(!limited.output().unwrap().status.success());
    assert_eq!(fs::metadata(&file).unwrap().len() % 32, 0);
    tenant.run(&["import", file.to_str().unwrap(), "--dry-run"]).is(2, "trailing characters");
}
