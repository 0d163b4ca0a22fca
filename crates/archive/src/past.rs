//! Builds one tenant's past in the node's scratch store, and checks that it can go where the job wants it.

use std::{io, sync::Arc};

use backup::archive::{Archive, Choice, Error, Files, Tip, Wanted};
use consensus::claim::{self, STANDSTILL_MAX};
use state::{
    Fault,
    api_keys::Entity,
    apply::StateMachine,
    command::KeyRef,
    databases::Layout,
    ids::Store,
    limits::Limit,
    moves::Residence,
    query::Reader,
    restore::{Fit, Job, Kind, Past},
    usage::{RECOVERY_GAP, REVISION_GAP, Usage},
};
use storage::{
    Engine,
    disk::{DiskEngine, DiskView},
    volume::{Reservation, Shortage},
};

use crate::{Remote, cause, keeper::Keeper};

/// The bytes that a key takes beside its name and value, at least.
const KEY_OVERHEAD_BYTES: u64 = 16;
/// The most disk space that is claimed ahead of the scratch store's files.
const AHEAD_BYTES_MAX: u64 = 32 << 20;
/// The scratch store is written to its disk when so much of it waits in memory.
const DIRTY_BYTES_MAX: u64 = 8 << 20;

/// Why an attempt has ended early.
pub(crate) enum Stop {
    /// The job cannot succeed.
    Refused(String),
    /// Another attempt may succeed.
    Failed(String),
    /// The job is cancelled, or another leader has it.
    Over,
}

macro_rules! failures {
    ($($error:ty),*) => {$(
        impl From<$error> for Stop {
            fn from(error: $error) -> Self {
                Self::Failed(cause::describe(&anyhow::anyhow!(error)))
            }
        }
    )*};
}

failures!(anyhow::Error, io::Error, Fault, state::outcome::Rejection, storage::Error);

/// A tenant as it was.
pub(crate) struct Built {
    pub(crate) reader: Reader<DiskView>,
    pub(crate) entity: Entity,
    pub(crate) past: Past,
    /// The histories that a rollback has abandoned.
    forks: Vec<Tip>,
}

impl Built {
    /// A revision above all that the forks can have issued to a tenant whose own is now `revision`.
    pub(crate) fn revision_floor(&self, revision: u64) -> Option<u64> {
        // After its last file, each fork may have switched one more restore, which has jumped past the forks before it.
        let margin = 4 * REVISION_GAP * self.forks.len() as u64;
        self.forks.iter().map(|fork| fork.revision_max.unwrap_or(revision + RECOVERY_GAP) + margin).max()
    }
}

/// Reserves the disk space of the scratch store and of the keys that the job will write, before it reads anything. The size of the past
/// is exact for the moment before a flush, a restore or a deletion, and an estimate otherwise.
pub(crate) async fn reserve(keeper: &Keeper, job: &Job) -> Result<Reservation, Stop> {
    let past = keeper.values.local().usage_near(job.order.source.1, job.order.at)?;
    let copy_bytes = copy_bytes(keeper, job, past.bytes, past.keys)?;
    // A dry run writes no key, but its refusal names all that the restore lacks.
    let (now_bytes, later_bytes) = if job.order.kind.is_dry_run() { (0, copy_bytes) } else { (copy_bytes, 0) };
    let bytes = past.bytes + past.keys * KEY_OVERHEAD_BYTES + now_bytes;
    let claimed = claim::claim(&keeper.volume, bytes, STANDSTILL_MAX).await;
    claimed.map_err(|shortage| lacks(keeper, Shortage { missing_bytes: shortage.missing_bytes + later_bytes }))
}

/// Fits the reservation to the keys that the job will write, now that the past is known.
pub(crate) async fn settle(keeper: &Keeper, job: &Job, past: Past, reservation: &Reservation) -> Result<(), Stop> {
    let bytes = if job.order.kind.is_dry_run() { 0 } else { copy_bytes(keeper, job, past.bytes, past.keys)? };
    reservation.release(reservation.left_bytes().saturating_sub(bytes));
    reservation.top_up(bytes).map_err(|shortage| lacks(keeper, shortage))?;
    claim::covered(&keeper.volume, STANDSTILL_MAX).await.map_err(|shortage| lacks(keeper, shortage))
}

/// The disk space of the keys that a restore of this past writes. Of absent keys, only the least is known beforehand.
fn copy_bytes(keeper: &Keeper, job: &Job, bytes: u64, keys: u64) -> Result<u64, Stop> {
    let kept = if job.order.kind.is_of_missing() { keeper.values.local().usage(job.scope)? } else { Usage::default() };
    Ok(bytes.saturating_sub(kept.bytes) + keys.saturating_sub(kept.keys) * KEY_OVERHEAD_BYTES)
}

fn lacks(keeper: &Keeper, Shortage { missing_bytes }: Shortage) -> Stop {
    let missing = keeper.volume.balance().growth_for(missing_bytes).div_ceil(1 << 20);
    let node = keeper.values.member().node;
    Stop::Refused(format!(
        "it needs at least {missing} MiB more of free disk space on node {node}. Nothing was changed: enlarge the volume, and repeat it"
    ))
}

/// Blocks for as long as it reads. It ends early once `is_over` says so.
pub(crate) fn build(
    keeper: &Keeper,
    job: &Job,
    (source, reservation): (&Remote, &Reservation),
    is_over: impl Fn() -> bool,
) -> Result<Built, Stop> {
    let ((id, scope), identities) = (job.order.source, keeper.identities()?);
    let volume = &keeper.volume;
    let mut machine = StateMachine::open(Arc::new(keeper.scratch.open(reservation)?), Store::Values)?;
    let watch = |_| {
        // The tenant may have been larger on the way to the moment. Claiming more space makes compaction free it.
        let balance = volume.balance();
        _ = reservation.top_up((2 * balance.step()).min(AHEAD_BYTES_MAX).min(balance.spare()));
        let own = volume.clone();
        let is_covered = volume.balance().uncovered() == 0
            || source.block_on(async move { claim::covered(&own, STANDSTILL_MAX).await }) == Some(Ok(()));
        if is_over() || !is_covered { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    };
    // The scratch store needs more than it has, and the keys need as much again.
    let shortage = |error: &Error| {
        let balance = volume.reconcile();
        let is_full =
            matches!(error, Error::Stopped(_) | Error::State(Fault::Storage(storage::Error::DiskFull { .. })));
        is_full.then(|| lacks(keeper, Shortage { missing_bytes: balance.step() + balance.scratch() }))
    };
    let note = |error: &Error| keeper.damaged.lock().extend(error.damaged().iter().cloned());
    let stop = |error: Error| match note(&error) {
        () if is_over() => Stop::Over,
        () if let Some(stop) = shortage(&error) => stop,
        () if error.may_pass() => Stop::Failed(error.to_string()),
        () => Stop::Refused(error.to_string()),
    };
    let (bases, lineage) = (keeper.values.local().bases()?, keeper.values.local().lineage()?);
    let files = Files::new(source, &identities, &keeper.backups.cluster_id.to_string());
    let archive = Archive::open(files, Choice::Own(&lineage, &bases)).map_err(stop)?;
    let (forks, wanted) = (archive.forks.clone(), Wanted { at: Some(job.order.at), only: Some(scope), watch: &watch });
    archive.build(&mut machine, &wanted).map_err(stop)?.passed.iter().for_each(note);
    let point = machine.applied().point();
    let Some(entity) = machine.reader().entity(&KeyRef::Id(id))?.filter(|entity| entity.scope == scope) else {
        return Err(Stop::Refused("the tenant did not exist at that moment".to_owned()));
    };
    if let Some(Residence::Arriving(_)) = machine.reader().residence(scope)? {
        return Err(Stop::Refused("the tenant had not arrived at this cluster at that moment".to_owned()));
    }
    let keys_then = expire(&mut machine, job, point.time_ms)?;
    expire(&mut machine, job, keeper.values.now_ms())?;
    let (reader, usage) = (machine.reader(), machine.reader().usage(scope)?);
    Ok(Built {
        reader,
        entity,
        forks,
        past: Past { point, keys: usage.keys, bytes: usage.bytes, expired_keys: keys_then - usage.keys },
    })
}

/// Returns the number of keys that are left.
fn expire(machine: &mut StateMachine<DiskEngine>, job: &Job, now_ms: u64) -> Result<u64, Stop> {
    while !machine.expire_past(job.order.source.1, now_ms)? {
        if machine.engine().dirty_bytes() >= DIRTY_BYTES_MAX {
            machine.engine().checkpoint()?;
        }
    }
    Ok(machine.reader().usage(job.order.source.1)?.keys)
}

/// Checks that the past fits the tenant that gets it.
pub(crate) fn fit(keeper: &Keeper, job: &Job, Built { reader, entity: then, past, .. }: &Built) -> Result<Fit, Stop> {
    if job.order.kind == Kind::Copy {
        return Ok(Fit::Adopt(reader.tenant(then)?.for_copy(past.bytes).into()));
    }
    let now = keeper.values.local().entity(&KeyRef::Id(job.order.key))?.ok_or(Stop::Over)?;
    if past.bytes > now.limits[Limit::BytesOnDisk] {
        return Err(over_quota(past.bytes, now.limits[Limit::BytesOnDisk]));
    }
    let layout = then.databases.layout();
    for database in layout.changed_by(now.databases.layout()).iter().filter_map(|number| layout.get(number)) {
        let (number, is_durable) = (database.number(), database.store() == Store::Values);
        let change = match now.databases.select(number) {
            Some(_) => "has since changed its store",
            None if is_durable && reader.usage_in(then.scope, database.space())?.keys > 0 => {
                "had keys then, and no longer exists"
            }
            None => continue,
        };
        return Err(Stop::Refused(format!(
            "database {number} {change}. Restore into a new tenant, or change the database back"
        )));
    }
    Ok(Fit::Keep(now.databases.epoch))
}

/// Checks that the absent keys of the past have a database to return to.
pub(crate) fn fit_missing(keeper: &Keeper, job: &Job, built: &Built, selected: Option<u8>) -> Result<(), Stop> {
    let now = keeper.values.local().entity(&KeyRef::Id(job.order.key))?.ok_or(Stop::Over)?.databases.layout();
    let is_durable = |layout: Layout, number| layout.get(number).is_some_and(|it| it.store() == Store::Values);
    let then = built.entity.databases.layout();
    if let Some(number) = selected.filter(|number| !is_durable(then, *number)) {
        return Err(Stop::Refused(format!(
            "the tenant had no durable database {number} then, and the Cache has no history"
        )));
    }
    for database in
        then.iter().filter(|it| it.store() == Store::Values && selected.is_none_or(|number| number == it.number()))
    {
        if !is_durable(now, database.number()) && built.reader.usage_in(job.scope, database.space())?.keys > 0 {
            let number = database.number();
            return Err(Stop::Refused(format!(
                "database {number} had keys then, and is no longer durable. Change it back, or choose another with --database"
            )));
        }
    }
    Ok(())
}

pub(crate) fn over_quota(bytes: u64, quota_bytes: u64) -> Stop {
    Stop::Refused(format!(
        "the tenant had {bytes} bytes then, and its quota is now {quota_bytes}. Raise its quota in the Value Store (`bytes_on_disk`) first"
    ))
}
