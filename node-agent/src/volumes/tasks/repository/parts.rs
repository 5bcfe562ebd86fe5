//! What a restore has downloaded over a slow link. restic cannot resume a restore, but with these it repeats one at the disk's speed.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;

use super::link::Range;
use crate::volumes::plugin::sha256;

/// A faster download is not worth writing twice.
const SLOW_BYTES_A_SECOND: f64 = 10e6;

/// A directory of them. Its methods block, and their failures only cost time.
pub(in crate::volumes::tasks) struct Parts {
    pub(in crate::volumes::tasks) directory: PathBuf,
    /// Whether the disk can spare so many bytes.
    pub(in crate::volumes::tasks) has_room: Box<dyn Fn(u64) -> bool + Send + Sync>,
}

impl Parts {
    fn file(&self, path: &str, range: Option<Range>) -> PathBuf {
        self.directory.join(sha256(&format!("{path} {range:?}")))
    }

    pub(super) fn get(&self, path: &str, range: Option<Range>) -> Option<Bytes> {
        fs::read(self.file(path, range)).ok().map(Bytes::from)
    }

    /// It is not flushed. restic notices a part that a power loss has damaged, and all are then discarded.
    pub(super) fn keep(&self, path: &str, range: Option<Range>, content: &[u8], took: Duration) {
        if (content.len() as f64) < took.as_secs_f64() * SLOW_BYTES_A_SECOND && (self.has_room)(content.len() as u64) {
            let (file, new) = (self.file(path, range), self.file(path, range).with_extension("new"));
            let written = fs::create_dir_all(&self.directory).and_then(|()| fs::write(&new, content));
            written.and_then(|()| fs::rename(new, file)).ok();
        }
    }

    pub(super) fn discard(&self) {
        fs::remove_dir_all(&self.directory).ok();
    }
}
