//! The sled storage engine: one tree, no background flush.
//!
//! sled's own flush writes its log without making it durable on Linux, so `sync` also syncs every file of the
//! directory.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use crate::env::engine::{Changes, Engine, EngineError};

/// Pages sled keeps in memory: checkpoints only write, and one scan reads everything.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;
/// Rows that a scan hands over at once, and how many such it reads ahead: less than 2 MiB.
const PORTION_ROWS: usize = 64;
const PORTIONS_AHEAD: usize = 2;
/// sled's threads may hold the lock of a directory that was just closed for a moment longer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_RETRY: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct Sled {
    db: sled::Db,
    dir: PathBuf,
}

impl Sled {
    /// sled evicts from each of its cache's 256 shards only after 64 accesses, and a scan accesses each page once. It would thus
    /// keep 16,384 pages, a gigabyte. With these further accesses it keeps at most 32 MiB.
    fn touch(&self, key: &[u8], row_bytes: usize) {
        const BYTES_PER_ACCESS: usize = 2048;
        // The scan itself reports what cannot be read.
        (0..row_bytes.div_ceil(BYTES_PER_ACCESS)).for_each(|_| drop(self.db.get(key)));
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "whoever opens files may block, and there is nothing else to wait for"
    )]
    pub(crate) fn open(dir: &Path) -> Result<Self, EngineError> {
        let config = sled::Config::new().path(dir).flush_every_ms(None).cache_capacity(CACHE_BYTES);
        let start = Instant::now();
        loop {
            match config.open() {
                Ok(db) => return Ok(Self { db, dir: dir.to_owned() }),
                Err(error) if is_locked(&error) && start.elapsed() < LOCK_TIMEOUT => thread::sleep(LOCK_RETRY),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// sled has no kind of error for it.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().starts_with("could not acquire lock"))
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<io::Error> for EngineError {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

impl Engine for Sled {
    fn write(&mut self, changes: Changes) -> Result<(), EngineError> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        Ok(self.db.apply_batch(batch)?)
    }

    fn write_loosely(&mut self, mut changes: Changes) -> Result<(), EngineError> {
        // A batch of sled's is a hash map: in the order of the keys, neighbours find the same leaf.
        changes.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        // Leaves that split are written again as a whole, which makes nearly four times what the rows hold. So the rows
        // come empty first: then leaves split while there is little in them.
        for (key, _) in changes.iter().filter(|(_, value)| value.is_some()) {
            self.db.insert(key, sled::IVec::default())?;
        }
        for (key, value) in changes {
            match value {
                Some(value) => self.db.insert(key, value)?,
                None => self.db.remove(key)?,
            };
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), EngineError> {
        self.db.flush()?;
        Ok(sync_folder(&self.dir)?)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.db.get(key)?.map(|value| value.to_vec()))
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), EngineError> {
        // A start waits for this, and reading rows takes as long as making something of them: so a second thread reads ahead.
        thread::scope(|threads| {
            let (read, ahead) = mpsc::sync_channel(PORTIONS_AHEAD);
            thread::Builder::new().name("read-ahead".into()).spawn_scoped(threads, move || {
                let mut rows = self
                    .db
                    .iter()
                    .fuse()
                    .inspect(|row| row.iter().for_each(|(key, value)| self.touch(key, value.len())));
                loop {
                    let portion: Vec<_> = rows.by_ref().take(PORTION_ROWS).collect();
                    if portion.is_empty() || read.send(portion).is_err() {
                        return;
                    }
                }
            })?;
            for row in ahead.into_iter().flatten() {
                let (key, value) = row?;
                if !visit(&key, &value) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn size_on_disk(&self) -> u64 {
        // It is looked at now and then: what cannot be read counts the next time.
        self.db.size_on_disk().unwrap_or_default()
    }

    fn clear(&mut self) -> Result<(), EngineError> {
        Ok(self.db.clear()?)
    }
}

fn sync_folder(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_folder(&entry.path())?,
            kind if kind.is_file() => match File::open(entry.path()) {
                Ok(file) => file.sync_all()?,
                // sled removes old snapshot files when it likes.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            },
            _ => {}
        }
    }
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_rows_take_little_more_than_they_hold() {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = Sled::open(dir.path()).unwrap();
        let rows = (0..3000_u32).map(|n| (n.to_be_bytes().to_vec(), Some(vec![7; 3000])));
        engine.write_loosely(rows.collect()).unwrap();
        engine.sync().unwrap();
        let size = engine.size_on_disk();
        assert!(size < 9_000_000 * 3 / 2, "{size} bytes on the disk for 9 MB");
        assert_eq!(engine.get(&7_u32.to_be_bytes()).unwrap(), Some(vec![7; 3000]));
    }

    #[test]
    fn a_scan_comes_in_order_and_may_end_early() {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = Sled::open(dir.path()).unwrap();
        let keys: Vec<_> = (0..1000_u32).map(|n| n.to_be_bytes().to_vec()).collect();
        engine.write(keys.iter().map(|key| (key.clone(), Some(Vec::new()))).collect()).unwrap();
        for wanted in [1, PORTION_ROWS, 2000] {
            let mut seen = Vec::new();
            let mut visit = |key: &[u8], _: &[u8]| {
                seen.push(key.to_vec());
                seen.len() < wanted
            };
            engine.scan(&mut visit).unwrap();
            assert_eq!(seen, keys[..wanted.min(keys.len())]);
        }
    }

    #[test]
    fn a_folder_that_is_still_being_closed_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let mut open = Sled::open(dir.path()).unwrap();
        // Often enough that one of them comes too early for sure.
        for round in 0..20_u8 {
            open.write(vec![(b"round".to_vec(), Some(vec![round]))]).unwrap();
            open.sync().unwrap();
            let next = std::thread::scope(|threads| {
                let next = threads.spawn(|| Sled::open(dir.path()));
                drop(open);
                next.join().unwrap().unwrap()
            });
            assert_eq!(next.get(b"round").unwrap(), Some(vec![round]));
            open = next;
        }
    }
}
