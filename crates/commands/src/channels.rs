//! Channels and patterns: their bounds, the rights to them, and `PUBLISH`.

use resp::reply::Sink;
use serde::{Deserialize, Serialize};
use state::{kv::Key, rights::Rights, space::Space};

use crate::{
    error::{Done, Error, ErrorKind},
    glob, notifications,
    transaction::{Sizes, Transaction},
};

/// The most bytes of a pattern.
const PATTERN_BYTES_MAX: usize = 1_024;

/// The channel on which the target of a `REDIRECT` gets invalidations over RESP2.
pub const INVALIDATIONS: &[u8] = b"__redis__:invalidate";

/// What a subscription names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
    /// One sharded channel. No pattern and no ordinary channel matches it.
    Shard,
}

impl Kind {
    /// The space in which the log names sharded channels.
    const SHARDS: Space = Space::numbered(0);

    /// The kind of a message's channel.
    pub fn of(channel: &Key) -> Self {
        if channel.space() == Self::SHARDS { Self::Shard } else { Self::Channel }
    }

    /// The first letter of its commands and pushes, as in `psubscribe` and `smessage`.
    pub fn letter(self) -> &'static str {
        match self {
            Self::Channel => "",
            Self::Pattern => "p",
            Self::Shard => "s",
        }
    }

    /// Checks the length of a channel or a pattern. A channel may be as long as a key.
    ///
    /// # Errors
    /// If it is empty or too long.
    pub fn check(self, name: &[u8], key_bytes_max: usize) -> Result<(), Error> {
        let (what, bytes_max) = match self {
            Self::Channel | Self::Shard => ("channel name", key_bytes_max),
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
            Self::Channel | Self::Shard => name,
            Self::Pattern => glob::literal_prefix(name),
        }
    }

    /// Whether a subscription can match the channel of a keyspace notification.
    pub fn hears_notifications(self, name: &[u8]) -> bool {
        (self != Self::Shard && notifications::is_channel(self.prefix(name)))
            || (self == Self::Pattern && notifications::may_begin_with(self.prefix(name)))
    }

    /// Whether a caller may subscribe. Anybody may ask for notifications and invalidations, because each is filtered by its key.
    pub fn is_permitted(self, name: &[u8], rights: &Rights) -> bool {
        let prefix = self.prefix(name);
        rights.may_read(prefix)
            || (self == Self::Channel && name == INVALIDATIONS)
            || (prefix.starts_with(notifications::STEM) && self.hears_notifications(name))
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
    /// As [`Topic::Channels`], for sharded channels.
    ShardChannels,
    /// As [`Topic::NumSub`], for sharded channels.
    ShardNumSub,
}

/// `PUBLISH` and `SPUBLISH`
#[derive(Clone, Copy)]
pub struct Publish<'a> {
    /// The kind of the channel.
    pub kind: Kind,
    /// The channel.
    pub channel: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl Publish<'_> {
    /// Adds the message to the transaction, and replies with the number of its `receivers`.
    pub(crate) fn run(self, receivers: usize, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let Sizes { key_bytes_max, value_bytes_max } = tx.sizes();
        self.kind.check(self.channel, key_bytes_max)?;
        if self.kind.hears_notifications(self.channel) {
            let text = "channels that begin with __keyspace@ or __keyevent@ are reserved for keyspace notifications";
            return Err(Error::new(ErrorKind::Unsupported, text).into());
        }
        let too_large =
            |_| Error::over(format!("the message is over {value_bytes_max} bytes (max_value_size)"), value_bytes_max);
        let channel = Key::within(
            if self.kind == Kind::Shard { Kind::SHARDS } else { Space::HOME },
            self.channel,
            key_bytes_max,
        )?;
        tx.publish(channel, tx.value(self.payload).map_err(too_large)?)?;
        reply.count(receivers);
        Ok(())
    }
}
