//! `CLIENT TRACKING`: which reads are tracked, and that a client is never left with a stale value in silence.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    batches::start,
    client::{Redis, meanwhile},
    harness::{Server, wait_for},
    rights::grant,
};

fn tracking(mut redis: Redis, mode: &str) -> Redis {
    redis.ask(&["HELLO", "3"]);
    wait_for("tracking", || (redis.pipeline(&[format!("CLIENT TRACKING ON{mode}")]) == ["OK"]).then_some(()));
    redis
}

#[test]
fn the_mode_decides_which_reads_are_invalidated_once() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, other) = (server.create_key("tenant"), server.create_key("other"));
    let mut writer = Redis::login(&server, &key);
    assert!(writer.pipeline(&["CLIENT TRACKING ON"])[0].contains("RESP3"));
    for (mode, reads, invalidated) in [
        ("", "GET a; GETEX b; MULTI; GET c; EXEC; EVAL_RO return 1 e", "a c e"),
        (" OPTIN", "GET a; CLIENT CACHING YES; MULTI; GET b; GET c; EXEC; GET d; CLIENT CACHING YES; GET e", "b c e"),
        (" OPTOUT", "GET a; CLIENT CACHING NO; MULTI; GET b; GET c; EXEC; MGET d e", "a d e"),
    ] {
        let mut client = tracking(Redis::login(&server, &key), mode);
        assert!(client.pipeline(&Vec::from_iter(reads.split("; "))).iter().all(|reply| !reply.starts_with('-')));
        Redis::login(&server, &other).pipeline(&["SET e 1"]);
        writer.pipeline(&["a", "a", "b", "c", "d", "e"].map(|key| format!("SET {key} 1")));
        invalidated
            .split(' ')
            .for_each(|key| assert_eq!(client.read().unwrap(), format!("[invalidate [{key}]]"), "{mode}"));
        assert!(client.ask(&["HELLO", "2"]).contains("RESP3"));
    }
    let mut client = tracking(Redis::login(&server, &key), "");
    assert_eq!(client.pipeline(&["GET a", "FLUSHDB"]), ["1", "OK"]);
    assert_eq!(client.read().unwrap(), "[invalidate nil]");
}

#[test]
fn an_alias_hears_nothing_of_keys_that_it_only_names() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut client = tracking(Redis::login(&server, &grant(&server, &key, &json!({"read": ["open"]}))), "");
    client.pipeline(&["GET a", "EVAL_RO return 1 b", "MULTI", "EVAL return 2 c open", "EXEC"]);
    Redis::login(&server, &key).pipeline(&["SET a 1", "SET b 1", "SET c 1", "SET open 1"]);
    assert_eq!(client.read().unwrap(), "[invalidate [open]]");
}

#[test]
fn a_client_that_tracks_more_than_its_share_gets_a_flush() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = tracking(Redis::login(&server, &server.create_key("tenant")), "");
    assert!((0..40).any(|n| client.ask(&["GET", &"k".repeat(1_000_000 + n)]) == "[invalidate nil]"));
}

/// Costly patterns slow the tenant's relay, until it falls behind the history of changes.
#[test]
fn a_client_gets_a_flush_after_a_gap_and_goes_on_tracking() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let [mut writer, mut subscriber, client] = [(); 3].map(|()| Redis::login(&server, &key));
    let mut client = tracking(client, "");
    subscriber.pipeline(&Vec::from_iter((0..100).map(|n| format!("PSUBSCRIBE __keyspace@1__:*0x{n}"))));
    writer.ask(&["SELECT", "1"]);
    let command = format!("MSET{}", String::from_iter((0..500).map(|n| format!(" {n:05000} 1"))));
    wait_for("a flush", || {
        writer.pipeline(&[&command]);
        (client.ask(&["PING"]) == "[invalidate nil]").then_some(())
    });
    assert_eq!(client.read().unwrap(), "PONG");
    client.ask(&["GET", "a"]);
    writer.ask(&["SET", "a", "1"]);
    assert_eq!(client.read().unwrap(), "[invalidate [a]]");
}

/// The client reads again only when it is told to, so one lost or early invalidation would make it wait for ever.
#[test]
fn a_followers_client_hears_of_each_change_after_its_read_until_the_majority_is_lost() {
    let mut cluster = start();
    let (leader, key) = (cluster.leader(), cluster.create_key(0, "tenant").0);
    let (follower, login) = (cluster.others(leader)[0], |node: usize| Redis::login_at(cluster.nodes[node].resp, &key));
    let (mut writer, mut client) = (login(leader), tracking(login(follower), ""));
    meanwhile(
        || drop(writer.ask(&["INCR", "n"])),
        || {
            for reads in [&["GET n"][..], &["INCR own", "GET n"], &["MULTI", "GET n", "EXEC"]].repeat(50) {
                let replies = client.pipeline(reads);
                assert!(replies.iter().all(|reply| !reply.contains("invalidate")), "{replies:?}");
                assert_eq!(client.read().unwrap(), "[invalidate [n]]");
            }
        },
    );
    cluster.others(follower).into_iter().for_each(|other| cluster.kill(other));
    assert_eq!(client.read(), None);
}
