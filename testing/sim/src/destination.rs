//! The destination of backups and of the archive, which all nodes share. It is slow, fails, and loses replies.

use std::{
    collections::BTreeMap,
    io::{self, Cursor, Read},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Result, ensure};
use archive::Destination;
use backup::archive::Source;
use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use insidb_testkit::Random;
use state::applied::Totals;

/// The text of every failure that is injected.
pub(crate) const FAILURE: &str = "the destination fails";

type Parts = BoxStream<'static, io::Result<Bytes>>;

/// How the destination treats requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trouble {
    pub(crate) delay_ms_max: u64,
    /// The share of requests that fail. Half of those take effect.
    pub(crate) failures_per_mille: u64,
}

impl Trouble {
    pub(crate) const NONE: Self = Self { delay_ms_max: 20, failures_per_mille: 0 };
}

pub(crate) struct Shelf(Mutex<State>);

pub(crate) struct State {
    pub(crate) files: BTreeMap<String, Bytes>,
    random: Random,
    pub(crate) trouble: Trouble,
    pub(crate) lost_replies: u64,
}

impl Shelf {
    pub(crate) fn new(random: Random) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { files: BTreeMap::new(), random, trouble: Trouble::NONE, lost_replies: 0 })))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn request<T>(&self, perform: impl FnOnce(&mut State) -> io::Result<T>) -> Result<T> {
        let (delay, fails, is_performed) = {
            let State { random, trouble, .. } = &mut *self.state();
            let delay = Duration::from_millis(random.between(1, trouble.delay_ms_max));
            (delay, random.chance(trouble.failures_per_mille), random.chance(500))
        };
        tokio::time::sleep(delay).await;
        ensure!(!fails || is_performed, FAILURE);
        let result = perform(&mut self.state());
        self.state().lost_replies += u64::from(fails);
        tokio::time::sleep(delay / 2).await;
        ensure!(!fails, FAILURE);
        Ok(result?)
    }
}

impl State {
    fn names(&self, prefix: &str, after: &str) -> Vec<String> {
        let is_listed = |name: &&String| name.strip_prefix(prefix).is_some_and(|rest| !rest.contains('/'));
        self.files.keys().filter(is_listed).filter(|name| name.as_str() > after).cloned().collect()
    }

    fn file(&self, name: &str) -> io::Result<Bytes> {
        self.files.get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Destination for Shelf {
    fn store<'a>(&'a self, _: &'a str, name: &'a str, parts: Parts, _: Totals) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let file = parts.try_collect::<Vec<_>>().await?.concat();
            let bytes = file.len() as u64;
            self.put(name, file.into()).await.map(|()| bytes)
        })
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<()>> {
        let put = |state: &mut State| {
            state.files.insert(name.to_owned(), bytes);
            Ok(())
        };
        self.request(put).boxed()
    }

    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Parts>> {
        self.request(|state| Ok(stream::iter([Ok(state.file(name)?)]).boxed())).boxed()
    }

    fn list<'a>(&'a self, prefix: &'a str, after: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        self.request(|state| Ok(state.names(prefix, after))).boxed()
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        let delete = |state: &mut State| {
            state.files.remove(name);
            Ok(())
        };
        self.request(delete).boxed()
    }
}

/// The files as a checker sees them, without any trouble.
impl Source for Shelf {
    fn list(&self, prefix: &str, after: &str) -> io::Result<Vec<String>> {
        Ok(self.state().names(prefix, after))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.state().file(name)?)))
    }
}
