//! Backups in the master's own directory. They share a disk with the log, so they take a bounded part of it, and never its last space.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use kontiki_backup::{
    archive::{self, Head, Manifest},
    key::RecoveryKey,
    location::{Location, directory},
    name::{Entry, Name},
    retention::newest_first,
};
use kontiki_host::files::{self, PathContext as _};
use kontiki_pki::{
    identity::{Master, Settings},
    keys::Keys,
};
use store::Store;

use super::BACKUPS_DIR;
use crate::args::{BackupArgs, ServerArgs};

/// The backups take at most this fraction of their file system, unless the newest alone takes more.
const DISK_SHARE: u64 = 20;
/// What a backup leaves free for the log.
const RESERVE_BYTES: u64 = 256 << 20;
/// The snapshot, while it is being encrypted. The store writes it as `state.unfinished` first.
const STAGED: [&str; 2] = ["state.snapshot", "state.unfinished"];

/// What a backup is made from. Its methods block.
pub(crate) struct Local {
    pub(super) store: Store,
    master_dir: PathBuf,
    pub(super) master: Master,
    pub(super) master_key: [u8; 32],
    pub(super) args: BackupArgs,
    /// Held while a backup is made: all are staged in the same files.
    saving: Mutex<()>,
}

impl Local {
    pub(crate) fn new(store: &Store, master: &Master, master_key: [u8; 32], args: &ServerArgs) -> Self {
        Self {
            store: store.clone(),
            master_dir: args.dir.clone(),
            master: master.clone(),
            master_key,
            args: args.backup.clone(),
            saving: Mutex::new(()),
        }
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.master_dir.join(BACKUPS_DIR)
    }

    pub(super) fn location(&self) -> Location {
        Location::of_directory(&self.dir())
    }

    /// The newest backup of this cluster.
    pub(super) fn newest(&self) -> Result<Option<Entry>> {
        files::private_folder(&self.dir())?;
        let mut entries = directory::list(&self.dir())?;
        newest_first(&mut entries, apimachinery::clock::now());
        Ok(entries.into_iter().find(|entry| entry.name.cluster_id == self.master.settings.cluster_id))
    }

    /// Makes a backup, and opens it.
    pub(crate) fn export(&self) -> Result<File> {
        Ok(File::open(self.dir().join(self.save()?.name.to_string()))?)
    }

    /// Makes a backup, and deletes those that have expired.
    pub(super) fn save(&self) -> Result<Entry> {
        let (dir, _turn) = (self.dir(), self.saving.lock().unwrap_or_else(PoisonError::into_inner));
        files::private_folder(&dir)?;
        let unstage = || STAGED.iter().try_for_each(|name| directory::delete(&dir, name));
        unstage()?;
        directory::remove_unfinished(&dir, Duration::ZERO);
        // The snapshot and its encrypted copy. Compression only makes them smaller.
        let needed = 2 * self.store.status().state_bytes + RESERVE_BYTES;
        make_room(&dir, own_backups(&dir, &self.master.settings)?, needed, space(&dir)?.0)?;
        // The keys come first: those of a rotation in between are in the snapshot.
        let (head, staged) = (self.head()?, dir.join(STAGED[0]));
        let snapshot = self.store.save_snapshot(&staged).and_then(|_| File::open(&staged));
        unstage()?;
        let snapshot =
            snapshot.map_err(|error| anyhow!("cannot write {}: {error}; check the disk", staged.display()))?;
        let recipients = match self.args.backup_recipient.is_empty() {
            true => RecoveryKey::derive(&self.master_key)?.recipients(),
            false => self.args.backup_recipient.clone(),
        };
        let name = Name::new(head.manifest.created, self.master.settings.cluster_id, &self.master.name);
        let bytes =
            directory::write(&dir, &name.to_string(), |out| archive::write(&head, &snapshot, &recipients, out))?;
        let share = space(&dir)?.1 / DISK_SHARE;
        let retention = self.args.retention();
        for expired in retention.expired(own_backups(&dir, &self.master.settings)?, apimachinery::clock::now(), share) {
            if expired.name != name {
                directory::delete(&dir, &expired.name.to_string())?;
                tracing::info!(file = %expired.name, ?retention, bytes_max = share, "deleted an expired backup");
            }
        }
        Ok(Entry { name, bytes })
    }

    fn head(&self) -> Result<Head> {
        let mut files = BTreeMap::new();
        for (key, path) in &self.args.saved_flags.files {
            match crate::settings::read_setting_file(key, path) {
                Ok(text) => drop(files.insert(key.clone(), text)),
                // The state matters more. A restore asks for the file.
                Err(error) => tracing::warn!(file = %path.display(), %error, "the backup lacks a file"),
            }
        }
        let keys = Keys::load(&self.master_dir.join("pki")).context("cannot read this master's keys")?;
        let manifest = Manifest {
            created: apimachinery::clock::now(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            master: self.master.name.clone(),
            settings: self.master.settings.clone(),
            flags: self.args.saved_flags.values.clone(),
            files,
        };
        Ok(Head { manifest, keys, master_key: self.master_key })
    }
}

/// The backups of this cluster and its predecessors. Somebody has put any other there, such as for a restore.
fn own_backups(dir: &Path, settings: &Settings) -> Result<Vec<Entry>> {
    let mut entries = directory::list(dir)?;
    entries.retain(|entry| {
        entry.name.cluster_id == settings.cluster_id || settings.predecessors.contains(&entry.name.cluster_id)
    });
    Ok(entries)
}

/// The free and the total bytes of a file system.
fn space(dir: &Path) -> Result<(u64, u64)> {
    let stat = rustix::fs::statvfs(dir).cannot("read the free space of", dir)?;
    Ok((stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize)))
}

/// Deletes the oldest backups until `needed` bytes are free, if that is enough. The newest stays, and so does the newest of those in
/// the future, because this clock may be behind.
fn make_room(dir: &Path, mut entries: Vec<Entry>, needed: u64, mut free: u64) -> Result<()> {
    let now = apimachinery::clock::now();
    newest_first(&mut entries, now);
    let groups = entries.chunk_by(|one, next| (one.name.time > now) == (next.name.time > now));
    let mut entries: Vec<&Entry> = groups.rev().flat_map(|group| &group[1..]).collect();
    let spare: u64 = entries.iter().map(|entry| entry.bytes).sum();
    ensure!(
        free.saturating_add(spare) >= needed,
        "a backup needs {} MiB in {}, and {} MiB are free; free space on that disk",
        needed >> 20,
        dir.display(),
        free >> 20
    );
    while free < needed
        && let Some(oldest) = entries.pop()
    {
        tracing::warn!(file = %oldest.name, "the disk is nearly full: deleting an old backup");
        fs::remove_file(dir.join(oldest.name.to_string()))?;
        free += oldest.bytes;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn the_backup_of_another_cluster_neither_expires_nor_makes_room() {
        let dir = tempfile::tempdir().unwrap();
        for cluster in 1..=3 {
            fs::write(dir.path().join(Name::new(Timestamp::UNIX_EPOCH, cluster, "m1").to_string()), "").unwrap();
        }
        let settings = Settings { cluster_id: 2, predecessors: vec![1], ..Master::sample().settings };
        let own = own_backups(dir.path(), &settings).unwrap();
        assert!(own.len() == 2 && own.iter().all(|entry| entry.name.cluster_id != 3));
    }

    #[test]
    fn old_backups_make_room_only_if_that_is_enough() {
        let dir = tempfile::tempdir().unwrap();
        for second in 1..=4 {
            let name = Name::new(Timestamp::from_second(second).unwrap(), 1, "m1");
            fs::write(dir.path().join(name.to_string()), [0; 10]).unwrap();
        }
        let make_room = |dir: &Path, needed, free| make_room(dir, directory::list(dir).unwrap(), needed, free);
        let left = || directory::list(dir.path()).unwrap().iter().map(|it| it.name.time.as_second()).sum::<i64>();
        assert!(make_room(dir.path(), 36, 5).unwrap_err().to_string().contains("free space"));
        make_room(dir.path(), 5, 5).unwrap();
        assert_eq!(left(), 1 + 2 + 3 + 4);
        make_room(dir.path(), 20, 5).unwrap();
        assert_eq!(left(), 3 + 4);

        let future = apimachinery::clock::now() + Duration::from_hours(2);
        fs::write(dir.path().join(Name::new(future, 1, "m1").to_string()), [0; 10]).unwrap();
        make_room(dir.path(), 15, 5).unwrap();
        assert_eq!(left(), 4 + future.as_second());
        assert!(make_room(dir.path(), 15, 5).is_err());
    }
}
