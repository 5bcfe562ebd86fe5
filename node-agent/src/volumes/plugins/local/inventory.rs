//! What a node's pool holds, for `kontiki uninstall`. No agent needs to run. All functions block.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::pool::Pool;

/// The entries of a pool that hold no data of a user.
const BOOKKEEPING: [&str; 6] = ["pool", ".pool", "wraps", "trash-clock", "deleted", "lost+found"];

/// The directory of a node's local volumes, and what is in it.
#[derive(Debug)]
pub struct LocalVolumes {
    /// The directory.
    pub directory: PathBuf,
    /// A line for each volume and snapshot, also in the trash, and for anything else that may hold data.
    pub contents: Vec<String>,
}

impl LocalVolumes {
    /// Reads the pool in an agent's state directory.
    ///
    /// # Errors
    /// If the pool exists and cannot be listed. It then does not count as empty.
    pub fn of(state_dir: &Path) -> io::Result<Self> {
        let pool = Pool::of(state_dir);
        let mut claims = BTreeMap::from_iter(pool.stored().into_iter().map(|(handle, stored)| (handle, stored.claim)));
        claims
            .extend(pool.trash().into_iter().map(|volume| (volume.handle, format!("{}, in the trash", volume.claim))));
        let describe = |(handle, claim): (&String, &String)| match claim.is_empty() {
            true => handle.clone(),
            false => format!("{claim} ({handle})"),
        };
        let mut contents = Vec::from_iter(claims.iter().map(describe));

        for entry in linux::files::entries_if_present(pool.directory())? {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_listed = name.split_once('.').is_some_and(|(handle, _)| claims.contains_key(handle));
            let is_empty = fs::read_dir(entry.path()).is_ok_and(|mut entries| entries.next().is_none());
            if !(is_listed || is_empty || BOOKKEEPING.contains(&name.as_str())) {
                contents.push(name);
            }
        }
        Ok(Self { directory: pool.directory().to_owned(), contents })
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::local_storage::DeletedVolume;

    use super::*;

    #[test]
    fn volumes_are_named_after_their_claims_and_unknown_files_count_as_data() {
        let dir = tempfile::tempdir().unwrap();
        let contents = || LocalVolumes::of(dir.path()).unwrap().contents;
        assert!(contents().is_empty());
        let pool = Pool::of(dir.path());
        pool.open().unwrap();
        assert!(contents().is_empty());

        fs::write(pool.file("pvc-a", "ext4"), "").unwrap();
        fs::write(pool.file("pvc-a", "used"), "shop/data").unwrap();
        fs::write(pool.file("pvc-b", "of-a-later-release"), "").unwrap();
        assert_eq!(contents(), ["shop/data (pvc-a)", "pvc-b.of-a-later-release"]);

        let deleted = DeletedVolume { handle: "pvc-a".into(), claim: "shop/data".into(), ..DeletedVolume::default() };
        assert!(pool.put_in_trash(&deleted).unwrap());
        assert_eq!(contents(), ["shop/data, in the trash (pvc-a)", "pvc-b.of-a-later-release"]);
    }
}
