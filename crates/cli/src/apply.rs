//! `insic apply`: makes a cluster's tenants match a file.
//!
//! 1. `file` reads the entries, and refuses a wrong one with its line.
//! 2. `survey` reads the cluster's tenants.
//! 3. `plan` matches them by their labels, and lists the steps. A file that does not fit the cluster fails here, before any change.
//! 4. `check` asks the cluster whether it would refuse any step.
//! 5. This module performs the steps. Each may be repeated, so the next run finishes one that broke off.

mod check;
mod file;
pub(crate) mod listing;
mod plan;
pub(crate) mod secrets;
mod settings;
pub(crate) mod survey;
mod table;

use std::path::PathBuf;

use clap::Args;
use insidb_client::{Admin, ApiKey, Code, Error, labels::Declared};
use state::feature::Feature;

use self::file::File;
use self::plan::{Action, Change, Options, Plan, Step};
use self::secrets::{Secret, SecretFile};
use self::survey::Survey;
use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

#[derive(Args)]
pub(crate) struct Command {
    /// The file of tenants, in TOML. `insic keys list --format toml` writes one
    file: PathBuf,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Write the secret of each new tenant or alias that has no secret_sha256 to a file in this directory
    #[arg(long, value_name = "DIR")]
    secrets: Option<PathBuf>,
    /// Delete the tenants and aliases that bear this file's label and are no longer in it. Needs a terminal or --yes
    #[arg(long)]
    prune: bool,
    /// Lift this entry's suspension, and give it the rights that were taken by hand. May be repeated
    #[arg(long, value_name = "NAME")]
    reinstate: Vec<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let file = File::read(&command.file)?;
    let (admin, out) = (session.settings.client(&mut session.stdin)?.admin(), &mut session.out);
    let survey = Survey::take(&admin, |entity| file.claims(entity)).await?;
    let options = Options {
        secrets: command.secrets.as_deref(),
        prunes: command.prune,
        reinstated: &command.reinstate,
        is_dry: command.dry_run,
    };
    let plan = Plan::make(&admin, &file, &survey, options).await?;
    plan.print(out)?;
    check::run(&admin, &file, &plan).await?;
    if plan.changes() == 0 {
        out.remark(if plan.has(Action::Skip) {
            "All else matches the file."
        } else {
            "The cluster matches the file."
        })?;
    } else if command.dry_run {
        out.remark("Nothing was changed, because of --dry-run.")?;
    } else if confirm(&plan, &command.confirmation, out)? {
        let mut run = Run { admin: &admin, out, created: String::new() };
        let hint = "remove the cause, and run the command again. It goes on at this step";
        for step in &plan.steps {
            run.perform(step).await.map_err(|failure| step.failure(&file, &failure, hint))?;
        }
        out.remark("The plan is applied.")?;
    } else {
        return Ok(Exit::Negative);
    }
    for label in plan.arrivals.iter().filter(|_| !command.dry_run) {
        admin.set_label(label).await?;
        out.remark(&format!("`{}` has moved here, and now belongs to this file.", label.label))?;
    }
    if !command.dry_run
        && !plan.grants.is_empty()
        && admin.cluster_status().await?.feature_level >= Feature::Credentials.level()
    {
        for grant in &plan.grants {
            unless_gone(admin.set_label(grant).await)?;
        }
    }
    Ok(Exit::Done)
}

fn confirm(plan: &Plan, confirmation: &Confirmation, out: &mut Output) -> Result<bool, Failure> {
    let harm = match (plan.has(Action::Delete), plan.has(Action::Take)) {
        (true, _) => "deletes for good",
        (false, true) => "takes a tenant from another owner",
        (false, false) => return Ok(true),
    };
    if !confirmation.is_given() && !confirmation.is_needed() {
        let cause = format!("the plan {harm}, and there is no terminal to ask on; nothing was changed");
        return Err(Failure::usage(cause, "check the plan, and add --yes"));
    }
    Ok(confirmation.ask(&format!("The plan {harm}."), out)?)
}

struct Run<'a> {
    admin: &'a Admin,
    out: &'a mut Output,
    /// The UUID of the last new tenant. The steps of its aliases follow its own.
    created: String,
}

impl Run<'_> {
    async fn perform(&mut self, step: &Step) -> Result<(), Failure> {
        let admin = self.admin;
        for change in step.changes.clone() {
            match change {
                Change::Create(mut key, secret) => {
                    let send = async |hash| {
                        key.secret_sha256 = hash;
                        admin.declare_key(&key).await
                    };
                    self.created = self.create(step, secret, send).await?;
                }
                Change::CreateAlias(mut alias, secret) => {
                    if alias.key_uuid.is_empty() {
                        alias.key_uuid.clone_from(&self.created);
                    }
                    let send = async |hash| {
                        alias.secret_sha256 = Some(hash);
                        admin.declare_alias(&alias).await
                    };
                    self.create(step, secret, send).await?;
                }
                Change::Label(label) => admin.set_label(&label).await?,
                Change::Secret(mut label, secret) => {
                    label.secret_sha256 = secret.known_hash()?;
                    admin.set_label(&label).await?;
                }
                Change::AliasSecret(mut alias, secret) => {
                    (alias.secret_sha256, alias.replace_secret) = (secret.known_hash()?, true);
                    admin.declare_alias(&alias).await?;
                }
                Change::Limits(id, limits) => admin.set_limits(ApiKey::Uuid(id), limits).await?,
                Change::Rights(id, rights) => admin.set_rights(ApiKey::Uuid(id), rights).await?,
                Change::Expiry(id, at) => admin.set_key_expiry(ApiKey::Uuid(id), at).await?,
                Change::Alias(alias) => drop(admin.declare_alias(&alias).await?),
                Change::DeleteAlias(id) => drop(unless_gone(admin.delete_alias(id).await)?),
                Change::Delete { id, label } => self.delete(ApiKey::Uuid(id), label).await?,
            }
        }
        Ok(())
    }

    /// Creates a tenant or an alias, and returns its UUID. A new secret is on disk before the cluster gets its hash, so that a lost
    /// answer loses no secret.
    async fn create(
        &mut self,
        step: &Step,
        secret: Secret,
        send: impl AsyncFnOnce(String) -> Result<Declared, Error>,
    ) -> Result<String, Failure> {
        let (hash, file) = match secret.clone() {
            Secret::Hash(hash) => (hash, None),
            Secret::File(path) => SecretFile::open(path).map(|file| (file.hash.clone(), Some(file)))?,
            Secret::Missing => unreachable!("only a dry run plans without a secret"),
        };
        let declared = match send(hash).await {
            Ok(declared) => declared,
            Err(error) => {
                let Some(file) = file.filter(SecretFile::is_new) else { return Err(secret.explain(error.into())) };
                // The refusal may be that of a retry, after an attempt that has succeeded.
                if matches!(error.refusal().map(|refusal| refusal.status), Some(400 | 403 | 404 | 409))
                    && let Ok(Some(found)) = survey::look_up(self.admin, file.hash.clone()).await
                    && !found.is_secret_used
                {
                    file.discard()?;
                }
                return Err(error.into());
            }
        };
        if !declared.has_secret {
            file.map(SecretFile::discard).transpose()?;
            self.out.warn(&format!("another run has just created `{}`, with another secret", step.subject))?;
        }
        Ok(declared.uuid)
    }

    /// Deletes a tenant, unless it was adopted or moved while the user was reading the plan.
    async fn delete(&mut self, key: ApiKey, label: String) -> Result<(), Failure> {
        let Some(entity) = unless_gone(self.admin.entity(key.clone()).await)? else { return Ok(()) };
        if entity.label != Some(label) || entity.carried_label.is_some() || entity.move_state.is_some() {
            return Err(Failure::new("it has got another label, or is being moved", "", Exit::Negative));
        }
        Ok(unless_gone(self.admin.delete_key(key).await).map(drop)?)
    }
}

/// `None` for an API key that does not exist: another run has been faster.
fn unless_gone<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    result.map(Some).or_else(|error| if error.code() == Some(Code::ApiKeyNotFound) { Ok(None) } else { Err(error) })
}
