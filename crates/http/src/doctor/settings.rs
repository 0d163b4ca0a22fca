//! Names each setting in which the nodes must agree and do not, and passes on what they find themselves. A node that is down counts with
//! what it has [declared](state::settings).

use std::collections::BTreeMap;

use api::{findings::Finding, operating::Attention, response::Cluster};
use state::settings::Declarations;

use super::nodes::about;
use crate::reports::Checkup;

pub(super) fn find(cluster: &Cluster, checkups: &[Checkup], declared: &Declarations) -> Vec<Attention> {
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.address.as_str()));
    // For each setting and value, the nodes that have it.
    let (mut values, mut found) = (BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new(), Vec::new());
    for node in &cluster.nodes {
        let checkup = checkups.iter().find(|it| it.node == node.node);
        found.extend(checkup.iter().flat_map(|it| &it.findings).map(|it| about(node, it.clone())));
        if checkup.is_none() && node.reachable {
            found.push(about(node, Finding::NodeUnexamined.saying("has not reported its settings.")));
        }
        let stored =
            declared.0.iter().find(|(id, _)| id.to_string() == node.node).map(|(_, it)| (&it.texts, it.would_found));
        let Some((texts, would_found)) = checkup.map(|it| (&it.agreed, it.would_found)).or(stored) else { continue };
        texts
            .iter()
            .for_each(|(name, value)| values.entry(name).or_default().entry(value).or_default().push(&node.address));
        if would_found && addresses.len() > 1 {
            found.push(about(
                node,
                Finding::WouldFoundCluster
                    .saying(format!("would found a new cluster on an empty disk. It needs `join = {addresses:?}`.")),
            ));
        }
    }
    for (name, values) in values.iter().filter(|(_, values)| values.len() > 1) {
        let parts = Vec::from_iter(values.iter().map(|(value, nodes)| format!("{value} at {}", nodes.join(" and "))));
        found.push(Finding::SettingsDiffer.saying(format!("The nodes differ in `{name}`: {}.", parts.join("; "))));
    }
    let unknown = preferred_leader(checkups)
        .filter(|name| !addresses.iter().any(|address| host::address::is_named(address, name)));
    found.extend(unknown.map(|name| {
        Finding::PreferredLeaderUnknown.saying(format!("`preferred_leader` is {name}, which is no member."))
    }));
    found
}

/// Reports a `feature_level_max` that was set after the cluster had reached a higher level.
pub(super) fn late_hold(checkups: &[Checkup], level: u32) -> Option<Attention> {
    let mut holds = checkups.iter().filter_map(|it| it.agreed.get("feature_level_max")?.parse::<u32>().ok());
    let held = holds.find(|held| (1..level).contains(held))?;
    Some(
        Finding::UpgradeNotHeld
            .saying(format!("`feature_level_max` is {held}, but the cluster has level {level} already.")),
    )
}

pub(super) fn preferred_leader(checkups: &[Checkup]) -> Option<&str> {
    checkups
        .iter()
        .filter_map(|it| Some(it.agreed.get("preferred_leader")?.trim_matches('"')))
        .find(|name| !name.is_empty())
}
