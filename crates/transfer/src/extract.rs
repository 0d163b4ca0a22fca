//! Prints the entries of a backup as records.
//!
//! A backup has a stream's entries before its groups, and an export has them after. So the entries wait until the next key.

use std::{
    io::{self, BufRead, BufReader, Seek, Write},
    mem,
};

use state::{
    collection::{Kind, Member as Stored, stream},
    snapshot::{Content, Entry},
};
use tempfile::SpooledTempFile;
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use crate::records::{Member, Part, Printer, Record, Text, Type};

/// More waiting entries than this go to a temporary file.
const MEMORY_BYTES_MAX: usize = 64 << 20;

/// Prints the entries of one tenant in a backup as an export.
pub struct Extractor {
    printer: Printer,
    /// The JSON lines of the last stream's entries and counters.
    waiting: Option<SpooledTempFile>,
    /// Whether a record of the last key is printed.
    continues: bool,
}

impl Extractor {
    /// Begins an output in the printer's format.
    pub fn new(printer: Printer) -> Self {
        Self { printer, waiting: None, continues: false }
    }

    /// Takes the next entry. `unix_offset_ms` converts the store's time to Unix time.
    pub fn add(&mut self, entry: Entry<'_>, unix_offset_ms: i64, out: &mut Output) -> io::Result<()> {
        if !matches!(entry.content, Content::Members { continues: true, .. }) {
            self.end_key(out)?;
        }
        let record = Record::new(entry.key, entry.expires_at_ms);
        let (kind, members) = match entry.content {
            Content::Value(value) => return self.print(record.with_value(value), out),
            Content::Members { kind, members, .. } => (kind, members),
            Content::Deadlines(_) => {
                return Err(io::Error::other(format!("the {} has fields that expire", record.name())));
            }
        };
        let record_of = |members: &[Stored<'_>]| {
            let members: Option<_> = members.iter().map(|stored| member(kind, stored, unix_offset_ms)).collect();
            let members = members.ok_or_else(|| io::Error::other(format!("the {} is damaged", record.name())))?;
            io::Result::Ok(Record { kind: Type::named(kind.name()), members: Some(members), ..record.clone() })
        };
        let (later, now) =
            members.split_at(members.partition_point(|it| kind == Kind::Stream && *it.name < *stream::GROUPS));
        if !later.is_empty() {
            let line = serde_json::to_string(&record_of(later)?)?;
            let file = self.waiting.get_or_insert_with(|| SpooledTempFile::new(MEMORY_BYTES_MAX));
            writeln!(file, "{line}").map_err(|error| {
                io::Error::other(format!("the {} needs a temporary file in TMPDIR: {error}", record.name()))
            })?;
        }
        if now.is_empty() { Ok(()) } else { self.print(record_of(now)?, out) }
    }

    /// Prints the rest, and the warnings.
    pub fn finish(mut self, out: &mut Output) -> Result<Exit, Failure> {
        self.end_key(out)?;
        self.printer.finish(out)
    }

    /// Ends the output after a failure.
    pub fn break_off(&mut self, out: &mut Output) {
        self.printer.break_off(out);
    }

    fn end_key(&mut self, out: &mut Output) -> io::Result<()> {
        if let Some(mut file) = self.waiting.take() {
            file.rewind()?;
            BufReader::new(file).lines().try_for_each(|line| self.print(serde_json::from_str(&line?)?, out))?;
        }
        self.continues = false;
        self.printer.end_key(out)
    }

    fn print(&mut self, record: Record, out: &mut Output) -> io::Result<()> {
        self.printer.print(Record { continues: mem::replace(&mut self.continues, true), ..record }, out)
    }
}

fn member(kind: Kind, stored: &Stored<'_>, unix_offset_ms: i64) -> Option<Member> {
    let Stored { name, value } = stored;
    Some(match kind {
        Kind::Hash => Member::Pair(Text::new(name), Text::new(value)),
        Kind::Set => Member::One(Text::new(name)),
        Kind::SortedSet => Member::Pair(Text::new(name), Text::Text(format!("{:?}", stored.score().number()))),
        Kind::List => Member::One(Text::new(value)),
        Kind::Stream => Member::Stream(part(stream::Part::decode(name, value)?, unix_offset_ms)),
    })
}

fn part(stored: stream::Part<'_>, unix_offset_ms: i64) -> Part {
    match stored {
        stream::Part::Entry(id, packed) => Part::entry(id, stream::fields(packed)),
        stream::Part::Counters(counters) => Part::Counters {
            last_id: counters.last_id.to_string(),
            entries_added: Some(counters.entries_added),
            max_deleted_id: Some(counters.max_deleted_id.to_string()),
        },
        stream::Part::Group(name, group) => {
            Part::Group { name: Text::new(name), last_id: group.last_id.to_string(), entries_read: group.entries_read }
        }
        stream::Part::Consumer(group, name, _) => Part::Consumer { group: Text::new(group), name: Text::new(name) },
        stream::Part::Pending(group, id, pending) => Part::Pending {
            group: Text::new(group),
            id: id.to_string(),
            consumer: Text::new(&pending.consumer),
            delivered_at_ms: pending.delivered_ms.saturating_add_signed(unix_offset_ms),
            deliveries: pending.deliveries,
        },
    }
}
