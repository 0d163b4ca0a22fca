//! Publish and subscribe: passes the messages and changes that this node applies on to its subscribers.
//!
//! 1. `PUBLISH` is a write. It commits with its transaction, and every node finds the message in its log.
//! 2. Each scope with subscribers on this node has a hub, which knows their channels and patterns.
//! 3. The hub's relay task matches each message, encodes it once, and adds it to the subscribers' [mailboxes](Mailbox).
//!    It also turns changes of keys into [notifications](commands::notifications), while a subscription can match them,
//!    and into invalidations of tracked keys.
//! 4. Each connection empties its own mailbox, and checks its caller as it does so. So a slow client delays nobody else.
//!
//! A connection changes its subscriptions only once the relay has passed on everything that was acknowledged before
//! the command. So a subscriber hears an unbroken run of messages, from its `SUBSCRIBE` to its `UNSUBSCRIBE`. Whenever
//! that run may have a gap, its mailbox is closed, which ends the connection.

// Proving that the futures are `Send` descends through the service into the types of Raft.
#![recursion_limit = "256"]

use std::sync::Arc;

use commands::{channels::Kind, glob};
use state::ids::Store;

pub use self::{
    census::{Counts, Question},
    hub::route::{Route, Target},
    hub::{
        Hubs,
        tracked::{Footprint, Tracked},
    },
    mailbox::{Closed, Delivery, Encoded, Mailbox},
    remote::{Announcement, Changes, Remote},
    subscriptions::Subscriptions,
};

mod census;
mod hub;
mod mailbox;
mod remote;
mod subscriptions;

/// The most steps that one pattern may take to match one channel.
const MATCH_STEPS_MAX: usize = 1 << 24;
/// A task that matches patterns yields after this many steps.
const STEPS_PER_YIELD: usize = 1 << 16;

/// All kinds of subscription.
const KINDS: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];

/// Both stores.
const STORES: [Store; 2] = [Store::Values, Store::Cache];

/// A channel or a pattern.
type Name = Arc<[u8]>;

/// Whether `pattern` matches `channel`, or `None` if that takes more than `steps_max`. Adds the work done to `steps`.
fn matches(pattern: &[u8], channel: &[u8], steps: &mut usize, steps_max: usize) -> Option<bool> {
    let mut taken = 0;
    let is_match = glob::matches_while(pattern, channel, || {
        taken += pattern.len();
        taken <= steps_max
    });
    *steps += pattern.len() + taken;
    (taken <= steps_max).then_some(is_match)
}
