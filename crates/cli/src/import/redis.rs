//! Reads the databases of a running Redis or Valkey. It sends only commands that read.
//!
//! 1. `SCAN` names the keys of a database, and [`copy`] brings each page of them over.
//! 2. A listing of the tenant's keys then finds those that the source lacks.
//!
//! The [`survey`] reports what such a scan can miss.

mod copy;
mod keys;
mod server;
mod survey;
mod walk;

use std::collections::BTreeMap;

use insidb_client::{Error, Keyspace, Reply};
use resp::glob;

pub(super) use self::copy::Mode;
use self::{
    server::{Server, command},
    survey::Survey,
};
use super::{entry::bytes, importer::Importer, routes::Route, tally::Reason};
use crate::failure::{Exit, Failure};
use crate::listing::{Listing, key_of};
use crate::members::scanned;
use crate::records::key_name;
use crate::remote::{Address, Connection, Side, Tls};

const SCAN_COUNT: &[u8] = b"1000";

/// What the command line says about the source.
pub(super) struct Origin {
    pub(super) address: Address,
    pub(super) tls: Tls,
    pub(super) pattern: Option<String>,
    pub(super) all_databases: bool,
}

pub(super) struct Source<'a, 'i, S> {
    pub(super) origin: &'a Origin,
    pub(super) redis: Connection,
    pub(super) survey: Survey,
    pub(super) importer: &'a mut Importer<'i, S>,
    pub(super) routes: &'i [Route<S>],
    /// The database that both sides have selected, and whether the source has that database.
    route: &'i Route<S>,
    has_database: bool,
    /// How often a comparison has found a key that differs, other than by its expiry.
    pub(super) differences: u64,
    /// With `--follow`: the keys that cannot be imported as they are now, with their databases.
    pub(super) unfit: BTreeMap<(u32, Vec<u8>), Reason>,
}

impl Origin {
    pub(super) fn pattern(&self) -> &[u8] {
        self.pattern.as_deref().unwrap_or("*").as_bytes()
    }

    pub(super) async fn connect(&self) -> Result<Connection, Failure> {
        Connection::open(&self.address, &self.tls).await
    }
}

impl<'a, 'i, S: Keyspace> Source<'a, 'i, S> {
    /// Connects, and gives the warnings and refusals that need no scan.
    pub(super) async fn open(
        origin: &'a Origin,
        routes: &'i [Route<S>],
        importer: &'a mut Importer<'i, S>,
    ) -> Result<Self, Failure> {
        if origin.address.has_options {
            importer.warn("the options at the end of the URL are ignored, as in redis-cli")?;
        }
        let mut redis = origin.connect().await?;
        let keys = redis.ask(&[b"DBSIZE"]).await?;
        if matches!(&keys, Reply::Error(error) if error.starts_with("NOAUTH")) {
            return Err(Side::Source.refused("DBSIZE", &keys));
        }
        let survey = Survey::start(&mut redis).await?;
        importer.is_in_cache_alone = !importer.options.follow && routes.iter().all(|route| route.is_volatile);
        let (route, unfit) = (&routes[0], BTreeMap::new());
        let mut source =
            Self { origin, redis, survey, importer, routes, route, has_database: true, differences: 0, unfit };
        source.judge()?;
        source.warn_of_rest().await?;
        if source.importer.options.replace && !source.may_have_keys() && source.target_has_keys().await? {
            let hint = "check the URL and its database. To empty the target, use `insic redis FLUSHDB`";
            return Err(Failure::new("the source has no keys, so --replace would only remove", hint, Exit::Refused));
        }
        Ok(source)
    }

    /// Warns of the data that is not imported, or that goes to an unexpected place.
    pub(super) async fn warn_of_rest(&mut self) -> Result<(), Failure> {
        let Self { origin, survey, routes, redis, .. } = self;
        let mut warnings = Vec::from_iter(survey.libraries(redis).await?);
        warnings.extend(survey.other_databases(origin.address.database).filter(|_| !origin.all_databases));
        warnings.extend(
            routes.iter().filter(|route| survey.may_have_keys(route.database)).filter_map(|it| it.warning.clone()),
        );
        warnings.iter().try_for_each(|warning| self.importer.warn(warning))
    }

    /// The generation of the target's Cache, if the import writes there.
    pub(super) async fn cache_generation(&self) -> Result<Option<u64>, Error> {
        let Some(route) = self.routes.iter().find(|route| route.is_volatile) else { return Ok(None) };
        self.listing().cache_generation(&route.store).await
    }

    /// Whether a database of the target has fewer keys than the source has without an expiry.
    pub(super) async fn target_lacks_keys(&self) -> Result<bool, Failure> {
        for route in self.routes.iter().filter(|_| self.origin.pattern.is_none() && self.unfit.is_empty()) {
            let Some(lasting @ 1..) = self.survey.lasting_keys(route.database) else { continue };
            let counted = (&route.store).ask_all(vec![vec!["DBSIZE".into()]]).await?;
            if matches!(counted[..], [Reply::Integer(keys)] if keys.unsigned_abs() < lasting) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn may_have_keys(&self) -> bool {
        self.routes.iter().any(|route| self.survey.may_have_keys(route.database))
    }

    /// Asks the source about itself again.
    pub(super) async fn check(&mut self) -> Result<(), Failure> {
        self.survey.check(&mut self.redis).await?;
        self.judge()
    }

    fn judge(&mut self) -> Result<(), Failure> {
        let (follows, removes) = (self.importer.options.follow, self.importer.tally.removed.is_some());
        if removes && self.survey.is_shard() {
            let message = "the source is one shard of a Redis Cluster, so --replace and --follow would remove the other shards' keys";
            return Err(Failure::new(message, "stop the writers, and import each primary without them", Exit::Refused));
        }
        if removes && self.survey.is_stale() {
            let message = "the source is a replica that is not in sync with its primary, so it may lack keys";
            return Err(Failure::new(message, "import from the primary", Exit::Unknown));
        }
        let (count, last) =
            (self.routes.len(), self.survey.databases().last().map_or(0, |(number, _)| *number as usize));
        if self.origin.all_databases && last >= count {
            let hint = match last {
                0..16 => format!("have an admin run: insic limits set NAME --databases {}", last + 1),
                _ => "a tenant has at most 16: import each database by itself, the higher ones into another tenant"
                    .to_owned(),
            };
            let message = format!("the source has keys in database {last}, and the tenant has only {count} databases");
            return Err(Failure::new(message, hint, Exit::Refused));
        }
        self.survey.warnings(follows).iter().try_for_each(|warning| self.importer.warn(warning))
    }

    /// Selects a database on both sides. A source may have fewer than the tenant.
    pub(super) async fn turn_to(&mut self, route: &'i Route<S>) -> Result<(), Failure> {
        self.importer.turn_to(&route.store, route.is_volatile != self.route.is_volatile).await?;
        self.route = route;
        self.has_database = match self.redis.select(route.database).await? {
            Ok(()) => true,
            Err(refusal) if ["out of range", "cluster mode"].iter().any(|it| refusal.to_string().contains(it)) => false,
            Err(refusal) => return Err(refusal),
        };
        Ok(())
    }

    /// Copies each database once.
    pub(super) async fn copy_all(&mut self) -> Result<(), Failure> {
        let options = &self.importer.options;
        let (replaces, looks_for_others) = (options.replace, !options.only_missing && !self.survey.is_shard());
        // An API key that may only write cannot tell.
        let has_others = replaces || (looks_for_others && self.target_has_keys().await.unwrap_or(false));
        let (total, mut seen) = (self.total_keys(), 0);
        for route in self.routes {
            self.turn_to(route).await?;
            let mut cursor = Some(0);
            while let Some(keys) = self.scan(&mut cursor, None).await? {
                seen += keys.len() as u64;
                self.copy(&keys, Mode::Blind).await?;
                self.check().await?;
                self.importer.share = total.map(|total| (seen.min(total), total));
            }
        }
        if has_others { self.look_for_others(replaces).await } else { Ok(()) }
    }

    /// Removes the keys that only the target has, or warns of them.
    async fn look_for_others(&mut self, replaces: bool) -> Result<(), Failure> {
        let (mut others, mut first) = (0, None);
        for route in self.routes {
            self.turn_to(route).await?;
            let mut listing = self.listing();
            while let Some(keys) = self.lacked_keys(&mut listing).await? {
                if replaces {
                    self.check().await?;
                    self.importer.remove(&keys).await?;
                }
                (others, first) = (others + keys.len(), first.or(keys.into_iter().next()));
            }
        }
        let Some(first) = first.filter(|_| !replaces).map(|key| key_name(&self.importer.place_of(&key))) else {
            return Ok(());
        };
        self.importer.warn(&format!(
            "the target has {others} keys that the source lacks, such as {first}. --replace removes them"
        ))
    }

    /// The number of keys to read, if it is known.
    pub(super) fn total_keys(&self) -> Option<u64> {
        let is_read = |(number, _): &(u32, u64)| self.routes.iter().any(|route| route.database == *number);
        let total = self.survey.databases().into_iter().filter(is_read).map(|(_, keys)| keys).sum();
        (self.origin.pattern.is_none() && total > 0).then_some(total)
    }

    /// The next keys of the selected database, of one type or of all. `None` after the last.
    pub(super) async fn scan(
        &mut self,
        cursor: &mut Option<u64>,
        kind: Option<&str>,
    ) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let Some(from) = cursor.filter(|_| self.has_database).map(|it| it.to_string()) else { return Ok(None) };
        let mut words = vec![&b"SCAN"[..], from.as_bytes(), b"MATCH", self.origin.pattern(), b"COUNT", SCAN_COUNT];
        words.extend(kind.into_iter().flat_map(|kind| [b"TYPE", kind.as_bytes()]));
        let reply = self.redis.ask(&words).await?;
        let keys;
        (keys, *cursor) = scanned(&reply).ok_or_else(|| Side::Source.refused("SCAN", &reply))?;
        Ok(Some(
            keys.iter().filter_map(|key| if let Reply::Bytes(key) = key { Some(key.clone()) } else { None }).collect(),
        ))
    }

    pub(super) fn listing(&self) -> Listing {
        let pattern = self.origin.pattern.as_deref().unwrap_or_default();
        Listing::of_keys(
            &[&self.importer.options.prefix, &pattern[..glob::literal_prefix(pattern.as_bytes()).len()]].concat(),
        )
    }

    /// The next keys of the target within the prefix and the pattern, by their names at the source.
    async fn listed_keys(&self, route: &Route<S>, listing: &mut Listing) -> Result<Option<Vec<Vec<u8>>>, Error> {
        let Some(entries) = listing.next(&route.store).await? else { return Ok(None) };
        let keys =
            entries.into_iter().map(|entry| bytes(&key_of(entry))[self.importer.options.prefix.len()..].to_vec());
        Ok(Some(keys.filter(|key| glob::matches(self.origin.pattern(), key)).collect()))
    }

    /// Whether the target has any key within the prefix and the pattern.
    pub(super) async fn target_has_keys(&self) -> Result<bool, Error> {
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
    pub(super) async fn lacked_keys(&mut self, listing: &mut Listing) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let keys = self.listed_keys(self.route, listing).await?;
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
}
