//! Prepares a restored or recovered state for use by a new Raft group.

use storage::{Engine, KeyRange, Transaction};

use super::{StateMachine, history, restore};
use crate::{
    applied::Membership,
    ids::NodeId,
    layout::{self, Record, RequestList},
    outcome::{Fault, RequestRecord},
    registry::RegistryState,
    restore::Job,
    rows::Rows,
    usage::{Account, RECOVERY_GAP, raised_to},
};

impl<E: Engine> StateMachine<E> {
    /// Hands the state to a new group whose only member is `node`, with the encoded `membership`, in one transaction.
    /// Keys, values, limits and idempotency records are kept, and the Cache starts empty. An empty state is left
    /// unchanged.
    ///
    /// The former group may have accepted writes after this state. So revisions jump past all that it can have
    /// assigned, and no client mistakes a new value for one that it has seen.
    pub fn hand_to(&mut self, node: NodeId, membership: &[u8]) -> Result<(), Fault> {
        let mut transaction = self.begin();
        let Some(position) = transaction.next.position else { return Ok(()) };
        transaction.next.membership = Some(Membership { position, bytes: membership.into() });
        let registry: RegistryState = transaction.rows.load(&layout::REGISTRY_KEY)?.unwrap_or_default();
        transaction.rows.store(&layout::REGISTRY_KEY, &registry.successor(node))?;
        transaction.rows.discard(&layout::LAST_BACKUP_KEY)?;
        let rows = &mut transaction.rows;
        // The new cluster begins a history of its own. A tenant whose restore has not switched keeps its present.
        for (_, job) in layout::history::all::<Job>(rows.read(), layout::history::JOB_PREFIX)? {
            restore::abandon(rows, job.scope)?;
        }
        while !history::trim(rows, u64::MAX)? {}
        rows.discard(&layout::history::LINEAGE_KEY)?;
        rows.discard(&layout::history::MOUNT_KEY)?;
        change_all(rows, &layout::ACCOUNT_PREFIX, |account: &mut Account| account.usage.revision += RECOVERY_GAP)?;
        // The age of an idempotency record is its distance from the account's revision, which must not change.
        change_all(rows, &layout::REQUEST_RECORD_PREFIX, |record: &mut RequestRecord| record.revision += RECOVERY_GAP)?;
        change_all(rows, &layout::REQUEST_LIST_PREFIX, |list: &mut RequestList| list.revision += RECOVERY_GAP)?;
        transaction.commit().map(drop)
    }

    /// Raises the revision of each scope to at least `floor`, outside the log.
    pub fn skip_revisions(&mut self, floor: u64) -> Result<(), Fault> {
        let mut transaction = self.begin();
        let raise = |Account { usage, .. }: &mut Account| usage.revision = raised_to(floor, usage.revision);
        change_all(&mut transaction.rows, &layout::ACCOUNT_PREFIX, raise)?;
        transaction.commit().map(drop)
    }
}

/// Changes each record under `prefix`.
fn change_all<T: Transaction, R: Record>(
    rows: &mut Rows<T>,
    prefix: &[u8],
    change: impl Fn(&mut R),
) -> Result<(), Fault> {
    for (key, row) in rows.scan(KeyRange::prefix(prefix)).collect::<Result<Vec<_>, _>>()? {
        let mut record: R = layout::decode(&row)?;
        change(&mut record);
        rows.replace(&key, Some(&row), &layout::encode(&record));
    }
    Ok(())
}
