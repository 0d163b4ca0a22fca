//! Tests iterate with `delimiter` and `values=false`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Client, Server, encode, wait_for};

/// The keys and folders of all pages, in order.
fn list(client: &mut Client, store: &str, prefix: &str, delimiter: &str, limit: usize) -> Vec<String> {
    let mut body = json!({"prefix": prefix, "entries": true, "delimiter": delimiter, "limit": limit});
    let mut all = Vec::new();
    loop {
        let page = client.post(&format!("/{store}/iterate"), body.clone()).json();
        let keys = page["entries"].as_array().unwrap().iter().map(|entry| &entry["key"]);
        let names = keys.chain(page["folders"].as_array().into_iter().flatten());
        let names: BTreeSet<_> = names.map(|name| name.as_str().unwrap().to_owned()).collect();
        assert!(names.len() == limit || (names.len() < limit && page["next"].is_null()), "{page}");
        all.extend(names);
        if page["next"].is_null() {
            return all;
        }
        body["after"] = page["next"].clone();
    }
}

#[test]
fn pages_of_any_size_list_each_key_or_folder_once() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    let parts = ["", "a", "/", "0", "::", "é"];
    let keys = parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| format!("{a}{b}{c}"))));
    let keys: BTreeSet<_> = keys.filter(|key| !key.is_empty()).collect();
    for store in ["vs", "cache"] {
        let writes: Vec<Value> = keys.iter().map(|key| json!({"op": "set", "key": key, "value": "v"})).collect();
        assert_eq!(client.post(&format!("/{store}/batch"), json!({"writes": writes})).status, 200);
        for (prefix, delimiter) in [("", "/"), ("a", "/"), ("a/", "/"), (":", "::"), ("", "é"), ("none", "/")] {
            let name = |key: &String| {
                let rest = key.strip_prefix(prefix)?;
                Some(format!("{prefix}{}", rest.split_inclusive(delimiter).next().unwrap_or_default()))
            };
            let expected = Vec::from_iter(keys.iter().filter_map(name).collect::<BTreeSet<_>>());
            for limit in [1, 7, 1_000] {
                assert_eq!(
                    list(&mut client, store, prefix, delimiter, limit),
                    expected,
                    "{prefix} {delimiter} {limit}"
                );
            }
        }
    }
}

#[test]
fn sizes_replace_values_and_a_folder_ends_with_its_keys() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut client = server.client(&server.create_key("tenant"));
    client.post("/vs", json!({"key": "k", "value_base64": "/w8A"}));
    client.post("/vs", json!({"key": "gone/k", "value": "v", "ttl_ms": 1}));
    let path = format!("/vs/iterate?entries=true&values=false&delimiter={}", encode("/"));
    let expected = json!({"entries": [{"key": "k", "size": 3, "revision": 1}]});
    wait_for("the folder to end", || (client.get(&path).json() == expected).then_some(()));

    for (query, cause) in [("delimiter=", "empty"), ("delimiter=/&offset=1", "`after`"), ("values=0", "`values`")] {
        let refused = client.get(&format!("/vs/iterate?entries=true&{query}"));
        assert!(refused.status == 400 && refused.text().contains(cause), "{}", refused.text());
    }
    let keys = client.get("/vs/iterate?prefix=k&delimiter=/");
    assert_eq!((keys.status, keys.text()), (400, "`delimiter`, `values` and `types` need `entries=true`"));
}
