//! Reads uncached entries from the disk. It has its own thread, so that a slow read does not block async tasks.

use std::{collections::VecDeque, io, sync::Arc};

use parking_lot::Mutex;
use state::ids::Position;
use tokio::sync::oneshot;

use super::{
    ended::closed,
    record::{self, Record},
    segment::Segment,
    slot::Location,
};
use crate::{env::Signal, types::Entry};

/// The location of an entry on the disk. Holding the segment keeps its file from being recycled during the read.
pub(super) type Frame = (Arc<Segment>, Location, Position);

/// The queue of reads from the disk.
pub(super) struct Reader {
    jobs: Mutex<Jobs>,
    work: Arc<dyn Signal>,
}

#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    stopped: bool,
}

struct Job {
    frames: Vec<Frame>,
    done: oneshot::Sender<io::Result<Vec<Entry>>>,
}

impl Reader {
    /// Creates an empty queue. `work` wakes the reader thread.
    pub(super) fn new(work: Arc<dyn Signal>) -> Self {
        Self { jobs: Mutex::default(), work }
    }

    /// Reads `frames` from the disk and checks them.
    pub(super) async fn read(&self, frames: Vec<Frame>) -> io::Result<Vec<Entry>> {
        let (done, read) = oneshot::channel();
        {
            let mut jobs = self.jobs.lock();
            if jobs.stopped {
                return Err(closed());
            }
            jobs.waiting.push_back(Job { frames, done });
        }
        self.work.raise();
        read.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Stops the thread, and fails all queued reads.
    pub(super) fn stop(&self) {
        let waiting = {
            let mut jobs = self.jobs.lock();
            jobs.stopped = true;
            std::mem::take(&mut jobs.waiting)
        };
        drop(waiting);
        self.work.raise();
    }
}

/// The body of the reader thread.
pub(super) fn run(reader: &Reader) {
    loop {
        let (job, stopped) = {
            let mut jobs = reader.jobs.lock();
            (jobs.waiting.pop_front(), jobs.stopped)
        };
        match job {
            Some(job) => {
                let read = job.frames.iter().map(load).collect();
                // The requester may have stopped waiting.
                let _ = job.done.send(read);
            }
            None if stopped => return,
            None => {
                reader.work.wait(None);
            }
        }
    }
}

fn load((segment, location, position): &Frame) -> io::Result<Entry> {
    let offset = u64::from(location.offset);
    let mut bytes = vec![0; location.length as usize];
    let failed = |what: String| {
        let path = segment.path.display();
        io::Error::new(io::ErrorKind::InvalidData, format!("{path}: entry {} at {offset}: {what}", position.index))
    };
    segment.file.read_exact_at(&mut bytes, offset).map_err(|error| failed(error.to_string()))?;
    match record::parse(&bytes, 0, segment.seed, offset) {
        Ok(Some((Record::Entry(found, payload), _))) if found == *position => {
            payload.decode(found).map_err(|error| failed(error.to_string()))
        }
        Ok(_) => Err(failed("the disk no longer holds what was written there".to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}
