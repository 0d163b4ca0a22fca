//! `testing/skip.sh`: a test that cannot run is reported, and fails in CI unless it is listed.

use std::{fs, path::Path, process::Command};

#[test]
fn a_skip_is_logged_and_fails_in_ci_unless_it_is_listed_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let [script, list, log] = ["skip.sh", "allowed-skips.txt", "log"].map(|name| dir.path().join(name));
    fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/skip.sh"), &script).unwrap();
    fs::write(list, "# a comment\n\ndisk::listed  CI has no such disk.\ndisk::without_reason\n").unwrap();
    for (name, no_skips, exit) in [
        ("disk::other", "0", 0),
        ("disk::listed", "1", 0),
        ("disk::other", "1", 1),
        ("disk::list", "1", 1),
        ("disk::without_reason", "1", 1),
    ] {
        let mut bash = Command::new("bash");
        bash.arg(&script).args([name, "no disk"]).env("INSIDB_NO_SKIPS", no_skips).env("INSIDB_SKIP_LOG", &log);
        let output = bash.output().unwrap();
        let report = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(exit), "{report}");
        assert!(report.contains(name) && report.contains("no disk"), "{report}");
    }
    assert_eq!(fs::read_to_string(log).unwrap(), "SKIPPED disk::other: no disk\nSKIPPED disk::listed: no disk\n");
}
