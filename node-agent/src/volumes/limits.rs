//! Limits on the files that the agent writes for a pod, which can name one large value thousands of times.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::VolumeError;
use super::payload::Payload;

const VOLUME_BYTES_MAX: usize = 16 << 20;
const POD_BYTES_MAX: usize = 32 << 20;
/// A volume of this size always fits, so that the others cannot keep a token from being renewed.
const SMALL_BYTES: usize = 16 << 10;
/// What a file or a directory costs besides its content.
const INODE_BYTES: usize = 1024;

/// The size of one volume while it is put together.
#[derive(Default)]
pub(super) struct VolumeSize(usize);

impl VolumeSize {
    pub(super) fn add(&mut self, path: &str, content: &[u8]) -> Result<(), VolumeError> {
        self.0 += content.len() + path.split('/').count() * INODE_BYTES;
        if self.0 > VOLUME_BYTES_MAX { Err(too_large("its files", VOLUME_BYTES_MAX)) } else { Ok(()) }
    }

    pub(super) fn add_all(&mut self, files: &Payload) -> Result<(), VolumeError> {
        files.iter().try_for_each(|(path, file)| self.add(path, &file.content))
    }
}

/// The sizes of the volumes that are not small, by pod UID and name.
#[derive(Default)]
pub(super) struct PodSizes(Mutex<BTreeMap<String, BTreeMap<String, usize>>>);

impl PodSizes {
    /// Counts the new content of a volume in place of its former one, if it fits beside the pod's other volumes.
    pub(super) fn admit(&self, uid: &str, volume: &str, files: &Payload) -> Result<(), VolumeError> {
        let mut size = VolumeSize::default();
        size.add_all(files)?;
        let mut pods = self.0.lock();
        if size.0 <= SMALL_BYTES {
            pods.get_mut(uid).and_then(|sizes| sizes.remove(volume));
            return Ok(());
        }
        let sizes = pods.entry(uid.to_owned()).or_default();
        let others: usize = sizes.iter().filter(|(name, _)| *name != volume).map(|(_, bytes)| bytes).sum();
        if others + size.0 > POD_BYTES_MAX {
            return Err(too_large("the pod's configMap, secret, downwardAPI and projected volumes", POD_BYTES_MAX));
        }
        sizes.insert(volume.to_owned(), size.0);
        Ok(())
    }

    pub(super) fn forget(&self, uid: &str) {
        self.0.lock().remove(uid);
    }
}

fn too_large(what: &'static str, bytes: usize) -> VolumeError {
    VolumeError::TooLarge { what, mebibytes: bytes >> 20 }
}
