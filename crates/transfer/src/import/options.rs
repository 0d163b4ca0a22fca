//! The options that decide what an import writes.

use clap::Args;

#[derive(Args)]
pub(super) struct Options {
    /// Put this text before each key
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    pub(super) prefix: String,
    /// Leave keys alone that exist
    #[arg(long)]
    pub(super) only_missing: bool,
    /// Write nothing: count keys and bytes, and say whether the quota suffices
    #[arg(long)]
    pub(super) dry_run: bool,
    /// From Redis: also remove the keys within --prefix and --match that the source lacks
    #[arg(long, conflicts_with = "only_missing")]
    pub(super) replace: bool,
    /// From Redis: keep copying what changes. At Ctrl-C, finish, and exit with 0 only if both sides are equal
    #[arg(long, conflicts_with_all = ["only_missing", "dry_run"])]
    pub(super) follow: bool,
    /// From Redis: accept a source that is empty, takes writes, is a stale replica or a lone shard, has restarted with other data, evicts keys, or is the target. This can empty the target
    #[arg(long)]
    pub(super) trust_source: bool,
    /// In a dry run: the prefixes that the API key may write.
    #[arg(skip)]
    pub(super) writable: Vec<String>,
}
