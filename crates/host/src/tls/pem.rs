//! Certificates and private keys in PEM files.

use std::path::Path;

use anyhow::{anyhow, bail, ensure};
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{Error, PemObject},
};

/// The word that marks the PEM section of an encrypted key.
const ENCRYPTED: &[u8] = b"ENCRYPTED";
/// Appended to the error for a file without PEM sections. Windows usually exports a different format.
const EXPECTED: &str = ": it must be in PEM, with a line that begins with -----BEGIN";

/// Reads a PEM file. Text outside its sections may be in any ASCII-compatible encoding.
///
/// # Errors
/// When it cannot be read.
pub fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = text::file::read_bytes(path).map_err(|error| anyhow!("{} {error}", path.display()))?;
    Ok(text::file::decode(&bytes).map_or(bytes, String::into_bytes))
}

/// Parses the certificates in a PEM file's content. `path` is used only in error messages.
///
/// # Errors
/// When there is none, or one is damaged.
pub fn certificates(pem: &[u8], path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let chain = found.map_err(|error| anyhow!("{} is damaged: {}", path.display(), fault(&error)))?;
    ensure!(!chain.is_empty(), "{} holds no certificate{EXPECTED}", path.display());
    Ok(chain)
}

/// Parses the private key in a PEM file's content. `path` is used only in error messages.
///
/// # Errors
/// When there is none, or it is damaged or encrypted.
pub(crate) fn private_key(pem: &[u8], path: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    let shown = path.display();
    match PrivateKeyDer::from_pem_slice(pem) {
        Ok(key) => Ok(key),
        Err(_) if pem.windows(ENCRYPTED.len()).any(|part| part == ENCRYPTED) => {
            bail!("the key in {shown} is encrypted: save it without a passphrase, as `openssl pkey` does")
        }
        Err(Error::NoItemsFound) => bail!("{shown} holds no private key{EXPECTED}"),
        Err(error) => bail!("{shown} is damaged: {}", fault(&error)),
    }
}

/// Describes a PEM error without quoting the file, which may hold a private key.
fn fault(error: &Error) -> &'static str {
    match error {
        Error::MissingSectionEnd { .. } => "a section has no end",
        Error::IllegalSectionStart { .. } => "a section's first line is malformed",
        Error::Base64Decode(_) => "a section is no base64",
        _ => "it cannot be read as PEM",
    }
}
