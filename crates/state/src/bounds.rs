//! The largest size of everything: the one place that says so.

/// The default bound on a key and on a value, in UTF-8 bytes: `MaxValueSize` of the specification.
pub const VALUE_BYTES_MAX_DEFAULT: usize = 1_048_576;
/// The greatest bound that can be configured for a key or a value, in bytes.
pub const VALUE_BYTES_MAX_LIMIT: usize = 16 * 1_048_576;
/// Aliases of one entity key.
pub const ALIASES_MAX: usize = 16;
/// Operators of a cluster.
pub const OPERATORS_MAX: usize = 256;
/// Prefixes that an API key's rights name for reading, and for writing.
pub const RIGHTS_PREFIXES_MAX: usize = 32;
/// Bytes of one such prefix.
pub const RIGHTS_PREFIX_BYTES_MAX: usize = 256;
/// Keys of one page of iterate.
pub const PAGE_KEYS_MAX: u32 = 1_000;
/// Keys of one page of iterate when the request does not say.
pub const PAGE_KEYS_DEFAULT: u32 = 100;
/// Bytes of an API key's name.
pub const KEY_NAME_BYTES_MAX: usize = 256;
/// Commands of one log entry.
pub const BATCH_COMMANDS_MAX: usize = 512;
/// Bytes of one log entry that holds more than one command.
pub const BATCH_BYTES_MAX: usize = 1_048_576;
/// Rows that one step of a deleted scope's removal takes.
pub const PURGE_ROWS_MAX: u32 = 512;
/// Bytes of rows after which one step of a deleted scope's removal takes no further row. It decides what a step does,
/// so that all nodes must hold the same: changing it takes a feature level.
pub const PURGE_BYTES_MAX: usize = 4 * 1_048_576;
/// Keys that one step of the removal of expired keys takes. Where a quota refuses a write, it decides what that write does, as
/// [`PURGE_BYTES_MAX`] does.
pub const EXPIRE_KEYS_MAX: u32 = 512;
/// Bytes of keys and values after which such a step takes no further key. It decides what a step does, as
/// [`PURGE_BYTES_MAX`] does.
pub const EXPIRE_BYTES_MAX: u64 = 4 * 1_048_576;
/// Keys that one step removes to make room in the Cache. It decides what a step does, as [`PURGE_BYTES_MAX`] does, and so do
/// the next two.
pub const EVICT_KEYS_MAX: u32 = 512;
/// Keys that such a step looks at.
pub const EVICT_LOOKS_MAX: u32 = 4_096;
/// Keys that eviction by use and age examines before it evicts the least valuable of them. It decides what a step does, as
/// [`PURGE_BYTES_MAX`] does.
pub const EVICT_CANDIDATES_MAX: u32 = 64;
/// Rows that a guarded write lists again. It decides what the write does, as [`PURGE_BYTES_MAX`] does, and so does the next.
pub const LISTING_ROWS_MAX: usize = 10_000;
/// Bytes of these rows.
pub const LISTING_BYTES_MAX: usize = 4 * 1_048_576;
/// Keys that one command deletes atomically. It decides what a flush does, as [`PURGE_BYTES_MAX`] does, and so does the next.
pub const DELETE_KEYS_MAX: usize = 100_000;
/// Bytes of these keys, without their values.
pub const DELETE_KEY_BYTES_MAX: usize = 16 * 1_048_576;
/// [`LISTING_ROWS_MAX`] for a guarded write that deletes many keys.
pub const BULK_LISTING_ROWS_MAX: usize = DELETE_KEYS_MAX + LISTING_ROWS_MAX;
/// [`LISTING_BYTES_MAX`] for such a write.
pub const BULK_LISTING_BYTES_MAX: usize = 64 * 1_048_576;
/// How long the answer to a request is kept for those who send it again, in milliseconds.
pub const REQUEST_KEPT_MS: u64 = 600_000;
/// How many of the scope's writes later the answer is forgotten at the latest.
pub const REQUEST_KEPT_WRITES: u64 = 1_000_000;
/// Scopes that one look at what has expired answers.
pub const EXPIRIES_PAGE_MAX: usize = 256;
/// Scopes that one look at the deletions under way answers.
pub const DELETIONS_PAGE_MAX: usize = 1_000;

/// The quota and the rate of a key that was made without saying (`docs/api.md` section 4).
pub mod defaults {
    /// `bytes_in_memory`.
    pub const BYTES_IN_MEMORY: u64 = 262_144_000;
    /// `bytes_on_disk`.
    pub const BYTES_ON_DISK: u64 = 1_073_741_824;
    /// `rate_per_second_data_limit`.
    pub const RATE_PER_SECOND: u64 = 10_000;
}
