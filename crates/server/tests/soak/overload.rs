//! A short overload test. The release check runs more rounds of it, with bounds on time. `just overload` runs the full test.

use std::time::Duration;

use insidb_blackbox::overload::{self, Bounds, Options};
use insidb_harness::time_bounds;

/// These bounds are looser than in a manual run, because the machine is shared and the nodes are not release builds.
/// Only a manual run measures a noisy neighbour's cost; here it just must not multiply the latency.
const BOUNDS: Bounds = Bounds {
    accepted_p99_max: Duration::from_secs(8),
    refused_p99_max: Duration::from_secs(4),
    probe_max: Duration::from_secs(4),
    speed_min: 0.5,
    neighbour_factor_max: 3.0,
    neighbour_slack: Duration::from_millis(50),
};

#[test]
fn under_five_times_its_load_a_node_keeps_to_its_bounds_and_answers_in_time() {
    let home = tempfile::tempdir().unwrap();
    let bounds = time_bounds::apply().then_some(BOUNDS);
    let report = overload::run(&Options {
        insid: env!("CARGO_BIN_EXE_insid").into(),
        dir: home.path().join("run"),
        nodes: 1,
        // Few enough for a limit of 4,096 open files per process.
        connections: 1_500,
        factor: 5.0,
        time: Duration::from_secs(3),
        rounds: if bounds.is_some() { 3 } else { 1 },
        // A virtual disk may stall every few seconds, and one stall decides the p99 of its round. Most rounds must have none.
        neighbour_rounds: if bounds.is_some() { 31 } else { 3 },
        neighbour_time: Duration::from_millis(300),
        bounds,
    })
    .unwrap();
    println!("{report}");
    assert!(report.violations().is_empty(), "{report}");
}
