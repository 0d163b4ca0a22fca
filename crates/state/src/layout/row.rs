//! The table of the kinds of rows. A row's key is the tag of its kind, then an id, and for some kinds more.

use std::marker::PhantomData;

use storage::KeyRange;

use super::IdKey;
use crate::ids::{ApiKeyHash, ApiKeyId, ScopeId};

macro_rules! kinds {
    ($($tag:literal $name:ident $id:ident $owner:ident $content:literal)*) => {
        $(#[doc = $content] pub(crate) const $name: Kind<$id> = Kind($tag, PhantomData);)*

        fn owner(tag: u8) -> Option<Owner> {
            match tag {
                $($tag => Some(Owner::$owner),)*
                _ => None,
            }
        }
    };
}

// The last column has the rest of the key, if there is any, and the value. Numbers in keys have 8 bytes, big-endian.
kinds! {
    0x00 APPLIED         Single Cluster "[`Applied`](crate::applied::Applied). It sorts first, so that a snapshot begins with it."
    0x01 ACCOUNT         Twin   Tenant  "[`Account`](crate::usage::Account)"
    0x02 ENTITY          Id     ApiKey  "[`EntityRow`](super::EntityRow)"
    0x03 CREDENTIAL      Hash   Tenant  "[`Credential`](super::Credential)"
    0x04 ALIAS           Id     ApiKey  "[`AliasRow`](super::AliasRow)"
    0x05 DELETION        Scope  Tenant  "[`Deletion`](super::Deletion)"
    0x06 REGISTRY        Single Cluster "[`RegistryState`](crate::registry::RegistryState)"
    0x07 FENCE           Scope  Tenant  "[`FenceRow`](super::FenceRow)"
    0x08 DEADLINE        Twin   Data    "time, client's key: empty. The key expires then, or later if its value says so."
    0x09 SLOT            Other  Data    "slot, scope: empty. A key or an idempotency record of the scope may expire then."
    0x0a FLUSHED         Twin   Data    "[`Flushed`](super::Flushed). It sorts before the values that it hides from a reader of a snapshot."
    0x0b EXPIRY_CURSOR   Twin   Data    "[`ExpiryCursor`](super::ExpiryCursor)"
    0x0c ACCESS_COUNT    Twin   Data    "client's key: its access count, for eviction (1 byte)"
    0x0d EVICTION_CURSOR Twin   Data    "[`EvictionCursor`](super::EvictionCursor)"
    0x0e REQUEST_RECORD  Scope  Data    "request: [`RequestRecord`](crate::outcome::RequestRecord)"
    0x0f REQUEST_LIST    Scope  Data    "log index: [`RequestList`](super::RequestList)"
    0x10 VALUE           Twin   Data    "client's key: a [`StoredValue`](super::StoredValue) of the Value Store"
    0x11 CACHED_VALUE    Twin   Data    "client's key: a [`StoredValue`](super::StoredValue) of the Cache"
    0x12 REQUEST_CURSOR  Scope  Data    "[`RequestCursor`](super::RequestCursor)"
    0x13 CACHE_POLICY    Id     ApiKey  "The limit `cache_when_full`, if the Cache evicts"
    0x14 RIGHTS          Id     ApiKey  "[`Rights`](crate::rights::Rights), if they are restricted"
    0x15 FORMER_SECRET   Id     ApiKey  "[`FormerSecret`](super::FormerSecret)"
    0x16 OPERATOR        Hash   Cluster "[`Operator`](crate::api_keys::Operator)"
    0x17 LAST_BACKUP     Single Cluster "[`LastBackup`](crate::command::LastBackup)"
    0x1c EVICTED         Scope  Tenant  "[`EvictedKeys`](super::EvictedKeys)"
    0x20 ADMIN_RECORD    Other  Cluster "period, request: [`AdminRecord`](super::AdminRecord)"
    0x21 ALIAS_NAME      Id     ApiKey  "[`AliasName`](super::AliasName), if it has one"
    0x22 MEMBER          Twin   Data    "collection, and more: a [member](super::members) of a large collection"
    0x23 UNREAPED        Twin   Data    "collection: [`Unreaped`](super::members::Unreaped)"
    0x24 MEMBER_COUNTS   Twin   Data    "[`MemberCounts`](super::members::MemberCounts)"
    0x25 RESIDENCE       Scope  Tenant  "[`Residence`](crate::moves::Residence), while the tenant moves and after it has left"
    0x26 TAKEOVER        Id     Tenant  "log index: empty. This cluster has taken the tenant over by that move."
    0x27 REPLIES         Scope  Data    "log index, request: the replies of a [`Receipt`](crate::command::Receipt)"
    0x28 KEPT_REPLIES    Scope  Data    "[`KeptReplies`](super::KeptReplies)"
    0x29 CONNECTIONS     Id     ApiKey  "The limit `connections`, if it is set"
    0x2a RELAY           Id     Tenant  "[`Relay`](crate::moves::Relay), at the source of a move"
    0x2b ADMITTED_RELAY  Id     Tenant  "[`AdmittedRelay`](super::AdmittedRelay), at the target of a move"
    0x2c PATIENCE        Id     ApiKey  "The limit `patience_ms`, if it is set"
    0x2d PRODUCER        Scope  Data    "producer: [`LastReceipt`](super::LastReceipt)"
    0x2e BODY            Twin   Data    "its id, and perhaps a page: a [long value](super::body)"
    0x2f RECORD_BYTES    Scope  Data    "[`RecordBytes`](super::RecordBytes)"
    0x30 SPACE_USAGE     Twin   Data    "[`SpaceUsage`](super::SpaceUsage)"
    0x31 DATABASES       Id     ApiKey  "[`Databases`](crate::databases::Databases), once they were changed"
    0x32 VALUE_LIMIT     Id     ApiKey  "The limit `max_value_size`, if it is set"
    0x33 TWIN            Scope  Tenant  "Empty. The scope's keys are stored under the id of its twin."
    0x34 SPARE           Scope  Data    "[`Spare`](super::twins::Spare)"
    0x35 JOB             Scope  Data    "[`Job`](crate::restore::Job)"
    0x36 CACHE_PAUSE     Scope  Tenant  "[`CachePause`](super::CachePause)"
    0x37 HISTORY         Single Cluster "[`History`](crate::history::History)"
    0x38 BASE            Other  Archive "log index: [`Base`](crate::history::Base)"
    0x39 DELETED         Scope  Archive "[`Deleted`](crate::history::Deleted)"
    0x3a ACTIVITY        Other  Archive "hour, scope: [`Activity`](crate::history::Activity)"
    0x3b SCRUB           Single Cluster "[`Scrub`](crate::history::Scrub)"
    0x3c CREATED         Scope  Archive "The [`Point`](crate::history::Point) at which the tenant was created or has arrived"
    0x3d LABEL           Id     Tenant  "[`Label`](super::Label), if it has one"
    0x3e LABELLED        Other  Tenant  "label: [`Labelled`](super::Labelled)"
    0x3f DECLARED_ALIAS  Id     ApiKey  "[`Flag`](super::Flag): an admin has declared the alias"
    0x40 SPENT           Hash   Tenant  "[`SpentBy`](super::SpentBy), or a [`Flag`](super::Flag) if the tenant is not known"
    0x41 LINEAGE         Single Cluster "[`Lineage`](crate::history::Lineage)"
    0x42 MOUNT           Single Cluster "The [`Mount`](crate::history::Mount) of the newest piece"
    0x43 LATER_LIMITS    Id     ApiKey  "The [`Limits`](crate::limits::Limits) that have no other row, if any is set"
    0x44 CARRIED_LABEL   Id     Tenant  "[`Carried`](crate::labels::Carried), from a move until its label is set"
    0x45 SCRIPT          Scope  Data    "nothing, a number or a digest: the tenant's [scripts](super::scripts)"
    0x46 EXPIRED         Scope  Data    "[`Expired`](crate::usage::Expired)"
    0x47 DECLARATIONS    Single Cluster "[`Declarations`](crate::settings::Declarations)"
    0x48 MISSING         Scope  Data    "[`Missing`](crate::restore::missing::Missing), as long as the scope has a job"
    0x49 LOADED_SCRIPT   Scope  Data    "as [`SCRIPT`], for the scripts of `SCRIPT LOAD`"
    0x4a REVOKED         Hash   Tenant  "[`Revoked`](crate::revocation::Revoked)"
    0x4b SUSPENSION      Id     ApiKey  "[`Suspension`](crate::revocation::Suspension), while it lasts"
    0x4c GRANT           Id     ApiKey  "[`Grant`](crate::revocation::Grant), once a file was applied"
    0x4d SALTS           Single Cluster "[`Salts`](crate::salts::Salts)"
    0x4e SALTED          Id     ApiKey  "[`Salted`](super::Salted), if its password has had no salt"
    0x4f DISCARDED       Single Cluster "Empty. This replica has discarded the tenants' data, and waits for a snapshot. No snapshot has this row."
    0x50 SPACE_DEADLINE  Twin   Data    "the number of a space (1 byte), and then as [`DEADLINE`]"
    0x51 FORMER_SIZES    Scope  Archive "[`FormerSizes`](crate::history::FormerSizes)"
}

/// [`CacheStart`](super::CacheStart), under the bare tag of another kind.
pub(crate) const CACHE_START: Kind<Single> = Kind(FLUSHED.0, PhantomData);
/// The [`EvictedKeys`](super::EvictedKeys) of all scopes together, deleted ones included.
pub(crate) const EVICTED_TOTAL: Kind<Single> = Kind(EVICTED.0, PhantomData);

/// The tags of the rows that belong to the keys of a scope in the Value Store.
pub(crate) const OF_KEYS: [u8; 6] = [DEADLINE.0, VALUE.0, MEMBER.0, UNREAPED.0, BODY.0, SPACE_DEADLINE.0];

/// The id in the key of a row of [`OF_KEYS`].
#[inline]
pub(crate) fn scope_of_keys(row_key: &[u8]) -> Option<ScopeId> {
    match row_key {
        [tag, rest @ ..] if OF_KEYS.contains(tag) => Some(ScopeId(uuid::Uuid::from_bytes(*rest.first_chunk()?))),
        _ => None,
    }
}

/// The rows of [`OF_KEYS`] under one id, in order.
pub(crate) fn of_keys(scope: ScopeId) -> [KeyRange; 6] {
    OF_KEYS.map(|tag| KeyRange::prefix(&tagged::<{ size_of::<IdKey>() }>(tag, scope.0.as_bytes())))
}

/// Whose a row is.
#[derive(PartialEq)]
enum Owner {
    /// The row is no tenant's.
    Cluster,
    /// It is a setting of an entity key or an alias, and is removed with it.
    ApiKey,
    /// It is a tenant's, and commands about API keys may read it.
    Tenant,
    /// It is a scope's data, which no other scope's command reads.
    Data,
    /// It describes the archive's window.
    Archive,
}

/// The keys of all settings that an entity key or an alias can have.
pub(crate) fn of_api_key(id: ApiKeyId) -> impl Iterator<Item = IdKey> {
    (0..=u8::MAX).filter(|tag| owner(*tag) == Some(Owner::ApiKey)).map(move |tag| tagged(tag, id.0.as_bytes()))
}

/// The ranges of all rows but the scopes' data, in order. They end before [`DISCARDED`].
pub(crate) fn all_but_data() -> impl Iterator<Item = KeyRange> {
    (0..DISCARDED.0).filter(|tag| owner(*tag) != Some(Owner::Data)).map(|tag| KeyRange::prefix(&[tag]))
}

/// Whether replaying one scope's past needs a row.
pub(crate) fn is_needed_for(scope: ScopeId, row_key: &[u8]) -> bool {
    match row_key.first().copied().and_then(owner) {
        Some(Owner::Cluster | Owner::ApiKey | Owner::Tenant) | None => true,
        Some(Owner::Archive) => false,
        Some(Owner::Data) => {
            let id = if SLOT.has(row_key) { row_key.last_chunk() } else { row_key[1..].first_chunk() };
            id.is_none_or(|id| ScopeId(uuid::Uuid::from_bytes(*id)).owner() == scope)
        }
    }
}

/// A kind of row, whose tag is followed by an `I`.
pub(crate) struct Kind<I>(u8, PhantomData<I>);

/// Nothing: the kind has one row.
pub(crate) enum Single {}
/// The id of an entity key or an alias.
pub(crate) enum Id {}
/// The SHA-256 of a secret.
pub(crate) enum Hash {}
/// A scope's own id, even if that of its twin is given.
pub(crate) enum Scope {}
/// The id of a scope or of its [twin](super::twins), as it is given.
pub(crate) enum Twin {}
/// No id: `keys.rs` builds the key.
pub(crate) enum Other {}

impl<I> Kind<I> {
    pub(crate) fn prefix(&self) -> [u8; 1] {
        [self.0]
    }

    pub(crate) fn all(&self) -> KeyRange {
        KeyRange::prefix(&[self.0])
    }

    pub(crate) fn has(&self, row_key: &[u8]) -> bool {
        row_key.first() == Some(&self.0)
    }
}

impl Kind<Single> {
    pub(crate) fn key(&self) -> [u8; 1] {
        [self.0]
    }
}

impl Kind<Id> {
    pub(crate) fn key(&self, id: ApiKeyId) -> IdKey {
        tagged(self.0, id.0.as_bytes())
    }
}

impl Kind<Hash> {
    pub(crate) fn key(&self, hash: &ApiKeyHash) -> [u8; 33] {
        tagged(self.0, &hash.0)
    }
}

impl Kind<Scope> {
    pub(crate) fn key(&self, scope: ScopeId) -> IdKey {
        tagged(self.0, scope.owner().0.as_bytes())
    }
}

impl Kind<Twin> {
    #[inline]
    pub(crate) fn key(&self, scope: ScopeId) -> IdKey {
        tagged(self.0, scope.0.as_bytes())
    }
}

#[inline]
fn tagged<const N: usize>(tag: u8, id: &[u8]) -> [u8; N] {
    let mut key = [tag; N];
    key[1..].copy_from_slice(id);
    key
}
