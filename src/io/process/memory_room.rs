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

/// A sandbox may hide `/proc/meminfo`.
fn of_machine(root: &Path, totals: Totals) -> MemoryRoom {
    let known = number(&root.join("proc/meminfo"), "MemAvailable:").map(|kilobytes| kilobytes * 1024);
    MemoryRoom {
        available: known.unwrap_or(totals.free),
        limit: known.unwrap_or(totals.elsewhere).saturating_add(totals.free_swap),
    }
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
    fn sysinfo_replaces_a_hidden_meminfo() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let room = || of_machine(root.path(), Totals { free: 5, elsewhere: 1 << 30, free_swap: 7 });
        assert_eq!(room(), MemoryRoom { available: 5, limit: (1 << 30) + 7 });

        write("proc/meminfo", "MemFree: 2 kB\nMemAvailable:   10 kB\n");
        assert_eq!(room(), MemoryRoom { available: 10 << 10, limit: (10 << 10) + 7 });
    }
}
