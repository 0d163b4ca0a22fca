//! Writes with options, batches, entries, clear, and lock.

use std::fs;

use crate::binary::Insic;
use crate::scripted::{Reply, Server};

fn ok() -> Reply {
    Reply::json(200, "{}").with("x-insidb-revision", 7)
}

fn bodies(server: &Server) -> Vec<String> {
    server.requests().into_iter().map(|request| format!("{} {}", request.line(), request.body)).collect()
}

#[test]
fn options_become_fields() {
    let unmet = Reply::problem(409, "value_differs");
    let server = Server::start([ok(), ok(), ok(), ok(), ok(), unmet]);
    let insic = Insic::of(&server);
    insic.run(&["set", "k", "v", "--ttl", "1h30m"]).is(0, "");
    insic.run(&["set", "k", "v", "--keep-ttl", "--if-revision", "0"]).is(0, "");
    insic.run(&["setnx", "k", "v", "--ttl", "500ms"]).is(0, "");
    insic.run(&["touch", "k", "never"]).is(0, "");
    insic.run(&["cache", "touch", "k", "90s", "--if-value", "-mine"]).is(0, "");
    insic.run(&["delete", "k", "--if-value", "mine"]).is(1, "").says("the condition does not hold");
    assert_eq!(
        bodies(&server),
        [
            r#"POST /db/api/v1/vs {"key":"k","value":"v","ttl_ms":5400000}"#,
            r#"POST /db/api/v1/vs {"key":"k","value":"v","keep_ttl":true,"if_revision":0}"#,
            r#"POST /db/api/v1/vs/setnx {"key":"k","value":"v","ttl_ms":500}"#,
            r#"POST /db/api/v1/vs/touch {"key":"k","ttl_ms":null}"#,
            r#"POST /db/api/v1/cache/touch {"key":"k","ttl_ms":90000,"if_value":"-mine"}"#,
            r#"DELETE /db/api/v1/vs {"key":"k","if_value":"mine"}"#,
        ]
    );
    insic.run(&["set", "k", "v", "--ttl", "30"]).is(2, "").says("30m");
    insic.run(&["set", "k", "v", "--ttl", "1m", "--keep-ttl"]).is(2, "");
    insic.run(&["set", "k"]).is(2, "").says("VALUE");
}

#[test]
fn bump_takes_a_time_to_live() {
    let server = Server::start([Reply::json(200, r#"{"data":"3"}"#), Reply::problem(400, "not_an_integer")]);
    let insic = Insic::of(&server);
    insic.run(&["bump", "k", "-2", "--ttl", "1m"]).is(0, "3\n");
    assert_eq!(bodies(&server), [r#"POST /db/api/v1/vs/bump {"key":"k","value":"-2","ttl_ms":60000}"#]);
    insic.run(&["bump", "k", "--ttl", "1m"]).is(1, "").says("not_an_integer");
    insic.run(&["bump", "k", "--ttl", "60"]).is(2, "").says("90s");
}

#[test]
fn standard_input_gives_any_bytes() {
    let server = Server::start([ok(), ok(), ok()]);
    for command in [&["set", "k", "-"][..], &["cache", "setnx", "k", "-"], &["cas", "k", "old", "-"]] {
        Insic::of(&server).pipe(b"\xff\0\n", command).is(0, "");
    }
    assert_eq!(
        bodies(&server),
        [
            r#"POST /db/api/v1/vs {"key":"k","value_base64":"/wAK"}"#,
            r#"POST /db/api/v1/cache/setnx {"key":"k","value_base64":"/wAK"}"#,
            r#"POST /db/api/v1/vs/cas {"key":"k","old_value":"old","new_value_base64":"/wAK"}"#,
        ]
    );
}

#[test]
fn get_writes_binary_data_anywhere_but_to_a_terminal() {
    let found = Reply::json(200, r#"{"entries":[{"key":"k","value_base64":"/wAK","revision":3}]}"#);
    let server = Server::start([Reply::problem(400, "not_text"), found].into_iter().cycle().take(6));
    let insic = Insic::of(&server);
    assert_eq!(insic.command(&["get", "k"]).output().unwrap().stdout, b"\xff\0\n");
    insic.run(&["--json", "get", "k"]).is(0, "{\"data_base64\":\"/wAK\",\"revision\":3}\n");
    let shown = insic.on_terminal("", "get k");
    assert!(shown.exit == 2 && shown.stdout.contains("--out FILE"), "{shown:?}");
}

#[test]
fn clear_asks_on_a_terminal_also_with_json() {
    let server = Server::start([]);
    let shown = Insic::of(&server).on_terminal("\n", "--json clear old/");
    assert!(shown.exit == 1 && shown.stdout.contains("Delete all keys that begin with `old/`?"), "{shown:?}");
    assert!(server.requests().is_empty());
}

#[test]
fn a_clear_that_fails_midway_does_not_say_that_nothing_was_done() {
    let step = Reply::json(200, r#"{"deleted":1000,"done":false,"up_to_revision":9}"#);
    let server = Server::start([step, Reply::problem(500, "internal")]);
    Insic::of(&server).run(&["clear", "old/", "--yes"]).is(4, "").says("some keys may be deleted already");
}

#[test]
fn files_travel_as_they_are() {
    let found = r#"{"entries":[{"key":"k","value_base64":"iVBORwD/","revision":3}]}"#;
    let server = Server::start([ok(), Reply::json(200, found), Reply::json(200, r#"{"entries":[null]}"#)]);
    let insic = Insic::of(&server);
    let (photo, copy) = (insic.home.path().join("photo.png"), insic.home.path().join("copy.png"));
    fs::write(&photo, b"\x89PNG\0\xff").unwrap();
    insic.run(&["set", "k", "--file", photo.to_str().unwrap()]).is(0, "");
    assert_eq!(server.requests()[0].body, r#"{"key":"k","value_base64":"iVBORwD/"}"#);
    insic.run(&["get", "k", "--out", copy.to_str().unwrap()]).is(0, "");
    assert_eq!(fs::read(&copy).unwrap(), b"\x89PNG\0\xff");
    insic.run(&["get", "none", "--out", copy.to_str().unwrap()]).is(1, "").says("no such key");
    insic.run(&["set", "k", "--file", "/nonexistent"]).is(2, "").says("/nonexistent");
    insic.run(&["set", "k", "v", "--file", "x"]).is(2, "");
}

#[test]
fn a_batch_comes_from_a_file_however_it_was_saved() {
    let done = Reply::json(200, r#"{"revision":2,"results":[{"revision":1},{"revision":2}]}"#);
    let refused = Reply::problem(409, "revision_differs").with("x-insidb-failed-write", 1);
    let server = Server::start([done.clone(), done.clone(), done, refused]);
    let insic = Insic::of(&server);
    let file = insic.home.path().join("writes.json");
    let writes =
        ["{\"op\":\"set\",\"key\":\"a\",\"value\":\"1\"}", "{\"op\":\"delete\",\"key\":\"b\",\"if_revision\":3}"];
    let lines = writes.join("\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [format!("[{}]", writes.join(",")).into_bytes(), format!("\u{feff}{lines}\r\n").into_bytes(), utf16] {
        fs::write(&file, saved).unwrap();
        insic.run(&["batch", file.to_str().unwrap()]).is(0, "");
    }
    let expected = format!("POST /db/api/v1/vs/batch {{\"writes\":[{}]}}", writes.join(","));
    assert_eq!(bodies(&server), [expected.clone(), expected.clone(), expected]);
    insic.pipe(lines.as_bytes(), &["batch", "-"]).is(1, "").says("write 2");
    insic.pipe(b"{\"op\":\"set\",\"ttl\":5}", &["batch", "-"]).is(2, "").says("write 1: unknown field `ttl`");
    insic.pipe(b"key,value", &["batch", "-"]).is(2, "").says("not valid JSON");
}

#[test]
fn a_refused_batch_names_the_write_at_fault() {
    let server = Server::start([Reply::problem(400, "key_empty").with("x-insidb-failed-write", 1)]);
    let writes = br#"[{"op":"delete","key":"a"},{"op":"delete","key":""}]"#;
    Insic::of(&server).pipe(writes, &["batch", "-"]).is(2, "").says("(write 2 of the batch)");
}

#[test]
fn entries_are_listed_and_cleared() {
    let page = r#"{"entries":[{"key":"a","value":"12345","revision":3,"ttl_ms":90500},{"key":"b","value_base64":"/w==","revision":12}]}"#;
    let cleared =
        |deleted, done| Reply::json(200, &format!(r#"{{"deleted":{deleted},"done":{done},"up_to_revision":9}}"#));
    let server = Server::start([
        Reply::json(200, page),
        Reply::json(200, r#"{"entries":[{"key":"a","value":"1","revision":3},null]}"#),
        cleared(1_000, false),
        cleared(5, true),
    ]);
    let insic = Insic::of(&server);
    let list = "   BYTES  REVISION      LEFT  KEY\n       5         3     1m30s  a\n       1        12         -  b\n";
    insic.run(&["ls", "--long"]).is(0, list);
    insic.run(&["mget", "a", "x"]).is(1, "a\t1\n").says("no such key: x");
    insic.run(&["clear", "old/"]).is(0, "1005 deleted\n");
    assert_eq!(server.requests()[3].body, r#"{"prefix":"old/","up_to_revision":9}"#);
    insic.run(&["clear", ""]).is(2, "");
}

#[test]
fn lock_runs_a_command_that_nobody_else_runs() {
    let held = || Reply::problem(409, "key_exists");
    let server = Server::start([ok(), ok(), held(), ok(), ok()]);
    let insic = Insic::of(&server);
    insic.run(&["lock", "report", "--", "sh", "-c", "echo done; exit 3"]).is(3, "done\n");
    insic
        .run(&["lock", "report", "--wait", "0s", "--", "echo", "never"])
        .is(1, "")
        .says("somebody else holds the lock");
    insic.run(&["lock", "report", "--", "/nonexistent"]).is(2, "").says("/nonexistent");
    let asked = server.requests();
    let value = |body: &str| body.split(r#""value":""#).nth(1).unwrap().split('"').next().unwrap().to_owned();
    assert_eq!(asked[1].line(), "DELETE /db/api/v1/vs");
    assert!(asked[1].body.contains(&format!(r#""if_value":"{}""#, value(&asked[0].body))), "its own lock alone");
    insic.run(&["lock", "report"]).is(2, "");
    insic.run(&["lock", "report", "--ttl", "5ms", "--", "true"]).is(2, "");
}

#[test]
fn a_command_under_a_lock_reads_the_terminal() {
    let server = Server::start([ok(), ok()]);
    let ran = Insic::of(&server).on_terminal("yes\n", "lock report -- sh -c 'read word </dev/tty; echo \"got $word\"'");
    assert!(ran.exit == 0 && ran.stdout.contains("got yes"), "{ran:?}");
}

/// Answers an import of one value: the requests for `max_value_size` and for existing keys, and then the batch.
fn import_target() -> Server {
    let bodies = [r#"[{"result":[]}]"#, r#"[{"result":0}]"#, r#"{"revision":1,"results":[{"revision":1}]}"#];
    Server::start(bodies.map(|body| Reply::json(200, body)))
}

#[test]
fn import_shortens_an_expiry_beyond_ten_years_and_says_so() {
    let server = import_target();
    let run = Insic::of(&server).pipe(br#"{"key":"a","value":"1","expires_at_ms":33177600000000}"#, &["import", "-"]);
    run.is(0, "1 keys imported\n").says("1 keys had more than ten years to live");
    assert!(server.requests()[2].body.contains(r#""ttl_ms":315360000000"#));
}

#[test]
fn import_sends_every_column_that_it_knows_and_fails_for_the_others() {
    let server = import_target();
    let insic = Insic::of(&server);
    insic.pipe(b"", &["import", "-"]).is(0, "0 keys imported\n");
    insic.pipe(b"key,value\na,\"1\nb,2\n", &["import", "-"]).is(2, "").says("line 2: a quotation mark is never closed");
    insic.pipe(b"key;value\r\ncaf\xe9;1\r\n", &["import", "-"]).is(2, "").says("line 2").says("WINDOWS-1252");
    assert!(server.requests().is_empty());
    let run = insic.pipe(b"key,value_base64,ttl_ms,owner\na,/wA=,600000,ada\n", &["import", "-"]);
    run.is(1, "1 keys imported; the import is incomplete: see the warnings\n")
        .says("warning: line 2: column `owner` was not imported");
    let sent = &server.requests()[2].body;
    assert!(sent.starts_with(r#"{"writes":[{"op":"set","key":"a","value_base64":"/wA=","ttl_ms":"#), "{sent}");
}
