//! `insic top`: the busiest tenants, with their refusals, latency and costs.

use std::{cmp::Reverse, io, time::Duration};

use clap::{Args, ValueEnum, value_parser};
use indicatif::HumanBytes;
use insidb_client::stats::{Counts, Coverage, MINUTES_MAX, Stats, TENANTS_MAX, TenantStats};

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Moves the cursor to the top, and clears the screen.
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";

#[derive(Args)]
pub(crate) struct Command {
    /// How many minutes to cover, the running one included: 1 to 60
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u32).range(1..=MINUTES_MAX.into()))]
    minutes: u32,
    /// How many tenants to show
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u16).range(1..=TENANTS_MAX as i64))]
    limit: u16,
    /// What the tenants are sorted by
    #[arg(long, value_name = "FIGURE", default_value = "requests")]
    by: Figure,
    /// Show only the API key in use. This needs no operator's key and no --admin-url
    #[arg(long, conflicts_with = "limit")]
    pub(crate) own: bool,
    /// Print once, even on a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Figure {
    Requests,
    Cpu,
    Held,
    Conns,
}

impl Figure {
    fn of(self, tenant: &TenantStats) -> u64 {
        match self {
            Self::Requests => tenant.total.requests,
            Self::Cpu => tenant.total.processor_us,
            Self::Held => tenant.memory_bytes,
            Self::Conns => tenant.connections,
        }
    }
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let (client, out) = (session.settings.client(&mut session.stdin)?, &mut session.out);
    let refreshes = out.is_terminal && !command.once && !out.json;
    loop {
        let stats = if command.own {
            let own = client.stats(command.minutes).await?;
            Stats::new(vec![own.tenant], own.coverage)
        } else {
            // The nodes select tenants by their requests.
            let limit = if command.by == Figure::Requests { command.limit.into() } else { TENANTS_MAX };
            let mut stats = client.admin().stats(command.minutes, limit).await?;
            stats.tenants.sort_by_key(|tenant| Reverse(command.by.of(tenant)));
            stats.tenants.truncate(command.limit.into());
            stats
        };
        if refreshes {
            out.bytes(CLEAR_SCREEN)?;
        }
        print(&stats, out)?;
        if !refreshes {
            return Ok(Exit::Done);
        }
        out.flush()?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn print(stats: &Stats, out: &mut Output) -> io::Result<()> {
    if out.json {
        return out.json(stats);
    }
    let Coverage { seconds, nodes, nodes_answered, .. } = stats.coverage;
    let header = [
        "NAME", "REQUESTS", "PER S", "IN", "OUT", "HITS", "EVICTED", "P50", "P99", "CPU", "WAITED", "HELD", "CONNS",
        "REFUSED",
    ];
    out.table(header, stats.tenants.iter().map(|tenant| row(tenant, seconds)).collect())?;
    for TenantStats { key_name, total, .. } in &stats.tenants {
        let long = total.waits_us.iter().flatten().filter(|(_, us)| **us >= 50_000);
        if let Some(waits) = text::duration::list(long, |us| format!("{:.1} s", us as f64 / 1e6)) {
            out.remark(&format!("{key_name:?} has waited: {waits}"))?;
        }
    }
    let time = text::duration::show(Duration::from_secs(seconds));
    out.remark(&format!("the last {time}, counted by {nodes_answered} of {nodes} nodes"))
}

/// Longer names are cut, so that one of them does not make every row wrap.
const NAME_CHARS_MAX: usize = 32;

fn row(tenant: &TenantStats, seconds: u64) -> [String; 14] {
    let Counts { requests, bytes_in, bytes_out, hits, misses, evictions, refusals, .. } = &tenant.total;
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let latency = |us: Option<u64>| or_dash(us.map(|us| format!("{:.1} ms", us as f64 / 1e3)));
    let mut refusals: Vec<_> = refusals.iter().collect();
    refusals.sort_by_key(|(_, count)| Reverse(**count));
    let refusals = refusals.into_iter().map(|(reason, count)| format!("{count} {reason}"));
    let name = match tenant.key_name.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &tenant.key_name[..end]),
        None => tenant.key_name.clone(),
    };
    [
        name,
        requests.to_string(),
        format!("{:.1}", *requests as f64 / seconds.max(1) as f64),
        HumanBytes(*bytes_in).to_string(),
        HumanBytes(*bytes_out).to_string(),
        or_dash((100 * hits).checked_div(hits + misses).map(|percent| format!("{percent} %"))),
        evictions.to_string(),
        latency(tenant.total.latency_p50_us),
        latency(tenant.total.latency_p99_us),
        format!("{:.1} s", tenant.total.processor_us as f64 / 1e6),
        format!("{:.1} s", tenant.total.waiting_us as f64 / 1e6),
        HumanBytes(tenant.memory_bytes).to_string(),
        tenant.connections.to_string(),
        or_dash(refusals.reduce(|all, next| format!("{all}, {next}"))),
    ]
}
