//! The files that go into a new node's directory beside its configuration.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use host::files::write_durably;

use crate::{commands::Failure, config::Config};

/// The files of a new node, and the notes for the operator about them.
#[derive(Default)]
pub(super) struct Output {
    files: Vec<(&'static str, Vec<u8>)>,
    pub(super) notes: Vec<String>,
}

impl Output {
    /// Adds a file, and returns the value of the setting that names it.
    pub(super) fn add(&mut self, name: &'static str, content: impl Into<Vec<u8>>) -> Option<PathBuf> {
        self.files.push((name, content.into()));
        Some(name.into())
    }

    /// As [`Output::add`], with the content of the file at `source`, if there is one.
    pub(super) fn copy(&mut self, name: &'static str, source: Option<&Path>) -> Result<Option<PathBuf>, Failure> {
        Ok(source.map(read).transpose()?.and_then(|content| self.add(name, content)))
    }

    /// Copies the files for backups and the previous secret, and lets the settings name the copies.
    pub(super) fn copy_shared(&mut self, config: &mut Config) -> Result<(), Failure> {
        for (name, setting) in [
            ("instance_secret_previous", &mut config.instance_secret_previous_file),
            ("backup_credentials", &mut config.backup_credentials_file),
            ("backup_identity", &mut config.backup_identity_file),
            ("backup-ca.crt", &mut config.backup_ca_file),
        ] {
            *setting = self.copy(name, setting.as_deref())?;
        }
        Ok(())
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        self.files.iter().map(|(name, _)| *name).collect()
    }

    pub(super) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        self.files.iter().try_for_each(|(name, content)| write_durably(dir, name, content))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path)
        .with_context(|| format!("cannot read {}", path.display()))
        .map_err(|error| Failure::Usage(format!("{error:#}")))
}
