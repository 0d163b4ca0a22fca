//! Runs the black-box test for a minute, with every kind of fault that this machine supports. `just blackbox` runs it
//! for longer.

use std::{collections::BTreeSet, time::Duration};

use insidb_blackbox::{FaultKind, Options};

#[test]
fn a_minute_of_faults_leaves_nothing_that_nothing_explains() {
    let home = tempfile::tempdir().unwrap();
    let report = insidb_blackbox::run(&Options {
        insid: env!("CARGO_BIN_EXE_insid").into(),
        dir: home.path().join("run"),
        duration: Duration::from_secs(60),
        seed: 4,
        faults: BTreeSet::from(FaultKind::ALL),
        rate_per_second: 200,
    })
    .unwrap();
    println!("{report}");
    for kind in FaultKind::ALL {
        if let Some(why) = report.skipped(kind) {
            crate::harness::skip(&format!("the fault `{kind}` cannot be injected: {why}"));
        }
    }
    if !report.violations.is_empty() {
        panic!("see {}, which stays: {report}", home.keep().display());
    }
    // Kills and pauses work on every machine, and most kinds of faults occur within a minute.
    let healed = FaultKind::ALL.into_iter().filter(|kind| report.healed(*kind) > 0).count();
    let possible = FaultKind::ALL.into_iter().filter(|kind| report.skipped(*kind).is_none()).count();
    assert!(healed + 3 >= possible && healed >= 3, "{report}");
    let [answered, ..] = report.outcomes();
    assert!(answered > 1_000, "{report}");
    for what in [
        "changes watched",
        "expiries watched",
        "mirrors compared",
        "resumptions by choice",
        "messages received",
        "jobs claimed",
        "jobs acknowledged",
        "rankings checked",
    ] {
        assert!(report.streams.get(what).is_some_and(|count| *count > 0), "no {what}: {report}");
    }
}
