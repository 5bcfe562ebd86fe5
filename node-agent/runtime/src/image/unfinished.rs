//! What the attempts to pull an image have brought so far. Each image has a directory, named by a hash of `repository@digest`:
//!
//! ```text
//! <hex>              a manifest or the configuration
//! layer-<number>     a layer as the registry sends it, or its beginning
//! unpacked-<boot>    the names of its snapshots, which no sweep removes
//! ```
//! Nothing here is flushed. So files are verified by their digests, and snapshots count only until the machine boots again.
//! The directory's modification time is the end of the last attempt.

use std::{
    cmp::Reverse,
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use linux::files::paths_in;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::digest::Digest;

/// How long the parts of an image stay after the last attempt.
pub(super) const KEPT: Duration = Duration::from_secs(24 * 3600);
/// Of more images that nobody is pulling, the oldest go.
const IMAGES_MAX: usize = 64;

/// The unfinished images of a store.
#[derive(Debug)]
pub(super) struct Unfinished {
    dir: PathBuf,
    /// The name of this boot's lists of snapshots.
    list: String,
    turns: Mutex<HashMap<PathBuf, Weak<tokio::sync::Mutex<()>>>>,
}

/// The directory of one image, which one pull at a time has.
pub(super) struct Attempt {
    dir: PathBuf,
    list: PathBuf,
    _turn: OwnedMutexGuard<()>,
}

impl Unfinished {
    pub(super) fn new(dir: PathBuf) -> Self {
        // Without a boot's ID, no list outlasts the process.
        let boot = fs::read("/proc/sys/kernel/random/boot_id");
        let boot = boot.unwrap_or_else(|_| format!("{:?}", SystemTime::now()).into_bytes());
        Self { dir, list: format!("unpacked-{:.32}", Digest::of(&boot).hex()), turns: Mutex::default() }
    }

    /// Waits until no other pull works on the image.
    pub(super) async fn attempt(&self, image: &str) -> Attempt {
        let dir = self.dir.join(Digest::of(image.as_bytes()).hex());
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(&dir).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(dir.clone(), Arc::downgrade(&turn));
            turn
        };
        Attempt { list: dir.join(&self.list), dir, _turn: turn.lock_owned().await }
    }

    /// The names of the snapshots that these images need. It blocks.
    pub(super) fn snapshots(&self) -> Vec<String> {
        let lists = paths_in(&self.dir).filter_map(|dir| fs::read_to_string(dir.join(&self.list)).ok());
        lists.flat_map(|list| Vec::from_iter(list.lines().map(str::to_owned))).collect()
    }

    /// Calls `remove` for the directories of images that nobody has pulled for `idle`, or that are too many. No attempt
    /// begins meanwhile. It blocks.
    pub(super) fn expire(&self, idle: Duration, mut remove: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
        let turns = self.turns.lock();
        let resting = paths_in(&self.dir).filter(|dir| turns.get(dir).is_none_or(|turn| turn.strong_count() == 0));
        let mut resting: Vec<_> =
            resting.filter_map(|dir| Some((fs::metadata(&dir).ok()?.modified().ok()?, dir))).collect();
        resting.sort_by_key(|(time, _)| Reverse(*time));
        for (position, (time, dir)) in resting.iter().enumerate() {
            if position >= IMAGES_MAX || time.elapsed().unwrap_or_default() >= idle {
                remove(dir)?;
            }
        }
        Ok(())
    }
}

impl Attempt {
    pub(super) async fn begin(&self) -> io::Result<()> {
        tokio::fs::create_dir_all(&self.dir).await
    }

    /// A manifest or configuration that an earlier attempt has kept.
    pub(super) async fn blob(&self, digest: &Digest) -> Option<Vec<u8>> {
        tokio::fs::read(self.dir.join(digest.hex())).await.ok().filter(|bytes| Digest::of(bytes) == *digest)
    }

    pub(super) async fn keep_blob(&self, digest: &Digest, bytes: &[u8]) -> io::Result<()> {
        tokio::fs::write(self.dir.join(digest.hex()), bytes).await
    }

    /// They must be pinned until this returns.
    pub(super) async fn keep_snapshots(&self, chains: &[Digest]) -> io::Result<()> {
        tokio::fs::write(&self.list, Vec::from_iter(chains.iter().map(Digest::hex)).join("\n")).await
    }

    pub(super) fn layer(&self, number: usize) -> PathBuf {
        self.dir.join(format!("layer-{number}"))
    }

    /// The image is in the index. What cannot be removed expires later.
    pub(super) async fn finish(&self) {
        drop(tokio::fs::remove_dir_all(&self.dir).await);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        drop(fs::File::open(&self.dir).and_then(|dir| dir.set_modified(SystemTime::now())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_oldest_and_the_idle_expire_but_none_that_is_being_pulled() {
        let dir = tempfile::tempdir().unwrap();
        let unfinished = Unfinished::new(dir.path().to_owned());
        for number in 0..IMAGES_MAX + 2 {
            unfinished.attempt(&number.to_string()).await.begin().await.unwrap();
        }
        let busy = unfinished.attempt("busy").await;
        busy.begin().await.unwrap();
        for (idle, left) in [(KEPT, IMAGES_MAX + 1), (Duration::ZERO, 1)] {
            unfinished.expire(idle, |dir| fs::remove_dir_all(dir)).unwrap();
            assert_eq!(paths_in(&unfinished.dir).count(), left);
        }
        assert!(busy.dir.exists());
    }

    #[tokio::test]
    async fn neither_a_damaged_blob_nor_a_snapshot_of_an_earlier_boot_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let (unfinished, digest) = (Unfinished::new(dir.path().to_owned()), Digest::of(b"whole"));
        let attempt = unfinished.attempt("a").await;
        attempt.begin().await.unwrap();
        attempt.keep_blob(&digest, b"who").await.unwrap();
        assert_eq!(attempt.blob(&digest).await, None);
        attempt.keep_snapshots(std::slice::from_ref(&digest)).await.unwrap();
        assert_eq!(Unfinished::new(dir.path().to_owned()).snapshots(), [digest.hex()]);
        assert!(Unfinished { list: "unpacked-later".to_owned(), ..unfinished }.snapshots().is_empty());
    }
}
