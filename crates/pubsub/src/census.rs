//! `PUBSUB`: counts a scope's subscriptions on all nodes.

use std::{collections::BTreeMap, sync::Arc};

use commands::{Args, channels::Topic, glob};
use resp::reply::Writer;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use state::{ids::ScopeId, rights::Rights};
use tokio::task::yield_now;

use crate::{
    Kind, MATCH_STEPS_MAX, STEPS_PER_YIELD,
    hub::{Hub, Hubs},
    matches,
};

/// The most bytes of the names that one node lists.
const NAMES_BYTES_MAX: usize = 16 << 20;
/// The work of listing one name, in steps of matching a pattern.
const NAME_STEPS: usize = 64;

/// The question to each node. The order of the fields is the format.
#[derive(Clone, Serialize, Deserialize)]
pub struct Question {
    scope: ScopeId,
    topic: Topic,
    /// The arguments after the subcommand.
    args: Arc<[ByteBuf]>,
}

/// The number of subscribers of each channel or pattern that has any. `None` if they are too costly to list.
pub type Counts = Option<BTreeMap<ByteBuf, u64>>;

impl Question {
    /// Checks that the caller may read all channels that it asks about. `args` follow the subcommand.
    pub fn new(topic: Topic, args: Args<'_>, scope: ScopeId, rights: &Rights) -> Result<Self, commands::Error> {
        let is_permitted = match topic {
            Topic::NumSub | Topic::ShardNumSub => args.iter().all(|channel| rights.may_read(channel)),
            Topic::Channels | Topic::ShardChannels | Topic::NumPat => {
                rights.may_read(args.first().map_or(b"", |it| glob::literal_prefix(it)))
            }
        };
        let args = fair::paced(args).map(|arg| ByteBuf::from(*arg)).collect();
        if is_permitted { Ok(Self { scope, topic, args }) } else { Err(commands::Error::NOT_PERMITTED) }
    }

    /// Writes the command's reply, from the answers of all nodes.
    pub fn reply(&self, answers: Vec<Counts>, reply: &mut Writer<'_>) -> Result<(), commands::Error> {
        let mut counts = BTreeMap::<ByteBuf, u64>::new();
        for answer in answers {
            let too_many = || commands::Error::text("too many or too long channels to list: use a narrower pattern");
            answer
                .ok_or_else(too_many)?
                .into_iter()
                .for_each(|(name, count)| *counts.entry(name).or_default() += count);
        }
        match self.topic {
            Topic::Channels | Topic::ShardChannels => {
                reply.array(counts.len());
                counts.keys().for_each(|channel| reply.bytes(channel));
            }
            Topic::NumSub | Topic::ShardNumSub => {
                reply.array(2 * self.args.len());
                for channel in fair::paced(&*self.args) {
                    reply.bytes(channel);
                    reply.integer(counts.get(channel).map_or(0, |count| count.cast_signed()));
                }
            }
            Topic::NumPat => reply.integer(counts.len() as i64),
        }
        Ok(())
    }

    /// Counts the subscriptions on this node.
    pub async fn answer(&self, hubs: &Hubs) -> Counts {
        let Some(hub) = hubs.find(self.scope) else { return Some(BTreeMap::new()) };
        let kind =
            if matches!(self.topic, Topic::ShardChannels | Topic::ShardNumSub) { Kind::Shard } else { Kind::Channel };
        match self.topic {
            Topic::Channels | Topic::ShardChannels => {
                list(&hub, kind, self.args.first().map_or(b"*", |pattern| pattern)).await
            }
            Topic::NumPat => list(&hub, Kind::Pattern, b"*").await,
            Topic::NumSub | Topic::ShardNumSub => {
                let count = |name: &ByteBuf| Some((name.clone(), hub.index().of(kind).get(&name[..])?.len() as u64));
                Some(self.args.iter().filter_map(count).collect())
            }
        }
    }
}

async fn list(hub: &Hub, kind: Kind, pattern: &[u8]) -> Counts {
    let (mut counts, mut bytes, mut last) = (BTreeMap::new(), 0, None);
    loop {
        let mut steps = 0;
        for (name, mailboxes) in hub.index().after(kind, last.take()) {
            if matches(pattern, name, &mut steps, MATCH_STEPS_MAX)? {
                bytes += name.len();
                counts.insert(ByteBuf::from(&**name), mailboxes.len() as u64);
            }
            steps += NAME_STEPS;
            if steps >= STEPS_PER_YIELD {
                last = Some(name.clone());
                break;
            }
        }
        if bytes > NAMES_BYTES_MAX || last.is_none() {
            return (bytes <= NAMES_BYTES_MAX).then_some(counts);
        }
        yield_now().await;
    }
}
