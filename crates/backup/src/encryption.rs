//! Encrypts backups and pieces as age files (<https://age-encryption.org/v1>), and opens them again.

use std::{
    io::{self, Cursor, Read, Write},
    mem,
    sync::{Arc, Mutex, PoisonError},
};

use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient, pq, stream::StreamWriter, x25519};

use crate::Error;

const MAGIC: &[u8] = b"age-encryption.org/";

/// The public keys that can open what is written. Without any, nothing is encrypted.
#[derive(Clone, Default)]
pub struct Recipients(Vec<Arc<dyn Recipient + Send + Sync>>, Vec<String>);

/// The secret keys that open encrypted files.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn Identity + Send + Sync>>);

/// Encrypts a stream of bytes, a part at a time.
pub struct Encrypting {
    writer: StreamWriter<Output>,
    output: Output,
}

/// A buffer that can be emptied while the encryptor owns it.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Recipients {
    /// Parses keys as `age-keygen` prints them.
    ///
    /// # Errors
    /// A sentence that names the first wrong key by its place. It may be a secret, so it is not quoted.
    pub fn parse(keys: &[String]) -> Result<Self, String> {
        let parse = |(at, key): (usize, &String)| {
            let hint = if key.starts_with("AGE-SECRET") { "it is the secret one" } else { "`age-keygen` makes one" };
            #[expect(deprecated, reason = "`age-keygen` makes these keys by default")]
            let classic = key.trim().parse::<x25519::Recipient>().map(|key| Arc::new(key) as _);
            let key = classic.or_else(|_| key.trim().parse::<pq::Recipient>().map(|key| Arc::new(key) as _));
            key.map_err(|_| format!("entry {} is no public key such as \"age1…\": {hint}", at + 1))
        };
        let mut texts = Vec::from_iter(keys.iter().map(|key| key.trim().to_owned()));
        texts.sort();
        let recipients = Self(keys.iter().enumerate().map(parse).collect::<Result<_, _>>()?, texts);
        // Post-quantum keys cannot be mixed with others.
        recipients.begin().map_err(|error| error.to_string())?;
        Ok(recipients)
    }

    /// The keys as text, in order.
    pub fn texts(&self) -> &[String] {
        &self.1
    }

    /// Whether nothing is encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Begins a file. `None` if nothing is encrypted.
    ///
    /// # Errors
    /// If a key cannot be used.
    pub fn begin(&self) -> io::Result<Option<Encrypting>> {
        if self.is_empty() {
            return Ok(None);
        }
        let encryptor = Encryptor::with_recipients(self.0.iter().map(|key| &**key as _)).map_err(io::Error::other)?;
        let output = Output::default();
        Ok(Some(Encrypting { writer: encryptor.wrap_output(output.clone())?, output }))
    }

    /// Encrypts a whole file, if there is a recipient.
    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        let Some(mut encrypting) = self.begin()? else { return Ok(plain) };
        encrypting.writer.write_all(&plain)?;
        encrypting.finish()
    }
}

impl Encrypting {
    /// Adds bytes, and returns the encrypted ones that are ready.
    ///
    /// # Errors
    /// Only for a file of many exabytes.
    pub fn push(&mut self, plain: &[u8]) -> io::Result<Vec<u8>> {
        self.writer.write_all(plain).map(|()| self.output.take())
    }

    /// Returns the end of the file.
    ///
    /// # Errors
    /// As [`Encrypting::push`].
    pub fn finish(self) -> io::Result<Vec<u8>> {
        self.writer.finish().map(|output| output.take())
    }
}

impl Identities {
    /// Parses a file of `age-keygen`.
    ///
    /// # Errors
    /// A sentence that names the first wrong line, and does not quote it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = Vec::from_iter(text.lines().map(str::trim)).join("\n");
        let file = IdentityFile::from_buffer(lines.as_bytes()).map_err(|error| error.to_string())?;
        let keys = file.into_identities().map_err(|error| error.to_string())?;
        if keys.is_empty() { Err("it has no key: `age-keygen` makes one".to_owned()) } else { Ok(Self(keys)) }
    }

    /// Whether one of the keys opens what is written for `recipients`.
    pub fn suits(&self, recipients: &Recipients) -> bool {
        recipients.encrypt(Vec::new()).is_ok_and(|file| self.open(&file[..]).is_ok())
    }

    /// The content of `source`, decrypted if it is an age file.
    ///
    /// # Errors
    /// If the source cannot be read, or no key opens it.
    pub fn open<'a>(&self, mut source: impl Read + 'a) -> Result<Box<dyn Read + 'a>, Error> {
        let mut start = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start).map_err(Error::Source)?;
        let (is_encrypted, source) = (start == MAGIC, Cursor::new(start).chain(source));
        if !is_encrypted {
            return Ok(Box::new(source));
        }
        let decrypt = |file: Decryptor<_>| file.decrypt(self.0.iter().map(|key| &**key as _));
        match Decryptor::new_buffered(io::BufReader::new(source)).and_then(decrypt) {
            Ok(plain) => Ok(Box::new(plain)),
            Err(DecryptError::NoMatchingKeys) => Err(Error::Encrypted { has_identity: !self.0.is_empty() }),
            Err(DecryptError::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(Error::Source(error)),
            Err(error) => Err(Error::Damaged { place: "in its age header".to_owned(), detail: error.to_string() }),
        }
    }
}

impl Output {
    fn take(&self) -> Vec<u8> {
        mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
