//! `insic keys`: API keys, for operators.

pub(crate) mod history;
mod moving;
mod relaying;
pub(crate) mod restoring;
mod undo;

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use indicatif::HumanBytes;
use insidb_client::{
    Admin, ApiKey, access, account,
    moves::{Move, MoveState},
    response,
};
use state::revocation::SUSPENDED_AT_UNIX_MS;
use text::duration;
use tokio::time::timeout;

use crate::apply::{listing, secrets, survey};
use crate::confirm::Confirmation;
use crate::failure::{Exit, Failure};
use crate::input::Stdin;
use crate::limit_text::{self, Options};
use crate::output::Output;
use crate::rights::{self, Restriction};
use crate::session::Session;
use crate::size;

/// How long `keys delete` waits for a key's details if it needs them only for its report.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create an API key for a new tenant, and print its secret once
    Create {
        /// Its name; names need not be unique
        #[arg(allow_hyphen_values = true)]
        name: String,
        /// When the key expires, in RFC 3339, such as 2030-12-31T00:00:00Z
        #[arg(long, value_name = "TIME")]
        expires_at: Option<String>,
        #[command(flatten)]
        limits: Options<false>,
        #[command(flatten)]
        once: Once,
    },

    /// Delete an API key, its aliases and all its data. Asks only if typed directly at a shell's prompt, without --json
    Delete {
        #[command(flatten)]
        which: Which,
        /// Delete it only if it has moved to another cluster, and no Redis connection is relayed there
        #[arg(long)]
        if_moved: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },

    /// Replace an API key's secret, and print the new one once. Its data is kept
    Rotate {
        #[command(flatten)]
        which: Which,
        /// How long the old secret keeps working; 0s revokes it at once, with the aliases that the tenant has made
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration::parse)]
        grace: Duration,
        /// Delete all its aliases, also those of `insic apply`
        #[arg(long)]
        delete_aliases: bool,
        #[command(flatten)]
        once: Once,
    },

    /// Change when an API key expires. An expired key keeps its data, and can be renewed
    Expiry {
        #[command(flatten)]
        which: Which,
        /// The new expiry in RFC 3339, such as 2030-12-31T00:00:00Z, or `never`
        #[arg(value_name = "TIME|never")]
        expires_at: String,
    },

    /// Refuse an API key and its aliases until `keys resume`. It keeps its data and its own expiry, and can be rotated
    Suspend {
        #[command(flatten)]
        which: Which,
    },

    /// End the suspension of an API key, which gets its own expiry again
    Resume {
        #[command(flatten)]
        which: Which,
    },

    /// Show the rights of an API key and its aliases. With options, replace the key's rights
    Rights {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        restriction: Restriction,
        /// Allow reading and writing all keys
        #[arg(long, conflicts_with_all = ["read_only", "read", "write"])]
        all: bool,
    },

    /// Move an API key and its Value Store to another cluster, while its clients work
    ///
    /// Its secrets, aliases, rights, limits, label, revisions and expiries stay the same, and its Cache starts empty. The
    /// tenant is paused briefly, and this cluster then refers its clients to the target.
    ///
    /// The command may be interrupted at any point. Run it again to go on, or with --abort to give up.
    Move(moving::Command),

    /// Show what can be restored of a tenant, its writes by minute, and each flush and large delete
    History(history::Command),

    /// Take a tenant back to an earlier second, or copy or compare it as it was then
    ///
    /// In place, the tenant is served meanwhile, and keeps its secrets, aliases, rights and limits. Its Cache is emptied. The
    /// command prints how to undo it.
    ///
    /// The cluster does the work, and goes on if this command is interrupted.
    Restore(restoring::Command),

    /// Take back a tenant's last flush
    ///
    /// It brings back the absent keys of the databases that were flushed, and shows them first. Keys that were written since stay as they are.
    Undo(undo::Command),

    /// List all API keys
    List {
        /// How to print them
        #[arg(long, value_name = "FORMAT", conflicts_with = "json")]
        format: Option<Format>,
        /// The owner of the file. Tenants of other owners are left out [default: the only owner, or `main`]
        #[arg(long, value_name = "WORD", requires = "format", value_parser = listing::parse_owner)]
        owner: Option<String>,
    },

    /// Make a secret without a cluster, and print it with the hash that a file for `insic apply` takes
    Secret,

    /// Show one API key
    Show(Show),
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Format {
    /// A file for `insic apply`
    Toml,
}

/// Makes a command that prints a new secret safe to repeat.
#[derive(Args)]
pub(crate) struct Once {
    /// A random text, such as a UUID. A repeat with the same text within ten minutes prints the same secret
    #[arg(long, value_name = "TEXT", value_parser = idempotency_key)]
    idempotency_key: Option<String>,
}

impl Once {
    pub(crate) fn apply(self, admin: Admin) -> Admin {
        match self.idempotency_key {
            Some(key) => admin.idempotency_key(key),
            None => admin,
        }
    }
}

fn idempotency_key(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=64).contains(&text.len()) && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if is_valid { Ok(text.to_owned()) } else { Err("it must have 1 to 64 printable ASCII characters") }
}

/// Names an API key.
#[derive(Args)]
pub(crate) struct Which {
    /// The API key's UUID, unique name or secret; `-` reads it from standard input
    #[arg(value_name = "UUID|NAME|KEY", allow_hyphen_values = true)]
    key: String,
}

#[derive(Args)]
pub(crate) struct Show {
    /// The API key's UUID, unique name or secret; `-` reads it from standard input
    #[arg(value_name = "UUID|NAME|KEY", allow_hyphen_values = true, required_unless_present = "alias")]
    key: Option<String>,
    /// Find the API key by the id or secret of one of its aliases
    #[arg(long, conflicts_with = "key")]
    alias: Option<String>,
}

impl Which {
    pub(crate) fn resolve(self, stdin: &mut Stdin) -> Result<ApiKey, Failure> {
        named(self.key, stdin)
    }
}

/// Whether a word looks like an API key: `insi_…`, or the root key, base64 of 64 bytes.
pub(crate) fn is_secret(word: &str) -> bool {
    word.starts_with("insi_") || (word.len() == 88 && word.ends_with('='))
}

pub(crate) fn named(key: String, stdin: &mut Stdin) -> Result<ApiKey, Failure> {
    let text = stdin.secret(key)?;
    Ok(if is_secret(&text) { ApiKey::Text(text) } else { ApiKey::Uuid(text) })
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    if matches!(command, Command::Secret) {
        return secrets::print_new(&mut session.out);
    }
    let admin = session.settings.client(&mut session.stdin)?.admin();
    let Session { stdin, out, .. } = session;
    match command {
        Command::Create { name, expires_at, limits, once } => {
            let has_expired = expires_at.as_deref().is_some_and(crate::expiry::is_past);
            let patch = Some(limits.patch()?).filter(|patch| *patch != Default::default());
            let created = once.apply(admin.clone()).create_key(name.clone(), expires_at).await?;
            // The secret is shown this once, so also if the limits fail.
            let limited = match patch {
                Some(patch) => admin.set_limits(ApiKey::Uuid(created.key_uuid.clone()), patch).await,
                None => Ok(()),
            };
            print_created(&created, out)?;
            if let Err(error) = limited {
                let advice =
                    format!("Before you use it, give the same options to `insic limits set {}`", created.key_uuid);
                out.warn(&format!("the API key exists, but may lack its limits. {advice}"))?;
                return Err(error.into());
            }
            let key = ApiKey::Uuid(created.key_uuid.clone());
            warn_of_idle_eviction(&admin, key, &patch.unwrap_or_default(), out).await?;
            tell_of_neighbours(&admin, (&name, &created.key_uuid), out).await?;
            if has_expired {
                out.warn(&format!(
                    "--expires-at is in the past, so the key does not work. Change that with `insic keys expiry {} TIME`",
                    created.key_uuid
                ))?;
            }
        }
        Command::Delete { which, if_moved, confirmation } => {
            let key = which.resolve(stdin)?;
            if if_moved {
                check_unused_copy(&admin, key.clone()).await?;
            }
            return delete(&admin, key, &confirmation, out).await;
        }
        Command::Rotate { which, grace, delete_aliases, once } => {
            print_rotated(&once.apply(admin).rotate_key(which.resolve(stdin)?, grace, delete_aliases).await?, out)?;
        }
        Command::Expiry { which, expires_at } => {
            let expires_at = (!expires_at.eq_ignore_ascii_case("never")).then_some(expires_at);
            admin.set_key_expiry(which.resolve(stdin)?, expires_at).await?;
            out.ok()?;
        }
        Command::Suspend { which } => {
            admin.set_key_expiry(which.resolve(stdin)?, Some(text::rfc3339::format(SUSPENDED_AT_UNIX_MS))).await?;
            out.ok()?;
        }
        Command::Resume { which } => resume(&admin, which.resolve(stdin)?, out).await?,
        Command::Rights { which, restriction, all } => {
            let key = which.resolve(stdin)?;
            if let Some(rights) = restriction.rights(out)?.or(all.then(access::Rights::all)) {
                admin.set_rights(key.clone(), rights).await?;
            }
            rights::print(&admin.rights(key).await?, out)?;
        }
        Command::History(command) => return history::run(command, &admin, session).await,
        Command::Undo(command) => return undo::run(command, &admin, session).await,
        Command::Restore(command) => return restoring::run(command, admin, session).await,
        Command::Move(command) => return moving::run(command, admin, session).await,
        Command::List { format: None, .. } => print_list(&survey::all(&admin).await?, out)?,
        Command::List { format: Some(Format::Toml), owner } => {
            listing::print(survey::all(&admin).await?, owner, &admin, out).await?
        }
        Command::Secret => unreachable!("it needs no cluster"),
        Command::Show(Show { alias: Some(alias), .. }) => {
            print_one(&admin.entity_by_alias(stdin.secret(alias)?).await?, out)?;
        }
        Command::Show(Show { key, alias: None }) => {
            let key = named(key.expect("required without an alias"), stdin)?;
            let entity = admin.entity(key).await?;
            print_one(&entity, out)?;
            if entity.move_state == Some(MoveState::Moved) && !out.json {
                match relaying::connections(&admin, &entity.key_uuid).await {
                    Ok(count) => out.line(&format!("relayed  {count} Redis connections"))?,
                    Err(_) => out.notice("cannot count its relayed Redis connections; `insic top` shows the cause")?,
                }
            }
        }
    }
    Ok(Exit::Done)
}

async fn resume(admin: &Admin, key: ApiKey, out: &mut Output) -> Result<(), Failure> {
    let entity = admin.entity(key).await?;
    let expires_at = entity.suspension.as_ref().map_or(&entity.expires_at, |it| &it.own_expires_at);
    if let Some(at) = expires_at.as_deref().filter(|at| crate::expiry::is_past(at)) {
        let hint = format!("give it a new expiry with `insic keys expiry {} TIME|never`", entity.key_uuid);
        return Err(Failure::new(
            format!("the API key's own expiry is {at}; nothing was changed"),
            &hint,
            Exit::Negative,
        ));
    }
    if let Some(suspension) = entity.suspension {
        admin.set_key_expiry(ApiKey::Uuid(entity.key_uuid), suspension.own_expires_at).await?;
    }
    Ok(out.ok()?)
}

/// Warns of eviction that no Redis client gets. The limits are set, so limits that cannot be read are no failure.
pub(crate) async fn warn_of_idle_eviction(
    admin: &Admin,
    key: ApiKey,
    patch: &account::LimitsPatch,
    out: &mut Output,
) -> Result<(), Failure> {
    if patch.cache_when_full == Some(account::CacheWhenFull::Evict)
        && admin.limits(key).await.is_ok_and(|limits| limit_text::listed(limits.max_limits.layout().1).is_none())
    {
        out.warn("no database is in the Cache, so only keys of /cache are evicted. Move empty ones there with --cache-databases, as in 0,1")?;
    }
    Ok(())
}

/// Says what a new tenant means for the others. It exists, so a request that fails is no failure.
async fn tell_of_neighbours(admin: &Admin, (name, id): (&str, &str), out: &mut Output) -> Result<(), Failure> {
    // A name that several tenants have is refused.
    if admin
        .entity(ApiKey::Uuid(name.to_owned()))
        .await
        .is_err_and(|error| error.refusal().is_some_and(|it| it.status == 400))
    {
        out.warn(&format!("another tenant is called {name} too, so both must be named by their UUIDs"))?;
    }
    let all = admin.entities(0, Some(3)).await.unwrap_or_default();
    if let Some(first) =
        all.iter().find(|it| all.len() == 2 && it.key_uuid != id && it.usage.max_limits.auto_quotas.is_some())
    {
        out.notice(&format!(
            "tenant {0} has had the nodes to itself. Its quotas now leave space for this one's, and both get a fair share of processor time and memory. \
             But it has no rate limit to speak of, so its load can delay this tenant. To bound it: insic limits set {0} --rate-per-second N",
            first.key_name
        ))?;
    }
    Ok(())
}

/// Refuses an API key that has not moved away, or that clients still use through this cluster.
async fn check_unused_copy(admin: &Admin, key: ApiKey) -> Result<(), Failure> {
    let status = admin.step_move(key, Move::default()).await?;
    let (cause, hint) = match status.key_uuid.filter(|_| status.state == Some(MoveState::Moved)) {
        None => (
            "the API key has not moved away from this cluster".to_owned(),
            "name the move's source with --profile or --admin-url",
        ),
        Some(_) if status.relay_urls.is_empty() => return Ok(()),
        Some(id) => match relaying::connections(admin, &id).await? {
            0 => return Ok(()),
            count => (
                format!("this cluster relays {count} of the tenant's Redis connections"),
                "point its clients at the target first, or leave --if-moved out to cut them off",
            ),
        },
    };
    Err(Failure::new(format!("{cause}; nothing was deleted"), hint, Exit::Negative))
}

async fn delete(admin: &Admin, key: ApiKey, confirmation: &Confirmation, out: &mut Output) -> Result<Exit, Failure> {
    let confirmation = confirmation.if_typed(out);
    let entity = if confirmation.is_needed() {
        Some(admin.entity(key.clone()).await?)
    } else {
        // The lookup needs the Cache too. A leaked key must be deleted even while the Cache is unavailable.
        timeout(LOOKUP_WAIT_MAX, admin.entity(key.clone())).await.ok().and_then(Result::ok)
    };
    let what = entity.as_ref().map_or_else(|| "the API key with its aliases and data".to_owned(), describe);
    if !confirmation.ask(&format!("Delete {what}?"), out)? {
        return Ok(Exit::Negative);
    }
    // By its UUID, because the name may have passed to another key while the user was reading.
    admin.delete_key(entity.as_ref().map_or(key, |entity| ApiKey::Uuid(entity.key_uuid.clone()))).await?;
    match entity {
        Some(entity) if out.json => out.json(&serde_json::json!({ "status": "ok", "deleted": entity }))?,
        Some(_) | None => out.ok()?,
    }
    out.remark(&format!("deleted {what}"))?;
    Ok(Exit::Done)
}

/// Everything that is deleted with an API key.
fn describe(entity: &account::Entity) -> String {
    let account::Entity { key_name, key_uuid, aliases, usage, .. } = entity;
    let aliases = if aliases.len() == 1 { "1 alias".to_owned() } else { format!("{} aliases", aliases.len()) };
    let (disk, memory) = (HumanBytes(usage.usage.bytes_on_disk), HumanBytes(usage.usage.bytes_in_memory));
    format!("API key `{key_name}` ({key_uuid}) with {aliases}, {disk} in the Value Store and {memory} in the Cache")
}

fn print_created(created: &response::CreatedKey, out: &mut Output) -> Result<(), Failure> {
    if out.json {
        return Ok(out.json(created)?);
    }
    out.line(&format!("name  {}", created.key_name))?;
    out.line(&format!("uuid  {}", created.key_uuid))?;
    out.line(&format!("key   {}", created.key))?;
    out.remark("The key is shown this once: keep it now.")?;
    Ok(())
}

fn print_rotated(rotated: &access::Rotated, out: &mut Output) -> Result<(), Failure> {
    if out.json {
        return Ok(out.json(rotated)?);
    }
    out.line(&rotated.key)?;
    let former = rotated.former_expires_at.as_ref().map_or("has ended".to_owned(), |at| format!("works until {at}"));
    out.remark(&format!("The key is shown this once: keep it now. The former one {former}."))?;
    if !rotated.deleted_aliases.is_empty() {
        out.remark(&format!("These aliases have ended with it: {}", rotated.deleted_aliases.join(", ")))?;
    }
    if !rotated.aliases.is_empty() {
        out.remark(&format!("These aliases stay valid: {}", rotated.aliases.join(", ")))?;
    }
    Ok(())
}

fn print_list(entities: &[account::Entity], out: &mut Output) -> Result<(), Failure> {
    if out.json {
        return Ok(out.json(&entities)?);
    }
    let rows = entities.iter().map(|entity| {
        let (usage, max_limits) = (&entity.usage.usage, &entity.usage.max_limits);
        [
            entity.key_name.clone(),
            entity.key_uuid.clone(),
            of(usage.bytes_on_disk, max_limits.bytes_on_disk, out),
            of(usage.bytes_in_memory, max_limits.bytes_in_memory, out),
            limit(max_limits.rate_per_second_data_limit, |rate| rate.to_string()),
            entity.expires_at.clone().unwrap_or_else(|| "never".to_owned()),
        ]
    });
    let rows = rows.collect();
    out.table(["NAME", "UUID", "DISK", "MEMORY", "RATE/S", "EXPIRES"], rows)?;
    for entity in entities {
        if entity.suspension.is_some() {
            out.remark(&format!("{} ({}) is suspended", entity.key_name, entity.key_uuid))?;
        }
        if let Some(state) = entity.move_state {
            out.remark(&format!("{} ({}) {}", entity.key_name, entity.key_uuid, describe_move(state)))?;
        }
    }
    Ok(())
}

fn print_one(entity: &account::Entity, out: &mut Output) -> Result<(), Failure> {
    if out.json {
        return Ok(out.json(entity)?);
    }
    let (usage, max_limits) = (&entity.usage.usage, &entity.usage.max_limits);
    let aliases = if entity.aliases.is_empty() { "none".to_owned() } else { entity.aliases.join(", ") };
    out.line(&format!("name     {}", entity.key_name))?;
    out.line(&format!("uuid     {}", entity.key_uuid))?;
    if let Some(label) = entity.label.as_ref().or(entity.carried_label.as_ref()) {
        out.line(&format!("label    {label}"))?;
    }
    out.line(&format!("scope    {}", entity.data_scope_uuid))?;
    out.line(&format!("aliases  {aliases}"))?;
    out.line(&format!("expires  {}", entity.expires_at.as_deref().unwrap_or("never")))?;
    if let Some(suspension) = &entity.suspension {
        let own = suspension.own_expires_at.as_deref().unwrap_or("never");
        out.line(&format!("status   suspended; `insic keys resume` gives it its own expiry again: {own}"))?;
    }
    out.line(&format!("disk     {}", of(usage.bytes_on_disk, max_limits.bytes_on_disk, out)))?;
    out.line(&format!("memory   {}", of(usage.bytes_in_memory, max_limits.bytes_in_memory, out)))?;
    out.line(&format!("rate/s   {}", limit(max_limits.rate_per_second_data_limit, |rate| rate.to_string())))?;
    for (name, text) in limit_text::optional(&entity.usage.max_limits) {
        out.line(&format!("{name:8} {text}"))?;
    }
    if let Some(state) = entity.move_state {
        out.line(&format!("move     {}", describe_move(state)))?;
    }
    Ok(())
}

/// A tenant's part in a move, as the predicate of a sentence.
fn describe_move(state: MoveState) -> &'static str {
    match state {
        MoveState::Leaving => "is leaving: it is served here while `insic keys move` copies it",
        MoveState::Frozen => "is frozen: nobody may serve it until `insic keys move` is run again",
        MoveState::Moved => "has moved to another cluster: `insic keys delete --if-moved` removes this copy",
        _ => {
            "is arriving from another cluster, and is not served here yet. If that move is given up, `insic keys delete` removes this copy"
        }
    }
}

/// Formats usage against a limit, such as `662.8KiB of 1GiB`. A script that reads the output gets the exact bytes.
fn of(used: u64, max: Option<u64>, out: &Output) -> String {
    match out.is_terminal {
        true => format!("{} of {}", size::round(used), limit(max, size::round)),
        false => format!("{used} of {}", limit(max, size::show)),
    }
}

/// Formats a limit. `None`, as for the root key, is shown as "no limit".
pub(crate) fn limit(max: Option<u64>, show: impl Fn(u64) -> String) -> String {
    max.map_or_else(|| "no limit".to_owned(), show)
}
