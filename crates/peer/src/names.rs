//! A DNS cache for the peers' addresses (`host:port`), so that connections do not wait for a name server.
//!
//! 1. A name that has resolved before is answered from the cache. A use also starts a lookup in the background, unless
//!    one is running or has just finished, so that the next connection finds a node that has moved.
//! 2. A failed lookup changes nothing: the last good addresses stay in use.
//! 3. Callers wait for a lookup only while the name has no addresses yet. If the lookup fails or is slow, the cache
//!    uses the addresses that an earlier process saved in the data directory (`names/saved.rs`).

mod name;
mod resolver;
mod saved;
#[cfg(test)]
pub(super) mod tests;

use std::{collections::BTreeMap, fmt, io, net::SocketAddr, path::Path, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};

pub(super) use self::resolver::Resolver;
use self::{name::Name, saved::Saved};

/// The most concurrent lookups. Each one blocks a thread.
const LOOKUPS_MAX: usize = 8;
/// The most names in the cache.
const NAMES_MAX: usize = 256;
/// The error for a name that was evicted from the cache during its lookup.
const CROWDED: &str = "too many other names are looked up";

/// When lookups are made, and how long one is waited for.
#[derive(Clone, Copy, Debug)]
struct Timing {
    /// The least time between two lookups of the same name.
    pause: Duration,
    /// How long the first lookup of a name may take before saved addresses are used in its place.
    first_wait_max: Duration,
}

const TIMING: Timing = Timing { pause: Duration::from_millis(500), first_wait_max: Duration::from_secs(2) };

/// Resolves host names. Tests and the simulator replace the operating system's resolver through this trait.
pub trait Lookup: fmt::Debug + Send + Sync + 'static {
    /// Resolves `address`, which is `host:port`. The lookup needs no timeout: only callers without a cached result wait
    /// for it, and lookups of one name never overlap.
    fn look_up(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;
}

/// Asks the operating system.
#[derive(Clone, Copy, Debug)]
pub struct SystemLookup;

impl Lookup for SystemLookup {
    fn look_up(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let address = address.to_owned();
        async move { Ok(tokio::net::lookup_host(address).await?.collect()) }.boxed()
    }
}

/// The cache of resolved names. Clones share it.
#[derive(Clone, Debug)]
pub struct Names(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    lookup: Box<dyn Lookup>,
    timing: Timing,
    names: Mutex<BTreeMap<String, Name>>,
    /// Signals waiting callers whenever a lookup has finished or fallen back to saved addresses.
    news: watch::Sender<()>,
    slots: Semaphore,
    saved: Option<Saved>,
}

impl Names {
    /// Creates an empty cache that resolves names with `lookup`.
    pub fn new(lookup: impl Lookup) -> Self {
        Self::with(Box::new(lookup), None, TIMING)
    }

    /// Creates a cache that falls back to `earlier`, the addresses that an earlier process of the node found.
    pub fn found_before(lookup: impl Lookup, earlier: BTreeMap<String, Vec<SocketAddr>>) -> Self {
        let names = Self::new(lookup);
        names.0.names.lock().extend(earlier.into_iter().map(|(address, saved)| (address, Name::saved(saved))));
        names
    }

    /// Creates a cache that uses the operating system's resolver, and saves its results in the data directory for the
    /// next start.
    pub fn saved_in(data_dir: &Path) -> Self {
        Self::with(Box::new(SystemLookup), Some(Saved::new(data_dir)), TIMING)
    }

    fn with(lookup: Box<dyn Lookup>, saved: Option<Saved>, timing: Timing) -> Self {
        let earlier = saved.as_ref().map(Saved::load).unwrap_or_default();
        let names = earlier.into_iter().take(NAMES_MAX).map(|(address, saved)| (address, Name::saved(saved)));
        let names = Mutex::new(names.collect());
        let slots = Semaphore::new(LOOKUPS_MAX);
        Self(Arc::new(Shared { lookup, timing, names, news: watch::Sender::default(), slots, saved }))
    }

    /// The socket addresses of `address`, which is `host:port`. Waits for a lookup only if this process has no
    /// addresses for the name yet.
    ///
    /// # Errors
    /// When the name does not resolve and never did.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let mut news = self.0.news.subscribe();
        self.refresh(address);
        let answer = loop {
            let answer = self.0.names.lock().get(address).map_or_else(|| Some(Err(CROWDED.to_owned())), Name::answer);
            match answer {
                Some(answer) => break answer,
                None => news.changed().await.expect("the sender lives as long as the names"),
            }
        };
        answer.map_err(|reason| io::Error::other(format!("the name in {address} does not resolve: {reason}")))
    }

    /// As [`Names::resolve`], but first waits up to `wait_max` for a new lookup. It is for callers that connect too seldom to
    /// keep the cache current.
    ///
    /// # Errors
    /// When the name does not resolve and never did.
    pub async fn resolve_anew(&self, address: &str, wait_max: Duration) -> io::Result<Vec<SocketAddr>> {
        let mut news = self.0.news.subscribe();
        self.refresh(address);
        let is_looked_up = || self.0.names.lock().get(address).is_some_and(Name::is_looked_up);
        let _ = timeout(wait_max, async { while is_looked_up() && news.changed().await.is_ok() {} }).await;
        self.resolve(address).await
    }

    /// Starts a background lookup of the name, unless one is running or has just finished.
    pub fn refresh(&self, address: &str) {
        if address.parse::<SocketAddr>().is_ok() {
            return;
        }
        let mut names = self.0.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(address) {
            forget_oldest(&mut names);
        }
        if names.entry(address.to_owned()).or_default().begin_lookup(self.0.timing.pause) {
            tokio::spawn(self.clone().look_up(address.to_owned()));
        }
    }

    /// Whether the name now resolves only to addresses that are not in `former`.
    pub(super) fn leads_elsewhere(&self, address: &str, former: &[SocketAddr]) -> bool {
        let names = self.0.names.lock();
        let now = names.get(address).map_or(&[][..], Name::addresses);
        !now.is_empty() && !now.iter().any(|address| former.contains(address))
    }

    async fn look_up(self, address: String) {
        let mut lookup = Box::pin(async {
            let _slot = self.0.slots.acquire().await;
            self.0.lookup.look_up(&address).await
        });
        let found = match timeout(self.0.timing.first_wait_max, &mut lookup).await {
            Ok(found) => found,
            Err(_) => {
                self.change(&address, |name| name.fall_back(&address));
                lookup.await
            }
        };
        let has_moved = self.change(&address, |name| name.end_lookup(&address, found)).unwrap_or(false);
        if let Some(saved) = self.0.saved.as_ref().filter(|_| has_moved) {
            saved.save(|| self.good_addresses()).await;
        }
    }

    /// Updates a name's cache entry, and wakes the waiting callers.
    fn change<T>(&self, address: &str, change: impl FnOnce(&mut Name) -> T) -> Option<T> {
        let changed = self.0.names.lock().get_mut(address).map(change);
        self.0.news.send_replace(());
        changed
    }

    fn good_addresses(&self) -> saved::Addresses {
        let names = self.0.names.lock();
        let good = names.iter().map(|(address, name)| (address.clone(), name.good_addresses().to_vec()));
        good.filter(|(_, addresses)| !addresses.is_empty()).collect()
    }
}

/// Evicts the least recently used name.
fn forget_oldest(names: &mut BTreeMap<String, Name>) {
    let oldest = names.iter().min_by_key(|(_, name)| name.asked_at()).map(|(address, _)| address.clone());
    if let Some(oldest) = oldest {
        names.remove(&oldest);
    }
}
