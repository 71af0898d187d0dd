//! How much more memory this process can get from the machine and from its control groups.

use super::machine;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryRoom {
    /// Can be allocated without swapping.
    pub(crate) available: u64,
    /// More than this cannot be allocated, even with swap.
    pub(crate) limit: u64,
}

pub(crate) fn measure() -> MemoryRoom {
    let root = Path::new("/");
    let room = of_machine(root, from_sysinfo());
    let of_groups = of_control_groups(root).unwrap_or(u64::MAX);
    MemoryRoom { available: room.available.min(of_groups), limit: room.limit.min(of_groups) }
}

/// What `sysinfo` reports. It works in every sandbox, but does not say how much of the used memory is page cache.
#[derive(Clone, Copy)]
struct Totals {
    free: u64,
    /// All memory that is not resident in this process.
    elsewhere: u64,
    free_swap: u64,
}

fn from_sysinfo() -> Totals {
    let info = rustix::system::sysinfo();
    let bytes = |units: u64| units.saturating_mul(u64::from(info.mem_unit));
    Totals {
        free: bytes(info.freeram),
        elsewhere: bytes(info.totalram).saturating_sub(machine::resident_bytes()),
        free_swap: bytes(info.freeswap),
    }
}

/// The units of 0.3.0 and earlier hide `/proc/meminfo`, and a host may keep them after an upgrade.
fn of_machine(root: &Path, totals: Totals) -> MemoryRoom {
    let known = number(&root.join("proc/meminfo"), "MemAvailable:").map(|kilobytes| kilobytes * 1024);
    let known = known.or_else(|| of_numa_nodes(root));
    MemoryRoom {
        available: known.unwrap_or(totals.free),
        limit: known.unwrap_or(totals.elsewhere).saturating_add(totals.free_swap),
    }
}

/// Free and reclaimable memory. A kernel with NUMA support lists at least one node.
fn of_numa_nodes(root: &Path) -> Option<u64> {
    const COUNTED: [&str; 4] = ["MemFree:", "Active(file):", "Inactive(file):", "SReclaimable:"];
    let nodes = std::fs::read_dir(root.join("sys/devices/system/node")).ok()?.flatten();
    let text: String =
        nodes.filter_map(|node| std::fs::read_to_string(node.path().join("meminfo")).ok()).collect();
    // A line is `Node 0 MemFree: 1024 kB`.
    let kilobytes = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip(2);
        words.next().filter(|name| COUNTED.contains(name))?;
        words.next()?.parse::<u64>().ok()
    });
    kilobytes.reduce(u64::saturating_add).map(|kilobytes| kilobytes.saturating_mul(1024))
}

/// `None` if no control group sets a limit.
fn of_control_groups(root: &Path) -> Option<u64> {
    // The page cache is left out of the usage, because the kernel reclaims it.
    let room = |dir: &Path, limit: &str, usage: &str| {
        Some(number(&dir.join(limit), "")?.saturating_sub(number(&dir.join("memory.stat"), usage)?))
    };
    let mount = root.join("sys/fs/cgroup");
    let groups = std::fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let own = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default());
    own.ancestors()
        .filter_map(|group| room(&mount.join(group), "memory.max", "anon "))
        .chain(room(&mount.join("memory"), "memory.limit_in_bytes", "total_rss "))
        .min()
}

/// The number that follows `prefix` at the start of a line.
fn number(path: &Path, prefix: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(prefix)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_replaces_a_hidden_better_one() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let room = || of_machine(root.path(), Totals { free: 5, elsewhere: 1 << 30, free_swap: 7 });
        assert_eq!(room(), MemoryRoom { available: 5, limit: (1 << 30) + 7 });

        for node in 0..2 {
            let lines =
                ["MemTotal: 900", "MemFree: 1", "Active(anon): 500", "Active(file): 2", "Inactive(file): 3"];
            let text = lines.map(|line| format!("Node {node} {line} kB\n")).concat();
            write(&format!("sys/devices/system/node/node{node}/meminfo"), &text);
        }
        write("sys/devices/system/node/online", "0-1\n");
        assert_eq!(room(), MemoryRoom { available: 12 << 10, limit: (12 << 10) + 7 });

        write("proc/meminfo", "MemFree: 2 kB\nMemAvailable:   10 kB\n");
        assert_eq!(room(), MemoryRoom { available: 10 << 10, limit: (10 << 10) + 7 });
    }
}
