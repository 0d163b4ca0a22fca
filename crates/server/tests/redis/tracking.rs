//! `CLIENT TRACKING`: which reads are tracked, and that a client is never left with a stale value in silence.

use serde_json::json;
use tempfile::tempdir;

use crate::{
    batches::start,
    client::{Redis, meanwhile},
    harness::{Server, cluster::Cluster, wait_for},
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
        ("", "GET a; GETEX b; MULTI; GET c; EXEC; EVAL_RO return(redis.call('GET','e')) 1 d", "a c e"),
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

/// The pushes that a client gets before the invalidation of the key `last`, which it reads now.
fn pushes(client: &mut Redis, writer: &mut Redis) -> Vec<String> {
    client.send(b"GET last\r\n");
    let mut pushes = Vec::from_iter(std::iter::from_fn(|| client.read().filter(|it| it.starts_with('['))));
    writer.ask(&["INCR", "last"]);
    pushes.extend(std::iter::from_fn(|| client.read().filter(|it| it != "[invalidate [last]]")));
    pushes
}

#[test]
fn a_script_tracks_what_it_has_read_and_noloop_hides_only_a_connections_own_writes() {
    let cluster = start();
    let (leader, key) = (cluster.leader(), cluster.create_key(0, "tenant").0);
    let mut writer = cluster.redis(leader, &key, 0);
    for node in [leader, cluster.others(leader)[0]] {
        let mut client = tracking(cluster.redis(node, &key, 0), "");
        client.eval("redis.call('SET', 'a', 1) return redis.call('GET', 'a')", &["1", "b"]);
        writer.ask(&["SET", "b", "1"]);
        assert_eq!(pushes(&mut client, &mut writer), [""; 0]);
        writer.ask(&["SET", "a", "2"]);
        assert_eq!(pushes(&mut client, &mut writer), ["[invalidate [a]]"]);
        client.eval("local old = redis.call('GET', 'a') redis.call('SET', 'a', 3) return old", &["0"]);
        assert_eq!(pushes(&mut client, &mut writer), ["[invalidate [a]]"]);

        let mut client = tracking(cluster.redis(node, &key, 0), " NOLOOP");
        client.pipeline(&["MGET a b h", "SET a 4", "HSET h f 1", "MULTI", "DEL b", "INCR a", "EXEC", "DEL h"]);
        assert_eq!(pushes(&mut client, &mut writer), [""; 0]);
        writer.ask(&["SET", "a", "5"]);
        assert_eq!(pushes(&mut client, &mut writer), ["[invalidate [a]]"]);
    }
}

/// The client's writes share the leader's queue with another's to the same key, and each of those must be announced.
#[test]
fn noloop_hides_no_write_that_commits_beside_its_own() {
    const WRITES: usize = 200;
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let [mut listener, mut client, mut writer] = [(); 3].map(|()| Redis::login(&server, &key));
    let id = listener.pipeline(&["CLIENT ID", "SUBSCRIBE __redis__:invalidate"]).remove(0);
    assert_eq!(client.pipeline(&[format!("CLIENT TRACKING ON REDIRECT {id} BCAST PREFIX h PREFIX z NOLOOP")]), ["OK"]);
    meanwhile(
        || drop(client.ask(&["HINCRBY", "h", "own", "1"])),
        || (0..WRITES).for_each(|_| drop(writer.ask(&["HINCRBY", "h", "other", "1"]))),
    );
    writer.pipeline(&["SET other 1", "SET z 1"]);
    let heard = Vec::from_iter(std::iter::from_fn(|| listener.read().filter(|it| !it.ends_with("[z]]"))));
    assert_eq!(heard.len(), WRITES);
    assert!(heard.iter().all(|it| it == "[message __redis__:invalidate [h]]"), "{heard:?}");
}

#[test]
fn a_redirect_stays_within_its_tenant_and_ends_with_a_flush() {
    let cluster = start();
    (0..2).for_each(|node| redirect_from(&cluster, node));
}

fn redirect_from(cluster: &Cluster, node: usize) {
    let [key, other] = ["tenant", "other"].map(|name| cluster.create_key(0, &format!("{name}{node}")).0);
    let [mut listener, mut client, mut writer] = [0, node, 2].map(|node| cluster.redis(node, &key, 0));
    let track = [format!("CLIENT TRACKING ON REDIRECT {}", listener.ask(&["CLIENT", "ID"]))];
    assert!(cluster.redis(node, &other, 0).pipeline(&track)[0].contains("does not exist"));
    assert_eq!(client.pipeline(&track), ["OK"]);
    listener.ask(&["SUBSCRIBE", "__redis__:invalidate"]);
    client.ask(&["MGET", "a", "b"]);
    writer.ask(&["SET", "a", "1"]);
    assert_eq!(listener.read().unwrap(), "[message __redis__:invalidate [a]]");
    drop(client);
    assert_eq!(listener.read().unwrap(), "[message __redis__:invalidate nil]");

    let mut client = tracking(cluster.redis(node, &key, 0), &track[0]["CLIENT TRACKING ON".len()..]);
    listener.ask(&[["UNSUBSCRIBE", "QUIT"][node]]);
    client.ask(&["GET", "a"]);
    writer.ask(&["SET", "a", "2"]);
    assert!(client.read().unwrap().starts_with("[tracking-redir-broken "));
    assert!(client.ask(&["CLIENT", "TRACKINGINFO"]).contains("broken_redirect"));
}

#[test]
fn blocking_reads_expiring_fields_and_each_flush_reach_an_alias_over_resp2() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    assert_eq!(crate::applications::set_limits(&server, &key, &json!({"databases": 3})).status, 200);
    let alias = grant(&server, &key, &json!({"read": ["web/"]}));
    let [mut listener, mut client, mut writer] = [&alias, &alias, &key].map(|key| Redis::login(&server, key));
    let id = listener.pipeline(&["CLIENT ID", "SUBSCRIBE __redis__:invalidate"]).remove(0);
    assert_eq!(client.pipeline(&[format!("CLIENT TRACKING ON REDIRECT {id}")]), ["OK"]);

    // A key that is invalidated during the wait is tracked again. Another key ends the wait, because that change may reach
    // the relay after the read, and then ends the tracking of its key.
    client.send(b"XREAD BLOCK 0 STREAMS web/x web/wakes 1 0\r\n");
    wait_for("the wait", || writer.ask(&["INFO", "clients"]).contains("blocked_clients:1").then_some(()));
    writer.pipeline(&["XADD web/x 1 f v"]);
    assert_eq!(listener.read().unwrap(), "[message __redis__:invalidate [web/x]]");
    writer.pipeline(&["XADD web/wakes 1 f v"]);
    assert!(client.read().unwrap().contains("1-0"));

    // Returns whether the listener has got a message before the invalidation of a key that is changed now.
    let mut has_heard = |client: &mut Redis, writer: &mut Redis, keys: &str| {
        client.ask(&["GET", "web/last"]);
        writer.ask(&["INCR", "web/last"]);
        let heard = Vec::from_iter(std::iter::from_fn(|| listener.read().filter(|it| !it.contains("web/last"))));
        heard.contains(&format!("[message __redis__:invalidate {keys}]"))
    };

    assert!(has_heard(&mut client, &mut writer, "[web/wakes]"));
    writer.pipeline(&["XADD web/x 2 f v"]);
    assert!(has_heard(&mut client, &mut writer, "[web/x]"));

    wait_for("a read before the deadline", || {
        writer.pipeline(&["HSET web/h stays 1", "HSETEX web/h PX 500 FIELDS 1 f 1"]);
        has_heard(&mut client, &mut writer, "");
        (client.ask(&["HLEN", "web/h"]) == "2").then_some(())
    });
    wait_for("the expiry", || has_heard(&mut client, &mut writer, "[web/h]").then_some(()));

    for flush in [&["FLUSHDB"][..], &["FLUSHALL"], &["MULTI", "FLUSHDB", "EXEC"], &["EVAL redis.call('FLUSHDB') 0"]] {
        writer.pipeline(flush);
        while listener.read().unwrap() != "[message __redis__:invalidate nil]" {}
        listener.send(b"PING\r\n");
        while !listener.read().unwrap().contains("pong") {}
    }
}

#[test]
fn an_alias_hears_nothing_of_keys_that_it_only_names() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut client = tracking(Redis::login(&server, &grant(&server, &key, &json!({"read": ["open"]}))), "");
    client.pipeline(&[
        "GET a",
        "EVAL_RO return 1 b",
        "MULTI",
        "EVAL return(redis.call('GET','open')) 2 c open",
        "EXEC",
    ]);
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

#[test]
fn a_resp3_connection_without_a_subscription_gets_redirected_invalidations_from_any_node() {
    let cluster = crate::batches::start();
    for node in [0, 1] {
        let [mut target, mut reader] = [0, node].map(|node| cluster.redis(node, &cluster.root_key, 0));
        target.ask(&["HELLO", "3"]);
        let redirect = ["CLIENT", "TRACKING", "ON", "REDIRECT", &target.ask(&["CLIENT", "ID"])];
        wait_for("the redirect", || (reader.ask(&redirect) == "OK").then_some(()));
        // Neither the end of a subscription nor muting keeps invalidations away.
        target.pipeline(&["SUBSCRIBE news", "UNSUBSCRIBE"]);
        target.send(b"CLIENT REPLY OFF\r\n");
        reader.pipeline(&["GET price", "SET price 1"]);
        assert_eq!(target.read().unwrap(), "[invalidate [price]]");
    }
}
