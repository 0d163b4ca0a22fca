//! The size limits of the state machine, all in one place.

/// The default maximum size of a key and of a value: `MaxValueSize` of the specification.
pub const VALUE_BYTES_MAX_DEFAULT: usize = 1_048_576;
/// The highest maximum size that can be configured for a key or a value.
pub const VALUE_BYTES_MAX_LIMIT: usize = 16 * 1_048_576;
/// The most aliases of one entity key.
pub const ALIASES_MAX: usize = 16;
/// The most operators of a cluster.
pub const OPERATORS_MAX: usize = 256;
/// The most prefixes in an API key's rights, for reading and for writing each.
pub const RIGHTS_PREFIXES_MAX: usize = 32;
/// The maximum length of a prefix in an API key's rights.
pub const RIGHTS_PREFIX_BYTES_MAX: usize = 256;
/// The most keys in one page of iterate. Pages from `Page::unbounded` are exempt.
pub const PAGE_KEYS_MAX: u32 = 1_000;
/// The number of keys in one page of iterate if the request sets no limit.
pub const PAGE_KEYS_DEFAULT: u32 = 100;
/// The maximum length of an API key's name.
pub const KEY_NAME_BYTES_MAX: usize = 256;
/// The value at which a key's access count saturates.
pub(crate) const ACCESS_COUNT_MAX: u8 = 3;
/// The most commands in one log entry.
pub const BATCH_COMMANDS_MAX: usize = 512;
/// The maximum size of a log entry that holds more than one command.
pub const BATCH_BYTES_MAX: usize = 1_048_576;
/// The most rows that one purge step removes from a deleted scope.
pub const PURGE_ROWS_MAX: u32 = 512;
/// A purge step stops once it has removed this many bytes. The value affects the result of applying a command, so all
/// nodes must agree on it, and changing it requires a new feature level.
pub const PURGE_BYTES_MAX: usize = 4 * 1_048_576;
/// The most keys that one expiry step removes. A write that exceeds its quota runs such a step, so changing this
/// requires a new feature level, as for [`PURGE_BYTES_MAX`].
pub const EXPIRE_KEYS_MAX: u32 = 512;
/// An expiry or eviction step stops once it has removed this many bytes. Changing it requires a new feature level.
pub const EXPIRE_BYTES_MAX: u64 = 4 * 1_048_576;
/// The most keys that one eviction step removes. Changing it requires a new feature level.
pub const EVICT_KEYS_MAX: u32 = 512;
/// The most keys that one eviction step scans. Changing it requires a new feature level.
pub const EVICT_SCANNED_MAX: u32 = 4_096;
/// The most keys that eviction by use and age examines before it evicts the least valuable of them. Changing it
/// requires a new feature level.
pub const EVICT_CANDIDATES_MAX: u32 = 64;
/// The most rows that a guarded write scans to verify its listing. Changing it requires a new feature level.
pub const LISTING_ROWS_MAX: usize = 10_000;
/// The most bytes that a guarded write scans to verify its listing. Changing it requires a new feature level.
pub const LISTING_BYTES_MAX: usize = 4 * 1_048_576;
/// The most keys that one command deletes atomically. Changing it requires a new feature level.
pub const DELETE_KEYS_MAX: usize = 100_000;
/// The most bytes of keys, without values, that one command deletes atomically. Changing it requires a new feature
/// level.
pub const DELETE_KEY_BYTES_MAX: usize = 16 * 1_048_576;
/// [`LISTING_ROWS_MAX`] for a guarded write that deletes many keys.
pub const BULK_LISTING_ROWS_MAX: usize = DELETE_KEYS_MAX + LISTING_ROWS_MAX;
/// [`LISTING_BYTES_MAX`] for a guarded write that deletes many keys.
pub const BULK_LISTING_BYTES_MAX: usize = 64 * 1_048_576;
/// A collection's members get rows of their own once they take more than this in its head. Changing it requires a new
/// feature level.
pub const INLINE_BYTES_MAX: usize = 1_024;
/// The size of a [page](crate::pages) of a long string. Changing it requires a new feature level.
pub const PAGE_BYTES: usize = 4_096;
/// A scope may have one member with rows, unreaped ones included, for this many bytes of its quota. Changing it or the
/// next two requires a new feature level.
pub const QUOTA_BYTES_PER_MEMBER: u64 = 8;
/// A scope may have this many members with rows, however small its quota is.
pub const MEMBERS_MAX_LEAST: u64 = 100_000;
/// A scope's collections cannot grow while its unreaped bytes exceed both its quota and this.
pub const UNREAPED_BYTES_MAX_LEAST: u64 = 64 * 1_048_576;
/// The bytes by which a transaction that takes members may exceed a quota, so that a full queue can be emptied.
pub fn grace_bytes(quota_bytes: u64) -> u64 {
    (quota_bytes / 100).max(64 * 1024)
}

/// How long an idempotency record is kept.
pub const REQUEST_KEPT_MS: u64 = timing::RECEIPT_KEPT.as_millis() as u64;
/// An idempotency record is dropped early once its scope's revision has grown by more than this.
pub const REQUEST_KEPT_WRITES: u64 = 1_000_000;
/// The most bytes of replies that a scope's receipts keep in one store. Changing it requires a new feature level.
pub const REPLIES_KEPT_BYTES: u64 = 4 * 1_048_576;
/// The most bytes of a tenant's scripts. Changing it or the next requires a new feature level.
pub const SCRIPTS_BYTES_MAX: u64 = 32 * 1_048_576;

/// The bytes that a script counts beside its text.
pub const SCRIPT_OVERHEAD_BYTES: u64 = 256;

/// The most scopes that one scan for expired keys returns.
pub const EXPIRIES_PAGE_MAX: usize = 256;
/// The most scopes that one scan for unfinished deletions returns.
pub const DELETIONS_PAGE_MAX: usize = 1_000;

/// The limits of an API key that was created without any (`docs/api.md` section 4).
pub mod defaults {
    /// The default quota in the Cache.
    pub const BYTES_IN_MEMORY: u64 = 262_144_000;
    /// The default quota in the Value Store.
    pub const BYTES_ON_DISK: u64 = 1_073_741_824;
    /// The default rate limit for data operations.
    pub const RATE_PER_SECOND: u64 = 10_000;
}
