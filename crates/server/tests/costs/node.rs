//! A node in this process. Its requests run on the test's thread, and Raft on another.

use std::sync::Arc;

use axum::{body::Body, http::Request};
use consensus::env::System;
use futures_util::StreamExt;
use insidb_harness::{BASE, wait_for};
use serde_json::{Value, json};
use server::embed::{self, Embedded, World};
use storage::fs::OsDisk;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, duplex},
    runtime::{Builder, Runtime},
};

use crate::meter::measure;

const SECRET: &str = "the secret of the test of costs";
/// How much of a response is kept.
const KEPT_BYTES: u64 = 64 * 1024;

pub(crate) struct Node {
    pub(crate) embedded: Arc<Embedded>,
    /// The API key of the next requests.
    pub(crate) key: String,
    /// The requests that have exceeded a bound.
    pub(crate) faults: Vec<String>,
    /// The work of the last request.
    pub(crate) steps: u64,
    pub(crate) requests: Runtime,
    _raft: Runtime,
    _dir: TempDir,
}

impl Node {
    pub(crate) fn start() -> Self {
        let (dir, raft) =
            (TempDir::new().unwrap(), Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());
        let data_dir = dir.path().join("data");
        embed::create_data_dir(&data_dir, uuid::Uuid::max(), 1, true).unwrap();
        let network = Box::new(peer::Grpc::new(None));
        let world = World { disk: Arc::new(OsDisk), env: Arc::new(System::new()), network, address: String::new() };
        let settings =
            format!("data_dir = {data_dir:?}\nnew_key_rate_per_second = 10000000\nrequest_timeout_ms = 60000");
        let embedded = Arc::new(raft.block_on(Embedded::start(&settings, SECRET, world)).unwrap());
        wait_for("the node to serve", || raft.block_on(embedded.missing()).is_none().then_some(()));
        let requests = Builder::new_current_thread().enable_time().build().unwrap();
        let mut node =
            Self { embedded, key: String::new(), faults: Vec::new(), steps: 0, requests, _raft: raft, _dir: dir };
        node.key = node.create_key();
        node
    }

    pub(crate) fn create_key(&mut self) -> String {
        let (path, body) = (format!("{BASE}/admin/api/create"), json!({"key_name": "tenant"}).to_string());
        let (_, made) = self.with_key(&embed::root_key(SECRET), |node| node.http("setup", "POST", &path, body));
        let key = serde_json::from_str::<Value>(&made).unwrap()["key"].as_str().unwrap().to_owned();
        // Only a tenant that has chosen its databases has FLUSHALL.
        let (path, body) = (
            format!("{BASE}/admin/limits/set"),
            json!({"api_key": key, "limits": {"databases": 3, "cache_databases": [1, 2], "cluster": true}}),
        );
        let (status, _) =
            self.with_key(&embed::root_key(SECRET), |node| node.http("setup", "POST", &path, body.to_string()));
        assert_eq!(status, 200);
        key
    }

    pub(crate) fn with_key<T>(&mut self, key: &str, requests: impl FnOnce(&mut Self) -> T) -> T {
        let own = std::mem::replace(&mut self.key, key.to_owned());
        let output = requests(self);
        self.key = own;
        output
    }

    /// Returns the status and the start of the body.
    pub(crate) fn http(&mut self, what: &str, method: &str, path: &str, body: String) -> (u16, String) {
        let without_json = body.is_empty();
        let request = Request::builder().method(method).uri(path).header("authorization", &self.key);
        let (request, embedded) = (request.body(Body::from(body)).unwrap(), self.embedded.clone());
        self.run(
            what,
            without_json,
            fair::task(async {
                let response = embedded.request(path.contains("/admin/"), request).await;
                let (status, mut start) = (response.status().as_u16(), Vec::new());
                let mut pieces = response.into_body().into_data_stream();
                while let Some(piece) = pieces.next().await.transpose().unwrap() {
                    start.extend(piece.iter().take(KEPT_BYTES as usize - start.len()));
                    // A watch says `live` after its snapshot, and `alive` without one.
                    if piece[piece.len().saturating_sub(200)..].windows(10).any(|bytes| bytes == b"live\ndata:") {
                        break;
                    }
                    tokio::task::yield_now().await;
                }
                (status, String::from_utf8_lossy(&start).into_owned())
            }),
        )
    }

    /// Sends commands to the Cache on a new connection. Returns the start of their replies.
    pub(crate) fn redis(&mut self, what: &str, commands: &[&[&str]]) -> String {
        let (mut input, embedded) = (Vec::new(), self.embedded.clone());
        for args in [&[&["AUTH", &self.key][..], &["SELECT", "1"]], commands, &[&["QUIT"]]].concat() {
            resp::request::write(&mut input, args);
        }
        let replies = self.run(what, true, async {
            let (client, server) = duplex(64 * 1024);
            let ((mut replies, mut requests), mut start) = (tokio::io::split(client), Vec::new());
            let send = async { requests.write_all(&input).await };
            let receive = async {
                (&mut replies).take(KEPT_BYTES).read_to_end(&mut start).await.unwrap();
                tokio::io::copy(&mut replies, &mut tokio::io::sink()).await.unwrap();
            };
            // The server waits for the client to close, unless it is dropped here.
            tokio::select! {
                _ = async { tokio::join!(send, receive) } => {}
                () = async { fair::task(embedded.serve_redis(server)).await; std::future::pending().await } => {}
            }
            String::from_utf8_lossy(&start).into_owned()
        });
        replies.strip_prefix("+OK\r\n+OK\r\n").unwrap_or(&replies).to_owned()
    }

    fn run<T>(&mut self, what: &str, without_json: bool, request: impl Future<Output = T>) -> T {
        let (output, steps, fault) = measure(&self.embedded, without_json, || self.requests.block_on(request));
        self.steps = steps;
        self.faults.extend(fault.map(|fault| format!("{what}: {fault}")));
        output
    }

    /// Fails if any request has exceeded a bound, or has left a reservation.
    pub(crate) fn finish(self) {
        assert!(self.faults.is_empty(), "{}", self.faults.join("\n"));
        drop(self.requests);
        let ledger = self.embedded.ledger();
        let pools = [
            &ledger.slots,
            &ledger.scans,
            &ledger.connections,
            &ledger.body_bytes,
            &ledger.work_bytes,
            &ledger.answer_bytes,
        ];
        assert_eq!(pools.map(|pool| pool.taken()), [0; 6]);
    }
}
