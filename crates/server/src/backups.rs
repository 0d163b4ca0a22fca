//! Builds the archive's settings from the configuration. The crate `archive` does the work.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, anyhow};
use archive::{Bucket, BucketOptions, Destination, Directory, Settings};
use backup::Recipients;

use crate::{
    config::{BucketAddressing, Config, ConfigError},
    password::history,
};

/// The settings, or `None` if `backup_every` is not set.
///
/// # Errors
/// When the destination, or a file that it needs, cannot be used. No request is sent to the bucket.
pub(crate) fn settings(config: &Config) -> Result<Option<Settings>, ConfigError> {
    let build = || {
        let destination: Arc<dyn Destination> = match &config.backup_directory {
            Some(path) if history::is_in_use(config) => Arc::new(Directory::new(path, &config.data_dir)?.yielding()),
            Some(path) => Arc::new(Directory::new(path, &config.data_dir)?),
            None => Arc::new(bucket(config, &config.backup_bucket)?),
        };
        settings_with(config, destination)
    };
    config.backup_every.map(|_| build()).transpose().map_err(|error| ConfigError::of_file(&error))
}

/// The settings, with this destination in place of the configured one.
pub(crate) fn settings_with(config: &Config, destination: Arc<dyn Destination>) -> anyhow::Result<Settings> {
    if let Some(path) = &config.backup_identity_file {
        archive::read_identities(path).context("`backup_identity_file`")?;
    }
    Recipients::parse(&config.backup_recipients).map_err(|error| anyhow!("`backup_recipients`: {error}"))?;
    Ok(Settings {
        destination,
        every: config.backup_every.context("`backup_every` is not set")?,
        from: Duration::from_secs(config.backup_at.0 * 60),
        has_history: config.backup_history.is_some(),
        unarchived_bytes_max: config.backup_backlog_bytes_max.0,

        identity_file: config.backup_identity_file.clone(),
    })
}

/// The bucket at `location`, with the configuration's endpoint and credentials.
pub(crate) fn bucket(config: &Config, location: &str) -> anyhow::Result<Bucket> {
    Bucket::new(&BucketOptions {
        location,
        endpoint: &config.backup_endpoint,
        is_virtual_host: config.backup_addressing == BucketAddressing::VirtualHost,
        region: &config.backup_region,
        credentials_file: config.backup_credentials_file.as_deref().context("`backup_credentials_file` is not set")?,
        ca_file: config.backup_ca_file.as_deref(),
        time_max: Duration::from_millis(config.backup_time_max_ms),
    })
}
