//! What a request costs beyond its own allocations: copies in the state machine, old versions, and work that tenants repeat.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use axum::{body::Body, http::Request};
use futures_util::StreamExt;
use insidb_harness::wait_for;
use tokio::{
    io::{AsyncWriteExt, duplex},
    time::sleep,
};

use crate::{
    meter::{COPIES, MARKED, marked_bytes},
    node::Node,
};

const TENANTS: usize = 200;
/// The values that one neighbour keeps rewriting.
const VALUES: i64 = 4;
/// The keys with long values that one pipeline names.
const LONG_KEYS: u64 = 16;

pub(crate) struct Neighbours {
    keys: Vec<String>,
    mark: usize,
}

impl Neighbours {
    pub(crate) fn new(node: &mut Node) -> Self {
        static MARKS: AtomicUsize = AtomicUsize::new(0);
        let keys = (0..TENANTS).map(|_| node.create_key()).collect();
        let neighbours = Self { keys, mark: MARKS.fetch_add(1, Relaxed) };
        neighbours.rewrite(node);
        assert!(MARKED[neighbours.mark].load(Relaxed) >= VALUES, "the allocator's count misses stored values");
        neighbours
    }

    fn rewrite(&self, node: &mut Node) {
        let value = "v".repeat(marked_bytes(self.mark));
        for number in 0..VALUES {
            node.with_key(&self.keys[0], |node| node.redis("setup", &[&["SET", &format!("marked{number}"), &value]]));
        }
    }

    /// Rewrites a neighbour's values, and waits until their old versions are freed or in the ledger.
    fn await_release(&self, node: &mut Node, what: &str) {
        self.rewrite(node);
        wait_for(&format!("the old versions that {what} keeps"), || {
            // A command that is still running ends.
            node.requests.block_on(async { sleep(Duration::from_millis(1)).await });
            let old_bytes = (MARKED[self.mark].load(Relaxed) - VALUES).max(0) as usize * marked_bytes(self.mark);
            (old_bytes <= node.embedded.ledger().work_bytes.taken()).then_some(())
        });
    }

    /// Sends a command in a pipeline whose replies nobody reads.
    pub(crate) fn check_unread_command(&self, node: &mut Node, what: &str, command: &[&str]) {
        node.redis("setup", &[&["SET", "filler", &"v".repeat(100_000)]]);
        let (mut input, embedded, get) = (Vec::new(), node.embedded.clone(), ["GET", "filler"]);
        for args in [&["AUTH", &node.key][..], &["SELECT", "1"], command, &get, &get] {
            resp::request::write(&mut input, args);
        }
        let connection = node.requests.spawn(async move {
            let (mut client, server) = duplex(64 * 1024);
            drop(tokio::join!(client.write_all(&input), fair::task(embedded.serve_redis(server))));
        });
        node.requests.block_on(async { sleep(Duration::from_millis(5)).await });
        self.await_release(node, what);
        connection.abort();
        drop(node.requests.block_on(connection));
    }

    /// Takes only the first piece of a response.
    pub(crate) fn check_unread_response(&self, node: &mut Node, path: &str) {
        let request = Request::builder().uri(path).header("authorization", &node.key).body(Body::empty()).unwrap();
        let pieces = node.requests.block_on(async {
            let mut pieces = node.embedded.request(false, request).await.into_body().into_data_stream();
            drop(pieces.next().await);
            pieces
        });
        self.await_release(node, path);
        node.requests.block_on(async { drop(pieces) });
    }

    /// A request must not do much more work after all neighbours have sent it too. `restore` undoes its effects.
    pub(crate) fn check_crowd(
        &self,
        node: &mut Node,
        what: &str,
        restore: impl Fn(&mut Node),
        request: impl Fn(&mut Node),
    ) {
        let [_, alone, in_crowd] = [0, 0, TENANTS].map(|tenants| {
            restore(node);
            self.keys[..tenants].iter().for_each(|key| node.with_key(key, &request));
            request(node);
            node.steps
        });
        if in_crowd > 2 * alone + 200 {
            node.faults.push(format!("{what}: {in_crowd} steps among {TENANTS} tenants, and {alone} alone"));
        }
    }
}

/// Sends a command for each of several long values. Applying the commands may copy only what they have copied themselves, and were
/// so charged for.
pub(crate) fn check_long_values(node: &mut Node, what: &str, command: impl Fn(&str) -> Vec<String>) {
    let (keys, value) = (Vec::from_iter((0..LONG_KEYS).map(|number| format!("long{number}"))), "v".repeat(1 << 20));
    for key in &keys {
        if node.redis("setup", &[&["STRLEN", key]]) != format!(":{}\r\n+OK\r\n", value.len()) {
            node.redis("setup", &[&["SET", key, &value]]);
        }
    }
    let commands = Vec::from_iter(keys.iter().map(|key| command(key)));
    let commands = Vec::from_iter(commands.iter().map(|args| Vec::from_iter(args.iter().map(String::as_str))));
    let before = COPIES.each_ref().map(|count| count.load(Relaxed));
    node.redis(what, &Vec::from_iter(commands.iter().map(Vec::as_slice)));
    let [own, elsewhere] = [0, 1].map(|at| COPIES[at].load(Relaxed) - before[at]);
    if elsewhere >= 4 * own + LONG_KEYS {
        node.faults.push(format!("{what}: applying it made {elsewhere} copies of long values, and the request {own}"));
    }
}
