//! JSON documents, such as those that etcd and Consul export. Each is one array of entries, often on one line, so it is read one
//! entry at a time.
//!
//! | program | document |
//! | --- | --- |
//! | `etcdctl get -w json` | `{"header":…,"kvs":[{"key":base64,"value":base64,"lease":1},…],"count":2}` |
//! | `consul kv export` | `[{"key":text,"flags":0,"value":base64},…]` |
//! | any other | `[{"key":text,"value":text},…]`, with the objects of JSON lines |

use std::io::BufRead;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use insidb_client::request::Object;
use serde::{Deserialize, de::DeserializeOwned};
use terminal::failure::Failure;

use super::{
    Format,
    faults::{Finding, unreadable},
    lines::TEXT_BYTES_MAX,
    record::{Numbered, Record},
};

/// An entry of either program. The capitalized names are those of Consul's HTTP API.
#[derive(Deserialize)]
struct Entry {
    #[serde(alias = "Key")]
    key: String,
    /// Absent if it is empty.
    #[serde(alias = "Value")]
    value: Option<String>,
    #[serde(default, alias = "Flags")]
    flags: u64,
    /// A number from etcdctl, and a string from etcd's HTTP gateway.
    #[serde(default, alias = "Session")]
    lease: serde_json::Value,
    /// Consul Enterprise has both.
    #[serde(alias = "Namespace")]
    namespace: Option<String>,
    #[serde(alias = "Partition")]
    partition: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Inside {
    Nothing,
    Object,
    Array,
}

pub(super) struct Document {
    file: Box<dyn BufRead>,
    format: Format,
    inside: Inside,
    entries: u64,
    with_flags: u64,
    with_namespace: u64,
    present: Counts,
    /// The warnings for the first document that lacks keys, and for the first that lacks values.
    lacks_keys: Option<String>,
    lacks_values: Option<String>,
}

/// The counts of one document. A file may have several, such as one for each prefix.
#[derive(Default)]
struct Counts {
    entries: u64,
    with_value: u64,
    /// The number of keys that etcd has, by its own count. Some versions stop counting at the limit.
    counted: u64,
    /// Whether etcd says that it has left keys out.
    has_more: bool,
}

impl Document {
    pub(super) fn new(file: Box<dyn BufRead>, format: Format) -> Self {
        let (inside, present, lacks_keys, lacks_values) = (Inside::Nothing, Counts::default(), None, None);
        Self { file, format, inside, entries: 0, with_flags: 0, with_namespace: 0, present, lacks_keys, lacks_values }
    }

    fn is_etcd(&self) -> bool {
        self.format == Format::Etcd
    }

    /// The next entry and its number. Several documents may follow each other.
    pub(super) fn read(&mut self) -> Result<Option<Numbered>, Failure> {
        loop {
            let next = self.peek()?;
            self.inside = match (self.inside, next, self.is_etcd()) {
                (Inside::Nothing, None, _) => return Ok(None),
                (_, None, _) => return Err(self.cut_off()),
                (Inside::Nothing, Some(b'{'), true) | (Inside::Array, Some(b']'), true) => Inside::Object,
                (Inside::Nothing, Some(b'['), false) => Inside::Array,
                (Inside::Object, Some(b'}'), _) | (Inside::Array, Some(b']'), false) => {
                    self.end_document();
                    Inside::Nothing
                }
                (inside @ (Inside::Object | Inside::Array), Some(b','), _) => inside,
                (Inside::Array, Some(b'{'), _) => return self.entry().map(Some),
                (Inside::Object, Some(b'"'), _) => {
                    self.field()?;
                    continue;
                }
                (_, Some(other), _) => return Err(self.wrong(format!("unexpected `{}`", other.escape_ascii()))),
            };
            self.file.consume(1);
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let Self { with_flags, with_namespace, .. } = *self;
        let doubts = [self.lacks_keys.clone(), self.lacks_values.clone()];
        let losses = [
            (with_flags > 0).then(|| format!("{with_flags} keys have flags, which were not imported")),
            (with_namespace > 0)
                .then(|| format!("{with_namespace} keys have a namespace or a partition, which was not imported")),
        ];
        let findings = |texts: [Option<String>; 2], is_loss| {
            texts.into_iter().flatten().map(move |text| Finding { text, is_loss })
        };
        findings(doubts, false).chain(findings(losses, true)).collect()
    }

    fn end_document(&mut self) {
        let Counts { entries, with_value, counted, has_more } = std::mem::take(&mut self.present);
        if counted > entries {
            self.lacks_keys
                .get_or_insert(format!("the file has {entries} of etcd's {counted} keys; export without --limit"));
        } else if has_more {
            self.lacks_keys
                .get_or_insert(format!("etcd has more than the file's {entries} keys; export without --limit"));
        }
        // etcd writes an empty value as it writes one that is left out. In Consul, one empty key is a folder.
        if with_value == 0 && entries > u64::from(!self.is_etcd()) {
            let text = format!("all values of {entries} keys are empty; were they exported with --keys-only?");
            self.lacks_values.get_or_insert(text);
        }
    }

    /// Reads a field of etcd's object, or the beginning of its array.
    fn field(&mut self) -> Result<(), Failure> {
        let name: String = self.value()?;
        self.expect(b':')?;
        if name == "kvs" {
            self.inside = Inside::Array;
            return self.expect(b'[');
        }
        let value: serde_json::Value = self.value()?;
        match &*name {
            // etcd's HTTP gateway writes numbers as strings.
            "count" => self.present.counted = value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0),
            "more" => self.present.has_more = value == true,
            "header" => {}
            _ => return Err(self.wrong(format!("unexpected field `{name}`"))),
        }
        Ok(())
    }

    fn entry(&mut self) -> Result<Numbered, Failure> {
        if self.format == Format::Jsonl {
            let Object(record) = self.value()?;
            self.entries += 1;
            return Ok((self.entries, record));
        }
        let Entry { key, value, flags, lease, namespace, partition } = self.value()?;
        let decode = |field, text| STANDARD.decode(text).map_err(|_| self.wrong(format!("`{field}` is not base64")));
        let key = if self.is_etcd() { decode("key", key)? } else { key.into_bytes() };
        let value = decode("value", value.unwrap_or_default())?;
        let is_leased = !(lease.is_null() || lease == 0 || lease == "0" || lease == "");
        self.entries += 1;
        self.present.entries += 1;
        self.present.with_value += u64::from(!value.is_empty());
        self.with_flags += u64::from(flags != 0);
        let is_named = |name: &Option<String>| name.as_deref().is_some_and(|name| !matches!(name, "" | "default"));
        self.with_namespace += u64::from(is_named(&namespace) || is_named(&partition));
        Ok((self.entries, Record { is_leased, ..Record::new(&key, None).with_value(&value) }))
    }

    /// Parses the next JSON value. This finds its end, because a parser would read past the end of a number.
    fn value<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        let (mut text, mut depth, mut is_quoted, mut is_escaped) = (Vec::new(), 0_usize, false, false);
        while text.len() <= TEXT_BYTES_MAX {
            let buffer = self.file.fill_buf().map_err(unreadable)?;
            if buffer.is_empty() {
                return Err(self.cut_off());
            }
            let end = buffer.iter().position(|byte| {
                match (is_quoted, byte) {
                    (true, _) if is_escaped => is_escaped = false,
                    (true, b'\\') => is_escaped = true,
                    (_, b'"') => is_quoted = !is_quoted,
                    (false, b',' | b':' | b']' | b'}') if depth == 0 => return true,
                    (false, b'[' | b'{') => depth += 1,
                    (false, b']' | b'}') => depth -= 1,
                    _ => {}
                }
                false
            });
            let length = end.unwrap_or(buffer.len());
            text.extend_from_slice(&buffer[..length]);
            self.file.consume(length);
            if end.is_some() {
                return serde_json::from_slice(&text).map_err(|error| self.wrong(super::faults::cause(&error)));
            }
        }
        Err(self.wrong(format!("it is over {TEXT_BYTES_MAX} bytes long")))
    }

    fn expect(&mut self, expected: u8) -> Result<(), Failure> {
        match self.peek()? {
            None => return Err(self.cut_off()),
            Some(byte) if byte == expected => self.file.consume(1),
            Some(_) => return Err(self.wrong(format!("expected `{}`", char::from(expected)))),
        }
        Ok(())
    }

    /// The next byte that is not blank. As in lines, Ctrl-Z counts as blank.
    fn peek(&mut self) -> Result<Option<u8>, Failure> {
        loop {
            match self.file.fill_buf().map_err(unreadable)?.first().copied() {
                Some(b' ' | b'\t' | b'\r' | b'\n' | 0x1a) => self.file.consume(1),
                next => return Ok(next),
            }
        }
    }

    fn cut_off(&self) -> Failure {
        Failure::usage(format!("the file is cut off after {} entries", self.entries), self.hint())
    }

    fn wrong(&self, cause: String) -> Failure {
        Failure::usage(format!("entry {}: {cause}", self.entries + 1), self.hint())
    }

    fn hint(&self) -> &'static str {
        match self.format {
            Format::Etcd => "export again: etcdctl get --prefix \"\" -w json | insic import -",
            Format::Consul => "export again: consul kv export | insic import -",
            Format::Jsonl | Format::Csv => {
                r#"each entry must be an object such as {"key":"a","value":"1"}. For Consul's, pass --format consul"#
            }
        }
    }
}
