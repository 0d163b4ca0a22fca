//! Prints the entries of a backup as records.
//!
//! A backup has a stream's entries before its groups, and an export has them after. It has a hash's deadlines after all fields.
//! So the entries and those fields wait until the next key.

use std::{
    collections::VecDeque,
    io::{self, BufRead, BufReader, Seek, Write},
    marker::PhantomData,
    mem,
};

use serde::{Serialize, de::DeserializeOwned};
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
    /// The records of the last key that are not printed yet.
    waiting: Spool<Record>,
    /// Its expiring fields, in the order of the records.
    deadlines: Spool<Vec<(Text, u64)>>,
    /// Whether a record of the last key is printed.
    continues: bool,
}

impl Extractor {
    /// Begins an output in the printer's format. If it `has_databases`, keys outside database 0 get their numbers.
    pub fn new(mut printer: Printer, has_databases: bool) -> Self {
        printer.has_databases = has_databases;
        Self { printer, waiting: Spool::default(), deadlines: Spool::default(), continues: false }
    }

    /// Takes the next entry. `unix_offset_ms` converts the store's time to Unix time.
    pub fn add(&mut self, entry: Entry<'_>, unix_offset_ms: i64, out: &mut Output) -> io::Result<()> {
        if !matches!(entry.content, Content::Members { continues: true, .. } | Content::Deadlines(_)) {
            self.end_key(out)?;
            self.printer.database = Some(entry.database).filter(|number| self.printer.has_databases && *number != 0);
        }
        let record = Record::new(entry.key, entry.expires_at_ms);
        let (kind, members, has_deadlines) = match entry.content {
            Content::Value(value) => return self.print(record.with_value(value), out),
            Content::Libraries(value) => {
                let all =
                    state::libraries::decode(value).ok_or_else(|| io::Error::other("the libraries are damaged"))?;
                return all.iter().try_for_each(|library| self.printer.print_library(&library.text, out));
            }
            Content::Members { kind, members, has_deadlines, .. } => (kind, members, has_deadlines),
            Content::Deadlines(fields) => {
                let deadline =
                    |it: &Stored<'_>| (Text::new(&it.name), it.score().0.saturating_add_signed(unix_offset_ms));
                return self.deadlines.push(&fields.iter().map(deadline).collect(), &record);
            }
        };
        let record_of = |members: &[Stored<'_>]| {
            let members: Option<_> = members.iter().map(|stored| member(kind, stored, unix_offset_ms)).collect();
            let members = members.ok_or_else(|| io::Error::other(format!("the {} is damaged", record.name())))?;
            io::Result::Ok(Record { kind: Type::named(kind.name()), members: Some(members), ..record.clone() })
        };
        let (later, now) = members.split_at(
            members.partition_point(|it| has_deadlines || (kind == Kind::Stream && *it.name < *stream::GROUPS)),
        );
        if !later.is_empty() {
            self.waiting.push(&record_of(later)?, &record)?;
        }
        if now.is_empty() { Ok(()) } else { self.print(record_of(now)?, out) }
    }

    /// Prints the rest, and the warnings.
    pub fn finish(mut self, out: &mut Output) -> Result<Exit, Failure> {
        self.end_key(out)?;
        self.printer.finish(out)
    }

    fn end_key(&mut self, out: &mut Output) -> io::Result<()> {
        let (mut parts, mut deadlines) = (self.deadlines.take()?, VecDeque::new());
        for record in self.waiting.take()? {
            let mut record = record?;
            for field in record.members.iter_mut().flatten() {
                if deadlines.is_empty() {
                    deadlines.extend(parts.next().transpose()?.into_iter().flatten());
                }
                if let Some((_, at_ms)) =
                    deadlines.pop_front_if(|(name, _)| field.pair().is_some_and(|pair| pair.0 == name))
                {
                    field.set_deadline(Some(at_ms));
                }
            }
            self.print(record, out)?;
        }
        self.continues = false;
        self.printer.end_key(out)
    }

    fn print(&mut self, record: Record, out: &mut Output) -> io::Result<()> {
        self.printer.print(Record { continues: mem::replace(&mut self.continues, true), ..record }, out)
    }
}

/// Items that wait as JSON lines.
#[derive(Default)]
struct Spool<T>(Option<SpooledTempFile>, PhantomData<T>);

impl<T: Serialize + DeserializeOwned> Spool<T> {
    fn push(&mut self, item: &T, owner: &Record) -> io::Result<()> {
        let file = self.0.get_or_insert_with(|| SpooledTempFile::new(MEMORY_BYTES_MAX));
        writeln!(file, "{}", serde_json::to_string(item)?).map_err(|error| {
            io::Error::other(format!("the {} needs a temporary file in TMPDIR: {error}", owner.name()))
        })
    }

    fn take(&mut self) -> io::Result<impl Iterator<Item = io::Result<T>> + use<T>> {
        self.0.iter_mut().try_for_each(Seek::rewind)?;
        Ok(self
            .0
            .take()
            .into_iter()
            .flat_map(|file| BufReader::new(file).lines())
            .map(|line| Ok(serde_json::from_str(&line?)?)))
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
