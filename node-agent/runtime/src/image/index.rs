//! The image store's index: its images, their origins, and the credentials that may use them.
//!
//! Version 1 had only `images` and `archives`, and no `inode` in an archive's stamp. Releases that do not know `manifests`,
//! `copied`, `node_only` and an archive's `ids` skip them and lose nothing that they use, so these have no version of their own.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use kontiki_api::image_sharing::{Answer, Offer};
use serde::{Deserialize, Serialize};

use super::{Error, digest::Digest};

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
    /// Images that a node's own credentials gave access to, by `repository@digest`: open to all pods of this node only.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    node_only: BTreeSet<String>,
    /// Where the agent looks for archives.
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
    inode: Option<(u64, i128)>,
    pub(super) references: Vec<String>,
    /// Those of its images. Empty if an earlier release has imported it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ids: Vec<Digest>,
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
    /// The pull needed no credentials.
    Everyone,
    /// All pods of this node, which has credentials of its own for the registry.
    Node {
        /// The registry has accepted them. Otherwise the image is a copy from another node that has some.
        is_verified: bool,
    },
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
    pub(super) fn new(stamp: Stamp, references: Vec<String>, ids: Vec<Digest>) -> Self {
        Self { length: stamp.length, modified_nanos: stamp.modified_nanos, inode: Some(stamp.inode), references, ids }
    }

    fn has(&self, reference: &str, id: &Digest) -> bool {
        self.references.iter().any(|name| name == reference) && (self.ids.is_empty() || self.ids.contains(id))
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
        self.node_only.retain(|repo_digest| pulled.contains(repo_digest));
        self.manifests.retain(|repo_digest, _| pulled.contains(repo_digest));
        self.copied.retain(|reference, _| self.images.contains_key(reference));
    }

    /// The last archive that came with this reference, and when.
    pub(super) fn archive_of(&self, reference: &str) -> Option<(i64, &PathBuf)> {
        let archives = self.archives.iter().filter(|(_, archive)| archive.references.iter().any(|it| it == reference));
        archives.map(|(path, archive)| (archive.time(), path)).max()
    }

    /// Earlier releases, which kept no manifests, also took a pull with the node's credentials for public.
    fn is_public(&self, repo_digest: &str) -> bool {
        self.manifests.contains_key(repo_digest) && self.public.iter().any(|public| public == repo_digest)
    }

    /// The images whose parts another node gets for a pod that names this repository: its own, and public ones. Any
    /// registry can claim to have any digest, so its word counts only for itself.
    pub(super) fn shared_with(&self, repository: &str) -> Vec<&Entry> {
        let is_of_it = |name: &str| {
            name.strip_prefix(repository).is_some_and(|rest| rest.starts_with([':', '@']) && !rest.contains('/'))
        };
        let is_pulled_for_it =
            |entry: &&Entry| entry.repo_digest.as_deref().is_some_and(|name| is_of_it(name) || self.is_public(name));
        let imported = self.images.iter().filter(|(name, entry)| entry.repo_digest.is_none() && is_of_it(name));
        self.entries().filter(is_pulled_for_it).chain(imported.map(|(_, entry)| entry)).collect()
    }

    /// An image's manifests and configuration.
    pub(super) fn blobs(&self, entry: &Entry) -> Vec<Digest> {
        let manifests = entry.repo_digest.as_ref().and_then(|name| self.manifests.get(name));
        manifests.into_iter().flatten().chain([&entry.id]).cloned().collect()
    }

    /// What the reference stands for, as other nodes are told.
    pub(super) fn answer(&self, reference: &str) -> Answer {
        let Some(entry) = self.find(reference) else { return Answer::default() };
        let Some(repo_digest) = &entry.repo_digest else {
            let archives = self.archives.values().filter(|archive| archive.has(reference, &entry.id));
            let copied = self.copied.get(reference).copied();
            let time = copied.or(archives.map(Archive::time).max());
            let offer = time.map(|time| Offer::Imported { id: entry.id.to_string(), time, is_copy: copied.is_some() });
            return Answer { offer, is_withdrawn: time.is_none(), ..Answer::default() };
        };
        let (is_private, is_for_nodes) = (!self.is_public(repo_digest), self.node_only.contains(repo_digest));
        let digest = self.manifests.get(repo_digest).and_then(|all| all.first());
        Answer {
            offer: digest.map(|digest| Offer::Pulled { digest: digest.to_string(), is_private, is_for_nodes }),
            has_pulled: true,
            fingerprints: self.private.get(repo_digest).into_iter().flatten().map(Digest::to_string).collect(),
            ..Answer::default()
        }
    }

    pub(super) fn grant(&mut self, repo_digest: String, grant: Grant) {
        match grant {
            _ if self.public.contains(&repo_digest) => {}
            Grant::Everyone => {
                self.private.remove(&repo_digest);
                self.node_only.remove(&repo_digest);
                self.public.push(repo_digest);
            }
            Grant::Node { is_verified: false } if self.private.contains_key(&repo_digest) => {}
            Grant::Node { .. } => {
                self.node_only.insert(repo_digest);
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
        self.node_only.contains(repo_digest)
            || self.private.get(repo_digest).is_none_or(|known| fingerprints.iter().any(|one| known.contains(one)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_registry_opens_a_private_image_to_all_pods_of_a_node() {
        let (mut index, name) = (Index::default(), "r.test/a@d");
        index.grant(name.to_owned(), Grant::To(vec![Digest::of(b"secret")]));
        for is_verified in [false, true] {
            index.grant(name.to_owned(), Grant::Node { is_verified });
            assert_eq!(index.admits(name, &[]), is_verified);
            assert!(index.private.contains_key(name) && index.public.is_empty());
        }
    }

    #[test]
    fn an_import_is_shared_with_its_own_repository_and_offered_by_its_own_archive() {
        let (mut index, name, id) = (Index::default(), "r.test/a:1", Digest::of(b"new"));
        index.insert(name, Entry { id: id.clone(), layers: Vec::new(), repo_digest: None });
        let shared = ["r.test/a", "r.test/", "r.test/ab", ""].map(|repository| index.shared_with(repository).len());
        assert_eq!(shared, [1, 0, 0, 0]);
        let stamp = Stamp { modified_nanos: 0, inode: (0, 0), length: 0 };
        for (ids, is_offered) in [(vec![id], true), (Vec::new(), true), (vec![Digest::of(b"old")], false)] {
            index.archives.insert("/a.tar".into(), Archive::new(stamp, vec![name.to_owned()], ids));
            let answer = index.answer(name);
            assert_eq!((answer.offer.is_some(), answer.is_withdrawn), (is_offered, !is_offered));
        }
    }
}
