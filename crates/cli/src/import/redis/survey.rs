//! Asks the source's `INFO` for reasons why a scan would not find all of its data.
//!
//! It is asked before the first page of the scan and after each page. A replica can lose its primary at any time, and each
//! snapshot resets the count of writes.

use super::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::import::info::Info;

const NO_INFO: &str = "the source refuses INFO, so the import cannot notice a stale replica, a cluster, other databases, \
    writes, or hash fields that expire. Give the user +info";
const CLUSTER: &str = "the server is a node of a Redis Cluster, and has only its own keys: import each primary";
const STALE_REPLICA: &str = "the source is a replica that is not in sync with its primary, so keys may be missing or old. Import from the primary";
const WRITTEN: &str =
    "the source server took writes during the import, which may be missing. Stop the writers, and import again";

#[derive(Default)]
pub(super) struct Survey {
    /// The database that the URL names.
    database: Option<u32>,
    /// Whether any hash of the database has a field that expires.
    pub(super) has_field_expiries: bool,
    /// The server's count of writes since its last snapshot, at the last check.
    changes: Option<u64>,
    warned: Vec<&'static str>,
}

impl Survey {
    /// Makes the first check, and returns its warnings. Refuses a replica that has received nothing yet.
    pub(super) async fn start(database: Option<u32>, redis: &mut Connection) -> Result<(Self, Vec<String>), Failure> {
        let (mut survey, info) = (Self { database, ..Self::default() }, Info::of(&redis.ask(&[b"INFO"]).await?));
        if info.as_ref().is_some_and(|info| is_stale_replica(info) && info.databases().next().is_none()) {
            let message = "the source is a replica that has not synchronized with its primary, and has no keys";
            let hint = "import from the primary, or wait until INFO shows master_link_status:up";
            return Err(Failure::new(message, hint, Exit::Refused));
        }
        let mut warnings = survey.update(info.as_ref());
        warnings.extend(info.and_then(|info| survey.other_databases(&info)));
        Ok((survey, warnings))
    }

    /// Returns the warnings that no earlier check has given.
    pub(super) async fn check(&mut self, redis: &mut Connection) -> Result<Vec<String>, Failure> {
        Ok(self.update(Info::of(&redis.ask(&[b"INFO"]).await?).as_ref()))
    }

    fn update(&mut self, info: Option<&Info>) -> Vec<String> {
        let mut found = Vec::new();
        if let Some(info) = info {
            // Redis and Valkey have different names for the count.
            let count = |name| info.figure(self.database.unwrap_or(0), name);
            self.has_field_expiries = count("subexpiry") > 0 || count("keys_with_volatile_items") > 0;
            let changes = info.number("rdb_changes_since_last_save");
            let was_written = self.changes.zip(changes).is_some_and(|(before, now)| now != before && now > 0);
            self.changes = changes;
            found.extend((info.field("cluster_enabled") == Some("1")).then_some(CLUSTER));
            found.extend(is_stale_replica(info).then_some(STALE_REPLICA));
            found.extend(was_written.then_some(WRITTEN));
        } else {
            found.push(NO_INFO);
        }
        found.retain(|warning| !self.warned.contains(warning));
        self.warned.extend(&found);
        found.into_iter().map(str::to_owned).collect()
    }

    /// Names the other databases that have keys, unless the URL has chosen a database that has some too.
    fn other_databases(&self, info: &Info) -> Option<String> {
        let imported = self.database.unwrap_or(0);
        let describe = |number| format!("{} in database {number}", info.figure(number, "keys"));
        let others: Vec<_> = info.databases().filter(|number| *number != imported).map(describe).collect();
        let is_chosen = self.database.is_some() && info.figure(imported, "keys") > 0;
        (!others.is_empty() && !is_chosen).then(|| {
            format!(
                "only database {imported} is imported, and the source has other keys: {}. To import those, end the URL \
                 with their database's number",
                others.join(", ")
            )
        })
    }
}

fn is_stale_replica(info: &Info) -> bool {
    info.field("master_link_status").is_some_and(|status| status != "up")
}
