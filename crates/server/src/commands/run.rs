//! `insid run`: a node from a configuration file.

use std::{io::Write, path::Path};

use consensus::env::System;
use node::data_dir::DataDir;

use crate::{
    backups,
    certificates::Certificates,
    cli::RunArgs,
    commands::{Failure, prepare_data_dir},
    config::{Config, ConfigError, Environment, Flags, file},
    ineffective::{self, IMAGE_VOLUME},
    password,
    secret::{self, InstanceSecret},
    server::{self, Start, attention::needs_attention, notify::ServiceManager},
    variables,
};

/// Where the images and packages of Redis and Valkey keep their data.
const REDIS_VOLUMES: [&str; 4] = ["/data", "/bitnami", "/var/lib/redis", "/var/lib/valkey"];

/// Runs the node until a signal stops it.
pub(crate) fn run(arguments: &RunArgs, environment: &Environment) -> Result<(), Failure> {
    let flags = [
        ("--data-dir", "data_dir", arguments.data_dir.clone()),
        ("--public", "public_address", arguments.public.clone()),
        ("--private", "private_address", arguments.private.clone()),
        ("--log-level", "log_level", arguments.log_level.clone()),
    ];
    let config = effective(&arguments.config, environment, &flags)?;
    let password = password::read(environment)?;
    if password.is_some() {
        prepare_for_password(&config, environment)?;
    }
    let secret = instance_secret(&config, &arguments.config, environment).inspect_err(|_| {
        // An unknown variable may be the cause.
        for warning in ineffective::warnings(&config, environment) {
            drop(writeln!(std::io::stderr(), "insid: warning: {warning}"));
        }
    })?;
    let secret = secret.with_previous(config.instance_secret_previous_file.as_deref())?;
    let schedule = backups::settings(&config)?;
    let certificates = Certificates::read(&config)?;
    refuse_left_behind(&config.data_dir, &arguments.config)?;
    refuse_other_cluster(&config)?;
    // A joining node creates its directory only after it has found its cluster.
    if config.data_dir.exists() || config.join.is_empty() {
        prepare_data_dir(&config.data_dir)?;
    }
    // A node with a `join` list does not found a cluster here. It later asks those peers for their cluster's id.
    if !DataDir::exists(&config.data_dir) && config.join.is_empty() {
        server::create_data_dir(&config.data_dir, &System::new()).map_err(|reason| needs_attention(&config, reason))?;
    }
    let manager = ServiceManager(environment.notify_socket());
    let (path, environment) = (arguments.config.clone(), environment.clone());
    server::run(Start {
        warnings: ineffective::warnings(&config, &environment),
        config,
        source: Some(Box::new(move || effective(&path, &environment, &flags))),
        schedule,
        manager,
        secret,
        password,
        certificates,
        announce: None,
        stops_with_stdin: arguments.stop_with_stdin,
        needs_resp: true,
    })?;
    Ok(())
}

/// Refuses a container that still has Redis's volume, and makes the instance secret unless one is given.
fn prepare_for_password(config: &Config, environment: &Environment) -> Result<(), Failure> {
    let (dir, is_new) = (&config.data_dir, !DataDir::exists(&config.data_dir));
    // The image has none of these directories, so one that exists is mounted.
    if is_new
        && ineffective::is_in_image()
        && dir.starts_with(IMAGE_VOLUME)
        && let Some(unused) = REDIS_VOLUMES.into_iter().find(|it| Path::new(it).is_dir())
    {
        return Err(Failure::Usage(format!(
            "the volume at {unused} would not keep the data: replace it with a new volume at {IMAGE_VOLUME}"
        )));
    }
    if config.instance_secret_file.is_none() && environment.get(secret::VARIABLE).is_none() {
        let has_secret = dir.join(secret::SECRET_FILE).exists();
        if !has_secret && !config.join.is_empty() {
            return Err(Failure::Usage(format!(
                "nodes trust each other by a secret of their own, and not by the password: give each the same {}, from `openssl rand -base64 32`",
                secret::VARIABLE
            )));
        } else if !is_new && !has_secret {
            drop(writeln!(
                std::io::stderr(),
                "insid: warning: the root key changes, unless you set the former {}",
                secret::VARIABLE
            ));
        }
        prepare_data_dir(dir)?;
        InstanceSecret::read_or_make(dir, &System::new())?;
    }
    if config.join.is_empty() {
        prepare_data_dir(dir)?;
    }
    Ok(password::history::prepare(config)?)
}

/// Refuses to start with an empty data directory while the node's data is in the working directory. Earlier versions
/// resolved a relative `data_dir` from there, not from the configuration file's directory.
fn refuse_left_behind(data_dir: &Path, config: &Path) -> Result<(), Failure> {
    let Ok(relative) = data_dir.strip_prefix(file::directory(config)) else { return Ok(()) };
    if DataDir::exists(data_dir) || !DataDir::exists(relative) {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "`data_dir` of {} counts from that file's directory and would be {}, but there is a data directory at {} below \
         the working directory: write its absolute path into the file, or remove it",
        config.display(),
        data_dir.display(),
        relative.display()
    )))
}

/// Checks the setting `cluster_id`. It must match an existing data directory. A node without a data directory needs
/// `join`, since it cannot found a cluster that already has an id.
fn refuse_other_cluster(config: &Config) -> Result<(), Failure> {
    let Some(named) = config.cluster_id else { return Ok(()) };
    match DataDir::cluster_id(&config.data_dir).map_err(|reason| needs_attention(config, reason))? {
        Some(own) if own != named => Err(Failure::Usage(format!(
            "`cluster_id` is {named}, but {} belongs to cluster {own}: write that id, or start with an empty directory",
            config.data_dir.display()
        ))),
        None if config.join.is_empty() => Err(Failure::Usage(format!(
            "`cluster_id` names cluster {named}, but `join` names none of its nodes, and {} is no data directory",
            config.data_dir.display()
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Reads the configuration file, and overrides it with the environment and the flags.
pub(crate) fn effective(path: &Path, environment: &Environment, flags: &Flags<'_>) -> Result<Config, ConfigError> {
    let mut config = file::read(path)?;
    config.apply_environment(environment)?;
    config.apply_flags(flags)?;
    variables::check(&config, environment)?;
    let is_flagged = flags.iter().any(|(_, name, value)| *name == "public_address" && value.is_some());
    if password::is_given(environment) {
        password::add_defaults(&mut config, is_flagged || environment.variable_of("public_address").is_some());
    }
    config.settle(environment, flags)?;
    if password::is_given(environment) {
        password::history::add(&mut config, environment)?;
    }
    Ok(config)
}

/// The instance secret of the node that `path` configures.
pub(crate) fn instance_secret(
    config: &Config,
    path: &Path,
    environment: &Environment,
) -> Result<InstanceSecret, Failure> {
    match (InstanceSecret::of_environment(environment)?, &config.instance_secret_file) {
        (Some(secret), _) => Ok(secret),
        (None, Some(path)) => Ok(InstanceSecret::read(path)?),
        (None, None) if password::is_given(environment) => {
            Ok(InstanceSecret::read(&config.data_dir.join(secret::SECRET_FILE))?)
        }
        (None, None) => Err(Failure::Usage(missing_secret(path))),
    }
}

/// The message for a configuration file that names no instance secret.
pub(super) fn missing_secret(path: &Path) -> String {
    format!(
        "there is no instance secret: set `instance_secret_file` in {}, or {}. In place of a Redis, set {} instead",
        path.display(),
        secret::VARIABLE,
        password::VARIABLE
    )
}
