//! Finds the header of a table, and turns its rows into records.

use text::file::BYTE_ORDER_MARK;

use super::{FORMAT_HINT, Numbered, Record, cells::Dialect, lines::Lines, record::Collection, refused, unix_ms};
use crate::failure::Failure;

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// How many lines are searched for the header, not counting blank ones.
const HEADER_LINES_MAX: usize = 10;

const NO_HEADER: &str = "no header names the columns key and value";
const EXPIRY_HINT: &str = "use a column `ttl_ms` (milliseconds to live) or `expires_at_ms` (milliseconds since 1970), \
    in plain digits, and with an empty cell for a key that never expires";

/// The columns that are imported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Key,
    KeyBase64,
    Value,
    ValueBase64,
    ExpiresAtMs,
    TtlMs,
    CollectionJson,
}

impl Column {
    fn named(name: &str) -> Option<Self> {
        match letters(name).trim_start_matches('\'') {
            "key" => Some(Self::Key),
            "keybase64" => Some(Self::KeyBase64),
            "collectionjson" => Some(Self::CollectionJson),
            "value" => Some(Self::Value),
            "valuebase64" => Some(Self::ValueBase64),
            "expiresatms" => Some(Self::ExpiresAtMs),
            "ttlms" => Some(Self::TtlMs),
            _ => None,
        }
    }
}

/// A column's name without case, white space, underscores, hyphens and double quotes.
fn letters(name: &str) -> String {
    name.chars().filter(|c| !c.is_whitespace() && !"_-\"".contains(*c)).map(|c| c.to_ascii_lowercase()).collect()
}

pub(super) struct Table {
    dialect: Dialect,
    names: Vec<String>,
    /// One for each name; `None` for a column that is not imported.
    columns: Vec<Option<Column>>,
    warnings: Warnings,
}

impl Table {
    /// Reads up to the end of the header.
    pub(super) fn open(lines: &mut Lines) -> Result<Self, Failure> {
        let (mut separators, mut warnings, mut first) = (SEPARATORS.to_vec(), Warnings::default(), None);
        for _ in 0..HEADER_LINES_MAX {
            let Some(line) = lines.next_filled()? else { break };
            let number = line.number;
            first.get_or_insert(number);
            if let Some(dialect) = separators.iter().find_map(|separator| header_dialect(&line.text, *separator)) {
                if dialect.is_padded {
                    let text = "the header has spaces after its separators, so spaces around all cells were removed";
                    warnings.add(number, text);
                }
                let names = dialect.split(line, lines)?;
                return Ok(Self { dialect, columns: columns(number, &names)?, names, warnings });
            }
            // Excel reads the separator from such a line.
            if let Some(declared) = line.text.trim_start_matches('"').strip_prefix("sep=") {
                separators.extend(declared.chars().next());
            } else if line.text.contains(char::is_alphanumeric) {
                warnings.add(number, "text above the header was skipped");
            }
        }
        Err(refused(first.unwrap_or(1), NO_HEADER, FORMAT_HINT))
    }

    /// The record of the next row that is not empty.
    pub(super) fn read(&mut self, lines: &mut Lines) -> Result<Option<Numbered>, Failure> {
        while let Some(line) = lines.next_filled()? {
            let number = line.number;
            // Skip the repeated header of a concatenated file.
            let is_header = |text: &str| text.split(self.dialect.separator).map(Column::named).eq(self.columns.clone());
            if line.text.strip_prefix(BYTE_ORDER_MARK).is_some_and(is_header) {
                continue;
            }
            let mut cells = self.dialect.split(line, lines)?;
            if cells.iter().all(|cell| cell.trim().is_empty()) {
                continue;
            }
            if cells.len() != self.names.len() {
                let noun = if cells.len() == 1 { "cell" } else { "cells" };
                let cause = format!("the row has {} {noun}, but the header has {}", cells.len(), self.names.len());
                let hint =
                    "give each column one cell, and put quotation marks around a cell that contains the separator";
                return Err(refused(number, cause, hint));
            }
            self.inspect(number, &cells);
            // The header says which columns have protective apostrophes: see `printer.rs`.
            for (cell, _) in cells
                .iter_mut()
                .zip(&self.names)
                .filter(|(cell, name)| cell.starts_with('\'') && name.starts_with('\''))
            {
                cell.remove(0);
            }
            return Ok(Some((number, self.record(number, &cells)?)));
        }
        Ok(None)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let show = |Warning { text, first_line, more }: &Warning| match more {
            0 => format!("line {first_line}: {text}"),
            _ => format!("line {first_line} and {more} more: {text}"),
        };
        self.warnings.0.iter().map(show).collect()
    }

    fn record(&self, line: u64, cells: &[String]) -> Result<Record, Failure> {
        let cell = |column| self.columns.iter().position(|it| *it == Some(column)).map_or("", |at| &*cells[at]);
        let milliseconds = |column, name| match cell(column).trim() {
            "" => Ok(None),
            text => parse_ms(text).map(Some).ok_or_else(|| {
                refused(line, format!("`{name}` must be a whole number of milliseconds, 1 or more"), EXPIRY_HINT)
            }),
        };
        let at_ms = milliseconds(Column::ExpiresAtMs, "expires_at_ms")?;
        let expires_at_ms = match milliseconds(Column::TtlMs, "ttl_ms")? {
            None => at_ms,
            Some(ttl_ms) if at_ms.is_none() => Some(unix_ms().saturating_add(ttl_ms)),
            Some(_) => return Err(refused(line, "the row has both `ttl_ms` and `expires_at_ms`", "empty one of them")),
        };
        let (value, base64) = (cell(Column::Value), cell(Column::ValueBase64).trim());
        let collection = Some(cell(Column::CollectionJson)).filter(|json| !json.is_empty()).map(serde_json::from_str);
        let collection: Option<Collection> = collection.transpose().map_err(|error| {
            let hint = "a spreadsheet may have cut the cell off: import the file as it was exported";
            refused(line, format!("`collection_json`: {}", super::cause(&error)), hint)
        })?;
        Ok(Record {
            key: cell(Column::Key).to_owned(),
            key_base64: Some(cell(Column::KeyBase64).trim().to_owned()).filter(|base64| !base64.is_empty()),
            value: ((base64.is_empty() && collection.is_none()) || !value.is_empty()).then(|| value.to_owned()),
            kind: collection.as_ref().map(|collection| collection.kind),
            continues: collection.as_ref().is_some_and(|collection| collection.continues),
            members: collection.map(|collection| collection.members),
            is_leased: false,
            value_base64: (!base64.is_empty()).then(|| base64.to_owned()),
            expires_at_ms,
        })
    }

    /// Warns of cells that are not imported, and of cells that are valid but often a mistake.
    fn inspect(&mut self, line: u64, cells: &[String]) {
        if cells == self.names {
            self.warnings.add(line, "a row repeats the header, and was imported as data");
        }
        let is_row = |text: &str| text.split(self.dialect.separator).count() == cells.len();
        if cells.iter().any(|cell| cell.lines().nth(1).is_some() && cell.lines().skip(1).all(is_row)) {
            self.warnings.add(line, "a quoted cell contains lines that look like rows; check its quotation marks");
        }
        let mut has_spaces = false;
        for (at, cell) in cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
            match (self.columns[at], self.names[at].trim()) {
                (None, "") => self.warnings.add(line, &format!("column {} has no name, and was not imported", at + 1)),
                (None, name) => self.warnings.add(line, &format!("column `{name}` was not imported")),
                (Some(Column::Key | Column::Value), name) if !name.starts_with('\'') => {
                    has_spaces |= cell.trim_matches([' ', '\u{a0}']) != cell
                }
                (Some(_), _) => {}
            }
        }
        if has_spaces && !self.dialect.is_padded {
            self.warnings.add(line, "a key or value starts or ends with a space, which was kept");
        }
    }
}

/// A positive whole number. It may end with `.0`, as pandas writes the numbers of a column that has empty cells.
fn parse_ms(text: &str) -> Option<u64> {
    text.strip_suffix(".0").unwrap_or(text).parse().ok().filter(|ms| *ms > 0)
}

/// The table's dialect, if `line` is a header with this separator.
fn header_dialect(line: &str, separator: char) -> Option<Dialect> {
    let columns: Vec<_> = line.split(separator).map(Column::named).collect();
    let is_padded = line.split(separator).skip(1).all(|name| name.starts_with(' '));
    // A Markdown table is not CSV: its ruler would become a key.
    (has_key_and_value(&columns) && !line.starts_with('|')).then_some(Dialect { separator, is_padded })
}

fn has_key_and_value(columns: &[Option<Column>]) -> bool {
    let has = |column| columns.contains(&Some(column));
    (has(Column::Key) || has(Column::KeyBase64)) && (has(Column::Value) || has(Column::ValueBase64))
}

/// The columns of a header. Refuses a name that suggests an expiry or an encoding, since skipping it would change the data.
fn columns(line: u64, names: &[String]) -> Result<Vec<Option<Column>>, Failure> {
    let mut columns = Vec::new();
    for name in names {
        let (column, letters, name) = (Column::named(name), letters(name), name.trim());
        let is_expiry = ["ttl", "pttl", "timetolive"].iter().any(|start| letters.starts_with(start));
        match column {
            Some(_) if columns.contains(&column) => {
                let cause = format!("the header names the column `{}` twice", name.to_lowercase());
                return Err(refused(line, cause, "rename or remove one of them"));
            }
            None if is_expiry || letters.contains("expir") => {
                let hint = format!("{EXPIRY_HINT}; or remove the column");
                return Err(refused(line, format!("the unit of column `{name}` is unknown"), &hint));
            }
            None if letters.contains("base64") || letters.ends_with("b64") => {
                let hint = "name it `value_base64` if it holds the values; or remove the column";
                return Err(refused(line, format!("the meaning of column `{name}` is unknown"), hint));
            }
            Some(_) | None => columns.push(column),
        }
    }
    if has_key_and_value(&columns) { Ok(columns) } else { Err(refused(line, NO_HEADER, FORMAT_HINT)) }
}

/// Each distinct warning once, in the order of their first lines.
#[derive(Default)]
struct Warnings(Vec<Warning>);

struct Warning {
    text: String,
    first_line: u64,
    /// How many other lines it applies to.
    more: u64,
}

impl Warnings {
    fn add(&mut self, line: u64, text: &str) {
        match self.0.iter_mut().find(|warning| warning.text == text) {
            Some(warning) => warning.more += 1,
            None => self.0.push(Warning { text: text.to_owned(), first_line: line, more: 0 }),
        }
    }
}
