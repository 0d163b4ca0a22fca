//! How many files and connections the process may have open.
//!
//! A connection takes a file descriptor, as each file of the log and the store does. A node that has none left cannot
//! make its log's next segment, and a node that cannot write its log ends. So the limit is raised as far as the system
//! allows, and the listeners leave what the node itself needs. Clients can use up their own connections, never the
//! node's files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What a node needs beside its connections, and those that it is turning away.
const OWN_FILES: u64 = 256;

/// What the store and the log need on top of that when they are large. Compaction keeps the store below 3,500 files.
const LARGE_STORE_FILES: u64 = 4_096;

/// Raises the process's limit as far as the system allows. Answers how many files may be open then.
pub(crate) fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let in_force = if raised.is_ok() { limit.maximum } else { limit.current };
    in_force.unwrap_or(u64::MAX)
}

/// How many connections each of the two listeners may have when the process may open `files` files: as many as
/// `wanted`, if possible.
pub(crate) fn connections_max(files: u64, has_peers: bool, listeners: u64, wanted: usize) -> usize {
    let peers = if has_peers { peer::CONNECTIONS_MAX as u64 } else { 0 };
    // A small limit is for a small store: most of it stays with the connections.
    let with_large_store = (OWN_FILES + peers + LARGE_STORE_FILES).min(files / 4);
    let own = (OWN_FILES + peers).min(files / 4 * 3).max(with_large_store);
    let each = usize::try_from((files - own) / listeners).unwrap_or(usize::MAX).max(1);
    if each < wanted {
        tracing::warn!(
            files,
            connections_max = each,
            wanted,
            "the system's limit of open files leaves fewer connections"
        );
    }
    wanted.min(each)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_the_node_its_files() {
        assert_eq!(connections_max(u64::MAX, true, 2, 8_192), 8_192);
        assert_eq!(connections_max(32_768, true, 3, 8_192), 8_192);
        assert_eq!(connections_max(20_000, false, 2, 8_192), 7_824);
        assert_eq!(connections_max(4_096, false, 2, 8_192), 1_536);
        assert_eq!(connections_max(1_024, true, 2, 8_192), 128);
        assert_eq!(connections_max(256, false, 2, 8_192), 32);
        assert_eq!(connections_max(1_024, false, 2, 10), 10);
    }
}
