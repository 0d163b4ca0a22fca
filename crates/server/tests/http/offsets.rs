//! Pages by `offset` while other keys are written.

use insidb_testkit::Random;
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::harness::{Client, Server};

/// Fewer than the largest page, which therefore lists them all without any rank.
const KEYS: u64 = 900;

fn page(client: &mut Client, store: &str, offset: usize, limit: usize) -> Vec<Value> {
    let answer = client.get(&format!("/{store}/iterate?prefix=k:&offset={offset}&limit={limit}")).json();
    answer.as_array().unwrap_or_else(|| panic!("{answer}")).clone()
}

fn fill() -> Vec<Value> {
    Vec::from_iter((0..KEYS).filter(|number| number % 4 > 0).map(|number| json!(["SET", format!("k:{number:03}"), 1])))
}

/// Commands that create, change or remove keys, in the listing and beside it.
fn change(random: &mut Random) -> Vec<Value> {
    let mut key = || format!("{}{:03}", random.pick(&["k:", "k:", "k:", "k", "l:"]), random.below(KEYS));
    let (key, other) = (key(), key());
    let command = match random.below(400) {
        0 => return [vec![json!(["FLUSHDB"])], fill()].concat(),
        number => match number % 12 {
            0..3 => json!(["SET", key, 1]),
            3 => json!(["DEL", key]),
            4 => json!(["RENAME", key, other]),
            5 => json!(["SADD", key, "member"]),
            6 => json!(["SREM", key, "member"]),
            7 => json!(["PEXPIRE", key, random.between(1, 5)]),
            8 => json!(["HSETEX", key, "PX", random.between(1, 5), "FIELDS", 1, "field", 1]),
            9 => json!(["APPEND", key, "x".repeat(3_000)]),
            // The name is `k:0` and a byte that is not UTF-8.
            10 => json!(["SET", {"base64": "azow/w=="}, 1]),
            _ => json!(["DEL", {"base64": "azow/w=="}]),
        },
    };
    vec![command]
}

#[test]
fn each_page_is_what_counting_from_the_first_key_gives() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut client, mut random) = (server.client(&server.create_key("tenant")), Random::new(1));
    for (store, route) in [("vs", "/redis/0/pipeline"), ("cache", "/redis/1/pipeline")] {
        assert_eq!(client.post(route, json!(fill())).status, 200);
        let (mut offset, mut compared) = (0, 0);
        while compared < 200 {
            for _ in 0..random.below(6) {
                assert_eq!(client.post(route, json!(change(&mut random))).status, 200);
            }
            let limit = *random.pick(&[1, 7, 40]);
            let [before, found, after] = [(0, 1_000), (offset, limit), (0, 1_000)]
                .map(|(offset, limit)| page(&mut client, store, offset, limit));
            // A key may have expired meanwhile.
            if before == after {
                assert_eq!(found, Vec::from_iter(before.into_iter().skip(offset).take(limit)), "{store} at {offset}");
                compared += 1;
            }
            offset = if found.is_empty() { 250 } else { offset.max(250) + found.len() };
        }
    }
}
