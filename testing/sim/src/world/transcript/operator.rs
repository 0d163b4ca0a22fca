//! The commands of a transcript that change settings, and look at the cluster as its operator does.

use std::{collections::BTreeSet, sync::Arc};

use api::path;
use axum::http::Method;
use serde_json::json;

use crate::{destination::Shelf, host::USUAL, invariants::Violation, network::Place, world::World};

/// These findings are about the real machine, or about the simulation's own setup.
const UNSIMULATED: [&str; 5] =
    ["disk_low", "quotas_beyond_disk", "limits_beyond_memory", "backups_on_data_disk", "secret_short"];

/// A shorter wait can be a side effect of any fault.
const LONG_WAIT_US: u64 = 300_000;

pub(super) struct Operator {
    shelf: Arc<Shelf>,
    files: BTreeSet<String>,
}

impl Operator {
    pub(super) fn new(world: &World) -> Self {
        Self { shelf: Shelf::new(world.random.fork("destination")), files: BTreeSet::new() }
    }

    pub(super) fn start(&self, world: &mut World, place: Place, settings: &[String]) -> Result<(), Violation> {
        let host = &mut world.hosts[place];
        if host.is_up() {
            host.end(&world.net, None);
        }
        host.settings = format!("{USUAL}{}\n", settings.join("\n"));
        host.destination = host.settings.contains("backup_every").then(|| self.shelf.clone());
        host.settings.extend(host.destination.as_ref().map(|_| "backup_directory = '/unused'\n"));
        world.start(place);
        world.pass(3_000)
    }

    pub(super) fn changed_files(&mut self) -> String {
        let before = std::mem::replace(&mut self.files, self.shelf.state().files.keys().cloned().collect());
        let added =
            self.files.difference(&before).map(|name| if name.ends_with(".age") { "encrypted" } else { "plain" });
        let changes = BTreeSet::from_iter(added.chain(before.difference(&self.files).map(|_| "deleted")));
        format!("files: {changes:?}")
    }
}

pub(super) fn findings(world: &mut World, place: Place) -> Result<String, Violation> {
    let status = world.insist(place, None, (Method::GET, path::CLUSTER_STATUS, None))?;
    let names = status["attention"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str());
    Ok(format!("findings: {:?}", BTreeSet::from_iter(names.filter(|name| !UNSIMULATED.contains(name)))))
}

pub(super) fn waits(world: &mut World, key: &str) -> Result<String, Violation> {
    let stats = world.insist(0, Some(key), (Method::GET, path::STATS, None))?;
    let waits = stats["total"]["waits_us"].as_object().into_iter().flatten();
    let long = waits.filter(|(_, us)| us.as_u64() >= Some(LONG_WAIT_US)).map(|(cause, _)| cause);
    Ok(format!("waits: {:?}, holds: {}", Vec::from_iter(long), stats["memory_bytes"]))
}

pub(super) fn readiness(world: &mut World) -> Result<String, Violation> {
    let mut statuses = Vec::new();
    for (place, path) in (0..world.hosts.len()).flat_map(|place| [(place, path::READYZ), (place, path::READYZ_VS)]) {
        let id = world.clients.administer(world.now_ns, place, (Method::GET, path, None));
        statuses.push(world.answer(id, u64::MAX)?.map_or(0, |answer| answer.status));
    }
    Ok(format!("ready: {statuses:?}"))
}

pub(super) fn transfer(world: &mut World, to: Place) {
    let target = json!({"node": format!("{:016x}", world.hosts[to].node())});
    world.clients.administer(world.now_ns, to, (Method::POST, path::CLUSTER_TRANSFER, Some(target)));
}

/// The leaders of the Value Store and of the Cache.
pub(super) fn leaders(world: &World) -> [Option<Place>; 2] {
    let states = || world.hosts.iter().map(|host| host.look(|app| app.group_states()));
    [
        states().position(|it| it.is_some_and(|(values, _)| values.is_leader)),
        states().position(|it| it.and_then(|(_, cache)| cache).is_some_and(|cache| cache.is_leader)),
    ]
}
