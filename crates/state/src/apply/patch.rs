//! Applies a change of a string that is stored in [pages](crate::pages).

use storage::Transaction;

use super::writer::{Target, Writer};
use crate::{
    bounds::PAGE_BYTES,
    changes::Effect,
    command::Patch,
    hash::StateHash,
    kv::Key,
    layout::{Body, StoredValue, body::missing},
    outcome::Rejection,
    rows::{Abort, Rows},
};

impl Writer {
    pub(super) fn patch<T: Transaction>(
        &mut self,
        rows: &mut Rows<T>,
        key: &Key,
        row: &Target,
        patch: &Patch,
        expires_at_ms: Option<u64>,
    ) -> Result<(), Abort> {
        let old = match patch.is_new {
            true => Some(Body { id: self.next_id(rows, key), bytes: 0, hash: StateHash::default(), is_paged: true }),
            false => row.stored()?.and_then(|stored| stored.body()),
        };
        let old = old.filter(|body| body.is_paged && patch.fits(body.bytes as usize)).ok_or(Rejection::WrongType)?;
        // No row changes before the quota has been checked.
        let (mut usage, space) = (self.usage, rows.space_of(key));
        let new_bytes =
            StoredValue { space, ..StoredValue::new(&[], None) }.size_bytes(key.stored()) + u64::from(patch.length);
        usage.replace(
            self.scope,
            row.stored()?.map(|stored| stored.size_bytes(key.stored())),
            Some(new_bytes),
            self.quota_bytes,
        )?;

        let (before, mut page) = (rows.hash(), Vec::with_capacity(PAGE_BYTES));
        for (offset, bytes) in &patch.runs {
            let (number, start, bytes) =
                (*offset as usize / PAGE_BYTES, *offset as usize % PAGE_BYTES, bytes.as_bytes());
            let page_key = old.page_key(self.scope, number);
            let former = if number * PAGE_BYTES < old.bytes as usize {
                Some(rows.get(&page_key)?.ok_or_else(missing)?)
            } else {
                None
            };
            former.as_deref().unwrap_or_default().clone_into(&mut page);
            page.resize(page.len().max(start + bytes.len()), 0);
            page[start..][..bytes.len()].copy_from_slice(bytes);
            rows.replace(&page_key, former.as_deref(), &page);
        }
        let hash = old.hash + rows.hash() + -before;
        let body = Body { bytes: patch.length.into(), hash, ..old }.encode();
        let new = StoredValue { is_long: true, ..StoredValue::new(&body, expires_at_ms) };
        self.replace(rows, key, row, new, |keeps_expiry| Effect::Patch { expires_at_ms, keeps_expiry })?;
        Ok(self.release(rows, row.stored()?.filter(|_| patch.is_new))?)
    }
}
