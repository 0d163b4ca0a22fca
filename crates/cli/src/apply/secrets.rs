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
            Self::File(path) if path.exists() => match read(path) {
                // Another run has discarded it.
                Err(_) if !path.exists() => Ok(None),
                key => Ok(Some(hash(&key?))),
            },
            Self::File(_) | Self::Missing => Ok(None),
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
    pub(super) is_new: bool,
}

impl SecretFile {
    /// Writes a new secret. If the file exists, its secret is taken instead: a run that broke off has left it, or one that runs now.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        let new = generate();
        // The directory of an existing secret may be read-only.
        let created = if path.is_file() { Err(io::ErrorKind::AlreadyExists.into()) } else { create(&path, &new) };
        let (key, is_new) = match created {
            Ok(()) => (new, true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_file() => (read(&path)?, false),
            Err(error) => return Err(unwritable(&path, &error)),
        };
        Ok(Self { path, hash: hash(&key), is_new })
    }

    /// Removes the file of a secret that the cluster has not taken.
    pub(super) fn discard(self) -> Result<(), Failure> {
        let removed = if self.is_new { fs::remove_file(&self.path) } else { Ok(()) };
        removed.map_err(|error| Failure::usage(format!("cannot remove {}: {error}", self.path.display()), ""))
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot write {}: {error}", path.display()), "")
}

fn create(path: &Path, key: &str) -> io::Result<()> {
    let dir = path.parent().expect("the path ends in a file's name");
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    writeln!(file, "{key}")?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?;
    fs::File::open(dir)?.sync_all()
}

/// The secret in a file.
fn read(path: &Path) -> Result<String, Failure> {
    let text =
        text::file::read(path).map_err(|error| Failure::usage(format!("{}: {error}", path.display()), MOVE_AWAY))?;
    let random = text.trim().strip_prefix(PREFIX).and_then(|random| URL_SAFE_NO_PAD.decode(random).ok());
    if random.is_none_or(|random| random.len() != RANDOM_BYTES) {
        return Err(Failure::usage(
            format!("{} must hold one `insi_` key, and nothing else", path.display()),
            MOVE_AWAY,
        ));
    }
    Ok(text.trim().to_owned())
}

fn generate() -> String {
    let mut random = [0; RANDOM_BYTES];
    getrandom::fill(&mut random).expect("the operating system always has randomness once it has started");
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

fn hash(key: &str) -> String {
    hex::encode(Sha256::digest(key))
}
