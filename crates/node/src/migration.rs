//! Brings the data of a release before 0.7.0 to the base level, where everything else in a node begins.
//!
//! | when | step | for the data of | where |
//! | --- | --- | --- | --- |
//! | before any change | refuse a peer of an older release, or one that holds such a level | all | [`refuse_older_peers`] |
//! | | refuse a disk without space for the conversion | b9c4c64 | `require_space` |
//! | opening | raise the directory's format, so that older releases refuse it | all | `data_dir.rs` |
//! | | convert the store from redb | b9c4c64 | `storage/src/disk/lsm/convert.rs` |
//! | | take the time from the wall clock | those without a time file | `consensus/src/group_time/file.rs` |
//! | | replay the log in its own encodings, and by its own rules | all | `state/src/legacy` |
//! | with a quorum | raise the feature level through the log | all | `feature_level.rs` |
//! | at the base level | index sorted sets and streams | 944e4c7, 656d023 | `ranker` |
//! | | cancel stuck restores | d26d81f | `restores.rs` |
//! | | replace the key of a password | 0.6.0 | `server/src/password/tenant.rs` |
//! | at level 11 | sum up the rows of each tenant's databases | all | `hasher` |
//!
//! Below the base level a node takes no lease, and so serves no client. Its jobs wait in [`await_base_level`] or in the `stepper`.
//! A member of an older release that returns later gets no handshake, and so no message of Raft.

pub(crate) mod hasher;
pub(crate) mod ranker;

use std::path::Path;

use anyhow::{bail, ensure};
use consensus::{Group, Rest, transport::wire::WireError};
use futures_util::future::join_all;
use peer::{
    Peers,
    message::{Ask, Told},
};
use state::feature::BASE_LEVEL;
use storage::{
    Engine,
    fs::{Disk, OsDisk},
};

use crate::timing::{POLL_INTERVAL, RENEWAL_WAIT_MAX};

/// The next step after a refusal.
pub const ADVICE: &str = "Only a cluster of 0.7.0 at level 10 is upgraded node by node. From an earlier release or level, stop all \
    nodes and start this release without `feature_level_max`, or first finish an upgrade to 0.7.0";

/// Part of the error that a peer returns for a request that its release does not know.
const UNDECODABLE: &str = "the question cannot be decoded";

/// Whether a reply to [`Ask::Program`] or [`Ask::AllowedLevel`] shows a peer below the base level.
pub(crate) fn is_too_old(told: &Result<Told, WireError>) -> bool {
    match told {
        Ok(Told::Program(program)) => program.release.0 < BASE_LEVEL,
        Ok(Told::FeatureLevel(level)) => *level < BASE_LEVEL,
        Err(WireError::Refused(reason)) => reason.contains(UNDECODABLE),
        Ok(_) | Err(_) => false,
    }
}

/// Fails if a node at one of these addresses cannot reach the base level. `peers` must send no process id, because older releases
/// then answer without a handshake.
pub async fn refuse_older_peers(peers: &Peers, addresses: &[String]) -> anyhow::Result<()> {
    let answers =
        join_all(addresses.iter().map(|address| peers.ask(address, &Ask::AllowedLevel, RENEWAL_WAIT_MAX))).await;
    if let Some((address, _)) = addresses.iter().zip(answers).find(|(_, told)| is_too_old(told)) {
        bail!("the node at {address} runs a release before 0.7.0, or holds its level; nothing was changed. {ADVICE}");
    }
    Ok(())
}

/// Fails if the store in `dir` must be converted, and its disk lacks the space.
pub(crate) fn require_space(dir: &Path) -> anyhow::Result<()> {
    let needed @ 1.. = storage::disk::conversion_bytes(&OsDisk, dir)? else { return Ok(()) };
    let [needed, free] = [needed, OsDisk.free_bytes(dir)?].map(|bytes| bytes >> 20);
    ensure!(
        needed <= free,
        "converting the store in {} from an earlier release needs {needed} MiB of disk space, and {free} MiB are free; nothing was \
         changed. Enlarge the volume, or move the data directory to a larger one",
        dir.display()
    );
    Ok(())
}

/// Waits until this member's state has reached the base level.
pub async fn await_base_level<E: Engine>(group: &Group<E>) {
    let mut timer = group.scheduler().timer(POLL_INTERVAL);
    while !group.has_base_level() {
        timer.wait(Rest::UntilEvent).await;
    }
}
