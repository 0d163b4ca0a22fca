//! Secrets that `insic` makes itself. The cluster gets only their hashes.

use std::{
    fs::{self, DirBuilder},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};

use crate::failure::{Exit, Failure};
use crate::output::Output;

pub(super) const PREFIX: &str = "insi_";
const MOVE_AWAY: &str = "move the file away to get a new secret";
const RANDOM_BYTES: usize = 32;
const FILE_NAME_BYTES_MAX: usize = 255;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// The source of a new tenant's or alias's secret.
#[derive(Clone)]
pub(super) enum Secret {
    Hash(String),
    File(PathBuf),
    /// The entry has no hash, and the command no `--secrets`.
    Missing,
}

impl Secret {
    /// The source for the tenant with this label, or for one of its aliases.
    pub(super) fn choose(hash: Option<&String>, dir: Option<&Path>, label: &str, alias: Option<&str>) -> Self {
        let alias = alias.map(|name| format!(".{}", utf8_percent_encode(name, ESCAPED))).unwrap_or_default();
        match (hash, dir) {
            (Some(hash), _) => Self::Hash(hash.clone()),
            (None, Some(dir)) => Self::File(dir.join(format!("{label}{alias}.key"))),
            (None, None) => Self::Missing,
        }
    }

    /// `None` if the secret is yet to be made.
    pub(super) fn known_hash(&self) -> Result<Option<String>, Failure> {
        match self {
            Self::Hash(hash) => Ok(Some(hash.clone())),
            Self::File(path) => Ok(read(path)?.map(|key| hash(&key))),
            Self::Missing => Ok(None),
        }
    }

    /// As [`Secret::known_hash`], but `None` for a file that another run has just made, and may still discard.
    pub(super) fn lasting_hash(&self) -> Result<Option<String>, Failure> {
        let Self::File(path) = self else { return self.known_hash() };
        match fs::File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Ok(file) if matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)) => Ok(None),
            _ => self.known_hash(),
        }
    }

    /// Checks that a new file can be written, and leaves nothing behind.
    pub(super) fn check_writable(&self) -> Result<(), Failure> {
        let Self::File(path) = self else { return Ok(()) };
        if path.exists() {
            return Ok(());
        }
        if path.file_name().is_some_and(|name| name.len() > FILE_NAME_BYTES_MAX) {
            return Err(unwritable(path, &io::Error::other("the name is too long. Give the entry a secret_sha256")));
        }
        let dir = path.ancestors().skip(1).find(|dir| dir.exists()).unwrap_or(Path::new("."));
        tempfile::tempfile_in(dir).map(drop).map_err(|error| unwritable(path, &error))
    }

    /// Names the file in a refusal that its old secret may have caused.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        match self {
            Self::File(path) if path.exists() && failure.exit() == Exit::Usage => Failure::usage(
                format!("{failure}. The secret is from {}: move that file away to get a new one", path.display()),
                "",
            ),
            Self::File(_) | Self::Hash(_) | Self::Missing => failure,
        }
    }
}

/// `insic keys secret`.
pub(crate) fn print_new(out: &mut Output) -> Result<Exit, Failure> {
    let key = generate();
    let secret_sha256 = hash(&key);
    if out.json {
        out.json(&serde_json::json!({ "key": key, "secret_sha256": secret_sha256 }))?;
    } else {
        out.line(&format!("key            {key}"))?;
        out.line(&format!("secret_sha256  {secret_sha256}"))?;
    }
    Ok(Exit::Done)
}

pub(super) fn parse_hash(text: &str) -> Result<String, &'static str> {
    if text.len() != 64 || hex::decode(text).is_err() {
        return Err(
            "it must be the 64 hexadecimal digits that `insic keys secret` prints, and never the secret itself",
        );
    }
    Ok(text.to_ascii_lowercase())
}

pub(super) struct SecretFile {
    path: PathBuf,
    pub(super) hash: String,
    /// The file, if this run has made it. It is locked until the cluster has taken its secret, or it is discarded.
    new: Option<fs::File>,
}

impl SecretFile {
    /// Writes a new secret. If the file exists, its secret is taken instead: a run that broke off has left it, or one that runs now.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        // Another run may write the file, and discard it again, at any moment.
        loop {
            if let Some(key) = read(&path)? {
                return Ok(Self { path, hash: hash(&key), new: None });
            }
            let key = generate();
            if let new @ Some(_) = create(&path, &key).map_err(|error| unwritable(&path, &error))? {
                return Ok(Self { path, hash: hash(&key), new });
            }
        }
    }

    pub(super) fn is_new(&self) -> bool {
        self.new.is_some()
    }

    /// Removes the file of a secret that the cluster has not taken.
    pub(super) fn discard(self) -> Result<(), Failure> {
        let removed = if self.is_new() { fs::remove_file(&self.path) } else { Ok(()) };
        removed.map_err(|error| Failure::usage(format!("cannot remove {}: {error}", self.path.display()), ""))
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot write {}: {error}", path.display()), "")
}

/// Returns the locked file, or `None` if another run has been faster.
fn create(path: &Path, key: &str) -> io::Result<Option<fs::File>> {
    let dir = path.parent().expect("the path ends in a file's name");
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    writeln!(file, "{key}")?;
    file.as_file().sync_all()?;
    file.as_file().lock()?;
    match file.persist_noclobber(path).map_err(io::Error::from) {
        Ok(file) => fs::File::open(dir)?.sync_all().map(|()| Some(file)),
        // A broken link is an error: it stays in the way, and cannot be read.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && !path.is_symlink() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The secret in a file, or `None` if there is no file.
fn read(path: &Path) -> Result<Option<String>, Failure> {
    let text = match path.exists().then(|| text::file::read(path)) {
        None => return Ok(None),
        // Another run has just discarded it.
        Some(Err(text::file::Error::Read(error))) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Some(read) => read.map_err(|error| Failure::usage(format!("{}: {error}", path.display()), MOVE_AWAY))?,
    };
    let random = text.trim().strip_prefix(PREFIX).and_then(|random| URL_SAFE_NO_PAD.decode(random).ok());
    if random.is_none_or(|random| random.len() != RANDOM_BYTES) {
        return Err(Failure::usage(
            format!("{} must hold one `insi_` key, and nothing else", path.display()),
            MOVE_AWAY,
        ));
    }
    Ok(Some(text.trim().to_owned()))
}

fn generate() -> String {
    let mut random = [0; RANDOM_BYTES];
    getrandom::fill(&mut random).expect("the operating system always has randomness once it has started");
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

fn hash(key: &str) -> String {
    hex::encode(Sha256::digest(key))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_file_that_another_run_discards_is_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("shop.key");
        let run = || (0..25).for_each(|_| SecretFile::open(path.clone()).and_then(SecretFile::discard).unwrap());
        thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(run))));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_new_file_replaces_no_secret_while_its_run_may_discard_it() {
        let dir = tempfile::tempdir().unwrap();
        let (file, secret) =
            (SecretFile::open(dir.path().join("shop.key")).unwrap(), Secret::File(dir.path().join("shop.key")));
        assert_eq!(secret.lasting_hash().unwrap(), None);
        let hash = file.hash.clone();
        drop(file);
        assert_eq!(secret.lasting_hash().unwrap(), Some(hash));
    }

    #[test]
    fn a_broken_link_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("shop.key");
        std::os::unix::fs::symlink("nowhere", &path).unwrap();
        assert!(SecretFile::open(path).is_err_and(|failure| failure.to_string().contains("cannot write")));
    }
}
