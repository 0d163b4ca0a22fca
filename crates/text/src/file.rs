//! Reads text files in UTF-8 or UTF-16, and handles byte-order marks.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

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
    let mut decoded = Vec::new();
    in_utf8(bytes).and_then(|mut text| text.read_to_end(&mut decoded)).map_err(|_| Error::DamagedUtf16)?;
    let text = String::from_utf8(decoded).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        Error::NotUtf8 { line: memchr::memchr_iter(b'\n', valid).count() + 1 }
    })?;
    if text.contains('\0') { Err(Error::Nul) } else { Ok(text) }
}

/// Removes a byte-order mark, and converts UTF-16 that has one. Any other bytes pass unchecked.
///
/// # Errors
/// Those of `file`. A read of damaged UTF-16 fails with [`Error::DamagedUtf16`].
pub fn in_utf8<'a>(mut file: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let mut start = Vec::new();
    file.by_ref().take(3).read_to_end(&mut start)?;
    let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
    let file = Cursor::new(start.split_off(mark_bytes)).chain(file);
    if encoding == UTF_8 {
        return Ok(Box::new(file));
    }
    Ok(Box::new(BufReader::new(Decoded { file, decoder: Some(encoding.new_decoder_without_bom_handling()) })))
}

/// Reads through a decoder, which is gone after the end of the file. Its buffers must have room for a character.
struct Decoded<R> {
    file: R,
    decoder: Option<Decoder>,
}

impl<R: BufRead> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let input = self.file.fill_buf()?;
            let is_last = input.is_empty();
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(input, buffer, is_last);
            self.file.consume(read);
            self.decoder.take_if(|_| is_last);
            match result {
                DecoderResult::Malformed(..) => return Err(io::Error::other(Error::DamagedUtf16)),
                _ if written > 0 => return Ok(written),
                _ => {}
            }
        }
        Ok(0)
    }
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
