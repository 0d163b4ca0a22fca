//! `insid check-config`: checks a configuration file and the files that it names, and prints the settings in effect.

use std::io::Write;

use anyhow::Context;

use crate::{
    backups,
    certificates::Certificates,
    checkup,
    cli::CheckConfigArgs,
    commands::{
        Failure,
        run::{effective, missing_secret},
    },
    config::{Config, ConfigError, Environment},
    ineffective, password,
    secret::{self, InstanceSecret},
};

/// Prints the effective settings, including those from the environment. The instance secret is masked.
pub(crate) fn check_config(arguments: &CheckConfigArgs, environment: &Environment) -> Result<(), Failure> {
    let config = effective(&arguments.file, environment, &[])?;
    check_files(&config, environment)?;
    let password = password::read(environment)?;
    if password.is_none() && config.instance_secret_file.is_none() && environment.get(secret::VARIABLE).is_none() {
        // Only a warning: the service may get the variable from an environment that this shell lacks.
        let missing = missing_secret(&arguments.file);
        drop(writeln!(std::io::stderr(), "insid: warning: `insid run` will not start, because {missing}"));
    }
    let beyond_memory = checkup::memory(&config).map(|(_, text)| format!("this machine {text} Lower `memory`"));
    for warning in [
        config.warnings(),
        ineffective::warnings(&config, environment),
        Certificates::read(&config)?.objections(&config),
        Vec::from_iter(beyond_memory),
    ]
    .concat()
    {
        drop(writeln!(std::io::stderr(), "insid: warning: {warning}"));
    }
    let mut shown = config.to_toml();
    if environment.get(secret::VARIABLE).is_some() {
        shown += &format!("\n# {} is set: ********\n", secret::VARIABLE);
    }
    std::io::stdout().write_all(shown.as_bytes()).context("cannot write to standard output")?;
    Ok(())
}

/// Reads the files that the settings name, as `insid run` would.
fn check_files(config: &Config, environment: &Environment) -> Result<(), ConfigError> {
    if let (None, Some(path)) = (InstanceSecret::of_environment(environment)?, &config.instance_secret_file) {
        InstanceSecret::read(path)?;
    }
    config.instance_secret_previous_file.as_deref().map(InstanceSecret::read).transpose()?;
    backups::settings(config)?;
    if config.data_dir.exists() && !config.data_dir.is_dir() {
        let message = format!("`data_dir`: {} is no directory", config.data_dir.display());
        return Err(ConfigError { origin: String::new(), message });
    }
    Certificates::check(config)
}
