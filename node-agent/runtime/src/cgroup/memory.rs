//! The memory controller: limit, usage and OOM kills.

use std::{fs, io, path::Path};

use super::{Error, Version, field, number};
use crate::resources::Stats;

/// cgroup v1 shows no limit as a number close to `i64::MAX`.
const UNLIMITED: u64 = 1 << 62;

/// The limit that is in force.
pub(super) fn limit(folder: &Path, version: Version) -> Option<u64> {
    let file = match version {
        Version::V1 => "memory.limit_in_bytes",
        Version::V2 => "memory.max",
    };
    linux::files::read_number(folder.join(file)).filter(|limit| *limit < UNLIMITED)
}

/// Sets or removes the limit. Swap does not extend it.
pub(super) fn set_limit(folder: &Path, version: Version, wanted: Option<u64>) -> Result<(), Error> {
    let text = |none: &str| wanted.map_or_else(|| none.to_owned(), |limit| limit.to_string());
    if version == Version::V2 {
        write_if_present(folder, "memory.swap.max", "0")?;
        return write(folder, "memory.max", &text("max"));
    }
    // The limit of memory plus swap may never be below that of memory.
    let (text, with_swap) = (text("-1"), "memory.memsw.limit_in_bytes");
    if wanted.unwrap_or(u64::MAX) > limit(folder, version).unwrap_or(u64::MAX) {
        write_if_present(folder, with_swap, &text)?;
    }
    write(folder, "memory.limit_in_bytes", &text)?;
    if !write_if_present(folder, with_swap, &text)? {
        write(folder, "memory.swappiness", "0")?;
    }
    Ok(())
}

/// As the kubelet does on cgroup v2: a container never swaps, and an OOM kill ends all of its processes. Not for a
/// pod's cgroup, which also holds the shim.
pub(super) fn mark_container(folder: &Path) -> Result<(), Error> {
    write_if_present(folder, "memory.swap.max", "0")?;
    write(folder, "memory.oom.group", "1")
}

fn write(folder: &Path, file: &str, value: &str) -> Result<(), Error> {
    let path = folder.join(file);
    // Without O_CREAT, which would turn a missing file's error into EACCES.
    let written = fs::OpenOptions::new().write(true).open(&path);
    written.and_then(|mut file| io::Write::write_all(&mut file, value.as_bytes())).map_err(Error::at(path))
}

/// A kernel without swap accounting lacks the swap files. Returns whether the file is there.
fn write_if_present(folder: &Path, file: &str, value: &str) -> Result<bool, Error> {
    match write(folder, file, value) {
        Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result.map(|()| true),
    }
}

/// The file with a line `oom_kill <count>`.
pub(super) fn events_file(version: Version) -> &'static str {
    match version {
        Version::V1 => "memory.oom_control",
        Version::V2 => "memory.events",
    }
}

pub(super) fn read(folder: &Path, version: Version, stats: &mut Stats) {
    let (usage, rss, inactive) = match version {
        Version::V1 => ("memory.usage_in_bytes", "total_rss", "total_inactive_file"),
        Version::V2 => ("memory.current", "anon", "inactive_file"),
    };
    let (faults, major) = match version {
        Version::V1 => ("total_pgfault", "total_pgmajfault"),
        Version::V2 => ("pgfault", "pgmajfault"),
    };
    let text = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    stats.memory_usage = match number(&folder.join(usage)) {
        // The root of a v2 hierarchy has no such file.
        0 => field(&text, "anon") + field(&text, "file"),
        usage => usage,
    };
    stats.memory_working_set = stats.memory_usage.saturating_sub(field(&text, inactive));
    stats.memory_rss = field(&text, rss);
    stats.page_faults = field(&text, faults);
    stats.major_page_faults = field(&text, major);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_without_swap_accounting_is_told_not_to_swap() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["memory.limit_in_bytes", "memory.swappiness"] {
            fs::write(dir.path().join(file), "").unwrap();
        }
        set_limit(dir.path(), Version::V1, Some(4096)).unwrap();
        assert_eq!(limit(dir.path(), Version::V1), Some(4096));
        assert_eq!(fs::read_to_string(dir.path().join("memory.swappiness")).unwrap(), "0");
    }

    #[test]
    fn the_root_of_cgroup_v2_has_a_working_set() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("memory.stat"), "anon 100\nfile 50\ninactive_file 30\n").unwrap();
        let mut stats = Stats::default();
        read(dir.path(), Version::V2, &mut stats);
        assert_eq!((stats.memory_usage, stats.memory_working_set), (150, 120));
    }
}
