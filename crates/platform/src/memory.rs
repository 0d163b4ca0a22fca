//! The memory that a process may use on Linux: that of the machine, or less under a cgroup of version 1 or 2.

use std::{fs, path::Path};

/// The machine's memory in bytes, as the files below `root` tell it.
pub(crate) fn machine_below(root: &Path) -> Option<u64> {
    let machine = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let kib = |line: &str| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok();
    Some(machine.lines().find_map(kib)? << 10)
}

/// The same for the limit.
pub(crate) fn limit_below(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let groups = read("proc/self/cgroup".as_ref());
    let of_group = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, files) = match controllers {
            "" => ("", ["memory.max", "memory.high"]),
            _ => (controllers.split(',').find(|name| *name == "memory")?, ["memory.limit_in_bytes", "memory.stat"]),
        };
        // Each ancestor's limit holds too. In a container, the mount's root is the group itself, and version 1 names the limit above it.
        let groups = Path::new(group).ancestors().map(|group| Path::new("sys/fs/cgroup").join(mount).join(group));
        let limit = |line: &str| line.trim_start_matches("hierarchical_memory_limit ").parse::<u64>().ok();
        groups.flat_map(|group| files.map(|file| read(&group.join(file)).lines().find_map(limit))).flatten().min()
    };
    groups.lines().filter_map(of_group).chain(machine_below(root)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let of_process = [("proc/meminfo".to_owned(), "MemTotal:   4 kB\n"), ("proc/self/cgroup".to_owned(), groups)];
        for (path, text) in limits.iter().map(|(path, text)| (format!("sys/fs/cgroup/{path}"), *text)).chain(of_process)
        {
            fs::create_dir_all(root.path().join(&path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        }
        limit_below(root.path())
    }

    #[test]
    fn the_lowest_limit_of_the_groups_and_the_machine_counts() {
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), Some(4_096));
        assert_eq!(limit("0::/pod/app\n", &[("pod/app/memory.max", "max\n"), ("pod/memory.max", "512\n")]), Some(512));
        let groups = "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/\n";
        assert_eq!(limit(groups, &[("memory/memory.limit_in_bytes", "256\n")]), Some(256));
        assert_eq!(limit(groups, &[("memory/memory.stat", "cache 1\nhierarchical_memory_limit 128\n")]), Some(128));
        assert_eq!(limit("0::/app\n", &[("app/memory.max", "512\n"), ("app/memory.high", "64\n")]), Some(64));
        assert_eq!(limit(groups, &[("memory/docker/a/memory.limit_in_bytes", "9223372036854771712\n")]), Some(4_096));
    }
}
