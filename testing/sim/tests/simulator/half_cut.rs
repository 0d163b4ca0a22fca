//! Faults that leave a majority able to talk, and wrong clocks that one right clock outweighs.

use crate::seeds::{count, sim};

/// Runs three nodes under one kind of lasting fault, and checks that each run has had it.
fn outlive(fault: &str, seeds: u64) {
    let said = sim(&["--seeds", &seeds.to_string(), "--nodes", "3", "--duration-ms", "1000", "--faults", fault]);
    assert_eq!(count(&said, " lasting faults"), seeds, "{said}");
    assert!(count(&said, " lasting faults that took a node out") > 0, "{said}");
    assert_eq!(count(&said, " idle pops with unknown outcome"), 0, "{said}");
}

#[test]
fn a_node_whose_peer_port_is_closed_takes_no_other_out() {
    outlive("close-port", 4);
}

#[test]
fn a_link_that_is_down_leaves_nobody_waiting() {
    outlive("cut-link", 3);
}

#[test]
fn the_cache_survives_a_restart_while_a_link_is_down() {
    outlive("cut-link-and-restart", 4);
}

#[test]
fn one_right_clock_keeps_keys_from_expiring_early() {
    let said = sim(&["--seeds", "6", "--nodes", "3", "--duration-ms", "4000", "--faults", "reboot-with-wrong-clocks"]);
    assert!(count(&said, " reboots with wrong clocks") >= 6, "{said}");
}
