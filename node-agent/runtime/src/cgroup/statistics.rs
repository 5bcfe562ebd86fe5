//! The figures of a cgroup that only monitoring needs.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{Cgroups, Version, field};
use crate::resources::Stats;

/// Everything that is reported about one cgroup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The cgroup's path, beginning with a slash.
    pub id: String,
    /// CPU time, memory and processes.
    pub basic: Stats,
    /// The page cache, in bytes.
    pub memory_cache: u64,
    /// Swap in use, in bytes.
    pub memory_swap: u64,
    /// In bytes.
    pub memory_limit: Option<u64>,
    /// In thousandths of a core.
    pub cpu_limit: Option<u64>,
    /// The periods in which the CPU limit was enforced.
    pub periods: u64,
    /// Those in which it was reached.
    pub throttled_periods: u64,
    /// The time spent throttled.
    pub throttled_nanos: u64,
    /// Empty unless the cgroup has the v2 `io` controller.
    pub devices: Vec<DeviceIo>,
}

/// The I/O of a cgroup on one block device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceIo {
    /// The device.
    pub device: String,
    /// Completed reads.
    pub reads: u64,
    /// Completed writes.
    pub writes: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
}

impl Cgroups {
    /// The parent of all cgroups of this agent.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Reads all figures of a cgroup. Those that cannot be read are zero.
    pub(crate) fn statistics(&self, group: &Path) -> Statistics {
        let limits = self.limits(group);
        let mut statistics = Statistics {
            id: format!("/{}", group.display()),
            basic: self.stats(group),
            memory_limit: limits.memory_limit,
            cpu_limit: limits.cpu_limit,
            ..Statistics::default()
        };
        if let Some((directory, version)) = self.controller("memory", group) {
            let text = read(&directory.join("memory.stat"));
            (statistics.memory_cache, statistics.memory_swap) = match version {
                Version::V1 => (field(&text, "total_cache"), field(&text, "total_swap")),
                Version::V2 => (field(&text, "file"), super::number(&directory.join("memory.swap.current"))),
            };
        }
        if let Some((directory, version)) = self.controller("cpu", group) {
            let text = read(&directory.join("cpu.stat"));
            statistics.periods = field(&text, "nr_periods");
            statistics.throttled_periods = field(&text, "nr_throttled");
            statistics.throttled_nanos = match version {
                Version::V1 => field(&text, "throttled_time"),
                Version::V2 => field(&text, "throttled_usec").saturating_mul(1000),
            };
        }
        if let Some((directory, Version::V2)) = self.controller("io", group) {
            statistics.devices = parse_io(&read(&directory.join("io.stat")), device_name);
        }
        statistics
    }

    /// How many processes of a cgroup the kernel has killed for lack of memory.
    pub(crate) fn oom_kills(&self, group: &Path) -> u64 {
        let events = |(directory, version): (PathBuf, _)| read(&directory.join(super::memory::events_file(version)));
        field(&self.controller("memory", group).map_or_default(events), "oom_kill")
    }
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

/// `/dev/sda` for `8:0`.
fn device_name(numbers: &str) -> String {
    let target = fs::read_link(Path::new("/sys/dev/block").join(numbers)).ok();
    let name = target.as_deref().and_then(Path::file_name);
    name.map_or_else(|| numbers.to_owned(), |name| format!("/dev/{}", name.to_string_lossy()))
}

fn parse_io(text: &str, name: impl Fn(&str) -> String) -> Vec<DeviceIo> {
    let parse = |line: &str| {
        let (numbers, counters) = line.split_once(' ')?;
        let counter = |key: &str| counters.split(' ').find_map(|pair| pair.strip_prefix(key)?.parse::<u64>().ok());
        Some(DeviceIo {
            device: name(numbers),
            reads: counter("rios=")?,
            writes: counter("wios=")?,
            read_bytes: counter("rbytes=")?,
            written_bytes: counter("wbytes=")?,
        })
    };
    text.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn io_counters_are_read_for_each_device_that_has_them() {
        let devices = parse_io("8:0 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0\n7:0 \n", str::to_owned);
        let expected = DeviceIo { device: "8:0".to_owned(), reads: 1, writes: 2, read_bytes: 10, written_bytes: 20 };
        assert_eq!(devices, [expected]);
    }
}
