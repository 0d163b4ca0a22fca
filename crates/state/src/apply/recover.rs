//! A state that another group goes on from.

use storage::{Engine, KeyRange};

use super::StateMachine;
use crate::{applied::Membership, ids::NodeId, layout, outcome::Fault, registry::RegistryState, usage::Account};

/// More than a scope can have written since the state, and so few that after a million recoveries a revision is still exact in
/// a JSON number.
const REVISIONS_LEFT_OUT: u64 = 1 << 32;

impl<E: Engine> StateMachine<E> {
    /// Hands the state to a new group that begins with `node` alone, under this membership, in one transaction. Keys, values
    /// and limits stay; the Cache begins anew. A state that nothing was applied to stays as it is.
    ///
    /// The former group may have gone on after this state. So revisions go on above all that it can have given, and no client
    /// takes a new value for one that it has seen.
    pub fn hand_to(&mut self, node: NodeId, membership: &[u8]) -> Result<(), Fault> {
        let mut transaction = self.begin();
        let Some(position) = transaction.next.position else { return Ok(()) };
        transaction.next.membership = Some(Membership { position, bytes: membership.into() });
        let registry: RegistryState = transaction.rows.load(&layout::REGISTRY_KEY)?.unwrap_or_default();
        transaction.rows.store(&layout::REGISTRY_KEY, &registry.successor(node))?;
        transaction.rows.discard(&layout::LAST_BACKUP_KEY)?;
        let accounts =
            transaction.rows.scan(KeyRange::prefix(&layout::ACCOUNT_PREFIX)).collect::<Result<Vec<_>, _>>()?;
        for (key, row) in accounts {
            let mut account: Account = layout::decode(&row)?;
            account.usage.revision += REVISIONS_LEFT_OUT;
            transaction.rows.replace(&key, Some(&row), &layout::encode(&account));
        }
        transaction.commit()
    }
}
