//! The commands that use no key: `PING`, `ECHO`, `TIME`, `ROLE`, `WAIT`, `CONFIG` and most of `MEMORY`. [`info`] has `INFO`.

use resp::reply::Sink;
use state::{
    ids::{ScopeId, Store},
    limits::Limit,
};

use crate::{
    arguments::{Args, integer, is},
    cluster,
    error::Error,
    glob,
    host::Figures,
    notifications,
    options::Options,
    transaction::{Context, Transaction},
};

pub(crate) mod info;

const NOTIFICATIONS: &str = "notify-keyspace-events";
pub(crate) const NO_DIAGNOSIS: &str =
    "InsiDB diagnoses memory with `insic doctor`, and INFO shows this API key's quota.\n";
pub(crate) const NO_ALLOCATOR: &str = "Stats not supported for the current allocator";

/// A command that uses no key.
pub enum Op<'a> {
    /// A command that is accepted and changes nothing.
    Accept,
    Echo(&'a [u8]),
    /// A fixed text for people.
    Text(&'static str),
    /// `MEMORY STATS`
    Memory,
    Time,
    Role,
    /// `WAIT`. A write has its copies when it is acknowledged, so this waits for nothing.
    Copies,
    /// `CONFIG GET`, with its patterns.
    Settings(Args<'a>),
}

/// `CONFIG SET notify-keyspace-events classes`, which libraries send before they subscribe. It changes nothing, because
/// notifications are always on.
pub(crate) fn config_set(args: Args<'_>) -> Result<Op<'_>, Error> {
    const CLASSES: &str = "Ag$lshzxeKEtmdn";
    let mut options = Options::new(&args[2..]);
    while options.advance() {
        let value = options.value()?;
        if !is(options.given, NOTIFICATIONS) {
            let text =
                format!("CONFIG SET accepts only {NOTIFICATIONS}: the operator sets all else in the node's settings");
            return Err(Error::invalid(text));
        }
        if !value.iter().all(|class| CLASSES.as_bytes().contains(class)) {
            let cause = format!("Invalid event class character. Use '{CLASSES}'.");
            let text = format!("CONFIG SET failed (possibly related to argument '{NOTIFICATIONS}') - {cause}");
            return Err(Error::invalid(text));
        }
    }
    Ok(Op::Accept)
}

/// `WAIT replicas timeout` and `WAITAOF local replicas timeout`
pub(crate) fn check_wait(args: Args<'_>) -> Result<(), Error> {
    let timeout = integer(args[args.len() - 1]).map_err(|_| Error::text("timeout is not an integer or out of range"));
    match args[1..] {
        [replicas, _] => _ = integer(replicas)?,
        [local, ..] if !(0..=1).contains(&integer(local)?) => {
            return Err(Error::text("value is out of range, value must between 0 and 1"));
        }
        _ if !integer(args[2]).is_ok_and(|count| count >= 0) => {
            return Err(Error::text("value is out of range, must be positive"));
        }
        _ => {}
    }
    if timeout? < 0 {
        return Err(Error::text("timeout is negative"));
    }
    Ok(())
}

impl Op<'_> {
    pub(crate) fn run(&self, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Result<(), Error> {
        match *self {
            Self::Accept => reply.ok(),
            Self::Echo(text) => reply.bytes(text),
            Self::Text(text) => reply.verbatim(text),
            Self::Memory => write_memory(tx, reply)?,
            Self::Time => {
                // This is the clock that converts absolute expiries.
                let now_ms = tx.unix_ms();
                reply.array(2);
                reply.bytes((now_ms / 1_000).to_string().as_bytes());
                reply.bytes((now_ms % 1_000 * 1_000).to_string().as_bytes());
            }
            // Every node serves every command, so each is a master without replicas.
            Self::Role => {
                reply.array(3);
                reply.bytes(b"master");
                reply.integer(0);
                reply.array(0);
            }
            Self::Copies => reply.count(tx.context.host.quorum(tx.database.store()) - 1),
            Self::Settings(patterns) => write_settings(patterns, tx, reply)?,
        }
        Ok(())
    }
}

/// Like `INFO`, this reports the bytes that count against the quota. So they have no overhead.
fn write_memory(tx: &Transaction<'_>, reply: &mut dyn Sink) -> Result<(), Error> {
    let Context { host, caller, .. } = tx.context;
    if !caller.rights.may_read(b"") {
        return Err(Error::NOT_PERMITTED);
    }
    let (store, figures) = (Quotas::of(tx).memory as usize, host.figures(&caller.entity, false)?);
    let (bytes, keys) = (figures.used_bytes[store], figures.keys[store]);
    let counts = [
        ("peak.allocated", bytes),
        ("total.allocated", bytes),
        ("startup.allocated", 0),
        ("overhead.total", 0),
        ("keys.count", keys),
        ("keys.bytes-per-key", bytes / keys.max(1)),
        ("dataset.bytes", bytes),
        ("fragmentation.bytes", 0),
    ];
    let ratios = [("dataset.percentage", 100.0), ("peak.percentage", 100.0), ("fragmentation", 1.0)];
    reply.map(counts.len() + ratios.len());
    for (name, count) in counts {
        reply.bytes(name.as_bytes());
        reply.count(count);
    }
    for (name, ratio) in ratios {
        reply.bytes(name.as_bytes());
        reply.double(ratio);
    }
    Ok(())
}

fn write_settings(patterns: Args<'_>, tx: &Transaction<'_>, reply: &mut dyn Sink) -> Result<(), Error> {
    let Figures { port, slow_log, .. } = tx.context.host.figures(&tx.context.caller.entity, false)?;
    let [port, slow_us, slow_entries] =
        [port.into(), slow_log.0.as_micros(), slow_log.1 as u128].map(|it| it.to_string());
    let Quotas { memory_bytes, policy, .. } = Quotas::of(tx);
    let (memory_bytes, value_bytes_max) = (memory_bytes.to_string(), tx.value_bytes_max().to_string());
    let databases = tx.databases().layout().count().to_string();
    let connections_max = tx.context.host.connections_max(&tx.context.caller.entity).to_string();
    let mut settings = vec![
        ("save", ""),
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        ("cluster-enabled", if cluster::is_shown(&tx.context.caller.entity) { "yes" } else { "no" }),
        ("port", &port),
        ("timeout", "0"),
        ("slowlog-log-slower-than", &slow_us),
        ("slowlog-max-len", &slow_entries),
        ("databases", &databases),
        ("maxclients", &connections_max),
        ("maxmemory", &memory_bytes),
        ("maxmemory-policy", policy),
        ("proto-max-bulk-len", &value_bytes_max),
        (NOTIFICATIONS, notifications::SETTING),
    ];
    settings.retain(|(name, _)| {
        patterns.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    });
    reply.map(settings.len());
    for (name, value) in settings {
        reply.bytes(name.as_bytes());
        reply.bytes(value.as_bytes());
    }
    Ok(())
}

/// The caller's quotas, and the selected database's eviction policy under the name that Redis uses. The root key has no quotas and reports
/// 0, which Redis clients read as unlimited.
struct Quotas {
    /// The store that stands for Redis's memory: the Cache, unless it has none of the tenant's databases.
    memory: Store,
    memory_bytes: u64,
    disk_bytes: u64,
    policy: &'static str,
}

impl Quotas {
    fn of(tx: &Transaction<'_>) -> Self {
        let (entity, host) = (&tx.context.caller.entity, tx.context.host);
        // To Redis's tools, 0 means no limit.
        let quota = |bytes: u64| if entity.scope == ScopeId::ROOT { 0 } else { bytes.max(1) };
        let uses_cache = entity.databases.layout().iter().any(|database| database.store() == Store::Cache);
        let (memory, limit) =
            if uses_cache { (Store::Cache, Limit::BytesInMemory) } else { (Store::Values, Limit::BytesOnDisk) };
        Self {
            memory,
            memory_bytes: quota(entity.limits[limit].min(if uses_cache { host.cache_bytes_max() } else { u64::MAX })),
            disk_bytes: quota(entity.limits[Limit::BytesOnDisk]),
            policy: if tx.database.store() == Store::Cache && entity.limits.evicts() {
                "allkeys-lru"
            } else {
                "noeviction"
            },
        }
    }
}
