//! The history that a node with a password keeps unasked, in its data directory. It [gives way](archive::Share) to the store.
//!
//! Its directory is made together with a new or restored data directory, and so marks the nodes that have it by default.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use consensus::env::{Env, System};
use host::files::{create_private_dir, sync_dir};
use node::data_dir::DataDir;

use super::refusal;
use crate::config::{Config, ConfigError, Environment};

pub(crate) const VARIABLE: &str = "INSIDB_HISTORY";
pub(crate) const DIRECTORY: &str = "history";
const DAY: Duration = Duration::from_secs(86_400);

fn directory(config: &Config) -> PathBuf {
    config.data_dir.join(DIRECTORY)
}

/// Whether the configuration's history is this one.
pub(crate) fn is_in_use(config: &Config) -> bool {
    !config.is_named("backup_directory") && config.backup_directory == Some(directory(config))
}

/// Whether the variable asks for a history.
pub(crate) fn is_asked_for(environment: &Environment) -> bool {
    environment.get(VARIABLE).map(str::trim).is_some_and(|text| !text.is_empty() && !is_off(text))
}

fn is_off(text: &str) -> bool {
    ["off", "0", "none", "no", "false"].contains(&&*text.to_lowercase())
}

fn is_new(config: &Config) -> bool {
    !DataDir::exists(&config.data_dir) || DataDir::is_freshly_restored(&config.data_dir)
}

/// Whether `named` may be `own` or lie within it, by whatever path. A link, a second mount or a network share shows only in that a new file
/// appears in both.
fn may_be_within(named: &Path, own: &Path) -> bool {
    let probe = named.join(format!("probe-{:x}.part", System::new().random_u64()));
    let is_within = match fs::write(&probe, []) {
        Ok(()) => files_below(own).iter().any(|file| file.file_name() == probe.file_name()),
        Err(error) => error.kind() != ErrorKind::NotFound || named.starts_with(own),
    };
    drop(fs::remove_file(probe));
    is_within
}

/// The window that the variable or the default asks for.
fn window(config: &Config, environment: &Environment) -> Result<Option<Duration>, ConfigError> {
    let is_default = directory(config).is_dir() || is_new(config);
    match environment.get(VARIABLE).map(str::trim).filter(|text| !text.is_empty()) {
        None => Ok((is_default && config.peer_address.is_none()).then_some(DAY)),
        Some(text) if is_off(text) => Ok(None),
        Some(text) => match text::duration::parse(text) {
            Ok(window) if (Duration::from_secs(1)..=366 * DAY).contains(&window) => Ok(Some(window)),
            _ => Err(refusal(VARIABLE, "it must be `off`, or a time from 1s to 366d, as in 7d")),
        },
    }
}

/// Turns the history on in checked settings, unless they have their own. It goes to their destination if they name one.
pub(crate) fn add(config: &mut Config, environment: &Environment) -> Result<(), ConfigError> {
    let Some(window) = window(config, environment)?.filter(|_| config.backup_history.is_none()) else { return Ok(()) };
    if config.backup_every.is_some() {
        config.backup_history = Some(window);
    } else if config.peer_address.is_none() {
        (config.backup_history, config.backup_every) = (Some(window), Some(window.min(DAY)));
        (config.backup_directory, config.backup_keep) = (Some(directory(config)), 1);
        // A file may have named it without a value.
        config.forget("backup_directory");
    }
    Ok(())
}

/// Marks a new data directory, so call it before that is made. An existing one hands its history to a directory that is named now.
pub(crate) fn prepare(config: &Config) -> anyhow::Result<()> {
    let own = directory(config);
    if is_new(config) && !own.exists() {
        return if config.peer_address.is_none() { create_private_dir(&own) } else { Ok(()) };
    }
    let named = config
        .backup_directory
        .as_ref()
        .filter(|named| !files_below(&own).is_empty() && !is_in_use(config) && !may_be_within(named, &own));
    if let Some(named) = named.filter(|_| config.backup_history.is_some() && config.backup_recipients.is_empty()) {
        // After a failure the history reports the files that it lacks, and goes on from a new backup.
        drop(host::files::lock(&config.data_dir).and_then(|_lock| move_files(&own, named)));
    }
    Ok(())
}

fn move_files(from: &Path, to: &Path) -> anyhow::Result<()> {
    for file in files_below(from) {
        let target = to.join(file.strip_prefix(from)?);
        let (folder, unfinished) = (target.parent().unwrap_or(to), target.with_added_extension("part"));
        create_private_dir(folder)?;
        fs::copy(&file, &unfinished).and_then(|_| fs::File::open(&unfinished)?.sync_all())?;
        fs::rename(&unfinished, &target)?;
        sync_dir(folder).and(sync_dir(to))?;
        fs::remove_file(file)?;
    }
    Ok(())
}

/// The warning for a node that lacks the history which it was asked for, or which it has had.
pub(crate) fn warning(config: &Config, environment: &Environment) -> Option<String> {
    let asked = window(config, environment).ok()?;
    let has_had = environment.get(VARIABLE).is_none() && directory(config).is_dir();
    if config.backup_history.is_none() && (asked.is_some() || has_had) {
        Some(format!(
            "there is no undo, because the history of several nodes needs a destination that all share: set {VARIABLE}=1d, INSIDB_BACKUP_EVERY=1d, \
             and INSIDB_BACKUP_DIRECTORY or INSIDB_BACKUP_BUCKET"
        ))
    } else {
        (environment.get(VARIABLE).is_some() && config.backup_history != asked)
            .then(|| format!("{VARIABLE} has no effect, because `backup_history` is set"))
    }
}

/// Says at the start what the node keeps. Deletes the files of a history that has ended, once they are a day old.
pub(crate) async fn tend(config: Config) {
    let path = directory(&config);
    if let Some(window) = config.backup_history.filter(|_| is_in_use(&config)) {
        let window = text::duration::show(window);
        return tracing::info!(
            window,
            "the node keeps a history in its own volume, so a flush can be undone; {VARIABLE} changes that"
        );
    }
    let is_named = || config.backup_directory.as_ref().is_some_and(|named| may_be_within(named, &path));
    let ages = files_below(&path).into_iter().filter_map(|file| file.metadata().ok()?.modified().ok()?.elapsed().ok());
    let Some(age) = ages.min() else { return };
    // A single node without any history has had it turned off, and gets the space back at once.
    if config.peer_address.is_some() || config.backup_every.is_some() {
        tokio::time::sleep(DAY.saturating_sub(age)).await;
    }
    if is_named() {
        return;
    }
    // The folders stay. Without them, a history that is turned on again would wait for a share to be mounted.
    let deleted = files_below(&path).iter().try_for_each(fs::remove_file);
    tracing::info!(path = %path.display(), error = deleted.err().map(tracing::field::display), "deleted the files of the former history");
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries
        .flat_map(|entry| {
            if entry.file_type().is_ok_and(|it| it.is_dir()) { files_below(&entry.path()) } else { vec![entry.path()] }
        })
        .collect()
}
