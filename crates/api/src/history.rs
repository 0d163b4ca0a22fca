//! A tenant's history, its restores, and scrubs. `docs/history.md` explains them. All times are RFC 3339, in UTC.

use serde::{Deserialize, Serialize};

use crate::macros::{request, response};

response! {
    /// The state after one committed write.
    Point {
        /// Its position in the log, which a restore takes as `at`.
        position: u64,
        /// Its time.
        time: String,
    }
}

response! {
    /// A range in which every second can be restored. A gap lies between two windows.
    Window {
        /// Its first state.
        from: Point,
        /// Its last state. For the newest window that is now.
        to: Point,
    }
}

response! {
    /// The state of the cluster's archive.
    HistoryStatus {
        /// For how long each second is kept, in milliseconds.
        window_ms: u64,
        /// What can be restored, oldest first. Empty until the first backup is stored.
        windows: Vec<Window>,
        /// The age of the oldest change that is not archived, in milliseconds.
        lag_ms: u64,
    }
}

request! {
    /// Asks for a tenant's history.
    WhichHistory {
        /// The public id of the API key, or its name if no other key has that name. It may be deleted.
        key_uuid: String,
        /// Lists the writes from this moment on, in the forms of a restore's `at`. By default, those of the last day.
        since?: String,
    }
}

response! {
    /// A tenant's history.
    TenantHistory {
        /// The public id of the API key.
        key_uuid: String,
        /// What can be restored, oldest first.
        windows: Vec<Window>,
        /// The minutes that have writes, oldest first. The last few seconds are not counted yet.
        minutes: Vec<Minute>,
        /// The flushes, large deletes and restores in all windows, oldest first.
        events: Vec<HistoryEvent>,
        /// The number of further events, in hours that have very many.
        events_omitted: u64,
        /// The last state in which the tenant existed, if it is deleted.
        deleted_after?: Point,
        /// The tenant's last flush, if one is known.
        last_flush?: LastFlush,
    }
}

/// Whether a flush can be undone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FlushStanding {
    /// It is not archived yet. Ask again in a moment.
    #[default]
    Pending,
    /// It has emptied only databases in the Cache, which has no history.
    Cache,
    /// It is in the history.
    Archived,
}

response! {
    /// A flush, with all databases that one command has emptied.
    LastFlush {
        /// Whether it can be undone.
        standing: FlushStanding,
        /// The flush, once it is archived.
        event?: HistoryEvent,
        /// Whether it has emptied all durable databases.
        is_whole: bool,
    }
}

response! {
    /// The writes that reached the Value Store in one minute, also those that it then refused.
    Minute {
        /// The start of the minute.
        time: String,
        /// All writes.
        writes: u64,
        /// Those that delete a key.
        deletes: u64,
    }
}

/// The kind of an event in a tenant's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum HistoryEventKind {
    /// One or more databases were flushed.
    Flush,
    /// Many keys were deleted.
    #[default]
    Delete,
    /// The tenant was restored.
    Restore,
    /// The tenant has moved to this cluster.
    Arrival,
}

response! {
    /// Something that has removed or replaced much of a tenant's data.
    HistoryEvent {
        /// What happened.
        kind: HistoryEventKind,
        /// When it began.
        time: String,
        /// The position just before it. A restore to this position undoes it.
        position_before: u64,
        /// The numbers of the flushed databases. Those that `FLUSHALL` empties one after another are one event.
        databases?: Vec<u8>,
        /// The number of deletes.
        keys?: u64,
    }
}

request! {
    /// Begins a restore. Without `as`, `dry_run` and `only_missing`, the past replaces the tenant's data.
    BeginRestore {
        /// The public id of the API key, or its name if no other key has that name. With `as` or `dry_run` it may be deleted.
        key_uuid: String,
        /// A time such as `2026-03-01 14:02:59` (UTC, unless it has an offset), `10m ago`, `now`, or a position.
        at: String,
        /// Puts the past into a new tenant with this name.
        r#as?: String,
        /// Only compares the past with the present.
        dry_run?: bool,
        /// Brings back only the keys that are absent now, and changes no other. Needs feature level 10.
        only_missing?: bool,
        /// With `only_missing`: only the keys of this database.
        database?: u8,
        /// With `only_missing`: only the keys that begin with this text.
        prefix?: String,
        /// With `only_missing`: begins anew, although the same restore has run before. Keys that it has brought back, and that were deleted since, return again.
        again?: bool,
    }
}

request! {
    /// Names a restore.
    WhichRestore {
        /// Its id.
        id: u64,
    }
}

/// What a restore does with the past.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RestoreKind {
    /// It compares it with the present.
    #[default]
    DryRun,
    /// It puts it into a new tenant.
    Copy,
    /// It replaces the tenant's data.
    InPlace,
    /// It brings back the keys that are absent.
    OnlyMissing,
    /// It finds the keys that `only_missing` would bring back.
    OnlyMissingDryRun,
}

/// How far a restore has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RestoreStage {
    /// It waits for earlier restores.
    #[default]
    Waiting,
    /// It reads the archive.
    Reading,
    /// It copies the past beside the present, or compares the two.
    Copying,
    /// It can no longer be cancelled.
    Switching,
    /// The tenant has the past. The position that undoes this is being archived.
    Switched,
    /// It has succeeded.
    Done,
    /// It has failed. Only the keys that `only_missing` has brought back stay.
    Failed,
    /// It was cancelled. Only the keys that `only_missing` has brought back stay.
    Cancelled,
}

impl RestoreStage {
    /// Whether the stage is final.
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Done | Self::Failed | Self::Cancelled)
    }
}

response! {
    /// A restore.
    Restore {
        /// Its id.
        id: u64,
        /// What it does with the past.
        kind: RestoreKind,
        /// The public id of the tenant whose past it reads.
        key_uuid: String,
        /// The public id of the new tenant of a copy.
        new_key_uuid?: String,
        /// The secret of that tenant. Only the response that begins the restore has it.
        new_key?: String,
        /// When it began.
        began: String,
        /// How far it has come.
        stage: RestoreStage,
        /// How much of `reading` or `copying` is done, from 0 to 100.
        percent: u8,
        /// The past, once it is read.
        past?: RestoredPast,
        /// The result of a dry run. With `only_missing`, `returning` has the keys that come back, and `changing` those that exist, differ and stay.
        difference?: Difference,
        /// With `only_missing`: `true` if it goes on where the same restore has ended before. Below feature level 11, it includes that one's counts.
        is_resumed?: bool,
        /// The position that undoes a restore in place.
        undo_position?: u64,
        /// Why it has failed.
        failure?: String,
    }
}

response! {
    /// A tenant's state at the wanted moment.
    RestoredPast {
        /// The last write that it includes, of any tenant.
        at: Point,
        /// The number of its keys.
        keys: u64,
        /// The bytes that they count against the quota.
        bytes: u64,
        /// The number of further keys, which have expired since and are left out.
        expired_keys: u64,
    }
}

response! {
    /// What a restore in place would change.
    Difference {
        /// The keys that would come back.
        returning: DifferingKeys,
        /// The keys whose content or deadline would change.
        changing: DifferingKeys,
        /// The keys that would go.
        going: DifferingKeys,
        /// Why a restore in place would be refused now.
        obstacle?: String,
    }
}

response! {
    /// A number of keys, and the first ten. Of those that `only_missing` leaves as they are, it has the first thousand.
    DifferingKeys {
        /// Their number.
        count: u64,
        /// The first. An observer gets none.
        first: Vec<DifferingKey>,
    }
}

response! {
    /// A key in the result of a dry run.
    DifferingKey {
        /// The number of its database.
        database: u8,
        /// The first 200 bytes of its name. Bytes that are not UTF-8 are replaced.
        key: String,
    }
}

response! {
    /// The newest restore of each tenant, newest first.
    Restores {
        /// The restores.
        restores: Vec<Restore>,
    }
}

response! {
    /// The newest scrub.
    Scrub {
        /// When it began; `null` if there was none.
        began: Option<String>,
        /// The nodes whose files no longer hold the tenants that were deleted before it.
        done: Vec<String>,
        /// The nodes that have not finished it.
        missing: Vec<String>,
        /// About until when scheduled backups and the archive hold those tenants, if they go on as they are set. `null` without a
        /// schedule.
        archived_until: Option<String>,
        /// The places at the destination that may hold those tenants beyond that time, each in words.
        kept_longer_by?: Vec<String>,
    }
}
