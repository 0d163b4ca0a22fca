//! Parses and encodes large JSON on blocking threads.
//!
//! Parsing a body of 18 MiB, or encoding a value of 6 MiB, takes tens of milliseconds. Each connection is pinned to a
//! thread, so that work would delay all other connections on the thread, including those of other tenants. It runs on
//! blocking threads instead, with limited concurrency.

use std::sync::Arc;

use consensus::env::{self, Env};
use tokio::sync::Semaphore;

/// The size from which a text is moved to another thread. It takes about 0.1 ms to process, ten times the cost of the
/// handoff.
const LONG_BYTES: usize = 128 * 1024;

/// Runs work on long texts on blocking threads, a limited number at a time.
#[derive(Clone)]
pub struct LongTexts {
    env: Arc<dyn Env>,
    slots: Arc<Semaphore>,
}

impl LongTexts {
    /// Allows `at_once` concurrent jobs, and at least one.
    pub fn new(env: Arc<dyn Env>, at_once: usize) -> Self {
        Self { env, slots: Arc::new(Semaphore::new(at_once.max(1))) }
    }

    /// Whether a text of this length is long.
    pub(crate) fn is_long(bytes: usize) -> bool {
        bytes >= LONG_BYTES
    }

    /// Runs `work` for a text of `bytes` bytes. A short text is processed inline. A long one waits for a slot and runs
    /// on a blocking thread. Once started, the work finishes and holds its slot even if the caller is cancelled.
    pub async fn work<T: Send + 'static>(&self, bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
        if !Self::is_long(bytes) {
            return work();
        }
        let slot = self.slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        env::blocking(&*self.env, move || {
            let _slot = slot;
            work()
        })
        .await
    }
}

/// The length of `text` as a JSON string, including quotes. Callers reserve this much memory before they encode it.
pub(crate) fn json_bytes(text: &str) -> usize {
    // RFC 8259, section 7, as `serde_json` writes it: escapes with a short form take two bytes, other controls six.
    let more = |byte: u8| match byte {
        b'"' | b'\\' | b'\x08' | b'\t' | b'\n' | b'\x0c' | b'\r' => 1,
        0..0x20 => 5,
        _ => 0,
    };
    text.len() + 2 + text.bytes().map(more).sum::<usize>()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        sync::{Barrier, mpsc},
        thread,
    };

    use consensus::env::System;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_text_has_as_many_bytes_as_it_is_written_with(text in "[\\x00-\\x7f\"\\\\\u{e4}\u{1f600}]*") {
            prop_assert_eq!(json_bytes(&text), serde_json::to_string(&text).unwrap().len());
        }
    }

    #[tokio::test]
    async fn what_is_long_is_done_beside_and_what_is_short_is_not() {
        let texts = LongTexts::new(Arc::new(System::new()), 1);
        let here = thread::current().id();
        let done_by = |bytes| texts.work(bytes, || thread::current().id());
        assert_eq!(done_by(LONG_BYTES - 1).await, here);
        assert_ne!(done_by(LONG_BYTES).await, here);
    }

    #[tokio::test]
    async fn no_more_are_at_work_than_may_be_even_when_nobody_waits() {
        let texts = Arc::new(LongTexts::new(Arc::new(System::new()), 1));
        let (begun, has_begun) = mpsc::channel();
        let gate = Arc::new(Barrier::new(2));
        let first = tokio::spawn({
            let (texts, gate) = (texts.clone(), gate.clone());
            async move {
                let work = move || {
                    begun.send(()).unwrap();
                    gate.wait();
                };
                texts.work(LONG_BYTES, work).await;
            }
        });
        while has_begun.try_recv().is_err() {
            tokio::task::yield_now().await;
        }
        first.abort();
        assert!(first.await.unwrap_err().is_cancelled());
        assert_eq!(texts.slots.available_permits(), 0, "the slot is held until the work is done");
        gate.wait();
        texts.work(LONG_BYTES, || ()).await;
    }
}
