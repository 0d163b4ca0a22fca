//! `INFO`. Clients send it when they connect, so it reads this node's replicas and works without a leader.
//!
//! A tenant sees only its own scope. Memory figures refer to its quota, and traffic figures to its own
//! connections to this node. A field that monitors read, and that has no meaning here, has the value of a Redis with nothing to report.

use std::fmt::{Display, Write};

use resp::reply::Sink;
use state::ids::Store;

use super::Quotas;
use crate::{
    arguments::{Args, is},
    cluster,
    error::Done,
    host::{DatabaseFigures, Figures},
    libraries::Libraries,
    transaction::{Context, Transaction},
};

type Section = fn(&Report<'_>, &mut Lines);

const SECTIONS: [(&str, Section); 10] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", |_, lines| {
        lines.fixed("role:master connected_slaves:0 master_repl_offset:0 repl_backlog_active:0")
    }),
    ("CPU", processor),
    ("Modules", |_, _| {}),
    ("Cluster", |it, lines| lines.add("cluster_enabled", u8::from(cluster::is_shown(&it.context.caller.entity)))),
    ("Keyspace", keyspace),
];

struct Report<'a> {
    context: Context<'a>,
    figures: Figures,
    libraries: Libraries,
    quotas: Quotas,
}

/// The text of a section.
struct Lines {
    text: String,
    may_count: bool,
}

/// Replies with the named sections, or with all. `more` has the names and lines of the sections that other nodes have contributed to.
///
/// # Errors
/// If a store is damaged.
pub fn info(names: Args<'_>, more: &[(&'static str, String)], tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
    let is_wanted = |section: &str| {
        let names_it = |name| [section, "all", "everything", "default"].iter().any(|known| is(name, known));
        names.is_empty() || names.iter().any(|name| names_it(name))
    };
    // An API key that is restricted to prefixes may not see statistics of its whole scope.
    let may_count = tx.context.caller.rights.may_read(b"");
    let figures = tx.context.host.figures(&tx.context.caller.entity, may_count && is_wanted("Keyspace"))?;
    let libraries = tx.context.host.libraries(tx.scope())?;
    let report = Report { context: tx.context, figures, libraries, quotas: Quotas::of(tx) };
    let write = |(name, fill): (&'static str, Section)| {
        let mut lines = Lines { text: String::new(), may_count };
        fill(&report, &mut lines);
        (name, lines.text)
    };
    let wanted = SECTIONS
        .into_iter()
        .map(write)
        .chain(more.iter().cloned())
        .filter(|(name, _)| is_wanted(name))
        .map(|(name, lines)| format!("# {name}\r\n{lines}"));
    reply.verbatim(&wanted.collect::<Vec<_>>().join("\r\n"));
    Ok(())
}

impl Lines {
    fn add(&mut self, name: &str, value: impl Display) {
        write!(self.text, "{name}:{value}\r\n").expect("a string takes any text");
    }

    /// Adds lines that are the same for all, separated by spaces.
    fn fixed(&mut self, lines: &str) {
        self.text.extend(lines.split(' ').flat_map(|line| [line, "\r\n"]));
    }

    /// Adds a figure of the whole scope, if the caller may see it.
    fn count(&mut self, name: &str, value: impl Display) {
        if self.may_count {
            self.add(name, value);
        }
    }

    /// Adds a size: in bytes, and as Redis rounds it.
    fn size(&mut self, name: &str, bytes: u64) {
        let power = bytes.max(1).ilog(1_024);
        let (number, unit) = (bytes as f64 / 1_024_u64.pow(power) as f64, char::from(b"BKMGTPE"[power as usize]));
        self.add(name, bytes);
        self.add(&format!("{name}_human"), format_args!("{number:.*}{unit}", if power == 0 { 0 } else { 2 }));
    }
}

fn server(Report { context: Context { host, caller, .. }, figures, .. }: &Report<'_>, lines: &mut Lines) {
    lines.add("redis_version", resp::REDIS_VERSION);
    lines.add("redis_mode", cluster::mode(&caller.entity));
    // Redisson takes a server without `os` for Windows, and then decodes `struct.pack('L')` as four bytes.
    lines.add("os", format_args!("{} {}", platform::NAME, std::env::consts::ARCH));
    lines.add("arch_bits", usize::BITS);
    lines.add("insidb_version", state::VERSION);
    lines.add("insidb_feature_level", host.feature_level());
    lines.add("run_id", format_args!("{:040x}", figures.run_id));
    lines.add("tcp_port", figures.port);
    lines.add("server_time_usec", 1_000 * host.unix_ms());
    lines.add("uptime_in_seconds", figures.uptime.as_secs());
    lines.add("uptime_in_days", figures.uptime.as_secs() / 86_400);
    lines.fixed("redis_git_sha1:00000000 redis_git_dirty:0 redis_build_id:0 process_id:0 executable: config_file:");
}

fn clients(Report { context: Context { host, caller, .. }, figures, .. }: &Report<'_>, lines: &mut Lines) {
    lines.count("connected_clients", figures.connected);
    lines.count("maxclients", host.connections_max(&caller.entity));
    lines.count("blocked_clients", figures.blocked);
    lines.fixed("client_recent_max_input_buffer:0 client_recent_max_output_buffer:0");
}

fn memory(Report { context, figures, libraries, quotas }: &Report<'_>, lines: &mut Lines) {
    let overhead_bytes = if quotas.memory == Store::Cache { figures.cache_overhead_bytes } else { 0 };
    if lines.may_count {
        for name in ["used_memory", "used_memory_rss", "used_memory_peak"] {
            lines.size(name, figures.used_bytes[quotas.memory as usize] + overhead_bytes);
        }
    }
    lines.count("used_memory_dataset", figures.used_bytes[quotas.memory as usize]);
    lines.count("used_memory_functions", libraries.stored_bytes());
    lines.count("number_of_functions", libraries.function_count());
    lines.count("number_of_libraries", libraries.all().len());
    lines.size("total_system_memory", quotas.memory_bytes);
    lines.size("maxmemory", quotas.memory_bytes);
    lines.add("maxmemory_policy", quotas.policy);
    lines.add("used_memory_overhead", if lines.may_count { overhead_bytes } else { 0 });
    lines.fixed("used_memory_startup:0 used_memory_lua:0 used_memory_lua_human:0B");
    lines.fixed("used_memory_peak_perc:100.00% used_memory_dataset_perc:100.00%");
    lines.fixed("mem_fragmentation_ratio:1.00 mem_fragmentation_bytes:0");
    lines.add("insidb_max_value_size", context.caller.entity.value_bytes_max_at(context.host.value_bytes_max()));
    figures.memory.iter().for_each(|(name, bytes)| lines.count(&format!("insidb_memory_{name}"), bytes));
}

fn persistence(Report { context, figures, quotas, .. }: &Report<'_>, lines: &mut Lines) {
    lines.fixed(
        "loading:0 async_loading:0 rdb_bgsave_in_progress:0 rdb_last_bgsave_status:ok rdb_last_bgsave_time_sec:-1",
    );
    // A Redis that never saves reports its start.
    lines.add("rdb_last_save_time", (context.host.unix_ms() / 1_000).saturating_sub(figures.uptime.as_secs()));
    lines.fixed("aof_enabled:1 aof_rewrite_in_progress:0 aof_rewrite_scheduled:0 aof_last_rewrite_time_sec:-1");
    lines.fixed("aof_last_bgrewrite_status:ok");
    lines.add("aof_last_write_status", if figures.is_disk_full { "err" } else { "ok" });
    lines.count("insidb_used_disk", figures.used_bytes[Store::Values as usize]);
    lines.add("insidb_maxdisk", quotas.disk_bytes);
}

fn stats(Report { figures, .. }: &Report<'_>, lines: &mut Lines) {
    let Figures { traffic, rates: [commands, input_bytes, output_bytes], channels, .. } = figures;
    for (name, count) in [
        ("total_connections_received", figures.connections),
        ("total_commands_processed", traffic.commands),
        ("instantaneous_ops_per_sec", commands.round() as u64),
        ("total_net_input_bytes", traffic.input_bytes),
        ("total_net_output_bytes", traffic.output_bytes),
        ("rejected_connections", figures.rejected_connections),
        ("expired_keys", figures.expired_keys),
        ("evicted_keys", figures.evicted_keys),
        ("keyspace_hits", traffic.hits),
        ("keyspace_misses", traffic.misses),
        ("pubsub_channels", channels[0] as u64),
        ("pubsub_patterns", channels[1] as u64),
        ("pubsubshard_channels", channels[2] as u64),
        ("total_error_replies", traffic.errors),
    ] {
        lines.count(name, count);
    }
    lines.count("instantaneous_input_kbps", format_args!("{:.2}", input_bytes / 1_024.0));
    lines.count("instantaneous_output_kbps", format_args!("{:.2}", output_bytes / 1_024.0));
    lines.fixed("sync_full:0 sync_partial_ok:0 sync_partial_err:0 latest_fork_usec:0");
}

fn processor(Report { figures, .. }: &Report<'_>, lines: &mut Lines) {
    lines.count("used_cpu_user", format_args!("{:.6}", figures.processor_time.as_secs_f64()));
    lines.fixed("used_cpu_sys:0.000000 used_cpu_sys_children:0.000000 used_cpu_user_children:0.000000");
}

fn keyspace(Report { context, figures, .. }: &Report<'_>, lines: &mut Lines) {
    lines.may_count &= context.slots.is_none_or(cluster::Slots::counts_keys);
    for DatabaseFigures { number, keys, expiring_keys, mean_ttl_ms } in &figures.databases {
        lines.count(&format!("db{number}"), format_args!("keys={keys},expires={expiring_keys},avg_ttl={mean_ttl_ms}"));
    }
}
