//! `insic keys move`: carries one tenant from this cluster to another. `state::moves` explains the protocol.
//!
//! The command keeps no state. It asks both clusters where the move stands and goes on from there, so it may be killed
//! at any point. Once the move is finished, it leaves the tenant's settings at the target alone.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use insidb_client::{
    Admin, ApiKey, Error,
    account::Entity,
    moves::{Move, MoveState, MoveStatus, MoveStep},
};
use serde::Serialize;
use state::feature::BASE_LEVEL;
use tokio::time::{Instant, sleep};

use self::standing::Standing;
use super::{Which, relaying};
use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::profile::Profiles;
use crate::progress::Progress;
use crate::session::Session;
use crate::settings::builder;

mod finish;
mod standing;

const CLUSTER_CLIENTS: &str = "the tenant has cluster clients. A relay tells them the target's nodes, and they then connect to those directly: \
    they must reach each node's `resp_advertise`, and accept its certificate";

/// How long a step is repeated while a cluster does not answer.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often the copy begins again because it has fallen behind the source's history.
const COPIES_MAX: u32 = 3;

#[derive(Args)]
pub(crate) struct Command {
    #[command(flatten)]
    which: Which,
    /// The target cluster: a profile of `insic login` with its --url, its --admin-url and an admin's key
    #[arg(long, value_name = "PROFILE", required_unless_present = "force")]
    to: Option<String>,
    /// The URLs at which the tenant's clients reach the target, if they differ from the profile's
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    to_url: Vec<String>,
    #[command(flatten)]
    relay: relaying::Options,
    /// Only create the API key at the target, so that clients can be given the target's URLs before the move
    #[arg(long, conflicts_with = "abort")]
    prepare: bool,
    /// Give the move up: delete the target's copy, and serve the tenant here
    #[arg(long)]
    abort: bool,
    /// With --abort, instead of --to: do not ask the target. Only for a target that is lost for good
    #[arg(long, requires = "abort", conflicts_with = "to")]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The result as `--json` prints it.
#[derive(Serialize)]
struct Report<'a> {
    status: &'a str,
    key_uuid: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_ms: Option<u128>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    relay_urls: &'a [String],
}

pub(super) async fn run(command: Command, source: Admin, session: &mut Session) -> Result<Exit, Failure> {
    let (key, out) = (command.which.resolve(&mut session.stdin)?, &mut session.out);
    let mut here = source.step_move(key, Move::default()).await?;
    let Some(id) = here.key_uuid.clone() else {
        return Err(stopped("API key not found", "names and UUIDs are in `insic keys list`", Exit::Negative));
    };
    if here.state == Some(MoveState::Arriving) {
        let hint = "run the command against the cluster that the API key is leaving";
        return Err(Failure::usage("the API key is moving to this cluster", hint));
    }
    let source = Cluster { role: "source", admin: source, id };
    let Some(profile) = command.to else { return force(&source, here, &command.confirmation, out).await };
    let (admin, profile_urls, profile_ca) = connect(&profile, out.json)?;
    let there = admin.step_move(ApiKey::Uuid(source.id.clone()), Move::default()).await.map_err(|error| {
        let mut hint = format!("check the profile with `insic --profile {profile} cluster status`");
        if command.abort {
            hint += ". If that cluster is lost for good, pass --force instead of --to";
        }
        stopped(format!("the target: {error}"), &hint, Failure::from(error).exit())
    })?;
    // A lower level would drop parts of the tenant's record.
    let level = BASE_LEVEL;
    if !command.abort && here.feature_level.min(there.feature_level) < Some(level) {
        source.admin.require_level(level).await?;
        admin.require_level(level).await?;
    }
    let urls = public_urls(if command.to_url.is_empty() { profile_urls } else { command.to_url })?;
    let relay = command.relay.request(&there.cluster_id, profile_ca.as_deref())?;
    let target = Cluster { role: "target", admin, id: source.id.clone() };
    let standing = Standing::find(&target, &here, &there, command.abort).await?;
    let is_restored = standing == Standing::Restored;
    if is_restored && relay.is_none() && !here.relay_urls.is_empty() {
        let message =
            format!("the target was restored, but Redis clients are relayed to {}", here.relay_urls.join(","));
        return Err(stopped(
            message,
            "name the restored cluster's Redis ports with --to-redis-url. Nothing was changed",
            Exit::Usage,
        ));
    }
    let admits = here.state != Some(MoveState::Moved) || relay.is_some() || is_restored;
    if admits {
        standing::check_no_later_move(&here, &there)?;
    }
    if let Some(mut relay) = relay {
        let step = match (command.prepare, is_restored) {
            (true, _) => MoveStep::Probe,
            (_, true) => MoveStep::Follow,
            _ => MoveStep::Relay,
        };
        relay.move_id.clone_from(&here.move_id);
        let set = source.step(step, |request| *request = relay).await.map_err(|error| {
            let hint = "check --to-redis-url and --to-redis-ca. Nothing was changed";
            stopped(format!("the relay: {}", error.1), hint, Failure::from(error).exit())
        })?;
        here.relay_proof = set.relay_proof;
    }
    if is_restored && !command.prepare {
        out.warn("the target was restored from a backup. If the original still runs, both serve the API key")?;
    }
    if !command.abort && here.state.is_none() && source.account().await?.usage.max_limits.cluster == Some(true) {
        out.warn(CLUSTER_CLIENTS)?;
    }
    let mut mover = Mover { source, target, urls, frozen_at: None };
    let ended = match (command.abort, command.prepare, standing) {
        (true, ..) => mover.abort(here, there, standing, out).await,
        (_, true, _) => mover.prepare(here, &there, out).await,
        (.., Standing::Open) => mover.carry(here, there, out).await,
        (.., Standing::TakenOver | Standing::Restored) => mover.resume(here, admits, out).await,
    };
    ended.map_err(|failure| match failure {
        Failure::Unserved { message, hint: None, exit } => {
            let hint = "run the command again to go on, or with --abort to give up. \
                The tenant is not served while `insic keys list` calls it frozen";
            stopped(message, hint, exit)
        }
        failure => failure,
    })
}

/// The target's admin client, public URLs and CA. Flags and environment describe the source, so only the profile counts.
fn connect(name: &str, json: bool) -> Result<(Admin, Vec<String>, Option<PathBuf>), Failure> {
    let mut profile = Profiles::load()?.named(name)?;
    let Some(key) = profile.key.take().filter(|_| !profile.admin_url.is_empty()) else {
        let hint = format!("save both: insic login --profile {name} --url URL --admin-url URL");
        return Err(Failure::usage(format!("the profile `{name}` lacks an admin URL or a key"), hint));
    };
    Ok((builder(&profile, json)?.key(key).build()?.admin(), profile.url, profile.ca))
}

/// Checks the URLs that the source will name. It gets them only after the takeover, when a refusal would come too late.
fn public_urls(urls: Vec<String>) -> Result<Vec<String>, Failure> {
    let plain = |text: &String| {
        let url = url::Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
        Some(url.as_str().trim_end_matches('/').to_owned()).filter(|url| !url.contains([',', '@']))
    };
    let urls: Option<Vec<String>> = urls.iter().map(plain).collect();
    urls.filter(|urls| (1..=api::moves::URLS_BYTES_MAX).contains(&urls.iter().map(String::len).sum())).ok_or_else(
        || {
            let hint = "pass the URLs of its public listeners: --to-url http://host:8080";
            Failure::usage("the target's URLs are missing, are not HTTP URLs, or are too many", hint)
        },
    )
}

async fn force(source: &Cluster, here: MoveStatus, ask: &Confirmation, out: &mut Output) -> Result<Exit, Failure> {
    if let Some(id) = here.move_id {
        let taken = match here.state {
            Some(MoveState::Moved) => "has taken over",
            Some(MoveState::Frozen) => "may have taken over",
            _ => "has not taken over so far",
        };
        out.warn(&format!(
            "the target {taken}. Writes after a takeover are missing here, and if the target still runs, both clusters serve the API key"
        ))?;
        if !ask.ask("Serve it here?", out)? {
            return Ok(Exit::Negative);
        }
        source.step(MoveStep::Stay, |step| step.move_id = Some(id)).await?;
    }
    source.remove_relay(here.relay_proof).await?;
    source.report("aborted", "the API key is served here. Delete the target's copy if that cluster returns", out)
}

struct Mover {
    source: Cluster,
    target: Cluster,
    urls: Vec<String>,
    /// When this command froze the tenant, if it did.
    frozen_at: Option<Instant>,
}

/// How a copy has ended.
enum Copied {
    TakenOver,
    /// The source no longer has the changes that the copy needs.
    FellBehind,
    /// A cluster has refused a step, because someone else has ended the move, the copy differs, or the target lacks a feature.
    Refused(Failure),
}

impl Mover {
    async fn prepare(&self, here: MoveStatus, there: &MoveStatus, out: &mut Output) -> Result<Exit, Failure> {
        if here.state.is_some() {
            return Err(stopped("the move has begun already", "run the command without --prepare", Exit::Refused));
        }
        self.expect(here, there).await?;
        let text =
            format!("the target knows the API key. Add its URLs to the tenant's clients: {}", self.urls.join(","));
        self.source.report("prepared", &text, out)
    }

    async fn expect(&self, here: MoveStatus, there: &MoveStatus) -> Result<MoveStatus, Failure> {
        if there.key_uuid.is_some() && there.state != Some(MoveState::Arriving) {
            let hint = "if that is an old copy, delete it there with `insic keys delete`";
            return Err(stopped("the target has this API key already", hint, Exit::Refused));
        }
        if there.max_value_size < here.max_value_size {
            let message = format!(
                "the target's max_value_size is {}, below the source's {}",
                there.max_value_size, here.max_value_size
            );
            return Err(stopped(message, "raise it on the target's nodes", Exit::Refused));
        }
        let there = self.target.step(MoveStep::Expect, |step| step.identity = here.identity).await?;
        if here.has_password != Some(true) {
            return Ok(there);
        }
        // The bookmark has the target's salt, under which the target must know the password.
        let here = self.source.step(MoveStep::Status, |step| step.bookmark = there.bookmark).await?;
        Ok(self.target.step(MoveStep::Expect, |step| step.identity = here.identity).await?)
    }

    async fn carry(&mut self, mut here: MoveStatus, mut there: MoveStatus, out: &mut Output) -> Result<Exit, Failure> {
        for _ in 0..=COPIES_MAX {
            let id = match here.move_id.clone() {
                Some(id) => id,
                None => {
                    there = self.expect(here.clone(), &there).await?;
                    let id = there.move_id.clone().unwrap_or_default();
                    self.source.step(MoveStep::Leave, |step| step.move_id = Some(id.clone())).await?;
                    id
                }
            };
            if there.key_uuid.is_some() {
                self.admit_relay(&here).await?;
            }
            let copied = match there.bookmark.take().filter(|_| there.move_id.as_ref() == Some(&id)) {
                Some(bookmark) => self.copy(bookmark, &here, out.json).await?,
                None => Copied::FellBehind,
            };
            if matches!(copied, Copied::TakenOver) || !self.cancel(&id, MoveStep::Cancel).await? {
                let finished = self.finish(id, out).await?;
                return self.report_move(finished, out);
            }
            if let Copied::Refused(failure) = copied {
                return Err(stopped(
                    failure,
                    "the source serves the tenant. Run the command to begin anew",
                    Exit::Refused,
                ));
            }
            out.notice("the copy cannot go on from where it stands, and begins again")?;
            here = self.source.step(MoveStep::Status, |_| ()).await?;
            there = self.target.step(MoveStep::Status, |_| ()).await?;
        }
        let hint = "the source serves the tenant. Lower its rate limit for the move, and run the command again";
        Err(stopped("the tenant changes its data faster than it is copied", hint, Exit::Refused))
    }

    /// Goes on after the takeover.
    async fn resume(&self, here: MoveStatus, admits: bool, out: &mut Output) -> Result<Exit, Failure> {
        if admits {
            self.admit_relay(&here).await?;
        }
        let finished = self.finish(here.move_id.clone().unwrap_or_default(), out).await?;
        self.report_move(finished, out)
    }

    async fn admit_relay(&self, here: &MoveStatus) -> Result<(), StepError> {
        let Some(proof) = here.relay_proof.clone() else { return Ok(()) };
        self.target.step(MoveStep::Admit, |step| step.relay_proof = Some(proof)).await.map(drop)
    }

    /// Carries chunks until the copy is current, freezes the tenant, and carries the rest.
    async fn copy(&mut self, mut bookmark: String, here: &MoveStatus, is_quiet: bool) -> Result<Copied, Failure> {
        let progress = Progress::new(is_quiet);
        let mut read = if here.state == Some(MoveState::Frozen) { MoveStep::Freeze } else { MoveStep::Read };
        loop {
            let carried = async {
                let here = self.source.step(read, |step| step.bookmark = Some(bookmark)).await?;
                let Some(parcel) = here.parcel else { return Ok(None) };
                let there = self.target.step(MoveStep::Write, |step| step.parcel = Some(parcel)).await?;
                progress.show(there.keys, Some(here.keys), "keys copied");
                Ok::<_, StepError>(Some((here.is_current, there)))
            };
            let (is_current, there) = match carried.await {
                Ok(Some((_, there))) if there.has_taken_over => return Ok(Copied::TakenOver),
                Ok(Some(carried)) => carried,
                Ok(None) => return Ok(Copied::FellBehind),
                Err(refused) if refused.has_status(409) => return Ok(Copied::Refused(refused.into())),
                Err(error) => return Err(error.into()),
            };
            let Some(next) = there.bookmark else {
                return Ok(Copied::Refused(stopped("the move was cancelled at the target", "", Exit::Refused)));
            };
            bookmark = next;
            if is_current && read == MoveStep::Read {
                (read, self.frozen_at) = (MoveStep::Freeze, Some(Instant::now()));
            }
        }
    }

    /// Ends the move at the target, and only then lifts the freeze. Returns false if the target has taken over.
    async fn cancel(&self, id: &str, how: MoveStep) -> Result<bool, Failure> {
        let name = |step: &mut Move| step.move_id = Some(id.to_owned());
        if self.target.step(how, name).await?.has_taken_over {
            return Ok(false);
        }
        self.source.step(MoveStep::Stay, name).await?;
        Ok(true)
    }

    fn report_move(&self, MoveStatus { keys, relay_urls, .. }: MoveStatus, out: &mut Output) -> Result<Exit, Failure> {
        let (key_uuid, pause_ms) = (&self.source.id, self.frozen_at.map(|at| at.elapsed().as_millis()));
        if out.json {
            out.json(&Report { status: "moved", key_uuid, keys: Some(keys), pause_ms, relay_urls: &relay_urls })?;
            return Ok(Exit::Done);
        }
        let pause = pause_ms.map(|ms| format!("; the tenant was paused for {ms} ms")).unwrap_or_default();
        out.line(&format!("{keys} keys moved to {}{pause}", self.urls.join(",")))?;
        if !relay_urls.is_empty() {
            out.line(&format!("Redis connections are relayed to {}", relay_urls.join(",")))?;
            out.remark("If an earlier cluster relays to the source, its clients depend on the source too")?;
        }
        out.remark(&format!(
            "Once no client has the source's URLs, run this against the source: insic keys delete --if-moved {key_uuid}"
        ))?;
        Ok(Exit::Done)
    }

    async fn abort(
        &self,
        here: MoveStatus,
        there: MoveStatus,
        standing: Standing,
        out: &mut Output,
    ) -> Result<Exit, Failure> {
        match here.move_id.clone() {
            Some(id) if standing != Standing::Open || !self.cancel(&id, MoveStep::Discard).await? => {
                self.finish(id, out).await?;
                let hint = "to return, delete the source's copy, and move the API key back";
                return Err(stopped("the target has taken over, so the move is complete", hint, Exit::Negative));
            }
            // The source does not know a move that is only prepared. A cancelled one has no number.
            None if there.state == Some(MoveState::Arriving) => {
                let id = there.move_id.unwrap_or_else(|| format!("{}:0", there.cluster_id));
                self.target.step(MoveStep::Discard, |step| step.move_id = Some(id)).await?;
            }
            Some(_) | None => {}
        }
        self.source.remove_relay(here.relay_proof).await?;
        self.source.report(
            "aborted",
            "the API key is served here. Remove the target's URLs from its clients: the target now answers 401",
            out,
        )
    }
}

/// One side of the move.
struct Cluster {
    role: &'static str,
    admin: Admin,
    /// The public id of the API key.
    id: String,
}

struct StepError(&'static str, Error);

impl Cluster {
    /// Performs a step, and repeats it through a failover.
    async fn step(&self, step: MoveStep, fill: impl FnOnce(&mut Move)) -> Result<MoveStatus, StepError> {
        let mut request = Move::default();
        fill(&mut request);
        request.step = step;
        self.repeat(|| self.admin.step_move(self.key(), request.clone())).await
    }

    fn key(&self) -> ApiKey {
        ApiKey::Uuid(self.id.clone())
    }

    async fn account(&self) -> Result<Entity, StepError> {
        self.repeat(|| self.admin.entity(self.key())).await
    }

    /// Repeats an idempotent request through a failover.
    async fn repeat<T, F: Future<Output = Result<T, Error>>>(&self, send: impl Fn() -> F) -> Result<T, StepError> {
        let until = Instant::now() + OUTAGE_MAX;
        let is_outage = |error: &Error| error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. });
        loop {
            match send().await {
                Err(error) if is_outage(&error) && Instant::now() < until => sleep(RETRY_PAUSE).await,
                result => return result.map_err(|error| StepError(self.role, error)),
            }
        }
    }

    /// Removes the relay that the cluster's status has shown, if any.
    async fn remove_relay(&self, proof: Option<String>) -> Result<(), StepError> {
        if proof.is_some() { self.step(MoveStep::Relay, |_| ()).await.map(drop) } else { Ok(()) }
    }

    fn report(&self, status: &str, text: &str, out: &mut Output) -> Result<Exit, Failure> {
        if out.json {
            out.json(&Report { status, key_uuid: &self.id, keys: None, pause_ms: None, relay_urls: &[] })?;
        } else {
            out.line(text)?;
        }
        Ok(Exit::Done)
    }
}

impl StepError {
    fn has_status(&self, status: u16) -> bool {
        self.1.refusal().is_some_and(|refusal| refusal.status == status)
    }
}

impl From<StepError> for Failure {
    fn from(StepError(role, error): StepError) -> Self {
        Self::Unserved { message: format!("the {role}: {error}"), hint: None, exit: Self::from(error).exit() }
    }
}

fn stopped(message: impl ToString, hint: &str, exit: Exit) -> Failure {
    Failure::Unserved { message: message.to_string(), hint: Some(hint.to_owned()), exit }
}
