//! keys, limits, alias.

use crate::binary::Insic;
use crate::scripted::{Reply, Server};

const UUID: &str = "01234567-89ab-cdef-0123-456789abcdef";

const LIMITS: &str = r#"{"usage":{"bytes_on_disk":1024,"bytes_in_memory":7},"max_limits":{"bytes_on_disk":1073741824,"bytes_in_memory":262144000,"rate_per_second_data_limit":25}}"#;

fn entity(name: &str, limits: &str) -> String {
    format!(
        r#"{{"key_name":"{name}","key_uuid":"{UUID}","data_scope_uuid":"s","aliases":["a1","a2"],"expires_at":null,"usage":{limits}}}"#
    )
}

#[test]
fn keys_are_made_and_shown_once() {
    let created = format!(r#"{{"key_name":"n","key":"insi_new","key_uuid":"{UUID}"}}"#);
    let [server, other] = [(); 2].map(|()| Server::start([Reply::json(200, &created)]));
    Insic::of(&server)
        .run(&["keys", "create", "n", "--expires-at", "2030-01-01T00:00:00Z"])
        .is(0, &format!("name  n\nuuid  {UUID}\nkey   insi_new\n"))
        .says("shown this once");
    Insic::of(&other).run(&["--json", "keys", "create", "n"]).is(0, &format!("{created}\n"));
    assert_eq!(server.requests()[0].body, r#"{"key_name":"n","expires_at":"2030-01-01T00:00:00Z"}"#);
}

#[test]
fn a_key_that_is_created_expired_gets_a_warning() {
    let created = format!(r#"{{"key_name":"n","key":"insi_new","key_uuid":"{UUID}"}}"#);
    for (time, warns) in
        [("2020-01-01T00:00:00+01:00", true), ("2999-01-01T00:00:00Z", false), ("9999-12-31T23:59:59Z", false)]
    {
        let server = Server::start([Reply::json(200, &created)]);
        let run = Insic::of(&server).run(&["keys", "create", "n", "--expires-at", time]);
        assert_eq!((run.exit, run.stderr.contains(&format!("`insic keys expiry {UUID} TIME`"))), (0, warns), "{time}");
    }
}

/// The replies to `keys delete`: to the lookup, and to the deletion.
fn deletion() -> [Reply; 2] {
    let found = format!(r#"{{"entity":{}}}"#, entity("a shop", LIMITS));
    [Reply::json(200, &found), Reply::json(200, r#"{"success":"true"}"#)]
}

#[test]
fn a_key_is_deleted_by_uuid_name_or_secret() {
    let by_uuid = format!(r#"{{"key_uuid":"{UUID}"}}"#);
    for (argument, lookup) in [
        (UUID, by_uuid.as_str()),
        ("insi_text", r#"{"key":"insi_text"}"#),
        ("-", r#"{"key":"insi_piped"}"#),
        ("a shop", r#"{"key_uuid":"a shop"}"#),
    ] {
        let server = Server::start(deletion());
        Insic::of(&server).pipe(b"insi_piped\n", &["keys", "delete", argument]).is(0, "").says(&format!(
            "deleted API key `a shop` ({UUID}) with 2 aliases, 1.00 KiB in the Value Store and 7 B in the Cache\n"
        ));
        let bodies: Vec<_> = server.requests().into_iter().map(|request| request.body).collect();
        assert_eq!(bodies, [lookup, &by_uuid]);
    }
    let server = Server::start(deletion().into_iter().chain(vec![Reply::problem(404, "api_key_not_found"); 2]));
    let printed = Insic::of(&server).run(&["--json", "keys", "delete", UUID]).stdout;
    let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert!(printed["status"] == "ok" && printed["deleted"]["key_name"] == "a shop", "{printed}");
    Insic::of(&server).run(&["keys", "delete", UUID]).is(1, "").says("detail of api_key_not_found");
}

#[test]
fn a_script_deletes_a_key_even_if_the_lookup_fails() {
    let [_, deleted] = deletion();
    let server = Server::start([Reply::problem(500, "internal"), deleted]);
    Insic::of(&server).run(&["keys", "delete", "shop"]).is(0, "").says("deleted the API key");
    assert_eq!(server.requests()[1].body, r#"{"key_uuid":"shop"}"#);
}

#[test]
fn deleting_a_key_is_confirmed_on_a_terminal() {
    for (line, typed, asks, deletes) in [
        ("keys delete shop", "yes\n", true, true),
        ("keys delete shop", "\n", true, false),
        ("keys delete shop --yes", "", false, true),
        ("keys delete -y shop", "", false, true),
        ("--json keys delete shop", "no\n", false, true),
    ] {
        let server = Server::start(deletion());
        let run = Insic::of(&server).on_terminal(typed, line);
        assert_eq!(run.stdout.contains("Delete API key `a shop`"), asks, "{line}: {run:?}");
        assert_eq!((run.exit, server.requests().len()), if deletes { (0, 2) } else { (1, 1) }, "{line}: {run:?}");
    }
}

/// Each script has the terminal as its standard input. A question would get the answer `no`.
#[test]
fn only_a_typed_command_asks_for_confirmation() {
    const DELETE: &str = r#""$INSIC" keys delete shop"#;
    for (shell, line, script, asks) in [
        ("sh", DELETE, String::new(), true),
        ("bash --norc", &format!("NAME=value {DELETE}"), String::new(), true),
        ("bash --norc", "bash script", DELETE.to_owned(), false),
        ("bash --norc", "sh script", DELETE.to_owned(), false),
        ("sh", "sh script", DELETE.to_owned(), false),
        ("bash --norc", "bash script", format!("exec {DELETE}"), false),
        ("bash --norc", "sh script", format!("exec {DELETE}"), false),
        ("bash --norc", "bash script", format!("set -m; trap : TERM; {DELETE}; exit"), false),
        ("bash --norc", "sh script", format!("set -m; {DELETE}; exit"), false),
        ("bash --norc", &format!("{DELETE} </dev/null"), String::new(), false),
    ] {
        let server = Server::start(deletion());
        let insic = Insic::of(&server);
        std::fs::write(insic.home.path().join("script"), &script).unwrap();
        let run = insic.at_prompt(shell, line, "no\n");
        let found = (run.stdout.contains("Type yes"), run.exit, server.requests().len());
        assert_eq!(found, if asks { (true, 1, 1) } else { (false, 0, 2) }, "{shell}: {line}: {script}: {run:?}");
    }
}

#[test]
fn a_shown_key_has_the_state_of_its_move() {
    for state in ["leaving", "frozen", "moved", "arriving"] {
        let entity = entity("shop", &format!(r#"{LIMITS},"move_state":"{state}""#));
        let server = Server::start(vec![Reply::json(200, &format!(r#"{{"entity":{entity}}}"#)); 3]);
        let insic = Insic::of(&server);
        insic.run(&["--json", "keys", "show", "shop"]).is(0, &format!("{entity}\n"));
        for arguments in [&["keys", "show", "--alias", "a1"][..], &["keys", "show", "shop"]] {
            let run = insic.run(arguments);
            assert!(run.stdout.lines().any(|line| line.starts_with("move ") && line.contains(state)), "{run:?}");
            // This server has no statistics.
            let warns = run.stderr.contains("cannot count its relayed");
            assert_eq!((run.exit, warns), (0, state == "moved" && arguments.len() == 3), "{run:?}");
        }
    }
}

#[test]
fn keys_are_listed() {
    let root = r#"{"usage":{"bytes_on_disk":0,"bytes_in_memory":0},"max_limits":{}}"#;
    let page = format!(r#"{{"entities":[{},{}]}}"#, entity("a name", LIMITS), entity("root", root));
    let server =
        Server::start([Reply::json(200, &page), Reply::json(200, &page), Reply::json(200, r#"{"entities":[]}"#)]);
    let insic = Insic::of(&server);
    insic.run(&["keys", "list"]).is(
        0,
        &format!(
            "NAME    UUID                                  DISK           MEMORY         RATE/S    EXPIRES\n\
             a name  {UUID}  1024 of 1GiB   7 of 250MiB    25        never\n\
             root    {UUID}  0 of no limit  0 of no limit  no limit  never\n"
        ),
    );
    let json: serde_json::Value = serde_json::from_str(&insic.run(&["--json", "keys", "list"]).stdout).unwrap();
    assert_eq!((json[0]["key_name"].as_str(), json.as_array().unwrap().len()), (Some("a name"), 2));
    insic.run(&["--json", "keys", "list"]).is(0, "[]\n");
    assert_eq!(server.requests()[0].body, r#"{"offset":0,"limit":1000}"#);
}

#[test]
fn a_name_forges_no_row_and_does_not_act_on_the_terminal() {
    let hostile = entity(r"a\nroot\u001b[1A", LIMITS);
    let server = Server::start([
        Reply::json(200, &format!(r#"{{"entities":[{hostile}]}}"#)),
        Reply::json(200, &format!(r#"{{"entity":{hostile}}}"#)),
        Reply::json(200, &format!(r#"{{"key_name":"a\nkey   insi_forged","key":"insi_new","key_uuid":"{UUID}"}}"#)),
    ]);
    let insic = Insic::of(&server);
    let list = insic.run(&["keys", "list"]);
    assert_eq!(list.stdout.lines().nth(1).unwrap().split("  ").next(), Some(r"a\nroot\u{1b}[1A"));
    assert_eq!(list.stdout.lines().count(), 2);
    let show = insic.run(&["keys", "show", UUID]);
    assert_eq!(show.stdout.lines().next(), Some(r"name     a\nroot\u{1b}[1A"));
    let created = format!("name  a\\nkey   insi_forged\nuuid  {UUID}\nkey   insi_new\n");
    insic.run(&["keys", "create", "a\nkey   insi_forged"]).is(0, &created);
}

#[test]
fn one_key_is_shown() {
    let one = format!(r#"{{"entity":{}}}"#, entity("n", LIMITS));
    let server = Server::start(vec![Reply::json(200, &one); 3]);
    let insic = Insic::of(&server);
    insic.run(&["keys", "show", UUID]).is(
        0,
        &format!(
            "name     n\nuuid     {UUID}\nscope    s\naliases  a1, a2\nexpires  never\n\
             disk     1024 of 1GiB\nmemory   7 of 250MiB\nrate/s   25\n"
        ),
    );
    insic.run(&["--json", "keys", "show", "--alias", "a1"]).is(0, &format!("{}\n", entity("n", LIMITS)));
    insic.run(&["keys", "show"]).is(2, "");
    insic.run(&["keys", "show", UUID, "--alias", "a1"]).is(2, "");
    assert_eq!(
        server.lines(),
        ["POST /db/api/v1/admin/insight/entity", "POST /db/api/v1/admin/insight/entity_by_alias"]
    );
}

#[test]
fn limits_are_shown_and_set() {
    let server = Server::start([
        Reply::json(200, LIMITS),
        Reply::json(200, LIMITS),
        Reply::json(200, "{}"),
        Reply::json(200, "{}"),
    ]);
    let insic = Insic::of(&server);
    insic.run(&["limits", "show"]).is(
        0,
        "        USED  LIMIT\n\
         disk    1024  1GiB\n\
         memory  7     250MiB\n\
         rate/s  -     25\n",
    );
    insic.run(&["limits", "show", UUID, "--json"]).is(0, &format!("{LIMITS}\n"));
    insic.run(&["limits", "set", UUID, "--bytes-on-disk", "10MB", "--rate-per-second", "0"]).is(0, "");
    insic.run(&["--json", "limits", "set", "insi_k", "--bytes-in-memory", "5"]).is(0, "{\"status\":\"ok\"}\n");
    insic.run(&["limits", "set", UUID]).is(2, "");
    insic.run(&["limits", "set", UUID, "--bytes-on-disk", "1.5GiB"]).is(2, "").says("a whole number of bytes");
    let asked: Vec<_> = server.requests().into_iter().map(|request| (request.line(), request.body)).collect();
    let disk =
        format!(r#"{{"key_uuid":"{UUID}","limits":{{"bytes_on_disk":10000000,"rate_per_second_data_limit":0}}}}"#);
    let expected = [
        ("GET /db/api/v1/limits", ""),
        ("POST /db/api/v1/admin/limits/get", &format!(r#"{{"key_uuid":"{UUID}"}}"#)),
        ("POST /db/api/v1/admin/limits/set", &disk),
        ("POST /db/api/v1/admin/limits/set", r#"{"api_key":"insi_k","limits":{"bytes_in_memory":5}}"#),
    ];
    assert_eq!(asked, expected.map(|(line, body)| (line.to_owned(), body.to_owned())));
}

#[test]
fn patience_is_set_and_shown() {
    let patient = LIMITS.replace(":25}", r#":25,"patience_ms":5000}"#);
    let shown = format!(r#"{{"entity":{}}}"#, entity("shop", &patient));
    let replies = ["{}", &patient, &shown, "{}"];
    let server = Server::start(replies.map(|body| Reply::json(200, body)));
    let insic = Insic::of(&server);
    insic.run(&["limits", "set", "shop", "--patience", "5s"]).is(0, "");
    assert_eq!(server.requests()[0].body, r#"{"key_uuid":"shop","limits":{"patience_ms":5000}}"#);
    assert!(insic.run(&["limits", "show", "shop"]).stdout.ends_with("patience  -     5s\n"));
    assert!(insic.run(&["keys", "show", "shop"]).stdout.ends_with("patience 5s\n"));
    insic.run(&["limits", "set", "shop", "--patience", "0s"]).is(0, "");
    insic.run(&["limits", "set", "shop", "--patience", "5"]).is(2, "").says("up to 30s with its unit");
}

#[test]
fn aliases() {
    let server = Server::start([
        Reply::json(200, r#"{"alias":"insi_a"}"#),
        Reply::json(200, r#"{"aliases":["a1","a2"]}"#),
        Reply::json(200, r#"{"aliases":["a1","a2"]}"#),
        Reply::json(200, r#"{"status":"ok"}"#),
        Reply::problem(400, "too_many_aliases"),
    ]);
    let insic = Insic::of(&server);
    insic.run(&["alias", "create"]).is(0, "insi_a\n").says("shown this once");
    insic.run(&["alias", "list"]).is(0, "a1\na2\n");
    insic.run(&["alias", "list", "--json"]).is(0, "{\"aliases\":[\"a1\",\"a2\"]}\n");
    insic.run(&["alias", "delete", "a1"]).is(0, "");
    insic.run(&["alias", "create"]).is(3, "").says("insic alias delete");
    assert_eq!(server.requests()[3].body, r#"{"alias":"a1"}"#);
}

#[test]
fn an_alias_is_given_a_name() {
    let granted = Reply::json(200, r#"{"alias":"insi_a","alias_uuid":"a1"}"#);
    let all = r#"{"read":[],"write":[""]}"#;
    let aliases =
        format!(r#"[{{"alias_uuid":"a1","name":"worker","rights":{all}}},{{"alias_uuid":"a2","rights":{all}}}]"#);
    let rights = Reply::json(200, &format!(r#"{{"rights":{all},"aliases":{aliases}}}"#));
    let ids = Reply::json(200, r#"{"aliases":["a1","a2"]}"#);
    let server = Server::start([granted.clone(), granted, ids, rights.clone(), rights]);
    let insic = Insic::of(&server);
    insic.run(&["alias", "create", "worker"]).is(0, "insi_a\n");
    insic.run(&["alias", "create", "reader", "--read", "config/"]).is(0, "insi_a\n");
    assert_eq!(server.requests()[0].body, r#"{"name":"worker","read":[],"write":[""]}"#);
    assert_eq!(server.requests()[1].body, r#"{"name":"reader","read":["config/"],"write":[]}"#);
    insic.on_terminal("", "alias list").is(0, "a1  worker\r\na2\r\n");
    assert!(insic.run(&["alias", "rights"]).stdout.contains("\na1  worker  "));
}

#[test]
fn the_expiry_of_a_key_is_set_and_removed() {
    let server = Server::start(vec![Reply::json(200, ""); 2]);
    let insic = Insic::of(&server);
    insic.run(&["keys", "expiry", "shop", "2030-01-01T00:00:00Z"]).is(0, "");
    insic.run(&["keys", "expiry", "shop", "never"]).is(0, "");
    insic.run(&["keys", "expiry", "shop"]).is(2, "");
    assert_eq!(server.lines(), ["POST /db/api/v1/admin/api/expiry"; 2]);
    let bodies: Vec<_> = server.requests().into_iter().map(|request| request.body).collect();
    assert_eq!(
        bodies,
        [r#"{"key_uuid":"shop","expires_at":"2030-01-01T00:00:00Z"}"#, r#"{"key_uuid":"shop","expires_at":null}"#]
    );
}

/// A second rotation would end the secret in use.
#[test]
fn a_rotation_is_retried_with_its_idempotency_key() {
    let rotated = Reply::json(200, r#"{"key":"insi_new","key_uuid":"u","former_expires_at":null,"aliases":[]}"#);
    let keys = |server: &Server| -> Vec<_> {
        server.requests().iter().map(|request| request.header("idempotency-key").map(str::to_owned)).collect()
    };
    let server = Server::start([Reply::HangUp, rotated.clone(), rotated]);
    Insic::of(&server).run(&["keys", "rotate", "shop"]).is(0, "insi_new\n");
    Insic::of(&server).run(&["keys", "rotate", "shop", "--idempotency-key", "mine"]).is(0, "insi_new\n");
    let sent = keys(&server);
    assert!(sent[0].is_some() && sent[0] == sent[1] && sent[2].as_deref() == Some("mine"), "{sent:?}");
}
