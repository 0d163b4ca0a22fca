//! The Sentinel port: its replies beside those of Redis Sentinel, and what it tells clients when nodes fail.

use std::{
    io::Write,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::{Child, Command, Stdio},
};

use serde_json::Value;
use tempfile::tempdir;

use crate::{
    batches::{elect, undisturbed},
    client::Redis,
    harness::{Client, Server, cluster::Cluster, skip, wait_for},
};

mod dead_ends;
mod like_valkey;

const SETTINGS: &str = "sentinel_address = \"127.0.0.1:0\"\nsentinel_names = [\"mymaster\", \"jobs\"]";
const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

fn address(data_dir: &Path) -> SocketAddr {
    let read = || serde_json::from_slice::<Value>(&std::fs::read(data_dir.join("addresses.json")).ok()?).ok();
    wait_for("addresses.json", read)["sentinel"].as_str().unwrap().parse().unwrap()
}

fn sentinel(cluster: &Cluster, node: usize) -> Redis {
    Redis::connect(address(&cluster.nodes[node].dir))
}

fn ask(redis: &mut Redis, command: &str) -> String {
    redis.pipeline(&[command]).remove(0)
}

/// A node's Redis address, as Sentinel writes it.
fn words(cluster: &Cluster, node: usize) -> String {
    format!("127.0.0.1 {}", cluster.nodes[node].resp.port())
}

/// Waits until a Sentinel has announced this master, and then subscribes to all its events.
fn subscribed(cluster: &Cluster, node: usize, master: usize) -> Redis {
    let (mut redis, expected) = (sentinel(cluster, node), format!("[{}]", words(cluster, master)));
    wait_for("the master", || (ask(&mut redis, ASK) == expected).then_some(()));
    assert_eq!(ask(&mut redis, "PSUBSCRIBE *"), "[psubscribe * 1]");
    redis
}

/// Reads events up to the one that names another master than `old` for the last service name.
fn hear_switch(redis: &mut Redis, old: &str) -> Vec<String> {
    let mut events = Vec::new();
    while !events.last().is_some_and(|last: &String| last.contains(&format!("{old} @ jobs"))) {
        events.push(redis.read().expect("the connection has ended without the events"));
    }
    events.split_off(events.len() - 6)
}

/// Servers of Redis, which are killed when this is dropped.
pub(crate) struct Reference(pub(crate) Vec<Child>);

impl Reference {
    fn start(&mut self, program: &str, dir: &Path, settings: &str, arguments: &[&str]) -> Option<SocketAddr> {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let file = dir.join(format!("{}.conf", address.port()));
        std::fs::write(&file, format!("bind 127.0.0.1\nport {}\ndir {dir:?}\n{settings}", address.port())).unwrap();
        self.0.push(Command::new(program).arg(file).args(arguments).stdout(Stdio::null()).spawn().ok()?);
        wait_for(program, || std::net::TcpStream::connect(address).ok());
        Some(address)
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        self.0.iter_mut().for_each(|child| drop((child.kill(), child.wait())));
    }
}

/// The settings of a reference with replicas that never answer, and their sockets.
fn monitor<const N: usize>(master: SocketAddr) -> (String, [TcpListener; N]) {
    let replicas = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let known = replicas
        .each_ref()
        .map(|it| format!("sentinel known-replica mymaster 127.0.0.1 {}\n", it.local_addr().unwrap().port()));
    (format!("sentinel monitor mymaster 127.0.0.1 {} 2\n{}", master.port(), known.concat()), replicas)
}

/// Asks the reference and InsiDB until neither misses a node. The reference may miss one at any time, and InsiDB only after a
/// pause of the machine. A client that exceeds the rate limit waits.
fn settled<T>(mut ask_both: impl FnMut() -> [T; 2], text: impl Fn(&T) -> String) -> [T; 2] {
    const SIGNS: [&str; 5] = ["down,", "disconnected", "IDONTKNOW", "NOQUORUM", "=odown"];
    let misses_a_node = |reply: &str| {
        reply.split(' ').any(|word| {
            !word.contains("slave,") && !word.contains(",slave") && SIGNS.iter().any(|sign| word.contains(sign))
        })
    };
    wait_for("replies of settled Sentinels", || {
        undisturbed(|| {
            let replies = ask_both();
            let [theirs, ours] = replies.each_ref().map(&text);
            let must_wait = misses_a_node(&theirs) || ours.contains("rate limit");
            if misses_a_node(&ours) { Err(ours) } else { Ok((!must_wait).then_some(replies)) }
        })
    })
}

#[test]
fn replies_have_the_fields_and_errors_of_redis_sentinel() {
    let (dir, mut reference) = (tempdir().unwrap(), Reference(Vec::new()));
    let Some(master) = reference.start("redis-server", dir.path(), "", &[]) else {
        return skip("redis-server is not installed");
    };
    let (monitor, _replicas) = monitor::<2>(master);
    let [first, ..] = [(); 3].map(|()| reference.start("redis-server", dir.path(), &monitor, &["--sentinel"]).unwrap());
    let cluster = Cluster::start_with(3, "sentinel_address = \"127.0.0.1:0\"");
    for version in ["HELLO 2", "HELLO 3 SETNAME app"] {
        let mut both = [Redis::connect(first), sentinel(&cluster, 1)];
        for redis in &mut both {
            wait_for("the others", || ask(redis, "SENTINEL CKQUORUM mymaster").starts_with("OK 3").then_some(()));
        }
        let commands = "SENTINEL MASTERS; sentinel master mymaster; SENTINEL SENTINELS mymaster; \
            SENTINEL MYID; SENTINEL CKQUORUM mymaster; SENTINEL GET-MASTER-ADDR-BY-NAME mymaster; \
            SENTINEL GET-MASTER-ADDR-BY-NAME other; SENTINEL MASTER other; SENTINEL SENTINELS other; SENTINEL REPLICAS other; \
            SENTINEL CKQUORUM other; SENTINEL MASTER; SENTINEL MASTERS more; SENTINEL; SENTINEL foo; ROLE; PING; PING a; \
            CLIENT GETNAME; CLIENT SETNAME worker; CLIENT GETNAME; CLIENT ID; HELLO 4; UNSUBSCRIBE; SUBSCRIBE +switch-master; \
            PSUBSCRIBE [-+]sdown; PING; ROLE; UNSUBSCRIBE; PUNSUBSCRIBE [-+]sdown; ROLE";
        for command in [version].into_iter().chain(commands.split("; ")) {
            // Ids, ports, times and the version differ.
            let shape = |word: &str| match word.trim_matches(['[', ']']) {
                bare if !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                    word.replace(bare, "N")
                }
                bare if bare.starts_with("7.") => "7".to_owned(),
                _ => word.to_owned(),
            };
            let [theirs, ours] = settled(
                || both.each_mut().map(|redis| Vec::from_iter(ask(redis, command).split(' ').map(shape)).join(" ")),
                String::clone,
            );
            assert_eq!(ours, theirs, "{command}");
        }
        assert!(both.iter_mut().all(|redis| ask(redis, "INFO").contains("redis_mode:sentinel")));
    }
}

#[test]
fn clients_hear_of_each_master_and_are_sent_away_from_a_node_without_a_majority() {
    let mut cluster = Cluster::start_with(3, SETTINGS);
    elect(&cluster, 0);
    let (key, mut events) = (cluster.create_key(0, "shop").0, subscribed(&cluster, 2, 0));
    let mut client = cluster.redis(2, &key, 0);
    assert_eq!(ask(&mut client, "ROLE"), "[master 0 []]");
    cluster.kill(0);
    let (old, heard) = (words(&cluster, 0), hear_switch(&mut events, &words(&cluster, 0)));
    let new = heard[1].trim_end_matches(']').split_once(&format!("{old} ")).unwrap().1;
    assert!([1, 2].iter().any(|node| words(&cluster, *node) == new), "{heard:?}");
    let expected = ["mymaster", "jobs"].map(|name| {
        [
            format!("[pmessage * +sdown master {name} {old}]"),
            format!("[pmessage * +switch-master {name} {old} {new}]"),
            format!("[pmessage * +slave slave {} {old} @ {name} {new}]", cluster.nodes[0].resp),
        ]
    });
    assert_eq!(heard, expected.concat());
    wait_for("a write on the old connection", || (ask(&mut client, "SET a 1") == "OK").then_some(()));
    let mut asking = sentinel(&cluster, 2);
    wait_for("a Sentinel that is down", || {
        ask(&mut asking, "SENTINEL SENTINELS jobs").contains("s_down").then_some(())
    });

    cluster.kill(1);
    assert_eq!(client.read(), None);
    while events.read().is_some() {}
    // Monitoring still gets answers, and so does redis-py, which goes on after an empty list.
    wait_for("no master", || ask(&mut asking, "SENTINEL CKQUORUM jobs").starts_with("-NOQUORUM").then_some(()));
    let commands = ["ROLE", "CLIENT SETINFO LIB-NAME redis-py", "SENTINEL MASTERS"];
    assert_eq!(asking.pipeline(&commands), ["[sentinel [mymaster jobs]]", "OK", "[]"]);
    // Lettuce, fred, redis-rs and redis-rb 4 would take any reply to these for the last word.
    let address = asking.stream.peer_addr().unwrap();
    for command in ["HELLO 3", "AUTH key", "SENTINEL MASTERS", ASK, "SENTINEL PRIMARY jobs"] {
        let mut asking = Redis::connect(address);
        asking.send(format!("{command}\r\n").as_bytes());
        assert_eq!(asking.read(), None, "{command}");
    }
}

/// A node is in touch for longer than it names a master.
#[test]
fn a_sentinel_says_that_it_knows_no_master_before_it_closes_connections() {
    undisturbed(|| {
        let cluster = Cluster::start_with(2, SETTINGS);
        elect(&cluster, 1);
        let (mut asking, master) = (sentinel(&cluster, 0), format!("[{}]", words(&cluster, 1)));
        wait_for("the master", || (ask(&mut asking, ASK) == master).then_some(()));
        wait_for("a quorum", || ask(&mut asking, "SENTINEL CKQUORUM jobs").starts_with("OK").then_some(()));
        cluster.signal(1, "STOP");
        wait_for("no master", || ask(&mut asking, "SENTINEL CKQUORUM jobs").starts_with("-NOQUORUM").then_some(()));
        let replies = [ASK, "SENTINEL MASTERS"].map(|command| {
            let mut asking = sentinel(&cluster, 0);
            asking.send(format!("{command}\r\n").as_bytes());
            asking
        });
        let replies = replies.map(|mut asking| asking.read().unwrap_or_default());
        (replies[0].starts_with("-IDONTKNOW") && replies[1] == "[]").then_some(()).ok_or(replies.concat())
    });
}

#[test]
fn a_master_that_stops_announces_its_successor_first() {
    undisturbed(|| {
        let mut cluster = Cluster::start_with(3, SETTINGS);
        elect(&cluster, 0);
        let mut events = subscribed(&cluster, 0, 0);
        assert_eq!(cluster.stop(0), Some(0));
        let heard = Vec::from_iter(std::iter::from_fn(|| events.read()));
        let switch = format!("+switch-master mymaster {}", words(&cluster, 0));
        heard.iter().any(|event| event.contains(&switch)).then_some(()).ok_or(format!("{heard:?}"))
    });
}

/// Celery's worker exits at an error reply, and redis-rb repeats no transaction of which it has read a reply.
#[test]
fn a_node_that_stops_finishes_an_open_transaction_and_gives_a_blocked_client_no_error() {
    undisturbed(|| {
        let mut cluster = Cluster::start_with(3, SETTINGS);
        let [mut worker, mut writer] = [(); 2].map(|()| cluster.redis(0, &cluster.root_key, 0));
        worker.send(b"BLPOP jobs 0\r\n");
        wait_for("the blocked client", || ask(&mut writer, "INFO clients").contains("blocked_clients:1").then_some(()));
        assert_eq!(ask(&mut writer, "MULTI"), "OK");
        cluster.signal(0, "TERM");
        assert_eq!(worker.read(), None);
        // A connection that is silent for a second is closed.
        let replies = ["SET a 1\r\n", "EXEC\r\n"].map(|command| {
            writer.stream.write_all(command.as_bytes()).ok().and_then(|()| writer.stream.peek(&mut [0]).ok())?;
            writer.read()
        });
        drop((worker, writer));
        assert_eq!(cluster.await_end(0), Some(0));
        if replies[1].as_deref() == Some("[OK]") { Ok(()) } else { Err(format!("{replies:?}")) }
    });
}

#[test]
fn a_master_without_a_majority_closes_connections_in_place_of_errors_that_end_a_worker() {
    let mut cluster = Cluster::start_with(3, SETTINGS);
    elect(&cluster, 0);
    let [mut worker, mut writer] = [(); 2].map(|()| cluster.redis(0, &cluster.root_key, 0));
    assert_eq!(writer.pipeline(&["CLIENT SETINFO LIB-NAME redis-py", "MULTI", "INCR n"]), ["OK", "OK", "QUEUED"]);
    worker.send(b"BLPOP jobs 0\r\n");
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    writer.send(b"EXEC\r\n");
    assert_eq!([writer.read(), worker.read()], [None, None]);
}

/// With one node paused and one restarted, the Cache has no majority until it is reset.
#[test]
fn a_cache_without_a_leader_does_not_take_the_value_store_away() {
    let mut cluster = Cluster::start_with(3, &format!("{SETTINGS}\ncache_reset_after_ms = 600000"));
    elect(&cluster, 0);
    cluster.kill(2);
    cluster.signal(1, "STOP");
    cluster.spawn(2);
    let ready = |path| Client::connect(cluster.nodes[0].public).get(path).status;
    wait_for("a Value Store alone", || (ready("/readyz") == 503 && ready("/readyz/vs") == 200).then_some(()));
    let masters = [0, 2].map(|node| format!("[{}]", words(&cluster, node)));
    wait_for("a master", || masters.contains(&ask(&mut sentinel(&cluster, 0), ASK)).then_some(()));
    let mut client = cluster.redis(0, &cluster.root_key, 0);
    wait_for("a write", || (ask(&mut client, "SET a 1") == "OK").then_some(()));
    // No other node would serve a client of the Cache better, so it keeps its connection. The master reports the loss
    // of the Cache only after a while.
    wait_for("a client of the Cache that stays", || {
        let mut client = cluster.redis(2, &cluster.root_key, 1);
        let replies = ["SET a 1", "SET a 1", "PING"].map(|command| {
            client.stream.write_all(format!("{command}\r\n").as_bytes()).ok()?;
            client.stream.peek(&mut [0]).ok().and_then(|_| client.read())
        });
        (replies[2].as_deref() == Some("PONG")).then_some(())
    });
}

#[test]
fn a_sentinel_needs_no_password_and_is_bounded() {
    let dir = tempdir().unwrap();
    let settings = [("INSIDB_CONNECTIONS_MAX", "16"), ("INSIDB_RESP_ADVERTISE", "db.example:7000")];
    let server = Server::start_with(dir.path(), &["--sentinel", "127.0.0.1:0"], &settings);
    let [mut redis, mut second] = [(); 2].map(|()| Redis::connect(address(dir.path())));
    assert_eq!(redis.pipeline(&["AUTH any", "AUTH user any", ASK]), ["OK", "OK", "[db.example 7000]"]);
    assert_eq!(ask(&mut second, "PING"), "PONG");
    assert_eq!(Redis::connect(address(dir.path())).read().unwrap(), "-ERR max number of clients reached");
    for command in ["PUBLISH a b", "GET a"] {
        assert!(ask(&mut redis, command).contains("this is a Sentinel"), "{command}");
    }
    let many = format!("SUBSCRIBE {}", Vec::from_iter((0..65).map(|n| n.to_string())).join(" "));
    assert!(
        [many, format!("PSUBSCRIBE {:*<129}", "")].iter().all(|it| ask(&mut redis, it).contains("64 subscriptions"))
    );
    assert!(ask(&mut Redis::login(&server, &server.root_key), ASK).contains("sentinel_address"));
    drop(server);
    let _server = Server::start_with(dir.path(), &["--sentinel", "127.0.0.1:0"], &[("INSIDB_PERMITTED_IPS", "::1")]);
    assert!(Redis::connect(address(dir.path())).read().unwrap().contains("permitted_ips"));
}

#[test]
fn wrong_settings_are_named() {
    let dir = tempdir().unwrap();
    let insid = |arguments: &str| {
        let output =
            Command::new(crate::harness::insid()).current_dir(&dir).args(arguments.split(' ')).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let free = "--public 127.0.0.1:0 --private 127.0.0.1:0 --resp 127.0.0.1:0";
    for (arguments, code, said) in [
        ("init --data-dir a --sentinel 127.0.0.1:1", 2, "set `resp_address` too"),
        ("init --data-dir a --nodes 3 --resp 127.0.0.1:7000 --sentinel 127.0.0.1:7001", 2, "must be 3 apart"),
        (&format!("dev --data-dir d {free} --sentinel {}", taken.local_addr().unwrap()), 1, "`sentinel_address`"),
        ("init --data-dir e --resp 127.0.0.1:1 --sentinel 127.0.0.1:2 --certificate-for db1", 2, "to 127.0.0.1: add"),
        (
            "init --data-dir f --node a.db,b.db --resp 0.0.0.0:1 --sentinel 0.0.0.0:2 --certificate-for *.db",
            0,
            "tls.crt",
        ),
        ("init --data-dir b --node db1,db2 --resp 0.0.0.0:1 --sentinel 0.0.0.0:2", 0, "sentinels     db1:2,db2:2\n"),
        ("init --data-dir b3 --from b/node1/insid.toml --node db3", 0, "db3"),
        ("check-config b3/insid.toml", 0, "resp_advertise = \"db3:1\""),
        ("init --data-dir c --resp 0.0.0.0:1 --sentinel 127.0.0.1:2", 0, "a wildcard address"),
        ("check-config c/insid.toml", 0, "warning: Sentinel tells clients 0.0.0.0:1"),
    ] {
        let output = insid(arguments);
        assert!(output.0 == code && output.1.contains(said), "{arguments}: {output:?}");
    }
}

#[test]
fn the_status_names_a_node_that_advertises_loopback_to_other_machines() {
    let cluster = Cluster::plan(2).named().settings(SETTINGS).start();
    let warning = format!("Node {}: Sentinel tells clients {}, a loopback", cluster.id(1), cluster.nodes[1].resp);
    wait_for(&warning, || cluster.status(0)["attention"].to_string().contains(&warning).then_some(()));
}
