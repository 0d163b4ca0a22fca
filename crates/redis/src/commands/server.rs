//! Commands about the server: `INFO`, `CONFIG` and `TIME`.
//!
//! A tenant sees only its own scope. Memory figures refer to its share of the Cache, and traffic figures to its own
//! connections to this node. Fields that cannot be reported per scope are omitted.

use resp::REDIS_VERSION;
use service::AnyReader;
use state::{
    api_keys::WhenFull,
    ids::{Keyspace, ScopeId},
};

use super::{Args, Call, is};
use crate::{
    database::database_number,
    errors::Error,
    glob,
    pubsub::notifications,
    statistics::{Expiring, Traffic},
    views::Abort,
};

const NOTIFICATIONS: &str = "notify-keyspace-events";

pub(super) fn config_get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let Quotas { memory_bytes, policy, .. } = Quotas::of(call);
    let (memory_bytes, value_bytes_max) = (memory_bytes.to_string(), call.value_bytes_max().to_string());
    let mut settings = vec![
        ("save", ""),
        ("appendonly", "yes"),
        ("databases", "2"),
        ("maxmemory", &memory_bytes),
        ("maxmemory-policy", policy),
        ("proto-max-bulk-len", &value_bytes_max),
        (NOTIFICATIONS, notifications::SETTING),
    ];
    settings.retain(|(name, _)| {
        args[2..].iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    });
    let mut reply = call.reply();
    reply.map(settings.len());
    for (name, value) in settings {
        reply.bytes(name.as_bytes());
        reply.bytes(value.as_bytes());
    }
    Ok(())
}

/// `CONFIG SET` accepts `notify-keyspace-events`, which libraries set before they subscribe. It changes nothing, because
/// notifications are always on.
pub(super) fn config_set(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    const CLASSES: &str = "Ag$lshzxeKEtmdn";
    for setting in args[2..].chunks(2) {
        let [name, value] = setting else { return Err(Error::SYNTAX.into()) };
        if !is(name, NOTIFICATIONS) {
            let text =
                format!("CONFIG SET accepts only {NOTIFICATIONS}: the operator sets all else in the node's settings");
            return Err(Error::invalid(text).into());
        }
        if !value.iter().all(|class| CLASSES.as_bytes().contains(class)) {
            let cause = format!("Invalid event class character. Use '{CLASSES}'.");
            let text = format!("CONFIG SET failed (possibly related to argument '{NOTIFICATIONS}') - {cause}");
            return Err(Error::invalid(text).into());
        }
    }
    call.ok()
}

/// The caller's quotas, and its eviction policy under the name that Redis uses. The root key has no quotas and reports
/// 0, which Redis clients read as unlimited.
struct Quotas {
    memory_bytes: u64,
    disk_bytes: u64,
    policy: &'static str,
}

impl Quotas {
    fn of(call: &Call<'_>) -> Self {
        let entity = &call.transaction.caller().entity;
        let quota = |bytes| if entity.scope == ScopeId::ROOT { 0 } else { bytes };
        Self {
            memory_bytes: quota(entity.limits.bytes_in_memory),
            disk_bytes: quota(entity.limits.bytes_on_disk),
            policy: if entity.cache_when_full == WhenFull::Evict { "allkeys-lru" } else { "noeviction" },
        }
    }
}

/// `TIME`: the Unix time as seconds and microseconds, by the clock that converts absolute expiries.
pub(super) fn time(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let now_ms = call.redis.service.env.unix_ms().saturating_add_signed(call.clock_skew_ms);
    let mut reply = call.reply();
    reply.array(2);
    reply.bytes((now_ms / 1_000).to_string().as_bytes());
    reply.bytes((now_ms % 1_000 * 1_000).to_string().as_bytes());
    Ok(())
}

/// Writes the lines of one section of `INFO`.
type Section = fn(&mut Call<'_>) -> Result<String, Error>;

const SECTIONS: [(&str, Section); 8] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", |_| Ok("role:master\r\nconnected_slaves:0\r\n".to_owned())),
    ("Cluster", |_| Ok("cluster_enabled:0\r\n".to_owned())),
    ("Keyspace", keyspace),
];

/// `INFO`. Clients send it when they connect, so it reads this node's replicas and works without a leader.
pub(super) fn info(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let is_wanted = |name: &str| {
        let everything = ["all", "everything", "default"];
        args.len() == 1 || args[1..].iter().any(|arg| is(arg, name) || everything.iter().any(|all| is(arg, all)))
    };
    let mut text = String::new();
    for (name, section) in SECTIONS.into_iter().filter(|(name, _)| is_wanted(name)) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        text += &format!("{gap}# {name}\r\n{}", section(call)?);
    }
    call.reply().verbatim(&text);
    Ok(())
}

/// Whether the caller may see statistics of its whole scope. An API key that is restricted to prefixes may not.
fn may_count(call: &Call<'_>) -> bool {
    call.transaction.rights().may_read(b"")
}

/// Formats statistics of the whole scope as `INFO` lines. Returns no lines if the caller may not see them.
fn scope_lines(call: &Call<'_>, figures: &[(&str, u64)]) -> String {
    let figures = if may_count(call) { figures } else { &[] };
    figures.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
}

fn used_bytes(call: &Call<'_>, keyspace: Keyspace) -> Result<u64, Error> {
    Ok(call.redis.service.local_usage(keyspace, call.transaction.scope())?.bytes)
}

fn server(call: &mut Call<'_>) -> Result<String, Error> {
    let uptime_s = call.redis.service.env.monotonic().as_secs();
    let version = env!("CARGO_PKG_VERSION");
    Ok(format!(
        "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\ninsidb_version:{version}\r\nuptime_in_seconds:{uptime_s}\r\n"
    ))
}

fn clients(call: &mut Call<'_>) -> Result<String, Error> {
    let totals = call.redis.statistics.totals(call.transaction.scope());
    Ok(scope_lines(call, &[("connected_clients", totals.connected), ("blocked_clients", totals.blocked)]))
}

fn memory(call: &mut Call<'_>) -> Result<String, Error> {
    let Quotas { memory_bytes, policy, .. } = Quotas::of(call);
    let used = scope_lines(call, &[("used_memory", used_bytes(call, Keyspace::Cache)?)]);
    Ok(format!("{used}maxmemory:{memory_bytes}\r\nmaxmemory_policy:{policy}\r\n"))
}

fn persistence(call: &mut Call<'_>) -> Result<String, Error> {
    let used = scope_lines(call, &[("insidb_used_disk", used_bytes(call, Keyspace::Values)?)]);
    Ok(format!("loading:0\r\naof_enabled:1\r\n{used}insidb_maxdisk:{}\r\n", Quotas::of(call).disk_bytes))
}

fn stats(call: &mut Call<'_>) -> Result<String, Error> {
    let totals = call.redis.statistics.totals(call.transaction.scope());
    let Traffic { commands, errors, hits, misses, input_bytes, output_bytes } = totals.traffic;
    let evicted = match call.redis.service.local_reader(Keyspace::Cache) {
        Some(AnyReader::Cache(reader)) => reader.evicted_keys(call.transaction.scope())?,
        Some(AnyReader::Values(_)) | None => 0,
    };
    let figures = [
        ("total_connections_received", totals.connections),
        ("total_commands_processed", commands),
        ("total_net_input_bytes", input_bytes),
        ("total_net_output_bytes", output_bytes),
        ("evicted_keys", evicted),
        ("keyspace_hits", hits),
        ("keyspace_misses", misses),
        ("total_error_replies", errors),
    ];
    Ok(scope_lines(call, &figures))
}

fn keyspace(call: &mut Call<'_>) -> Result<String, Error> {
    let (service, scope) = (&call.redis.service, call.transaction.scope());
    let mut lines = String::new();
    for keyspace in [Keyspace::Values, Keyspace::Cache] {
        let Some(reader) = service.local_reader(keyspace).filter(|_| may_count(call)) else { continue };
        let keys = reader.usage(scope)?.keys;
        if keys > 0 {
            let Expiring { keys: expires, mean_at_ms } =
                call.redis.statistics.expiring(&reader, (keyspace, scope), keys)?;
            let ttl_ms = service.now_ms(keyspace).map_or(0, |now_ms| mean_at_ms.saturating_sub(now_ms));
            lines += &format!("db{}:keys={keys},expires={expires},avg_ttl={ttl_ms}\r\n", database_number(keyspace));
        }
    }
    Ok(lines)
}
