//! The volumes that may be staged or published on this node: one file each, synced before the call that it announces.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use linux::files;
use serde::{Deserialize, Serialize};

use crate::base::files::create_private;
use crate::volumes::plugin::{VolumeSpec, sha256};

pub(super) const VERSION: u32 = 1;
/// Marks the placeholders among the publications that agents from 0.2.0 to 0.5.0 have stored.
const RESERVED: &str = "-";

/// By staging directory.
pub(super) type Records = BTreeMap<String, Record>;

/// A volume that has to be unstaged some day. Paths are relative to the kubelet directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) version: u32,
    pub(super) plugin: String,
    pub(super) staging: String,
    pub(super) spec: VolumeSpec,
    /// Its name in the Node's `volumesInUse`.
    pub(super) attachment: Option<String>,
    /// By target.
    pub(super) publications: BTreeMap<String, Publication>,
    /// The staging directory and the targets whose last call failed because the driver does not know the volume.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) unknown: BTreeSet<String>,
    /// This agent has seen `stage` succeed.
    #[serde(skip)]
    pub(super) is_staged: bool,
}

/// A target that has to be unpublished some day.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Publication {
    pub(super) pod_uid: String,
    /// Two PersistentVolumes can name the same storage.
    pub(super) spec: VolumeSpec,
    pub(super) read_only: bool,
}

/// A record that cannot be read is an error: without it, its volume would be detached while it is mounted.
pub(super) fn load(directory: &Path) -> io::Result<Records> {
    let mut records = Records::new();
    for entry in files::entries_if_present(directory)? {
        let path = entry.path();
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let problem = match serde_json::from_slice::<Record>(&fs::read(&path)?) {
            Ok(mut record) if record.version == VERSION => {
                record.publications.retain(|_, it| it.spec.inline_in.as_deref() != Some(RESERVED));
                records.insert(record.staging.clone(), record);
                continue;
            }
            Ok(record) => format!("has the unknown format {}", record.version),
            Err(error) => format!("cannot be read ({error})"),
        };
        let fix = "run the release that wrote it, or unmount its volume and delete the file";
        return Err(io::Error::other(format!("{} {problem}: {fix}", path.display())));
    }
    Ok(records)
}

fn path_of(directory: &Path, staging: &str) -> PathBuf {
    directory.join(format!("{}.json", sha256(staging)))
}

pub(super) fn save(directory: &Path, record: &Record) -> io::Result<()> {
    if !directory.exists() {
        create_private(directory)?;
        File::open(directory.parent().unwrap_or(directory))?.sync_all()?;
    }
    let path = path_of(directory, &record.staging);
    files::write_durably(&path, &path.with_extension("tmp"), &serde_json::to_vec(record)?)
}

/// Not synced: a record that comes back after a power loss only repeats calls.
pub(super) fn remove(directory: &Path, staging: &str) -> io::Result<()> {
    files::remove_all(&path_of(directory, staging))
}
