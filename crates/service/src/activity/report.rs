//! Does a task with one journal. This is the only place where keys and arguments leave a journal.

use std::{hash::BuildHasher, net::SocketAddr};

use api::activity::{Activity, BusyKey, CommandStats, Connection, ConnectionGroup, Sender};
use state::ids::{ScopeId, Store};

use super::{Task, Topic, Viewer};
use crate::journal::{Entries, Journal};

/// A connection that has waited this long for a request counts as idle.
const IDLE_S: u64 = 10;

/// A key that the viewer may not read is replaced by its hash until the reports are added up. The hash is padded to this length,
/// which no shortened key has.
const HIDDEN_BYTES: usize = 129;

pub(super) fn perform(task: &Task, viewer: &Viewer, (scope, journal): (ScopeId, &Journal), node: &str) -> Activity {
    let mut report = Activity::default();
    let open =
        || journal.connections().into_iter().filter(|connection| !connection.is_closed() && viewer.sees(connection));
    match task {
        Task::ClearSlowLog => journal.entries().slow.retain(|it| viewer.is_public() && is_http(&it.sender)),
        Task::Kill(ids) => {
            for connection in open().filter(|connection| ids.binary_search(&connection.id).is_ok()) {
                connection.close();
                report.connection_count += 1;
            }
        }
        Task::Report(Topic::Slow, _) => report.slow = journal.entries().slow.clone().into(),
        Task::Report(Topic::Commands, _) => add_commands(&mut report, &journal.entries()),
        Task::Report(Topic::RedisConnections, _) => {
            report.connections = open().map(|it| journal.describe(&it)).filter(|it| it.protocol != "http").collect();
        }
        Task::Report(Topic::All, _) => {
            report.connections = open().map(|it| journal.describe(&it)).collect();
            report.connection_groups = report.connections.iter().map(|it| group(it, &journal.owner)).collect();
            let entries = journal.entries();
            add_commands(&mut report, &entries);
            (report.slow, report.refusals) = (entries.slow.clone().into(), entries.refusals.clone().into());
            report.busiest_keys = entries.keys.estimates().map(|key| busy_key(key, &journal.owner)).collect();
        }
    }
    report.connection_count += report.connections.len() as u64;
    name_senders(&mut report, &journal.owner, node);
    if !viewer.may_read(scope, journal) {
        hide_data(&mut report);
    }
    if viewer.is_public() {
        hide_http_clients(&mut report);
    }
    report
}

/// Only the requests of Redis connections are recorded with a port.
fn is_http(sender: &Sender) -> bool {
    sender.address.parse::<SocketAddr>().is_err()
}

fn hide_http_clients(report: &mut Activity) {
    for slow in report.slow.iter_mut().filter(|it| is_http(&it.sender)) {
        (slow.sender.address, slow.arguments) = Default::default();
    }
    for refused in report.refusals.iter_mut().filter(|it| is_http(&it.sender)) {
        (refused.sender.address, refused.arguments, refused.message) = Default::default();
    }
}

fn hide_data(report: &mut Activity) {
    report.errors.clear();
    report.slow.iter_mut().for_each(|slow| slow.arguments = None);
    report.refusals.iter_mut().for_each(|refused| (refused.arguments, refused.message) = (None, None));
    for busy in &mut report.busiest_keys {
        busy.key = Some(format!("{:0HIDDEN_BYTES$}", rustc_hash::FxBuildHasher.hash_one(&busy.key)));
    }
}

/// Removes the hashes of hidden keys from the sum of all nodes.
pub(super) fn finish(sum: &mut Activity) {
    sum.busiest_keys.iter_mut().for_each(|busy| _ = busy.key.take_if(|key| key.len() == HIDDEN_BYTES));
}

fn name_senders(Activity { slow, refusals, connections, .. }: &mut Activity, owner: &Sender, node: &str) {
    let requests = slow.iter_mut().map(|it| &mut it.sender).chain(refusals.iter_mut().map(|it| &mut it.sender));
    for sender in requests.chain(connections.iter_mut().map(|it| &mut it.sender)) {
        let client = std::mem::replace(sender, owner.clone());
        (sender.node, sender.address, sender.name) = (node.to_owned(), client.address, client.name);
    }
}

fn add_commands(report: &mut Activity, entries: &Entries) {
    report.errors.clone_from(&entries.errors);
    for (command, calls) in &entries.commands {
        let stats = report.commands.push_mut(CommandStats::default());
        (stats.command, stats.calls, stats.errors) = ((*command).to_owned(), calls.count, calls.errors);
        (stats.running_us, stats.total_us) = (calls.running_ns / 1_000, calls.total_ns / 1_000);
    }
}

fn busy_key((store, key, requests): (Store, &str, u64), owner: &Sender) -> BusyKey {
    let mut busy = BusyKey::default();
    (busy.key_name, busy.key_uuid) = (owner.key_name.clone(), owner.key_uuid.clone());
    busy.store = if store == Store::Cache { "cache" } else { "vs" }.to_owned();
    (busy.key, busy.requests) = (Some(key.to_owned()), requests);
    busy
}

/// The group of one connection.
fn group(connection: &Connection, owner: &Sender) -> ConnectionGroup {
    let mut group = ConnectionGroup::default();
    (group.key_name, group.key_uuid) = (owner.key_name.clone(), owner.key_uuid.clone());
    (group.host, group.name) = (connection.sender.host().to_owned(), connection.sender.name.clone());
    (group.library, group.connections) = (connection.library.clone(), 1);
    group.idle = (connection.idle_s >= IDLE_S && connection.waits_for == "request").into();
    group
}
