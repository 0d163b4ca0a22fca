//! What collections have beyond the replies of Redis: quotas, rights, restarts, and blocking pops across nodes.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread::scope,
};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    batches,
    client::Redis,
    harness::{Server, wait_for},
};

fn login(server: &Server, key: &str, database: &str) -> Redis {
    let mut redis = Redis::login(server, key);
    redis.ask(&["SELECT", database]);
    redis
}

fn set_limits(server: &Server, key: &str, limits: serde_json::Value) {
    let body = json!({"api_key": key, "limits": limits});
    assert_eq!(server.admin("POST", "/admin/limits/set", &body.to_string()).status, 200);
}

#[test]
fn members_count_exactly_against_the_quota() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    set_limits(&server, &key, json!({"bytes_on_disk": 3_000, "bytes_in_memory": 3_000}));
    for (database, field) in [("0", "bytes_on_disk"), ("1", "bytes_in_memory")] {
        let mut redis = login(&server, &key, database);
        let usage = || server.client(&key).get("/limits").json()["usage"][field].as_u64().unwrap();
        let long = "x".repeat(2_000);
        for (command, bytes) in [
            (&["HSET", "h", "ab", "cde", "", ""][..], 1 + 5 + 1),
            (&["SADD", "s", "ab", ""], 7 + 1 + 2 + 1),
            (&["ZADD", "z", "1", "ab"], 11 + 1 + 2 + 8),
            (&["RPUSH", "l", "ab", &long], 22 + 1 + 2 + 2_000),
            (&["RENAME", "l", "list"], 2_028),
        ] {
            assert!(!redis.ask(command).starts_with('-'));
            assert_eq!(usage(), bytes, "{}", command[0]);
        }
        assert!(redis.ask(&["SADD", "s", "new", &long]).starts_with("-OOM"));
        assert_eq!(redis.pipeline(&["SCARD s", "SET list v", "DEL h s z"]), ["2", "OK", "3"]);
        assert_eq!(usage(), 5);
        assert_eq!(redis.ask(&["RPUSH", "l", &long]), "1");
        assert_eq!(redis.ask(&["PEXPIRE", "l", "1"]), "1");
        wait_for("the refund", || (usage() == 5).then_some(()));
    }
}

#[test]
fn a_collection_is_evicted_as_a_whole() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    set_limits(&server, &key, json!({"bytes_in_memory": 10_000, "cache_when_full": "evict"}));
    let (mut redis, long) = (login(&server, &key, "1"), "x".repeat(1_000));
    for number in 0..20 {
        assert_eq!(redis.ask(&["RPUSH", &format!("l{number}"), &long, &long, &long]), "3");
    }
    let lengths = redis.pipeline(&Vec::from_iter((0..20).map(|number| format!("LLEN l{number}"))));
    assert!(lengths.iter().all(|length| length == "0" || length == "3"), "{lengths:?}");
    assert!((1..=3).contains(&lengths.iter().filter(|length| *length == "3").count()), "{lengths:?}");
}

#[test]
fn an_evicting_cache_makes_room_at_the_limit_on_members() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    // This quota allows 100,000 members, which take less than half of it.
    set_limits(&server, &key, json!({"bytes_in_memory": 800_000, "cache_when_full": "evict"}));
    let (mut redis, members) = (login(&server, &key, "1"), String::from_iter((0..1_000).map(|it| format!(" {it}"))));
    for number in 0..130 {
        let reply = batches::undisturbed(|| batches::ask(&mut redis, &[format!("SADD s{number}{members}")])).remove(0);
        assert!(!reply.starts_with('-'), "{number}: {reply}");
    }
    assert_eq!(redis.ask(&["SCARD", "s129"]), "1000");
    assert!((90..=100).contains(&redis.ask(&["DBSIZE"]).parse::<u32>().unwrap()));
    // These elements take many more bytes in the log than of the quota.
    let reply =
        batches::undisturbed(|| batches::ask(&mut redis, &[format!("RPUSH l{}", " x".repeat(10_000))])).remove(0);
    assert!(!reply.starts_with('-'), "{reply}");
    assert!((70..=91).contains(&redis.ask(&["DBSIZE"]).parse::<u32>().unwrap()));
}

#[test]
fn a_large_collection_survives_a_crash_and_its_members_never_come_back() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut redis = login(&server, &key, "0");
    for name in ["kept", "deleted"] {
        for part in 0..10 {
            let members = (part * 1_000..(part + 1) * 1_000).map(|number| format!(" {number} m{number}"));
            let add = [format!("ZADD {name}{}", members.collect::<String>())];
            wait_for("a part", || (!redis.pipeline(&add)[0].starts_with('-')).then_some(()));
        }
    }
    assert_eq!(redis.pipeline(&["DEL deleted", "ZADD deleted 1 new"]), ["1", "1"]);
    server.kill();
    let server = Server::start(dir.path());
    let replies = login(&server, &key, "0").pipeline(&["ZCARD kept", "ZRANGE kept -2 -1", "ZRANGE deleted 0 -1"]);
    assert_eq!(replies, ["10000", "[m9998 m9999]", "[new]"]);
}

#[test]
fn rights_and_watch_cover_every_key_of_a_command() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let mut owner = login(&server, &key, "0");
    owner.pipeline(&["ZADD secret/z 1 a", "SADD secret/s a", "RPUSH secret/l a", "RPUSH own/l a"]);
    let alias = server.client(&key).post("/alias/grant", json!({"read": ["own/"], "write": ["own/"]})).json();
    let mut limited = Redis::login(&server, alias["alias"].as_str().unwrap());
    for command in [
        "ZUNIONSTORE own/z 2 own/x secret/z",
        "ZINTERSTORE own/z 1 secret/z",
        "ZRANGESTORE own/z secret/z 0 -1",
        "SUNION own/s secret/s",
        "SDIFFSTORE own/s secret/s",
        "SMOVE secret/s own/s a",
        "LMOVE own/l secret/l LEFT LEFT",
        "BLPOP own/none secret/l 1",
        "BRPOPLPUSH secret/l own/l 1",
        "RENAME secret/l own/m",
        "COPY secret/l own/m",
    ] {
        let reply = limited.pipeline(&[command]).remove(0);
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
    }
    assert_eq!(limited.ask(&["WATCH", "own/l"]), "OK");
    assert_eq!(owner.ask(&["LSET", "own/l", "0", "b"]), "OK");
    assert_eq!(limited.pipeline(&["MULTI", "LPOP own/l", "EXEC", "LLEN own/l"]), ["OK", "QUEUED", "nil", "1"]);
}

fn block(redis: &mut Redis, command: &str, observer: &mut Redis, blocked: usize) {
    redis.send(format!("{command}\r\n").as_bytes());
    await_blocked(observer, blocked);
}

fn await_blocked(observer: &mut Redis, count: usize) {
    wait_for("blocked clients", || {
        observer.ask(&["INFO", "clients"]).contains(&format!("blocked_clients:{count}\r")).then_some(())
    });
}

#[test]
fn blocked_clients_are_served_in_turn_and_one_that_has_gone_takes_nothing() {
    let cluster = batches::start();
    let key = cluster.create_key(0, "tenant").0;
    for (database, node) in [(0, 0), (1, 1), (0, 2)] {
        let [mut gone, mut first, mut second, mut observer] = [(); 4].map(|()| cluster.redis(node, &key, database));
        block(&mut gone, "BLPOP jobs 0", &mut observer, 1);
        block(&mut first, "BLPOP other jobs 0", &mut observer, 2);
        block(&mut second, "BLMOVE jobs working LEFT LEFT 0", &mut observer, 3);
        drop(gone);
        await_blocked(&mut observer, 2);
        let mut producer = cluster.redis((node + 1) % 3, &key, database);
        assert_eq!(producer.ask(&["RPUSH", "jobs", "a"]), "1");
        assert_eq!(first.read().unwrap(), "[jobs a]");
        assert_eq!(producer.ask(&["RPUSH", "jobs", "b", "c"]), "2");
        assert_eq!(second.read().unwrap(), "b");
        let left =
            producer.pipeline(&["LRANGE jobs 0 -1", "LRANGE working 0 -1", "BLPOP none 0.05", "DEL jobs working"]);
        assert_eq!(left, ["[c]", "[b]", "nil", "2"]);
    }
}

#[test]
fn a_later_pop_leaves_the_element_to_a_blocked_client() {
    let cluster = batches::start();
    let key = cluster.create_key(0, "tenant").0;
    for node in 0..3 {
        // A waiter that is too slow loses its place.
        batches::undisturbed(|| {
            let [mut waiter, mut observer] = [(); 2].map(|()| cluster.redis(node, &key, 0));
            await_blocked(&mut observer, 0);
            block(&mut waiter, "BLPOP jobs 0", &mut observer, 1);
            match &batches::ask(&mut cluster.redis((node + 1) % 3, &key, 0), &["RPUSH jobs a", "LPOP jobs"])?[1][..] {
                "nil" => assert_eq!(waiter.read().unwrap(), "[jobs a]"),
                taken => return Err(format!("LPOP has got {taken}")),
            }
            Ok(())
        });
    }
}

#[test]
fn a_closed_client_takes_nothing_whatever_it_has_sent_behind_its_pop() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let [mut gone, mut observer] = [(); 2].map(|()| login(&server, &key, "0"));
    block(&mut gone, "BLPOP jobs 0", &mut observer, 1);
    gone.send("PING\r\n".repeat(1 << 20).as_bytes());
    drop(gone);
    await_blocked(&mut observer, 0);
    assert_eq!(observer.pipeline(&["RPUSH jobs a", "LPOP jobs"]), ["1", "a"]);
}

#[test]
fn a_blocked_resp3_client_gets_its_messages() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let [mut blocked, mut other] = [(); 2].map(|()| login(&server, &key, "0"));
    blocked.pipeline(&["HELLO 3", "SUBSCRIBE news"]);
    block(&mut blocked, "BLPOP jobs 0", &mut other, 1);
    assert_eq!(other.ask(&["PUBLISH", "news", "hello"]), "1");
    assert_eq!(blocked.read().unwrap(), "[message news hello]");
    assert_eq!(other.ask(&["RPUSH", "jobs", "a"]), "1");
    assert_eq!(blocked.read().unwrap(), "[jobs a]");
}

#[test]
fn a_pop_behind_other_commands_waits_only_if_they_leave_it_nothing() {
    let cluster = batches::start();
    let key = cluster.create_key(0, "tenant").0;
    for (database, node) in [(0, 0), (1, 1), (0, 2)] {
        let [mut consumer, mut producer] = [(); 2].map(|()| cluster.redis(node, &key, database));
        let replies =
            consumer.pipeline(&["RPUSH jobs a", "PING", "BRPOP jobs 0", "LPOP jobs", "BRPOP jobs 0.05", "PING"]);
        assert_eq!(replies, ["1", "PONG", "[jobs a]", "nil", "nil", "PONG"]);
        block(&mut consumer, "LPOP jobs\r\nBRPOP jobs 0", &mut producer, 1);
        assert_eq!(consumer.read().unwrap(), "nil");
        assert_eq!(producer.ask(&["RPUSH", "jobs", "b"]), "1");
        assert_eq!(consumer.read().unwrap(), "[jobs b]");
    }
}

#[test]
fn a_queue_delivers_each_element_at_most_once_and_loses_none_when_leaders_die() {
    let mut cluster = batches::start();
    let key = cluster.create_key(0, "tenant").0;
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.resp).collect();
    let (is_over, pops) = (AtomicBool::new(false), AtomicUsize::new(0));
    // The replies of one client, with `None` for each of unknown outcome. The harness panics if a node is down.
    let work = |node: usize, command: &dyn Fn(usize) -> String| {
        let (mut replies, mut connection) = (Vec::new(), None);
        while !is_over.load(Relaxed) {
            let login = || catch_unwind(|| Redis::login_at(addresses[node], &key)).ok();
            let mut redis = connection.take().unwrap_or_else(|| wait_for("a node", login));
            let reply = catch_unwind(AssertUnwindSafe(|| redis.pipeline(&[command(replies.len())]).remove(0))).ok();
            pops.fetch_add(usize::from(reply.as_ref().is_some_and(|reply| reply.starts_with('['))), Relaxed);
            connection = reply.is_some().then_some(redis);
            replies.push(reply.filter(|reply| !reply.contains("outcome unknown")));
        }
        replies
    };
    let (pushed, popped) = scope(|scope| {
        let producers =
            [0, 1].map(|node| scope.spawn(move || work(node, &|number| format!("RPUSH jobs {node}-{number}"))));
        let consumers = [0, 1, 2].map(|node| scope.spawn(move || work(node, &|_| "BLPOP jobs 0.5".to_owned())));
        let failovers = catch_unwind(AssertUnwindSafe(|| {
            for is_last in [false, false, true] {
                let enough = pops.load(Relaxed) + 50;
                wait_for("pops", || (pops.load(Relaxed) >= enough).then_some(()));
                if !is_last {
                    let leader = cluster.leader();
                    cluster.kill(leader);
                    cluster.restart(leader);
                }
            }
        }));
        is_over.store(true, Relaxed);
        failovers.unwrap();
        (producers.map(|it| it.join().unwrap()), consumers.map(|it| it.join().unwrap()).concat())
    });
    let mut redis = cluster.redis(0, &key, 0);
    let left =
        wait_for("the rest", || Some(redis.ask(&["LRANGE", "jobs", "0", "-1"])).filter(|it| it.starts_with('[')));
    let delivered = popped.iter().flatten().filter_map(|reply| reply.strip_prefix("[jobs "));
    let found = delivered.chain(left[1..].split(' ')).map(|it| it.trim_end_matches(']')).filter(|it| !it.is_empty());
    let mut seen = BTreeSet::new();
    found.for_each(|element| assert!(seen.insert(element), "{element} exists twice"));
    let mut lost = 0;
    for (node, replies) in pushed.iter().enumerate() {
        for (number, reply) in replies.iter().enumerate() {
            match (reply, seen.contains(&*format!("{node}-{number}"))) {
                (Some(reply), is_seen) if reply.starts_with('-') => assert!(!is_seen, "{reply}"),
                (Some(_), false) => lost += 1,
                _ => {}
            }
        }
    }
    assert!(lost <= popped.iter().filter(|reply| reply.is_none()).count(), "{lost} elements are lost");
}

#[test]
fn a_followers_blocking_pop_gets_the_element_that_a_dying_leader_has_taken() {
    const ELEMENTS: usize = 600;
    let mut cluster = batches::start();
    batches::elect(&cluster, 0);
    let key = cluster.create_key(0, "tenant").0;
    let fill =
        ["DEL jobs".to_owned(), format!("RPUSH jobs{}", String::from_iter((0..ELEMENTS).map(|it| format!(" {it}"))))];
    batches::undisturbed(|| batches::ask(&mut cluster.redis(1, &key, 0), &fill));
    let pops = AtomicUsize::new(0);
    let consume = |mut redis: Redis| {
        let mut replies = Vec::new();
        while pops.fetch_add(1, Relaxed) < ELEMENTS {
            let pop = || Some(redis.ask(&["BLPOP", "jobs", "10"])).filter(|reply| !reply.contains("nothing was done"));
            replies.push(wait_for("a pop", pop));
        }
        replies
    };
    let replies = scope(|scope| {
        let consumers =
            [1, 1, 2, 2].map(|node| cluster.redis(node, &key, 0)).map(|redis| scope.spawn(|| consume(redis)));
        while pops.load(Relaxed) < ELEMENTS / 10 && !consumers.iter().all(|it| it.is_finished()) {
            std::thread::yield_now();
        }
        cluster.kill(0);
        BTreeSet::from_iter(consumers.map(|it| it.join().unwrap()).concat())
    });
    assert_eq!(replies, BTreeSet::from_iter((0..ELEMENTS).map(|it| format!("[jobs {it}]"))));
}

#[test]
fn random_members_of_a_large_set_are_even_and_scores_reach_scripts_in_resp3() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = login(&server, &server.create_key("tenant"), "1");
    let count = "for n = 1, 20 do redis.call('SADD', 's', string.rep('x', 100) .. n) end
        local counts, least = {}, 4000
        for _, member in ipairs(redis.call('SRANDMEMBER', 's', -4000)) do counts[member] = (counts[member] or 0) + 1 end
        for _, member in ipairs(redis.call('SMEMBERS', 's')) do least = math.min(least, counts[member] or 0) end
        return least";
    // Each member is expected 200 times, with a standard deviation of 14.
    let least: u64 = redis.eval(count, &["0"]).parse().unwrap();
    assert!(least > 100, "{least}");
    let score = "redis.setresp(3) redis.call('ZADD', 'z', 1.5, 'a') return redis.call('ZSCORE', 'z', 'a').double * 2";
    assert_eq!(redis.eval(score, &["0"]), "3");
}

#[test]
fn a_deleted_tenant_leaves_none_of_its_large_collections() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    for database in ["0", "1"] {
        let mut redis = login(&server, &key, database);
        let members: String = (0..5_000).map(|number| format!(" {number} {number}")).collect();
        let commands = ["HSET h", "SADD s", "ZADD z", "RPUSH l"].map(|command| command.to_owned() + &members);
        for command in commands {
            wait_for("a large collection", || redis.pipeline(&[&command])[0].parse::<u64>().ok());
        }
    }
    // In the Cache, the members of removed collections count until their rows are gone.
    let stored = |store| crate::harness::metric(server.private, &format!("insidb_stored_bytes{{store=\"{store}\"}}"));
    assert!(stored("vs") > 100_000.0 && stored("cache") > 100_000.0);
    assert_eq!(server.admin("POST", "/admin/api/delete", &json!({ "key": key }).to_string()).status, 200);
    wait_for("empty stores", || (stored("vs") + stored("cache") == 0.0).then_some(()));
}
