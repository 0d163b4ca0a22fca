//! One read of a large collection, page by page.
//!
//! Redis has no snapshot for a reader, and `WATCH` needs rights that a user who only reads does not have. So a change is found
//! by reading the collection twice.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::{
    MEMBER_BYTES,
    connection::{Connection, refused},
    with_expiry,
};
use crate::failure::Failure;
use crate::import::entry::bytes;
use crate::members::Pages;
use crate::records::{Member, Part, Record, Type, unix_ms};

pub(super) struct Walk<'k> {
    key: &'k [u8],
    kind: Type,
    pages: Pages,
    member_bytes: u64,
    pub(super) members: u64,
    /// A hash of the members. It does not depend on the pages, and depends on the order only in a list.
    digest: u64,
    pub(super) has_vanished: bool,
}

impl<'k> Walk<'k> {
    pub(super) fn new(key: &'k [u8], kind: Type) -> Self {
        let member_bytes = 16 * MEMBER_BYTES;
        Self {
            key,
            kind,
            pages: Pages::new(key.into(), kind, member_bytes),
            member_bytes,
            members: 0,
            digest: 0,
            has_vanished: false,
        }
    }

    /// The next page that has members.
    pub(super) async fn next(&mut self, redis: &mut Connection) -> Result<Option<Record>, Failure> {
        self.pages.resize(self.member_bytes);
        while let Some(command) = self.pages.command().filter(|_| !self.has_vanished) {
            redis.send(&command.iter().map(bytes).collect::<Vec<_>>());
            redis.send(&[b"PTTL", self.key]);
            let before_bytes = redis.read_bytes();
            let (page, ttl) = (redis.reply().await?, redis.reply().await?);
            let (record, exists) = with_expiry(self.key, unix_ms(), ttl)?;
            let members = self.pages.advance(&page).ok_or_else(|| refused("the members of a key", &page))?;
            self.has_vanished = !exists;
            if exists && !members.is_empty() {
                self.member_bytes = (redis.read_bytes() - before_bytes) / members.len() as u64;
                let continues = self.members > 0;
                members.iter().for_each(|member| self.count(member));
                return Ok(Some(Record { kind: Some(self.kind), members: Some(members), continues, ..record }));
            }
        }
        Ok(None)
    }

    /// Reads the collection again, and returns whether it differs from this read. A single page is a snapshot.
    pub(super) async fn has_changed(&self, redis: &mut Connection) -> Result<bool, Failure> {
        if self.pages.read == 1 {
            return Ok(false);
        }
        let mut again = Self { member_bytes: self.member_bytes, ..Self::new(self.key, self.kind) };
        while again.next(redis).await?.is_some() {}
        Ok(again.digest != self.digest)
    }

    fn count(&mut self, member: &Member) {
        let index = (self.kind == Type::List).then_some(self.members);
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = match member {
            // The time of the delivery is computed from the idle time, and so differs between two reads.
            Member::Stream(Part::Pending { group, id, consumer, deliveries, .. }) => {
                hasher.hash_one((group, id, consumer, deliveries))
            }
            member => hasher.hash_one((index, member)),
        };
        (self.members, self.digest) = (self.members + 1, self.digest.wrapping_add(hash));
    }
}
