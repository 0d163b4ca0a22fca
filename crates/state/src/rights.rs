//! Which keys of its scope an API key may read and write. The same rights hold in both stores.

use serde::{Deserialize, Serialize};

/// What an API key may do. The order of variants and fields is the format of the log and of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rights {
    /// Everything.
    #[default]
    All,
    /// Only what these prefixes cover. The empty prefix covers all keys.
    Prefixes {
        /// Keys that may be read.
        read: Vec<String>,
        /// Keys that may be written, and read too: conditions and sums would reveal their values anyway.
        write: Vec<String>,
    },
}

impl Rights {
    /// The rights to read and write keys with these prefixes.
    pub fn new(read: Vec<String>, write: Vec<String>) -> Self {
        if covers(&write, b"") { Self::All } else { Self::Prefixes { read, write } }
    }

    /// Whether the key may be read. Given a prefix: whether all keys with it may.
    #[inline]
    pub fn may_read(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Prefixes { read, write } => covers(read, key) || covers(write, key),
        }
    }

    /// Whether the key may be written. Given a prefix: whether all keys with it may.
    #[inline]
    pub fn may_write(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Prefixes { write, .. } => covers(write, key),
        }
    }

    /// Whether these rights allow all that `other` does.
    pub fn covers(&self, other: &Self) -> bool {
        match other {
            Self::All => self.may_write(b""),
            Self::Prefixes { read, write } => {
                read.iter().all(|it| self.may_read(it.as_bytes()))
                    && write.iter().all(|it| self.may_write(it.as_bytes()))
            }
        }
    }

    /// The intersection of both rights.
    #[must_use]
    pub fn within(&self, outer: &Self) -> Self {
        match (self, outer) {
            (Self::All, rights) | (rights, Self::All) => rights.clone(),
            (Self::Prefixes { read, write }, Self::Prefixes { read: outer_read, write: outer_write }) => {
                // Two prefixes share keys only if one begins with the other, and then they share those of the longer
                // one.
                let shared = |may: fn(&Self, &[u8]) -> bool| {
                    let named = [read, write, outer_read, outer_write].into_iter().flatten();
                    named
                        .filter(|prefix| may(self, prefix.as_bytes()) && may(outer, prefix.as_bytes()))
                        .cloned()
                        .collect()
                };
                Self::Prefixes { read: shared(Self::may_read), write: shared(Self::may_write) }
            }
        }
    }
}

fn covers(prefixes: &[String], key: &[u8]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn rights() -> impl Strategy<Value = Rights> {
        (vec("[ab]{0,3}", 0..3), vec("[ab]{0,3}", 0..3)).prop_map(|(read, write)| Rights::new(read, write))
    }

    proptest! {
        #[test]
        fn an_alias_may_do_what_both_it_and_its_owner_may(alias in rights(), owner in rights(), key in "[ab]{0,4}") {
            let (both, key) = (alias.within(&owner), key.as_bytes());
            prop_assert_eq!(both.may_read(key), alias.may_read(key) && owner.may_read(key));
            prop_assert_eq!(both.may_write(key), alias.may_write(key) && owner.may_write(key));
            prop_assert!(alias.covers(&both) && owner.covers(&both));
            prop_assert_eq!(both.covers(&alias), owner.covers(&alias));
        }
    }
}
