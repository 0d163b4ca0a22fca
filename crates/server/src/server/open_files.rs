//! Divides the process's file descriptors between connections and the node's own files.
//!
//! Each connection needs a file descriptor, and so does each file of the log and the store. A node that cannot open its
//! next log segment must stop. So the limit is raised as far as the system allows, and the listeners get only what the
//! node does not need for its files.

/// The descriptors reserved for the node's own files, and for excess connections while they are being refused.
const OWN_FILES: u64 = 256;
/// The descriptors of each processor's runtime. Those of the first few are among the node's own.
const RUNTIME_FILES: u64 = 4;
const RUNTIMES_IN_OWN_FILES: usize = 4;

/// The additional descriptors that a large store and log need. Compaction keeps the store below 3,500 files.
const LARGE_STORE_FILES: u64 = 4_096;

/// The most connections of the private listener when descriptors are short. Tenants need the rest, one for each watch.
const PRIVATE_CONNECTIONS_WHEN_SHORT: usize = 1_024;

/// The reserve is this part of the tenants' connections.
const RESERVE_DIVISOR: usize = 8;

/// The connection limits of the listeners.
#[derive(Clone, Copy, Default)]
pub(crate) struct ConnectionsMax {
    /// For the public listener, and for that of Redis clients.
    pub(crate) tenants: usize,
    /// For those together. One may borrow a quarter of what another leaves idle.
    pub(crate) all_tenants: usize,
    /// For the private listener.
    pub(crate) private: usize,
    /// For tenants that have few connections, when a listener is full.
    pub(crate) reserve: usize,
    /// For each full listener: the connections that may wait for their login, to take a place in the reserve.
    pub(crate) waiting: usize,
}

/// Raises the limit on open files as far as the system allows, and returns the limit in force.
pub(crate) fn raise_limit() -> u64 {
    platform::raise_open_files_max();
    platform::open_files_max().unwrap_or(u64::MAX)
}

/// The most connections for each listener, up to `wanted`, when the process may open `files` files.
pub(crate) fn connections_max(
    files: u64,
    (has_peers, processors): (bool, usize),
    listeners: u64,
    wanted: usize,
) -> ConnectionsMax {
    let peers = if has_peers { peer::CONNECTIONS_MAX as u64 } else { 0 };
    let least = OWN_FILES + peers + RUNTIME_FILES * processors.saturating_sub(RUNTIMES_IN_OWN_FILES) as u64;
    // With a low limit, assume a small store, and leave most descriptors to connections.
    let with_large_store = (least + LARGE_STORE_FILES).min(files / 4);
    let own = least.min(files / 4 * 3).max(with_large_store);
    let (all, of_tenants) = (usize::try_from(files - own).unwrap_or(usize::MAX), listeners as usize - 1);
    let each = (all / (of_tenants + 1)).max(1);
    let private = if each >= wanted { wanted } else { each.min(PRIVATE_CONNECTIONS_WHEN_SHORT) };
    let tenants = wanted.min(each.saturating_add((each - private) / of_tenants));
    // Where no descriptors are spare, the reserve takes up to half of the private listener's.
    let spare = all.saturating_sub(of_tenants * tenants + private);
    let reserve = (of_tenants * tenants).div_ceil(RESERVE_DIVISOR).min(spare + private / 2);
    if tenants < wanted {
        tracing::warn!(
            files,
            connections_max = tenants,
            wanted,
            "the system's limit of open files leaves fewer connections"
        );
    }
    let waiting = reserve.min(spare.saturating_sub(reserve) / of_tenants);
    let all_tenants = of_tenants * tenants;
    let tenants = (tenants + tenants / 4).min(wanted).min(all_tenants);
    ConnectionsMax { tenants, all_tenants, private: private - reserve.saturating_sub(spare), reserve, waiting }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_the_node_its_files() {
        for (files, has_peers, listeners, wanted, expected) in [
            (u64::MAX, true, 2, 8_192, (8_192, 8_192, 1_024)),
            (32_768, true, 3, 8_192, (8_192, 8_192, 2_048)),
            (32_768, true, 3, 12_000, (12_000, 512, 2_880)),
            (20_000, false, 2, 12_000, (12_000, 1_024, 1_500)),
            (20_000, false, 3, 8_192, (8_192, 512, 512)),
            (4_096, false, 2, 8_192, (2_048, 768, 256)),
            (1_024, true, 2, 8_192, (128, 112, 16)),
            (256, false, 2, 8_192, (32, 28, 4)),
            (1_024, false, 2, 10, (10, 10, 2)),
        ] {
            let ConnectionsMax { tenants, private, reserve, .. } =
                connections_max(files, (has_peers, 2), listeners, wanted);
            assert_eq!((tenants, private, reserve), expected, "{files} files, {listeners} listeners");
        }
        assert_eq!(connections_max(1_024, (false, 64), 2, 8_192).tenants, 264);
        assert_eq!(connections_max(20_000, (false, 2), 3, 8_192).all_tenants, 2 * 7_312);
        let waiting = [32_768, 20_000].map(|files| connections_max(files, (false, 2), 3, 8_192).waiting);
        assert_eq!(waiting, [896, 0]);
    }
}
