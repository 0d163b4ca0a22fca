//! What clients and tools ask of a server.

use super::{Args, Call, is};
use crate::redis::{REDIS_VERSION, glob, views::Stop};

/// What `CONFIG GET` tells. Tools ask whether data outlives a restart, and whether it may be evicted.
const SETTINGS: [(&str, &str); 3] = [("save", ""), ("appendonly", "yes"), ("maxmemory", "0")];

pub(super) fn config_get(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Stop> {
    let is_wanted =
        |name: &str| args[2..].iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()));
    let settings: Vec<_> = SETTINGS.into_iter().filter(|(name, _)| is_wanted(name)).collect();
    let mut reply = call.reply();
    reply.map(settings.len());
    for (name, value) in settings {
        reply.bytes(name.as_bytes());
        reply.bytes(value.as_bytes());
    }
    Ok(())
}

/// Seconds and microseconds.
pub(super) fn time(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Stop> {
    let now_ms = call.redis.app.env.unix_ms();
    let mut reply = call.reply();
    reply.array(2);
    reply.bytes((now_ms / 1_000).to_string().as_bytes());
    reply.bytes((now_ms % 1_000 * 1_000).to_string().as_bytes());
    Ok(())
}

pub(super) fn info(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Stop> {
    let is_wanted = |name: &str| {
        let everything = ["all", "everything", "default"];
        args.len() == 1 || args[1..].iter().any(|arg| is(arg, name) || everything.iter().any(|all| is(arg, all)))
    };
    let mut text = String::new();
    for (name, lines) in sections(call)? {
        if is_wanted(name) {
            let gap = if text.is_empty() { "" } else { "\r\n" };
            text += &format!("{gap}# {name}\r\n{lines}");
        }
    }
    call.reply().verbatim(&text);
    Ok(())
}

fn sections(call: &Call<'_>) -> Result<[(&'static str, String); 6], Stop> {
    // Clients ask when they connect, so this waits for no leader.
    let (service, scope) = (&call.redis.app.service, call.transaction.scope());
    let values = service.values().local().usage(scope)?.keys;
    let cache = service.cache().map_or(Ok(0), |cache| cache.group.local().usage(scope).map(|usage| usage.keys))?;
    let may_count = call.transaction.rights().may_read(b"");
    let mut keyspaces = String::new();
    for (number, keys) in [values, cache].into_iter().enumerate().filter(|(_, keys)| *keys > 0 && may_count) {
        keyspaces += &format!("db{number}:keys={keys},expires=0,avg_ttl=0\r\n");
    }
    let uptime_s = call.redis.app.env.monotonic().as_secs();
    let version = env!("CARGO_PKG_VERSION");
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\ninsidb_version:{version}\r\nuptime_in_seconds:{uptime_s}\r\n"
    );
    Ok([
        ("Server", server),
        ("Memory", "maxmemory:0\r\nmaxmemory_policy:noeviction\r\n".to_owned()),
        ("Persistence", "loading:0\r\naof_enabled:1\r\n".to_owned()),
        ("Replication", "role:master\r\nconnected_slaves:0\r\n".to_owned()),
        ("Cluster", "cluster_enabled:0\r\n".to_owned()),
        ("Keyspace", keyspaces),
    ])
}
