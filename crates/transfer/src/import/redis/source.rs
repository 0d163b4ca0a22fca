//! Both sides of an import from a server, and the checks that keep either from losing keys.
//!
//! An import ends if its own reads would cost the source keys. Evictions beside the application's writes are the server's policy.

use std::collections::BTreeMap;

use insidb_client::{Error, Keyspace, Reply};
use resp::cause::Cause;
use resp::glob;
use terminal::failure::{Exit, Failure};

use super::{
    shards::{Node, have_all_slots},
    survey::Survey,
};
use crate::command::{bytes, command};
use crate::import::{importer::Importer, tally::Reason};
use crate::libraries;
use crate::listing::{Listing, key_of};
use crate::members::scanned;
use crate::records::{key_name, library_name};
use crate::remote::{Address, Connection, Info, Side, Tls};
use crate::reply;
use crate::routes::{Route, Selection, empty_source, further_removal, lacks_database, refuse_same, replaced_source};
use crate::server::Server;

const SCAN_COUNT_MAX: u64 = 1_000;
/// What a server needs for any import: a connection's buffers, and statistics for each new command.
const OVERHEAD_BYTES: u64 = 128 << 10;
const FULL: &str = "the source is at its maxmemory, so any connection or read can make it evict keys";
const HINT: &str = "raise the source's maxmemory, or give --trust-source to accept evictions";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Writes the keys without a look at the target.
    Blind,
    /// Writes or removes the keys that differ.
    Compare,
    /// The same, for keys that have probably changed. A large one is copied without a comparison.
    Changed,
}

/// What the command line says about the source.
pub(crate) struct Origin {
    pub(crate) address: Address,
    pub(crate) tls: Tls,
    pub(crate) pattern: Option<String>,
    /// Whether all databases are read, and whether `--replace` may remove keys from all that are read.
    pub(crate) takes_all: bool,
    pub(crate) replaces_all: bool,
}

/// A primary of a Redis Cluster, as it was when the import began.
struct Shard {
    address: Address,
    node: Node,
    /// Its survey, while another shard is being read.
    survey: Survey,
    was_empty: bool,
}

pub(crate) struct Source<'a, 'i, S> {
    pub(crate) origin: &'a Origin,
    pub(crate) redis: Connection,
    pub(crate) survey: Survey,
    /// The shards, if they are several or the URL names a replica, and the position of the one that `redis` leads to.
    shards: Vec<Shard>,
    shard: Option<usize>,
    pub(crate) importer: &'a mut Importer<'i, S>,
    pub(crate) routes: &'i [Route<S>],
    /// The database that both sides have selected, and whether the source has that database.
    pub(super) route: &'i Route<S>,
    pub(super) has_database: bool,
    pub(crate) selection: Selection,
    /// The database and the cursor at which a scan has last shown that the source has keys.
    found_at: Option<(u32, u64)>,
    /// How often a comparison has found a key that differs, other than by its expiry.
    pub(crate) differences: u64,
    /// With `--follow`: the keys that cannot be imported as they are now, with their databases.
    pub(crate) unfit: BTreeMap<(u32, Vec<u8>), Reason>,
}

impl Origin {
    pub(crate) fn pattern(&self) -> &[u8] {
        self.pattern.as_deref().unwrap_or("*").as_bytes()
    }

    pub(crate) async fn connect(&self) -> Result<Connection, Failure> {
        Connection::open(&self.address, &self.tls).await
    }
}

impl<'a, 'i, S: Keyspace> Source<'a, 'i, S> {
    /// Connects, and gives the warnings and refusals that need no scan.
    pub(crate) async fn open(
        origin: &'a Origin,
        routes: &'i [Route<S>],
        importer: &'a mut Importer<'i, S>,
    ) -> Result<Self, Failure> {
        origin.address.warning().map_or(Ok(()), |warning| importer.warn(warning))?;
        let mut redis = origin.connect().await?;
        let keys = redis.ask(&[b"DBSIZE"]).await?;
        if reply::cause(&keys) == Some(Cause::NoAuth) {
            return Err(Side::Source.refused("DBSIZE", &keys));
        }
        let survey = Survey::start(&mut redis).await?;
        importer.is_in_cache_alone = !importer.options.follow && routes.iter().all(|route| route.is_volatile);
        let (route, unfit) = (&routes[0], BTreeMap::new());
        let pattern = origin.pattern.as_deref().unwrap_or("*").to_owned();
        let selection = Selection { prefix: importer.options.prefix.clone(), pattern };
        let mut source = Self {
            origin,
            redis,
            survey,
            shards: Vec::new(),
            shard: None,
            importer,
            routes,
            route,
            has_database: true,
            selection,
            found_at: None,
            differences: 0,
            unfit,
        };
        if source.survey.info.is_none() {
            source.survey.probe(&mut source.redis).await?;
            source.survey.check(&mut source.redis).await?;
        }
        source.find_shards().await?;
        let mut has_keys = false;
        for shard in source.shards() {
            source.turn_to_shard(shard).await?;
            source.check_fullness()?;
            source.look_around().await?;
            source.refuse_same().await?;
            let was_empty = source.importer.options.replace && source.is_empty().await?;
            source.shards.get_mut(shard).into_iter().for_each(|shard| shard.was_empty = was_empty);
            has_keys |= !was_empty;
        }
        if !has_keys && source.target_has_keys().await? {
            return Err(empty_source());
        }
        if source.importer.options.replace && !origin.replaces_all {
            source.refuse_wider_removal().await?;
        }
        Ok(source)
    }

    /// Refuses a `--replace` that would remove more than an import of database 0 alone: keys of a further database, or all of database 0.
    async fn refuse_wider_removal(&mut self) -> Result<(), Failure> {
        let (mut may_remove, mut would_remove) = (self.importer.options.trust_source, false);
        for (shard, route) in self.shards().flat_map(|shard| self.routes.iter().map(move |route| (shard, route))) {
            self.turn_to_shard(shard).await?;
            self.turn_to(route).await?;
            let (mut cursor, mut listing) = (Some(0).filter(|_| route.database == 0), self.listing());
            while !may_remove && let Some(keys) = self.scan(&mut cursor, None).await? {
                may_remove = !keys.is_empty();
            }
            while (route.database != 0 || !may_remove)
                && let Some(keys) = self.lacked_keys(&mut listing).await?
            {
                if let Some(key) = keys.first().filter(|_| route.database != 0) {
                    return Err(further_removal(route.database, &key_name(&self.importer.place_of(key))));
                }
                would_remove |= !keys.is_empty();
            }
        }
        if would_remove && !may_remove { Err(empty_source()) } else { Ok(()) }
    }

    /// Finds the primaries of a Redis Cluster. Unless all can be reached, only the node of the URL is read, which is a loss.
    async fn find_shards(&mut self) -> Result<(), Failure> {
        let listed = self.survey.primaries.clone().filter(|all| self.survey.is_shard() && have_all_slots(all));
        let mut shards = Vec::new();
        for node in listed.iter().flatten() {
            if self.importer.options.follow {
                let hint =
                    "import without --follow while the application runs. Then stop it, and import again with --replace";
                return Err(Failure::refused("--follow cannot follow several nodes of a Redis Cluster", hint));
            }
            let address = node.address(&self.origin.address);
            let mut redis = match Connection::open(&address, &self.origin.tls).await {
                Ok(redis) => redis,
                Err(failure) => return self.importer.warn(&failure.to_string()),
            };
            let mut survey = Survey::start(&mut redis).await?;
            if survey.info.is_none() {
                survey.probe(&mut redis).await?;
                survey.check(&mut redis).await?;
            }
            let node = survey.own_node().filter(|node| !node.is_migrating).ok_or_else(moved_slots)?.clone();
            shards.push(Shard { address, node, survey, was_empty: false });
        }
        if listed.is_some() && !have_all_slots(shards.iter().map(|shard| &shard.node)) {
            return Err(moved_slots());
        }
        self.shards = shards;
        Ok(())
    }

    /// The positions of the shards. Any other server is one.
    pub(super) fn shards(&self) -> std::ops::Range<usize> {
        0..self.shards.len().max(1)
    }

    /// Connects to a shard anew, since a server may close an idle connection, and checks it.
    pub(super) async fn turn_to_shard(&mut self, at: usize) -> Result<(), Failure> {
        let Some(shard) = self.shards.get(at) else { return Ok(()) };
        self.redis = Connection::open(&shard.address, &self.origin.tls).await?;
        if let Some(last) = self.shard.replace(at) {
            self.shards[last].survey = std::mem::take(&mut self.survey);
        }
        (self.survey, self.found_at) = (std::mem::take(&mut self.shards[at].survey), None);
        self.check().await
    }

    fn shard(&self) -> Option<&Shard> {
        self.shards.get(self.shard?)
    }

    /// Whether the source is a Redis Cluster of which only one node is read.
    pub(super) fn lacks_shards(&self) -> bool {
        self.shards.is_empty() && self.survey.is_shard()
    }

    /// Loads the libraries of functions of all shards. Redis Cluster does not copy a library between them.
    pub(crate) async fn copy_libraries(&mut self) -> Result<(), Failure> {
        let mut libraries = BTreeMap::new();
        for shard in self.shards() {
            self.turn_to_shard(shard).await?;
            for text in self.libraries().await? {
                let name = library_name(&text);
                if *libraries.entry(name.clone()).or_insert_with(|| text.clone()) != text {
                    self.importer.report_loss(&format!(
                        "the shards have several versions of the {name}, and only one is imported"
                    ))?;
                }
            }
        }
        self.importer.tally.libraries = libraries::Tally::default();
        for text in libraries.into_values() {
            self.importer.add_library(&text).await?;
        }
        Ok(())
    }

    /// The texts of the present shard's libraries, if they are to be imported.
    async fn libraries(&mut self) -> Result<Vec<Vec<u8>>, Failure> {
        if self.survey.info.is_some() && self.survey.number("number_of_libraries").unwrap_or(0) == 0 {
            return Ok(Vec::new());
        }
        match libraries::texts(&self.redis.ask_all(vec![libraries::list()]).await?[0]) {
            Ok(texts) if texts.is_empty() || self.origin.pattern.is_none() => return Ok(texts),
            // A source that refuses INFO has its own warning.
            Err(_) if self.survey.info.is_none() => {}
            Err(refusal) if self.origin.pattern.is_none() => self.importer.report_loss(&refusal)?,
            Ok(_) | Err(_) => {
                self.importer.warn("the source's libraries of functions are not imported with --match")?
            }
        }
        Ok(Vec::new())
    }

    /// Refuses to read the keys that the import writes. A copy to another prefix of the same database is allowed.
    pub(crate) async fn refuse_same(&mut self) -> Result<(), Failure> {
        let (start, options) = (self.selection.start(), &self.importer.options);
        let overlaps = start.as_bytes().starts_with(glob::literal_prefix(self.origin.pattern()));
        let is_due = overlaps
            && !options.dry_run
            && !options.trust_source
            && self.survey.info.as_ref().is_some_and(Info::is_insidb);
        if is_due && self.select(self.route.database).await? {
            refuse_same(&mut self.redis, &mut &self.route.store, &start).await?;
        }
        Ok(())
    }

    /// Refuses a source without any selected key, if the target has some.
    async fn refuse_empty(&mut self) -> Result<(), Failure> {
        let may_be_empty = self.shard().is_some_and(|shard| shard.was_empty);
        if !may_be_empty && self.is_empty().await? && self.target_has_keys().await? {
            Err(empty_source())
        } else {
            Ok(())
        }
    }

    /// Whether the source has no selected key, and is not trusted.
    async fn is_empty(&mut self) -> Result<bool, Failure> {
        let mut may_go_on = self.importer.options.trust_source;
        for (database, from) in self.found_at.into_iter().chain(self.routes.iter().map(|route| (route.database, 0))) {
            self.has_database = !may_go_on && self.select(database).await?;
            let mut cursor = Some(from);
            while !may_go_on && let (Some(at), Some(keys)) = (cursor, self.scan(&mut cursor, None).await?) {
                (may_go_on, self.found_at) = (!keys.is_empty(), Some((database, at)));
            }
        }
        self.has_database = self.select(self.route.database).await?;
        Ok(!may_go_on)
    }

    /// Removes the copies of keys that the source lacks. Only changes that the source has announced may empty the target.
    pub(crate) async fn remove(&mut self, keys: &[Vec<u8>], mode: Mode) -> Result<(), Failure> {
        if !keys.is_empty() {
            self.check().await?;
            self.refuse_evictions()?;
            if mode != Mode::Changed {
                self.refuse_empty().await?;
            }
            self.differences += self.importer.remove(keys).await?;
        }
        Ok(())
    }

    /// Refuses or warns of the data that is not imported, or that goes to an unexpected place.
    pub(crate) async fn look_around(&mut self) -> Result<(), Failure> {
        if self.survey.info.is_none() {
            self.survey.probe(&mut self.redis).await?;
            self.check().await?;
        }
        self.judge()?;
        let Self { origin, survey, routes, importer, .. } = self;
        let named = origin.address.database.or(routes[0].store.number().filter(|number| *number == 0).map(u32::from));
        if let Some(others) = survey.other_databases(named).filter(|_| !origin.takes_all) {
            if named.is_some() { importer.warn(&others) } else { importer.report_loss(&others) }?;
        }
        let used = routes.iter().filter(|route| survey.may_have_keys(route.database));
        used.filter_map(|route| route.warning.as_ref()).try_for_each(|warning| importer.warn(warning))
    }

    /// Whether a database of the target has fewer keys than the source has without an expiry.
    pub(crate) async fn target_lacks_keys(&self) -> Result<bool, Failure> {
        for route in self.routes.iter().filter(|_| self.origin.pattern.is_none() && self.unfit.is_empty()) {
            let Some(lasting @ 1..) = self.survey.lasting_keys(route.database) else { continue };
            let counted = (&route.store).ask_all(vec![vec!["DBSIZE".into()]]).await?;
            if matches!(counted[..], [Reply::Integer(keys)] if keys.unsigned_abs() < lasting) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Asks the source about itself again.
    pub(crate) async fn check(&mut self) -> Result<(), Failure> {
        let continues = self.survey.check(&mut self.redis).await?;
        if self.shard().is_some_and(|shard| self.survey.own_node() != Some(&shard.node)) {
            return Err(moved_slots());
        }
        let Importer { options, writer, .. } = &mut *self.importer;
        if !continues && options.follow {
            writer.is_frozen = !options.trust_source;
            return Err(Failure::new("the source has restarted or failed over", "check the source", Exit::Unknown));
        }
        if !continues && options.replace && !options.trust_source {
            return Err(replaced_source());
        }
        // Any other import goes on, and saves the keys that are left.
        if options.follow || options.dry_run {
            self.refuse_evictions()?;
        }
        self.judge()
    }

    fn judge(&mut self) -> Result<(), Failure> {
        let (follows, removes) = (self.importer.options.follow, self.importer.tally.removed.is_some());
        if removes && self.lacks_shards() {
            let message = "the source is one shard of a Redis Cluster, so --replace and --follow would remove the other shards' keys";
            let hint =
                "give the user +cluster|nodes, and check that each slot has a primary that this machine can reach";
            return Err(Failure::refused(message, hint));
        }
        if removes && self.survey.is_stale() {
            let message = "the source is a replica that is not in sync with its primary, so it may lack keys";
            return Err(Failure::new(message, "import from the primary", Exit::Unknown));
        }
        let databases = self.survey.databases();
        if let Some((last, _)) =
            databases.last().filter(|(last, _)| self.origin.takes_all && *last as usize >= self.routes.len())
        {
            return Err(lacks_database(*last, self.routes.len()));
        }
        // The server's count of writes includes the keys that are not imported.
        let is_read = |(number, _): &(u32, u64)| self.routes.iter().any(|route| route.database == *number);
        let is_whole = self.origin.pattern.is_none() && databases.iter().all(is_read);
        for (text, is_loss) in self.survey.findings(follows, self.lacks_shards(), is_whole) {
            // `--follow` compares the sides at its end.
            let is_loss = is_loss && !follows && !self.importer.options.trust_source;
            if is_loss { self.importer.report_loss(text) } else { self.importer.warn(text) }?;
        }
        Ok(())
    }

    /// Selects a database on both sides. A source may have fewer than the tenant.
    pub(crate) async fn turn_to(&mut self, route: &'i Route<S>) -> Result<(), Failure> {
        self.importer.turn_to(&route.store, route.is_volatile != self.route.is_volatile).await?;
        self.route = route;
        self.has_database = self.select(route.database).await?;
        Ok(())
    }

    /// Returns whether the source has the database. Proxies and restricted users refuse SELECT, which matters unless INFO shows
    /// that it has no keys.
    async fn select(&mut self, database: u32) -> Result<bool, Failure> {
        if self.origin.takes_all && !self.survey.may_have_keys(database) {
            return Ok(self.redis.ask_to_select(database).await?.is_none());
        }
        self.redis.try_select(database).await
    }

    /// The number of keys to read, if it is known.
    pub(crate) fn total_keys(&self) -> Option<u64> {
        let is_read = |(number, _): &(u32, u64)| self.routes.iter().any(|route| route.database == *number);
        let total = self.survey.databases().into_iter().filter(is_read).map(|(_, keys)| keys).sum();
        (self.origin.pattern.is_none() && total > 0).then_some(total)
    }

    /// The next keys of the selected database, of one type or of all. `None` after the last.
    pub(crate) async fn scan(
        &mut self,
        cursor: &mut Option<u64>,
        kind: Option<&str>,
    ) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let Some(from) = cursor.filter(|_| self.has_database).map(|it| it.to_string()) else { return Ok(None) };
        let count = self.survey.budget().names().min(SCAN_COUNT_MAX).to_string();
        let mut words =
            vec![&b"SCAN"[..], from.as_bytes(), b"MATCH", self.origin.pattern(), b"COUNT", count.as_bytes()];
        words.extend(kind.into_iter().flat_map(|kind| [b"TYPE", kind.as_bytes()]));
        let reply = self.redis.ask(&words).await?;
        let keys;
        (keys, *cursor) = scanned(&reply).ok_or_else(|| Side::Source.refused("SCAN", &reply))?;
        Ok(Some(keys.iter().filter_map(reply::bytes).map(<[u8]>::to_vec).collect()))
    }

    pub(crate) fn listing(&self) -> Listing {
        Listing::of_keys(&self.selection.start())
    }

    /// The next keys of the target within the prefix and the pattern, by their names at the source.
    async fn listed_keys(&self, route: &Route<S>, listing: &mut Listing) -> Result<Option<Vec<Vec<u8>>>, Error> {
        let Some(entries) = listing.next(&route.store).await? else { return Ok(None) };
        let name = |entry| self.selection.source_name(bytes(&key_of(entry))).map(<[u8]>::to_vec);
        Ok(Some(entries.into_iter().filter_map(name).collect()))
    }

    /// Whether the target has any key within the prefix and the pattern.
    pub(crate) async fn target_has_keys(&self) -> Result<bool, Error> {
        for route in self.routes {
            let mut listing = self.listing();
            while let Some(keys) = self.listed_keys(route, &mut listing).await? {
                if !keys.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The next keys of the selected database that only the target has. `None` after the last.
    pub(crate) async fn lacked_keys(&mut self, listing: &mut Listing) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let mut keys = self.listed_keys(self.route, listing).await?;
        keys.iter_mut().for_each(|keys| keys.retain(|key| self.shard().is_none_or(|shard| shard.node.owns(key))));
        let Some(keys) = keys.as_ref().filter(|_| self.has_database) else { return Ok(keys) };
        let replies = self.redis.ask_all(keys.iter().map(|key| command("EXISTS", key, &[])).collect()).await?;
        let mut lacked = Vec::new();
        for (key, reply) in keys.iter().zip(&replies) {
            match reply {
                Reply::Integer(0) => lacked.push(key.clone()),
                Reply::Error(_) if self.importer.tally.removed.is_some() => {
                    return Err(Side::Source.refused("EXISTS", reply));
                }
                _ => {}
            }
        }
        Ok(Some(lacked))
    }

    /// Keys that go into the Cache may be evicted there too.
    fn accepts_evictions(&self) -> bool {
        let options = &self.importer.options;
        options.trust_source || (!options.dry_run && self.routes.iter().all(|route| route.is_volatile))
    }

    fn lacks_bytes(&self, bytes: u64) -> bool {
        self.survey.info.as_ref().and_then(Info::bytes_until_eviction).is_some_and(|free| free < bytes)
    }

    /// Warns of a full source. A dry run would save none of the keys that it costs, and is refused.
    fn check_fullness(&mut self) -> Result<(), Failure> {
        if !self.lacks_bytes(OVERHEAD_BYTES) {
            Ok(())
        } else if self.importer.options.dry_run && !self.accepts_evictions() {
            Err(Failure::refused(FULL, HINT))
        } else {
            self.importer.warn(FULL)
        }
    }

    /// Refuses a value or member that the source cannot send without evictions.
    pub(super) fn admit_read(&self, key: &[u8], bytes: u64) -> Result<(), Failure> {
        if bytes > OVERHEAD_BYTES && self.lacks_bytes(bytes) && !self.accepts_evictions() {
            let message = format!("the source would evict keys to send {bytes} bytes of the {}", key_name(key));
            return Err(Failure::refused(message, HINT));
        }
        Ok(())
    }

    /// Fails once the target may have the last copy of an evicted key.
    fn refuse_evictions(&self) -> Result<(), Failure> {
        let has_evicted = self.survey.evicts_for_reads || self.importer.tally.left_out.contains_key(&Reason::Evicted);
        if has_evicted && !self.accepts_evictions() {
            let message = "the source has evicted keys, so the import stops, and the target keeps its copies of them";
            return Err(Failure::new(message, HINT, Exit::Negative));
        }
        Ok(())
    }
}

fn moved_slots() -> Failure {
    let message = "the source is moving slots between its nodes, or has failed over, so keys may be missing";
    Failure::new(message, "import again when `redis-cli --cluster check` finds no open slot", Exit::Unknown)
}
