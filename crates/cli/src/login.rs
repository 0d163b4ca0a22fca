//! `insic login`: saves a URL and an API key as a profile.
//!
//! 1. The URL comes from the arguments or the environment, or else from the existing profile.
//! 2. The API key comes from the arguments or the environment, or else from a prompt that does not echo it.
//! 3. A ping tests both, so that a typo is caught immediately. Then the profile is saved.

use clap::Args;
use insidb_client::ConfigError;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::input::Stdin;
use crate::profile::Profiles;
use crate::session::Session;
use crate::settings;

#[derive(Args)]
pub(crate) struct Command {
    /// Save without checking the URL and the key
    #[arg(long)]
    no_check: bool,
}

/// What was saved, as `--json` prints it.
#[derive(Serialize)]
struct Saved<'a> {
    profile: &'a str,
    path: &'a std::path::Path,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let name = session.settings.profile_name().to_owned();
    let mut profiles = Profiles::load()?;
    let given = session.settings.given();
    let key = given.key.clone();
    let mut profile = given.or(profiles.remove(&name).unwrap_or_default());
    if profile.url.is_empty() {
        return Err(ConfigError::NoUrl.into());
    }
    profile.ca = profile.ca.map(|ca| std::path::absolute(&ca).unwrap_or(ca));
    let key = obtain_key(key, &mut session.stdin)?;
    profile.key = Some(key.clone());
    // Building the client validates the settings, even with `--no-check`.
    let client = settings::builder(&profile, session.out.json)?.key(key).build()?;
    if !command.no_check {
        client.ping().await?;
    }

    profiles.insert(&name, profile);
    let path = profiles.save()?;
    if session.out.json {
        session.out.json(&Saved { profile: &name, path: &path })?;
    } else {
        session.out.remark(&format!("Saved as profile `{name}` in {}", path.display()))?;
    }
    Ok(Exit::Done)
}

fn obtain_key(given: Option<String>, stdin: &mut Stdin) -> Result<String, Failure> {
    if let Some(key) = given {
        return stdin.secret(key);
    }
    let typed = rpassword::prompt_password("API key: ").map_err(|error| {
        Failure::usage(format!("there is no terminal to ask for the API key: {error}"), "pipe it in: `--key -`")
    })?;
    stdin.secret(typed)
}
