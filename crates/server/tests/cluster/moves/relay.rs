//! The source relays the Redis connections of a tenant that has moved. `redis/clients/moving` does that with real clients.

use std::{
    io::Write,
    net::{SocketAddr, TcpListener},
};

use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::{Fault, Pair, SOURCE, TARGET};
use crate::harness::{PATIENCE, cluster::Cluster, redis::Redis, self_signed, wait_for};

fn url(cluster: &Cluster) -> String {
    format!("redis://{}", cluster.nodes[0].resp)
}

fn old_address(pair: &Pair) -> SocketAddr {
    pair.clusters[SOURCE].nodes[0].resp
}

#[test]
fn a_client_reconnects_at_the_old_address_and_reaches_only_its_tenant() {
    let mut pair = Pair::start(1);
    let ((key, id), stranger) =
        (pair.clusters[SOURCE].create_key(0, "shop"), pair.clusters[TARGET].create_key(0, "stranger").0);
    let [mut idle, mut blocked] = [(); 2].map(|()| Redis::login_at(old_address(&pair), &key));
    assert_eq!(idle.ask(&["SET", "a", "before"]), "OK");
    blocked.send(b"BLPOP jobs 0\r\n");
    let options = ["--to-redis-url", &url(&pair.clusters[TARGET])];
    pair.carry("shop", &options, Some((&["handover"], Fault::KillCommand)));
    // The relay outlasts a run without the option.
    assert!(pair.succeed("shop", &[]).contains(&format!("relayed to {}", options[1])));
    assert_eq!((idle.read(), blocked.read()), (None, None));

    let mut redis = Redis::connect(old_address(&pair));
    let large = "v".repeat(1 << 20);
    let replies =
        redis.pipeline(&["GET a", &format!("HELLO 3 AUTH default {key}"), "GET a", "SET b after", "CLIENT INFO"]);
    assert!(replies[0].starts_with("-NOAUTH") && replies[1].contains("proto 3"), "{replies:?}");
    assert_eq!(replies[2..4], ["before", "OK"]);
    assert!(replies[4].contains(&format!("addr={} ", redis.stream.local_addr().unwrap())), "{replies:?}");
    assert!(redis.ask(&["SET", "large", &large]) == "OK" && redis.ask(&["GET", "large"]) == large);
    assert_eq!(pair.clusters[TARGET].redis(0, &key, 0).ask(&["GET", "b"]), "after");
    for other in [&stranger, &pair.clusters[TARGET].root_key] {
        let replies =
            redis.pipeline(&[&format!("AUTH {other}"), "RESET", &format!("AUTH {other}"), &format!("AUTH {key}")]);
        assert!(replies[0].starts_with("-WRONGPASS") && replies[2] == replies[0] && replies[3] == "OK", "{replies:?}");
    }
    let posing = format!("RELAY FROM {id} guess 127.0.0.9:1 1");
    assert!(Redis::connect(pair.clusters[TARGET].nodes[0].resp).pipeline(&[posing])[0].contains("not admitted"));

    assert!(
        pair.run(&["--profile", "source", "keys", "show", "shop"], None).1.contains("relayed  1 Redis connections")
    );
    let (exit, printed) = pair.run(&["--profile", "source", "keys", "delete", "--if-moved", "shop"], None);
    assert!(exit == Some(1) && printed.contains("relays 1 of"), "{printed}");

    let rotate = json!({"key_uuid": id, "grace_ms": 0}).to_string();
    let rotated = pair.clusters[TARGET].admin(0, "POST", "/admin/api/rotate", &rotate).json();
    assert!(redis.ask(&["GET", "a"]).starts_with("-NOAUTH"));
    for secret in [&key, rotated["key"].as_str().unwrap()] {
        assert!(Redis::connect(old_address(&pair)).ask(&["AUTH", secret]).starts_with("-WRONGPASS"));
    }
    assert_eq!(pair.run(&["--profile", "source", "keys", "delete", "shop"], None).0, Some(0));
    assert_eq!(redis.read(), None);
}

#[test]
fn the_target_checks_the_clients_address_and_the_relay_tries_its_nodes_in_turn() {
    let mut pair = Pair::of([Cluster::start(1), Cluster::start_with(3, "permitted_ips = [\"127.0.0.1/32\"]")]);
    let key = pair.clusters[SOURCE].create_key(0, "shop").0;
    let urls =
        Vec::from_iter(pair.clusters[TARGET].nodes.iter().map(|node| format!("redis://{}", node.resp))).join(",");
    pair.succeed("shop", &["--to-redis-url", &urls]);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
    socket.connect(&old_address(&pair).into()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    assert!(Redis::over(socket).ask(&["AUTH", &key]).contains("permitted_ips"));

    pair.clusters[TARGET].signal(0, "STOP");
    for _ in 0..3 {
        let mut redis = pair.clusters[SOURCE].redis(0, &key, 0);
        wait_for("a write", || (redis.ask(&["SET", "a", "1"]) == "OK").then_some(()));
    }
    let mut redis = pair.clusters[SOURCE].redis(0, &key, 0);
    pair.clusters[TARGET].kill(1);
    // The connection leads to the node that was killed, or to the one that has now lost its majority.
    assert_eq!(redis.read(), None);
    (0..3).step_by(2).for_each(|node| pair.clusters[TARGET].kill(node));
    let refusal = Redis::connect(old_address(&pair)).ask(&["AUTH", &key]);
    assert!(
        refusal.starts_with("-MASTERDOWN the API key has moved") && refusal.contains("cannot connect"),
        "{refusal}"
    );
}

#[test]
fn a_busy_client_gets_no_error_at_the_handover() {
    let mut pair = Pair::of([Cluster::start(3), Cluster::start(1)]);
    let key = pair.clusters[SOURCE].create_key(0, "shop").0;
    let clients = [0, 1, 2].map(|node| pair.clusters[SOURCE].redis(node, &key, 0)).map(|mut redis| {
        std::thread::spawn(move || {
            let mut replies = std::iter::from_fn(|| {
                redis.stream.write_all(b"RPUSH jobs 1\r\n").ok()?;
                redis.stream.peek(&mut [0]).ok().and_then(|_| redis.read())
            });
            replies.find(|reply| reply.contains("the API key is moving") || reply.contains("the API key has moved"))
        })
    });
    pair.succeed("shop", &["--to-redis-url", &url(&pair.clusters[TARGET])]);
    assert_eq!(clients.map(|client| client.join().unwrap()), [None, None, None]);
}

#[test]
fn silent_nodes_end_a_relayed_connection_and_prevent_a_careful_delete() {
    let mut pair = Pair::of([Cluster::start(3), Cluster::start(1)]);
    let key = pair.clusters[SOURCE].create_key(0, "shop").0;
    pair.succeed("shop", &["--to-redis-url", &url(&pair.clusters[TARGET])]);
    let mut redis = pair.clusters[SOURCE].redis(0, &key, 0);
    pair.clusters[TARGET].signal(0, "STOP");
    assert_eq!(redis.read(), None);
    pair.clusters[SOURCE].kill(2);
    wait_for("the refusal", || {
        let (exit, printed) = pair.run(&["--profile", "source", "keys", "delete", "--if-moved", "shop"], None);
        assert_ne!(exit, Some(0));
        printed.contains("of 3 nodes have counted").then_some(())
    });
}

#[test]
fn a_wrong_url_or_certificate_is_refused_before_the_move_begins() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [[certificate, private_key], [untrusted, _]] = dirs.each_ref().map(|dir| self_signed(dir.path()));
    let tls = format!("public_tls_certificate = {certificate:?}\npublic_tls_key = {private_key:?}");
    let (mut pair, third) = (Pair::of([Cluster::start(1), Cluster::start_with(1, &tls)]), Cluster::start(1));
    let key = pair.clusters[SOURCE].create_key(0, "shop").0;
    let (target, closed) =
        (&pair.clusters[TARGET].nodes[0], TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    let right = format!("rediss://localhost:{}", target.resp.port());
    for (urls, ca, cause) in [
        (url(&pair.clusters[SOURCE]), &certificate, "the source itself"),
        (url(&third), &certificate, "belongs to the cluster"),
        (format!("redis://{closed}"), &certificate, "Connection refused"),
        (format!("redis://{}", target.private), &certificate, "this is an HTTP port"),
        (format!("redis://{}", target.resp), &certificate, "requires TLS"),
        (format!("{right},redis://{}", target.resp), &certificate, "has no TLS"),
        (format!("rediss://{}", target.resp), &certificate, "valid for that host"),
        (format!("redis://:secret@{}/0", target.resp), &certificate, "without a password"),
        (right.clone(), &untrusted, "signed by the CA"),
        (right.clone(), &private_key, "holds no certificate"),
    ] {
        for step in [&["--prepare"][..], &[]] {
            let (exit, printed) = pair.carry(
                "shop",
                &[step, &["--to-redis-url", &urls, "--to-redis-ca", ca.to_str().unwrap()]].concat(),
                None,
            );
            assert!(exit != Some(0) && printed.contains(cause) && !printed.contains("secret"), "{urls}: {printed}");
        }
    }
    for profile in ["source", "target"] {
        assert!(!pair.run(&["--profile", profile, "keys", "list"], None).1.contains(" is "), "the move has begun");
    }
    let options = ["--to-redis-url", &right, "--to-redis-ca", certificate.to_str().unwrap()];
    pair.carry("shop", &options, Some((&["freeze"], Fault::KillCommand)));
    pair.succeed("shop", &["--abort"]);
    // The abort has removed the relay.
    assert!(!pair.succeed("shop", &[]).contains("relayed"));
    assert!(Redis::connect(old_address(&pair)).ask(&["AUTH", &key]).starts_with("-ERR the API key has moved"));
    pair.succeed("shop", &options);
    assert_eq!(Redis::login_at(old_address(&pair), &key).ask(&["PING"]), "PONG");
}
