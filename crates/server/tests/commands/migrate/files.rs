//! Imports of files, and exports for spreadsheets.

use std::io::Read;

use serde_json::{Value, json};

use super::{Ran, Tenant};
use crate::backup;

/// The example of Consul's manual for `kv export`, with a folder, flags and a binary value.
const CONSUL: &str = "[\n\t{\n\t\t\"key\": \"redis/config/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n\t{\n\t\t\"key\": \
    \"redis/config/c\\\"]}🗝\",\n\t\t\"flags\": 42,\n\t\t\"value\": \"/wA=\"\n\t},\n\t{\n\t\t\"key\": \"redis/config/cpu\",\n\t\t\
    \"flags\": 0,\n\t\t\"value\": \"MTI4\"\n\t}\n]\n";

fn list_lines(key: &str, lines: usize) -> String {
    let members = json!(Vec::from_iter((0..800).map(|number| number.to_string())));
    let line = |at| format!(r#"{{"key":"{key}","type":"list","continues":{},"members":{members}}}"#, at > 0) + "\n";
    (0..lines).map(line).collect()
}

#[test]
fn consuls_export_arrives_however_it_was_saved() {
    let tenant = Tenant::start();
    let expected = json!([
        {"key": "redis/config/", "value": ""},
        {"key": "redis/config/c\"]}🗝", "value_base64": "/wA="},
        {"key": "redis/config/cpu", "value": "128"},
    ]);
    let utf16 = |text: &str| Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes));
    let padded = CONSUL.replacen("\"value\"", &(" ".repeat(1_945) + "\"value\""), 1);
    let compact = CONSUL.replace(['\n', '\t'], "");
    for file in
        [CONSUL.into(), CONSUL.replace('\n', "\r\n").into(), utf16(CONSUL), utf16(&padded), compact.into_bytes()]
    {
        tenant.ask(json!(["FLUSHDB"]));
        tenant.import(file, &[]).is(1, "3 keys imported; the import is incomplete").is(1, "1 keys have flags");
        assert_eq!(json!(tenant.contents()), expected);
    }
    for length in [CONSUL.len() / 2, CONSUL.len() - 3] {
        tenant.import(&CONSUL.as_bytes()[..length], &[]).is(2, "cut off").is(2, "0 keys were imported before");
    }
    tenant.import(r#"[{"key":"a","flags":0,"value":"MQ==","namespace":"team"}]"#, &[]).is(1, "1 keys have a namespace");
    tenant.import("[]\n", &[]).is(0, "0 keys imported");
    tenant.import(r#"[{"key":"a","value":"MQ=="}]"#, &["--format", "consul"]).is(0, "1 keys imported");
    tenant.import(r#"[{"key":"a","flags":0,"value":"!"}]"#, &[]).is(2, "entry 1: `value` is not base64");
}

#[test]
fn a_round_trip_through_csv_is_exact_and_has_no_formula() {
    let tenant = Tenant::start();
    let texts = [
        "=1+1", "+1", "-1", "@SUM(A1)", "\tx", "'x", "''", "'", "007", " a ", "a\"b,c", "a;=1", "a\r\n=1", "a\nb",
        "\0", "é", "key",
    ];
    for text in texts {
        tenant.ask(json!(["MSET", text, text]));
    }
    tenant.ask(json!(["SET", {"base64": "/w=="}, {"base64": "/g=="}, "EX", 1_000]));
    tenant.ask(json!(["SET", "empty", ""]));
    tenant.ask(json!(["HSET", "hash", "=a", ";=b"]));
    tenant.import(list_lines("list", 3), &[]).is(0, "1 keys imported");
    let (before, table) = (tenant.contents(), tenant.run(&["export", "--format", "csv"]).1);

    let mut reader = csv::ReaderBuilder::new().has_headers(false).from_reader(table.as_bytes());
    let rows: Vec<_> = reader.records().map(Result::unwrap).collect();
    assert!(rows.len() > texts.len() && rows.iter().flatten().all(|cell| cell.is_empty() || cell.starts_with('\'')));
    assert!(!table.split([';', '\n']).any(|cell| cell.starts_with(['=', '+', '-', '@'])));
    // A spreadsheet saves the same cells with its own separator and quoting.
    let mut saved = csv::WriterBuilder::new().delimiter(b';').from_writer(Vec::new());
    rows.iter().for_each(|row| saved.write_record(row).unwrap());
    for file in [table.into_bytes(), saved.into_inner().unwrap()] {
        tenant.ask(json!(["FLUSHDB"]));
        tenant.import(file, &[]).is(0, "21 keys imported\n");
        assert_eq!(tenant.contents(), before);
    }
    tenant.import("key,value\n'a,'b\n", &[]).is(0, "1 keys imported");
    assert_eq!(tenant.ask(json!(["GET", "'a"])), "'b");
}

#[test]
fn a_clear_is_undone_and_newer_values_stay() {
    let tenant = Tenant::start();
    tenant.import("key,value\norders/1,old\norders/2,old\nother,old\n", &[]).is(0, "3 keys");
    tenant.import(list_lines("orders/lost", 2) + &list_lines("orders/new", 2), &[]).is(0, "2 keys");
    let file = tenant.dir.path().join("backup").to_str().unwrap().to_owned();
    assert!(backup::insic(tenant.server.private, &tenant.server.root_key, &[&file]).status.success());
    tenant.ask(json!(["FLUSHDB"]));
    tenant.ask(json!(["MSET", "orders/2", "new", "orders/new", "new"]));
    let extracted = tenant.run(&["backup", "extract", &file, "--key", "shop", "--prefix", "orders/"]).1;
    tenant.import(&extracted, &["--only-missing", "--dry-run"]).is(0, "2 exist and were left alone");
    tenant.import(&extracted, &["--only-missing"]).is(0, "2 keys imported; 2 exist and were left alone\n");
    assert_eq!(
        tenant.ask(json!(["MGET", "orders/1", "orders/2", "orders/new", "other"])),
        json!(["old", "new", "new", null])
    );
    assert_eq!((tenant.ask(json!(["LLEN", "orders/lost"])), tenant.ask(json!(["DBSIZE"]))), (json!(1_600), json!(4)));
}

#[test]
fn a_collection_appears_whole_or_not_at_all() {
    let tenant = Tenant::start();
    tenant.ask(json!(["SET", "list", "old"]));
    let (lines, before) = (list_lines("list", 5), tenant.contents());
    tenant.import(&lines[..lines.len() - 9], &[]).is(2, "line 5: EOF").is(2, "0 keys were imported before");
    let too_large = json!({"key": "list", "type": "list", "continues": true, "members": ["x".repeat((1 << 20) + 1)]});
    tenant.import(format!("{lines}{too_large}"), &[]).is(1, "1 larger than max_value_size were left out");
    // Only the first line says that the collection has expired.
    let expired = lines.replacen("]}", r#"],"expires_at_ms":5}"#, 1);
    tenant.import(expired, &[]).is(0, "0 keys imported; 1 have expired");
    tenant.limit(json!({"bytes_on_disk": 8_000}));
    tenant.import(&lines, &[]).is(3, "quota exceeded");
    assert_eq!(tenant.contents(), before);

    tenant.limit(json!({"bytes_on_disk": 80_000, "rate_per_second_data_limit": 3}));
    tenant.import(&lines, &[]).is(0, "1 keys imported");
    tenant.limit(json!({"rate_per_second_data_limit": 10_000}));
    let reads = ["LLEN", "TTL"].map(|name| {
        crate::harness::wait_for("a token", || {
            tenant.server.client(&tenant.key).post("/redis/0", json!([name, "list"])).json()["result"].as_i64()
        })
    });
    assert_eq!(reads, [4_000, -1]);
}

#[test]
fn a_dry_run_predicts_the_usage_and_a_full_quota_gives_an_exact_count() {
    let tenant = Tenant::start();
    let values: String =
        (0..1_200).map(|number| format!("{{\"key\":\"{number:04}\",\"value\":\"123456\"}}\n")).collect();
    let file = values + &list_lines("list", 3) + r#"{"key":"z","type":"zset","members":[["","1"],["ab","2"]]}"#;
    tenant.ask(json!(["MSET", "p/0000", "a longer value", "other", "1"]));
    let dry = |exit| {
        serde_json::from_str::<Value>(&tenant.import(&file, &["--prefix", "p/", "--dry-run", "--json"]).is(exit, "").1)
    };
    let (used, forecast) = (tenant.usage(), dry(0).unwrap());
    tenant.limit(json!({"bytes_on_disk": 9_000}));
    assert_eq!((dry(1).unwrap()["forecast"]["fits"].as_bool(), tenant.usage()), (Some(false), used));
    let refused = tenant.import(&file, &["--prefix", "p/"]);
    assert_eq!(tenant.ask(json!(["DBSIZE"])), 1 + refused.is(3, "insic limits set").imported_before());
    tenant.limit(json!({"bytes_on_disk": forecast["forecast"]["usage_bytes"].as_u64().unwrap() + 100}));
    tenant.import(&file, &["--prefix", "p/"]).is(0, "1202 keys imported");
    assert_eq!((&forecast["keys"], &forecast["forecast"]["usage_bytes"]), (&json!(1_202), &json!(tenant.usage())));
}

#[test]
fn staging_eviction_and_empty_input_are_reported() {
    let (tenant, lines) = (Tenant::start(), list_lines("list", 3));
    tenant.limit(json!({"bytes_on_disk": 10_000, "bytes_in_memory": 100, "cache_when_full": "evict"}));
    tenant.import(&lines, &[]).is(0, "1 keys imported");
    tenant.import(&lines, &["--dry-run"]).is(1, "does not suffice");
    tenant.import("", &[]).is(0, "the input is empty");
    tenant.import("key,value\n,x\nb,y\n", &[]).is(1, "1 keys imported; 1 with an empty name");
    let file = tenant.dir.path().join("rows.csv");
    std::fs::write(&file, "key,value\n".to_owned() + &String::from_iter((0..600).map(|key| format!("{key},\n"))))
        .unwrap();
    tenant.run(&["cache", "import", file.to_str().unwrap()]).is(1, "keys were evicted");
}

#[test]
fn a_spreadsheet_gets_no_cell_that_it_would_change_unnoticed() {
    let tenant = Tenant::start();
    tenant.ask(json!(["MSET", "mail", "a\r\nb", "tab", "a\tb", "xml", "\u{ffff}", "terms", "x".repeat(70_000)]));
    tenant
        .import(json!({"key": "list", "type": "list", "members": vec!["y".repeat(99); 1_000]}).to_string(), &[])
        .is(0, "");
    let (before, export) = (tenant.contents(), tenant.run(&["export", "--format", "csv"]));
    let table = &export.is(0, "key `terms` has a cell").is(0, "1 rows have").1;
    assert!(!table.contains("a\r") && !table.contains(['\t', '\u{ffff}']));
    tenant.import(table, &[]).is_quiet("5 keys imported");
    assert_eq!(tenant.contents(), before);
    for chars in [32_767, 65_535] {
        let cut = table.replace(&"x".repeat(70_000), &"x".repeat(chars - 1));
        tenant.import(cut, &[]).is(1, "a cell of key `terms` has the length at which a spreadsheet cuts");
    }
}

#[test]
fn an_export_reports_keys_that_change_meanwhile() {
    let tenant = Tenant::start();
    let jobs = json!({"key": "jobs", "type": "list", "members": vec!["j".repeat(400); 2_500]}).to_string();
    tenant.ask(json!(["SET", "z", "1"]));
    for (change, exit, words) in [
        (json!(["LPOP", "jobs"]), 1, "key `jobs` changed"),
        (json!(["DEL", "jobs"]), 0, "keys changed during the export"),
        (json!(["SET", "jobs", "1"]), 1, "key `jobs` changed"),
        (json!(["RENAME", "z", "a"]), 0, "keys changed during the export"),
    ] {
        tenant.import(&jobs, &[]).is(0, "");
        tenant.run(&["export"]).is_quiet("jobs");
        // The first page of the list is larger than the pipe, so the export waits in it.
        let mut export = tenant.command(&["export"]).spawn().unwrap();
        export.stdout.as_mut().unwrap().read_exact(&mut [0; 1_000]).unwrap();
        tenant.ask(change);
        Ran::of(export).is(exit, words);
    }
}

#[test]
fn mixed_types_share_requests_and_overwritten_keys_are_counted() {
    let tenant = Tenant::start();
    let line = |key: u32| match key % 2 {
        0 => format!("{}\n", json!({"key": key.to_string(), "value": "v"})),
        _ => format!("{}\n", json!({"key": key.to_string(), "type": "hash", "members": [["f", "v"]]})),
    };
    let requests = || tenant.server.client(&tenant.key).get("/stats").json()["total"]["requests"].as_u64().unwrap();
    let before = requests();
    tenant.import(String::from_iter((0..1_000).map(line)), &[]).is_quiet("1000 keys imported\n");
    assert!(requests() - before < 50);
    for (file, overwritten) in [
        ([0, 2_000, 2_000].map(line).concat(), 2),
        ([0, 1, 3_000, 3_000, 3_001].map(line).concat(), 3),
        (list_lines("4", 2), 1),
    ] {
        tenant.import(&file, &[]).is_quiet(&format!("imported; {overwritten} were overwritten\n"));
    }
    tenant.import([0, 1, 5_000].map(line).concat(), &["--dry-run", "--json"]).is(0, r#""overwritten":2"#);
}

#[test]
fn an_expiry_that_is_not_used_is_reported() {
    let tenant = Tenant::start();
    tenant.import("key,value,ttl\na,1,600\n", &[]).is(1, "1 keys imported").is(1, "column `ttl` was not imported");
    assert_eq!(tenant.contents(), [json!({"key": "a", "value": "1"})]);
    tenant.import("key,value,expires_at_ms\nb,1,4102444800\n", &[]).is(1, "seems to hold seconds");
}
