//! Which database of a Redis server goes into which of the tenant's, and what its application will find there.

use insidb_client::{Client, Keyspace, Reply, Store, Values};
use resp::glob;
use terminal::failure::Failure;

use crate::command::{bytes, command, staging};
use crate::remote::Address;
use crate::server::Server;

/// A database of the source, and its place.
pub(crate) struct Route<S> {
    pub(crate) database: u32,
    pub(crate) store: Store<S>,
    /// Whether the place is in the Cache.
    pub(crate) is_volatile: bool,
    /// What the application should know if the database has keys.
    pub(crate) warning: Option<String>,
}

/// The keys of the target that an import concerns: `--prefix`, followed by a match of `--match`.
#[derive(Clone)]
pub(crate) struct Selection {
    pub(crate) prefix: String,
    pub(crate) pattern: String,
}

impl Selection {
    /// The text with which they all begin.
    pub(crate) fn start(&self) -> String {
        [&self.prefix, &self.pattern[..glob::literal_prefix(self.pattern.as_bytes()).len()]].concat()
    }

    /// The source's name for a key of the target, if it is selected.
    pub(crate) fn source_name<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        key.strip_prefix(self.prefix.as_bytes()).filter(|name| glob::matches(self.pattern.as_bytes(), name))
    }
}

/// Whether each database of the tenant is in the Cache.
pub(crate) struct Layout(pub(crate) Vec<bool>);

impl Layout {
    /// If the node does not tell and a guess will do, it is the layout of a tenant that has not chosen any.
    pub(crate) async fn of(client: &Client, must_be_known: bool) -> Result<Self, Failure> {
        let limits = client.limits().await.map(|limits| limits.max_limits);
        let (count, in_cache) = if must_be_known { limits? } else { limits.unwrap_or_default() }.layout();
        Ok(Self((0..count).map(|number| in_cache.iter().any(|it| u64::from(it) == number)).collect()))
    }

    /// The number by which Redis clients select a store, if they can.
    pub(crate) fn number<S: Keyspace>(&self, store: &Store<S>) -> Option<u8> {
        let is_at_home = self.0.get(usize::from(S::DATABASE)) == Some(&(S::DATABASE != Values::DATABASE));
        store.number().or(is_at_home.then_some(S::DATABASE))
    }

    pub(crate) fn one<S: Keyspace>(&self, database: u32, store: &Store<S>) -> Route<S> {
        let is_in_cache = |number: u8| self.0.get(usize::from(number)).copied();
        let is_volatile = store.number().and_then(is_in_cache).unwrap_or(S::DATABASE != Values::DATABASE);
        let number = self.number(store);
        let warning = (number.map(u32::from) != Some(database)).then(|| {
            let place = number.map_or_else(|| "a place that only HTTP reaches".to_owned(), |it| format!("database {it}"));
            let found = match self.0.get(database as usize) {
                None => "is refused",
                Some(true) => "reaches other keys, in the volatile Cache",
                Some(false) => "reaches other keys",
            };
            format!(
                "database {database} of the source goes into {place}, so an application that selects {database} {found}. \
                 Change its number, or import with --database {database}"
            )
        });
        Route { database, store: store.clone(), is_volatile, warning }
    }

    /// The databases of one store follow each other, because a dry run counts against one quota at a time.
    pub(crate) fn all<S: Keyspace>(&self, store: &Store<S>) -> Vec<Route<S>> {
        let route = |(number, is_volatile): (u8, &bool)| {
            let warning = is_volatile.then(|| {
                format!(
                    "database {number} goes into the volatile Cache. If it holds more than a cache, make it durable \
                     while it is empty: insic limits set NAME --cache-databases none"
                )
            });
            Route { database: number.into(), store: store.select(number), is_volatile: *is_volatile, warning }
        };
        let mut routes = Vec::from_iter((0..).zip(&self.0).map(route));
        routes.sort_by_key(|route| !route.is_volatile);
        routes
    }
}

/// Whether the command names no store: it has neither `cache` nor `--database`.
pub(crate) fn is_unnamed<S: Keyspace>(_: &Store<S>) -> bool {
    S::DATABASE == Values::DATABASE
}

/// Whether a copy takes all databases, because the command names none. Refuses `--all-databases` with one that does.
pub(crate) fn takes_all<S: Keyspace>(
    store: &Store<S>,
    address: &Address,
    all_databases: bool,
) -> Result<bool, Failure> {
    let takes_all = is_unnamed(store) && address.database.is_none();
    if takes_all || !all_databases {
        return Ok(takes_all);
    }
    let hint = "leave out `cache`, --database, and the number at the end of the URL";
    Err(Failure::usage("--all-databases keeps the number of each database, so none can be chosen", hint))
}

/// Refuses two sides that are one database of InsiDB. Nodes, aliases and relays give it many names, so this writes a key to the
/// target, and looks for it at the source.
pub(crate) async fn refuse_same(
    source: &mut impl Server,
    target: &mut impl Server,
    prefix: &str,
) -> Result<(), Failure> {
    let random = getrandom::u64().expect("the operating system always has randomness once it has started");
    let key = staging(&format!("{prefix}{random:x}").into());
    let probe = |name, rest| vec![command(name, bytes(&key), rest)];
    let hint = "check the URL, the API key and the databases. --trust-source skips this check";
    if let [Reply::Error(error)] = &target.ask_all(probe("SET", &["", "EX", "600"])).await?[..] {
        let message = format!("the target refuses the key that shows whether it is the source: {error}");
        return Err(Failure::refused(message, hint));
    }
    let found = source.ask_all(probe("EXISTS", &[])).await;
    target.ask_all(probe("DEL", &[])).await?;
    if found? == [Reply::Integer(1)] {
        return Err(Failure::refused("the source is the target, so a copy could take writes back", hint));
    }
    Ok(())
}

/// The refusal of a source with keys in a database that the tenant does not have.
pub(crate) fn lacks_database(number: u32, count: usize) -> Failure {
    let hint = match number {
        0..16 => format!("have an admin run `insic limits set NAME --databases {}`, or name one database", number + 1),
        _ => "a tenant has at most 16: import each database by itself, the higher ones into another tenant".to_owned(),
    };
    Failure::refused(
        format!("the source has keys in database {number}, and the tenant has only {count} databases"),
        hint,
    )
}

/// The refusal of `--replace` to remove keys outside database 0 unasked.
pub(crate) fn further_removal(database: u32, key: &str) -> Failure {
    let message = format!("--replace would remove the {key} from database {database}, so nothing was written");
    Failure::refused(
        message,
        "give --all-databases to remove keys from every database, or end the URL with /0 to copy only that one",
    )
}

/// The refusal to empty a target.
pub(crate) fn empty_source() -> Failure {
    let hint = "the target may have the last copy. Check the source, its database, and the pattern or prefix. \
        To empty the target, give --replace --trust-source";
    Failure::refused("the source has no keys to copy, so the target's would only be removed", hint)
}

/// The refusal to roll a target back.
pub(crate) fn replaced_source() -> Failure {
    let hint = "the target may have the last copy of some writes. If the source has the right data, import again with --replace. \
        --trust-source follows a source through restarts";
    Failure::refused("the source may have lost writes in a restart or a failover, so the import stops", hint)
}
