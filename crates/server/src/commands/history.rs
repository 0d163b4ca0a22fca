//! The option `--history` of `insid dev` and `insid init`.

use std::{path::PathBuf, time::Duration};

use crate::config::{Bytes, Config};

/// The directory of an archive that nobody has chosen a place for.
pub(super) const OWN_DIRECTORY: &str = "archive";
/// The bound on its size, because it shares a disk with the store.
const OWN_BYTES_MAX: u64 = 10 << 30;
const DAY: Duration = Duration::from_secs(86_400);

/// Turns history on, if there is a `window`. `own` is its directory unless the configuration has a destination.
pub(super) fn turn_on(config: &mut Config, window: Option<Duration>, own: PathBuf) {
    let Some(window) = window else { return };
    (config.backup_history, config.backup_every) = (Some(window), config.backup_every.or(Some(window.min(DAY))));
    if config.backup_directory.is_none() && config.backup_bucket.is_empty() {
        (config.backup_directory, config.backup_keep) = (Some(own), 1);
        config.backup_history_bytes_max = Bytes(OWN_BYTES_MAX);
    }
}

/// The settings that [`turn_on`] has made, as names and values.
pub(super) fn settings(config: &Config) -> Vec<(&'static str, String)> {
    let Some((window, every)) = config.backup_history.zip(config.backup_every) else { return Vec::new() };
    let directory = config.backup_directory.as_deref().and_then(|path| std::path::absolute(path).ok());
    let mut settings = vec![
        ("backup_history", format!("{}ms", window.as_millis())),
        ("backup_every", format!("{}ms", every.as_millis())),
        ("backup_keep", config.backup_keep.to_string()),
        ("backup_history_bytes_max", config.backup_history_bytes_max.0.to_string()),
    ];
    settings.extend(directory.map(|path| ("backup_directory", path.display().to_string())));
    settings
}
