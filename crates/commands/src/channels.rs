//! Channels and patterns: their bounds, the rights to them, and `PUBLISH`.

use resp::reply::Sink;
use serde::{Deserialize, Serialize};
use state::rights::Rights;

use crate::{
    error::{Done, Error, ErrorKind},
    glob, notifications,
    transaction::Transaction,
};

/// The most bytes of a pattern.
const PATTERN_BYTES_MAX: usize = 1_024;

/// What a subscription names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
}

impl Kind {
    /// Checks the length of a channel or a pattern. A channel may be as long as a key.
    ///
    /// # Errors
    /// If it is empty or too long.
    pub fn check(self, name: &[u8], key_bytes_max: usize) -> Result<(), Error> {
        let (what, bytes_max) = match self {
            Self::Channel => ("channel name", key_bytes_max),
            Self::Pattern => ("pattern", PATTERN_BYTES_MAX),
        };
        match name.len() {
            0 => Err(Error::of(ErrorKind::Unsupported, format!("the {what} is empty: it needs at least one byte"))),
            bytes if bytes > bytes_max => {
                Err(Error::of(ErrorKind::TooLarge, format!("the {what} is over {bytes_max} bytes")))
            }
            _ => Ok(()),
        }
    }

    /// The bytes with which all matching channels begin.
    fn prefix(self, name: &[u8]) -> &[u8] {
        match self {
            Self::Channel => name,
            Self::Pattern => glob::literal_prefix(name),
        }
    }

    /// Whether a subscription can match the channel of a keyspace notification.
    pub fn hears_notifications(self, name: &[u8]) -> bool {
        notifications::is_channel(self.prefix(name))
            || (self == Self::Pattern && notifications::may_begin_with(self.prefix(name)))
    }

    /// Whether a caller may subscribe. Anybody may ask for notifications, because each is filtered by its key.
    pub fn is_permitted(self, name: &[u8], rights: &Rights) -> bool {
        let prefix = self.prefix(name);
        rights.may_read(prefix) || (prefix.starts_with(notifications::STEM) && self.hears_notifications(name))
    }
}

/// A subcommand of `PUBSUB`. The order of the variants is the peers' format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// The channels that have subscribers.
    Channels,
    /// The number of subscribers of each given channel.
    NumSub,
    /// The number of patterns.
    NumPat,
}

/// `PUBLISH`
#[derive(Clone, Copy)]
pub struct Publish<'a> {
    /// The channel.
    pub channel: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl Publish<'_> {
    /// Adds the message to the transaction, and replies with the number of its `receivers`.
    pub(crate) fn run(self, receivers: usize, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let bytes_max = tx.value_bytes_max();
        Kind::Channel.check(self.channel, bytes_max)?;
        if notifications::is_channel(self.channel) {
            let text = "channels that begin with __keyspace@ or __keyevent@ are reserved for keyspace notifications";
            return Err(Error::new(ErrorKind::Unsupported, text).into());
        }
        let too_large =
            |_| Error::of(ErrorKind::TooLarge, format!("the message is over {bytes_max} bytes (max_value_size)"));
        tx.publish(tx.key(self.channel)?, tx.value(self.payload).map_err(too_large)?)?;
        reply.count(receivers);
        Ok(())
    }
}
