//! The encrypted archive of the stored cluster, and its files of tenants.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Recording, unpack, until_served};
use crate::{
    compat::files,
    harness::{Server, archive::in_directory, books::check_hashes, cluster::Cluster},
    tour::programs,
};

/// A position of the tenant `restored`, and a read with the answer that it had there.
#[derive(Deserialize)]
pub(super) struct Moment {
    at: String,
    path: String,
    body: Value,
    answer: Value,
}

fn recordings() -> impl Iterator<Item = (PathBuf, Recording)> {
    let archives = files("archive.tar.gz");
    Recording::all().filter(move |(version, _)| archives.iter().any(|archive| archive.starts_with(version)))
}

/// Runs a command line in `dir`. It must succeed, and say this text.
#[track_caller]
fn run(dir: &Path, environment: &[(&str, &str)], line: &str, text: &str) {
    let mut words = line.split(' ');
    let mut command = Command::new(programs().join(words.next().unwrap()));
    let output = command.args(words).current_dir(dir).envs(environment.iter().copied()).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && said.contains(text), "{line}: {said}");
}

#[test]
fn an_archive_is_whole_and_rebuilds_its_cluster_which_matches_its_files_of_tenants() {
    for (version, recording) in recordings() {
        let home = unpack(&version, "archive.tar.gz");
        let (home, clock) = (home.path(), recording.clock(home.path()));
        run(home, &[], "insic backup --check archive --identity backup.key", "is whole");
        run(home, &clock.environment(), "insid restore archive --identity backup.key --data-dir data", "Restored");
        let server = Server::start_with_log(&home.join("data"), &home.join("log"), &clock.environment());
        recording.check(server.public, server.private);

        let url = format!("http://{}", server.private);
        let environment = [("INSIDB_ADMIN_URL", url.as_str()), ("INSIDB_API_KEY", &server.root_key)];
        for file in ["tenants.toml", "tenants.listed.toml"] {
            run(&version, &environment, &format!("insic apply {file} --prune"), "The cluster matches the file.");
        }
    }
}

#[test]
fn an_upgraded_cluster_restores_a_tenant_from_the_archive_of_its_release() {
    for (version, recording) in recordings() {
        let home = unpack(&version, "archive.tar.gz");
        let (identity, clock) = (home.path().join("backup.key"), recording.clock(home.path()));
        let text = std::fs::read_to_string(&identity).unwrap();
        let recipient = text.lines().find_map(|line| line.strip_prefix("# public key: ")).unwrap();
        let encryption = format!("backup_identity_file = {identity:?}\nbackup_recipients = [{recipient:?}]\n");
        let plan = Cluster::plan(3).settings(&(in_directory(&home.path().join("archive")) + &encryption));
        let mut cluster = plan.stored(unpack(&version, "replay.tar.gz"), &recording.secret).configure();
        cluster.environment = clock.environment().map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        (0..3).for_each(|number| cluster.spawn(number));
        cluster.await_whole();
        let check = |at: &str, Moment { path, body, answer, .. }: &Moment| {
            let copy = cluster.copy_of("restored", at);
            assert_eq!(until_served(|| cluster.client(0, &copy).post(path, body.clone())).json(), *answer, "{at}");
        };
        recording.moments.iter().for_each(|moment| check(&moment.at, moment));
        // The last copy needs the pieces of both releases.
        cluster.restore(&json!({"key_uuid": "restored", "at": recording.moments[1].at}));
        check("now", &recording.moments[1]);
        check_hashes(&cluster);
    }
}
