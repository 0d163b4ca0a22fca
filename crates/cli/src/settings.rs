//! Resolves the URL and the API key.
//!
//! Each setting comes from the first source that has it: the flags, the profile named by `--profile`, the environment,
//! and the profile `default`. The last is used only without `--profile`. In a node's [container](crate::container), a missing API key comes from the node.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use insidb_client::{Builder, Client, ConfigError};
use terminal::{environment, socket::read_ca};

use crate::failure::{Failure, Listener};
use crate::input::Stdin;
use crate::output;
use crate::profile::{Profile, Profiles};

/// The longest total wait for a rate limit. After it the command fails, so that a script gets its exit code.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(30);

/// The profile that is used when none is named.
pub(crate) const DEFAULT_PROFILE: &str = "default";

/// Options of every command.
#[derive(Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// A node's public listener. Separate several with commas [env: INSIDB_URL]
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    pub(crate) url: Vec<String>,

    /// A node's private listener, for administration. Separate several with commas [env: INSIDB_ADMIN_URL]
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    pub(crate) admin_url: Vec<String>,

    /// The API key; `-` reads it from standard input, which hides it from `ps` [env: INSIDB_API_KEY]
    // The field is not called `key`, because many commands have an argument with that id.
    #[arg(long = "key", global = true, value_name = "KEY")]
    pub(crate) api_key: Option<String>,

    /// Trust only the CA certificates in this PEM file
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// Use this profile of `insic login`. It overrides the environment
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) profile: Option<String>,

    /// Use the database that Redis clients select by this number, in place of the Value Store
    #[arg(long, global = true, value_name = "N", value_parser = clap::value_parser!(u8).range(..16))]
    pub(crate) database: Option<u8>,

    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

/// The sources of settings that override the default profile.
pub(crate) struct Settings {
    flags: Profile,
    environment: Profile,
    profile: Option<String>,
    json: bool,
    listener: Listener,
    pub(crate) database: Option<u8>,
}

impl Settings {
    pub(crate) fn new(global: Global, listener: Listener) -> Self {
        Self {
            database: global.database,
            flags: Profile { url: global.url, admin_url: global.admin_url, key: global.api_key, ca: global.ca },
            environment: Profile {
                url: environment_list("INSIDB_URL"),
                admin_url: environment_list("INSIDB_ADMIN_URL"),
                key: environment("INSIDB_API_KEY"),
                ca: None,
            },
            profile: global.profile,
            json: global.json,
            listener,
        }
    }

    /// The name under which `login` saves.
    pub(crate) fn profile_name(&self) -> &str {
        self.profile.as_deref().unwrap_or(DEFAULT_PROFILE)
    }

    /// The value of `--key`.
    pub(crate) fn key_option(&self) -> Option<String> {
        self.flags.key.clone()
    }

    /// The settings from the flags and the environment, without any profile.
    pub(crate) fn given(&self) -> Profile {
        self.flags.clone().or(self.environment.clone())
    }

    /// The client for all commands but `login`.
    pub(crate) fn client(&self, stdin: &mut Stdin) -> Result<Client, Failure> {
        Ok(self.client_builder(stdin)?.build()?)
    }

    /// The settings of [`Settings::client`].
    pub(crate) fn client_builder(&self, stdin: &mut Stdin) -> Result<Builder, Failure> {
        let mut settings = self.in_use()?;
        if settings.url.is_empty() && settings.admin_url.is_empty() {
            return Err(match self.listener {
                Listener::Public => ConfigError::NoUrl.into(),
                Listener::Private => ConfigError::NoAdminUrl.into(),
            });
        }
        let key = stdin.secret(key_of(&mut settings)?)?;
        Ok(builder(&settings, self.json)?.key(key))
    }

    /// The settings of all layers, merged.
    pub(crate) fn in_use(&self) -> Result<Profile, Failure> {
        let mut profiles = Profiles::load()?;
        let flags = self.flags.clone();
        let environment = self.environment.clone();
        let given = match &self.profile {
            Some(name) => flags.or(profiles.named(name)?).or(environment),
            None => flags.or(environment).or(profiles.remove(DEFAULT_PROFILE).unwrap_or_default()),
        };
        Ok(crate::container::complete(&given, self.listener).unwrap_or(given))
    }
}

/// Removes the API key from `settings` and returns it. It may be `-`, for standard input.
pub(crate) fn key_of(settings: &mut Profile) -> Result<String, Failure> {
    settings.key.take().ok_or_else(|| {
        Failure::usage(
            "no API key is set",
            "pass --key KEY, or `--key -` and pipe it in; set INSIDB_API_KEY; or run `insic login` once",
        )
    })
}

/// A client builder with all settings but the key. Its client says on standard error when it waits for a rate limit.
pub(crate) fn builder(settings: &Profile, json: bool) -> Result<Builder, Failure> {
    let tell = move |pause: Duration| {
        let text = format!("the rate limit is exceeded: trying again in {} s", pause.as_secs());
        output::say_notice(&text, json);
    };
    let builder = Client::builder()
        .urls(settings.url.clone())
        .admin_urls(settings.admin_url.clone())
        .wait_for_rate_limit(RATE_LIMIT_WAIT_MAX, tell);
    match &settings.ca {
        Some(path) => Ok(builder.ca_certificate(read_ca(path)?)),
        None => Ok(builder),
    }
}

fn environment_list(name: &str) -> Vec<String> {
    environment(name).map(|list| list.split(',').map(str::to_owned).collect()).unwrap_or_default()
}
