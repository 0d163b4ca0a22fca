//! A stream of changes that reconnects and resumes by itself.
//!
//! 1. `connection` reads the server-sent events of one node, and notices when the node falls silent.
//! 2. `assembly` collects those into whole batches and snapshots, and knows the revision from which to resume.
//! 3. When a connection ends, [`Watch`] drops any incomplete batch or snapshot, pauses, and resumes at the next node.

mod assembly;
mod connection;
mod event;

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use reqwest::Method;
use tokio::time::Instant;

use self::assembly::{Assembly, Step};
use self::connection::Connection;
pub use self::event::{Change, ChangeKind, WatchEvent};
use crate::call::{Call, Effect, Listener};
use crate::client::Client;
use crate::error::{ConfigError, Error};
use crate::failures::{Failure, Failures};
use crate::store::{Keyspace, Store};

/// A connection that lasts this long ends the back-off. A node that drops every stream at once does not.
const STEADY_AFTER: Duration = Duration::from_secs(1);
/// The longest `Retry-After` that a stream obeys.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The longest URL of a watch, which has no form with a body. HTTP libraries allow 65,534 bytes, with the starting point.
const URL_BYTES_MAX: usize = 65_000;

/// The options of [`Store::watch`]. By default a watch has the later changes of all keys with a prefix, with their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchOptions {
    is_exact: bool,
    has_snapshot: bool,
    has_values: bool,
    has_all_types: bool,
    after: Option<u64>,
    silence_max: Duration,
}

impl Default for WatchOptions {
    fn default() -> Self {
        Self {
            is_exact: false,
            has_snapshot: false,
            has_values: true,
            has_all_types: false,
            after: None,
            silence_max: Duration::from_secs(25),
        }
    }
}

impl WatchOptions {
    /// The default options.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Watches one key instead of a prefix.
    #[must_use]
    pub fn exact(self) -> Self {
        Self { is_exact: true, ..self }
    }

    /// Begins with a [`WatchEvent::Snapshot`], and takes a new one after each [`WatchEvent::Reset`].
    #[must_use]
    pub fn snapshot(self) -> Self {
        Self { has_snapshot: true, ..self }
    }

    /// Begins with the changes after `revision`, in place of a first snapshot. If the node's history does not reach back
    /// that far, the first event is [`WatchEvent::Reset`].
    #[must_use]
    pub fn after(self, revision: u64) -> Self {
        Self { after: Some(revision), ..self }
    }

    /// Leaves the values out.
    #[must_use]
    pub fn without_values(self) -> Self {
        Self { has_values: false, ..self }
    }

    /// Includes collections, and keys that are not UTF-8.
    #[must_use]
    pub fn all_types(self) -> Self {
        Self { has_all_types: true, ..self }
    }

    /// The time without a byte after which a connection counts as dead. A node sends `alive` every 10 s. Default: 25 s.
    #[must_use]
    pub fn silence_max(self, silence_max: Duration) -> Self {
        Self { silence_max, ..self }
    }
}

/// An open stream of changes. It has each change once and in order, or it reports a [`WatchEvent::Reset`].
///
/// The stream reads only during [`Watch::next`]. It holds a batch or a snapshot in memory until it is complete, up to
/// [`Builder::answer_bytes_max`](crate::Builder::answer_bytes_max).
#[non_exhaustive]
pub struct Watch {
    client: Client,
    /// The request, without its starting point.
    call: Call,
    options: WatchOptions,
    assembly: Assembly,
    ready: VecDeque<WatchEvent>,
    connection: Option<Connection>,
    /// The index of the node of this connection, or else of the next.
    node: usize,
    /// The earliest time for the next connection.
    connect_at: Instant,
    /// The number of connections that have failed since the last steady one.
    failures: u32,
    /// The number of nodes in a row that lacked the route.
    nodes_without_route: usize,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("options", &self.options).finish_non_exhaustive()
    }
}

impl<S: Keyspace> Store<S> {
    /// Watches the keys that begin with `prefix`. The stream has every write that begins after this returns.
    ///
    /// ```no_run
    /// # use insidb_client::{WatchEvent, WatchOptions};
    /// # async fn example(client: insidb_client::Client) -> Result<(), insidb_client::Error> {
    /// let mut watch = client.values().watch("flags/", WatchOptions::new()).await?;
    /// loop {
    ///     match watch.next().await? {
    ///         WatchEvent::Changes { changes, .. } => println!("{} keys have changed", changes.len()),
    ///         WatchEvent::Reset => println!("any key may have changed"),
    ///         _ => {}
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Opening a stream is retried like any read: see [`Error`]. A refusal has status 429 if the API key has its
    /// `watches_max` streams on every node, and 404 if every node runs a release without watches.
    pub async fn watch(&self, prefix: &str, options: WatchOptions) -> Result<Watch, Error> {
        let transport = self.client().transport();
        if transport.public.count() == 0 {
            return Err(ConfigError::NoUrl.into());
        }
        let route = self.path(api::path::WATCH);
        let mut call = Call::new(Listener::Public, Effect::Read, Method::GET, &route).query("prefix", prefix);
        if options.is_exact {
            call = call.query("exact", "true");
        }
        if !options.has_values {
            call = call.query("values", "false");
        }
        if options.has_all_types {
            call = call.query("types", "all");
        }
        if call.url(transport.public.url(0)).as_str().len() > URL_BYTES_MAX {
            return Err(ConfigError::Url("the prefix is too long for it; watch a shorter prefix").into());
        }
        let mut watch = Watch {
            client: self.client().clone(),
            call,
            options,
            assembly: Assembly::new(&options, transport.answer_bytes_max),
            ready: VecDeque::new(),
            connection: None,
            node: transport.public.preferred(),
            connect_at: Instant::now(),
            failures: 0,
            nodes_without_route: 0,
        };
        watch.open().await?;
        Ok(watch)
    }
}

impl Watch {
    /// Waits for the next event. It is safe to cancel.
    ///
    /// The stream outlasts any outage: it reports [`WatchEvent::Disconnected`], and tries all the client's URLs with
    /// growing pauses.
    ///
    /// # Errors
    /// Only failures that a retry cannot mend: the API key or its right has ended, the request is invalid, no node has
    /// the route, or the answer is malformed or too large.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        self.read().await.or_else(|Failure { error, .. }| {
            self.disconnect(Some(&error));
            if self.is_final(&error) { Err(error) } else { Ok(WatchEvent::Disconnected(error)) }
        })
    }

    /// Reads up to the first event, which fixes the stream's starting point. Gives up as the retry policy says.
    async fn open(&mut self) -> Result<(), Error> {
        let client = self.client.clone();
        let transport = client.transport();
        let nodes = transport.public.count();
        let (mut tried, mut waited, mut failures) = (0, Duration::ZERO, Failures::default());
        loop {
            let error = match self.read().await {
                Ok(event) => {
                    self.ready.push_front(event);
                    return Ok(());
                }
                Err(failure) => failures.record(transport.public.name(self.node), failure),
            };
            self.disconnect(Some(&error));
            let rate_limit_wait = transport.rate_limit_wait.as_ref().filter(|_| !is_too_many(&error));
            let pause = if let Some(pause) = rate_limit_wait.and_then(|wait| wait.pause(waited, &error)) {
                waited += pause;
                pause
            } else {
                tried += 1;
                let is_worth_another_node = lacks_route(&error) || is_too_many(&error);
                let pause = (is_worth_another_node && (tried as usize) < nodes).then_some(Duration::ZERO);
                pause.or_else(|| transport.policy.pause(tried, nodes, &error)).ok_or_else(|| failures.explain(error))?
            };
            self.connect_at = Instant::now() + pause;
        }
    }

    /// Reads the next event, and connects first if need be.
    async fn read(&mut self) -> Result<WatchEvent, Failure> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            let connection = self.connection.get_or_insert_with(|| {
                let call = match self.assembly.revision() {
                    Some(revision) => self.call.clone().resume_after(revision),
                    None if self.options.has_snapshot => self.call.clone().query("snapshot", "true"),
                    None => self.call.clone(),
                };
                Connection::new(self.client.clone(), call, self.node, self.connect_at, self.options.silence_max)
            });
            let frame = connection.next().await?;
            self.nodes_without_route = 0;
            match self.assembly.accept(&frame, &mut self.ready).map_err(|reason| connection.unexpected(reason))? {
                Step::Continue => {}
                Step::Reconnect => self.disconnect(None),
                Step::Retry => {
                    return Err(connection.interrupted("the node has reset the stream before it began").into());
                }
            }
        }
    }

    /// Closes the connection, and chooses the node and the time of the next. Pauses after each round over the nodes.
    fn disconnect(&mut self, error: Option<&Error>) {
        let transport = self.client.transport();
        let nodes = transport.public.count();
        if self.connection.take().is_some_and(|connection| connection.age() >= STEADY_AFTER) {
            self.failures = 0;
        }
        self.assembly.drop_incomplete();
        self.nodes_without_route = if error.is_some_and(lacks_route) { self.nodes_without_route + 1 } else { 0 };
        self.failures = self.failures.saturating_add(1);
        self.node = (self.node + 1) % nodes;
        self.connect_at = Instant::now();
        if self.failures.is_multiple_of(nodes as u32) {
            let asked = error.and_then(Error::retry_after).unwrap_or_default().min(RETRY_AFTER_MAX);
            self.connect_at += transport.policy.reconnect_pause(self.failures / nodes as u32).max(asked);
        }
    }

    /// Whether a retry cannot mend `error`. During an upgrade, some nodes have the route and others do not.
    fn is_final(&self, error: &Error) -> bool {
        match error {
            Error::Refused(_) if lacks_route(error) => {
                self.nodes_without_route >= self.client.transport().public.count()
            }
            Error::Refused(refusal) => !matches!(refusal.status, 408 | 429 | 500..),
            Error::Unreachable { .. } | Error::Interrupted { .. } => false,
            Error::Config(_) | Error::OutcomeUnknown { .. } | Error::UnexpectedAnswer { .. } => true,
        }
    }
}

/// Whether the node has no route for watches.
fn lacks_route(error: &Error) -> bool {
    error.refusal().is_some_and(|refusal| refusal.status == 404)
}

/// Whether the API key has its `watches_max` streams on the node. A rate limit has the same status, but names its rate.
fn is_too_many(error: &Error) -> bool {
    error.refusal().is_some_and(|refusal| refusal.status == 429 && refusal.rate_limit.is_none())
}
