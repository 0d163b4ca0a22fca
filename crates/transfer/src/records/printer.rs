//! Prints records as JSON lines, or as a table for spreadsheets.
//!
//! A line of a collection says whether another follows, so that an import notices a file that is cut off. That is known only with
//! the next record, so the printer holds one back.
//!
//! Each cell of a table begins with an apostrophe, so that a spreadsheet takes none for a formula, a number or a date.
//! The header's cells have one too, which tells an import to remove them. A spreadsheet that drops the apostrophes drops
//! the header's as well.

use std::{
    fs::File,
    io::{self, Seek, SeekFrom, Write},
    os::fd::AsFd,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{Args, ValueEnum};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use super::{
    member::Text,
    record::{Collection, NAMED_MAX, Record},
};

const COLUMNS: [&str; 7] =
    ["key", "value", "expires_at_ms", "key_base64", "value_base64", "database", "collection_json"];
/// The last line of an export that has failed, in either format. It has no separator, so a table takes it for a row that lacks cells.
pub(super) const FAILED: &str = r#"{"failed":"this export is incomplete"}"#;
/// Excel cuts a cell off after this many UTF-16 code units, and so does LibreOffice when it saves in Excel's format.
pub(super) const CELL_CHARS_MAX: usize = 32_767;
/// LibreOffice cuts a cell off after this many when it reads a CSV file.
pub(super) const LIBREOFFICE_CELL_CHARS_MAX: usize = 65_535;
/// The rows of a sheet in both programs, without the header.
const ROWS_MAX: u64 = (1 << 20) - 1;
/// Characters that XML does not have, and that a saved sheet therefore loses.
const NONCHARACTERS: [char; 2] = ['\u{fffe}', '\u{ffff}'];

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One JSON object on each line
    Jsonl,
    /// A table whose cells spreadsheets take as text
    Csv,
}

/// The option `--format`, and the state of the output in that format.
#[derive(Args)]
pub struct Printer {
    /// The format of the output
    #[arg(long, value_enum, default_value = "jsonl")]
    format: Format,
    /// Whether keys of further databases may come, so that a table needs a column for their numbers.
    #[arg(skip)]
    pub(crate) has_databases: bool,
    /// The number that the next keys get.
    #[arg(skip)]
    pub(crate) database: Option<u8>,
    /// The last record of a collection, which is not printed yet.
    #[arg(skip)]
    held: Option<Box<Record>>,
    #[arg(skip)]
    has_header: bool,
    #[arg(skip)]
    rows: u64,
    #[arg(skip)]
    long_rows: u64,
}

impl Printer {
    pub(crate) fn print(&mut self, record: Record, out: &mut Output) -> io::Result<()> {
        self.release(record.continues, out)?;
        let record = Record { database: self.database, ..record };
        if !record.is_collection() {
            return self.write(&record, out);
        }
        self.held = Some(record.into());
        Ok(())
    }

    pub(crate) fn print_library(&mut self, text: &[u8], out: &mut Output) -> io::Result<()> {
        self.end_key(out)?;
        self.write(&Record { library: Some(Text::new(text)), ..Record::default() }, out)
    }

    /// Ends the last collection, which is complete.
    pub(crate) fn end_key(&mut self, out: &mut Output) -> io::Result<()> {
        self.release(false, out)
    }

    /// Takes the last collection back, because it was deleted while it was read.
    pub(crate) fn retract(&mut self, out: &mut Output) -> io::Result<()> {
        let Some(held) = self.held.take().filter(|held| held.continues) else { return Ok(()) };
        self.write(&Record { vanished: true, members: Some(Vec::new()), ..*held }, out)
    }

    fn release(&mut self, more: bool, out: &mut Output) -> io::Result<()> {
        self.held.take().map_or(Ok(()), |held| self.write(&Record { more, ..*held }, out))
    }

    fn write(&mut self, record: &Record, out: &mut Output) -> io::Result<()> {
        if self.format == Format::Jsonl {
            return out.json(record);
        }
        self.print_header(out)?;
        let (key, key_base64) = cells(Some(&record.key), record.key_base64.as_ref());
        let (value, value_base64) = cells(record.value.as_ref(), record.value_base64.as_ref());
        let expiry = record.expires_at_ms.map(|at_ms| at_ms.to_string()).unwrap_or_default();
        let mut collection = String::new();
        if record.is_collection() || record.library.is_some() {
            let Record { kind, continues, more, vanished, members, library, .. } = record.clone();
            collection = terminal::escape::json(&Collection { kind, continues, more, vanished, members, library })?;
            for c in NONCHARACTERS.into_iter().chain([';']) {
                collection = collection.replace(c, &format!("\\u{:04x}", u32::from(c)));
            }
            if let Some(members @ [_, _, ..]) = record.members.as_deref().filter(|_| is_long(&collection)) {
                let (first, second) = members.split_at(members.len() / 2);
                self.write(&Record { members: Some(first.to_vec()), more: true, ..record.clone() }, out)?;
                return self.write(&Record { members: Some(second.to_vec()), continues: true, ..record.clone() }, out);
            }
        }
        let database = record.database.map(|number| number.to_string()).unwrap_or_default();
        let row = [key, value, &expiry, &key_base64, &value_base64, &database, &collection];
        self.rows += 1;
        if row.iter().any(|cell| is_long(cell)) {
            self.long_rows += 1;
            if self.long_rows <= NAMED_MAX {
                out.warn(&format!("{} has a cell that a spreadsheet would cut off", record.name()))?;
            }
        }
        self.print_row(row, out)
    }

    pub(crate) fn finish(mut self, out: &mut Output) -> Result<Exit, Failure> {
        self.end_key(out)?;
        if self.format == Format::Csv {
            self.print_header(out)?;
        }
        if let count @ 1.. = self.long_rows {
            out.warn(&format!(
                "{count} rows have cells that are too long for Excel. Do not import them from a saved sheet"
            ))?;
        }
        if self.rows > ROWS_MAX {
            out.warn(&format!("a spreadsheet loads only {ROWS_MAX} of the {} rows", self.rows))?;
        }
        Ok(Exit::Done)
    }

    fn print_header(&mut self, out: &mut Output) -> io::Result<()> {
        if std::mem::replace(&mut self.has_header, true) {
            return Ok(());
        }
        // Without the mark, Excel reads the file in a legacy encoding.
        out.bytes(text::file::BYTE_ORDER_MARK.to_string().as_bytes())?;
        self.print_row(COLUMNS, out)
    }

    fn print_row(&self, cells: [&str; 7], out: &mut Output) -> io::Result<()> {
        let shown = cells.iter().zip(COLUMNS).filter(|(_, column)| self.has_databases || *column != "database");
        let quote =
            |cell: &str| if cell.is_empty() { String::new() } else { format!("\"'{}\"", cell.replace('"', "\"\"")) };
        out.bytes((Vec::from_iter(shown.map(|(cell, _)| quote(cell))).join(",") + "\r\n").as_bytes())
    }
}

/// Ends the output of an export or an extract that has failed with a line that imports refuse. A person sees the error instead.
pub fn print_failure(out: &mut Output) -> io::Result<()> {
    if out.is_terminal { Ok(()) } else { out.line(FAILED).and_then(|()| out.flush()).or_else(|_| spoil_last_line()) }
}

/// A full disk has no space for a further line. A quotation mark in place of the last line break is invalid in both formats.
fn spoil_last_line() -> io::Result<()> {
    let mut file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let last = file.seek(SeekFrom::End(-1))?;
    file.set_len(last)?;
    file.write_all(b"\"")
}

/// Whether a spreadsheet would cut the cell off, which also holds an apostrophe.
fn is_long(cell: &str) -> bool {
    cell.encode_utf16().nth(CELL_CHARS_MAX - 1).is_some()
}

/// The cells for a text and for its base64, one of which is empty.
fn cells<'a>(text: Option<&'a String>, base64: Option<&String>) -> (&'a str, String) {
    match (text, base64) {
        (Some(text), None) if is_safe(text) => (text, String::new()),
        (Some(text), None) => ("", STANDARD.encode(text)),
        (_, base64) => ("", base64.cloned().unwrap_or_default()),
    }
}

/// Whether a text can stand in a cell. LibreOffice turns carriage returns into line feeds, and drops tabs from a sheet that it
/// saves. A spreadsheet that expects semicolons misreads the quoting, and begins a new cell after each semicolon and line feed.
fn is_safe(text: &str) -> bool {
    let is_formula = |cell: &str| cell.trim_start_matches(['"', ' ']).starts_with(['=', '+', '-', '@']);
    !text.contains(|c: char| (c.is_control() && c != '\n') || NONCHARACTERS.contains(&c))
        && !text.split([';', '\n']).skip(1).any(is_formula)
}
