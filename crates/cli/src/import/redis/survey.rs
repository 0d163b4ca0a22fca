//! Asks the source's `INFO` for reasons why a scan would not find all of its data.
//!
//! It is asked before the first page of the scan and after each page. A replica can lose its primary at any time, and each
//! snapshot resets the count of writes.

use insidb_client::Reply;

use crate::failure::{Exit, Failure};
use crate::remote::{Connection, Info};

const NO_INFO: &str = "the source refuses INFO, so the import cannot notice a stale replica, a cluster, other databases, \
    writes, or hash fields that expire. Give the user +info";
const CLUSTER: &str = "the server is a node of a Redis Cluster, and has only its own keys: import each primary";
const STALE_REPLICA: &str = "the source is a replica that is not in sync with its primary, so keys may be missing or old. Import from the primary";
const WRITTEN: &str = "the source server took writes during the import, which may be missing. Stop the writers, and \
    import again with --replace, or use --follow";

#[derive(Default)]
pub(in crate::import) struct Survey {
    /// The last reply. `None` if the source refuses the command.
    pub(in crate::import) info: Option<Info>,
    /// Whether the server took a write between the last two checks.
    pub(in crate::import) was_written: bool,
    warned: Vec<&'static str>,
}

impl Survey {
    /// Makes the first check. Refuses a replica that has received nothing yet.
    pub(super) async fn start(redis: &mut Connection) -> Result<Self, Failure> {
        let mut survey = Self::default();
        survey.check(redis).await?;
        if survey.is_stale() && survey.databases().is_empty() {
            let message = "the source is a replica that has not synchronized with its primary, and has no keys";
            let hint = "import from the primary, or wait until INFO shows master_link_status:up";
            return Err(Failure::new(message, hint, Exit::Refused));
        }
        Ok(survey)
    }

    pub(super) async fn check(&mut self, redis: &mut Connection) -> Result<(), Failure> {
        let before = std::mem::replace(&mut self.info, Info::of(&redis.ask(&[b"INFO"]).await?));
        let [before, now] = [&before, &self.info].map(|info| info.as_ref()?.number("rdb_changes_since_last_save"));
        self.was_written = before.zip(now).is_some_and(|(before, now)| now != before && now > 0);
        Ok(())
    }

    /// The warnings that no earlier call has given.
    pub(super) fn warnings(&mut self, expects_writes: bool) -> Vec<&'static str> {
        let all = [
            (self.info.is_none(), NO_INFO),
            (self.is_shard(), CLUSTER),
            (self.is_stale(), STALE_REPLICA),
            (self.was_written && !expects_writes, WRITTEN),
        ];
        let found =
            Vec::from_iter(all.into_iter().filter(|(is, text)| *is && !self.warned.contains(text)).map(|it| it.1));
        self.warned.extend(&found);
        found
    }

    pub(in crate::import) fn field(&self, name: &str) -> Option<&str> {
        self.info.as_ref()?.field(name)
    }

    pub(super) fn is_shard(&self) -> bool {
        self.field("cluster_enabled") == Some("1")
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
    pub(in crate::import) fn databases(&self) -> Vec<(u32, u64)> {
        self.info.iter().flat_map(|info| info.databases().map(|number| (number, info.figure(number, "keys")))).collect()
    }

    /// Whether a database has keys, or the source does not tell.
    pub(in crate::import) fn may_have_keys(&self, database: u32) -> bool {
        self.info.as_ref().is_none_or(|info| info.figure(database, "keys") > 0)
    }

    /// Whether any hash of a database has a field that expires. Redis and Valkey have different names for the count.
    pub(super) fn has_field_expiries(&self, database: u32) -> bool {
        let has = |name| self.info.as_ref().is_some_and(|info| info.figure(database, name) > 0);
        has("subexpiry") || has("keys_with_volatile_items")
    }

    /// Names the other databases that have keys, unless the URL has chosen a database that has some too.
    pub(super) fn other_databases(&self, chosen: Option<u32>) -> Option<String> {
        let (imported, mut others) = (chosen.unwrap_or(0), self.databases());
        others.retain(|(number, _)| *number != imported);
        let others = Vec::from_iter(others.iter().map(|(number, keys)| format!("{keys} in database {number}")));
        (!others.is_empty() && chosen.is_none_or(|number| !self.may_have_keys(number))).then(|| {
            format!(
                "only database {imported} is imported, and the source has other keys: {}. To import those, give \
                 --all-databases, or end the URL with their database's number",
                others.join(", ")
            )
        })
    }

    /// Names the source's libraries of functions, if it has any and the user may list them.
    pub(super) async fn libraries(&self, redis: &mut Connection) -> Result<Option<String>, Failure> {
        let Some(count @ 1..) = self.info.as_ref().and_then(|info| info.number("number_of_libraries")) else {
            return Ok(None);
        };
        let name = |library: &Reply| match library {
            Reply::Array(fields) if let Some(Reply::Bytes(name)) = fields.get(1) => {
                Some(format!("`{}`", name.escape_ascii()))
            }
            _ => None,
        };
        let names = match redis.ask(&[b"FUNCTION", b"LIST"]).await? {
            Reply::Array(libraries) => Vec::from_iter(libraries.iter().filter_map(name)).join(", "),
            _ => count.to_string(),
        };
        Ok(Some(format!(
            "the source has libraries of functions ({names}), which are not imported: InsiDB has EVAL, but no FCALL"
        )))
    }
}
