//! What the two clusters of a move know about the relay of a tenant's Redis connections.

use state::{
    command::KeyRef,
    ids::{ApiKeyId, ScopeId},
    moves::{Absence, Relay, Residence},
};

use super::{Error, Service};
use crate::admission::callers::{hash_api_key, is_equal};

impl Service {
    /// At the source: the relay of a tenant that is frozen or has moved, and which of the two it is. This node's state may be
    /// stale, which is harmless, because the target decides who may do what.
    pub fn relay_of(&self, (key, scope): (ApiKeyId, ScopeId)) -> Option<(Relay, Absence)> {
        // A state that cannot be read stops the node when it next applies an entry.
        let state = self.values.local();
        let (residence, relay) = (state.residence(scope).ok()??, state.relay(key).ok()??);
        let is_its_target = residence.departure()?.cluster == relay.cluster;
        Some((relay, residence.absence().filter(|_| is_its_target)?))
    }

    /// At the source: whether an API key has a relay, which it gets before its move begins.
    pub fn has_relay(&self, key: ApiKeyId) -> bool {
        matches!(self.values.local().relay(key), Ok(Some(_)))
    }

    /// At the target: whether this is the token of the relay that was admitted for the API key. A cluster that was restored from
    /// a backup of an unfinished copy has the token, but not the tenant.
    pub fn admits_relay(&self, key: ApiKeyId, token: &str) -> Result<bool, Error> {
        let state = self.values.local();
        let Some(entity) = state.entity(&KeyRef::Id(key))? else { return Ok(false) };
        let has_arrived = !matches!(state.residence(entity.scope)?, Some(Residence::Arriving(_)));
        let admitted = state.admitted_relay(key)?.filter(|_| has_arrived);
        Ok(admitted.is_some_and(|hash| is_equal(&hash, &hash_api_key(token)).into()))
    }
}
