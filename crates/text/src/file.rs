//! Reads text files in UTF-8 or UTF-16, and handles byte-order marks.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

/// The longest file that is read, in bytes.
pub const BYTES_MAX: u64 = 16 << 20;

/// The byte-order mark, which some editors put before the text.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why a file cannot be read as text. The message is worded to follow the file's name and a colon.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file is missing, not readable, or a directory.
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    /// The file is longer than [`BYTES_MAX`].
    #[error("is longer than {BYTES_MAX} bytes")]
    TooLong,
    /// The file is in another encoding, or is no text at all.
    #[error("line {line} is not UTF-8 text: save the file as UTF-8")]
    NotUtf8 {
        /// The line of the first invalid character, counted from 1.
        line: usize,
    },
    /// A UTF-16 file is truncated or invalid.
    #[error("it begins as UTF-16, but is damaged: save the file as UTF-8")]
    DamagedUtf16,
    /// The file holds NUL characters, as UTF-16 without a byte-order mark does.
    #[error("it holds NUL characters, as UTF-16 without a byte-order mark does: save the file as UTF-8")]
    Nul,
}

/// Reads a text file, without its byte-order mark. Line ends and blanks stay as they are.
///
/// # Errors
/// When the file cannot be read, or is not text in UTF-8 or UTF-16.
pub fn read(path: &Path) -> Result<String, Error> {
    decode(&read_bytes(path)?)
}

/// Reads a file for [`decode`].
///
/// # Errors
/// When it cannot be read, or is too long.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(Error::TooLong);
    }
    Ok(bytes)
}

/// Decodes a text file's content, without its byte-order mark.
///
/// # Errors
/// When it is not text in UTF-8 or UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let text = match bytes {
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes)?,
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, text @ ..] | text => utf8(text)?,
    };
    if text.contains('\0') { Err(Error::Nul) } else { Ok(text) }
}

fn utf8(bytes: &[u8]) -> Result<String, Error> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let line_ends = bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        Error::NotUtf8 { line: line_ends + 1 }
    })?;
    Ok(text.to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Error::DamagedUtf16);
    }
    char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<_, _>>().map_err(|_| Error::DamagedUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"Zoë 🗝\"\r\n";

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let marked = format!("{BYTE_ORDER_MARK}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16_of(&marked, u16::to_le_bytes),
            utf16_of(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn what_is_no_text_is_refused_with_the_cause() {
        let cut_off = &utf16_of("\u{feff}ab", u16::to_le_bytes)[..5];
        for (bytes, expected) in [
            (&b"a\nb\ncaf\xe9"[..], "line 3 is not UTF-8 text: save the file as UTF-8"),
            (b"a\0b\0", "it holds NUL characters, as UTF-16 without a byte-order mark does: save the file as UTF-8"),
            (cut_off, "it begins as UTF-16, but is damaged: save the file as UTF-8"),
        ] {
            assert_eq!(decode(bytes).unwrap_err().to_string(), expected);
        }
        assert!(matches!(read(Path::new("/")), Err(Error::Read(_))));
        assert!(matches!(read(Path::new("/nowhere/at/all")), Err(Error::Read(_))));
    }
}
