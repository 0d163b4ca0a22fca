//! `insid restore --check`.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use tempfile::tempdir;

use super::{backups, files, path_text, run, start};
use crate::{harness::wait_for, tour::programs};

#[test]
fn a_check_restores_to_the_end_and_leaves_nothing() {
    let ((mut cluster, key, archive), scratch) = (start(1, ""), tempdir().unwrap());
    assert_eq!(cluster.redis(0, &key, 0).pipeline(&["MSET a 1 b 2", "RPUSH jobs c"]), ["OK", "1"]);
    // A node archives its last writes as it stops.
    cluster.stop(0);
    let check = |source: &Path, code: i32, text: &str| {
        let (found, said) =
            run("insid", &["restore", "--check", path_text(source)], &[("TMPDIR", path_text(scratch.path()))]);
        assert!(found == code && said.contains(text) && said.contains("has passed") == (code == 0), "{found}: {said}");
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
    };
    let (before, backup) = (files(archive.path()), backups(archive.path()).pop().unwrap());
    check(archive.path(), 0, "Restored 3 keys");
    check(&backup, 0, "Restored 0 keys");
    assert_eq!(files(archive.path()), before);

    let mut command = Command::new(programs().join("insid"));
    let waiting = command.args(["restore", "--check", "-"]).env("TMPDIR", scratch.path()).stdin(Stdio::piped());
    let mut waiting = waiting.spawn().unwrap();
    let _input = waiting.stdin.take();
    wait_for("its directory", || fs::read_dir(scratch.path()).unwrap().next()).unwrap();
    assert!(Command::new("kill").arg(waiting.id().to_string()).status().unwrap().success());
    assert_eq!((waiting.wait().unwrap().code(), fs::read_dir(scratch.path()).unwrap().count()), (Some(1), 0));

    let cut = |file: &Path| {
        let bytes = fs::read(file).unwrap();
        fs::write(file, &bytes[..bytes.len() - 5]).unwrap();
    };
    cut(before.iter().rfind(|file| file.parent() != backup.parent()).unwrap());
    check(archive.path(), 1, "Nothing was restored");
    cut(&backup);
    check(&backup, 1, "cannot be used");
    check(tempdir().unwrap().path(), 1, "no scheduled backup");
}
