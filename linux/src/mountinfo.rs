//! The mount table, in the format of `/proc/self/mountinfo`: see proc_pid_mountinfo(5).

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The mount table of this process.
pub const PATH: &str = "/proc/self/mountinfo";

/// One line of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// The directory of the file system that is mounted: `/`, unless this is a bind mount.
    pub root: PathBuf,
    /// Where it is mounted.
    pub point: PathBuf,
    /// Whether this mount is read-only.
    pub is_read_only: bool,
    /// Whether mounts below it propagate to its peers.
    pub is_shared: bool,
    /// The type of the file system: `ext4`, `cgroup2`.
    pub file_system: String,
    /// The options of the file system, such as the controllers of a cgroup v1 hierarchy.
    pub options: Vec<String>,
}

/// The mounts that this process sees. Of mounts at the same place, the last is on top.
pub fn read() -> io::Result<Vec<Mount>> {
    Ok(parse(&std::fs::read(PATH)?))
}

/// Takes bytes, because any mount on the machine may have a path that is not UTF-8. Skips lines that are incomplete.
pub fn parse(table: &[u8]) -> Vec<Mount> {
    table.split(|byte| *byte == b'\n').filter_map(parse_line).map(|(mount, _)| mount).collect()
}

/// The mount that contains `path`, which must have no symbolic links, and whether it is a slave: one that receives another's mounts.
pub fn containing(table: &[u8], path: &Path) -> Option<(Mount, bool)> {
    let all = table.split(|byte| *byte == b'\n').filter_map(parse_line);
    // Of mounts at the same place, the last is on top.
    all.filter(|(mount, _)| path.starts_with(&mount.point)).max_by_key(|(mount, _)| mount.point.components().count())
}

/// Returns also whether the mount is a slave.
fn parse_line(line: &[u8]) -> Option<(Mount, bool)> {
    let mut fields = line.split(|byte| *byte == b' ');
    let (root, point) = (unescape(fields.nth(3)?), unescape(fields.next()?));
    let is_read_only = fields.next()?.split(|byte| *byte == b',').any(|option| option == b"ro");
    let optional = Vec::from_iter(fields.by_ref().take_while(|field| *field != b"-"));
    let is_shared = optional.iter().any(|field| field.starts_with(b"shared:"));
    let is_slave = optional.iter().any(|field| field.starts_with(b"master:"));
    let file_system = String::from_utf8_lossy(fields.next()?).into_owned();
    let options = String::from_utf8_lossy(fields.nth(1)?).split(',').map(str::to_owned).collect();
    Some((Mount { root, point, is_read_only, is_shared, file_system, options }, is_slave))
}

/// The kernel writes white space and backslashes as a backslash and three octal digits.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    while let Some((&first, rest)) = field.split_first() {
        let digits = rest.get(..3).filter(|_| first == b'\\').and_then(|digits| str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        path.push(escaped.unwrap_or(first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt;

    use super::*;

    #[test]
    fn fields_are_found_after_any_number_of_optional_ones() {
        let table = b"30 24 0:26 / /sys/fs/cgroup/cpu rw shared:9 master:2 - cgroup cgroup rw,cpu,cpuacct\n\
                      31 24 8:1 /data /mnt ro,noatime - ext4  rw\n\
                      32 24 8:1 / /cut rw\n";
        let [cgroup, bound] = parse(table).try_into().unwrap();
        assert_eq!((cgroup.file_system.as_str(), cgroup.is_shared), ("cgroup", true));
        assert_eq!((cgroup.is_read_only, bound.is_read_only), (false, true));
        assert_eq!(cgroup.options, ["rw", "cpu", "cpuacct"]);
        assert_eq!((bound.root, bound.point, bound.is_shared), ("/data".into(), "/mnt".into(), false));
    }

    #[test]
    fn paths_keep_their_bytes() {
        let mounts = parse(b"1 0 8:1 / /a\\040-\\040b\\134040\\zz\xff rw - ext4 /dev/a rw");
        assert_eq!(mounts[0].point.as_os_str().as_bytes(), b"/a - b\\040\\zz\xff");
    }

    #[test]
    fn this_process_has_proc() {
        assert!(read().unwrap().iter().any(|mount| mount.file_system == "proc" && mount.point.ends_with("proc")));
    }
}
