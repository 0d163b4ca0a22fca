//! The replies about the cluster: `SENTINEL`, `INFO` and `ROLE`. Entries have the fields of Redis 7.0, in its order.

use commands::{Args, Error};
use resp::{REDIS_VERSION, reply::Writer};
use state::ids::NodeId;
use timing::DOWN_AFTER;

use crate::{Sentinel, master::Node, roster::View, table::Query};

/// The host and the port of an advertised address.
pub(crate) fn split(address: &Option<String>) -> (&str, u16) {
    address.as_deref().and_then(host::address::split).unwrap_or_default()
}

/// Redis's ids have 40 digits.
pub(crate) fn run_id(node: NodeId) -> String {
    format!("{:040x}", node.0)
}

impl Sentinel {
    /// `SENTINEL`
    pub(crate) async fn answer(&self, query: Query, args: Args<'_>, reply: &mut Writer<'_>) -> Result<(), Error> {
        let name = args.get(2).and_then(|given| self.names.iter().find(|name| name.as_bytes() == *given));
        let known = || name.ok_or_else(|| Error::text("No such master with that name"));
        match query {
            Query::Address if name.is_none() => reply.null_array(),
            Query::Address | Query::Master => {
                let (name, view) = (known()?, self.roster.confirmed_view().await);
                match &view.master {
                    None => reply.error("IDONTKNOW", "this node knows no master now; ask another Sentinel"),
                    Some(master) if query == Query::Master => self.write_master(name, (&view, master), reply),
                    Some(master) => {
                        let (host, port) = split(&master.presence.advertised.resp);
                        write_texts(&[host, &port.to_string()], reply);
                    }
                }
            }
            // redis-py asks no further Sentinel after an error.
            Query::Masters => match &self.roster.confirmed_view().await {
                view @ View { master: Some(master), .. } => {
                    reply.array(self.names.len());
                    self.names.iter().for_each(|name| self.write_master(name, (view, master), reply));
                }
                View { master: None, .. } => reply.array(0),
            },
            Query::Sentinels => known().map(|_| write_sentinels(&self.roster.view(), reply))?,
            Query::Replicas => known().map(|_| write_replicas(&self.roster.view(), reply))?,
            Query::Quorum => known().map(|_| write_quorum(&self.roster.view(), reply))?,
            Query::Id => reply.bytes(run_id(self.service.values().member().node).as_bytes()),
            Query::Scripts => reply.array(0),
        }
        Ok(())
    }

    fn write_master(&self, name: &str, (view, master): (&View, &Node), reply: &mut Writer<'_>) {
        let (values, silence_ms) = (self.service.values(), master.silence.as_millis().to_string());
        let rest = [
            ("info-refresh", silence_ms.clone()),
            ("role-reported", "master".to_owned()),
            ("role-reported-time", silence_ms),
            ("config-epoch", values.status().term.to_string()),
            ("num-slaves", view.replicas().count().to_string()),
            ("num-other-sentinels", view.sentinels().count().to_string()),
            ("quorum", (values.members().voters.len() / 2 + 1).to_string()),
            ("failover-timeout", DOWN_AFTER.as_millis().to_string()),
            ("parallel-syncs", "1".to_owned()),
        ];
        write_entry(master, (name, &master.presence.advertised.resp, "master"), &rest, reply);
    }

    /// `ROLE`
    pub(crate) fn write_role(&self, reply: &mut Writer<'_>) {
        reply.array(2);
        reply.bytes(b"sentinel");
        write_texts(&Vec::from_iter(self.names.iter().map(String::as_str)), reply);
    }

    /// `INFO`
    pub(crate) fn write_info(&self, wanted: Args<'_>, reply: &mut Writer<'_>) {
        let view = self.roster.view();
        let server = format!(
            "redis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\nuptime_in_seconds:{}\r\n",
            run_id(view.own),
            self.service.env.monotonic().as_secs()
        );
        let mut masters = format!(
            "sentinel_masters:{}\r\nsentinel_tilt:0\r\nsentinel_tilt_since_seconds:-1\r\nsentinel_running_scripts:0\r\n\
             sentinel_scripts_queue_length:0\r\nsentinel_simulate_failure_flags:0\r\n",
            self.names.len()
        );
        let (status, address) = match view.master.as_ref().and_then(|master| master.presence.advertised.resp.as_deref())
        {
            Some(address) => ("ok", address),
            None => ("odown", "?:0"),
        };
        for (number, name) in self.names.iter().enumerate() {
            let (count, replicas) = (1 + view.sentinels().count(), view.replicas().count());
            masters += &format!(
                "master{number}:name={name},status={status},address={address},slaves={replicas},sentinels={count}\r\n"
            );
        }
        let is_wanted = |section: &str| {
            let names = [section, "all", "everything", "default"].map(str::as_bytes);
            wanted.is_empty() || wanted.iter().any(|given| names.iter().any(|name| name.eq_ignore_ascii_case(given)))
        };
        let sections = [("Server", server), ("Sentinel", masters)].into_iter().filter(|(name, _)| is_wanted(name));
        let text = Vec::from_iter(sections.map(|(name, lines)| format!("# {name}\r\n{lines}"))).join("\r\n");
        // Unlike a server, a Sentinel sends no verbatim string.
        reply.bytes(text.as_bytes());
    }
}

/// StackExchange.Redis must know every node that was ever its master, or Hangfire stops after a failover. It ignores the flags. Clients that
/// prefer replicas skip one that is down, and must do so: each node's `ROLE` is master.
fn write_replicas(view: &View, reply: &mut Writer<'_>) {
    let (host, port) = view.master.as_ref().map_or(("?", 0), |master| split(&master.presence.advertised.resp));
    reply.array(view.replicas().count());
    for node in view.replicas() {
        let (address, silence_ms) = (&node.presence.advertised.resp, node.silence.as_millis().to_string());
        let rest = [
            ("info-refresh", &*silence_ms),
            ("role-reported", "slave"),
            ("role-reported-time", &silence_ms),
            ("master-link-down-time", "0"),
            ("master-link-status", "err"),
            ("master-host", host),
            ("master-port", &port.to_string()),
            ("slave-priority", "100"),
            ("slave-repl-offset", "0"),
            ("replica-announced", "1"),
        ];
        let head = (address.as_deref().unwrap_or_default(), address, "s_down,slave,disconnected");
        write_entry(node, head, &rest.map(|(name, value)| (name, value.to_owned())), reply);
    }
}

fn write_sentinels(view: &View, reply: &mut Writer<'_>) {
    reply.array(view.sentinels().count());
    for node in view.sentinels() {
        let flags = if node.is_down() { "s_down,sentinel,disconnected" } else { "sentinel" };
        let rest = [
            ("last-hello-message", node.silence.as_millis().to_string()),
            ("voted-leader", "?".to_owned()),
            ("voted-leader-epoch", "0".to_owned()),
        ];
        write_entry(node, (&run_id(node.presence.node), &node.presence.advertised.sentinel, flags), &rest, reply);
    }
}

/// Writes the fields that all entries begin with, and then the `rest`.
fn write_entry(
    node: &Node,
    (name, address, flags): (&str, &Option<String>, &str),
    rest: &[(&str, String)],
    reply: &mut Writer<'_>,
) {
    let ((host, port), silence_ms) = (split(address), node.silence.as_millis().to_string());
    let mut fields = vec![
        ("name", name.to_owned()),
        ("ip", host.to_owned()),
        ("port", port.to_string()),
        ("runid", run_id(node.presence.node)),
        ("flags", flags.to_owned()),
        ("link-pending-commands", "0".to_owned()),
        ("link-refcount", "1".to_owned()),
        ("last-ping-sent", "0".to_owned()),
        ("last-ok-ping-reply", silence_ms.clone()),
        ("last-ping-reply", silence_ms),
    ];
    if flags.contains("s_down") {
        fields.push(("s-down-time", node.silence.saturating_sub(DOWN_AFTER).as_millis().to_string()));
    }
    fields.push(("down-after-milliseconds", DOWN_AFTER.as_millis().to_string()));
    reply.map(fields.len() + rest.len());
    for (field, value) in fields.iter().chain(rest) {
        reply.bytes(field.as_bytes());
        reply.bytes(value.as_bytes());
    }
}

/// The cluster can replace its master as long as it has one.
fn write_quorum(view: &View, reply: &mut Writer<'_>) {
    let usable = format!("{} usable Sentinels.", 1 + view.sentinels().filter(|node| !node.is_down()).count());
    match view.master {
        Some(_) => reply.simple(format!("OK {usable} Quorum and failover authorization can be reached")),
        None => reply.error("NOQUORUM", format!("{usable} This node is in touch with no leader that has a majority")),
    }
}

fn write_texts(texts: &[&str], reply: &mut Writer<'_>) {
    reply.array(texts.len());
    texts.iter().for_each(|text| reply.bytes(text.as_bytes()));
}
