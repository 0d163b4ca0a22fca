//! `insic keys undo`: takes back a tenant's last flush, by restoring the absent keys of the databases that it has emptied.

use std::time::Duration;

use clap::Args;
use insidb_client::{
    Admin,
    history::{BeginRestore, FlushStanding, LastFlush, WhichHistory},
};
use tokio::time::{Instant, sleep};

use super::{
    Which,
    history::{id_or_name, keys, show},
    restoring::{await_success, print_keys},
};
use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the flush may take to reach the archive.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(60);
const OTHER_MOMENTS: &str =
    "nothing was changed. `insic keys history` lists the moments that `insic keys restore` can go back to";

#[derive(Args)]
pub(crate) struct Command {
    #[command(flatten)]
    which: Which,
    /// Only show the keys that would come back
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(command: Command, admin: &Admin, session: &mut Session) -> Result<Exit, Failure> {
    let tenant = id_or_name(command.which, admin, session).await?;
    let (flush, out) = (last_flush(admin, &tenant).await?, &mut session.out);
    let event =
        flush.event.ok_or_else(|| nothing("the last flush has emptied only the Cache, which has no history"))?;
    let numbers = event.databases.unwrap_or_default();
    let (selections, what) = match &numbers[..] {
        [number] => (vec![Some(*number)], format!("database {number}")),
        _ if flush.is_whole => (vec![None], "all databases".to_owned()),
        _ => (
            numbers.iter().copied().map(Some).collect(),
            format!("the databases {}", Vec::from_iter(numbers.iter().map(u8::to_string)).join(", ")),
        ),
    };
    let flush = format!("the flush of {what} at {} UTC", show(&event.time));
    let request = |database, is_dry: bool| {
        let mut request = BeginRestore::default();
        (request.key_uuid, request.at, request.database) =
            (tenant.clone(), event.position_before.to_string(), database);
        (request.only_missing, request.dry_run) = (Some(true), is_dry.then_some(true));
        request
    };

    out.remark(&format!("planning to undo {flush}"))?;
    let mut plans = Vec::new();
    // The cluster remembers only the last restore, which is that of the last database.
    for database in selections.iter().rev() {
        let plan = await_success(admin, admin.begin_restore(&request(*database, true)).await?, out).await?;
        if plan.is_resumed == Some(true) && plan.difference.as_ref().is_none_or(|it| it.returning.count == 0) {
            return Err(nothing(&format!("{flush} is undone already")));
        }
        plans.insert(0, plan);
    }
    let planned = plans.iter().filter_map(|plan| plan.difference.as_ref());
    let count: u64 = planned.clone().map(|it| it.returning.count).sum();
    if count == 0 {
        return Err(nothing(&format!("{flush} has deleted no key that is absent now")));
    } else if !out.json {
        planned
            .flat_map(|it| [(&it.returning, "would come back"), (&it.changing, "would keep what was written since")])
            .filter(|(keys, _)| keys.count > 0)
            .try_for_each(|(keys, predicate)| print_keys(keys, predicate, out))?;
    }
    if command.dry_run {
        return Ok(if out.json { out.json(&plans) } else { Ok(()) }.map(|()| Exit::Done)?);
    } else if !command.confirmation.ask(&format!("Bring back {}?", keys(count)), out)? {
        return Ok(Exit::Negative);
    }

    let mut restores = Vec::new();
    for database in selections {
        restores.push(await_success(admin, admin.begin_restore(&request(database, false)).await?, out).await?);
    }
    let differences = restores.iter().filter_map(|restore| restore.difference.as_ref());
    let (returned, stayed) =
        differences.fold((0, 0), |sums, it| (sums.0 + it.returning.count, sums.1 + it.changing.count));
    out.json_or_line(&restores, &format!("{} came back", keys(returned)))?;
    if stayed > 0 {
        out.remark(&format!("written since the flush, and left as they are: {}", keys(stayed)))?;
    }
    Ok(Exit::Done)
}

/// Waits until the tenant's last flush is archived.
async fn last_flush(admin: &Admin, tenant: &str) -> Result<LastFlush, Failure> {
    let (mut which, began) = (WhichHistory::default(), Instant::now());
    (which.key_uuid, which.since) = (tenant.to_owned(), Some("now".to_owned()));
    loop {
        match admin.history(&which).await?.last_flush {
            None => {
                let hint = "nothing was changed. If there was a flush, it cannot be undone. `insic keys history` shows how far back \
                    the history reaches, and `insic doctor` whether it lacks disk space";
                return Err(Failure::new("the history has no last flush of this tenant", hint, Exit::Negative));
            }
            Some(flush) if flush.standing != FlushStanding::Pending => return Ok(flush),
            Some(_) if began.elapsed() > ARCHIVE_WAIT_MAX => {
                let hint = "nothing was changed. `insic doctor` says what is wrong with the history";
                return Err(Failure::new("the last flush is not archived yet", hint, Exit::Refused));
            }
            Some(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

fn nothing(reason: &str) -> Failure {
    Failure::new(reason, OTHER_MOMENTS, Exit::Negative)
}
