//! Prepares a restored or recovered state for use by a new Raft group.

use storage::{Engine, KeyRange, Transaction};

use super::{StateMachine, history, restore};
use crate::{
    applied::Membership,
    ids::NodeId,
    layout::{self, Record, RequestList, row},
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
        let registry: RegistryState = transaction.rows.load(&row::REGISTRY.key())?.unwrap_or_default();
        transaction.rows.store(&row::REGISTRY.key(), &registry.successor(node))?;
        transaction.rows.discard(&row::LAST_BACKUP.key())?;
        transaction.rows.discard(&row::DECLARATIONS.key())?;
        let rows = &mut transaction.rows;
        // The new cluster begins a history of its own. A tenant whose restore has not switched keeps its present.
        for (_, job) in layout::all::<Job>(rows.read(), row::JOB.all())? {
            restore::abandon(rows, job.scope)?;
        }
        while !history::trim(rows, u64::MAX)? {}
        rows.discard(&row::LINEAGE.key())?;
        rows.discard(&row::MOUNT.key())?;
        change_all(rows, row::ACCOUNT.all(), |account: &mut Account| account.usage.revision += RECOVERY_GAP)?;
        // The age of an idempotency record is its distance from the account's revision, which must not change.
        change_all(rows, row::REQUEST_RECORD.all(), |record: &mut RequestRecord| record.revision += RECOVERY_GAP)?;
        change_all(rows, row::REQUEST_LIST.all(), |list: &mut RequestList| list.revision += RECOVERY_GAP)?;
        transaction.commit().map(drop)
    }

    /// Raises the revision of each scope to at least `floor`, outside the log.
    pub fn skip_revisions(&mut self, floor: u64) -> Result<(), Fault> {
        let mut transaction = self.begin();
        let raise = |Account { usage, .. }: &mut Account| usage.revision = raised_to(floor, usage.revision);
        change_all(&mut transaction.rows, row::ACCOUNT.all(), raise)?;
        transaction.commit().map(drop)
    }
}

/// Changes each record in `range`.
fn change_all<T: Transaction, R: Record>(
    rows: &mut Rows<T>,
    range: KeyRange,
    change: impl Fn(&mut R),
) -> Result<(), Fault> {
    for (key, row) in rows.scan(range).collect::<Result<Vec<_>, _>>()? {
        let mut record: R = layout::decode(&row)?;
        change(&mut record);
        rows.replace(&key, Some(&row), &layout::encode(&record));
    }
    Ok(())
}
