//! Seeds that every change must pass, and a check that a seed reproduces its run.

use std::process::Command;

/// Runs the simulator, and returns its output. Panics if an invariant is violated.
pub(crate) fn sim(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_insidb-sim")).args(arguments).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    said
}

/// The number of a line of what it says.
pub(crate) fn count(said: &str, what: &str) -> u64 {
    let line = said.lines().find_map(|line| line.trim_start().strip_suffix(what));
    line.unwrap_or_else(|| panic!("{what} is not in {said}")).trim().parse().unwrap()
}

#[test]
fn a_seed_is_a_run() {
    let of = |seed: &str| sim(&["--seed", seed, "--duration-ms", "3000", "--trace"]);
    let (first, other) = (of("3"), of("4"));
    assert!(first.lines().count() > 1_000, "hardly anything happens");
    assert_ne!(first, other);
    // Event by event.
    assert!(first == of("3"), "the same seed made another run");
}

#[test]
fn seeds_from_1000() {
    let said = sim(&["--seed", "1000", "--seeds", "24", "--duration-ms", "4000"]);
    assert!(count(&said, " answered") > 2_000, "{said}");
    for kind in ["commands", "scripts", "commands in transactions", "transactions after WATCH"] {
        for node in ["leaders", "followers"] {
            assert!(count(&said, &format!(" Redis {kind} at {node}")) > 5, "{said}");
        }
    }
    assert!(count(&said, " Redis messages forwarded") > 200, "{said}");
    for (what, least) in [
        ("changes watched", 2_000),
        ("expiries watched", 200),
        ("mirrors compared", 20),
        ("resumptions by choice", 100),
        ("resumptions after a broken stream", 10),
        ("messages received", 500),
        ("revoked aliases", 20),
        ("elements delivered", 100),
        ("sets read", 50),
        ("jobs delivered", 200),
        ("jobs claimed", 50),
        ("jobs acknowledged", 200),
        ("rankings checked", 100),
        ("pipelines replayed", 20),
        ("freezes", 1),
        ("careless deletes", 1),
        ("kept databases", 1),
    ] {
        assert!(count(&said, &format!(" {what}")) >= least, "{said}");
    }
    let faults: u64 =
        said.lines().filter_map(|line| line.trim_start().split_once(" fault ")?.0.parse::<u64>().ok()).sum();
    assert!(faults > 60, "{said}");
}

#[test]
fn seeds_from_2000() {
    sim(&["--seed", "2000", "--seeds", "6", "--duration-ms", "4000"]);
}

#[test]
fn a_copy_of_a_single_node_never_serves() {
    let said = sim(&["--seed", "1", "--seeds", "4", "--nodes", "1", "--faults", "copy-nodes,crash"]);
    assert!(count(&said, " fault CopyNodes") >= 4, "{said}");
}

#[test]
fn a_copy_of_the_only_voter_never_serves_while_another_node_joins() {
    let said = sim(&["--seeds", "4", "--nodes", "1", "--duration-ms", "4000", "--faults", "copy-nodes,newcomer"]);
    assert!(count(&said, " fault CopyNodes") >= 1 && count(&said, " fault Newcomer") >= 1, "{said}");
}

/// Runs five seeds with many outages, and checks that these kinds of commands have waited through some.
fn outlast(seed: &str, patience_ms: &str, kinds: &[&str]) {
    let faults = "--faults=kill,pause,isolate,stall-disk,delay-acks,lossy-network";
    let said =
        sim(&["--seed", seed, "--seeds=5", "--nodes=3", "--duration-ms=4000", "--patience-ms", patience_ms, faults]);
    for kind in kinds {
        assert!(count(&said, &format!(" {kind} that outlasted an outage")) > 0, "{said}");
    }
}

#[test]
fn the_scripts_of_ioredis_outlast_outages() {
    outlast("4000", "0", &["Redis scripts"]);
}

#[test]
fn the_commands_of_a_patient_tenant_outlast_outages() {
    outlast("5000", "5000", &["Redis commands", "Redis scripts", "Redis commands in transactions"]);
}

#[test]
fn a_newcomer_starts_after_every_crash_and_stays_out_once_it_is_removed() {
    let said = sim(&["--seeds", "6", "--duration-ms", "4000", "--faults", "newcomer,kill"]);
    assert!(count(&said, " learners removed") >= 4, "{said}");
}

/// Every wall clock is right in these runs, so nothing excuses a key that expires early or late.
#[test]
fn keys_expire_on_time_through_restarts_and_pauses() {
    sim(&["--seed", "3000", "--seeds", "8", "--duration-ms", "6000", "--faults", "crash-all,kill,pause,transfer"]);
}

#[test]
fn writes_of_the_log_that_overlap_lose_nothing_in_crashes() {
    let faults = "--faults=crash,crash-all,crash-while-writing";
    let said = sim(&["--rented-disks", "--seeds=4", "--duration-ms=4000", faults]);
    assert!(count(&said, " writes of the log overtaken") > 20, "{said}");
}

#[test]
fn votes_and_acknowledgements_that_arrive_late() {
    let faults = "delay-transfer-votes,delay-acks";
    let said = sim(&["--seeds", "4", "--nodes", "3", "--duration-ms", "4000", "--faults", faults]);
    assert!(count(&said, " delayed votes of transfers") > 0 && count(&said, " fault DelayAcks") > 0, "{said}");
}

#[test]
fn restored_tenants_equal_their_past_through_faults_of_the_nodes_and_the_destination() {
    let said = sim(&["--history", "--seeds", "8", "--duration-ms", "40000"]);
    for what in [" tenants restored", " tenants copied", " replies of the destination lost", " fault Kill"] {
        assert!(count(&said, what) >= 4, "{said}");
    }
    assert!(count(&said, " rollbacks") > 0, "{said}");
}

#[test]
fn a_cluster_that_is_slow_everywhere_commits_and_loses_no_job() {
    let said = sim(&["--slow", "--seeds", "6", "--duration-ms", "25000"]);
    for (what, least) in [(" large jobs delivered", 30), (" additions", 100), (" fault Pause", 1), (" fault Kill", 1)] {
        assert!(count(&said, what) >= least, "{said}");
    }
}

#[test]
fn after_any_fill_and_any_fault_deleting_everything_lets_writes_in_again() {
    let said = sim(&["--volumes", "--seeds", "6", "--duration-ms", "15000"]);
    for (what, least) in [(" writes refused for space", 20), (" volumes filled for good", 1), (" fault Kill", 1)] {
        assert!(count(&said, what) >= least, "{said}");
    }
}
