//! Tests that a client which follows an error's advice is served, and never loses a `WATCH` by doing so.

use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, cluster::Cluster, wait_for},
};

const SKIPPED: &str = "-MASTERDOWN an earlier command";

#[test]
fn without_a_leader_only_the_rest_of_the_pipeline_is_skipped_and_a_watch_aborts() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let [mut redis, mut watcher] = [(); 2].map(|()| Redis::login_at(cluster.nodes[0].resp, &key));
    wait_for("WATCH", || (watcher.ask(&["WATCH", "balance"]) == "OK").then_some(()));
    cluster.kill(1);
    cluster.kill(2);
    let replies = wait_for("the loss of the leader", || {
        let replies = redis.pipeline(&["GET k", "PING", "DEL a b", "MULTI", "SET k v", "EXEC"]);
        replies[0].starts_with("-MASTERDOWN").then_some(replies)
    });
    assert_eq!(replies[1], "PONG");
    assert!(replies[2].starts_with(SKIPPED) && replies[5].starts_with(SKIPPED), "{replies:?}");
    // These commands directly follow an error, but must not be skipped. A former leader may still append the write.
    for command in [&["SET", "k", "v"][..], &["GET", "k"]] {
        let reply = redis.ask(command);
        assert!(reply.starts_with('-') && !reply.starts_with(SKIPPED), "{reply}");
    }
    let aborted = watcher.pipeline(&["MULTI", "SET balance 90", "EXEC", "GET balance"]);
    assert!(aborted[2].starts_with("-EXECABORT") && aborted[2].contains("MASTERDOWN"), "{aborted:?}");
    assert!(aborted[3].starts_with(SKIPPED), "{aborted:?}");
    assert!(redis.ask(&["INFO"]).contains("loading:0"));
}

#[test]
fn the_rate_limit_aborts_a_transaction_with_a_watch() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_NEW_KEY_RATE_PER_SECOND", "1")]);
    let mut redis = Redis::login(&server, &server.create_key_with_id("tenant").0);
    let refused = wait_for("a refused EXEC", || {
        let mut replies = redis.pipeline(&["WATCH k", "MULTI", "SET k v", "EXEC"]);
        (replies[0] == "OK" && replies[3].contains("rate limit")).then(|| replies.remove(3))
    });
    assert!(refused.starts_with("-EXECABORT") && refused.ends_with("start again with WATCH"), "{refused}");
}

#[test]
fn every_help_that_an_error_advises_exists() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    let mut advised = 0;
    for command in redis.ask(&["COMMAND", "LIST"]).trim_matches(['[', ']']).split(' ').filter(|name| *name != "quit") {
        if redis.ask(&[command, "nothing"]).ends_with("HELP.") {
            let help = redis.ask(&[command, "HELP"]);
            assert!(help.starts_with('[') && help.contains(" HELP"), "{command}: {help}");
            advised += 1;
        }
    }
    assert_eq!(advised, 11);
    // valkey-cli sends the first before --bigkeys.
    assert_eq!(redis.pipeline(&["READONLY", "READWRITE"]), ["OK", "OK"]);
}

#[test]
fn a_value_that_is_too_large_names_the_bound() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    for bytes in [4 << 20, 33 << 20] {
        let refused = redis.ask(&["SET", "k", &"v".repeat(bytes)]);
        assert!(refused.contains("a value may have 1048576 bytes"), "{refused}");
    }
}

#[test]
fn a_script_that_waits_for_a_killed_leader_is_not_told_of_an_overload() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let leader = cluster.leader();
    let mut redis = Redis::login_at(cluster.nodes[(leader + 1) % 3].resp, &key);
    let script = ["EVAL", "return redis.call('INCR', 'n')", "0"];
    wait_for("a script to run", || (!redis.ask(&script).starts_with('-')).then_some(()));
    // Without a second survivor no election can end the wait.
    cluster.kill(leader);
    cluster.kill((leader + 2) % 3);
    let mut replies = std::iter::repeat_with(|| redis.ask(&script));
    let refusal = replies.find(|reply| !reply.starts_with("-ERR outcome unknown")).unwrap();
    assert!(refusal.starts_with("-MASTERDOWN"), "{refusal}");
}
