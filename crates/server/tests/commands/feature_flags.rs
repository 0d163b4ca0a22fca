//! Runs the SDK's example of feature flags, which `docs/recipes.md` quotes.
//!
//! Cargo builds no examples for tests. So the example is a module here, and the test starts its own program as each server.

#[path = "../../../client/examples/feature_flags.rs"]
mod example;

use std::{net::SocketAddr, process::Command};

use serde_json::json;

use crate::{
    harness::{Client, Server, wait_for},
    watch::Running,
};

/// The variable that makes the test's program run the example.
const IS_EXAMPLE: &str = "FEATURE_FLAGS_EXAMPLE";

#[test]
fn all_servers_follow_the_flag() {
    if std::env::var_os(IS_EXAMPLE).is_some() {
        return example::main().unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let node = Server::start(dir.path());
    let (key, uuid) = node.create_key_with_id("shop");
    let servers = [(); 2].map(|()| start(&node, &key));
    let all_show = |page: &str| {
        for (_, address) in &servers {
            wait_for(page, || (Client::connect(*address).get("/").text() == page).then_some(()));
        }
    };
    all_show("the old checkout\n");
    for (flag, page) in [("on", "the new checkout\n"), ("off", "the old checkout\n"), ("on", "the new checkout\n")] {
        assert_eq!(node.client(&key).post("/vs", json!({"key": "flags/new-checkout", "value": flag})).status, 200);
        all_show(page);
    }

    let addresses = [node.public, node.private, node.resp.unwrap()];
    node.kill();
    all_show("the new checkout\n");
    let node = Server::start_at(dir.path(), addresses);
    assert_eq!(node.client(&key).request("DELETE", "/vs", r#"{"key":"flags/new-checkout"}"#).status, 200);
    all_show("the old checkout\n");

    assert_eq!(node.admin("POST", "/admin/api/delete", &json!({ "key_uuid": uuid }).to_string()).status, 200);
    for (server, _) in servers {
        // The error of `main` fails the test program that runs it.
        server.ends(101, "Unauthorized");
    }
}

fn start(node: &Server, key: &str) -> (Running, SocketAddr) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "feature_flags::all_servers_follow_the_flag", "--nocapture"]).env(IS_EXAMPLE, "1");
    let server =
        Running::start(command.env("INSIDB_URL", format!("http://{}", node.public)).env("INSIDB_API_KEY", key));
    let address = wait_for("the address", || server.line().split_once("listening on ")?.1.parse().ok());
    (server, address)
}

#[test]
fn the_recipe_quotes_the_example() {
    let example = include_str!("../../../client/examples/feature_flags.rs");
    let (_, quoted) = include_str!("../../../../docs/recipes.md").split_once("```rust\n").unwrap();
    for line in quoted.split_once("```").unwrap().0.lines() {
        assert!(example.contains(line), "the example lacks `{line}`");
    }
}
