//! The hugetlb controller, which is used only on a node that has huge pages.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use super::{Cgroups, Error, Version, delegate};

const CONTROLLER: &str = "hugetlb";

impl Cgroups {
    /// Makes the group and sets its limits, which are bytes by page size. On cgroup v1 it returns the file that takes a process.
    pub(crate) fn limit_huge_pages(&self, group: &Path, limits: &BTreeMap<u64, u64>) -> Result<Option<PathBuf>, Error> {
        let Some(hierarchy) = self.mounts.hierarchies(true).find(|hierarchy| hierarchy.has(CONTROLLER)) else {
            let source = io::Error::other("huge pages need the hugetlb controller: enable it in the node's kernel");
            return Err(Error { path: group.to_owned(), source });
        };
        let folder = hierarchy.mount.join(group);
        fs::create_dir_all(&folder).map_err(Error::at(&folder))?;
        if hierarchy.version == Version::V2 {
            delegate(&hierarchy.mount, group, &[CONTROLLER])?;
        }
        for (size, bytes) in limits {
            for file in files(*size, hierarchy.version).map(|name| folder.join(name)) {
                fs::write(&file, bytes.to_string()).map_err(Error::at(&file))?;
            }
        }
        Ok((hierarchy.version == Version::V1).then(|| folder.join("cgroup.procs")))
    }
}

/// The limits on pages in use and on reserved ones. By the latter `mmap` fails, where a program would otherwise get SIGBUS later.
fn files(size: u64, version: Version) -> [String; 2] {
    let (shift, unit) =
        [(30_u32, "GB"), (20, "MB")].into_iter().find(|(shift, _)| size >= 1 << *shift).unwrap_or((10, "KB"));
    let limit = if version == Version::V1 { "limit_in_bytes" } else { "max" };
    ["", "rsvd."].map(|kind| format!("hugetlb.{}{unit}.{kind}{limit}", size >> shift))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_have_the_kernels_names() {
        assert_eq!(files(2 << 20, Version::V2), ["hugetlb.2MB.max", "hugetlb.2MB.rsvd.max"]);
        assert_eq!(files(1 << 30, Version::V1), ["hugetlb.1GB.limit_in_bytes", "hugetlb.1GB.rsvd.limit_in_bytes"]);
        assert_eq!(files(64 << 10, Version::V2)[0], "hugetlb.64KB.max");
    }
}
