//! A node whose machine was suspended. It runs inside this process, on a clock that the test stops.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{Request, StatusCode, header::AUTHORIZATION},
};
use consensus::env::Suspendable;
use server::{
    embed::{Embedded, World, create_data_dir, root_key},
    peer::Grpc,
};
use storage::fs::{Disk, faulty::FaultyDisk};
use uuid::Uuid;

use crate::harness::PATIENCE;

const SECRET: &str = "a secret for one test";

async fn get(node: &Embedded) -> StatusCode {
    let request = Request::get("/db/api/v1/vs?key=absent").header(AUTHORIZATION, root_key(SECRET));
    node.request(false, request.body(Body::empty()).unwrap()).await.status()
}

async fn await_serving(node: &Embedded) {
    let serving = async {
        while node.missing().await.is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(PATIENCE, serving).await.unwrap();
}

/// During the suspension, other nodes may have treated its lease as expired and acknowledged changes that it has not
/// seen.
#[tokio::test]
async fn a_node_that_was_suspended_serves_nobody_until_its_lease_is_renewed() {
    let home = tempfile::tempdir().unwrap();
    let data_dir = home.path().join("data");
    create_data_dir(&data_dir, Uuid::from_u128(7), 1, true).unwrap();
    // Incoming snapshots are stored on the real disk.
    std::fs::create_dir(data_dir.join("store")).unwrap();
    let (disk, env) = (FaultyDisk::new(), Arc::new(Suspendable::default()));
    disk.create_dir(&data_dir).unwrap();
    let world =
        World { disk: Arc::new(disk), env: env.clone(), network: Box::new(Grpc::new(None)), address: String::new() };
    let settings = format!("data_dir = {data_dir:?}\nlog_segment_bytes = 1048576\n");
    let node = Embedded::start(&settings, SECRET, world).await.unwrap();
    await_serving(&node).await;
    assert_eq!(get(&node).await, StatusCode::NOT_FOUND);

    env.suspend(Duration::from_secs(3));
    assert_eq!(get(&node).await, StatusCode::SERVICE_UNAVAILABLE);
    await_serving(&node).await;
    assert_eq!(get(&node).await, StatusCode::NOT_FOUND);
    node.stop().await.unwrap();
}
