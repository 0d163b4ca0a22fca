//! The operations of both stores: one implementation, with the store as a parameter.

use std::fmt;
use std::marker::PhantomData;

use api::code::Code;
use api::{many::Iterate, path, response, write::CompareAndSwap};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::answer::Answer;
use crate::call::{Call, Effect, Listener, fits_url};
use crate::client::{Client, unreadable};
use crate::error::Error;
use crate::transport::Success;

mod sealed {
    pub trait Sealed {}
}

/// Which store: [`Values`] or [`Cache`].
pub trait Keyspace: sealed::Sealed + Send + Sync + 'static {
    /// The store's path below the API's base.
    const PATH: &str;
    /// The path that precedes [`path::ITERATE_ALL`].
    const ALL_KEYS_PATH: &str;
    /// The store's number as a Redis database.
    const DATABASE: u8;
}

/// The durable Value Store.
#[derive(Debug)]
pub enum Values {}

/// The in-memory Cache.
#[derive(Debug)]
pub enum Cache {}

/// One of the API key's numbered databases, in either store: see [`Client::database`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Numbered {}

impl sealed::Sealed for Values {}
impl sealed::Sealed for Cache {}
impl sealed::Sealed for Numbered {}
impl Keyspace for Values {
    const PATH: &str = path::VS;
    const ALL_KEYS_PATH: &str = "";
    const DATABASE: u8 = 0;
}
impl Keyspace for Cache {
    const PATH: &str = path::CACHE;
    const ALL_KEYS_PATH: &str = path::CACHE;
    const DATABASE: u8 = 1;
}
impl Keyspace for Numbered {
    const PATH: &str = path::DATABASES;
    const ALL_KEYS_PATH: &str = path::DATABASES;
    const DATABASE: u8 = u8::MAX;
}

/// The caller's data in one store. Keys are non-empty text, and values are any bytes. Both may be as large as the node's
/// `max_value_size`, 1 MiB by default.
pub struct Store<S> {
    client: Client,
    stale: bool,
    /// The number of a [`Numbered`] database.
    number: Option<u8>,
    store: PhantomData<S>,
}

impl<S> fmt::Debug for Store<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("stale", &self.stale).finish_non_exhaustive()
    }
}

impl<S> Clone for Store<S> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), stale: self.stale, number: self.number, store: PhantomData }
    }
}

impl Client {
    /// The durable store.
    #[must_use]
    pub fn values(&self) -> Store<Values> {
        Store::new(self.clone())
    }

    /// The in-memory store.
    #[must_use]
    pub fn cache(&self) -> Store<Cache> {
        Store::new(self.clone())
    }

    /// The database that Redis clients select by this number.
    #[must_use]
    pub fn database(&self, number: u8) -> Store<Numbered> {
        Store { number: Some(number), ..Store::new(self.clone()) }
    }
}

impl<S: Keyspace> Store<S> {
    fn new(client: Client) -> Self {
        Self { client, stale: false, number: None, store: PhantomData }
    }

    /// The number of the database, if it was opened by [`Client::database`].
    #[must_use]
    pub fn number(&self) -> Option<u8> {
        self.number
    }

    /// As [`Client::database`], but of this store's type. One import or export takes both the Value Store and numbered databases.
    #[doc(hidden)]
    #[must_use]
    pub fn select(&self, number: u8) -> Self {
        Self { number: Some(number), ..self.clone() }
    }

    /// The path of one of the store's routes.
    pub(crate) fn path(&self, route: &str) -> String {
        self.number.map_or_else(|| [S::PATH, route].concat(), |number| format!("{}/{number}{route}", path::DATABASES))
    }

    /// The bytes that the caller uses in this store, and its quota. The root key has none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn usage(&self) -> Result<(u64, Option<u64>), Error> {
        let api::account::Limits { usage, max_limits, .. } = self.client.limits().await?;
        let is_in_cache =
            S::PATH == path::CACHE || max_limits.layout().1.iter().any(|number| Some(number) == self.number);
        Ok(if is_in_cache {
            (usage.bytes_in_memory, max_limits.bytes_in_memory)
        } else {
            (usage.bytes_on_disk, max_limits.bytes_on_disk)
        })
    }

    /// Makes reads use the node's own copy, without asking the leader. [`Answer::staleness`] says how old the copy
    /// may be. Without it every read is linearizable.
    #[must_use]
    pub fn stale(self) -> Self {
        Self { stale: true, ..self }
    }

    /// Returns the value of `key`; `None` if the key is missing. Use [`Store::get_bytes`] for a value that is not text.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get(&self, key: &str) -> Result<Answer<Option<String>>, Error> {
        let call = if fits_url(&[key]) {
            self.read(Method::GET, &self.path("")).query("key", key)
        } else {
            self.read(Method::POST, &self.path(path::GET)).json(&json!({"key": key}))
        };
        let answer = self.client.answer::<response::Data>(&call).await.map(|answer| answer.map(|body| Some(body.data)));
        expecting(Code::KeyNotFound, None, answer)
    }

    /// Creates or replaces `key`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set(&self, key: &str, value: &str) -> Result<Answer<()>, Error> {
        self.write(Method::POST, "", &json!({"key": key, "value": value})).await
    }

    /// Creates `key` if it is absent. Returns `false` and changes nothing if it exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn setnx(&self, key: &str, value: &str) -> Result<Answer<bool>, Error> {
        self.write_if(path::SETNX, &json!({"key": key, "value": value}), Code::KeyExists).await
    }

    /// Replaces the value of `key` if it is `old`. Returns `false` and changes nothing if the value differs or the
    /// key is missing.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cas(&self, key: &str, old: &str, new: &str) -> Result<Answer<bool>, Error> {
        let mut body = CompareAndSwap::default();
        (body.key, body.old_value, body.new_value) = (Some(key.to_owned()), Some(old.to_owned()), Some(new.to_owned()));
        self.write_if(path::CAS, &body, Code::ValueDiffers).await
    }

    /// Deletes `key`. A missing key is not an error.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete(&self, key: &str) -> Result<Answer<()>, Error> {
        self.write(Method::DELETE, "", &json!({"key": key})).await
    }

    /// Returns one page of keys in byte order, by default the first 100. Without a prefix it lists all the caller's keys.
    ///
    /// # Errors
    /// `invalid_parameter` for a limit outside 1..=1000; see [`Error`].
    pub async fn iterate(&self, page: &Iterate) -> Result<Answer<Vec<String>>, Error> {
        let answer = self.client.answer::<Keys>(&self.iterate_call(page)).await?;
        Ok(answer.map(|keys| match keys {
            Keys::Array(keys) | Keys::Object { data: keys } => keys,
        }))
    }

    fn iterate_call(&self, page: &Iterate) -> Call {
        let prefix = page.prefix.as_deref().unwrap_or_default();
        // The store's own route allows an empty prefix only for the root key, so use the route for all keys.
        let route = if prefix.is_empty() && self.number.is_some() {
            self.path(path::ITERATE_ALL)
        } else if prefix.is_empty() {
            format!("{}{}", S::ALL_KEYS_PATH, path::ITERATE_ALL)
        } else {
            self.path(path::ITERATE)
        };
        let fits = fits_url(&[prefix, page.after.as_deref().unwrap_or_default()]);
        let mut rest = page.clone();
        let (prefix, offset, limit, after) =
            (rest.prefix.take(), rest.offset.take(), rest.limit.take(), rest.after.take());
        if !fits || rest != Iterate::default() {
            return self.read(Method::POST, &route).json(page);
        }
        let parameters = [
            ("prefix", prefix),
            ("offset", offset.map(|offset| offset.to_string())),
            ("limit", limit.map(|limit| limit.to_string())),
            ("after", after),
        ];
        let mut call = self.read(Method::GET, &route);
        call.query.extend(parameters.into_iter().filter_map(|(name, value)| Some((name, value?))));
        call
    }

    pub(crate) fn read(&self, method: Method, route: &str) -> Call {
        let call = Call::new(Listener::Public, Effect::Read, method, route);
        if self.stale { call.query("consistency", "stale") } else { call }
    }

    pub(crate) fn write_call(&self, method: Method, route: &str, body: &impl Serialize) -> Call {
        Call::new(Listener::Public, Effect::Write, method, &self.path(route)).json(body)
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    async fn write(&self, method: Method, route: &str, body: &impl Serialize) -> Result<Answer<()>, Error> {
        let success = self.client.write(self.write_call(method, route, body)).await?;
        Ok(Answer::new((), &success.headers))
    }

    /// A conditional write: `unmet` is the code that says that the condition does not hold.
    async fn write_if(&self, route: &str, body: &impl Serialize, unmet: Code) -> Result<Answer<bool>, Error> {
        let answer = self.write(Method::POST, route, body).await.map(|answer| answer.map(|()| true));
        expecting(unmet, false, answer)
    }
}

impl Store<Values> {
    /// Adds `delta` to the integer at `key`, where absent counts as 0, and returns the sum. A sum below 0 is stored
    /// as 0.
    ///
    /// # Errors
    /// `not_an_integer` when something else is stored, `sum_out_of_range` above `i64::MAX`; see [`Error`].
    pub async fn bump(&self, key: &str, delta: i64) -> Result<Answer<i64>, Error> {
        let body = json!({"key": key, "value": delta.to_string()});
        read_sum(self.client.write(self.write_call(Method::POST, path::BUMP, &body)).await?)
    }
}

/// The sum in the answer to a bump.
pub(crate) fn read_sum(success: Success) -> Result<Answer<i64>, Error> {
    let sum = serde_json::from_slice::<response::Data>(&success.body).ok().and_then(|body| body.data.parse().ok());
    sum.map(|sum| Answer::new(sum, &success.headers)).ok_or_else(|| unreadable(Effect::Write, success))
}

/// A page of keys. The routes return it in different JSON shapes.
#[derive(Deserialize)]
#[serde(untagged)]
enum Keys {
    Array(Vec<String>),
    Object { data: Vec<String> },
}

/// Turns a refusal with this code into the result `negative`.
fn expecting<T>(code: Code, negative: T, answer: Result<Answer<T>, Error>) -> Result<Answer<T>, Error> {
    match answer {
        Err(Error::Refused(refusal)) if refusal.code == Some(code) => Ok(refusal.standing.map(|()| negative)),
        answer => answer,
    }
}
