//! The records that rows hold: a version byte, then postcard.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::{Bytes, KeyRange, Read};

use super::{damaged, deadlines, row};
use crate::{
    api_keys::{Operator, Seed},
    applied::Applied,
    command::LastBackup,
    hash::StateHash,
    history::{Activity, Base, Deleted, History, Lineage, Mount, Point, Scrub},
    ids::{ApiKeyHash, ApiKeyId, RequestId, ScopeId},
    moves::Residence,
    outcome::{Fault, RequestRecord},
    registry::RegistryState,
    restore::Job,
    rights::Rights,
    settings::Declarations,
    summary::{SpaceSummary, Summaries},
    usage::Account,
};

/// The stored form of an [`Entity`](crate::api_keys::Entity). The limits are in the scope's account instead, which
/// every write reads anyway. The row includes the secret's hash, so that deleting the entity can find its credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntityRow {
    pub(crate) scope: ScopeId,
    pub(crate) hash: ApiKeyHash,
    pub(crate) name: String,
    pub(crate) expires_at_unix_ms: Option<u64>,
    pub(crate) created_at_unix_ms: u64,
    pub(crate) aliases: Vec<ApiKeyId>,
}

/// Maps the hash of a secret to its API key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Credential {
    /// The id of the entity key or alias itself.
    pub(crate) id: ApiKeyId,
    /// The owning entity, if the API key is an alias.
    pub(crate) alias_of: Option<ApiKeyId>,
}

/// The secret that an entity key had before its rotation. Its [`Credential`] is kept as long as this row exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerSecret {
    pub(crate) hash: ApiKeyHash,
    pub(crate) until_unix_ms: u64,
}

/// The idempotency record of an admin command that issued a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AdminRecord {
    /// See [`crate::command::Once`].
    pub(crate) fingerprint: [u8; 16],
    /// The state machine's time when the command was applied.
    pub(crate) at_ms: u64,
    pub(crate) seed: Seed,
}

/// A limit that an entity key need not have. It is never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LimitRow(pub(crate) u64);

/// The hash of the token of the relay that may pass an entity's connections on to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AdmittedRelay(pub(crate) ApiKeyHash);

/// The name of an alias. It has a row of its own, so that [`AliasRow`] keeps its format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AliasName(pub(crate) String);

/// An alias, found by its public id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AliasRow {
    pub(crate) hash: ApiKeyHash,
    pub(crate) owner: ApiKeyId,
}

/// Marks a scope that is being removed or, in the Cache, was closed in this generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deletion {
    /// The key at which the next purge step resumes, so that it need not scan the tombstones of earlier steps. No
    /// smaller key of the scope is left. At most [`Deletion::CURSOR_BYTES_MAX`] bytes.
    pub(crate) cursor: Vec<u8>,
    /// Whether no row of the scope is left in this store.
    pub(crate) purged: bool,
}

impl Deletion {
    /// The cursor is truncated to this length. A prefix of the last removed key is still a valid lower bound.
    pub(crate) const CURSOR_BYTES_MAX: usize = 256;
}

/// A scope's fence. It refuses writes that were authorized under outdated API keys, limits or databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FenceRow {
    /// The `values` log index that a node must have applied when it authorized a write to the Cache. In the Value Store, the
    /// [epoch](crate::databases::Databases::epoch) that it must have known.
    pub(crate) control_index: u64,
}

/// The position in a scope's deadline index at which the next expiry step resumes, so that it need not scan the
/// tombstones of earlier steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExpiryCursor {
    /// A prefix of a time and a client's key. No deadline below it is left in any index of the scope, and none can be added,
    /// because new deadlines are never in the past.
    pub(crate) begin: Vec<u8>,
}

impl ExpiryCursor {
    /// The cursor is truncated to this length, like [`Deletion::CURSOR_BYTES_MAX`].
    const BYTES_MAX: usize = 256;

    /// Returns a cursor at the deadline with this row key.
    pub(crate) fn at(row_key: &[u8]) -> Self {
        let position = deadlines::position(row_key);
        Self { begin: position[..position.len().min(Self::BYTES_MAX)].to_vec() }
    }
}

/// The position of the eviction's clock hand among a scope's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvictionCursor {
    /// The last key that the cursor has passed, possibly truncated.
    pub(crate) passed: Vec<u8>,
}

impl EvictionCursor {
    /// The cursor is truncated to this length, like [`Deletion::CURSOR_BYTES_MAX`].
    const BYTES_MAX: usize = 256;

    /// Returns a cursor after `key`, truncated to [`Self::BYTES_MAX`].
    pub(crate) fn after(key: &[u8]) -> Self {
        Self { passed: key[..key.len().min(Self::BYTES_MAX)].to_vec() }
    }
}

/// The number of keys that were evicted in this generation of the Cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvictedKeys(pub(crate) u64);

/// The requests of one scope that one log entry applied. Their idempotency records are removed together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestList {
    /// See [`RequestRecord::at_ms`].
    pub(crate) at_ms: u64,
    /// The [`RequestRecord::revision`] of the last request in the list.
    pub(crate) revision: u64,
    pub(crate) ids: Vec<RequestId>,
}

/// The position of a scope's oldest [`RequestList`], so that a scan can skip the tombstones of removed lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestCursor {
    /// The scope has no list with a lower log index.
    pub(crate) index: u64,
}

/// The memory that a scope's idempotency records take in the Cache. Records from before feature level 8 are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordBytes(pub(crate) u64);

/// The receipt of a producer's last request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastReceipt {
    pub(crate) sequence: u64,
    pub(crate) commands: u32,
    /// The replies, or the log index under which long ones are kept.
    pub(crate) replies: Result<Vec<u8>, u64>,
}

/// The replies that a scope's receipts keep. The row exists while there are any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptReplies {
    /// The size of their rows.
    pub(crate) bytes: u64,
    /// None of them has a lower log index, so that a scan can skip the tombstones of removed ones.
    pub(crate) index: u64,
}

/// The first revision of a generation of the Cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CacheStart {
    pub(crate) generation: u64,
    /// Every scope's revision starts here, above all revisions of earlier generations.
    pub(crate) revision: u64,
}

/// The last job that has emptied a scope in this generation of the Cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachePause {
    pub(crate) job: u64,
    pub(crate) lasts: bool,
}

/// The label of an entity key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label(pub(crate) String);

/// The entity key of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Labelled(pub(crate) ApiKeyId);

/// The tenant whose secret is spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpentBy(pub(crate) ApiKeyId);

/// The hash that a tenant's password got when it was salted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Salted(pub(crate) ApiKeyHash);

/// A row that says all by its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flag;

/// A type that is stored as a version byte followed by its postcard encoding.
pub(crate) trait Record: Serialize + DeserializeOwned {
    /// The record's name in error messages.
    const WHAT: &'static str;
    /// The format version. No record has a second one yet.
    const VERSION: u8 = 1;

    /// Appends what a later feature level has added to the record.
    fn write_suffix(&self, _row: &mut Vec<u8>) {}

    /// Adopts the bytes after the postcard encoding. Returns false if they are no suffix of this record.
    fn read_suffix(&mut self, suffix: &[u8]) -> bool {
        suffix.is_empty()
    }
}

/// The suffix is empty for a scope without [`Summaries`]. Otherwise it has the hash of the home space (16 bytes, little-endian), 1 if the
/// summaries are complete and 0 if not, and in postcard the links of the home space and the numbered spaces, unless there are none.
impl Record for Account {
    const WHAT: &'static str = "a scope's account";

    fn write_suffix(&self, row: &mut Vec<u8>) {
        let Summaries { home, numbered } = &self.summaries;
        if self.has_suffix() {
            row.extend_from_slice(&home.hash.0.to_le_bytes());
            row.push(self.is_summarized.into());
        }
        if home.links != 0 || !numbered.is_empty() || self.tip.is_some() {
            *row = postcard::to_extend(&(home.links, numbered), std::mem::take(row)).expect("a Vec can grow");
        }
        if let Some(tip) = self.tip {
            *row = postcard::to_extend(&tip, std::mem::take(row)).expect("a Vec can grow");
        }
    }

    fn read_suffix(&mut self, suffix: &[u8]) -> bool {
        let Some((hash, [flag @ (0 | 1), rest @ ..])) = suffix.split_first_chunk() else { return suffix.is_empty() };
        let rest = if rest.is_empty() { Ok(Default::default()) } else { postcard::take_from_bytes(rest) };
        let Ok(((links, numbered), rest)) = rest else { return false };
        if !rest.is_empty() {
            let Ok((tip, [])) = postcard::take_from_bytes(rest) else { return false };
            self.tip = Some(tip);
        }
        let home = SpaceSummary { links, ..SpaceSummary::of_hash(StateHash(u128::from_le_bytes(*hash))) };
        (self.summaries, self.is_summarized) = (Summaries { home, numbered }, *flag == 1);
        self.has_suffix()
    }
}

impl Account {
    fn has_suffix(&self) -> bool {
        self.is_summarized || self.summaries != Summaries::default() || self.tip.is_some()
    }
}

macro_rules! records {
    ($($record:ty => $what:literal,)*) => {
        $(impl Record for $record { const WHAT: &'static str = $what; })*
    };
}

records! {
    Applied => "the applied row",
    EntityRow => "an entity key",
    Credential => "a credential",
    AliasName => "an alias's name",
    AliasRow => "an alias",
    AdminRecord => "the idempotency record of an admin request",
    FormerSecret => "a former secret",
    Rights => "an API key's rights",
    Operator => "an operator",
    LastBackup => "the note of the last backup",
    Declarations => "the nodes' settings",
    Residence => "the record of a tenant's move",
    Deletion => "a deletion",
    FenceRow => "a fence",
    ExpiryCursor => "the cursor of a scope's expired keys",
    EvictionCursor => "the cursor of a scope's eviction",
    EvictedKeys => "a count of evicted keys",
    KeptReplies => "the size of a scope's kept replies",
    RecordBytes => "the size of a scope's idempotency records",
    LastReceipt => "the last receipt of a producer",
    RequestRecord => "the answer to a request",
    RequestList => "the requests of an entry",
    RequestCursor => "the cursor of a scope's requests",
    crate::limits::Limits => "the later limits of an API key",
    SpentBy => "a spent secret",
    crate::history::FormerSizes => "the former sizes of a tenant",
    crate::revocation::Revoked => "a revoked secret",
    crate::revocation::Suspension => "a suspension",
    crate::revocation::Grant => "the grant of a tenant's entry",
    crate::salts::Salts => "the salts of passwords",
    Salted => "a salted password",
    super::spaces::SpaceUsage => "the usage of a scope's databases",
    super::members::Unreaped => "a removed collection",
    super::members::MemberCounts => "the count of a scope's members",
    super::scripts::Scripts => "the scripts of a scope",
    crate::usage::Expired => "the count of expired keys",
    super::twins::Spare => "the spare of a scope",
    super::flushed::Flushed => "the flushed keys of a scope",
    super::flushed::FlushedSpaces => "the flushed databases of a scope",
    crate::labels::Carried => "a carried label",
    LimitRow => "a limit of an API key",
    crate::databases::Databases => "the databases of an API key",
    crate::moves::Relay => "the relay of a tenant",
    AdmittedRelay => "the relay that a tenant may come through",
    CacheStart => "the start of the Cache's generation",
    RegistryState => "the cache registry",
    Job => "a restore",
    crate::restore::missing::Missing => "a restore of absent keys",
    CachePause => "the pause of a scope's Cache",
    History => "the progress of the archive",
    Base => "the note of an archived backup",
    Deleted => "the note of a deleted tenant",
    Activity => "an hour of a tenant's history",
    Lineage => "the lines of the archive",
    Mount => "the note of the archive's directory",
    Scrub => "a scrub",
    Point => "the note of a new tenant",
    Label => "a label",
    Labelled => "the API key of a label",
    Flag => "a flag",
}

/// Encodes a record.
pub(crate) fn encode<R: Record>(record: &R) -> Vec<u8> {
    // postcard appends byte by byte. This capacity holds most records without growing, including the applied row and
    // accounts.
    let mut row = Vec::with_capacity(512);
    row.push(R::VERSION);
    row = postcard::to_extend(record, row).expect("our records hold nothing that postcard refuses, and a Vec grows");
    record.write_suffix(&mut row);
    row
}

/// Decodes a record, and refuses an unknown version or trailing bytes.
pub(crate) fn decode<R: Record>(row: &[u8]) -> Result<R, Fault> {
    let (version, body) = row.split_first().ok_or_else(|| damaged(R::WHAT, "it is empty"))?;
    if *version != R::VERSION {
        return Err(damaged(R::WHAT, format!("its format is version {version}; this program reads {}", R::VERSION)));
    }
    let (mut record, rest): (R, _) = postcard::take_from_bytes(body).map_err(|error| damaged(R::WHAT, error))?;
    if record.read_suffix(rest) { Ok(record) } else { Err(damaged(R::WHAT, format!("{} bytes follow it", rest.len()))) }
}

/// The record at `key`, if there is one.
pub(crate) fn load<R: Record>(read: &impl Read, key: &[u8]) -> Result<Option<R>, Fault> {
    read.get(key)?.map(|row| decode(&row)).transpose()
}

/// Whether there is a row at `key`.
pub(crate) fn contains(read: &impl Read, key: &[u8]) -> Result<bool, Fault> {
    Ok(read.get(key)?.is_some())
}

/// All records in a range, each with the key of its row.
pub(crate) fn all<R: Record>(read: &impl Read, range: KeyRange) -> Result<Vec<(Bytes, R)>, Fault> {
    let rows = read.scan(range);
    rows.map(|row| row.map_err(Fault::from).and_then(|(key, row)| Ok((key, decode(&row)?)))).collect()
}

/// The one of `aliases` that has this name.
pub(crate) fn alias_named(read: &impl Read, aliases: &[ApiKeyId], name: &str) -> Result<Option<ApiKeyId>, Fault> {
    for id in aliases {
        if load::<AliasName>(read, &row::ALIAS_NAME.key(*id))?.is_some_and(|found| found.0 == name) {
            return Ok(Some(*id));
        }
    }
    Ok(None)
}

/// Decodes an access count. A missing row counts as 0.
pub(crate) fn access_count_of(row: Option<&[u8]>) -> Result<u8, Fault> {
    match row {
        None => Ok(0),
        Some([count]) if *count > 0 => Ok(*count),
        Some(_) => Err(damaged("a key's access count", "it is not a valid count")),
    }
}
