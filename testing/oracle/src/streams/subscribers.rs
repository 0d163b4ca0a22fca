//! Checks each subscriber's connection.
//!
//! 1. Each message was published by its tenant, before its right ended, and arrives at most once.
//! 2. The acknowledged messages of one publisher arrive in order.
//! 3. None of them is left out before one that arrives, unless it was sent before `SUBSCRIBE` was answered.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counts, Subscriber, Transcript, require};

pub(super) fn check(transcript: &Transcript, counts: &mut Counts) -> Result<(), String> {
    let mut last = BTreeMap::new();
    let acknowledged = transcript.messages.iter().enumerate().filter(|(_, message)| message.is_acknowledged);
    let previous = acknowledged.map(|(index, message)| (index, last.insert(message.publisher, index))).collect();
    for (number, subscriber) in transcript.subscribers.iter().enumerate() {
        check_one(transcript, &previous, subscriber).map_err(|violation| format!("subscriber {number} {violation}"))?;
        *counts.entry("messages received").or_default() += subscriber.received.len() as u64;
    }
    Ok(())
}

/// `previous` maps each acknowledged message to the one that its publisher has sent before it.
fn check_one(
    transcript: &Transcript,
    previous: &BTreeMap<usize, Option<usize>>,
    subscriber: &Subscriber,
) -> Result<(), String> {
    let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
    for &index in &subscriber.received {
        let message = transcript.messages.get(index).filter(|message| message.tenant == subscriber.tenant);
        let message = message.ok_or_else(|| format!("got message {index}, which its tenant has not published"))?;
        require(!transcript.is_revoked(subscriber.alias, message.called_ns), || {
            format!("got message {index}, which was sent after its right had ended")
        })?;
        require(seen.insert(index), || format!("got message {index} twice"))?;
        let Some(&previous) = previous.get(&index) else { continue };
        let last = last.insert(message.publisher, index);
        require(last < Some(index), || format!("got message {index} out of order, after {last:?}"))?;
        if let Some(previous) = previous.filter(|previous| Some(*previous) != last) {
            require(transcript.messages[previous].called_ns <= subscriber.subscribed_ns, || {
                format!("got message {index} without message {previous} before it")
            })?;
        }
    }
    Ok(())
}
