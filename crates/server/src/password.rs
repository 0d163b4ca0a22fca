//! `INSIDB_PASSWORD`: a node with one tenant for a Redis application, and the variables that go with it.
//!
//! [`service::admission::password`] checks passwords. [`tenant`] gives this one to its tenant, and [`history`] gives the node an undo.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    path::Path,
};

use service::admission::callers::KEY_BYTES_MAX;
use state::databases::{DATABASES_MAX, Numbers};

use crate::config::{Config, ConfigError, Environment};

pub(crate) mod history;
pub(crate) mod remembered;
pub(crate) mod tenant;

pub(crate) const VARIABLE: &str = "INSIDB_PASSWORD";
pub(crate) const FILE_VARIABLE: &str = "INSIDB_PASSWORD_FILE";
pub(crate) const CACHE_VARIABLE: &str = "INSIDB_CACHE_DATABASES";
pub(crate) const CLUSTER_VARIABLE: &str = "INSIDB_REDIS_CLUSTER";
const REDIS_PORT: u16 = 6379;
/// What a file system leaves of a disk of 256 MiB.
const VOLUME_MIB_MIN: u64 = 200;
/// Many Redis applications open a connection for each of their requests.
const LOG_LEVEL: &str = "info,server::redis::connection=warn";

/// What the environment says of the password's tenant.
pub(crate) struct Given {
    pub(crate) password: String,
    /// The databases that should be in the Cache.
    in_cache: Option<Numbers>,
    /// Whether it should be shown a Redis Cluster.
    is_cluster: Option<bool>,
}

pub(crate) fn is_given(environment: &Environment) -> bool {
    environment.get(VARIABLE).or(environment.get(FILE_VARIABLE)).is_some()
}

/// Sets what a node with a password has unless its settings say otherwise. `is_public_chosen` says whether a variable or a flag has set
/// the public address.
pub(crate) fn add_defaults(config: &mut Config, is_public_chosen: bool) {
    if config.ipv6_with_password
        && !is_public_chosen
        && config.public_address.ip() == Ipv4Addr::UNSPECIFIED
        && has_dual_stack()
    {
        config.public_address.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    if !config.is_named("resp_address") {
        config.resp_address = Some(SocketAddr::new(config.public_address.ip(), REDIS_PORT));
    }
    if !config.is_named("log_level") && config.log_level == Config::default().log_level {
        LOG_LEVEL.clone_into(&mut config.log_level);
    }
}

/// The warning for a volume of which the log alone may take most.
pub(crate) fn volume_warning(config: &Config) -> Option<String> {
    let size_mib = platform::disk_space(&config.data_dir).ok()?.size_bytes >> 20;
    (size_mib < VOLUME_MIB_MIN)
        .then(|| format!("the volume has only {size_mib} MiB, of which the log takes much: give it at least 256 MiB"))
}

/// Whether a listener on `[::]` takes both IPv6 and IPv4.
fn has_dual_stack() -> bool {
    platform::has_dual_stack_sockets() && TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

fn refusal(origin: &str, message: impl Into<String>) -> ConfigError {
    ConfigError { origin: origin.to_owned(), message: message.into() }
}

/// Reads and checks the password, if there is one.
pub(crate) fn read(environment: &Environment) -> Result<Option<Given>, ConfigError> {
    let (origin, password) = match (environment.get(VARIABLE), environment.get(FILE_VARIABLE)) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(refusal(FILE_VARIABLE, format!("{VARIABLE} is set too: remove one of them"))),
        (Some(text), None) => (VARIABLE, text.to_owned()),
        (None, Some(path)) => match text::file::read(Path::new(path)) {
            Ok(text) => (FILE_VARIABLE, text.trim().to_owned()),
            Err(error) if Path::new(path).exists() => {
                return Err(refusal(
                    FILE_VARIABLE,
                    format!("{path} {error}. In the image, user 10001 must be able to read it"),
                ));
            }
            // The variable may hold the password itself.
            Err(error) => return Err(refusal(FILE_VARIABLE, format!("the file {error}"))),
        },
    };
    if password.ends_with(['\n', '\r']) {
        return Err(refusal(
            origin,
            format!(
                "the password has a line end. Store it without, as `tr -d '\\r\\n'` does, or name its file in {FILE_VARIABLE}"
            ),
        ));
    } else if !(1..=KEY_BYTES_MAX).contains(&password.len()) || !password.bytes().all(|byte| byte.is_ascii_graphic()) {
        let rule =
            format!("a password has 1 to {KEY_BYTES_MAX} ASCII characters and no space, so that HTTP can carry it");
        return Err(refusal(origin, format!("{rule}. Make one with `openssl rand -hex 16`")));
    }
    let in_cache = environment.get(CACHE_VARIABLE).map(databases).transpose()?;
    Ok(Some(Given { password, in_cache, is_cluster: environment.get(CLUSTER_VARIABLE).map(switch).transpose()? }))
}

fn switch(text: &str) -> Result<bool, ConfigError> {
    match &*text.trim().to_lowercase() {
        "true" | "yes" | "1" => Ok(true),
        "" | "false" | "no" | "0" => Ok(false),
        _ => Err(refusal(CLUSTER_VARIABLE, "it must be `true` or `false`")),
    }
}

fn databases(text: &str) -> Result<Numbers, ConfigError> {
    let number = |word: &str| word.trim().parse().ok().filter(|number| *number < DATABASES_MAX);
    let numbers = match &*text.trim().to_lowercase() {
        "all" => Some((0..DATABASES_MAX).collect()),
        "" | "none" => Some(Numbers::default()),
        list => list.split(',').map(number).collect(),
    };
    numbers.ok_or_else(|| refusal(CACHE_VARIABLE, "it must be `all`, `none`, or numbers from 0 to 15, as in 0,1"))
}
