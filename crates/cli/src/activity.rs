//! `insic activity`: a tenant's slow log, commands, busiest keys, refusals and connections.

use std::{cmp::Reverse, net::IpAddr, time::Duration};

use clap::{ArgGroup, Args, Subcommand, value_parser};
use insidb_client::activity::{Connection, ITEMS_MAX};

use self::tables::Tables;
use crate::failure::{Exit, Failure};
use crate::keys;
use crate::session::Session;

mod tables;

/// The overview shows the slowest of this many slow requests.
const OVERVIEW_ITEMS: usize = 500;

#[derive(Args)]
pub(crate) struct Command {
    #[command(subcommand)]
    topic: Option<Topic>,
    /// Show this tenant; needs the root key or an operator's key, and --admin-url
    #[arg(long, global = true, value_name = "UUID|NAME")]
    tenant: Option<String>,
    /// Show all tenants; needs the same
    #[arg(long, global = true, conflicts_with = "tenant")]
    all: bool,
    /// The most rows of each list, by default 5 without a subcommand and 50 with one; or the most connections to close
    #[arg(long, global = true, value_name = "N", value_parser = value_parser!(u16).range(1..=ITEMS_MAX as i64))]
    limit: Option<u16>,
}

#[derive(Subcommand)]
enum Topic {
    /// Show the slow log, and where each request's time went
    Slow,
    /// Show the calls and time of each command, and the errors
    Commands,
    /// Show the busiest keys of this minute and the one before
    Keys,
    /// Show the last refused requests, with their causes
    Refusals,
    /// Show the open connections, and what each waits for
    Connections(Filter),
    /// Close the connections that meet all given conditions. The exit code is 1 if there is none
    #[command(group(ArgGroup::new("condition").args(["id", "name", "host", "idle"]).required(true).multiple(true)))]
    Kill(Filter),
}

#[derive(Args)]
struct Filter {
    /// Only the connections with these ids
    #[arg(long, value_delimiter = ',')]
    id: Vec<u64>,
    /// Only those with this name
    #[arg(long)]
    name: Option<String>,
    /// Only those from this IP address
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
    /// Only those that have waited so long for a request or for EXEC, such as 5m. This spares subscribers and blocked workers
    #[arg(long, value_name = "TIME", value_parser = text::duration::parse)]
    idle: Option<Duration>,
}

impl Command {
    pub(crate) fn is_operator(&self) -> bool {
        self.all || self.tenant.is_some()
    }
}

impl Filter {
    fn selects(&self, Connection { id, sender, idle_s, waits_for, .. }: &Connection) -> bool {
        (self.id.is_empty() || self.id.contains(id))
            && self.name.as_ref().is_none_or(|name| *name == sender.name)
            && self.host.is_none_or(|host| sender.host().parse().is_ok_and(|own: IpAddr| own.to_canonical() == host))
            && self.idle.is_none_or(|idle| *idle_s >= idle.as_secs() && matches!(&**waits_for, "request" | "exec"))
    }
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let (client, out) = (session.settings.client(&mut session.stdin)?, &mut session.out);
    let admin = command.is_operator().then(|| client.admin());
    let rows = command.limit.map_or(if command.topic.is_some() { 50 } else { 5 }, usize::from);
    let filter = if let Some(Topic::Connections(it) | Topic::Kill(it)) = &command.topic { Some(it) } else { None };
    let is_overview = command.topic.is_none() && !out.json;
    let limit = if filter.is_some() {
        ITEMS_MAX
    } else if is_overview {
        rows.max(OVERVIEW_ITEMS)
    } else {
        rows
    };
    let mut activity = match (&admin, command.tenant) {
        (Some(admin), Some(tenant)) => {
            let tenant = admin.entity(keys::named(tenant, &mut session.stdin)?).await?;
            admin.activity(Some(&tenant.key_uuid), limit).await?
        }
        (Some(admin), None) => admin.activity(None, limit).await?,
        (None, _) => client.activity(limit).await.map_err(advise_operator)?,
    };
    if activity.nodes_answered < activity.nodes {
        out.warn(&format!("only {} of {} nodes have answered", activity.nodes_answered, activity.nodes))?;
    }
    if let Some(filter) = filter {
        if activity.connection_count > ITEMS_MAX as u64 {
            out.warn(&format!(
                "only the oldest {ITEMS_MAX} of {} connections are examined",
                activity.connection_count
            ))?;
        }
        // This request's own connection is left out.
        activity.connections.retain(|it| {
            filter.selects(it) && !(it.protocol == "http" && it.command == "GET /activity" && it.waits_for == "reply")
        });
    }
    if let Some(Topic::Kill(_)) = command.topic {
        let oldest = activity.connections.iter().take(command.limit.map_or(ITEMS_MAX, usize::from));
        let ids = Vec::from_iter(oldest.map(|connection| connection.id));
        let done = match admin {
            Some(admin) => admin.kill_connections(&ids).await?,
            None => client.kill_connections(&ids).await?,
        };
        out.json_or_line(&done, &format!("connections closed: {}", done.killed))?;
        return Ok(match done.killed {
            0 if activity.nodes_answered.min(done.nodes_answered) < done.nodes => Exit::Unknown,
            0 => Exit::Negative,
            _ => Exit::Done,
        });
    }
    if out.json {
        return Ok(out.json(&activity).map(|()| Exit::Done)?);
    }
    let mut tables = Tables { out, rows, names_tenants: command.all };
    match command.topic {
        None => {
            activity.slow.sort_by_key(|slow| Reverse(slow.total_us));
            tables.overview(&activity)?;
        }
        Some(Topic::Slow) => tables.slow(&activity)?,
        Some(Topic::Commands) => tables.commands(&activity)?,
        Some(Topic::Keys) => tables.keys(&activity)?,
        Some(Topic::Refusals) => tables.refusals(&activity)?,
        Some(Topic::Connections(_) | Topic::Kill(_)) => tables.connections(&activity)?,
    }
    Ok(Exit::Done)
}

fn advise_operator(error: insidb_client::Error) -> Failure {
    if error.code() != Some(insidb_client::Code::Forbidden) {
        return error.into();
    }
    Failure::new(error, "with an operator's key, pass --tenant NAME or --all", Exit::Refused)
}
