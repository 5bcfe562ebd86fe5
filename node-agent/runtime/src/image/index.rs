//! The image store's index: its images, their origins, and the credentials that may use them.
//!
//! Version 1 had only `images` and `archives`, and no `inode` in an archive's stamp. Releases that do not know `manifests`
//! and `copied` skip them and lose nothing that they use, so these have no version of their own.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    Error,
    digest::Digest,
    peers::{Answer, Offer},
};

pub(super) const FILE: &str = "index.json";
const VERSION: u32 = 2;
/// Per image. A secret whose fingerprint was dropped is verified with the registry again.
const FINGERPRINTS_MAX: usize = 200;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Index {
    version: u32,
    /// By reference.
    pub(super) images: BTreeMap<String, Entry>,
    pub(super) archives: BTreeMap<PathBuf, Archive>,
    /// Images whose reference went to another image. Containers may still run on them.
    #[serde(default)]
    pub(super) replaced: Vec<Entry>,
    /// By `repository@digest`: the secrets that have been shown to give access. Images not listed are open to all.
    #[serde(default)]
    private: BTreeMap<String, Vec<Digest>>,
    /// Images that anybody has been shown to get, by `repository@digest`; no secret makes them private again.
    #[serde(default)]
    public: Vec<String>,
    /// Where the agent looks for archives.
    #[serde(default)]
    pub(super) archive_directory: Option<PathBuf>,
    /// By `repository@digest`: the blobs that lead from that digest to the configuration, in that order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) manifests: BTreeMap<String, Vec<Digest>>,
    /// By reference: the images that were imported on another node, with the time of that import.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) copied: BTreeMap<String, i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) id: Digest,
    pub(super) layers: Vec<Digest>,
    /// Only images from a registry have one.
    pub(super) repo_digest: Option<String>,
}

/// An archive that was imported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Archive {
    length: u64,
    modified_nanos: i128,
    #[serde(default)]
    inode: Option<(u64, i128)>,
    pub(super) references: Vec<String>,
}

/// Tells one version of a file from another; sorts by modification time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    modified_nanos: i128,
    /// The inode's number and time of change: reproducible builds keep the modification time, and tar pads lengths.
    inode: (u64, i128),
    length: u64,
}

/// Who has been shown to have access to an image.
#[derive(Debug, Clone)]
pub(super) enum Grant {
    /// The pull needed no secret of a pod.
    Everyone,
    /// Whoever has a secret with one of these fingerprints.
    To(Vec<Digest>),
}

impl Entry {
    /// Whether `test` accepts its id or its `repository@digest`; a container's record has either.
    pub(super) fn is_known_as(&self, test: impl Fn(&str) -> bool) -> bool {
        test(&self.id.to_string()) || self.repo_digest.as_deref().is_some_and(test)
    }
}

impl Stamp {
    pub(super) fn of(metadata: &fs::Metadata) -> Self {
        let nanos = |seconds: i64, nanos: i64| i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
        Self {
            modified_nanos: nanos(metadata.mtime(), metadata.mtime_nsec()),
            inode: (metadata.ino(), nanos(metadata.ctime(), metadata.ctime_nsec())),
            length: metadata.len(),
        }
    }
}

impl Archive {
    pub(super) fn new(stamp: Stamp, references: Vec<String>) -> Self {
        Self { length: stamp.length, modified_nanos: stamp.modified_nanos, inode: Some(stamp.inode), references }
    }

    /// When the file was put in place. A copy may keep an older modification time.
    fn time(&self) -> i64 {
        i64::try_from(self.inode.map_or(self.modified_nanos, |(_, changed)| changed)).unwrap_or_default()
    }

    pub(super) fn is(&self, stamp: Stamp) -> bool {
        (self.length, self.modified_nanos) == (stamp.length, stamp.modified_nanos)
            && self.inode.is_none_or(|inode| inode == stamp.inode)
    }
}

impl Index {
    /// The index of the store in `dir`; an empty one if there is none.
    pub(super) fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(FILE);
        let failed = |message: String| Error::Store { what: path.display().to_string(), message };
        let index: Self = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| failed(error.to_string()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self { version: VERSION, ..Self::default() },
            Err(error) => return Err(failed(error.to_string())),
        };
        if !(1..=VERSION).contains(&index.version) {
            return Err(failed(format!("version {} of the index is not known to this agent", index.version)));
        }
        Ok(Self { version: VERSION, ..index })
    }

    /// All images, with and without a reference.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.images.values().chain(&self.replaced)
    }

    /// The image with this reference. One that was pulled by tag is also found by `repository@digest`.
    pub(super) fn find(&self, reference: &str) -> Option<&Entry> {
        let by_digest = || self.entries().find(|entry| entry.repo_digest.as_deref() == Some(reference));
        self.images.get(reference).or_else(by_digest)
    }

    pub(super) fn insert(&mut self, reference: &str, entry: Entry) {
        self.copied.remove(reference);
        self.replaced.retain(|replaced| *replaced != entry);
        if let Some(old) = self.images.insert(reference.to_owned(), entry)
            && self.entries().all(|entry| *entry != old)
        {
            self.replaced.push(old);
        }
    }

    /// Forgets the images that `keep` rejects, given their reference if they have one.
    pub(super) fn retain(&mut self, keep: impl Fn(Option<&str>, &Entry) -> bool) {
        self.images.retain(|reference, entry| keep(Some(reference), entry));
        self.replaced.retain(|entry| keep(None, entry));
        let pulled: Vec<_> = self.entries().filter_map(|entry| entry.repo_digest.clone()).collect();
        self.private.retain(|repo_digest, _| pulled.contains(repo_digest));
        self.public.retain(|repo_digest| pulled.contains(repo_digest));
        self.manifests.retain(|repo_digest, _| pulled.contains(repo_digest));
        self.copied.retain(|reference, _| self.images.contains_key(reference));
    }

    /// The last archive that came with this reference, and when.
    pub(super) fn archive_of(&self, reference: &str) -> Option<(i64, &PathBuf)> {
        let archives = self.archives.iter().filter(|(_, archive)| archive.references.iter().any(|it| it == reference));
        archives.map(|(path, archive)| (archive.time(), path)).max()
    }

    /// Whether this is the digest of an image's configuration, or of its first manifest.
    pub(super) fn has_image(&self, digest: &Digest) -> bool {
        self.entries().any(|entry| entry.id == *digest)
            || self.manifests.values().any(|all| all.first() == Some(digest))
    }

    /// What the reference stands for, if other nodes can get that from this one.
    pub(super) fn offer(&self, reference: &str) -> Option<Answer> {
        let entry = self.find(reference)?;
        let Some(repo_digest) = &entry.repo_digest else {
            let time = self.copied.get(reference).copied().or_else(|| Some(self.archive_of(reference)?.0));
            let offer = Offer::Imported { id: entry.id.to_string(), time: time.unwrap_or_default() };
            return Some(Answer { offer: Some(offer), ..Answer::default() });
        };
        let (digest, known) = (self.manifests.get(repo_digest)?.first()?.to_string(), self.private.get(repo_digest));
        Some(Answer {
            offer: Some(Offer::Pulled { digest, is_private: known.is_some() }),
            fingerprints: known.into_iter().flatten().map(Digest::to_string).collect(),
            ..Answer::default()
        })
    }

    pub(super) fn grant(&mut self, repo_digest: String, grant: Grant) {
        match grant {
            _ if self.public.contains(&repo_digest) => {}
            Grant::Everyone => {
                self.private.remove(&repo_digest);
                self.public.push(repo_digest);
            }
            Grant::To(mut fingerprints) => {
                let known = self.private.entry(repo_digest).or_default();
                fingerprints.retain(|fingerprint| !known.contains(fingerprint));
                known.extend(fingerprints);
                known.drain(..known.len().saturating_sub(FINGERPRINTS_MAX));
            }
        }
    }

    /// Whether a pod with secrets of these fingerprints may use the image without asking its registry.
    pub(super) fn admits(&self, repo_digest: &str, fingerprints: &[Digest]) -> bool {
        self.private.get(repo_digest).is_none_or(|known| fingerprints.iter().any(|one| known.contains(one)))
    }
}
