//! Tries, for the doctor, what a restore or the next backup would need. An idle node or a follower would not notice a fault otherwise.
//!
//! It only lists the destination, so it needs no further permission and leaves no file.

use std::{collections::BTreeMap, io::ErrorKind, sync::Arc, time::Duration};

use api::{findings::Finding, operating::Attention};
use backup::{
    Recipients,
    names::{Names, START},
};
use jiff::Timestamp;
use tokio::time::sleep;

use crate::{cause, destination::kind_of, keeper::Keeper};

const INTERVAL: Duration = Duration::from_secs(60);
/// While there is a finding, somebody may be waiting to see it go.
const FAULTY_INTERVAL: Duration = Duration::from_secs(5);
/// The codes with which S3 refuses the credentials themselves. Another refusal means that they may only write.
const BAD_CREDENTIALS: [&str; 4] = ["SignatureDoesNotMatch", "InvalidAccessKeyId", "ExpiredToken", "InvalidToken"];

/// Renews the node's findings about its destination, until the task is aborted.
pub async fn try_destination(keeper: Arc<Keeper>) {
    loop {
        let at_destination = match keeper.settings.destination.list(START, "").await {
            Ok(names) => lost_cluster(&keeper, &names),
            Err(error) => unusable(&error),
        };
        let findings = Vec::from_iter(at_destination.into_iter().chain(unopened(&keeper)));
        let is_serious = findings.iter().any(|it| it.severity == api::findings::SERIOUS);
        *keeper.backups.findings.lock() = findings;
        sleep(if is_serious { FAULTY_INTERVAL } else { INTERVAL }).await;
    }
}

fn unusable(error: &anyhow::Error) -> Option<Attention> {
    let reason = cause::describe(error);
    let is_denied = kind_of(error) == ErrorKind::PermissionDenied || reason.contains("AccessDenied");
    let may_only_write = is_denied && !BAD_CREDENTIALS.iter().any(|code| reason.contains(code));
    (!may_only_write).then(|| Finding::DestinationUnusable.saying(format!("cannot use its destination: {reason}")))
}

/// Tries the identity on what the next backup is encrypted for, and on the backups that the history needs.
fn unopened(keeper: &Keeper) -> Option<Attention> {
    keeper.settings.identity_file.as_ref()?;
    let identities = match keeper.identities() {
        Ok(identities) => identities,
        Err(error) => {
            return Some(Finding::IdentityUnfit.saying(format!("cannot read {}", cause::describe(&error))));
        }
    };
    let is_closed = |recipients: &Recipients| !recipients.is_empty() && !identities.suits(recipients);
    if is_closed(&keeper.recipients().ok()?) {
        let message = "has a `backup_identity_file` with the key of none of `backup_recipients`.";
        return Some(Finding::IdentityUnfit.saying(message));
    }
    let bases = keeper.values.local().bases().ok()?;
    let base = bases.iter().rfind(|base| Recipients::parse(&base.recipients).is_ok_and(|it| is_closed(&it)))?;
    let message = format!("cannot open {}, because `backup_identity_file` lacks its key.", base.name);
    Some(Finding::RestoreImpossible.saying(message))
}

/// A cluster that was founded empty, at a destination where another cluster had stopped making backups.
fn lost_cluster(keeper: &Keeper, names: &[String]) -> Option<Attention> {
    let own_id = keeper.backups.cluster_id;
    if !node::data_dir::identity::is_founded_empty(&own_id) {
        return None;
    }
    let (id, time_ms) = predecessor(&own_id.to_string(), names)?;
    let time = Timestamp::from_millisecond(time_ms.cast_signed()).ok()?;
    let message = format!("was founded empty, but its destination has cluster {id}, with a last backup of {time}.");
    let is_empty = keeper.values.local().applied().ok()?.totals.keys == 0;
    Some(Finding::ArchiveUnrestored.saying(message).error_if(is_empty))
}

/// The id and the last backup of the cluster that has stopped last before this one's oldest backup.
fn predecessor<'a>(own_id: &str, names: &'a [String]) -> Option<(&'a str, u64)> {
    let mut spans = BTreeMap::<&str, (u64, u64)>::new();
    for name in names {
        let Some(id) = Names::cluster_of(name) else { continue };
        let time_ms = Names::of(&id).backup_time(name)?;
        let (first, last) = spans.entry(id).or_insert((time_ms, time_ms));
        (*first, *last) = (time_ms.min(*first), time_ms.max(*last));
    }
    let began_ms = spans.remove(own_id).map_or(u64::MAX, |(first, _)| first);
    spans.into_iter().map(|(id, (_, last))| (id, last)).filter(|(_, last)| *last <= began_ms).max_by_key(|it| it.1)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_cluster_that_goes_on_making_backups_is_no_predecessor() {
        let [own, lost, neighbour] = ["a", "b", "c"].map(|letter| letter.repeat(36));
        let backups = [(&lost, 1), (&lost, 2), (&neighbour, 3), (&own, 4), (&neighbour, 5)];
        let names = backups.map(|(id, second)| Names::of(id).backup(second * 1_000, false));
        assert_eq!(predecessor(&own, &names), Some((&*lost, 2_000)));
        assert_eq!(predecessor(&own, &names[2..]), None);
        assert_eq!(predecessor(&own, &names[..3]), Some((&*neighbour, 3_000)));
    }

    #[test]
    fn credentials_that_may_only_write_are_no_finding() {
        let is_found = |code| unusable(&anyhow!("403 Forbidden: <Code>{code}</Code>")).is_some();
        assert_eq!(["AccessDenied", "SignatureDoesNotMatch", "NoSuchBucket"].map(is_found), [false, true, true]);
    }
}
