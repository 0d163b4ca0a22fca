//! Asks the source's `INFO` for reasons why a scan would not find all of its data.
//!
//! It is asked before the first page of the scan and after each page. A replica can lose its primary at any time, and each
//! snapshot resets the count of writes. If the source refuses `INFO`, other commands give some of the answers.

use insidb_client::Reply;
use resp::cause::Cause;
use terminal::failure::Failure;

use super::{
    budget::Budget,
    shards::{Node, have_all_slots, primaries},
};
use crate::reply::cause;
use crate::{
    deadlines::Expiring,
    remote::{Connection, Info, Side},
};

/// A primary pings its replicas every 10 s by default.
const SILENCE_SECONDS_MAX: u64 = 12;
const PROBED_DATABASES_MAX: u32 = 1_024;

const NO_INFO: &str = "the source refuses INFO, so the import cannot notice a stale replica, low memory, evictions, or writes \
    such as a job that is added and taken. Give the user +info";
const EVICTS: &str =
    "the source has evicted keys during the import, which the target may lack too. Raise the source's maxmemory";
const SILENT_PRIMARY: &str = "the source is a replica that has not heard from its primary for over 12 s, so keys may be missing \
    or old. Import from the primary";
const CLUSTER: &str = "the server is a node of a Redis Cluster, and only its own keys are imported. For all shards, each slot needs a \
    primary that can be reached, and the user needs +cluster|nodes. --trust-source accepts one shard";
const STALE_REPLICA: &str = "the source is a replica that is not in sync with its primary, so keys may be missing or old. Import from the primary";
const WRITTEN: &str = "the source server took writes during the import, which may be missing. Stop the writers, and \
    import again with --replace, or use --follow. --trust-source accepts such writes";

#[derive(Default)]
pub(crate) struct Survey {
    /// The last reply. `None` if the source refuses the command.
    pub(crate) info: Option<Info>,
    /// Whether the server took a write since this was last cleared.
    pub(crate) was_written: bool,
    /// The keys of all databases that it has evicted since the first check.
    pub(super) evicted: u64,
    /// Whether it has evicted some between two checks without a write.
    pub(super) evicts_for_reads: bool,
    /// The primaries of its Redis Cluster, if it is a node of one.
    pub(super) primaries: Option<Vec<Node>>,
    probed: Probed,
}

/// What is known of a source that refuses `INFO`.
#[derive(Default)]
struct Probed {
    databases: Vec<(u32, u64)>,
    is_cluster: bool,
    has_hpttl: bool,
}

impl Survey {
    /// Makes the first check. Refuses a replica that has received nothing yet.
    pub(super) async fn start(redis: &mut Connection) -> Result<Self, Failure> {
        let mut survey = Self::default();
        survey.check(redis).await?;
        if survey.is_stale() && survey.databases().is_empty() {
            let message = "the source is a replica that has not synchronized with its primary, and has no keys";
            let hint = "import from the primary, or wait until INFO shows master_link_status:up";
            return Err(Failure::refused(message, hint));
        }
        Ok(survey)
    }

    /// Returns false if the server may have lost writes since the last check.
    pub(super) async fn check(&mut self, redis: &mut Connection) -> Result<bool, Failure> {
        let reply = redis.ask(&[b"INFO"]).await?;
        if cause(&reply) == Some(Cause::Busy) {
            return Err(Side::Source.refused("INFO", &reply));
        }
        let info = Info::of(&reply);
        // Each node of InsiDB has all keys, whatever it shows to cluster clients.
        let is_node = |info: &Info| info.field("cluster_enabled") == Some("1") && !info.is_insidb();
        let is_cluster = info.as_ref().map_or(self.probed.is_cluster, is_node);
        self.primaries = if is_cluster { Some(primaries(&redis.ask(&[b"CLUSTER", b"NODES"]).await?)) } else { None };
        let before = std::mem::replace(&mut self.info, info);
        let (Some(before), Some(now)) = (&before, &self.info) else { return Ok(before.is_none()) };
        let both = |name| before.number(name).zip(now.number(name));
        let writes = both("rdb_changes_since_last_save");
        self.was_written |= writes.is_some_and(|(before, now)| now != before && now > 0);
        let evicted = both("evicted_keys").map_or(0, |(before, now)| now.saturating_sub(before));
        self.evicted += evicted;
        self.evicts_for_reads |= evicted > 0 && writes.is_some_and(|(before, now)| now == before);
        Ok(now.continues(before))
    }

    /// Asks in place of `INFO`, and leaves any database selected. Every user may send `HELLO`.
    pub(super) async fn probe(&mut self, redis: &mut Connection) -> Result<(), Failure> {
        let (hello, hpttl) = (redis.ask(&[b"HELLO", b"2"]).await?, redis.ask(&[b"HPTTL"]).await?);
        self.probed = Probed {
            databases: Vec::new(),
            is_cluster: matches!(hello, Reply::Array(fields) if fields.contains(&Reply::Bytes(b"cluster".into()))),
            has_hpttl: cause(&hpttl) == Some(Cause::Arity),
        };
        for number in 0..PROBED_DATABASES_MAX {
            if redis.ask_to_select(number).await?.is_some() {
                break;
            }
            if let Reply::Integer(keys @ 1..) = redis.ask(&[b"DBSIZE"]).await? {
                self.probed.databases.push((number, keys.unsigned_abs()));
            }
        }
        Ok(())
    }

    /// The warnings, each with whether it shows that keys may have been left out. `is_whole` says that all keys are imported.
    pub(super) fn findings(
        &self,
        expects_writes: bool,
        lacks_shards: bool,
        is_whole: bool,
    ) -> Vec<(&'static str, bool)> {
        let all = [
            (self.info.is_none(), NO_INFO, false),
            (lacks_shards, CLUSTER, true),
            // The tally counts the evicted keys that were not read.
            (self.evicted > 0, EVICTS, false),
            (self.number("master_last_io_seconds_ago") > Some(SILENCE_SECONDS_MAX), SILENT_PRIMARY, true),
            (self.is_stale(), STALE_REPLICA, true),
            (self.was_written && !expects_writes, WRITTEN, is_whole),
        ];
        all.into_iter().filter_map(|(applies, text, is_loss)| applies.then_some((text, is_loss))).collect()
    }

    /// Its own line of `CLUSTER NODES`, if it is a primary.
    pub(super) fn own_node(&self) -> Option<&Node> {
        self.primaries.iter().flatten().find(|node| node.has_answered())
    }

    /// Whether it is a node of a Redis Cluster that is not known to have all slots.
    pub(super) fn is_shard(&self) -> bool {
        self.primaries.is_some() && !have_all_slots(self.own_node().filter(|node| !node.is_migrating))
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.info.as_ref()?.field(name)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.info.as_ref()?.number(name)
    }

    pub(super) fn budget(&self) -> Budget {
        Budget::of(self.info.as_ref())
    }

    /// The count of keys that have ended without a writer. A replica has none.
    pub(crate) fn expiries(&self) -> Option<u64> {
        Some(self.number("expired_keys").filter(|_| self.field("role") == Some("master"))? + self.evicted)
    }

    pub(super) fn is_stale(&self) -> bool {
        self.field("master_link_status").is_some_and(|status| status != "up")
    }

    /// The number of a database's keys that have no expiry.
    pub(super) fn lasting_keys(&self, database: u32) -> Option<u64> {
        let line = self.field(&format!("db{database}"))?;
        let count = |name| line.split(',').find_map(|part| part.strip_prefix(name)?.parse::<u64>().ok());
        count("keys=")?.checked_sub(count("expires=")?)
    }

    /// The databases that have keys, with the number of those.
    pub(crate) fn databases(&self) -> Vec<(u32, u64)> {
        let Some(info) = &self.info else { return self.probed.databases.clone() };
        info.databases().map(|number| (number, info.figure(number, "keys"))).collect()
    }

    /// Whether a database has keys, or the source does not tell.
    pub(crate) fn may_have_keys(&self, database: u32) -> bool {
        self.info.as_ref().is_none_or(|info| info.figure(database, "keys") > 0)
    }

    /// The hashes of a database that may have expiring fields. Redis and Valkey have different names for their count.
    pub(super) fn expiring(&self, database: u32) -> Expiring {
        match &self.info {
            Some(info) if info.is_insidb() => Expiring::ByEncoding,
            Some(info)
                if info.figure(database, "subexpiry") + info.figure(database, "keys_with_volatile_items") > 0 =>
            {
                Expiring::Any
            }
            None if self.probed.has_hpttl => Expiring::Any,
            _ => Expiring::None,
        }
    }

    /// Names the other databases that have keys, unless the URL has chosen a database that has some too.
    pub(super) fn other_databases(&self, chosen: Option<u32>) -> Option<String> {
        let (imported, mut others) = (chosen.unwrap_or(0), self.databases());
        others.retain(|(number, _)| *number != imported);
        let others = Vec::from_iter(others.iter().map(|(number, keys)| format!("{keys} in database {number}")));
        (!others.is_empty() && chosen.is_none_or(|number| self.databases().iter().all(|it| it.0 != number))).then(
            || {
                format!(
                    "only database {imported} is imported, and the source has other keys: {}. To import all, name no \
                 database. To import one, end the URL with its number",
                    others.join(", ")
                )
            },
        )
    }
}
