//! Buffers log lines for standard error, so that no request ever waits for a write.
//!
//! 1. The logging thread formats an event and appends it to one bounded buffer. That costs a short lock and a copy,
//!    instead of a system call for every request.
//! 2. A writer thread writes the buffer every few milliseconds. It hides the secrets that clients have put into names and ids.
//! 3. If standard error blocks, the buffer fills up and further events are dropped. If it is closed, all events are
//!    dropped. They are counted, and reported once writing works again. Losing log events is better than stalling
//!    requests.
//! 4. At exit the remaining events are flushed, with a timeout.

use std::{
    io::{self, Write},
    mem,
    sync::Arc,
    time::Duration,
};

use consensus::env::{Env, Signal};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use service::redaction;
use text::secrets::redact_bytes;
use tracing_subscriber::fmt::MakeWriter;

/// The size of the buffer, in bytes: half a second of a node's log at 60,000 requests a second.
const BYTES_MAX: usize = 8 << 20;
/// How long the writer collects events before it writes them together.
const GATHER_TIME: Duration = Duration::from_millis(5);
/// How long the final flush may take.
const END_TIME_MAX: Duration = Duration::from_secs(1);

/// The buffer for log events. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct LogBuffer(Arc<Shared>);

/// Events that wait to be written.
#[derive(Debug, Default)]
struct Waiting {
    lines: Vec<u8>,
    events: u64,
}

#[derive(Debug)]
struct Shared {
    waiting: Mutex<Waiting>,
    /// Raised when there is something to write.
    filled: Arc<dyn Signal>,
    /// Raised when the process is about to exit.
    ending: Arc<dyn Signal>,
    /// Raised when the writer has finished.
    ended: Arc<dyn Signal>,
    dropped_events: Counter,
}

impl LogBuffer {
    /// Starts the thread that writes to `sink`.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub(crate) fn start(env: &dyn Env, sink: impl Write + Send + 'static) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            waiting: Mutex::default(),
            filled: env.signal(),
            ending: env.signal(),
            ended: env.signal(),
            dropped_events: Counter::default(),
        });
        let writer = shared.clone();
        // The thread is detached, so a blocked standard error cannot delay the exit.
        drop(env.spawn("insid-log", Box::new(move || writer.write_out(sink)))?);
        Ok(Self(shared))
    }

    /// Counts the events that were lost.
    pub(crate) fn dropped_events(&self) -> Counter {
        self.0.dropped_events.clone()
    }

    /// Flushes the buffer and stops the writer. Returns false on a timeout.
    pub(crate) fn end(&self) -> bool {
        self.0.ending.raise();
        self.0.filled.raise();
        self.0.ended.wait(Some(END_TIME_MAX))
    }
}

impl Shared {
    fn append(&self, event: &[u8]) {
        let mut waiting = self.waiting.lock();
        if waiting.lines.len() + event.len() > BYTES_MAX {
            self.dropped_events.inc();
            return;
        }
        let was_empty = waiting.lines.is_empty();
        waiting.lines.extend_from_slice(event);
        waiting.events += 1;
        drop(waiting);
        if was_empty {
            self.filled.raise();
        }
    }

    fn write_out(&self, mut sink: impl Write) {
        let mut taken = Waiting::default();
        let mut reported = 0;
        let mut ending = false;
        while !ending {
            self.filled.wait(None);
            ending = self.ending.wait(Some(GATHER_TIME));
            mem::swap(&mut taken, &mut *self.waiting.lock());
            let written = sink.write_all(&redaction::redact(&redact_bytes(&taken.lines))).and_then(|()| sink.flush());
            if written.is_err() {
                // Some of these events may have been written. Count all as lost, since the error does not say which.
                self.dropped_events.inc_by(taken.events);
            }
            taken.lines.clear();
            taken.events = 0;
            let dropped = self.dropped_events.get();
            // Report the loss only after a successful write. Otherwise the report would be lost too.
            if written.is_ok() && dropped > reported {
                tracing::warn!(events = dropped - reported, "log events were lost: standard error was not read");
                reported = dropped;
            }
        }
        self.ended.raise();
    }
}

impl<'a> MakeWriter<'a> for LogBuffer {
    type Writer = Event<'a>;

    fn make_writer(&'a self) -> Event<'a> {
        Event(&self.0)
    }
}

/// Appends one event to the buffer. `tracing` writes each event in one call, so lines never interleave.
pub(crate) struct Event<'a>(&'a Shared);

impl Write for Event<'_> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.append(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use consensus::env::System;

    use super::*;

    /// A standard error that is read only when the test does so.
    struct Pipe(mpsc::SyncSender<Vec<u8>>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start() -> (LogBuffer, mpsc::Receiver<Vec<u8>>) {
        let (sender, receiver) = mpsc::sync_channel(0);
        (LogBuffer::start(&System::new(), Pipe(sender)).unwrap(), receiver)
    }

    #[test]
    fn all_is_written_in_order_before_the_end() {
        let (buffer, written) = start();
        let lines: Vec<String> = (0..10_000).map(|number| format!("event {number}\n")).collect();
        let ending = {
            let (buffer, lines) = (buffer.clone(), lines.clone());
            let (done, ended) = mpsc::channel();
            let write = move || {
                for line in lines {
                    buffer.make_writer().write_all(line.as_bytes()).unwrap();
                }
                done.send(buffer.end()).unwrap();
            };
            drop(System::new().spawn("test", Box::new(write)).unwrap());
            ended
        };
        // `end` stops the writer, which drops the sink and so ends the loop below.
        let mut all = String::new();
        drop(buffer);
        while let Ok(piece) = written.recv() {
            all += std::str::from_utf8(&piece).unwrap();
        }
        assert_eq!(all, lines.concat());
        assert!(ending.recv().unwrap());
    }

    #[test]
    fn events_are_counted_where_standard_error_is_gone() {
        let (buffer, written) = start();
        drop(written);
        for _ in 0..1_000 {
            buffer.make_writer().write_all(b"event\n").unwrap();
        }
        assert!(buffer.end());
        assert_eq!(buffer.dropped_events().get(), 1_000);
    }

    #[test]
    fn where_nobody_reads_nobody_waits() {
        let (buffer, written) = start();
        let event = [b'x'; 1 << 20];
        // The writer holds one full buffer, and a second one is waiting. The rest is dropped.
        for _ in 0..100 {
            buffer.make_writer().write_all(&event).unwrap();
        }
        let dropped = buffer.dropped_events().get();
        assert!((100 - 2 * 8..=100 - 8).contains(&dropped), "{dropped}");
        assert!(!buffer.end(), "not even the end of the process");
        let bytes: usize = written.iter().map(|piece| piece.len()).sum();
        assert_eq!(bytes as u64, (100 - dropped) << 20, "what was taken is written all the same");
    }
}
