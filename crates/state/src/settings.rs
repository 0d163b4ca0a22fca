//! What each node has declared of its settings. The Value Store keeps it, so that it also counts while the node is down.
//!
//! While the nodes differ, nothing irreversible follows the weaker value. [`Declarations`] computes what holds instead. No declaration
//! changes how a log entry is applied. The order of all fields is a format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// The settings of one node that bind the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// Their values as TOML, for the status.
    pub texts: BTreeMap<String, String>,
    /// Whether the node would found a new cluster on an empty disk.
    pub would_found: bool,
    /// What it keeps, if it makes backups.
    pub retention: Option<Retention>,
    /// For whom it encrypts them.
    pub recipients: Vec<String>,
    /// What it can hold.
    pub capacity: Capacity,
}

/// Which backups and how much history stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The time between two backups.
    pub every_ms: u64,
    /// The least number of backups.
    pub keep: u64,
    /// For how long each second stays restorable. `None` without history.
    pub window_ms: Option<u64>,
    /// The size at which that window is shortened.
    pub bytes_max: Option<u64>,
}

/// The data that a node has memory for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// The keys and values of the Cache.
    pub cache_bytes: u64,
    /// How much more than that its rows may take.
    pub overhead_bytes: Option<u64>,
    /// The size of one command. Only a node of 0.7.0 without `memory` lacks this.
    pub command_bytes: Option<u64>,
    /// The largest value that such a node can read.
    pub value_bytes: Option<u64>,
}

/// Records one node's settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declare {
    /// The node.
    pub node: NodeId,
    /// Its settings.
    pub declaration: Declaration,
    /// Nodes that have left the cluster.
    pub gone: Vec<NodeId>,
}

/// The declarations of a cluster, in the order in which they got their recipients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declarations(pub Vec<(NodeId, Declaration)>);

impl Declarations {
    /// The declaration of one node.
    pub fn of(&self, node: NodeId) -> Option<&Declaration> {
        self.0.iter().find(|(id, _)| *id == node).map(|(_, declaration)| declaration)
    }

    /// The same, after a command.
    #[must_use]
    pub fn with(mut self, Declare { node, declaration, gone }: Declare) -> Self {
        self.0.retain(|(id, old)| !gone.contains(id) && (*id != node || old.recipients == declaration.recipients));
        match self.0.iter_mut().find(|(id, _)| *id == node) {
            Some((_, old)) => *old = declaration,
            None => self.0.push((node, declaration)),
        }
        self
    }

    /// What any node would keep. `None` if none makes backups.
    pub fn retention(&self) -> Option<Retention> {
        let all = || self.0.iter().filter_map(|(_, it)| it.retention);
        let every_ms = all().map(|it| it.every_ms).min()?;
        Some(Retention {
            every_ms,
            // More frequent backups must not push out those that another schedule keeps.
            keep: all().map(|it| it.keep.saturating_mul(it.every_ms).div_ceil(every_ms.max(1))).max()?,
            window_ms: all().filter_map(|it| it.window_ms).max(),
            bytes_max: all().filter(|it| it.window_ms.is_some()).map(|it| it.bytes_max).reduce(wider).flatten(),
        })
    }

    /// The recipients that all encrypting nodes name. If they share none, it is those that were there first.
    pub fn recipients(&self) -> Vec<String> {
        let lists = || self.0.iter().map(|(_, it)| &it.recipients).filter(|list| !list.is_empty());
        let first = lists().next().cloned().unwrap_or_default();
        let shared = Vec::from_iter(first.iter().filter(|it| lists().all(|list| list.contains(it))).cloned());
        if shared.is_empty() { first } else { shared }
    }

    /// What the leader admits: the least of any budget. Of the nodes without one, the largest counts, so that none evicts what another would keep.
    pub fn capacity(&self) -> Option<Capacity> {
        let (budgets, others): (Vec<_>, Vec<_>) =
            self.0.iter().map(|(_, it)| it.capacity).partition(|it| it.command_bytes.is_some());
        let largest = others.into_iter().reduce(|one, other| Capacity {
            cache_bytes: one.cache_bytes.max(other.cache_bytes),
            overhead_bytes: wider(one.overhead_bytes, other.overhead_bytes),
            command_bytes: None,
            value_bytes: None,
        });
        budgets.into_iter().chain(largest).reduce(|one, other| Capacity {
            cache_bytes: one.cache_bytes.min(other.cache_bytes),
            overhead_bytes: narrower(one.overhead_bytes, other.overhead_bytes),
            command_bytes: narrower(one.command_bytes, other.command_bytes),
            value_bytes: narrower(one.value_bytes, other.value_bytes),
        })
    }
}

fn wider(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one?.max(other?))
}

fn narrower(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declared<T>(steps: impl IntoIterator<Item = (u64, T)>, make: impl Fn(T) -> Declaration) -> Declarations {
        let declare = |(node, it)| Declare { node: NodeId(node), declaration: make(it), gone: Vec::new() };
        steps.into_iter().map(declare).fold(Declarations::default(), Declarations::with)
    }

    #[test]
    fn no_schedule_deletes_what_another_keeps() {
        let daily = Retention { every_ms: 24, keep: 7, window_ms: Some(168), bytes_max: Some(9) };
        let beside = |other| {
            declared([(1, Some(daily)), (2, other)], |retention| Declaration { retention, ..Declaration::default() })
                .retention()
        };
        assert_eq!(beside(None), Some(daily));
        assert_eq!(beside(Some(Retention { keep: 1, window_ms: None, bytes_max: None, ..daily })), Some(daily));
        let hourly = Retention { every_ms: 1, keep: 7, window_ms: Some(7), bytes_max: None };
        assert_eq!(beside(Some(hourly)), Some(Retention { keep: 168, window_ms: Some(168), ..hourly }));
    }

    #[test]
    fn a_new_recipient_counts_once_every_node_names_it() {
        let make =
            |list: &str| Declaration { recipients: list.chars().map(String::from).collect(), ..Declaration::default() };
        let after = |steps: &[(u64, &str)]| {
            declared([(1, "ab"), (2, "ab")].iter().chain(steps).copied(), make).recipients().concat()
        };
        assert_eq!([after(&[(1, "")]), after(&[(1, "bc")]), after(&[(1, "c"), (2, "ab")])], ["ab", "b", "ab"]);
        assert_eq!([after(&[(1, "c"), (2, "c")]), after(&[(1, ""), (2, "")])], ["c", ""]);
    }

    #[test]
    fn only_a_budget_lowers_the_others_cache() {
        let of = |cache_bytes, budget| Capacity {
            cache_bytes,
            overhead_bytes: budget,
            command_bytes: budget,
            value_bytes: budget,
        };
        let beside = |other| {
            declared([(1, of(9, None)), (2, other)], |capacity| Declaration { capacity, ..Declaration::default() })
                .capacity()
        };
        assert_eq!([of(2, None), of(2, Some(3))].map(beside), [of(9, None), of(2, Some(3))].map(Some));
    }
}
