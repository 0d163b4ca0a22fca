//! Tests that cannot run on this machine. `testing/skip.sh` has the rule, for tests and for scripts.

use std::{path::Path, process::Command};

/// Reports that the calling test, or a part of it, cannot run here. `reason` names what is missing.
///
/// Call it on the test's own thread, whose name identifies the test.
///
/// # Panics
/// If `INSIDB_NO_SKIPS` is set, as in CI, and `testing/allowed-skips.txt` does not list the test.
#[allow(clippy::print_stderr, reason = "the test runner captures only what this macro prints")]
pub fn skip(reason: &str) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("skip.sh");
    let thread = std::thread::current();
    let test = thread.name().expect("skip is called on the test's own thread");
    let output = Command::new(script).args([test, reason]).output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{report}");
    eprint!("{report}");
}
