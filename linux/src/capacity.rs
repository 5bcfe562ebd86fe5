//! Reads the machine's CPUs, memory, disk space and process limits from the kernel.

use std::collections::BTreeMap;
use std::path::Path;

use crate::cgroup_limit;
use crate::files::read_number;

/// Amounts of the machine, in bytes and whole numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amounts {
    /// The CPUs that this process may use.
    pub cpus: i64,
    /// All memory.
    pub memory: i64,
    /// Memory that can be had without swapping.
    pub memory_available: i64,
    /// The size of the file system, without its reserved blocks.
    pub storage: i64,
    /// Its free space.
    pub storage_available: i64,
    /// Its inodes; zero on a file system that does not count them.
    pub inodes: i64,
    /// Its free inodes.
    pub inodes_free: i64,
    /// Processes and threads.
    pub processes: i64,
    /// The kernel's limit on them.
    pub processes_max: i64,
}

/// Reads them, for the file system of `dir`; what cannot be read is zero.
pub fn amounts(dir: &Path) -> Amounts {
    let meminfo = read("/proc/meminfo");
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let mut amounts = Amounts {
        cpus: i64::try_from(cpus).unwrap_or(1),
        memory: memory_field(&meminfo, "MemTotal:"),
        memory_available: memory_field(&meminfo, "MemAvailable:"),
        processes_max: ["pid_max", "threads-max"].into_iter().filter_map(kernel_limit).min().unwrap_or(0),
        processes: processes(&read("/proc/loadavg")),
        ..Amounts::default()
    };
    if let Ok(stat) = nix::sys::statvfs::statvfs(dir) {
        let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(stat.fragment_size())).unwrap_or(i64::MAX);
        amounts.storage = bytes(usable_blocks(stat.blocks(), stat.blocks_free(), stat.blocks_available()));
        amounts.storage_available = bytes(stat.blocks_available());
        amounts.inodes = i64::try_from(stat.files()).unwrap_or(0);
        amounts.inodes_free = i64::try_from(stat.files_available()).unwrap_or(i64::MAX);
    }
    amounts
}

/// The same for a node whose pods are below `cgroup_root`. A memory limit around both them and this process is its size.
pub fn of_node(dir: &Path, cgroup_root: &str) -> Amounts {
    let mut amounts = amounts(dir);
    if let Some((limit, available)) = cgroup_limit::shared_with(cgroup_root) {
        amounts.memory = amounts.memory.min(limit);
        amounts.memory_available = amounts.memory_available.min(available);
    }
    amounts
}

/// The memory that is set aside for huge pages: bytes by page size, for each size that the kernel has.
pub fn huge_pages() -> BTreeMap<u64, u64> {
    let pools = std::fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
    let sized = |pool: std::fs::DirEntry| -> Option<(u64, u64)> {
        let name = pool.file_name();
        let size = name.to_str()?.strip_circumfix("hugepages-", "kB")?.parse::<u64>().ok()? * 1024;
        let count: u64 = read_number(pool.path().join("nr_hugepages"))?;
        Some((size, size.saturating_mul(count)))
    };
    pools.filter_map(sized).collect()
}

/// How large the disk is for whoever may not touch its reserved blocks, as df(1) counts: a share of `available` says
/// something only of that size. A file system may reserve most of its blocks.
fn usable_blocks(blocks: u64, free: u64, available: u64) -> u64 {
    blocks.saturating_sub(free).saturating_add(available)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn kernel_limit(name: &str) -> Option<i64> {
    read_number(format!("/proc/sys/kernel/{name}"))
}

/// A line such as `MemTotal:  24576 kB`, in bytes.
fn memory_field(meminfo: &str, name: &str) -> i64 {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    line.split_whitespace().next().and_then(|number| number.parse::<i64>().ok()).unwrap_or(0) * 1024
}

/// The number of processes and threads: the second half of the fourth field.
fn processes(loadavg: &str) -> i64 {
    let field = loadavg.split_whitespace().nth(3).and_then(|field| field.split_once('/'));
    field.and_then(|(_, all)| all.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_kernel_s_formats() {
        assert_eq!(memory_field("MemTotal:       24576 kB\nMemFree: 1 kB\n", "MemTotal:"), 24576 * 1024);
        assert_eq!(processes("0.16 0.43 0.48 2/345 999"), 345);
        let amounts = amounts(Path::new("/"));
        assert!(amounts.cpus > 0 && amounts.memory > amounts.memory_available && amounts.storage > 0, "{amounts:?}");
    }

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        // 61 % of this disk are reserved, 5 % are used: it is not short of space.
        let (blocks, free, available) = (1000, 950, 340);
        assert_eq!(usable_blocks(blocks, free, available), 390);
        assert_eq!(usable_blocks(blocks, blocks, blocks), blocks);
    }
}
