//! `insid restore --check`: proves that a backup or an archive restores, by restoring it into a temporary directory.
//!
//! The node that starts there has no port, no peer, no destination and a secret of its own, so it cannot touch a real cluster.

use std::{
    fs,
    io::{Write, stderr, stdout},
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, anyhow, ensure};
use consensus::env::{self, Env, System};
use node::restore::Restored;
use peer::Grpc;
use storage::fs::OsDisk;
use tokio::{
    runtime::Builder,
    time::{Instant, sleep},
};

use super::restore_into;
use crate::{
    cli::RestoreArgs,
    commands::Failure,
    config::Environment,
    embed::{Embedded, World},
    server::signals::{Signals, hangups},
};

/// The check may share its machine with a real node.
const SETTINGS: &str = "memory = '128MiB'";
const NEEDS_SPACE: &str = "Set TMPDIR to a directory with disk space for the restored data, and 100 MiB more";
const READY_WAIT_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the check, and removes its files, also after a signal. They may hold what the backup has encrypted.
pub(crate) fn check_restore(arguments: RestoreArgs, environment: Environment) -> Result<(), Failure> {
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    let checked = runtime.block_on(async {
        let (mut signals, mut hangups) = (Signals::new(None)?, hangups()?);
        let scratch = tempfile::tempdir().map_err(|error| Failure::Usage(format!("{error}. {NEEDS_SPACE}")))?;
        let (env, dir) = (System::new(), scratch.path().join("data"));
        tokio::select! {
            checked = env::blocking(&env, move || check(&dir, &arguments, &environment)) => return checked.map_err(with_advice),
            () = signals.next() => {}
            _ = hangups.recv() => {}
        }
        // The other thread still makes files, and must not find the directory.
        let abandoned = scratch.path().with_added_extension("abandoned");
        drop(fs::rename(scratch.path(), &abandoned).and_then(|()| fs::remove_dir_all(abandoned)));
        Err(anyhow!("the check was interrupted").into())
    });
    // That thread may wait for standard input for ever.
    runtime.shutdown_background();
    checked
}

/// A lack of disk space says nothing about the backup.
fn with_advice(failure: Failure) -> Failure {
    let line = failure.line();
    if line.to_lowercase().contains("no space left") {
        Failure::Usage(format!("{line}. {NEEDS_SPACE}"))
    } else {
        failure
    }
}

fn check(dir: &Path, arguments: &RestoreArgs, environment: &Environment) -> Result<(), Failure> {
    let began = Instant::now();
    let (Restored { head, totals, passed, .. }, as_of, notes) = restore_into(dir, arguments, environment)?;
    if let Some(error) = passed.first() {
        return Err(anyhow!("a restore reaches {as_of}, but has to pass over a file: {error}").into());
    }
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    let ready_at = runtime.block_on(start_and_verify(dir)).context("the restored node does not work")?;
    let said = format!(
        "Restored {} keys, {} bytes and {} API keys of cluster {}, as of {as_of}.\n\
         The check has passed. A node was ready after {:.1} s, and its data matches the hash.\n",
        totals.keys,
        totals.bytes,
        totals.entities,
        head.cluster_id,
        (ready_at - began).as_secs_f64()
    );
    stdout().write_all(said.as_bytes()).context("cannot write to standard output")?;
    notes.iter().for_each(|note| drop(writeln!(stderr(), "\n{note}")));
    Ok(())
}

/// Returns when the node was ready.
async fn start_and_verify(dir: &Path) -> anyhow::Result<Instant> {
    let (env, began) = (Arc::new(System::new()), Instant::now());
    let settings = format!("data_dir = {}\n{SETTINGS}", toml::Value::from(&*dir.to_string_lossy()));
    let secret = format!("{:016x}{:016x}", env.random_u64(), env.random_u64());
    let world = World { disk: Arc::new(OsDisk), env, network: Box::new(Grpc::new(None)), address: String::new() };
    let node = Embedded::start(&settings, &secret, world).await?;
    while let Some(missing) = node.missing().await {
        ensure!(began.elapsed() < READY_WAIT_MAX, "it is not ready after ten minutes: {missing}");
        tokio::select! {
            fault = node.fault() => return Err(anyhow!(fault)),
            () = sleep(POLL_INTERVAL) => {}
        }
    }
    let (ready_at, state) = (Instant::now(), node.values_view());
    ensure!(state.rehash()? == state.applied()?.state_hash, "its data does not match the hash");
    drop(state);
    node.stop().await.map(|()| ready_at)
}
