//! Lets a thread that replays an archive read from a [`Destination`], whose requests run on a runtime.

use std::{
    io::{self, Read},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use backup::archive::Source;
use bytes::{Buf, Bytes};
use consensus::env::{Env, block_on};
use futures_util::TryStreamExt;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{Destination, cause, destination::kind_of};

/// How many parts of a file are fetched before they are read.
const PARTS_AHEAD: usize = 4;
/// How long a file may stall. A bucket gives up earlier, and names the cause.
const STALL_MAX: Duration = Duration::from_secs(300);

/// A destination as a [`Source`]. Its calls block, so they must not be made on the runtime's threads.
pub struct Remote {
    destination: Arc<dyn Destination>,
    env: Arc<dyn Env>,
    runtime: Handle,
    /// The bytes that were read so far.
    pub(crate) read_bytes: Arc<AtomicU64>,
}

/// A file that is being fetched.
struct Download {
    env: Arc<dyn Env>,
    /// Ends with an empty part.
    parts: mpsc::Receiver<io::Result<Bytes>>,
    /// `None` at the end.
    part: Option<Bytes>,
    read_bytes: Arc<AtomicU64>,
}

impl Remote {
    /// Makes the requests on `runtime`.
    pub fn new(destination: Arc<dyn Destination>, env: Arc<dyn Env>, runtime: Handle) -> Self {
        Self { destination: destination.patient().unwrap_or(destination), env, runtime, read_bytes: Arc::default() }
    }

    /// Runs a future on the runtime, and blocks until it has ended. `None` if the runtime has stopped.
    pub(crate) fn block_on<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> Option<T> {
        wait(&*self.env, self.runtime.spawn(future)).ok()
    }
}

impl Source for Remote {
    fn list(&self, prefix: &str, after: &str) -> io::Result<Vec<String>> {
        let (destination, prefix, after) = (self.destination.clone(), prefix.to_owned(), after.to_owned());
        let (answer, answered) = oneshot::channel();
        self.runtime.spawn(async move { answer.send(destination.list(&prefix, &after).await) });
        wait(&*self.env, answered).map_err(|_| stopped())?.map_err(|error| convert(&error))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        let (destination, name, (sender, parts)) =
            (self.destination.clone(), name.to_owned(), mpsc::channel(PARTS_AHEAD));
        self.runtime.spawn(async move {
            let end = fetch(&*destination, &name, &sender).await;
            sender.send(end.map(|()| Bytes::new()).map_err(|error| convert(&error))).await
        });
        Ok(Box::new(Download {
            env: self.env.clone(),
            parts,
            part: Some(Bytes::new()),
            read_bytes: self.read_bytes.clone(),
        }))
    }
}

async fn fetch(destination: &dyn Destination, name: &str, to: &mpsc::Sender<io::Result<Bytes>>) -> anyhow::Result<()> {
    let mut file = destination.read(name).await?;
    while let Some(part) = timeout(STALL_MAX, file.try_next()).await?? {
        if !part.is_empty() && to.send(Ok(part)).await.is_err() {
            break;
        }
    }
    Ok(())
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.as_ref().is_some_and(Bytes::is_empty) {
            let next = wait(&*self.env, self.parts.recv()).ok_or_else(stopped)??;
            self.read_bytes.fetch_add(next.len() as u64, Ordering::Relaxed);
            self.part = Some(next).filter(|next| !next.is_empty());
        }
        self.part.as_mut().map_or(Ok(0), |part| part.reader().read(buffer))
    }
}

/// The caller may be inside another runtime. That one cannot renew its budget of polls while it blocks here.
fn wait<T>(env: &dyn Env, answer: impl Future<Output = T>) -> T {
    block_on(env, tokio::task::coop::unconstrained(answer))
}

fn convert(error: &anyhow::Error) -> io::Error {
    io::Error::new(kind_of(error), cause::describe(error))
}

fn stopped() -> io::Error {
    io::Error::other("the request has ended without an answer")
}
