//! `insic top`.

use serde_json::json;

use crate::binary::Insic;
use crate::scripted::{Reply, Server};

#[test]
fn top_prints_each_tenant_with_its_refusals() {
    let total = json!({
        "requests": 150, "bytes_in": 2048, "bytes_out": 10, "hits": 3, "misses": 1, "evictions": 0,
        "refusals": {"forbidden": 1, "rate_limited": 70}, "latency_p50_us": 512, "latency_p99_us": 8192,
    });
    let tenants = json!([{"key_name": "shop\u{1b}[2J", "key_uuid": "u", "total": total}]);
    let stats = json!({"tenants": tenants, "seconds": 60, "nodes": 3, "nodes_answered": 2});
    let server = Server::start([Reply::json(200, &stats.to_string())]);
    let insic = Insic::of(&server);
    let printed = insic.run(&["top", "--minutes", "1"]).says("2 of 3 nodes").stdout.clone();
    let row = printed.lines().nth(1).unwrap().split_whitespace().skip(1).collect::<Vec<_>>().join(" ");
    assert_eq!(row, "150 2.5 2.00 KiB 10 B 75 % 0 0.5 ms 8.2 ms 0.0 s 0.0 s 0 B 0 70 rate_limited, 1 forbidden");
    assert!(!printed.contains('\u{1b}'), "{printed}");
    insic.run(&["top", "--minutes", "61"]).is(2, "");
}

#[test]
fn top_sorts_by_the_figure_that_is_asked_for() {
    let tenant = |name, requests, processor_us| {
        let total = json!({
            "requests": requests, "bytes_in": 0, "bytes_out": 0, "hits": 0, "misses": 0, "evictions": 0, "refusals": {},
            "processor_us": processor_us,
        });
        json!({"key_name": name, "key_uuid": name, "total": total})
    };
    let tenants = [tenant("quiet", 900, 1), tenant("costly", 3, 5_000_000)];
    let stats = json!({"tenants": tenants, "seconds": 60, "nodes": 1, "nodes_answered": 1});
    let server = Server::start([Reply::json(200, &stats.to_string())]);
    let printed = Insic::of(&server).run(&["top", "--by", "cpu", "--limit", "1"]).stdout.clone();
    assert!(printed.contains("costly") && !printed.contains("quiet"), "{printed}");
}
