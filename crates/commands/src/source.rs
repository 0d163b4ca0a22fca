//! The text of a script, and what a node has learnt from running it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use lua::Digest;
use serde::{Deserialize, Serialize};
use state::{
    command::Write,
    kv::{Key, Value},
};

/// A script is tried as a read until so many runs in a row have written, and from then on once in this many calls.
const WRITES_MAX: u32 = 8;
const TRIAL_INTERVAL: u32 = 64;

/// A script's text and its SHA-1. The order of the fields is the peers' format.
#[derive(Clone, Serialize, Deserialize)]
pub struct Source {
    digest: [u8; 20],
    /// The text.
    pub text: Arc<Text>,
    /// Whether it is to be stored as a script of `SCRIPT LOAD`.
    #[serde(skip)]
    pub is_loaded: bool,
}

/// The part of a [`Source`] that its calls on one node share.
#[derive(Default, Serialize, Deserialize)]
pub struct Text {
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Box<[u8]>,
    /// The calls since the last one that is known to have only read.
    #[serde(skip)]
    calls: AtomicU32,
    /// The Value Store's version of its scripts at which it had this one, plus 1.
    #[serde(skip)]
    pub stored_at: AtomicU64,
    /// The tenant's count of flushes when the script was last valid.
    #[serde(skip)]
    pub flushes: AtomicU64,
}

impl Source {
    /// A text with this digest.
    pub fn new(digest: Digest, text: &[u8]) -> Self {
        Self { digest: digest.0, text: Arc::new(Text { bytes: text.into(), ..Text::default() }), is_loaded: false }
    }

    /// The SHA-1.
    pub fn digest(&self) -> Digest {
        Digest(self.digest)
    }

    /// The write that stores it for all nodes.
    pub fn to_write(&self) -> Write {
        let digest = Key::new(self.digest().to_string(), usize::MAX).expect("it is not empty");
        let text = Value::new(self.as_ref(), usize::MAX).expect("it has no bound");
        Write::Script { digest, text, is_loaded: self.is_loaded }
    }

    /// Adds it to the scripts that are to be stored, and returns whether it is new among them.
    pub fn add_to(&self, scripts: &mut BTreeMap<Digest, Self>) -> bool {
        let count = scripts.len();
        scripts.entry(self.digest()).or_insert_with(|| self.clone()).is_loaded |= self.is_loaded;
        scripts.len() > count
    }

    /// Counts a call, and returns whether to try it as a read.
    pub(crate) fn may_only_read(&self) -> bool {
        let calls = self.text.calls.fetch_add(1, Relaxed);
        calls < WRITES_MAX || calls.is_multiple_of(TRIAL_INTERVAL)
    }

    pub(crate) fn note_read(&self) {
        self.text.calls.store(0, Relaxed);
    }
}

impl AsRef<[u8]> for Source {
    fn as_ref(&self) -> &[u8] {
        &self.text.bytes
    }
}
