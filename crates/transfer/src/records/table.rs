//! Finds the header of a table, and turns its rows into records.

use terminal::failure::Failure;
use text::file::BYTE_ORDER_MARK;

use super::{
    cells::Dialect,
    faults::{FORMAT_HINT, Finding, refused},
    lines::Lines,
    printer::{CELL_CHARS_MAX, FAILED, LIBREOFFICE_CELL_CHARS_MAX},
    record::{Collection, NAMED_MAX, Numbered, Record, parse_ms, unix_ms},
};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// How many lines are searched for the header, not counting blank ones.
const HEADER_LINES_MAX: usize = 10;

const NO_HEADER: &str = "no header names the columns key and value";
const EXPIRY_HINT: &str = "name it `ttl_ms` (milliseconds to live) or `expires_at_ms` (milliseconds since 1970)";

/// The columns that are imported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Key,
    KeyBase64,
    Value,
    ValueBase64,
    ExpiresAtMs,
    TtlMs,
    Database,
    CollectionJson,
}

impl Column {
    fn named(name: &str) -> Option<Self> {
        match letters(name).trim_start_matches('\'') {
            "key" => Some(Self::Key),
            "keybase64" => Some(Self::KeyBase64),
            "collectionjson" => Some(Self::CollectionJson),
            "database" | "db" => Some(Self::Database),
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
    /// The number of rows with a cell that seems to be cut off.
    cut_rows: u64,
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
                return Ok(Self { dialect, columns: columns(number, &names)?, names, warnings, cut_rows: 0 });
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
            if line.text.trim_end() == FAILED {
                return Ok(Some((number, serde_json::from_str(FAILED).expect("it is a record"))));
            }
            // Skip the repeated header of a concatenated file.
            let header = || self.names.iter().map(|name| Column::named(name));
            let is_header = |text: &str| text.split(self.dialect.separator).map(Column::named).eq(header());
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
            let is_cut = self.looks_cut(&cells);
            // The header says which columns have protective apostrophes: see `printer.rs`.
            for (cell, _) in cells
                .iter_mut()
                .zip(&self.names)
                .filter(|(cell, name)| cell.starts_with('\'') && name.starts_with('\''))
            {
                cell.remove(0);
            }
            let record = self.record(number, &cells)?;
            // An exported row that is cut off before its collection looks like one with an empty value.
            let is_export = self.names.last().is_some_and(|name| name == "'collection_json");
            if is_export && lines.is_unterminated && record.value.as_deref() == Some("") {
                let hint = "export again; if the row is complete, end it with a line break";
                return Err(refused(number, "the file is cut off in this row", hint));
            }
            if is_cut {
                self.cut_rows += 1;
                let name = if self.cut_rows > NAMED_MAX { "a further key".to_owned() } else { record.name() };
                let cause = "has the length at which a spreadsheet cuts cells off; compare it with the original";
                self.warnings.add_loss(number, &format!("a cell of {name} {cause}"));
            }
            return Ok(Some((number, record)));
        }
        Ok(None)
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let show = |Warning { text, is_loss, first_line, more }: &Warning| {
            let more = if *more == 0 { String::new() } else { format!(" and {more} more") };
            Finding { text: format!("line {first_line}{more}: {text}"), is_loss: *is_loss }
        };
        self.warnings.0.iter().map(show).collect()
    }

    fn record(&mut self, line: u64, cells: &[String]) -> Result<Record, Failure> {
        let cell = |column| self.columns.iter().position(|it| *it == Some(column)).map_or("", |at| &*cells[at]);
        let mut ignore =
            |name, cause: &str| self.warnings.add_loss(line, &format!("`{name}` was not imported, {cause}"));
        // Of two columns for the same thing, the first wins.
        let mut second = |(first, first_name), (column, name)| match (cell(first), cell(column).trim()) {
            ("", text) | (_, text @ "") => text,
            _ => {
                ignore(name, &format!("because the row has `{first_name}`"));
                ""
            }
        };
        let key_base64 = second((Column::Key, "key"), (Column::KeyBase64, "key_base64"));
        let (value, base64) =
            (cell(Column::Value), second((Column::Value, "value"), (Column::ValueBase64, "value_base64")));
        let (at, ttl) = (cell(Column::ExpiresAtMs).trim(), cell(Column::TtlMs).trim());
        let mut milliseconds = |text: &str, name| {
            let ms = parse_ms(text).filter(|ms| *ms > 0);
            if ms.is_none() && !text.is_empty() {
                ignore(name, "because it is not a whole number of milliseconds, 1 or more, in plain digits");
            }
            ms
        };
        let (at_ms, ttl_ms) = (milliseconds(at, "expires_at_ms"), milliseconds(ttl, "ttl_ms"));
        if at_ms.is_some() && ttl_ms.is_some() {
            ignore("ttl_ms", "because the row has `expires_at_ms`");
        }
        let expires_at_ms = at_ms.or_else(|| ttl_ms.map(|ttl_ms| unix_ms().saturating_add(ttl_ms)));
        let database = cell(Column::Database).trim();
        let number = parse_ms(database).and_then(|number| u8::try_from(number).ok());
        if number.is_none() && !database.is_empty() {
            let hint = "write a number from 0 to 15, or leave the cell empty";
            return Err(refused(line, "`database` is not the number of a database", hint));
        }
        let collection = Some(cell(Column::CollectionJson)).filter(|json| !json.is_empty()).map(serde_json::from_str);
        let collection: Option<Collection> = collection.transpose().map_err(|error| {
            let hint = "a spreadsheet may have cut the cell off: import the file as it was exported";
            refused(line, format!("`collection_json`: {}", super::faults::cause(&error)), hint)
        })?;
        let has_value = (base64.is_empty() && collection.is_none()) || !value.is_empty();
        let Collection { kind, continues, more, vanished, members, library } = collection.unwrap_or_default();
        Ok(Record {
            database: number,
            key: cell(Column::Key).to_owned(),
            key_base64: (!key_base64.is_empty()).then(|| key_base64.to_owned()),
            value: has_value.then(|| value.to_owned()),
            kind,
            continues,
            more,
            vanished,
            members,
            library,
            failed: None,
            is_leased: false,
            value_base64: (!base64.is_empty()).then(|| base64.to_owned()),
            expires_at_ms,
        })
    }

    /// Whether an imported cell has exactly the length that Excel or LibreOffice leaves of a longer one.
    fn looks_cut(&self, cells: &[String]) -> bool {
        let imported = cells.iter().zip(&self.columns).filter(|(_, column)| column.is_some());
        imported.filter(|(cell, _)| cell.len() >= CELL_CHARS_MAX - 1).any(|(cell, _)| {
            // A spreadsheet may drop the apostrophe, or half of a surrogate pair.
            let chars = cell.encode_utf16().count();
            [CELL_CHARS_MAX, LIBREOFFICE_CELL_CHARS_MAX].iter().any(|max| (max - 1..=*max).contains(&chars))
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
                (None, "") => {
                    self.warnings.add_loss(line, &format!("column {} has no name, and was not imported", at + 1))
                }
                (None, name) => {
                    self.warnings.add_loss(line, &format!("column `{name}` was not imported{}", advice(name)))
                }
                (Some(Column::Key | Column::Value), name) if !name.starts_with('\'') => {
                    has_spaces |= cell.trim_matches([' ', '\u{a0}']) != cell
                }
                // An export has its carriage returns in base64.
                (Some(Column::Key | Column::Value), _) if cell.contains('\r') => {
                    self.warnings
                        .add(line, "a carriage return was kept, which a change of line endings may have added");
                }
                (Some(_), _) => {}
            }
        }
        if has_spaces && !self.dialect.is_padded {
            self.warnings.add(line, "a key or value starts or ends with a space, which was kept");
        }
    }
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

/// More words for a column that is not imported, if its name suggests an expiry or an encoding.
fn advice(name: &str) -> String {
    let letters = letters(name);
    if ["ttl", "pttl", "timetolive"].iter().any(|start| letters.starts_with(start)) || letters.contains("expir") {
        format!(", because its unit is unknown, so it makes no key expire. To use it, {EXPIRY_HINT}")
    } else if letters.contains("base64") || letters.ends_with("b64") {
        ". If it holds the values, name it `value_base64`".to_owned()
    } else {
        String::new()
    }
}

/// The columns of a header. Of several names for one column, the first of the shortest is used: `key` rather than `_key`.
fn columns(line: u64, names: &[String]) -> Result<Vec<Option<Column>>, Failure> {
    let chosen = |column| {
        let named = names.iter().enumerate().filter(|(_, name)| Column::named(name) == Some(column));
        named.min_by_key(|(_, name)| name.trim().len()).map(|(at, _)| at)
    };
    let column = |(at, name): (usize, &String)| Column::named(name).filter(|column| chosen(*column) == Some(at));
    let columns: Vec<_> = names.iter().enumerate().map(column).collect();
    if has_key_and_value(&columns) { Ok(columns) } else { Err(refused(line, NO_HEADER, FORMAT_HINT)) }
}

/// Each distinct warning once, in the order of their first lines.
#[derive(Default)]
struct Warnings(Vec<Warning>);

struct Warning {
    text: String,
    is_loss: bool,
    first_line: u64,
    /// How many other lines it applies to.
    more: u64,
}

impl Warnings {
    fn add(&mut self, line: u64, text: &str) {
        self.count(line, text, false);
    }

    fn add_loss(&mut self, line: u64, text: &str) {
        self.count(line, text, true);
    }

    fn count(&mut self, line: u64, text: &str, is_loss: bool) {
        match self.0.iter_mut().find(|warning| warning.text == text) {
            Some(warning) => warning.more += 1,
            None => self.0.push(Warning { text: text.to_owned(), is_loss, first_line: line, more: 0 }),
        }
    }
}
