//! Local volumes: the names, forms and sizes on which the controller, the agents and the commands agree.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::Time;

/// The name of the provisioner, and of the CSIDriver object that describes it to the scheduler.
pub const DRIVER: &str = "local.kontiki.io";

/// The class parameter and volume attribute that is [`IMAGE`] or [`DIRECTORY`].
pub const TYPE: &str = "type";
/// A preallocated file on a loop device, whose size is enforced.
pub const IMAGE: &str = "image";
/// A plain directory.
pub const DIRECTORY: &str = "directory";
/// The class parameter and volume attribute that is "false" if large images get no wrapper, which shortens the pause of a backup.
pub const WRAP: &str = "wrap";
/// The class parameter and volume attribute that is "true" if the node writes zeros to an image's unwritten blocks before it mounts it.
pub const PREFILL: &str = "prefill";
/// The class parameter and volume attribute that is "false" if a deleted volume is erased at once, instead of waiting in the trash.
pub const TRASH: &str = "trash";
/// The volume attribute that holds the ID of the pool in which the volume was provisioned.
pub const POOL: &str = "pool";

/// On a PersistentVolume: no further pod may mount it, since it is being moved.
pub const HOLD: &str = "local.kontiki.io/hold";
/// The handles of snapshots begin with this.
pub const SNAPSHOT_PREFIX: &str = "snapshot-";

/// The most volumes of type [`IMAGE`] on one node. It bounds the size of a node's report.
pub const IMAGES_MAX: usize = 1000;

/// What holds a volume's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Form {
    /// An image with ext4.
    #[serde(rename = "ext4")]
    #[default]
    FileSystem,
    /// An image that pods get as a device.
    Block,
    /// A directory.
    Directory,
}

impl Form {
    /// That of a volume with this [`TYPE`] and mode.
    pub fn of(kind: &str, is_block: bool) -> Self {
        match (kind, is_block) {
            (DIRECTORY, _) => Self::Directory,
            (_, true) => Self::Block,
            (_, false) => Self::FileSystem,
        }
    }

    /// Its [`TYPE`].
    pub fn kind(self) -> &'static str {
        if self == Self::Directory { DIRECTORY } else { IMAGE }
    }
}

/// Data in a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stored {
    /// What holds it.
    pub form: Form,
    /// `NAMESPACE/NAME` of the claim that it was made for; empty if that is not known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub claim: String,
}

/// A deleted volume, with all that is needed to create its PersistentVolume again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct DeletedVolume {
    /// The name of its PersistentVolume.
    pub name: String,
    /// The handle of its data.
    pub handle: String,
    /// What holds its data.
    pub form: Form,
    /// NAMESPACE/NAME of its claim.
    pub claim: String,
    /// When it lost that claim, by the masters' clock.
    pub time: Time,
    /// Its capacity in bytes.
    pub capacity: u64,
    /// The name of its StorageClass.
    pub class: String,
    /// Its access modes.
    pub access_modes: Vec<String>,
    /// Its mount options.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
    /// Its volume attributes, except the type and the pool.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

/// Whether a volume handle is safe as a file name and in a list with commas.
pub fn is_handle(handle: &str) -> bool {
    (1..=63).contains(&handle.len()) && handle.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The size of the image for a volume of `capacity` bytes. A file system gets room for its journal and inodes on top, so
/// that files of `capacity` bytes fit.
pub fn image_size(capacity: u64, is_block: bool) -> u64 {
    const MIB: u64 = 1 << 20;
    // ext4 also keeps 2% of the blocks, at most 16 MiB, for itself.
    let reserved = (capacity / 48).min(16 * MIB) + 6 * MIB;
    let overhead = if is_block { 0 } else { capacity / 32 + journal_size(capacity) + reserved };
    capacity.saturating_add(overhead).div_ceil(MIB).max(1).saturating_mul(MIB)
}

/// The size of the ext4 journal of a new volume of `capacity` bytes: a whole number of MiB.
pub fn journal_size(capacity: u64) -> u64 {
    (capacity >> 26).clamp(4, 256) << 20
}

/// The capacity of the largest file system volume whose image fits into `bytes`, in whole MiB.
pub fn largest_volume(bytes: u64) -> u64 {
    let (mut fits, mut too_large) = (0, (bytes >> 20) + 1);
    while too_large - fits > 1 {
        let middle = u64::midpoint(fits, too_large);
        if image_size(middle << 20, false) <= bytes { fits = middle } else { too_large = middle }
    }
    fits << 20
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_volume_fits_and_the_next_does_not() {
        for bytes in [20 << 20, 100 << 20, (10 << 30) + 17, 3 << 40] {
            let largest = largest_volume(bytes);
            assert!(image_size(largest, false) <= bytes && image_size(largest + (1 << 20), false) > bytes, "{bytes}");
        }
        assert_eq!(largest_volume(0), 0);
        assert_eq!(image_size(64 << 20, true), 64 << 20);
        assert!(image_size(u64::MAX, false) > 1 << 62);
    }

    #[test]
    fn a_handle_cannot_leave_its_directory_or_its_list() {
        assert!(is_handle("pvc-0a1b"));
        for handle in ["", "..", "a/b", "a,b", "a.img"] {
            assert!(!is_handle(handle), "{handle}");
        }
    }
}
