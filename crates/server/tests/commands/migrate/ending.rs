//! `--follow` says "equal" and "quiet" only when they are true.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use serde_json::json;

use super::{
    Tenant,
    follow::{Following, READER},
    relay::relay,
    servers::Source,
    sources::login,
};
use crate::harness::wait_for;

#[test]
fn expiring_fields_and_further_databases_are_found_with_few_rights() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::valkey(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    redis.eval("for n = 1, 200 do redis.call('HSET', 'tokens', n, n) end", &["0"]);
    let follow = || Following::start(&tenant, port, &["--all-databases", "--replace", "--until-quiet", "100ms"]).end();
    redis.pipeline(&[READER]);
    follow().is(0, "both sides are equal");
    for (change, field) in [("PING", "7"), ("ACL SETUSER reader -info", "8")] {
        redis.pipeline(&[change, &format!("HEXPIRE tokens 5000 FIELDS 1 {field}")]);
        follow().is(0, "both sides are equal");
        assert!(tenant.ask(serde_json::json!(["HTTL", "tokens", "FIELDS", 1, field]))[0].as_i64() > Some(4_000));
    }
    redis.pipeline(&["SELECT 5", "SET a 1"]);
    follow().is(3, "the source has keys in database 5");
}

#[test]
fn a_busy_queue_is_not_quiet_and_a_busy_neighbour_is() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    login(port).pipeline(&[READER, "SET setting 1", "SELECT 3", "SET neighbour 1"]);
    // Redis shares small integers between keys, so a counter would have the idle time of the server.
    for (rights, neighbour) in [("+client|tracking", "SET neighbour busy"), ("-client|tracking", "PING")] {
        let (mut redis, mut jobs) = (login(port), 0);
        redis.pipeline(&[&format!("ACL SETUSER reader {rights}")]);
        let is_done = Arc::new(AtomicBool::new(false));
        let done = is_done.clone();
        // The application writes whenever the import asks, so no delay makes it quiet.
        let relayed = relay(port, move |text| {
            if text.contains("\nINFO\r") {
                redis.pipeline(&["SELECT 3", neighbour, "SELECT 0"]);
                jobs += 1;
                if !done.fetch_or(jobs == 30, SeqCst) {
                    redis.pipeline(&["LPUSH queue job", "RPOP queue"]);
                }
            }
            true
        });
        Following::start(&tenant, relayed, &["--database", "0", "--replace", "--until-quiet", "1ms"])
            .end()
            .is(0, "--until-quiet waits");
        assert!(is_done.load(SeqCst));
    }
}

#[test]
fn a_replica_is_quiet_only_once_it_hears_from_its_primary() {
    let tenant = Tenant::start();
    let settings = ["--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1"];
    let Some((_primary, port)) = Source::redis(tenant.dir.path(), &settings) else { return };
    let is_stalled = Arc::new(AtomicBool::new(false));
    let stalled = is_stalled.clone();
    let link = relay(port, move |_| !stalled.load(SeqCst)).to_string();
    let (_replica, replica_port) = Source::redis(tenant.dir.path(), &["--replicaof", "127.0.0.1", &link]).unwrap();
    let (mut primary, mut replica) = (login(port), login(replica_port));
    primary.pipeline(&["SET setting 1"]);
    wait_for("the replica", || (replica.ask(&["DBSIZE"]) == "1").then_some(()));
    replica.pipeline(&[READER]);
    is_stalled.store(true, SeqCst);
    primary.pipeline(&["SET order paid"]);
    let mut following = Following::start(&tenant, replica_port, &["--until-quiet", "100ms"]);
    following.await_line("hears from its primary");
    replica.ask(&["REPLICAOF", "127.0.0.1", &port.to_string()]);
    following.end().is(0, "both sides are equal");
    assert_eq!(tenant.ask(json!(["GET", "order"])), "paid");
}
