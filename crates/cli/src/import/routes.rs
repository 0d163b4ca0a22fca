//! Which database of a Redis server goes into which of the tenant's, and what its application will find there.

use insidb_client::{Client, Keyspace, Numbered, Store, Values};

use crate::failure::Failure;
use crate::remote::Address;

/// A database of the source, and its place.
pub(super) struct Route<S> {
    pub(super) database: u32,
    pub(super) store: Store<S>,
    /// Whether the place is in the Cache.
    pub(super) is_volatile: bool,
    /// What the application should know if the database has keys.
    pub(super) warning: Option<String>,
}

/// Whether each database of the tenant is in the Cache.
pub(crate) struct Layout(pub(crate) Vec<bool>);

impl Layout {
    /// If the node does not tell, it is the layout of a tenant that has not chosen any.
    pub(crate) async fn of(client: &Client) -> Self {
        let (count, in_cache) = client.all_limits().await.map(|limits| limits.max_limits).unwrap_or_default().layout();
        Self((0..count).map(|number| in_cache.iter().any(|it| u64::from(it) == number)).collect())
    }

    pub(super) fn one<S: Keyspace>(&self, database: u32, store: &Store<S>) -> Route<S> {
        let is_in_cache = |number: u8| self.0.get(usize::from(number)).copied();
        let is_volatile = store.number().and_then(is_in_cache).unwrap_or(S::DATABASE != Values::DATABASE);
        let number = store.number().or((is_in_cache(S::DATABASE) == Some(is_volatile)).then_some(S::DATABASE));
        let warning = (number.map(u32::from) != Some(database)).then(|| {
            let place = number.map_or_else(|| "a place that only HTTP reaches".to_owned(), |it| format!("database {it}"));
            let found = match self.0.get(database as usize) {
                None => "is refused",
                Some(true) => "reaches other keys, in the volatile Cache",
                Some(false) => "reaches other keys",
            };
            format!(
                "database {database} of the source goes into {place}, so an application that selects {database} {found}. \
                 Change its number, or import with --database {database} or --all-databases"
            )
        });
        Route { database, store: store.clone(), is_volatile, warning }
    }

    /// The databases of one store follow each other, because a dry run counts against one quota at a time.
    pub(super) fn all(&self, client: &Client) -> Vec<Route<Numbered>> {
        let route = |(number, is_volatile): (u8, &bool)| {
            let warning = is_volatile.then(|| {
                format!(
                    "database {number} goes into the volatile Cache. If it holds more than a cache, make it durable \
                     while it is empty: insic limits set NAME --cache-databases none"
                )
            });
            Route { database: number.into(), store: client.database(number), is_volatile: *is_volatile, warning }
        };
        let mut routes = Vec::from_iter((0..).zip(&self.0).map(route));
        routes.sort_by_key(|route| !route.is_volatile);
        routes
    }
}

/// Refuses a command with `--all-databases` that also names one database.
pub(crate) fn refuse_choice<S: Keyspace>(_: &Store<S>, address: &Address) -> Result<(), Failure> {
    if S::DATABASE == Values::DATABASE && address.database.is_none() {
        return Ok(());
    }
    let hint = "leave out `cache`, --database, and the number at the end of the URL";
    Err(Failure::usage("--all-databases keeps the number of each database, so none can be chosen", hint))
}
