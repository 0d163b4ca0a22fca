//! The mistakes of new users, and the hints that they get.

use crate::binary::Insic;
use crate::scripted::{Reply, Server, nowhere};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_mistake_is_answered_with_the_next_step() {
    for (line, hint) in [
        ("put k v", "did you mean `insic set`?"),
        ("SET k v", "did you mean `insic set`?"),
        ("--profile cache rm k", "did you mean `insic delete`?"),
        ("list", "did you mean `insic ls`?"),
        ("incr k", "did you mean `insic bump`?"),
        ("status", "`insic cluster status`"),
        ("help", "`insic --help`"),
        ("cache put k v", "did you mean `insic cache set`?"),
        ("cache bump k", "only the Value Store has counters"),
        ("keys rm shop", "did you mean `insic keys delete`?"),
        ("keys ls", "did you mean `insic keys list`?"),
        ("keys user/*", "`insic ls PREFIX`"),
        ("alias add", "did you mean `insic alias create`?"),
        ("cluster rm 1", "did you mean `insic cluster remove`?"),
        ("gett k", "'get'"),
        ("set greeting hello world", "insic set greeting 'hello world'"),
        ("cache setnx greeting hello world", "insic cache setnx greeting 'hello world'"),
        ("set k v EX 10", "--ttl 90s"),
        ("get a b", "`mget`"),
        ("keys create my shop", "`insic keys create` takes only NAME. Quote"),
        ("lock report echo done", "put `--` before the command"),
        ("set k v --tll 5m", "'--ttl'"),
        ("set k --tll 5m", "Did you mean `--ttl`?"),
        ("get --stal k", "Did you mean `--stale`?"),
    ] {
        Insic::bare().run(&words(line)).is(2, "").says(hint);
    }
}

#[test]
fn a_mistake_is_reported_whole_in_json() {
    let error = |line| {
        let ran = Insic::bare().run(&words(line));
        serde_json::from_str::<serde_json::Value>(&ran.is(2, "").stderr).unwrap()["error"].take()
    };
    assert_eq!(error("--json put k v")["hint"], "did you mean `insic set`?");
    assert_eq!(error("--json get")["message"], "the following required arguments were not provided: <KEY>");
}

#[test]
fn a_mistyped_option_is_not_taken_as_data() {
    let server = Server::start([]);
    for (line, hint) in [
        ("set k --tll", "`--tll` is not an option here. Did you mean `--ttl`? If it is the argument VALUE, put `--`"),
        ("export --typo", "`insic export --help`"),
        ("cache export -l", "If it is the argument PREFIX"),
        ("export --jsno", "Did you mean `--json`?"),
        ("mget a --json", "Put options before the arguments."),
        ("--json set k --kye=insi_secret", r#""hint":"`--kye` is not an option"#),
    ] {
        let ran = Insic::of(&server).run(&words(line));
        assert!(ran.says(hint).exit == 2 && !ran.stderr.contains("secret"), "{line}: {ran:?}");
    }
    assert!(server.requests().is_empty());
}

#[test]
fn data_that_is_escaped_or_unlike_an_option_is_accepted() {
    for line in
        ["set k -- --tll", "set -- --k -v", "set k -5", "set k -1.5e3", "set k -----BEGIN", "set k v --if-value -x"]
    {
        let server = Server::start([Reply::json(200, "{}")]);
        assert_eq!(Insic::of(&server).run(&words(line)).is(0, "").stderr, "", "{line}");
    }
}

#[test]
fn a_hint_names_the_url_that_failed() {
    let insic = Insic::bare().with("INSIDB_API_KEY", "insi_env");
    insic.run(&["cluster", "status"]).is(2, "").says("hint: pass --admin-url");
    let insic = insic.with("INSIDB_URL", nowhere()).with("INSIDB_ADMIN_URL", nowhere());
    insic.run(&["limits", "show"]).is(4, "").says("Check --url, or INSIDB_URL");
    insic.run(&["limits", "show", "shop"]).is(4, "").says("Check --admin-url, or INSIDB_ADMIN_URL");

    let server = Server::start(vec![Reply::problem(404, "route_not_found"); 2]);
    Insic::of(&server).run(&["get", "k"]).is(2, "").says("hint: --url or INSIDB_URL");
    Insic::of(&server).run(&["keys", "list"]).is(2, "").says("hint: --admin-url or INSIDB_ADMIN_URL");
}
