//! Libraries of functions in imports, exports and the extracts of backups.

use serde_json::json;

use super::{Tenant, follow::READER, servers::Source, sources::login};

const LIBRARY: &str = "#!lua name=billing\nredis.register_function('price', function() return 7 end)";

#[test]
fn a_whole_copy_has_the_libraries_and_any_other_says_that_it_has_not() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    redis.ask(&["FUNCTION", "LOAD", LIBRARY]);
    redis.ask(&["SET", "k", "v"]);
    tenant.run(&["import", &url, "--match", "k"]).is(0, "not imported with --match");
    tenant.run(&["import", &url, "--prefix", "p/", "--dry-run"]).is(1, "`#!lua name=billing` is not imported");
    redis.pipeline(&[READER]);
    tenant.run(&["import", &url.replace("//", "//reader:pw@"), "--dry-run"]).is(1, "FUNCTION LIST is refused");
    tenant.run(&["import", &url, "--dry-run"]).is(0, "1 libraries of functions would be loaded");
    assert_eq!(tenant.ask(json!(["FUNCTION", "LIST"])), json!([]));
    tenant.run(&["import", &url]).is_quiet("1 libraries of functions were loaded");
    assert_eq!(tenant.ask(json!(["FCALL", "price", "0"])), 7);

    let exported = tenant.run(&["export"]).1;
    assert_eq!(exported, format!("{}\n{}\n", json!({"key": "k", "value": "v"}), json!({"library": LIBRARY})));
    let table = tenant.run(&["export", "--format", "csv"]).1;
    tenant.ask(json!(["FUNCTION", "FLUSH"]));
    tenant.import(table, &[]).is_quiet("1 libraries");
    assert!(!tenant.run(&["export", "k"]).is(0, "").1.contains("library"));
    let backup = tenant.dir.path().join("backup.zst");
    let (backup, admin_url) = (backup.to_str().unwrap(), format!("http://{}", tenant.server.private));
    let mut save = tenant.command(&["--admin-url", &admin_url, "backup", backup]);
    super::Ran::of(save.env("INSIDB_API_KEY", &tenant.server.root_key).spawn().unwrap()).is(0, "");
    assert_eq!(tenant.run(&["backup", "extract", backup, "--key", "shop"]).is(0, "").1, exported);

    tenant.ask(json!(["FUNCTION", "LOAD", "REPLACE", LIBRARY.replace('7', "8")]));
    tenant.import(&exported, &["--only-missing"]).is_quiet("1 exist");
    redis.pipeline(&["FUNCTION FLUSH", "FLUSHALL"]);
    tenant.run(&["export", "--to", &url]).is_quiet("1 keys");
    assert_eq!(redis.ask(&["FCALL", "price", "0"]), "8");
    tenant.import(&exported, &[]).is_quiet("1 libraries");
    assert_eq!(tenant.ask(json!(["FCALL", "price", "0"])), 7);
    tenant.import(r#"{"library": "no Lua"}"#, &[]).is(1, "is not imported: ERR Missing library metadata");
    redis.pipeline(&["FUNCTION FLUSH", "SET k v"]);
    redis.ask(&["FUNCTION", "LOAD", &LIBRARY.replace("billing", "rival")]);
    tenant.run(&["import", &url, "--follow", "--replace", "--until-quiet", "1s"]).is(1, "the sides differ");
    tenant.run(&["export", "--to", &url, "--overwrite"]).is(1, "1 libraries of functions were refused");
    tenant.limit(json!({"bytes_on_disk": 1_000}));
    tenant
        .import(json!({"library": format!("{LIBRARY} --{}", "x".repeat(2_000))}).to_string(), &["--dry-run"])
        .is(1, "does not suffice");
    tenant.import(r#"{"library": "", "key": "k"}"#, &[]).is(2, "the only field");
}
