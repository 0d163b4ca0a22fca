//! The steps of a tenant's move at one cluster. [`state::moves`] explains the protocol.
//!
//! A step that changes who serves the tenant is acknowledged like any change of API keys: once it is in force on every
//! node.

use serde::{Deserialize, Deserializer, Serialize};
use state::{
    api_keys::Entity,
    bounds::EXPIRE_KEYS_MAX,
    command::{Command, Expire, Fence, KeyRef},
    feature::BASE_LEVEL,
    ids::{ApiKeyId, ScopeId, Slot, Store},
    moves::{Move, MoveId, Parcel, Progress, Residence},
    outcome::{Done, Outcome, Rejection},
    salts::Salt,
};
use tokio::time::Instant;

use super::{Consistency, Error, Service};

/// The size of each part of a chunk. The target's other tenants wait while it applies one.
const CHUNK_BYTES: usize = 256 * 1024;
/// The most changes that one chunk covers.
const CHUNK_CHANGES_MAX: usize = 8_192;

/// Where a move goes on. The target issues it, and the source reads from it.
#[derive(Serialize, Deserialize)]
pub struct Bookmark {
    /// The move.
    pub move_id: MoveId,
    /// The progress after the last chunk that the target has stored.
    pub progress: Progress,
    /// The target's feature level.
    pub feature_level: u32,
    /// The salt of the target's passwords. Release 0.7.0 omits it as a target and ignores it as a source.
    #[serde(deserialize_with = "salt_or_none")]
    pub salt: Option<Salt>,
}

fn salt_or_none<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Salt>, D::Error> {
    Option::deserialize(deserializer).or(Ok(None))
}

/// Why the source cannot continue a copy.
pub enum NoChunk {
    /// This node does not have the changes since the bookmark.
    FellBehind,
    /// The target's feature level is below [`BASE_LEVEL`].
    OldTarget,
    /// This node has not seen the tenant's password, and so cannot give it the target's salt.
    UnseenPassword,
}

impl Service {
    /// Applies a step other than [`Move::Freeze`] and [`Move::Receive`], and waits until it is in force.
    pub async fn step_move(&self, step: Move, deadline: Instant) -> Result<(), Error> {
        let done = self.commit_move(step, deadline).await;
        // The request that made this cluster take over may have ended before its barrier.
        if matches!(done, Ok(()) | Err(Error::Refused { rejection: Rejection::TookOver, .. })) {
            self.await_in_force(deadline).await?;
        }
        done
    }

    /// The next chunk of a leaving tenant. With `freezes`, this first stops serving the tenant, and a current chunk has the
    /// handover.
    pub async fn read_chunk(
        &self,
        key: ApiKeyId,
        Bookmark { move_id, progress, feature_level, salt }: Bookmark,
        freezes: bool,
        deadline: Instant,
    ) -> Result<Result<Parcel, NoChunk>, Error> {
        if feature_level < BASE_LEVEL {
            return Ok(Err(NoChunk::OldTarget));
        }
        let scope = self.entity(&KeyRef::Id(key), deadline).await?.scope;
        let history = self.peer_service().watch(&self.values, scope).await?;
        let cache_revision = if freezes { Some(self.freeze((key, scope), move_id, deadline).await?) } else { None };
        let (reader, now_ms) = (self.values.read(deadline).await?, self.values.now_ms());
        let entity = reader.entity(&KeyRef::Id(key))?.ok_or(Error::ApiKeyNotFound)?;
        match reader.residence(entity.scope)? {
            Some(Residence::Frozen(id)) if id == move_id => {}
            Some(Residence::Leaving(id)) if id == move_id && !freezes => {}
            _ => return Err(conflict()),
        }
        let changes = progress.revision.map(|revision| history.changes_after(revision, CHUNK_CHANGES_MAX));
        let Some(changes) = changes.unwrap_or(Some(Vec::new())) else { return Ok(Err(NoChunk::FellBehind)) };
        let pack = move || -> Result<_, Error> {
            let mut chunk = reader.chunk((&entity, move_id), progress, &changes, (CHUNK_BYTES, now_ms))?;
            if let Some(cache_revision) = cache_revision.filter(|_| chunk.is_current) {
                chunk.handover = Some(reader.handover(&entity, cache_revision, feature_level)?);
            }
            Ok(chunk)
        };
        let mut chunk = consensus::env::blocking(&*self.env, pack).await?;
        if let Some(handover) = &mut chunk.handover
            && !self.salt_for_target(&mut handover.identity.0, salt).await?
        {
            return Ok(Err(NoChunk::UnseenPassword));
        }
        Ok(Ok(Parcel(chunk)))
    }

    /// Stops serving the tenant on all nodes. Returns its last revision in the Cache.
    async fn freeze(&self, (key, scope): (ApiKeyId, ScopeId), id: MoveId, deadline: Instant) -> Result<u64, Error> {
        self.commit_move(Move::Freeze(key, id), deadline).await?;
        let control_index = self.await_in_force(deadline).await?;
        self.tell_cache(&Command::Fence(Fence { scope, control_index }), deadline).await?;
        // A key's copy expires a little later than the key. So a key that a client may have seen expired must be removed
        // here, or it would reappear at the target.
        let expire = Command::Expire(Expire { scope, slot: Slot::FIRST, keys_max: EXPIRE_KEYS_MAX });
        while let Outcome::Done(Done::Expired { done: false, .. }) =
            self.values.submit(expire.clone(), deadline).await?
        {}
        let revision =
            self.reader(Store::Cache, scope, Consistency::Linearizable, deadline).await?.usage(scope)?.revision;
        Ok(self.feed(Store::Cache).ok_or(Error::NoLeader)?.revision(revision))
    }

    /// Stores a chunk of an arriving tenant. One with a handover makes this cluster serve the tenant.
    pub async fn write_chunk(&self, Parcel(chunk): Parcel, deadline: Instant) -> Result<(), Error> {
        self.check_target(chunk.move_id)?;
        let Some(handover) = &chunk.handover else { return self.commit_move(Move::Receive(chunk), deadline).await };
        let Entity { scope, .. } = self.entity(&KeyRef::Id(chunk.key), deadline).await?;
        self.tell_cache(&Command::Move(Move::StartCache(scope, handover.cache_revision).into()), deadline).await?;
        self.step_move(Move::Receive(chunk), deadline).await
    }

    /// Refuses a move that another cluster has issued.
    pub fn check_target(&self, id: MoveId) -> Result<(), Error> {
        if id.cluster == self.cluster_id { Ok(()) } else { Err(conflict()) }
    }

    async fn commit_move(&self, step: Move, deadline: Instant) -> Result<(), Error> {
        self.await_level(step.feature_level(), deadline).await?;
        self.commit_admin(Command::Move(step.into()), deadline).await.map(drop)
    }
}

fn conflict() -> Error {
    Error::Refused { rejection: Rejection::MoveConflict, store: Store::Values, revision: None }
}
