//! `insic keys restore`: takes a tenant back to an earlier moment. The cluster does the work, and this command waits for it.

use std::time::Duration;

use clap::Args;
use insidb_client::{
    Admin, ApiKey, Error,
    history::{
        BeginRestore, Difference, DifferingKeys, Restore, RestoreKind, RestoreStage, RestoredPast, WhichHistory,
    },
};
use tokio::time::{Instant, sleep};

use super::{
    Once, Which,
    history::{id_or_name, keys, moment, show},
};
use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::progress::Progress;
use crate::session::Session;
use crate::size;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the cluster may fail to answer before the command stops waiting.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct Command {
    #[command(flatten)]
    which: Which,
    /// The moment: "2026-03-01 14:02:59" (UTC, unless it ends in an offset), "10m ago", or a position from `insic keys history`
    #[arg(long, value_name = "TIME|POSITION", value_parser = moment, required_unless_present_any = ["cancel", "wait"])]
    at: Option<String>,
    /// Put the past into a new tenant with this name and a secret of its own, and leave this one as it is
    #[arg(long = "as", value_name = "NAME", allow_hyphen_values = true)]
    new_name: Option<String>,
    /// Bring back only the keys that are absent now, also those that were deleted on purpose. Other keys and the Cache stay as they are. --database chooses one database
    #[arg(long, conflicts_with_all = ["new_name", "cancel", "wait"])]
    only_missing: bool,
    /// With --only-missing: only the keys that begin with this text
    #[arg(long, value_name = "TEXT", requires = "only_missing", allow_hyphen_values = true)]
    prefix: Option<String>,
    /// With --only-missing: begin anew although the same restore has run, and bring back the keys that were deleted again since
    #[arg(long, requires = "only_missing")]
    again: bool,
    /// Only show how many keys would come back, change and go, and the first of each
    #[arg(long, conflicts_with = "new_name")]
    dry_run: bool,
    /// Cancel the tenant's restores that are under way
    #[arg(long, conflicts_with_all = ["at", "new_name", "dry_run"])]
    cancel: bool,
    /// Wait for the tenant's newest restore, and print its result
    #[arg(long, conflicts_with_all = ["at", "new_name", "dry_run", "cancel"])]
    wait: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    once: Once,
}

impl Command {
    pub(crate) fn is_of_missing(&self) -> bool {
        self.only_missing
    }
}

pub(super) async fn run(command: Command, admin: Admin, session: &mut Session) -> Result<Exit, Failure> {
    let mut request = BeginRestore::default();
    request.key_uuid = id_or_name(command.which, &admin, session).await?;
    (request.only_missing, request.again) = (command.only_missing.then_some(true), command.again.then_some(true));
    (request.database, request.prefix) = (session.settings.database, command.prefix);
    let out = &mut session.out;
    let Some(at) = command.at else {
        let mut restores = restores_of(&admin, request.key_uuid).await?.into_iter();
        return match command.cancel {
            true => cancel(&admin, restores.filter(|restore| !restore.stage.has_ended()).collect(), out).await,
            false => finish(&admin, restores.next().ok_or_else(|| none("has had no restore"))?, out).await,
        };
    };
    let question = match command.only_missing {
        true => format!(
            "Bring back the absent keys of {} as of {at}, also those that were deleted on purpose?",
            request.key_uuid
        ),
        false => format!("Replace all data of {} by its state at {at}, and empty its Cache?", request.key_uuid),
    };
    if command.new_name.is_none() && !command.dry_run && !command.confirmation.ask(&question, out)? {
        return Ok(Exit::Negative);
    }
    if let Some(name) = &command.new_name
        && admin.entity(ApiKey::Uuid(name.clone())).await.is_ok()
    {
        out.warn(&format!("a tenant is called {name} already, so both must be named by their UUIDs"))?;
    }
    (request.at, request.r#as, request.dry_run) = (at, command.new_name, command.dry_run.then_some(true));
    let begun = command.once.apply(admin.clone()).begin_restore(&request).await?;
    if let Some(secret) = begun.new_key.as_ref().filter(|_| !out.json) {
        // It is printed now, so that it is not lost if this command is interrupted.
        out.line(secret)?;
        out.remark("that is the new tenant's secret, which is shown only this once. It takes writes when the restore has ended")?;
    }
    finish(&admin, begun, out).await
}

async fn restores_of(admin: &Admin, id_or_name: String) -> Result<Vec<Restore>, Failure> {
    let mut which = WhichHistory::default();
    (which.key_uuid, which.since) = (id_or_name, Some("now".to_owned()));
    let (id, mut restores) = (admin.history(&which).await?.key_uuid, admin.restores().await?);
    restores.retain(|restore| restore.key_uuid == id || restore.new_key_uuid.as_ref() == Some(&id));
    Ok(restores)
}

fn none(problem: &str) -> Failure {
    Failure::new(
        format!("the tenant {problem}"),
        "`insic keys history` lists the restores that it has had",
        Exit::Negative,
    )
}

async fn cancel(admin: &Admin, restores: Vec<Restore>, out: &mut Output) -> Result<Exit, Failure> {
    if restores.is_empty() {
        return Err(none("has no restore under way"));
    }
    for restore in restores {
        let cancelled = admin.cancel_restore(restore.id).await?;
        out.json_or_line(
            &cancelled,
            &format!(
                "restore {} is cancelled, and {}",
                restore.id,
                if cancelled.kind == RestoreKind::OnlyMissing {
                    left(&cancelled)
                } else {
                    "has changed nothing".to_owned()
                }
            ),
        )?;
    }
    Ok(Exit::Done)
}

async fn finish(admin: &Admin, begun: Restore, out: &mut Output) -> Result<Exit, Failure> {
    let mut restore = await_success(admin, begun.clone(), out).await?;
    restore.new_key = begun.new_key;
    match &restore.past {
        Some(past) if !out.json => print(&restore, past, out)?,
        _ => out.json(&restore)?,
    }
    Ok(Exit::Done)
}

/// Waits for a restore to end, and fails unless it has succeeded.
pub(super) async fn await_success(admin: &Admin, begun: Restore, out: &Output) -> Result<Restore, Failure> {
    let restore = wait(admin, begun, out.json).await?;
    let unchanged = left(&restore);
    match (&restore.past, restore.stage) {
        (Some(_), RestoreStage::Done) => Ok(restore),
        (_, RestoreStage::Cancelled) => Err(Failure::new("the restore was cancelled", unchanged, Exit::Negative)),
        _ => {
            let reason = restore.failure.unwrap_or_default();
            Err(Failure::new(format!("the restore has failed: {reason}"), unchanged, Exit::Refused))
        }
    }
}

/// What is left of a restore that has ended early.
fn left(restore: &Restore) -> String {
    match (restore.kind, restore.difference.as_ref().map(|it| it.returning.count)) {
        (RestoreKind::Copy, _) => "nothing was changed, and the new tenant is deleted".to_owned(),
        (RestoreKind::OnlyMissing, Some(count @ 1..)) => {
            let at = restore.past.as_ref().map(|past| format!(" with --at {}", past.at.position)).unwrap_or_default();
            format!("{} came back. The same restore{at} goes on from there", keys(count))
        }
        _ => "nothing was changed".to_owned(),
    }
}

async fn wait(admin: &Admin, mut restore: Restore, is_quiet: bool) -> Result<Restore, Failure> {
    let (progress, mut heard_at, tenant) = (Progress::new(is_quiet), Instant::now(), restore.key_uuid.clone());
    let lost = |why: String| {
        Failure::new(
            why,
            format!("the cluster goes on without this command: insic keys restore {tenant} --wait"),
            Exit::Unknown,
        )
    };
    while !restore.stage.has_ended() {
        let doing = match (restore.stage, restore.kind) {
            (RestoreStage::Waiting, _) => "waiting for earlier restores",
            (RestoreStage::Reading, _) => "reading the archive",
            (RestoreStage::Copying, RestoreKind::DryRun | RestoreKind::OnlyMissingDryRun) => "comparing",
            (RestoreStage::Copying, _) => "copying",
            (RestoreStage::Switched, _) => "switched; archiving the state before",
            _ => "switching",
        };
        progress.show_share(Some((restore.percent.into(), 100)), doing.to_owned());
        sleep(POLL_INTERVAL).await;
        match admin.restores().await {
            Ok(all) => {
                let found = all.into_iter().find(|it| it.id == restore.id);
                (restore, heard_at) =
                    (found.ok_or_else(|| lost("a later restore has replaced this one".to_owned()))?, Instant::now());
            }
            Err(error) if is_outage(&error) && heard_at.elapsed() < SILENCE_MAX => {}
            Err(error) => return Err(lost(format!("cannot follow the restore: {error}"))),
        }
    }
    Ok(restore)
}

/// Whether a later request may succeed.
pub(crate) fn is_outage(error: &Error) -> bool {
    error.refusal().is_none_or(|refusal| refusal.status >= 500)
}

fn print(restore: &Restore, past: &RestoredPast, out: &mut Output) -> std::io::Result<()> {
    let state = format!("{}, {}", keys(past.keys), size::round(past.bytes));
    let moment = format!("{} UTC (position {})", show(&past.at.time), past.at.position);
    match (&restore.difference, &restore.new_key_uuid) {
        (Some(difference), _) if restore.kind != RestoreKind::DryRun => {
            out.line(&format!("as of {moment}"))?;
            return print_missing(restore, difference, out);
        }
        (Some(difference), _) => {
            out.line(&format!("as of {moment}: {state}"))?;
            print_difference(difference, out)?;
        }
        (None, Some(new)) => out.remark(&format!("the new tenant {new} has {state}, as of {moment}"))?,
        (None, None) => out.line(&format!("restored {state}, as of {moment}"))?,
    }
    if past.expired_keys > 0 {
        out.remark(&format!("left out because of their deadlines: {}", keys(past.expired_keys)))?;
    }
    let undo = |position| out.line(&format!("to undo it: insic keys restore {} --at {position}", restore.key_uuid));
    restore.undo_position.map_or(Ok(()), undo)
}

fn print_missing(restore: &Restore, difference: &Difference, out: &mut Output) -> std::io::Result<()> {
    let is_dry = restore.kind == RestoreKind::OnlyMissingDryRun;
    let predicate = if is_dry { "would come back" } else { "came back" };
    if restore.is_resumed == Some(true) {
        out.warn(
            "this restore has run before, and brings no key back twice, even after another flush. --again begins anew",
        )?;
    }
    print_keys(&difference.returning, predicate, out)?;
    let differing = &difference.changing;
    print_keys(
        differing,
        if differing.count == 1 { "exists, differs, and stays" } else { "exist, differ, and stay" },
        out,
    )?;
    if differing.count > differing.first.len() as u64 {
        out.remark("to see the others, narrow a dry run with --database or --prefix, and add --again")?;
    }
    out.remark("keys that were deleted on purpose since that moment return too. The Cache stays as it is")
}

pub(super) fn print_keys(differing: &DifferingKeys, predicate: &str, out: &mut Output) -> std::io::Result<()> {
    out.line(&format!("{} {predicate}", keys(differing.count)))?;
    differing.first.iter().try_for_each(|key| {
        let database = if key.database == 0 { String::new() } else { format!("  (database {})", key.database) };
        out.line(&format!("  {}{database}", key.key))
    })
}

fn print_difference(
    Difference { returning, changing, going, obstacle, .. }: &Difference,
    out: &mut Output,
) -> std::io::Result<()> {
    for (differing, verb) in [(returning, "come back"), (changing, "change"), (going, "go")] {
        print_keys(differing, &format!("would {verb}"), out)?;
    }
    obstacle.as_ref().map_or(Ok(()), |obstacle| out.warn(&format!("a restore in place would be refused: {obstacle}")))
}
