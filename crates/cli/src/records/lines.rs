//! The lines of a file in UTF-8, or in UTF-16 with a byte-order mark. A line ends with LF, CRLF or CR.

use std::io::{self, BufRead, Cursor, Read};

use super::{FORMAT_HINT, refused};
use crate::failure::Failure;

/// The longest line or cell, in bytes. The largest key and value fit, however JSON escapes them.
pub(super) const TEXT_BYTES_MAX: usize = 256 << 20;

const ENCODING_HINT: &str = "save the file as UTF-8 (\"CSV UTF-8\" in Excel), or convert it from its encoding: \
    iconv -f WINDOWS-1252 -t UTF-8 FILE | insic import -";

/// File types that users import by mistake: their magic bytes, a description, and a hint.
const NOT_TEXT: [(&[u8], &str, &str); 4] = [
    (b"PK\x03\x04", "a spreadsheet or a ZIP archive", "save the sheet as \"CSV UTF-8\""),
    (b"\xd0\xcf\x11\xe0", "a spreadsheet", "save the sheet as \"CSV UTF-8\""),
    (b"\x1f\x8b", "compressed with gzip", "gunzip -c FILE | insic import -"),
    (b"\x28\xb5\x2f\xfd", "a backup, or compressed with zstd", "insic backup extract FILE --key NAME | insic import -"),
];

pub(super) struct Line {
    /// The line number, counted from 1.
    pub(super) number: u64,
    /// The text, including the line ending.
    pub(super) text: String,
}

pub(super) struct Lines {
    file: Box<dyn BufRead>,
    count: u64,
    unread: Option<Line>,
}

impl Lines {
    pub(super) fn open(mut file: Box<dyn BufRead>) -> Result<Self, Failure> {
        let mut start = Vec::new();
        file.by_ref().take(4).read_to_end(&mut start).map_err(unreadable)?;
        if let Some((_, kind, hint)) = NOT_TEXT.iter().find(|(magic, ..)| start.starts_with(magic)) {
            return Err(Failure::usage(format!("the file is {kind}"), *hint));
        }
        let undecodable = |error| Failure::usage(format!("the file cannot be imported: {error}"), FORMAT_HINT);
        match start[..] {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                file.read_to_end(&mut start).map_err(unreadable)?;
                start = text::file::decode(&start).map_err(undecodable)?.into_bytes();
            }
            [0xef, 0xbb, 0xbf, ..] => drop(start.drain(..3)),
            _ if start.contains(&0) => return Err(undecodable(text::file::Error::Nul)),
            _ => {}
        }
        Ok(Self { file: Box::new(Cursor::new(start).chain(file)), count: 0, unread: None })
    }

    /// The next line, or `None` at the end of the file.
    pub(super) fn next(&mut self) -> Result<Option<Line>, Failure> {
        if let Some(line) = self.unread.take() {
            return Ok(Some(line));
        }
        self.count += 1;
        let mut bytes = Vec::new();
        loop {
            let buffer = self.file.fill_buf().map_err(unreadable)?;
            let length = match bytes.last() {
                Some(b'\r') => usize::from(buffer.starts_with(b"\n")),
                _ => buffer.iter().position(|byte| b"\r\n".contains(byte)).map_or(buffer.len(), |end| end + 1),
            };
            bytes.extend_from_slice(&buffer[..length]);
            self.file.consume(length);
            if bytes.len() > TEXT_BYTES_MAX {
                return Err(refused(self.count, format!("the line is over {TEXT_BYTES_MAX} bytes long"), FORMAT_HINT));
            }
            if length == 0 || bytes.ends_with(b"\n") {
                break;
            }
        }
        let text = String::from_utf8(bytes).map_err(|_| refused(self.count, "the text is not UTF-8", ENCODING_HINT))?;
        Ok((!text.is_empty()).then_some(Line { number: self.count, text }))
    }

    /// The next line that is not blank. Ctrl-Z, which some Windows programs append to a file, counts as blank.
    pub(super) fn next_filled(&mut self) -> Result<Option<Line>, Failure> {
        while let Some(line) = self.next()? {
            if line.text.contains(|c: char| !c.is_whitespace() && c != '\u{1a}') {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    /// Makes `line` the next line again.
    pub(super) fn unread(&mut self, line: Line) {
        self.unread = Some(line);
    }
}

fn unreadable(error: io::Error) -> Failure {
    Failure::usage(format!("the file cannot be read: {error}"), "check the path")
}
