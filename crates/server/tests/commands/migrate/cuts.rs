//! Collections that take several lines: an import takes all of them or none.

use std::{fs, io::Read};

use serde_json::{Value, json};

use super::{Ran, Tenant};
use crate::backup;

const FAILED: &str = "the export has failed";
const KEYS: [&str; 5] = ["hash", "set", "zset", "list", "stream"];

/// A tenant with a collection of each type, and a small value for each under the prefix `live:`.
fn filled() -> Tenant {
    let tenant = Tenant::start();
    // These digits hardly compress, so that the members are most of a backup.
    let text = |number: u64| format!("é{:x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let pending =
        |id| json!({"pending": {"group": "g", "id": id, "consumer": "c", "delivered_at_ms": 1, "deliveries": 1}});
    for key in KEYS {
        let members = Vec::from_iter((1..=2_100).filter_map(|number| match (key, number) {
            ("hash", _) => Some(json!([text(number), ""])),
            ("zset", _) => Some(json!([text(number), "1"])),
            ("stream", 1) => Some(json!({"group": {"name": "g", "last_id": "9-0"}})),
            ("stream", 2..10) => Some(pending(format!("{number}-0"))),
            ("stream", 10..1_020) => {
                Some(json!({"entry": {"id": format!("{number}-0"), "fields": [["f", text(number)]]}}))
            }
            ("stream", _) => None,
            _ => Some(text(number).into()),
        }));
        tenant
            .import(json!({"key": key, "type": key, "members": members}).to_string(), &[])
            .is_quiet("1 keys imported");
        tenant.ask(json!(["SET", format!("live:{key}"), "old"]));
    }
    tenant
}

impl Tenant {
    /// Imports under `live:`, which must fail and change nothing.
    #[track_caller]
    fn refuses(&self, file: &[u8], words: &str) {
        let look = || {
            (self.ask(json!(["MGET", "live:hash", "live:set", "live:zset", "live:list", "live:stream"])), self.usage())
        };
        let before = look();
        self.import(file, &["--prefix", "live:"]).is(2, words);
        assert_eq!(look(), before);
    }

    pub(super) fn back_up(&self) -> String {
        let file = self.dir.path().join("backup").to_str().unwrap().to_owned();
        assert!(backup::insic(self.server.private, &self.server.root_key, &[&file]).status.success());
        file
    }
}

fn cut_everywhere(format: &str) {
    let tenant = filled();
    let (backup, mut random) = (tenant.back_up(), 1_usize);
    for key in KEYS {
        for source in [&["export"][..], &["backup", "extract", &backup, "--key", "shop", "--prefix"]] {
            let Ran(0, file, _) = tenant.run(&[source, &[key, "--format", format]].concat()) else {
                panic!("{source:?}")
            };
            let mut ends = Vec::from_iter(file.match_indices('\n').map(|(at, _)| at + 1));
            let start = if format == "csv" { ends.remove(0) } else { 0 };
            assert!(ends.pop() == Some(file.len()) && !ends.is_empty(), "{key} has one line");
            for end in &ends {
                tenant.refuses(
                    &file.as_bytes()[..*end],
                    &format!("cut off after this line, so the key `{key}` was left"),
                );
            }
            // Another file follows the cut.
            tenant.refuses([&file[..ends[0]], &file].concat().as_bytes(), "cut off after this line");
            let before_cell = file.find("\"'{").into_iter();
            let anywhere = std::iter::repeat_with(|| {
                random = random * 48_271 % 0x7fff_ffff;
                start + 1 + random % (file.len() - start - 3)
            });
            for end in anywhere.take(3).chain(before_cell).chain([ends[0] - 1, file.len() - 3]) {
                tenant.refuses(&file.as_bytes()[..end], "line ");
            }
            tenant.import(&file, &["--prefix", "copy:"]).is_quiet("1 keys imported");
            let usage = |key: String| tenant.ask(json!(["MEMORY", "USAGE", key])).as_u64().unwrap();
            assert_eq!(usage(format!("copy:{key}")), usage(key.into()) + "copy:".len() as u64);
        }
    }
}

#[test]
fn json_lines_that_are_cut_off_change_no_collection() {
    cut_everywhere("jsonl");
}

#[test]
fn a_table_that_is_cut_off_changes_no_collection() {
    cut_everywhere("csv");
}

#[test]
fn a_backup_that_is_cut_off_shrinks_no_collection() {
    let tenant = filled();
    let members = |part: u64| Vec::from_iter((part * 1_000..).take(1_000).map(|it| format!("{it:0200}")));
    let line = |part| {
        json!({"key": "list", "type": "list", "continues": part > 0, "members": members(part)}).to_string() + "\n"
    };
    tenant.import(String::from_iter((0..20).map(line)), &[]).is_quiet("1 keys imported");
    let (file, mut partial) = (tenant.back_up(), 0);
    let whole = fs::read(&file).unwrap();
    for tenths in 1..10 {
        fs::write(&file, &whole[..whole.len() * tenths / 10]).unwrap();
        let extract = tenant.run(&["backup", "extract", &file, "--key", "shop", "--prefix", "list"]);
        tenant.refuses(extract.is(1, "is no good").1.as_bytes(), FAILED);
        partial += usize::from(extract.1.lines().count() > 1);
    }
    assert!(partial > 0, "no cut was inside the list");
}

#[test]
fn an_export_that_fails_or_loses_its_collection_leaves_no_beginning_to_import() {
    let tenant = Tenant::start();
    let list = json!({"key": "list", "type": "list", "members": vec!["j".repeat(200); 3_500]}).to_string();
    tenant.ask(json!(["SET", "live:list", "old"]));
    // The first line is larger than the pipe, so the export waits in it.
    let interrupted = |format: &str, change: &dyn Fn()| {
        tenant.import(&list, &[]).is(0, "");
        let (mut export, mut start) =
            (tenant.command(&["export", "list", "--format", format]).spawn().unwrap(), [0; 10]);
        export.stdout.as_mut().unwrap().read_exact(&mut start).unwrap();
        change();
        let Ran(exit, rest, _) = Ran::of(export);
        (exit, [&start, rest.as_bytes()].concat())
    };
    for format in ["jsonl", "csv"] {
        let (exit, file) = interrupted(format, &|| drop(tenant.ask(json!(["SET", "list", "1"]))));
        assert_eq!(exit, 1);
        tenant.refuses(&file, FAILED);
        let (0, file) = interrupted(format, &|| drop(tenant.ask(json!(["DEL", "list"])))) else {
            panic!("the export has failed")
        };
        let before = tenant.usage();
        tenant.import(file, &["--prefix", "live:"]).is(0, "0 keys imported").is(0, "was deleted during the export");
        assert_eq!((tenant.ask(json!(["GET", "live:list"])), tenant.usage()), ("old".into(), before));
    }
    let other = tenant.server.create_key("other");
    let body = json!({"key": tenant.key}).to_string();
    let (exit, file) =
        interrupted("jsonl", &|| assert_eq!(tenant.server.admin("POST", "/admin/api/delete", &body).status, 200));
    assert_ne!(exit, 0);
    Tenant { key: other, ..tenant }.refuses(&file, FAILED);
}

#[test]
fn an_export_or_extract_that_fails_at_once_gives_an_import_no_empty_input() {
    let tenant = Tenant::start();
    let backup = tenant.back_up();
    for command in [
        &["--key", "unknown", "export"][..],
        &["cache", "export", "--format", "xml"],
        &["export", "--jsno"],
        &["backup", "extract"],
        &["backup", "extract", "missing.zst", "--key", "shop"],
        &["backup", "extract", &backup, "--key", "nobody", "--format", "csv"],
    ] {
        let Ran(1.., file, _) = tenant.run(command) else { panic!("{command:?}") };
        tenant.refuses(file.as_bytes(), FAILED);
    }
    assert_eq!(tenant.run(&["export", "--to", "nowhere"]).is(2, "URL").1, "");
}

#[test]
fn more_groups_and_consumers_than_fit_a_reply_are_exported_and_imported() {
    let tenant = Tenant::start();
    let name = |number: u32| format!("{number:01000}");
    let groups = (0..1_001).map(|it| json!({"group": {"name": it.to_string(), "last_id": "0-0"}}));
    let consumers = (0..17_000).map(|it| json!({"consumer": {"group": "999", "name": name(it)}}));
    let mut members = Vec::from_iter(groups.chain(consumers));
    tenant
        .import(json!({"key": "x", "type": "stream", "members": members}).to_string(), &[])
        .is_quiet("1 keys imported");
    let whole = tenant.server.client(&tenant.key).post("/redis/0", json!(["XINFO", "CONSUMERS", "x", "999"]));
    assert_eq!(whole.status, 400);
    let export = tenant.run(&["export"]);
    export.is_quiet("");
    let parts = |line| serde_json::from_str::<Value>(line).unwrap()["members"].as_array().unwrap().clone();
    let mut exported = Vec::from_iter(export.1.lines().flat_map(parts).filter(|it| it.get("counters").is_none()));
    [&mut members, &mut exported].into_iter().for_each(|all| all.sort_by_cached_key(Value::to_string));
    assert!(exported == members);
    let usage = tenant.usage();
    tenant.import(&export.1, &[]).is_quiet("1 keys imported");
    assert_eq!(tenant.usage(), usage);
}
