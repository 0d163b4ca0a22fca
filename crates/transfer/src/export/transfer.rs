//! The steps of `insic export --to`.
//!
//! 1. It checks both sides, before anything is written.
//! 2. It sends each database that has keys.
//! 3. It names or removes the keys that only the target has.
//! 4. It lists all databases again, to find changes.

use std::collections::BTreeSet;

use clap::Args;
use insidb_client::{Client, Keyspace, Reply, Store};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use super::{
    reader::{further_databases, has_keys, send},
    target::Target,
    versions::Versions,
};
use crate::libraries;
use crate::members::scanned;
use crate::records::{key_name, library_name};
use crate::remote::{Address, Info, Side, Tls};
use crate::reply;
use crate::routes::{Layout, empty_source, further_removal, is_unnamed, refuse_same, takes_all};
use crate::server::Server;

#[derive(Args)]
pub(crate) struct Transfer {
    /// With --to: let --replace remove keys from all databases, and not only from database 0
    #[arg(long, requires = "to")]
    all_databases: bool,
    /// With --to: accept a target that has keys. Those of the same names are overwritten, and the others are kept
    #[arg(long, requires = "to")]
    overwrite: bool,
    /// With --to: as --overwrite, and also remove the target's keys within the prefix that InsiDB lacks
    #[arg(long, requires = "to")]
    replace: bool,
    /// With --to: go on even if keys change meanwhile, if --replace would only remove, or if the target evicts keys or is the source
    #[arg(long, requires = "to")]
    trust_source: bool,
    /// With --to: check the target and count the keys, and write nothing
    #[arg(long, requires = "to")]
    dry_run: bool,
}

impl Transfer {
    pub(super) async fn run<S: Keyspace>(
        self,
        prefix: &str,
        (client, store): (&Client, &Store<S>),
        (address, tls): (Address, Tls),
        out: &mut Output,
    ) -> Result<Exit, Failure> {
        let (all, database) = (takes_all(store, &address, self.all_databases)?, address.database.unwrap_or(0));
        let (layout, mut target) =
            (Layout::of(client, all).await?, Target::open(&address, &tls, self.dry_run, out).await?);
        let mut warnings = Vec::from_iter(address.warning().map(str::to_owned));
        if target.info.is_none() {
            warnings
                .push("the target refuses INFO, so the export cannot notice evictions. Give the user +info".to_owned());
        }
        let (values, cache) = (client.values(), client.cache());
        if is_unnamed(store) && layout.number(&cache).is_none() && has_keys(prefix, &cache).await == Ok(true) {
            warnings.push("the Cache has keys that are not exported. Get them with `insic cache export`".to_owned());
        }
        if all && layout.number(&values).is_none() && has_keys(prefix, &values).await? {
            target.tally.incomplete = true;
            warnings.push(
                "the Value Store has keys outside the databases. To export them, end the URL with a number".to_owned(),
            );
        }
        // The URL has named a database of the target, and the command none of the tenant.
        if is_unnamed(store) && database != 0 {
            for number in further_databases(prefix, client, store).await?.iter().filter_map(Store::number) {
                target.tally.incomplete = true;
                warnings.push(format!(
                    "database {number} has keys that are not exported. Name one database with --database"
                ));
            }
        }
        if let Some(number) = layout.number(store).filter(|number| u32::from(*number) != database) {
            warnings.push(format!(
                "database {number} goes into database {database} of the target, so an application that selects {number} reaches \
                 other keys. Change its number, or end the URL with /{number}"
            ));
        }
        for number in target
            .info
            .iter()
            .flat_map(Info::databases)
            .filter(|it| self.all_databases && *it as usize >= layout.0.len())
        {
            warnings.push(format!("the target keeps its keys in database {number}, which the tenant does not have"));
        }
        warnings.iter().try_for_each(|warning| out.warn(warning))?;
        let numbered = (0..layout.0.len() as u8).map(|it| (it.into(), store.select(it)));
        let routes = if all { numbered.collect() } else { vec![(database, store.clone())] };
        Box::pin(self.copy(prefix, (&routes, all), target, out)).await
    }

    async fn copy<S: Keyspace>(
        &self,
        prefix: &str,
        (routes, takes_all): (&[(u32, Store<S>)], bool),
        mut target: Target,
        out: &mut Output,
    ) -> Result<Exit, Failure> {
        target.check()?;
        target.free_bytes.take_if(|_| self.trust_source);
        if target.info.as_ref().is_some_and(Info::is_insidb) && !self.dry_run && !self.trust_source {
            refuse_same(&mut &routes[0].1, &mut target.redis, prefix).await?;
        }
        let (mut filled, mut occupied) = (Vec::<u32>::new(), Vec::new());
        for (number, store) in routes {
            let is_filled = has_keys(prefix, store).await?;
            filled.extend(is_filled.then_some(*number));
            let is_needed = is_filled || !takes_all;
            let keys = target.count(*number, is_needed).await?;
            if keys > 0 && is_needed && !self.overwrite && !self.replace {
                let message = format!("database {number} of the target has {keys} keys");
                return Err(Failure::refused(message, "empty it, or give --overwrite or --replace"));
            }
            occupied.extend((keys > 0).then_some((*number, store)));
        }
        let replaces = |number: u32| self.replace && (number == 0 || self.all_databases || !takes_all);
        let has_source = self.trust_source || filled.iter().copied().any(replaces);
        for (number, store) in occupied.iter().filter(|(number, _)| self.replace && !(replaces(*number) && has_source))
        {
            target.select(*number).await?;
            if let Some((_, key)) = look_for_others(prefix, store, &mut target, Others::Count).await? {
                return Err(if replaces(*number) { empty_source() } else { further_removal(*number, &key) });
            }
        }
        let sent = async {
            let (mut listed, mut warnings) = (Vec::new(), BTreeSet::new());
            for (number, store) in routes {
                listed.push(if filled.contains(number) {
                    target.select(*number).await?;
                    send(prefix, store, &mut target, out).await?
                } else {
                    Versions::new()
                });
            }
            target.flush().await?;
            if prefix.is_empty() && !self.dry_run && is_unnamed(&routes[0].1) {
                for text in libraries::of_tenant(&routes[0].1).await? {
                    if let Reply::Error(error) =
                        target.redis.ask_all(vec![libraries::load(&text, true)]).await?.remove(0)
                    {
                        warnings.insert(format!("the target refuses the {}: {error}", library_name(&text)));
                        target.tally.libraries.refused += 1;
                    } else {
                        target.tally.libraries.loaded += 1;
                    }
                }
            }
            target.tally.removed = self.replace.then_some(0);
            // The source can have lost its keys meanwhile.
            let mut may_remove = self.trust_source;
            for (_, store) in routes.iter().filter(|(number, _)| replaces(*number) && filled.contains(number)) {
                may_remove = may_remove || has_keys(prefix, store).await?;
            }
            for (number, store) in occupied {
                target.select(number).await?;
                let others = match (replaces(number), may_remove) {
                    (false, _) => Others::Count,
                    (true, false) => Others::Refuse,
                    (true, true) => Others::Remove,
                };
                let found = match look_for_others(prefix, store, &mut target, others).await {
                    Err(cause) if !self.replace => Some(format!("may have keys that the source lacks: {cause}")),
                    found => found?.map(|(count, first)| {
                        format!("has {count} keys that the source lacks, such as {first}. --replace removes them")
                    }),
                };
                warnings.extend(found.map(|found| format!("database {number} of the target {found}")));
            }
            for ((_, store), versions) in routes.iter().zip(listed) {
                let is_torn = versions.torn > 0;
                let warning = versions.warning(prefix, store).await?;
                target.tally.incomplete |= is_torn || (warning.is_some() && !self.trust_source);
                warnings.extend(warning);
            }
            Ok(warnings.iter().try_for_each(|warning| out.warn(warning))?)
        };
        let sent = Box::pin(sent).await;
        target.finish(sent, out).await
    }
}

/// What happens to the keys that only the target has.
#[derive(Clone, Copy)]
enum Others {
    Count,
    /// They would be removed, but the source is empty.
    Refuse,
    Remove,
}

/// Finds the keys that only the target's selected database has. Returns their count and the name of the first, if it has counted any.
async fn look_for_others<S: Keyspace>(
    prefix: &str,
    mut store: &Store<S>,
    target: &mut Target,
    others: Others,
) -> Result<Option<(u64, String)>, Failure> {
    let pattern = "\\*?[".chars().fold(prefix.to_owned(), |text, it| text.replace(it, &format!("\\{it}"))) + "*";
    let (mut cursor, mut count, mut first) = (Some(0), 0, None);
    while let Some(from) = cursor.map(|it| it.to_string()) {
        let page =
            target.redis.ask(&[b"SCAN", from.as_bytes(), b"MATCH", pattern.as_bytes(), b"COUNT", b"1000"]).await?;
        let keys;
        (keys, cursor) = scanned(&page).ok_or_else(|| Side::Target.refused("SCAN", &page))?;
        let keys = keys.iter().filter_map(reply::bytes);
        let replies = store.ask_all(keys.clone().map(|key| vec!["EXISTS".into(), key.into()]).collect()).await?;
        for (key, reply) in keys.zip(replies).filter(|(_, reply)| *reply != Reply::Integer(1)) {
            if reply != Reply::Integer(0) && !key.is_empty() {
                return Err(Side::Source.refused("EXISTS", &reply));
            }
            match others {
                Others::Count => (count, first) = (count + 1, first.or_else(|| Some(key_name(key)))),
                Others::Refuse => return Err(empty_source()),
                Others::Remove => target.remove(key),
            }
        }
        target.flush().await?;
    }
    Ok(first.map(|first| (count, first)))
}
