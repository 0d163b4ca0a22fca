//! Publish and subscribe on one node: tenants, rights, bounds and keyspace notifications. `transcripts/pubsub.txt`
//! compares the replies with those of Redis.

mod cluster;

use std::io::{ErrorKind, Read};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    batches::{ask, undisturbed},
    client::Redis,
    harness::{Server, wait_for},
    rights::grant,
};

/// Sends a command, and repeats it if a pause of the machine has made it miss its deadline.
fn insist(redis: &mut Redis, command: &str) -> String {
    undisturbed(|| ask(redis, &[command])).remove(0)
}

/// Sends a `SUBSCRIBE` or `PSUBSCRIBE` with one name.
fn subscribed(mut redis: Redis, command: &str) -> Redis {
    let said = insist(&mut redis, command);
    assert!(said.starts_with(&format!("[{command} ")), "{said}");
    redis
}

/// Ends all subscriptions of the subscriber, and returns the messages that it had not read.
fn rest(mut subscriber: Redis) -> Vec<String> {
    subscriber.send(b"unsubscribe\r\npunsubscribe\r\nping\r\n");
    let replies = std::iter::repeat_with(|| subscriber.read().unwrap()).take_while(|reply| reply != "PONG");
    replies.filter(|reply| reply.starts_with("[message") || reply.starts_with("[pmessage")).collect()
}

/// Reads until the server has closed the connection, and returns the number of bytes.
fn bytes_until_closed(mut subscriber: Redis) -> usize {
    let mut bytes = Vec::new();
    let ended = subscriber.stream.read_to_end(&mut bytes);
    assert!(ended.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::ConnectionReset), "{ended:?}");
    bytes.len()
}

#[test]
fn channels_belong_to_a_scope_whatever_the_database() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let [owner, stranger] = ["owner", "stranger"].map(|name| server.create_key(name));
    let alias = grant(&server, &owner, &json!({"read": [""]}));
    let [own, foreign] = [&alias, &stranger].map(|key| subscribed(Redis::login(&server, key), "subscribe news"));
    let everything = subscribed(Redis::login(&server, &stranger), "psubscribe *");
    let mut publisher = Redis::login(&server, &owner);
    let said = publisher.pipeline(&["publish news 0", "select 1", "publish news 1", "set k v", "pubsub numsub news"]);
    assert_eq!(said, ["1", "OK", "1", "OK", "[news 1]"]);
    assert_eq!(rest(own), ["[message news 0]", "[message news 1]"]);
    assert_eq!([rest(foreign), rest(everything)].concat(), [""; 0]);

    let mut redis = Redis::login(&server, &owner);
    redis.pipeline(&["hello 3", "subscribe a", "psubscribe b*", "psubscribe c*"]);
    assert!(redis.ask(&["client", "info"]).contains("flags=P db=0 sub=1 psub=2 "));
    assert!(redis.ask(&["auth", &stranger]).contains("unsubscribe first"));
}

#[test]
fn rights_cover_channels_and_the_keys_that_notifications_name() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    let alias = grant(&server, &owner, &json!({"read": ["config/"]}));
    let login = || Redis::login(&server, &alias);
    let mut redis = login();
    let refused = "subscribe secret, subscribe config/a secret, psubscribe *, psubscribe config*, pubsub channels, \
        pubsub channels c*, pubsub numsub config/a secret, pubsub numpat, publish config/a 1";
    for command in refused.split(", ") {
        assert!(insist(&mut redis, command).starts_with("-NOPERM"), "{command}");
    }
    let subscribers = ["psubscribe config/*", "psubscribe __key*", "subscribe __keyevent@0__:set"];
    let [configs, notifications, sets] = subscribers.map(|command| subscribed(login(), command));
    assert_eq!(redis.pipeline(&["pubsub channels config/*", "pubsub numsub config/a"]), ["[]", "[config/a 0]"]);
    let writes = ["publish __keys 1", "publish config/a 2", "set secret 3", "set config/b 4"];
    assert_eq!(Redis::login(&server, &owner).pipeline(&writes), ["1", "1", "OK", "OK"]);
    assert_eq!(rest(configs), ["[pmessage config/* config/a 2]"]);
    assert_eq!(
        rest(notifications),
        ["[pmessage __key* __keyspace@0__:config/b set]", "[pmessage __key* __keyevent@0__:set config/b]"]
    );
    assert_eq!(rest(sets), ["[message __keyevent@0__:set config/b]"]);
}

#[test]
fn a_subscriber_is_disconnected_when_its_right_or_its_api_key_ends() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    let [mut kept, lost] =
        ["subscribe a", "subscribe b"].map(|command| subscribed(Redis::login(&server, &owner), command));
    let rights = json!({"key_uuid": "owner", "rights": {"write": ["a"]}});
    assert_eq!(server.admin("POST", "/admin/rights/set", &rights.to_string()).status, 200);
    assert_eq!(bytes_until_closed(lost), 0);
    assert_eq!(Redis::login(&server, &owner).ask(&["publish", "a", "1"]), "1");
    assert_eq!(kept.read().unwrap(), "[message a 1]");
    assert_eq!(server.admin("POST", "/admin/api/delete", r#"{"key_uuid":"owner"}"#).status, 200);
    assert_eq!(bytes_until_closed(kept), 0);
}

#[test]
fn a_scope_that_is_over_its_quotas_can_publish() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut redis = Redis::login(&server, &key);
    assert_eq!(redis.pipeline(&["set key value", "select 1", "set key value", "select 0"]), ["OK"; 4]);
    let limits = json!({"key_uuid": "tenant", "limits": {"bytes_in_memory": 1, "bytes_on_disk": 1}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let subscriber = subscribed(Redis::login(&server, &key), "subscribe news");
    assert_eq!(redis.pipeline(&["publish news 1", "publish news 2"]), ["1", "1"]);
    assert_eq!(redis.pipeline(&["multi", "get key", "publish news 3", "exec"])[3], "[value 1]");
    // A transaction that the quota refuses publishes nothing.
    assert!(redis.pipeline(&["multi", "publish news 4", "set more 1", "exec"])[3].starts_with("-OOM"));
    assert_eq!(rest(subscriber), ["[message news 1]", "[message news 2]", "[message news 3]"]);
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    let (pattern, payload) = ("*".repeat(1_025), "x".repeat((1 << 20) + 1));
    for (command, cause) in [
        (&["publish", "", "x"][..], "channel name is empty"),
        (&["subscribe", "a", ""], "channel name is empty"),
        (&["psubscribe", &pattern], "pattern is over 1024 bytes"),
        (&["publish", "a", &payload], "max_value_size"),
        (&["publish", "__keyspace@0__:k", "set"], "reserved"),
        (&["eval", "return redis.call('publish', '__keyevent@0__:set', 'k')", "0"], "reserved"),
        (&["eval", "return redis.call('pubsub', 'numpat')", "0"], "not allowed from script"),
        (&["config", "set", "maxmemory", "1"], "only notify-keyspace-events"),
    ] {
        let said = redis.ask(command);
        assert!(said.starts_with("-ERR") && said.contains(cause), "{said}");
    }
    let said = redis.pipeline(&["multi", "subscribe a", "exec", "ping"]);
    assert!(said[1].contains("inside a transaction") && said[2].starts_with("-EXECABORT"), "{said:?}");
    assert_eq!(said[3], "PONG");
}

#[test]
fn a_pattern_that_takes_too_long_costs_only_its_own_subscriber() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let login = || Redis::login(&server, &server.root_key);
    let costly = subscribed(login(), &format!("psubscribe *{}", "b".repeat(1_000)));
    let (cheap, channel) = (subscribed(login(), "psubscribe *a"), "a".repeat(50_000));
    insist(&mut login(), &format!("publish {channel} 1"));
    assert_eq!(bytes_until_closed(costly), 0);
    assert_eq!(rest(cheap)[0], format!("[pmessage *a {channel} 1]"));
}

#[test]
fn a_subscriber_that_reads_nothing_is_disconnected_and_a_prompt_one_is_not() {
    assert!(mebibytes_until_disconnect(&[]) > 32);
    assert!(mebibytes_until_disconnect(&[("INSIDB_ANSWER_BYTES_IN_FLIGHT_MAX", "8388608")]) < 32);
}

/// Publishes to a prompt subscriber and to one that reads nothing, until the latter is disconnected.
fn mebibytes_until_disconnect(settings: &[(&str, &str)]) -> usize {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], settings);
    let login = || Redis::login(&server, &server.root_key);
    let [slow, mut prompt] = [(); 2].map(|()| subscribed(login(), "subscribe bulk"));
    let (mut publisher, payload, mut published) = (login(), "x".repeat(1 << 20), 0);
    // The slow subscriber is dropped while it reads nothing, long before a write to it would time out.
    while publisher.ask(&["pubsub", "numsub", "bulk"]) == "[bulk 2]" {
        if !publisher.ask(&["publish", "bulk", &payload]).starts_with('-') {
            assert_eq!(prompt.read().unwrap().len(), "[message bulk ]".len() + payload.len());
            published += 1;
        }
        assert!(published < 100, "the subscriber holds {published} MiB");
    }
    assert!(bytes_until_closed(slow) < published << 20);
    assert_eq!(insist(&mut publisher, "publish bulk last"), "1");
    assert_eq!(rest(prompt).last().unwrap(), "[message bulk last]");
    published
}

#[test]
fn notifications_cover_http_writes_expiry_and_eviction() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut http = server.client(&key);
    assert_eq!(http.post("/vs", json!({"key": "k", "value": "before"})).status, 200);
    let mut values = subscribed(Redis::login(&server, &key), "subscribe __keyspace@0__:k");
    assert_eq!(http.post("/vs", json!({"key": "k", "value": "1"})).status, 200);
    assert_eq!(http.post("/vs/touch", json!({"key": "k", "ttl_ms": 99_999})).status, 200);
    assert_eq!(http.request("DELETE", "/vs?key=k", "").status, 200);
    assert_eq!(http.post("/vs", json!({"key": "k", "value": "2", "ttl_ms": 1})).status, 200);
    for event in ["set", "expire", "del", "set", "expire", "expired"] {
        assert_eq!(values.read().unwrap(), format!("[message __keyspace@0__:k {event}]"));
    }
    assert_eq!(rest(values), [""; 0]);

    let limits = json!({"key_uuid": "tenant", "limits": {"bytes_in_memory": 1_000, "cache_when_full": "evict"}});
    assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let evictions = subscribed(Redis::login(&server, &key), "subscribe __keyevent@1__:evicted");
    for name in ["first", "second"] {
        let write = json!({"key": name, "value": "x".repeat(600)});
        wait_for("a write", || (http.post("/cache", write.clone()).status == 200).then_some(()));
    }
    assert_eq!(rest(evictions), ["[message __keyevent@1__:evicted first]"]);
}

#[test]
fn a_renamed_collection_is_announced_as_in_redis_and_as_deleted() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut writer = Redis::login(&server, &key);
    let events = subscribed(Redis::login(&server, &key), "psubscribe __keyevent@0__:*");
    insist(&mut writer, "SADD old member");
    insist(&mut writer, "RENAME old new");
    let expected = ["sadd old", "rename_from old", "del old", "rename_to new"];
    assert_eq!(rest(events), expected.map(|event| format!("[pmessage __keyevent@0__:* __keyevent@0__:{event}]")));
}
