//! One read of a large collection, page by page.
//!
//! Redis has no snapshot for a reader, and `WATCH` needs rights that a user who only reads does not have. So a change is found
//! by reading the collection twice.

use insidb_client::Reply;
use terminal::failure::Failure;

use super::{
    budget::{Budget, Size},
    digest::Digest,
    keys::{MEMBER_BYTES, is_within, with_expiry},
};
use crate::members::Pages;
use crate::records::{Record, Type, unix_ms};
use crate::reply::is_retyped;
use crate::server::Server;
use crate::{
    command::command,
    deadlines::{self, Expiring, on_fields},
    records::{Member, Text},
    reply,
};

#[derive(Clone)]
pub(super) struct Walk<'k> {
    key: &'k [u8],
    pages: Pages,
    member_bytes: u64,
    size: Size,
    budget: Budget,
    pub(super) expiring: Expiring,
    /// It leaves out the deadlines of fields.
    pub(super) digest: Digest,
    pub(super) has_deadlines: bool,
    pub(super) expires_at_ms: Option<u64>,
    /// Whether the key has ended since the first page, or has another type.
    pub(super) has_vanished: bool,
}

impl<'k> Walk<'k> {
    pub(super) fn new(key: &'k [u8], kind: Type, size: Size, budget: Budget, expiring: Expiring) -> Self {
        let member_bytes = 16 * MEMBER_BYTES;
        let pages = Pages::new(key.into(), kind, member_bytes);
        Self {
            key,
            pages,
            member_bytes,
            size,
            budget,
            expiring,
            digest: Digest::default(),
            has_deadlines: false,
            expires_at_ms: None,
            has_vanished: false,
        }
    }

    /// The next page that has members.
    pub(super) async fn next<T: Server>(&mut self, server: &mut T) -> Result<Option<Record>, Failure> {
        self.pages.resize(self.member_bytes, self.budget.members(self.size, self.member_bytes));
        while let Some(read) = self.pages.command().filter(|_| !self.has_vanished) {
            let replies = server.ask_all(vec![read, command("PTTL", self.key, &[])]).await?;
            let (page, record) = (&replies[0], with_expiry::<T>(self.key, unix_ms(), &replies[1])?);
            let Some(record) = record.filter(|_| !is_retyped(page)) else {
                self.has_vanished = true;
                break;
            };
            let members = self.pages.advance(page).ok_or_else(|| T::SIDE.refused("the members of a key", page))?;
            if !members.is_empty() {
                (self.member_bytes, self.expires_at_ms) = (size(page) / members.len() as u64, record.expires_at_ms);
                let (kind, continues) = (Some(self.pages.kind), self.digest.members > 0);
                let mut record = Record { kind, members: Some(members), continues, ..record };
                deadlines::read(server, [&mut record], self.expiring).await?;
                self.has_deadlines |= record.has_deadlines();
                self.digest.add(&record);
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Reads the rest, for its digest.
    pub(super) async fn finish(mut self, server: &mut impl Server) -> Result<Self, Failure> {
        while self.next(server).await?.is_some() {}
        Ok(self)
    }

    /// Whether a page of a hash on the other side [is within](is_within) this one.
    pub(super) async fn has_fields<T: Server>(&self, server: &mut T, page: &Record) -> Result<bool, Failure> {
        let fields = page.members.as_deref().unwrap_or_default();
        let values = server.ask_all(vec![on_fields(command("HMGET", self.key, &[]), fields)]).await?.remove(0);
        let found =
            |(field, value): (&Member, _)| Some(Member::Pair(field.pair()?.0.clone(), Text::new(reply::bytes(value)?)));
        let members = reply::array(&values).map(|values| fields.iter().zip(values).filter_map(found).collect());
        let mut own = Record { kind: page.kind, members, ..Record::new(self.key, None) };
        deadlines::read(server, [&mut own], self.expiring).await?;
        Ok(is_within(page, &own))
    }

    /// Reads the collection again, and returns whether it differs from this read. A single page is a snapshot.
    pub(super) async fn has_changed(&self, server: &mut impl Server) -> Result<bool, Failure> {
        let again = Self {
            member_bytes: self.member_bytes,
            ..Self::new(self.key, self.pages.kind, self.size, self.budget, Expiring::None)
        };
        Ok(self.pages.read > 1 && again.finish(server).await?.digest != self.digest)
    }
}

/// About the bytes of a reply.
fn size(reply: &Reply) -> u64 {
    8 + match reply {
        Reply::Bytes(bytes) => bytes.len() as u64,
        Reply::Array(replies) => replies.iter().map(size).sum(),
        _ => 0,
    }
}
