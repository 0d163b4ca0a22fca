//! Chooses a client's next request for a key.

use std::{collections::HashMap, hash::Hash};

use insidb_oracle::{Answer, Content, Request, Store};

use crate::Random;

/// A client forgets the values that it has seen after this many requests, because the suites keep moving to new keys.
const CHOICES_PER_MEMORY: u64 = 512;

/// One client's choices. `K` names a key.
#[derive(Debug)]
pub struct Asker<K> {
    /// The last value seen for each key, which a compare-and-swap expects.
    last_seen: HashMap<K, Content>,
    choices: u64,
}

impl<K> Default for Asker<K> {
    fn default() -> Self {
        Self { last_seen: HashMap::new(), choices: 0 }
    }
}

impl<K: Eq + Hash> Asker<K> {
    /// Chooses the next request for a key. `new` is the value to write, and must be unique among all operations.
    pub fn choose(&mut self, random: &mut Random, store: Store, key: &K, new: i64) -> Request {
        self.choices += 1;
        if self.choices.is_multiple_of(CHOICES_PER_MEMORY) {
            self.last_seen.clear();
        }
        match (random.below(20), store) {
            (0..=7, _) => Request::Get,
            (8..=10, _) => Request::Set(new),
            (11..=12, _) => Request::Delete,
            (13..=15, Store::Values) => Request::Bump(1 + i64::from(random.chance(125))),
            _ => match self.last_seen.get(key).copied().flatten() {
                Some(old) => Request::Cas { old, new },
                None => Request::SetNx(new),
            },
        }
    }

    /// Remembers the key's value, if the answer shows it.
    pub fn note(&mut self, key: K, request: Request, answer: Answer) {
        let content = match (answer, request) {
            (Answer::Content(content), _) => content,
            (Answer::Sum(sum), _) => Some(sum),
            (Answer::Done, Request::Set(value)) => Some(value),
            (Answer::Met(true), Request::SetNx(new) | Request::Cas { new, .. }) => Some(new),
            (Answer::Met(_) | Answer::Done, _) => None,
        };
        self.last_seen.insert(key, content);
    }
}
