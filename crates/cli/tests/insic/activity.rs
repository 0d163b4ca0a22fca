//! `insic activity`.

use api::activity::{Activity, Connection, SlowRequest};

use crate::binary::Insic;
use crate::scripted::{Reply, Server};

fn activity() -> Reply {
    let mut activity = Activity::default();
    (activity.nodes, activity.nodes_answered) = (3, 2);
    let slow = activity.slow.push_mut(SlowRequest::default());
    (slow.command, slow.running_us) = ("eval".to_owned(), 42_000);
    slow.arguments = Some(vec!["return \u{1b}[2J".to_owned(), "0".to_owned()]);
    for (id, idle_s, waits_for) in [(7, 600, "request"), (8, 600, "element"), (9, 1, "request")] {
        let connection = activity.connections.push_mut(Connection::default());
        (connection.id, connection.idle_s, connection.waits_for) = (id, idle_s, waits_for.to_owned());
    }
    Reply::json(200, &serde_json::to_string(&activity).unwrap())
}

#[test]
fn the_overview_escapes_arguments_and_warns_of_a_missing_node() {
    let server = Server::start([activity()]);
    let printed = Insic::of(&server).run(&["activity"]).says("only 2 of 3 nodes").stdout.clone();
    assert!(printed.contains("42.0 ms") && printed.contains(r#"EVAL "return \u{1b}[2J" 0"#), "{printed}");
}

#[test]
fn kill_needs_a_condition_and_spares_blocked_workers() {
    let server = Server::start([activity(), Reply::json(200, r#"{"killed":1,"nodes":3,"nodes_answered":3}"#)]);
    let insic = Insic::of(&server);
    insic.run(&["activity", "kill"]).is(2, "");
    insic.run(&["activity", "kill", "--idle", "5m"]).is(0, "connections closed: 1\n");
    assert_eq!(server.requests()[1].body, r#"{"ids":[7]}"#);
}
