//! Nodes encrypt their connections by the instance secret, and allow plain text only below feature level 11.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

use crate::harness::{PATIENCE, cluster::Cluster, wait_for};

const TLS_HANDSHAKE: u8 = 0x16;
/// An empty SETTINGS frame, with which both ends of HTTP/2 begin.
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

/// The bytes of each direction of each connection.
type Streams = Arc<Mutex<Vec<Vec<u8>>>>;

/// Relays the connections at `public` to `hidden`, and records them.
fn tap(public: SocketAddr, hidden: SocketAddr, streams: Streams) {
    let listener = TcpListener::bind(public).unwrap();
    let copy = move |mut from: TcpStream, mut to: TcpStream| {
        let streams = streams.clone();
        thread::spawn(move || {
            let (mut seen, mut buffer) = (Vec::new(), [0; 4096]);
            while let Ok(length @ 1..) = from.read(&mut buffer)
                && to.write_all(&buffer[..length]).is_ok()
            {
                seen.extend_from_slice(&buffer[..length]);
            }
            drop(to.shutdown(Shutdown::Both));
            streams.lock().unwrap().push(seen);
        });
    };
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            if let Ok(far) = TcpStream::connect(hidden) {
                copy(near.try_clone().unwrap(), far.try_clone().unwrap());
                copy(far, near);
            }
        }
    });
}

#[test]
fn a_new_cluster_sends_no_plain_text_from_its_founding_on() {
    const VALUE: &str = "card-4111-1111-1111-1111";
    let (mut cluster, streams) = (Cluster::plan(3).founder().configure(), Streams::default());
    for node in &mut cluster.nodes {
        let hidden = SocketAddr::from(([127, 0, 0, 2], node.peer.port()));
        node.environment =
            vec![("INSIDB_PEER_ADDRESS", hidden.to_string()), ("INSIDB_PEER_ADVERTISE", node.peer.to_string())];
        tap(node.peer, hidden, streams.clone());
    }
    cluster.start_all();
    for (node, store) in [(0, "/vs"), (1, "/vs"), (2, "/cache")] {
        cluster.set_until_done(node, &cluster.root_key, store, "payment", VALUE);
    }
    drop(cluster);
    // Each tap holds the list, and so does each direction of a connection until it ends.
    wait_for("the connections to end", || (Arc::strong_count(&streams) == 1 + 3).then_some(()));
    let streams = streams.lock().unwrap();
    let used = Vec::from_iter(streams.iter().filter(|stream| !stream.is_empty()));
    assert!(used.len() >= 6, "the nodes have bypassed the taps");
    for stream in used {
        assert_eq!(stream[0], TLS_HANDSHAKE);
        assert!(!stream.windows(VALUE.len()).any(|bytes| bytes == VALUE.as_bytes()));
    }
}

/// Whether a node answers a caller that begins as a node of 0.7.0 does.
fn answers_plain_caller(address: SocketAddr) -> bool {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", SETTINGS].concat()).unwrap();
    socket.read_exact(&mut [0]).is_ok()
}

/// Answers as a node of 0.7.0 does, and returns whether one of the next twenty connections has no TLS.
fn gets_plain_call(listener: &TcpListener) -> bool {
    listener.set_nonblocking(true).unwrap();
    (0..20).any(|_| {
        let (mut socket, _) = wait_for("a node to call", || listener.accept().ok());
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        drop(socket.write_all(SETTINGS));
        let mut first = [0; 4096];
        matches!(socket.read(&mut first), Ok(1..)) && first[0] != TLS_HANDSHAKE
    })
}

#[test]
fn plain_peers_are_allowed_at_level_10_and_refused_from_level_11_on() {
    let mut cluster = Cluster::start_with(3, "feature_level_max = 10");
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.peer));
    assert!(addresses.iter().all(|address| answers_plain_caller(*address)));
    cluster.stop(2);
    assert!(gets_plain_call(&TcpListener::bind(addresses[2]).unwrap()));

    cluster.replace_settings("");
    for node in [2, 1, 0] {
        if cluster.is_running(node) {
            cluster.stop(node);
        }
        cluster.restart(node);
        cluster.await_voters();
    }
    wait_for("level 11", || (cluster.root(0).get("/ping").json()["feature_level"].as_u64()? >= 11).then_some(()));
    wait_for("the status to name the plain caller", || {
        assert!(!addresses.iter().any(|address| answers_plain_caller(*address)));
        cluster.status(0).to_string().contains("0.7.0 do. Install this release").then_some(())
    });

    // A member that restarts without a quorum stays strict, even if it gets the hold again. So is a node that joins.
    (0..3).for_each(|node| cluster.kill(node));
    let earlier = TcpListener::bind(addresses[2]).unwrap();
    cluster.replace_settings("feature_level_max = 10");
    cluster.configure(0);
    cluster.spawn(0);
    assert!(!gets_plain_call(&earlier));
    assert!(!answers_plain_caller(addresses[0]));
    cluster.kill(0);
    cluster.wipe(1);
    cluster.spawn(1);
    wait_for("the reason in its log", || {
        assert!(!gets_plain_call(&earlier));
        cluster.log_text(1).contains("answers in plain text").then_some(())
    });
}

#[test]
fn a_node_that_is_not_admitted_yet_can_still_get_the_hold() {
    // Without a leader, the cluster admits nobody.
    let mut cluster = Cluster::start_with(2, "feature_level_max = 10");
    cluster.kill(cluster.leader());
    let new = cluster.reserve();
    for (starts, (settings, is_allowed)) in (1..).zip([("", false), ("feature_level_max = 10", true)]) {
        cluster.replace_settings(settings);
        cluster.configure(new);
        cluster.spawn(new);
        wait_for("its start", || (cluster.log_text(new).matches("node started").count() == starts).then_some(()));
        assert_eq!(answers_plain_caller(cluster.nodes[new].peer), is_allowed);
        cluster.kill(new);
    }
}
