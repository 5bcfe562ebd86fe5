//! The checkpoint's directory. Changes are collected in memory and written in the background, so no pod waits for the disk.
//!
//! Only changes are in memory: a file is read, changed and replaced as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::collect::CollectMap as _;
use bytes::Bytes;
use linux::files::{create_private_directory, entries_if_present, remove_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::file::{self, Entries, Key, UNFINISHED};
use crate::base::contact::Contact;

/// Changes are collected for this long.
const DELAY: Duration = Duration::from_millis(300);
/// A large file that keeps changing is written less often, to spare the disk.
const BYTES_PER_SECOND: u32 = 64 << 10;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// After a write has failed.
const RETRY: Duration = Duration::from_secs(10);
/// Never delayed, and written before the pods, whose names sort later: no pod is on disk before its policies.
const POLICIES: &str = "list-networkpolicies";

/// What has happened to one file since it was written.
#[derive(Clone, Default)]
struct Changes {
    /// The entries on disk no longer count.
    replaces: bool,
    /// `None` removes an entry.
    entries: BTreeMap<String, Option<Bytes>>,
}

impl Changes {
    fn apply(self, stored: &Entries) -> Entries {
        let mut entries = if self.replaces { Entries::new() } else { stored.clone() };
        for (name, value) in self.entries {
            match value {
                Some(value) => entries.insert(name, value),
                None => entries.remove(&name),
            };
        }
        entries
    }
}

/// Which files are written although they should pause.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hurry {
    None,
    /// Those whose last write has succeeded.
    Sound,
    All,
}

#[derive(Default)]
struct Writer {
    /// Files that are not to be written before a time.
    pauses: BTreeMap<String, Instant>,
    /// Files whose last write has failed.
    failing: BTreeSet<String>,
}

pub(super) struct Directory {
    path: PathBuf,
    pub(super) key: Key,
    /// The files that were there at the start.
    found: BTreeSet<String>,
    changes: Mutex<BTreeMap<String, Changes>>,
    changed: Notify,
    /// Locked from when a file's changes are taken until they are on disk.
    writer: Mutex<Writer>,
}

pub(super) fn set_aside_path(path: &Path) -> PathBuf {
    path.with_added_extension("set-aside")
}

/// The names of the files, if all are sound.
fn check(path: &Path, key: &Key) -> Result<BTreeSet<String>, String> {
    let mut found = BTreeSet::new();
    let listed = entries_if_present(path).map_err(|error| format!("it cannot be listed: {error}"))?;
    for entry in listed {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().extension().is_some_and(|extension| extension == UNFINISHED) {
            fs::remove_file(entry.path()).ok();
            continue;
        }
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        let loaded = if is_file { key.load(path, &name) } else { Err(file::Error::Damaged) };
        loaded.map_err(|error| format!("the file {name} {error}"))?;
        found.insert(name);
    }
    Ok(found)
}

impl Directory {
    pub(super) fn open(path: PathBuf, key: Key) -> Self {
        let found = check(&path, &key).unwrap_or_else(|why| {
            let aside = set_aside_path(&path);
            let moved = remove_all(&aside).and_then(|()| fs::rename(&path, &aside));
            if let Err(error) = moved.or_else(|_| remove_all(&path)) {
                tracing::warn!(%error, "cannot move the checkpoint out of the way");
            }
            let to = aside.display();
            tracing::error!(why, %to, "the checkpoint is set aside: this node waits for a master, and then writes a new one");
            BTreeSet::new()
        });
        Self { path, key, found, changes: Mutex::default(), changed: Notify::new(), writer: Mutex::default() }
    }

    pub(super) fn found(&self) -> &BTreeSet<String> {
        &self.found
    }

    /// Sets or removes one entry.
    pub(super) fn set(&self, file: &str, name: String, value: Option<Bytes>) {
        self.changes.lock().entry(file.to_owned()).or_default().entries.insert(name, value);
        self.changed.notify_one();
    }

    /// Replaces all entries. A file without any is removed.
    pub(super) fn replace(&self, file: &str, entries: impl IntoIterator<Item = (String, Bytes)>) {
        let entries = entries.into_iter().map(|(name, value)| (name, Some(value))).collect_map();
        self.changes.lock().insert(file.to_owned(), Changes { replaces: true, entries });
        self.changed.notify_one();
    }

    /// The entries, with the changes that are not written yet.
    pub(super) async fn read(self: &Arc<Self>, file: String) -> Entries {
        let this = self.clone();
        let read = spawn_blocking(move || {
            let _writer = this.writer.lock();
            let changes = this.changes.lock().get(&file).cloned().unwrap_or_default();
            changes.apply(&this.key.load(&this.path, &file).unwrap_or_default())
        });
        read.await.unwrap_or_default()
    }

    /// Runs until it is dropped. Once contact is lost nothing is delayed: what is on disk then may have to last.
    pub(super) async fn keep(self: Arc<Self>, contact: &Contact) {
        loop {
            if self.changes.lock().is_empty() {
                self.changed.notified().await;
            }
            tokio::time::sleep(DELAY).await;
            let (this, hurry) = (self.clone(), if contact.is_lost() { Hurry::Sound } else { Hurry::None });
            spawn_blocking(move || this.write_all(hurry)).await.ok();
        }
    }

    pub(super) async fn flush(self: &Arc<Self>) {
        let this = self.clone();
        spawn_blocking(move || this.write_all(Hurry::All)).await.ok();
    }

    fn write_all(&self, hurry: Hurry) {
        let files: Vec<String> = self.changes.lock().keys().cloned().collect();
        let mut has_written = false;
        for file in files {
            let mut writer = self.writer.lock();
            writer.pauses.retain(|_, until| Instant::now() < *until);
            let is_hurried = hurry == Hurry::All || (hurry == Hurry::Sound && !writer.failing.contains(&file));
            if is_hurried || !writer.pauses.contains_key(&file) {
                has_written |= self.write(&mut writer, file);
            }
        }
        if has_written && let Err(error) = File::open(&self.path).and_then(|directory| directory.sync_all()) {
            tracing::debug!(%error, "cannot flush the checkpoint's directory");
        }
    }

    /// Returns whether the directory has changed.
    fn write(&self, writer: &mut Writer, file: String) -> bool {
        let Some(changes) = self.changes.lock().remove(&file) else { return false };
        let stored = self.key.load(&self.path, &file);
        match &stored {
            Err(file::Error::Io(error)) if error.kind() == io::ErrorKind::NotFound => {}
            // It may pass, as a lack of descriptors does, and the changes alone are not the file.
            Err(error @ file::Error::Io(_)) if !changes.replaces => {
                writer.failed(&file, error);
                self.put_back(file, changes);
                return false;
            }
            Err(error) => {
                tracing::warn!(%error, file, "a file of the checkpoint is lost, until the agent has read it again")
            }
            Ok(_) => {}
        }
        let (is_unreadable, stored) = (stored.is_err(), stored.unwrap_or_default());
        let entries = changes.apply(&stored);
        if entries == stored && !is_unreadable {
            return false;
        }
        let result = match entries.is_empty() {
            true => remove_all(&self.path.join(&file)).map(|()| 0),
            false => {
                create_private_directory(&self.path).and_then(|()| self.key.store(&self.path, &file, entries.clone()))
            }
        };
        match result {
            Ok(bytes) => {
                writer.failing.remove(&file);
                let pause = Duration::from_secs(bytes as u64) / BYTES_PER_SECOND;
                writer.pauses.extend((file != POLICIES).then(|| (file, Instant::now() + pause.min(PAUSE_MAX))));
            }
            Err(error) => {
                writer.failed(&file, &error);
                // An outdated file would be worse than none.
                fs::remove_file(self.path.join(&file)).ok();
                let entries = entries.into_iter().map(|(name, value)| (name, Some(value))).collect_map();
                self.put_back(file, Changes { replaces: true, entries });
            }
        }
        true
    }

    /// Keeps changes that could not be written, before those that have come since.
    fn put_back(&self, file: String, mut changes: Changes) {
        let mut all = self.changes.lock();
        let later = all.entry(file).or_default();
        if !later.replaces {
            changes.entries.append(&mut later.entries);
            *later = changes;
        }
    }
}

impl Writer {
    fn failed(&mut self, file: &str, error: &dyn std::error::Error) {
        if self.failing.is_empty() {
            tracing::warn!(%error, file, "cannot update the checkpoint; after a restart this node may need a master");
        }
        self.failing.insert(file.to_owned());
        self.pauses.insert(file.to_owned(), Instant::now() + RETRY);
    }
}
