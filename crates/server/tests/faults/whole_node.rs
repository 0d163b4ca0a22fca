//! A password's tenant and its history share a small disk.

use std::fs;

use serde_json::json;
use tempfile::tempdir;

use crate::{
    harness::{Server, books::until_served, redis::Redis, wait_for},
    small_disk::SmallDisk,
};

const PASSWORD: &str = "0f9c41d7b2e85a36c0de";
const MIB: u64 = 1 << 20;

/// Half a megabyte that compresses little.
fn noise(seed: u64) -> String {
    let numbers =
        std::iter::successors(Some(seed), |it| Some(it.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1)));
    numbers.take(500_000).map(|it| char::from(33 + ((it >> 40) % 94) as u8)).collect()
}

#[test]
fn the_history_gives_way_before_a_write_is_refused_and_the_tenant_gets_out_by_itself() {
    let dir = tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path(), "512m") else { return };
    let data = dir.path().join("data");
    let server = Server::start_with(&data, &[], &[("INSIDB_PASSWORD", PASSWORD)]);
    let limits = || until_served(|| server.client(PASSWORD).get("/limits")).json();
    let quota_bytes = || limits()["max_limits"]["bytes_on_disk"].as_u64().unwrap();
    let has_undo = || server.admin("POST", "/admin/history", r#"{"key_uuid":"default"}"#).text().contains("position");
    wait_for("an undo", || has_undo().then_some(()));
    let whole_bytes = quota_bytes();
    assert!((100 * MIB..384 * MIB).contains(&whole_bytes), "{whole_bytes}");

    let (mut redis, mut count) = (Redis::login(&server, PASSWORD), 0);
    let refusal = loop {
        match redis.ask(&["RPUSH", &format!("list{}", count / 10), &noise(count)]) {
            reply if reply.starts_with('-') => break reply,
            _ => count += 1,
        }
    };
    assert!(refusal.starts_with("-OOM") && refusal.contains("Value Store") && count > 200, "{count}: {refusal}");
    wait_for("the doctor", || {
        server.admin("GET", "/admin/cluster/status", "").text().contains("no_undo").then_some(())
    });
    assert!(disk.free_bytes() > 16 * MIB);
    assert_eq!(redis.ask(&["LPOP", "list0"]), noise(0));
    assert_eq!(redis.pipeline(&["EXPIRE list1 100", "DEL list2", "FLUSHALL"]), ["1", "1", "OK"]);
    wait_for("the space", || (disk.free_bytes() > whole_bytes).then_some(()));
    wait_for("an undo", || has_undo().then_some(()));

    // Another program takes space, and then an admin sets the quota.
    fs::write(dir.path().join("ballast"), vec![1; usize::try_from(whole_bytes / 2).unwrap()]).unwrap();
    wait_for("a smaller quota", || (quota_bytes() < whole_bytes * 3 / 4).then_some(()));
    let fixed = json!({"key_uuid": "default", "limits": {"bytes_on_disk": 5}}).to_string();
    assert_eq!(server.admin("POST", "/admin/limits/set", &fixed).status, 200);
    assert_eq!((quota_bytes(), &limits()["max_limits"]["auto_quotas"]), (5, &json!(null)));
}
