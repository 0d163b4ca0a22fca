//! The nodes that this node keeps turning away, for the cluster's status.
//!
//! Anybody who reaches the peer port can add an entry. So the list is bounded, also for each address, and a reason is cut short
//! and keeps only printable ASCII.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use tokio::time::Instant;

/// A caller is listed once its refusals have lasted this long. A node calls several times a second, and a port scan once.
const LASTING_MIN: Duration = Duration::from_secs(2);
/// A caller is forgotten after this long without a refusal.
const GAP_MAX: Duration = Duration::from_secs(10);
const CALLERS_MAX: usize = 64;
const CALLERS_PER_ADDRESS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 240;

/// Who was refused, and where. Nodes exchange it, so the order of fields and variants is a format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Caller {
    /// The IP address of its connection, or the address at which it asks to join.
    pub address: String,
    /// The id that it claims.
    pub node: Option<NodeId>,
    /// How far it has got.
    pub stage: Stage,
}

/// The check that a caller has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The TLS handshake.
    Tls,
    /// The instance secret, the protocol version or the cluster id.
    Head,
    /// The leader's decision on its request to join.
    Join,
}

#[derive(Debug)]
struct Refusals {
    first: Instant,
    last: Instant,
    reason: String,
}

/// The recent refusals of each caller.
#[derive(Debug, Default)]
pub struct TurnedAway(Mutex<BTreeMap<Caller, Refusals>>);

impl TurnedAway {
    /// Records a refusal. A new caller is left out while the list is full.
    pub fn note(&self, caller: Caller, reason: &str) {
        let (caller, now) = (Caller { address: printable(&caller.address), ..caller }, Instant::now());
        let mut callers = self.recent();
        let of_address = callers.keys().filter(|other| other.address == caller.address).count();
        let first = match callers.get(&caller) {
            Some(earlier) => earlier.first,
            None if callers.len() >= CALLERS_MAX || of_address >= CALLERS_PER_ADDRESS_MAX => return,
            None => now,
        };
        callers.insert(caller, Refusals { first, last: now, reason: printable(reason) });
    }

    /// The callers that are refused again and again, each with the last reason.
    pub fn list(&self) -> Vec<(Caller, String)> {
        let callers = self.recent();
        let lasting = callers.iter().filter(|(_, refusals)| refusals.last - refusals.first >= LASTING_MIN);
        lasting.map(|(caller, refusals)| (caller.clone(), refusals.reason.clone())).collect()
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<Caller, Refusals>> {
        let mut callers = self.0.lock();
        callers.retain(|_, refusals| refusals.last.elapsed() < GAP_MAX);
        callers
    }
}

fn printable(text: &str) -> String {
    text.chars().take(TEXT_BYTES_MAX).map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lasting_refusals_are_listed_within_bounds_until_they_end() {
        let turned_away = TurnedAway::default();
        let call = |addresses: u64| {
            for (address, node) in (0..addresses).flat_map(|address| (0..20).map(move |node| (address, node))) {
                let caller =
                    Caller { address: format!("10.0.0.{address}"), node: Some(NodeId(node)), stage: Stage::Head };
                turned_away.note(caller, &"\u{1b}[2J\n".repeat(1_000));
            }
        };
        call(1);
        assert_eq!(turned_away.list(), []);
        advance(LASTING_MIN).await;
        call(20);
        assert_eq!(turned_away.list().len(), CALLERS_PER_ADDRESS_MAX);
        advance(LASTING_MIN).await;
        call(20);
        assert_eq!(turned_away.list().len(), CALLERS_MAX);
        assert_eq!(turned_away.list()[0].1, "?[2J?".repeat(TEXT_BYTES_MAX / 5));
        advance(GAP_MAX).await;
        assert_eq!(turned_away.list(), []);
    }
}
