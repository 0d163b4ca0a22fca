//! `INFO`. Clients send it when they connect, so it reads this node's replicas and works without a leader.
//!
//! A tenant sees only its own scope. Memory figures refer to its quota, and traffic figures to its own
//! connections to this node. Fields that cannot be reported per scope are omitted.

use resp::{Traffic, reply::Sink};
use state::ids::Store;

use super::Quotas;
use crate::{
    arguments::{Args, is},
    error::Done,
    host::{DatabaseFigures, Figures, redis_version},
    transaction::{Context, Transaction},
};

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
    let sections = sections(figures, tx.context, may_count).into_iter();
    let wanted = sections
        .chain(more.iter().cloned())
        .filter(|(name, _)| is_wanted(name))
        .map(|(name, lines)| format!("# {name}\r\n{lines}"));
    reply.verbatim(&wanted.collect::<Vec<_>>().join("\r\n"));
    Ok(())
}

fn sections(
    figures: Figures,
    Context { host, caller, .. }: Context<'_>,
    may_count: bool,
) -> [(&'static str, String); 8] {
    let Figures {
        run_id,
        uptime,
        connected,
        blocked,
        connections,
        rejected_connections,
        traffic,
        expired_keys,
        evicted_keys,
        used_bytes,
        memory: uses,
        databases,
    } = figures;
    let Traffic { commands, errors, hits, misses, input_bytes, output_bytes } = traffic;
    let (Quotas { memory, memory_bytes, disk_bytes, policy }, level) = (Quotas::of(caller, host), host.feature_level());
    let of_scope = |figures: &[(&str, u64)]| -> String {
        figures.iter().filter(|_| may_count).map(|(name, value)| format!("{name}:{value}\r\n")).collect()
    };
    // Redisson takes a server without `os` for Windows, and then decodes `struct.pack('L')` as four bytes.
    let server = format!(
        "redis_version:{}\r\nredis_mode:standalone\r\nos:{} {}\r\narch_bits:{}\r\ninsidb_version:{}\r\n\
         insidb_feature_level:{level}\r\nrun_id:{run_id:040x}\r\nuptime_in_seconds:{}\r\nuptime_in_days:{}\r\n",
        redis_version(level),
        platform::NAME,
        std::env::consts::ARCH,
        usize::BITS,
        state::VERSION,
        uptime.as_secs(),
        uptime.as_secs() / 86_400,
    );
    let disk = of_scope(&[("insidb_used_disk", used_bytes[Store::Values as usize])]);
    let used = may_count.then(|| size("used_memory", used_bytes[memory as usize]));
    let memory = used.unwrap_or_default() + &size("maxmemory", memory_bytes);
    let uses =
        String::from_iter(uses.iter().map(|(name, bytes)| of_scope(&[(&format!("insidb_memory_{name}"), *bytes)])));
    let value_bytes_max = caller.entity.value_bytes_max_at(host.value_bytes_max());
    let stats = of_scope(&[
        ("total_connections_received", connections),
        ("total_commands_processed", commands),
        ("total_net_input_bytes", input_bytes),
        ("total_net_output_bytes", output_bytes),
        ("rejected_connections", rejected_connections),
        ("expired_keys", expired_keys),
        ("evicted_keys", evicted_keys),
        ("keyspace_hits", hits),
        ("keyspace_misses", misses),
        ("total_error_replies", errors),
    ]);
    let keyspace = databases.into_iter().filter(|_| may_count).map(
        |DatabaseFigures { number, keys, expiring_keys, mean_ttl_ms }| {
            format!("db{number}:keys={keys},expires={expiring_keys},avg_ttl={mean_ttl_ms}\r\n")
        },
    );
    [
        ("Server", server),
        (
            "Clients",
            of_scope(&[
                ("connected_clients", connected),
                ("maxclients", host.connections_max(&caller.entity)),
                ("blocked_clients", blocked),
            ]),
        ),
        ("Memory", format!("{memory}maxmemory_policy:{policy}\r\ninsidb_max_value_size:{value_bytes_max}\r\n{uses}")),
        ("Persistence", format!("loading:0\r\naof_enabled:1\r\n{disk}insidb_maxdisk:{disk_bytes}\r\n")),
        ("Stats", stats),
        ("Replication", "role:master\r\nconnected_slaves:0\r\n".to_owned()),
        ("Cluster", "cluster_enabled:0\r\n".to_owned()),
        ("Keyspace", keyspace.collect()),
    ]
}

/// The two lines of a size: in bytes, and as Redis rounds it.
fn size(name: &str, bytes: u64) -> String {
    let power = bytes.max(1).ilog(1_024);
    let (number, unit) = (bytes as f64 / 1_024_u64.pow(power) as f64, char::from(b"BKMGTPE"[power as usize]));
    format!("{name}:{bytes}\r\n{name}_human:{number:.*}{unit}\r\n", if power == 0 { 0 } else { 2 })
}
