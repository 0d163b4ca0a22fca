//! What the other nodes learn of this node's settings.

use std::{collections::BTreeMap, time::Duration};

use state::settings::{Capacity, Declaration, Retention};

use super::{Config, Line, Reach};

impl Config {
    /// The values in which all nodes must agree. Those that `memory` has sized may differ.
    pub(crate) fn agreed(&self) -> BTreeMap<String, String> {
        let agreed =
            self.named_lines().into_iter().filter(|line| line.reach == Reach::Agreed && !self.is_sized(line.name));
        agreed.map(|Line { name, value, .. }| (name.to_owned(), sorted(value))).collect()
    }

    pub(crate) fn declaration(&self) -> Declaration {
        let (millis, bound) =
            (|time: Duration| time.as_millis() as u64, |bytes| Some(bytes).filter(|bytes| *bytes > 0));
        let is_lone_founder = |address: &String| *address == self.founder && Some(address) == self.peer().as_ref();
        Declaration {
            texts: self
                .agreed()
                .into_iter()
                .filter(|(name, _)| name.starts_with("backup_") || name.starts_with("cache_"))
                .collect(),
            would_found: self.cluster_id.is_none() && self.join.iter().all(is_lone_founder),
            retention: self.backup_every.map(|every| Retention {
                every_ms: millis(every),
                keep: self.backup_keep as u64,
                window_ms: self.backup_history.map(millis),
                bytes_max: bound(self.backup_history_bytes_max.0),
            }),
            // Without a schedule they are not checked.
            recipients: self.backup_every.map(|_| self.backup_recipients.clone()).unwrap_or_default(),
            capacity: Capacity {
                cache_bytes: self.cache_bytes_max.0,
                overhead_bytes: bound(self.cache_overhead_bytes_max.0),
                command_bytes: Some(self.command_bytes_max()),
                value_bytes: Some(self.value_bytes_max()),
            },
        }
    }
}

/// The order of a list makes no difference.
fn sorted(value: String) -> String {
    let Some(inner) = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else { return value };
    let mut items = Vec::from_iter(inner.split(", "));
    items.sort_unstable();
    format!("[{}]", items.join(", "))
}
