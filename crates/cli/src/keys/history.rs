//! `insic keys history`: what can be restored of a tenant, and the moments that one may want to go back before.

use clap::Args;
use insidb_client::{
    Admin, ApiKey,
    history::{HistoryEvent, HistoryEventKind, Minute, TenantHistory, WhichHistory},
};

use super::Which;
use crate::failure::{Exit, Failure};
use crate::session::Session;

/// Without --since, only the newest minutes are printed.
const MINUTES_SHOWN: usize = 15;
const BAR_WIDTH: u64 = 30;

#[derive(Args)]
pub(crate) struct Command {
    #[command(flatten)]
    which: Which,
    /// List all minutes with writes from this time on, such as "2026-03-01 14:00" or "3h ago" [default: the last 15 of the last day]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<String>,
}

/// Checks a moment, and leaves its meaning to the cluster.
pub(super) fn moment(text: &str) -> Result<String, String> {
    text::moment::parse(text).map(|_| text.to_owned()).map_err(|forms| format!("it must be {forms}"))
}

/// The id or name of a tenant. A deleted one has no secret.
pub(super) async fn id_or_name(which: Which, admin: &Admin, session: &mut Session) -> Result<String, Failure> {
    match which.resolve(&mut session.stdin)? {
        ApiKey::Uuid(id_or_name) => Ok(id_or_name),
        secret @ ApiKey::Text(_) => Ok(admin.entity(secret).await?.key_uuid),
    }
}

/// An RFC 3339 time in UTC, as `--at` takes it and people read it.
pub(crate) fn show(time: &str) -> String {
    time.trim_end_matches('Z').replace('T', " ")
}

/// A number of keys, with its noun.
pub(super) fn keys(count: u64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

pub(super) async fn run(command: Command, admin: &Admin, session: &mut Session) -> Result<Exit, Failure> {
    let mut which = WhichHistory::default();
    (which.key_uuid, which.since) = (id_or_name(command.which, admin, session).await?, command.since);
    let (history, out) = (admin.history(&which).await?, &mut session.out);
    if out.json {
        out.json(&history)?;
        return Ok(Exit::Done);
    }
    let TenantHistory { windows, minutes, events, events_omitted, deleted_after, .. } = history;
    if windows.is_empty() {
        out.line("nothing can be restored yet: the destination has no backup of the history")?;
    }
    for window in &windows {
        let (from, to) = (show(&window.from.time), show(&window.to.time));
        out.line(&format!("restorable from {from} to {to} UTC (position {})", window.to.position))?;
    }
    if let Some(last) = deleted_after {
        out.line(&format!("deleted after position {0}; to get it back: --at {0} --as NAME", last.position))?;
    }
    let shown = &minutes[if which.since.is_some() { 0 } else { minutes.len().saturating_sub(MINUTES_SHOWN) }..];
    if let Some(most) = shown.iter().map(|minute| minute.writes).max() {
        out.line("")?;
        out.table(["MINUTE", "WRITES", "DELETES", ""], shown.iter().map(|minute| minute_row(minute, most)).collect())?;
    }
    if !events.is_empty() {
        out.line("")?;
        out.table(["TIME", "EVENT", "TO UNDO IT"], events.iter().flat_map(event_rows).collect())?;
    }
    if events_omitted > 0 {
        out.remark(&format!("{events_omitted} further events are not listed, in hours that have very many"))?;
    }
    Ok(Exit::Done)
}

fn minute_row(Minute { time, writes, deletes, .. }: &Minute, most: u64) -> [String; 4] {
    let bar = "#".repeat((writes * BAR_WIDTH).div_ceil(most.max(1)) as usize);
    [show(time.strip_suffix(":00.000Z").unwrap_or(time)), writes.to_string(), deletes.to_string(), bar]
}

/// A flush has a row for each database, because the absent keys of other databases were deleted on purpose.
fn event_rows(event: &HistoryEvent) -> Vec<[String; 3]> {
    let (time, at) = (show(&event.time), event.position_before);
    let what = match event.kind {
        HistoryEventKind::Flush => {
            let row = |number| {
                [
                    time.clone(),
                    format!("flush of database {number}"),
                    format!("--only-missing --database {number} --at {at}"),
                ]
            };
            return event.databases.iter().flatten().map(row).collect();
        }
        HistoryEventKind::Delete => format!("{} deleted", keys(event.keys.unwrap_or(0))),
        HistoryEventKind::Restore => "restore".to_owned(),
        HistoryEventKind::Arrival => return vec![[time, "moved here".to_owned(), String::new()]],
        _ => "other".to_owned(),
    };
    vec![[time, what, format!("--at {at}")]]
}
