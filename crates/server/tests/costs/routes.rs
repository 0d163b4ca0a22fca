//! Every route of the public listener, with each of a few large bodies and queries that together fit all of them.

use insidb_harness::BASE;
use serde_json::{Value, json};

use crate::{neighbours::Neighbours, node::Node};

const MIB: usize = 1 << 20;
const QUERIES: [&str; 8] = [
    "",
    "key=large:0",
    "prefix=small&offset=29000&limit=1000",
    "prefix=small&offset=29000&limit=1000&entries=true",
    "prefix=small&limit=100000",
    "prefix=large&entries=true",
    "prefix=large&snapshot=true",
    "prefix=small&snapshot=true",
];

/// Each character takes six bytes in JSON.
fn large_value() -> String {
    "\u{1}".repeat(MIB)
}

fn bodies() -> Vec<String> {
    let (key, value) = ("k".repeat(MIB), large_value());
    let keys = |prefix, count| Vec::from_iter((0..count).map(|number| format!("{prefix}:{number}")));
    let bodies = [
        json!({"key": key, "value": "1"}),
        json!({"key": "large:0", "value": value}),
        json!({"key": "large:0", "old_value": value, "new_value": value}),
        json!({"key": "large:0", "ttl_ms": 1_000_000_000}),
        json!({"key": "large:0"}),
        json!({"keys": keys("large", 15)}),
        json!({"keys": keys("small", 1_000)}),
        json!({"keys": vec!["k"; 200_000]}),
        json!({"prefix": "large", "entries": true}),
        json!({"prefix": "small:1"}),
        json!({"ids": vec![0; 10_000]}),
        json!({"writes": vec![json!({"op": "set", "key": "k", "value": "v".repeat(1_000)}); 1_000]}),
        json!({"writes": vec![json!({"op": "check"}); 50_000]}),
        json!([vec!["MGET"], vec!["large:1"; 15]].concat()),
        json!(vec![["GET", "large:1"]; 15]),
        json!("v".repeat(MIB - 2)),
    ];
    bodies.iter().map(Value::to_string).collect()
}

fn fill(node: &mut Node, prefix: &str, count: usize, value: &str) {
    let keys = Vec::from_iter((0..count).map(|number| format!("{prefix}:{number}")));
    let sets = Vec::from_iter(keys.iter().map(|key| ["SET", key, value]));
    for database in ["0", "1"] {
        // The log keeps what a connection has written, so each writes about one large value.
        for sets in sets.chunks(MIB.div_ceil(1_000 + value.len())) {
            let select = ["SELECT", database];
            node.redis("setup", &Vec::from_iter([&select[..]].into_iter().chain(sets.iter().map(|set| &set[..]))));
        }
    }
}

#[test]
fn every_route_reserves_its_memory_and_works_in_slices() {
    let (mut node, bodies, mut never_served) = (Node::start(), bodies(), Vec::new());
    let description: Value = serde_json::from_str(include_str!("../../../../openapi.json")).unwrap();
    fill(&mut node, "small", 30_000, "v");
    let paths = description["paths"].as_object().unwrap().iter();
    let (mut has_large, neighbours) = (false, Neighbours::new(&mut node));
    for (path, methods) in paths.filter(|(path, _)| path.starts_with(BASE) && !path.contains("/admin/")) {
        for (method, route) in methods.as_object().unwrap().iter().filter(|(_, route)| route["responses"].is_object()) {
            fill(&mut node, "large", if has_large { 1 } else { 16 }, &large_value());
            has_large = !path.ends_with("clear");
            let (method, path) = (method.to_uppercase(), path.replace("{command}/{key}", "get/large:0"));
            let requests: Vec<(&str, &str)> = match route.get("requestBody") {
                Some(_) => {
                    bodies.iter().map(|body| (if path.ends_with("raw") { QUERIES[1] } else { "" }, &**body)).collect()
                }
                None => QUERIES.map(|query| (query, "")).into(),
            };
            let (query, body) = requests.iter().min_by_key(|(query, body)| (query.is_empty(), body.len())).unwrap();
            let small = format!("{path}?{query}");
            neighbours.check_crowd(
                &mut node,
                &small,
                |_| (),
                |node| drop(node.http(&small, &method, &small, (*body).to_owned())),
            );
            let mut is_served = route["tags"][0] == "system";
            for (query, body) in requests {
                let what = format!("{method} {path}?{query} {body:.40}");
                let (status, _) = node.http(&what, &method, &format!("{path}?{query}"), body.to_owned());
                is_served |= matches!(status, 200..300 | 409 | 412);
                if method == "GET" && status == 200 {
                    neighbours.check_unread_response(&mut node, &format!("{path}?{query}"));
                }
            }
            never_served.extend((!is_served).then(|| format!("{method} {path}")));
        }
    }
    node.finish();
    assert!(never_served.is_empty(), "add a body or a query for {never_served:?}");
}
