//! Estimates how large an entry is, cheaply enough to do it for every entry.

use openraft::EntryPayload;
use state::command::Command;

use crate::types::Entry;

/// The fixed part of an entry or of a member, in bytes, rounded up.
const FIXED_BYTES: usize = 64;

/// Returns the approximate size of `entry`, in the log and on the wire.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    size(entry, Command::weight_bytes)
}

/// Returns the approximate memory of `entry`.
pub(crate) fn entry_memory_bytes(entry: &Entry) -> usize {
    size(entry, Command::memory_bytes)
}

fn size(entry: &Entry, of_command: impl Fn(&Command) -> usize) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(proposal) => proposal.0.commands.iter().map(of_command).sum(),
        EntryPayload::Membership(membership) => {
            membership.nodes().map(|(_, peer)| FIXED_BYTES + peer.address.len()).sum()
        }
    };
    FIXED_BYTES + payload
}
