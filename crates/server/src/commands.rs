//! The commands of `insid`, one file each.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use host::files::{self, create_private_dir};
use node::data_dir::WRITTEN_OFFLINE;

mod addresses;
mod certificates;
mod check_config;
mod dev;
mod dev_cluster;
mod health;
mod history;
mod init;
mod recover;
mod restore;
mod rollout;
mod root_key;
mod run;
mod shell;

pub(crate) use check_config::check_config;
pub(crate) use dev::dev;
pub(crate) use health::health;
pub(crate) use init::init;
pub(crate) use recover::recover;
#[cfg(not(test))]
pub(crate) use restore::check::check_restore;
pub(crate) use restore::restore;
pub(crate) use rollout::rollout;
pub(crate) use root_key::root_key;
pub(crate) use run::run;

use crate::{config::ConfigError, ineffective::IMAGE_VOLUME, owner::Owner, server::attention::NeedsAttention};

/// The failure of a command. The variant determines the exit code.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Bad usage or configuration: exit code 2.
    Usage(String),
    /// Anything else: exit code 1, or `attention_exit_code`.
    Other(anyhow::Error),
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        if error.is::<ConfigError>() { Self::Usage(format!("{error:#}")) } else { Self::Other(error) }
    }
}

/// Creates a data directory if it is missing, and checks that it can be locked.
///
/// # Errors
/// When it cannot be created, or another process has locked it.
fn prepare_data_dir(path: &Path) -> Result<(), Failure> {
    create_dir(path)?;
    files::lock(path).map(drop).map_err(unusable)
}

/// Runs a command that writes a data directory, and `other_files` in it. If root runs it, the files go to the directory's
/// owner, also after a failure.
fn for_owner<T>(dir: &Path, other_files: &[&str], command: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    let owner = Owner::of(dir);
    let done = command();
    let adopted = owner.map_or(Ok(()), |owner| owner.adopt(&[&WRITTEN_OFFLINE[..], other_files].concat()));
    done.and_then(|done| Ok(adopted.map(|()| done)?))
}

/// Creates a directory if it is missing.
fn create_dir(path: &Path) -> Result<(), Failure> {
    create_private_dir(path).map_err(|error| {
        let is_denied = error.downcast_ref().map(io::Error::kind) == Some(ErrorKind::PermissionDenied);
        match unusable(error) {
            Failure::Usage(message) if is_denied && path.parent() == Some(IMAGE_VOLUME.as_ref()) => Failure::Usage(format!(
                "{message}. The image runs as user 10001: use a named volume, or run `chown 10001:10001` on the host's directory"
            )),
            failure => failure,
        }
    })
}

/// Classifies a file error. A wrong path or missing permission is a usage error, with exit code 2.
fn unusable(error: anyhow::Error) -> Failure {
    match error.downcast_ref().map(io::Error::kind) {
        Some(
            ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::NotADirectory
            | ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::InvalidFilename,
        ) => Failure::Usage(format!("{error:#}")),
        _ => Failure::Other(error),
    }
}

impl Failure {
    /// The process's exit code.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Other(error) => error.downcast_ref().map_or(1, |end: &NeedsAttention| end.exit_code),
        }
    }

    /// The message for standard error, on one line.
    pub(crate) fn line(&self) -> String {
        let line = match self {
            Self::Usage(message) => message.clone(),
            Self::Other(error) => format!("{error:#}"),
        };
        text::secrets::redact(&line).replace('\n', " ")
    }
}
