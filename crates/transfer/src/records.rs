//! Keys and values in files: JSON lines, tables as spreadsheets save them, and the exports of etcd and Consul.
//!
//! 1. [`encoding`] decodes the file, and its first bytes decide the [`Format`].
//! 2. [`document`] reads JSON arrays, and the exports of etcd and Consul. [`lines`] splits the other formats into lines.
//! 3. [`cells`] splits a table's lines into rows, and [`table`] turns the rows into records.
//!
//! A file that could be read in two ways is refused with the number of the line, or reported in [`Records::findings`].

mod cells;
mod document;
mod encoding;
mod faults;
mod lines;
mod member;
mod printer;
mod record;
mod table;

use std::io::BufRead;

use clap::ValueEnum;
use insidb_client::request::Object;
use terminal::failure::Failure;

use self::{
    document::Document,
    faults::{cause, refused},
    lines::Lines,
    record::Numbered,
    table::Table,
};

pub use self::printer::{Printer, print_failure};
pub(crate) use self::{
    faults::Finding,
    member::{Member, Part, Text, parse_id},
    record::{NAMED_MAX, Record, TOLERANCE_MS, Type, key_name, library_name, unix_ms},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// JSON lines, as `insic export` prints them, or an array of such objects
    Jsonl,
    /// A table with a header
    Csv,
    /// The output of `etcdctl get -w json`
    Etcd,
    /// The output of `consul kv export`
    Consul,
}

impl Format {
    /// The format of a text that begins with `start`.
    fn of(start: &[u8]) -> Self {
        let start: String = String::from_utf8_lossy(start).split_whitespace().collect();
        let is_etcd =
            ["header", "kvs", "more", "count"].iter().any(|field| start.starts_with(&format!("{{\"{field}\":")));
        // Consul writes an entry's flags before its value.
        let is_consul =
            start.to_ascii_lowercase().split("\"value\":").next().is_some_and(|it| it.contains("\"flags\":"));
        match start.as_bytes() {
            _ if is_etcd => Self::Etcd,
            [] | [b'{' | 0x1a, ..] => Self::Jsonl,
            [b'[', b']', ..] => Self::Consul,
            [b'[', b'{', ..] if is_consul => Self::Consul,
            [b'['] | [b'[', b'{', ..] => Self::Jsonl,
            _ => Self::Csv,
        }
    }
}

/// The records of a file, read one at a time.
pub(crate) struct Records(Source);

enum Source {
    Json(Lines),
    Table(Lines, Table),
    Document(Document),
}

impl Records {
    /// Recognizes the encoding of a file, and its format unless that is given.
    pub(crate) fn open(file: Box<dyn BufRead>, format: Option<Format>) -> Result<Self, Failure> {
        let (start, file) = encoding::decode(file)?;
        Ok(Self(match format.unwrap_or_else(|| Format::of(&start)) {
            Format::Jsonl if !start.trim_ascii_start().starts_with(b"[") => Source::Json(Lines::new(file)),
            Format::Csv => {
                let mut lines = Lines::new(file);
                let table = Table::open(&mut lines)?;
                Source::Table(lines, table)
            }
            format @ (Format::Jsonl | Format::Etcd | Format::Consul) => Source::Document(Document::new(file, format)),
        }))
    }

    /// The next record, or `None` at the end of the file.
    pub(crate) fn read(&mut self) -> Result<Option<Numbered>, Failure> {
        match &mut self.0 {
            Source::Json(lines) => read_json(lines),
            Source::Table(lines, table) => table.read(lines),
            Source::Document(document) => document.read(),
        }
    }

    /// The word for what the numbers of the records count.
    pub(crate) fn unit(&self) -> &'static str {
        if matches!(self.0, Source::Document(_)) { "entry" } else { "line" }
    }

    /// Describes the parts of the file that were skipped so far, or that may have been meant differently.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        match &self.0 {
            Source::Json(_) => Vec::new(),
            Source::Table(_, table) => table.findings(),
            Source::Document(document) => document.findings(),
        }
    }
}

/// Reads one object. It may span several lines, as in the output of `jq`.
fn read_json(lines: &mut Lines) -> Result<Option<Numbered>, Failure> {
    let Some(first) = lines.next_filled()? else { return Ok(None) };
    // Each of several concatenated files may start with a byte-order mark.
    let mut text = first.text.trim_start_matches(text::file::BYTE_ORDER_MARK).to_owned();
    loop {
        let error = match serde_json::from_str(&text) {
            Ok(Object(record)) => return Ok(Some((first.number, record))),
            Err(error) => error,
        };
        match if error.is_eof() { lines.next_filled()? } else { None } {
            Some(line) => text += &line.text,
            None => {
                let hint = r#"each line must be one complete object, such as {"key":"a","value":"1"}"#;
                return Err(refused(first.number, cause(&error), hint));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use insidb_client::Value;

    use super::*;

    fn records(bytes: &[u8]) -> Result<(Vec<Numbered>, Vec<String>), Failure> {
        // A pipe may deliver a single byte at a time.
        let file = std::io::BufReader::with_capacity(1, std::io::Cursor::new(bytes.to_vec()));
        let mut records = Records::open(Box::new(file), None)?;
        let all = std::iter::from_fn(|| records.read().transpose()).collect::<Result<_, _>>()?;
        Ok((all, records.findings().into_iter().map(|finding| finding.text).collect()))
    }

    /// The records as `line:key=value`, then the warnings; or the error.
    fn outcome(bytes: impl AsRef<[u8]>) -> String {
        let show = |(line, record): Numbered| format!("{line}:{}={}", record.key, record.value.unwrap());
        match records(bytes.as_ref()) {
            Ok((all, warnings)) => all.into_iter().map(show).chain(warnings).collect::<Vec<_>>().join(" | "),
            Err(error) => format!("error: {error}"),
        }
    }

    #[test]
    fn tables_are_read_however_they_were_saved() {
        let expected = "2:a;b=x\ny | 4:c=\"q\", é";
        for table in [
            "key;value\n\"a;b\";\"x\ny\"\nc;\"\"\"q\"\", é\"\n",
            "\"Value\",\"KEY\"\n\"x\ny\",a;b\n\"\"\"q\"\", é\",c",
            "key\tvalue\t\na;b\t\"x\ny\"\t\nc\t\"\"\"q\"\", é\"\t\n",
        ] {
            for end in ["\n", "\r\n", "\r"] {
                let text = table.replace('\n', end).replace(&format!("x{end}y"), "x\ny");
                let marked = format!("\u{feff}{text}");
                let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
                for bytes in [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                    assert_eq!(outcome(&bytes), expected, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn ordinary_files_are_accepted() {
        for (text, expected) in [
            ("", ""),
            ("\u{feff} \r\n\n", ""),
            ("key,value\n", ""),
            (" [{\"key\":\"a\",\"value\":\"MQ==\"},\n{\"key\":\"flags\",\"value\":\"]\"}]\n", "1:a=MQ== | 2:flags=]"),
            ("key;value\r\na;1\r\n;\r\nb;\r\n\"\";\"\"\r\n", "2:a=1 | 4:b="),
            ("sep=;\r\nkey;value\r\na;1\r\n", "3:a=1"),
            ("sep=:\nkey:value\na:1\n", "3:a=1"),
            ("\n;\nkey;value\na;1\n  \n\u{1a}", "4:a=1"),
            ("key|value\na|27\" screen\n", "2:a=27\" screen"),
            ("\u{feff}key,value\na,1\n\u{feff}key,value\nb,2\n", "2:a=1 | 4:b=2"),
            (
                "\n{\"key\":\"a\",\"value\":\"1\"}\r\n\u{feff}{\n  \"key\": \"b\",\n  \"value\": \"2\"\n}",
                "2:a=1 | 3:b=2",
            ),
        ] {
            assert_eq!(outcome(text), expected, "{text:?}");
        }
    }

    #[test]
    fn skipped_and_doubtful_parts_are_reported() {
        for (text, expected) in [
            ("Prices\n\nkey,value\na,1\n", "4:a=1 | line 1: text above the header was skipped"),
            (
                "key,value,note\na,1,\nb,2,x\nc,3,y\n",
                "2:a=1 | 3:b=2 | 4:c=3 | line 3 and 1 more: column `note` was not imported",
            ),
            ("key,value,\na,4,50\n", "2:a=4 | line 2: column 3 has no name, and was not imported"),
            (
                "key, value\na , \" 1,5\" \n",
                "2:a= 1,5 | line 1: the header has spaces after its separators, so spaces around all cells were removed",
            ),
            ("key,value\na ,1\n", "2:a =1 | line 2: a key or value starts or ends with a space, which was kept"),
            ("key,value\nkey,value\n", "2:key=value | line 2: a row repeats the header, and was imported as data"),
            (
                "key,value\na,\"x\nb,2\nc,27\"\n",
                "2:a=x\nb,2\nc,27 | line 2: a quoted cell contains lines that look like rows; check its quotation marks",
            ),
        ] {
            assert_eq!(outcome(text), expected, "{text:?}");
        }
    }

    /// An earlier release read only `key` and `value`, and so imported all of these.
    #[test]
    fn no_further_column_stops_an_import() {
        for (columns, cells, warning) in [
            ("ttl", "600", "column `ttl` was not imported, because its unit is unknown"),
            ("Expires At", "May", "column `Expires At` was not imported, because its unit is unknown"),
            ("base64", "/w==", "column `base64` was not imported"),
            ("Value", "2", "column `Value` was not imported"),
            ("ttl_ms", "-1", "`ttl_ms` was not imported"),
            ("ttl_ms", "600.000", "`ttl_ms` was not imported"),
            ("expires_at_ms", "1.8E+12", "`expires_at_ms` was not imported"),
            ("ttl_ms,expires_at_ms", "5,5", "`ttl_ms` was not imported, because the row has `expires_at_ms`"),
            ("value_base64", "/w==", "`value_base64` was not imported, because the row has `value`"),
            ("key_base64", "/w==", "`key_base64` was not imported, because the row has `key`"),
        ] {
            let found = outcome(format!("key,value,{columns}\na,1,{cells}\n"));
            assert!(found.starts_with(&format!("2:a=1 | line 2: {warning}")), "{found}");
        }
        assert_eq!(outcome("_key,key,value\n7,a,1\n"), "2:a=1 | line 2: column `_key` was not imported");
    }

    #[test]
    fn an_expiry_may_be_any_form_of_a_whole_number() {
        for expiry in ["1800000000000", "\"1800000000000\"", "1800000000000.0", "1.8e12"] {
            let (all, _) = records(format!(r#"{{"key":"a","value":"","expires_at_ms":{expiry}}}"#).as_bytes()).unwrap();
            assert_eq!(all[0].1.expires_at_ms, Some(1_800_000_000_000), "{expiry}");
        }
    }

    #[test]
    fn columns_for_expiry_and_base64_are_used() {
        let before_ms = unix_ms();
        let text = b"Key,Value,Value Base64,expires_at_ms,TTL-ms\na,,/wA=,7,\nb,,,,60000.0\nc,x,,,\n";
        let (all, warnings) = records(text).unwrap();
        let [(_, a), (_, b), (_, c)] = &all[..] else { panic!("{all:?}") };
        assert_eq!(
            (a, c),
            (
                &Record::new("a".as_bytes(), Some(7)).with_value(b"\xff\0"),
                &Record::new("c".as_bytes(), None).with_value(b"x")
            )
        );
        assert_eq!((b.value.as_deref(), warnings.len()), (Some(""), 0));
        assert!((before_ms..=unix_ms()).contains(&(b.expires_at_ms.unwrap() - 60_000)));
        assert_eq!(
            records(b"key,value_base64\na,/wA=\n").unwrap().0,
            [(2, Record::new("a".as_bytes(), None).with_value(b"\xff\0"))]
        );
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        for (bytes, expected) in [
            (&b"name;value\na;b\n"[..], "line 1: no header names the columns"),
            (b"'key','value'\n'a','b'\n", "line 1: no header names the columns"),
            (b"| key | value |\n|---|---|\n", "line 1: no header names the columns"),
            (b"key,value\na,b,c\n", "line 2: the row has 3 cells, but the header has 2"),
            (b"key,value\r\na,1\r\nb", "line 3: the row has 1 cell, but the header has 2"),
            (b"key,value\na,1\nb,\"two\nc,3\n", "line 3: a quotation mark is never closed"),
            (b"key\tvalue\na\t\"Hi\nb\t2\nc\t27\" screen\n", "line 2: a quoted cell ends on line 4, and text follows"),
            (b"key,value\na,\"Hi\" she said\n", "line 2: a quoted cell ends on line 2, and text follows"),
            (b"{\"key\":\"a\",\"expires_at_ms\":\"May\"}", "line 1: `expires_at_ms` must be a whole number"),
            (b"key,value\na,1\ncaf\xe9,2\n", "line 3: the text is not UTF-8"),
            (b"{\"key\":\"caf\xe9\"}", "line 1: the text is not UTF-8"),
            (b"k\0e\0y\0", "the file cannot be imported: it holds NUL characters"),
            (b"PK\x03\x04\x14\0", "the file is a spreadsheet or a ZIP archive"),
            (b"[{\"key\":\"a\",\"value\":\"b\"},", "the file is cut off after 1 entries"),
            (b"[{\"key\":\"a\",\"val\":\"b\"}]", "entry 1: unknown field `val`"),
            (b"[{\"key\":\"a\",\"value\":\"true\",\"flags\":0}]", "entry 1: unknown field `flags`"),
            (b"key,value,db\na,1,db2\n", "line 2: `database` is not the number of a database"),
            (b"{\"key\":\"a\",\"value\":\"b\"}\n{\"key\":\"a\",\"val\":\"b\"}\n", "line 2: unknown field `val`"),
            (b"{\"key\":\"a\",\"value\":\"b\"}\n[\"a\",\"b\",null,null]\n", "line 2: invalid type: sequence"),
            (b"{\"key\":\"a\",\"value\":\"b\"}\n{\"key\":\"a\",\n", "line 2: EOF while parsing"),
        ] {
            let found = outcome(bytes);
            assert!(found.starts_with(&format!("error: {expected}")), "{found}");
        }
    }

    #[test]
    fn a_record_says_the_same_when_it_is_read_again() {
        for value in [&b"text"[..], b"\xff\x00", b""] {
            let record = Record::new("k".as_bytes(), Some(unix_ms() + 60_000)).with_value(value);
            let json = serde_json::to_string(&record).unwrap();
            let again: Record = serde_json::from_str(&json).unwrap();
            assert_eq!(again, record);
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_or_else(|_| bytes.into(), Value::from);
            assert_eq!(again.value().unwrap(), text(value));
        }
    }
}
