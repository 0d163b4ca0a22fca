//! A string as a command reads and changes parts of it. A long one is handled in [pages](state::pages).

use std::{borrow::Cow, ops::Range, sync::Arc};

use state::{
    collection::Source,
    command::Patch,
    kv::{Invalid, Key, Value},
    pages::{Changes, Pages},
};

use super::{Change, Content, Entry, Row, Transaction};
use crate::{
    error::{Abort, Done, Error},
    work::Work,
};

/// A change of a string up to this size writes it whole.
const WHOLE_BYTES_MAX: usize = 16 * 1024;

/// A command's copy of a string. An absent key has the empty string. Changes take effect when the copy is [stored](Transaction::store_text).
pub(crate) struct Text<'a> {
    form: Form,
    expires_at_ms: Option<u64>,
    bytes_max: usize,
    source: Source<'a>,
    work: &'a Work<'a>,
}

enum Form {
    Unchanged(Option<Entry>),
    Short(Vec<u8>),
    Paged(Pages, Changes),
}

impl Text<'_> {
    pub(crate) fn len(&self) -> usize {
        if let Form::Paged(pages, _) = &self.form { pages.length() } else { self.whole().len() }
    }

    fn whole(&self) -> &[u8] {
        match &self.form {
            Form::Unchanged(Some(entry)) => entry.value(),
            Form::Short(bytes) => bytes,
            Form::Unchanged(None) | Form::Paged(..) => &[],
        }
    }

    /// The part of a range that the string has.
    pub(crate) fn read(&self, range: Range<usize>) -> Result<Cow<'_, [u8]>, Abort> {
        let range = range.start.min(self.len())..range.end.min(self.len());
        let Form::Paged(pages, _) = &self.form else { return Ok(self.whole()[range].into()) };
        self.work.item(range.len())?;
        let mut part = vec![0; range.len()];
        pages.read(self.source, range.start, &mut part)?;
        Ok(part.into())
    }

    /// Writes bytes at an offset. A gap before them is filled with zeros.
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) -> Done {
        let (end, length) = (offset + bytes.len(), self.len().max(offset + bytes.len()));
        if length > self.bytes_max {
            return Err(Error::within(self.bytes_max)(Invalid::ValueTooLarge).into());
        }
        self.work.item(length - self.len())?;
        match &mut self.form {
            Form::Paged(pages, changes) if !pages.is_whole() => {
                self.work.item(state::bounds::PAGE_BYTES / 4)?;
                return Ok(pages.write(self.source, changes, offset, bytes)?);
            }
            Form::Short(all) if length <= WHOLE_BYTES_MAX => {
                all.resize(length, 0);
                all[offset..end].copy_from_slice(bytes);
                return Ok(());
            }
            _ if length <= WHOLE_BYTES_MAX => {
                let mut all = Vec::with_capacity(length);
                all.extend_from_slice(&self.read(0..length)?);
                self.form = Form::Short(all);
            }
            _ => {
                let (mut pages, mut changes) = (Pages::default(), Changes::default());
                for offset in (0..self.len()).step_by(WHOLE_BYTES_MAX) {
                    pages.write(self.source, &mut changes, offset, &self.read(offset..offset + WHOLE_BYTES_MAX)?)?;
                }
                self.form = Form::Paged(pages, changes);
            }
        }
        self.write(offset, bytes)
    }
}

impl<'a> Transaction<'a> {
    /// As [`Transaction::peek`], for a key that must not hold a collection.
    pub(crate) fn peek_string(&mut self, key: &Key) -> Result<Option<Entry>, Abort> {
        match self.peek(key)? {
            Some(entry) if entry.members().is_some() => Err(Error::WRONG_TYPE.into()),
            entry => Ok(entry),
        }
    }

    pub(crate) fn open_text(&mut self, key: &Key) -> Result<Text<'a>, Abort> {
        let mut entry = self.peek_string(key)?;
        let expires_at_ms = entry.as_ref().and_then(|entry| entry.expires_at_ms);
        let pages = match entry.as_mut().map(|entry| &mut entry.content) {
            Some(Content::Pages(pages)) => Some(Pages::clone(pages)),
            Some(Content::Stored(stored)) if stored.is_long() => Pages::of(stored),
            Some(content) => self.load(key, content).map(|()| None)?,
            None => None,
        };
        let form = pages.map_or(Form::Unchanged(entry), |pages| Form::Paged(pages, Changes::default()));
        Ok(Text {
            form,
            expires_at_ms,
            bytes_max: self.value_bytes_max(),
            source: self.source()?,
            work: self.context.work,
        })
    }

    /// Stores a string that was opened at this key, if it was written to. The key keeps its expiry.
    pub(crate) fn store_text(&mut self, key: Key, Text { form, expires_at_ms, .. }: Text<'_>) -> Done {
        match form {
            Form::Short(bytes) => self.put(key, self.value(bytes)?, expires_at_ms)?,
            Form::Paged(pages, changes) if changes.page_bytes() > 0 => {
                self.count_added(changes.page_bytes());
                let row = self.rows().entry(key).or_default();
                (row.entry, row.change) =
                    (Some(Entry { content: Content::Pages(Arc::new(pages)), expires_at_ms }), Change::Value);
                row.changes.get_or_insert_default().append(changes);
            }
            Form::Unchanged(_) | Form::Paged(..) => {}
        }
        Ok(())
    }

    /// The patch that commits a row's string. Where none may be written, the row gets the whole value instead.
    pub(super) fn patch(&self, key: &Key, row: &mut Row) -> Result<Option<Box<Patch>>, Abort> {
        let (Some(Entry { content, .. }), Some(changes), host) = (&mut row.entry, &row.changes, self.context.host)
        else {
            return Ok(None);
        };
        let Content::Pages(pages) = content else { return Ok(None) };
        if !host.has_watcher(self.database.store(), self.scope(), key) {
            return Ok(Some(Box::new(pages.patch(self.source()?, changes)?)));
        }
        self.load(key, content).map(|()| None)
    }

    pub(super) fn join(&self, pages: &Pages) -> Result<Content, Abort> {
        let mut bytes = vec![0; pages.length()];
        pages.read(self.source()?, 0, &mut bytes)?;
        Ok(Content::Value(Value::new(bytes, usize::MAX)?))
    }

    pub(super) fn source(&self) -> Result<Source<'a>, Abort> {
        self.context.views.source(self.database.store(), self.scope(), self.context.work)
    }
}
