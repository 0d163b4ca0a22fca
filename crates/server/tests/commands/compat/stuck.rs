//! The restores that d26d81f has left stuck. `README.md` says how they came about.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::data::{unpack, until_served};
use crate::{
    harness::{archive::in_directory, cluster::Cluster, wait_for},
    wrong_clock::WrongClock,
};

#[test]
fn stuck_restores_are_cancelled_and_their_tenants_keep_their_later_writes() {
    let file = super::files("stuck.json").remove(0);
    let stuck: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let home = unpack(file.parent().unwrap(), "stuck.tar.gz");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed();
    let clock = WrongClock::new(home.path(), stuck["stopped_unix_s"].as_i64().unwrap() + 60 - now);
    let plan = Cluster::plan(1).settings(&in_directory(&home.path().join("archive")));
    let mut cluster = plan.stored(home, stuck["secret"].as_str().unwrap()).configure();
    cluster.environment = clock.environment().map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    cluster.restart(0);

    let list = || cluster.ask_admin("/admin/history/restores", &Value::Null);
    let ended = wait_for("the restores to end", || Some(list()).filter(|all| !all.text().contains("switch"))).json();
    let tenants = stuck["tenants"].as_array().unwrap();
    assert!(tenants.iter().any(|tenant| tenant["stage"] == "switching"));
    for tenant in tenants {
        let send =
            || cluster.client(0, tenant["key"].as_str().unwrap()).post("/redis/0", json!(["MGET", "state", "later"]));
        let read = || until_served(send).json()["result"].clone();
        let restore =
            ended["restores"].as_array().unwrap().iter().find(|it| it["key_uuid"] == tenant["key_uuid"]).unwrap();
        let (stage, state) = if tenant["stage"] == "done" { ("done", "good") } else { ("cancelled", "spoiled") };
        assert_eq!((&restore["stage"], read()), (&json!(stage), json!([state, "acknowledged"])));
        cluster.restore(&json!({"key_uuid": tenant["name"], "at": stuck["positions"]["good"]}));
        assert_eq!(read(), json!(["good", null]));
    }
}
