//! Prints records as JSON lines, or as a table for spreadsheets.
//!
//! Each cell of a table begins with an apostrophe, so that a spreadsheet takes none for a formula, a number or a date.
//! The header's cells have one too, which tells an import to remove them. A spreadsheet that drops the apostrophes drops
//! the header's as well.

use std::io;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{Args, ValueEnum};

use super::{Record, record::Collection};
use crate::failure::{Exit, Failure};
use crate::output::Output;

const COLUMNS: [&str; 6] = ["key", "value", "expires_at_ms", "key_base64", "value_base64", "collection_json"];
/// Excel cuts a cell off after this many characters.
const CELL_CHARS_MAX: usize = 32_767;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One JSON object on each line
    Jsonl,
    /// A table whose cells spreadsheets take as text
    Csv,
}

#[derive(Args)]
pub(crate) struct Printer {
    /// The format of the output
    #[arg(long, value_enum, default_value = "jsonl")]
    format: Format,
    #[arg(skip)]
    has_header: bool,
    #[arg(skip)]
    long_cells: u64,
}

impl Printer {
    pub(crate) fn print(&mut self, record: &Record, out: &mut Output) -> io::Result<()> {
        if self.format == Format::Jsonl {
            return out.json(record);
        }
        self.print_header(out)?;
        let (key, key_base64) = cells(Some(&record.key), record.key_base64.as_ref());
        let (value, value_base64) = cells(record.value.as_ref(), record.value_base64.as_ref());
        let expiry = record.expires_at_ms.map(|at_ms| at_ms.to_string()).unwrap_or_default();
        let collection = match (record.kind, record.members.clone()) {
            (Some(kind), Some(members)) => {
                crate::escape::json(&Collection { kind, continues: record.continues, members })?.replace(';', "\\u003b")
            }
            _ => String::new(),
        };
        let row = [key, value, &expiry, &key_base64, &value_base64, &collection];
        self.long_cells +=
            row.iter().filter(|cell| cell.encode_utf16().nth(CELL_CHARS_MAX - 1).is_some()).count() as u64;
        print_row(row, out)
    }

    pub(crate) fn finish(mut self, out: &mut Output) -> Result<Exit, Failure> {
        if self.format == Format::Csv {
            self.print_header(out)?;
        }
        if let count @ 1.. = self.long_cells {
            out.notice(&format!(
                "warning: {count} cells are too long for Excel, which would cut them off when it saves"
            ))?;
        }
        Ok(Exit::Done)
    }

    fn print_header(&mut self, out: &mut Output) -> io::Result<()> {
        if std::mem::replace(&mut self.has_header, true) {
            return Ok(());
        }
        // Without the mark, Excel reads the file in a legacy encoding.
        out.bytes(text::file::BYTE_ORDER_MARK.to_string().as_bytes())?;
        print_row(COLUMNS, out)
    }
}

/// The cells for a text and for its base64, one of which is empty.
fn cells<'a>(text: Option<&'a String>, base64: Option<&String>) -> (&'a str, String) {
    match (text, base64) {
        (Some(text), None) if is_safe(text) => (text, String::new()),
        (Some(text), None) => ("", STANDARD.encode(text)),
        (_, base64) => ("", base64.cloned().unwrap_or_default()),
    }
}

/// Whether a text can stand in a cell. A spreadsheet that expects semicolons misreads the quoting, and begins a new cell
/// after each semicolon and line break.
fn is_safe(text: &str) -> bool {
    let is_formula = |cell: &str| cell.trim_start_matches(['"', ' ', '\t']).starts_with(['=', '+', '-', '@']);
    !text.contains(|c: char| c.is_control() && !"\t\r\n".contains(c))
        && !text.split([';', '\r', '\n']).skip(1).any(is_formula)
}

fn print_row(cells: [&str; 6], out: &mut Output) -> io::Result<()> {
    let cells =
        cells.map(|cell| if cell.is_empty() { String::new() } else { format!("\"'{}\"", cell.replace('"', "\"\"")) });
    out.bytes((cells.join(",") + "\r\n").as_bytes())
}
