//! The JSON documents that etcd and Consul export. Each is one array of entries, often on one line, so it is read one
//! entry at a time.
//!
//! | program | document |
//! | --- | --- |
//! | `etcdctl get -w json` | `{"header":…,"kvs":[{"key":base64,"value":base64,"lease":1},…],"count":2}` |
//! | `consul kv export` | `[{"key":text,"flags":0,"value":base64},…]` |

use std::io::BufRead;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, de::DeserializeOwned};

use super::{Numbered, Record, lines::TEXT_BYTES_MAX, unreadable};
use crate::failure::Failure;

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
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Inside {
    Nothing,
    Object,
    Array,
}

pub(super) struct Document {
    file: Box<dyn BufRead>,
    is_etcd: bool,
    inside: Inside,
    entries: u64,
    /// The number of keys that etcd has, by its own count.
    counted: u64,
    with_value: u64,
    with_flags: u64,
}

impl Document {
    pub(super) fn new(file: Box<dyn BufRead>, is_etcd: bool) -> Self {
        Self { file, is_etcd, inside: Inside::Nothing, entries: 0, counted: 0, with_value: 0, with_flags: 0 }
    }

    /// The next entry and its number. Several documents may follow each other.
    pub(super) fn read(&mut self) -> Result<Option<Numbered>, Failure> {
        loop {
            let next = self.peek()?;
            self.inside = match (self.inside, next, self.is_etcd) {
                (Inside::Nothing, None, _) => return Ok(None),
                (_, None, _) => return Err(self.cut_off()),
                (Inside::Nothing, Some(b'{'), true) | (Inside::Array, Some(b']'), true) => Inside::Object,
                (Inside::Nothing, Some(b'['), false) => Inside::Array,
                (Inside::Object, Some(b'}'), _) | (Inside::Array, Some(b']'), false) => Inside::Nothing,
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

    pub(super) fn warnings(&self) -> Vec<String> {
        let Self { entries, counted, with_flags, .. } = *self;
        let warnings = [
            (counted > entries, format!("the file has {entries} of etcd's {counted} keys; export without --limit")),
            (
                entries > 1 && self.with_value == 0,
                "all values are empty; was the file made with --keys-only?".to_owned(),
            ),
            (with_flags > 0, format!("{with_flags} keys have flags, which were not imported")),
        ];
        warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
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
            "count" => self.counted += value.as_u64().unwrap_or(0),
            "header" | "more" => {}
            _ => return Err(self.wrong(format!("unexpected field `{name}`"))),
        }
        Ok(())
    }

    fn entry(&mut self) -> Result<Numbered, Failure> {
        let Entry { key, value, flags, lease } = self.value()?;
        let decode = |field, text| STANDARD.decode(text).map_err(|_| self.wrong(format!("`{field}` is not base64")));
        let key = if self.is_etcd { decode("key", key)? } else { key.into_bytes() };
        let value = decode("value", value.unwrap_or_default())?;
        let is_leased = !(lease.is_null() || lease == 0 || lease == "0" || lease == "");
        self.entries += 1;
        self.with_value += u64::from(!value.is_empty());
        self.with_flags += u64::from(flags != 0);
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
                return serde_json::from_slice(&text).map_err(|error| self.wrong(super::cause(&error)));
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
        if self.is_etcd {
            "export again: etcdctl get --prefix \"\" -w json | insic import -"
        } else {
            "export again: consul kv export | insic import -"
        }
    }
}
