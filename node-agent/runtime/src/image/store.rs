//! The image store on disk.
//!
//! ```text
//! <dir>/index.json             which references there are, and what they consist of: the truth
//! <dir>/blobs/sha256/<hex>     image configurations and manifests
//! <dir>/snapshots/<chain>/fs   one unpacked layer, named by the chain of the layers up to it; its recipe is beside it
//! <dir>/tmp/                   work in progress; emptied at start
//! <dir>/tmp/unfinished/        except this: what pulls have brought so far. Releases before 0.3.0 remove it too
//! ```
//! Everything is made in `tmp`, then renamed. The index is written last, after what it names is on disk; whatever neither
//! it nor an unfinished image names is removed at start. All functions here block.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use linux::files;
use parking_lot::Mutex;

use super::{
    Error, Image,
    config::Configuration,
    digest::Digest,
    index::{self, Entry, Grant, Index},
    recipe::{self, TREE, Tar},
    unfinished::Unfinished,
    unpack,
};

const BLOBS: &str = "blobs/sha256";
const SNAPSHOTS: &str = "snapshots";
const UNFINISHED: &str = "tmp/unfinished";
const SIZE_FILE: &str = "size";

/// The store.
#[derive(Debug)]
pub(super) struct Store {
    dir: PathBuf,
    /// Readers never wait for the disk: a change replaces the whole.
    index: Mutex<Arc<Index>>,
    /// Held while the index is changed and written.
    writing: Mutex<()>,
    /// Blobs and snapshots that an unfinished image relies on, with the number of such images.
    pinned: Mutex<BTreeMap<String, usize>>,
    serial: AtomicU64,
    pub(super) unfinished: Unfinished,
}

/// Keeps the parts of an image from being collected while it is being put together.
pub(super) struct Pins {
    store: Arc<Store>,
    names: Vec<String>,
}

impl Drop for Pins {
    fn drop(&mut self) {
        let mut pinned = self.store.pinned.lock();
        for name in &self.names {
            if let Some(count) = pinned.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    pinned.remove(name);
                }
            }
        }
    }
}

/// A path for work in progress; whatever is there when this is dropped is removed.
pub(super) struct Temporary(pub(super) PathBuf);

impl Temporary {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(error) = files::remove_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove a temporary file");
        }
    }
}

impl Store {
    pub(super) fn open(dir: &Path) -> Result<Arc<Self>, Error> {
        let failed = |error| Error::store(dir.display().to_string())(error);
        for name in [BLOBS, SNAPSHOTS, "tmp"] {
            fs::create_dir_all(dir.join(name)).map_err(failed)?;
            // Images hold setuid programs and private data, which are not for the node's users.
            fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o700)).map_err(failed)?;
        }
        for found in fs::read_dir(dir.join("tmp")).map_err(failed)? {
            let path = found.map_err(failed)?.path();
            if path != dir.join(UNFINISHED) {
                files::remove_all(&path).map_err(failed)?;
            }
        }
        let store = Self {
            dir: dir.to_owned(),
            index: Mutex::default(),
            writing: Mutex::default(),
            pinned: Mutex::default(),
            serial: AtomicU64::new(0),
            unfinished: Unfinished::new(dir.join(UNFINISHED)),
        };
        let mut index = Index::read(dir)?;
        index.retain(|reference, entry| {
            let is_damaged = store.files_of(entry).iter().any(|file| matches!(file.try_exists(), Ok(false)));
            if is_damaged {
                tracing::warn!(image = reference, "parts of the image are missing: removed from the index");
            }
            !is_damaged
        });
        *store.index.lock() = Arc::new(index);
        store.sweep()?;
        Ok(Arc::new(store))
    }

    /// The index as it is now.
    pub(super) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.index.lock())
    }

    fn is_whole(&self, entry: &Entry) -> bool {
        self.files_of(entry).iter().all(|file| file.is_file())
    }

    /// One file for each part of an image. If one cannot be looked at, the image is neither whole nor known to be damaged.
    fn files_of(&self, entry: &Entry) -> Vec<PathBuf> {
        let layers = chains(&entry.layers).into_iter().map(|chain| self.snapshot(&chain).join(SIZE_FILE));
        layers.chain([self.blob(&entry.id)]).collect()
    }

    fn blob(&self, digest: &Digest) -> PathBuf {
        self.dir.join(BLOBS).join(digest.hex())
    }

    fn snapshot(&self, chain: &Digest) -> PathBuf {
        self.dir.join(SNAPSHOTS).join(chain.hex())
    }

    /// The directories of these layers, lowest first.
    fn directories(&self, layers: &[Digest]) -> Vec<PathBuf> {
        chains(layers).iter().map(|chain| self.snapshot(chain).join(TREE)).collect()
    }

    /// Whether the layer on top of this chain is unpacked.
    pub(super) fn has(&self, chain: &Digest) -> bool {
        self.snapshot(chain).join(SIZE_FILE).is_file()
    }

    /// Whether it also has a recipe.
    pub(super) fn can_send(&self, chain: &Digest) -> bool {
        recipe::exists(&self.snapshot(chain))
    }

    /// Whether all layers of the image have one.
    pub(super) fn can_send_all(&self, entry: &Entry) -> bool {
        chains(&entry.layers).iter().all(|chain| self.can_send(chain))
    }

    pub(super) fn open_layer(&self, chain: &Digest) -> io::Result<Tar> {
        Tar::open(&self.snapshot(chain))
    }

    /// The archive that an image was imported from, if a layer of the image has no recipe.
    pub(super) fn archive_of_unsendable(&self, reference: &str) -> Option<PathBuf> {
        let index = self.index();
        let entry = index.images.get(reference).filter(|entry| entry.repo_digest.is_none())?;
        let is_complete = index.copied.contains_key(reference) || self.can_send_all(entry);
        index.archive_of(reference).filter(|_| !is_complete).map(|(_, path)| path.clone())
    }

    pub(super) fn has_blob(&self, digest: &Digest) -> bool {
        self.blob(digest).is_file()
    }

    pub(super) fn open_blob(&self, digest: &Digest) -> io::Result<fs::File> {
        fs::File::open(self.blob(digest))
    }

    /// Adds a blob, which must be pinned, unless it is there.
    pub(super) fn put_blob(&self, digest: &Digest, bytes: &[u8]) -> io::Result<()> {
        if self.has_blob(digest) {
            return Ok(());
        }
        let work = self.temporary();
        fs::write(work.path(), bytes)?;
        fs::rename(work.path(), self.blob(digest))
    }

    pub(super) fn temporary(&self) -> Temporary {
        Temporary(self.dir.join("tmp").join(self.serial.fetch_add(1, Ordering::Relaxed).to_string()))
    }

    /// Keeps a configuration and its layers until the result is dropped.
    pub(super) fn pin(self: &Arc<Self>, configuration: &Configuration) -> Pins {
        self.pin_names(parts(&configuration.id, &configuration.layers))
    }

    /// Keeps one blob or snapshot until the result is dropped.
    pub(super) fn pin_part(self: &Arc<Self>, digest: &Digest) -> Pins {
        self.pin_names(vec![digest.hex().to_owned()])
    }

    fn pin_names(self: &Arc<Self>, names: Vec<String>) -> Pins {
        let mut pinned = self.pinned.lock();
        for name in &names {
            *pinned.entry(name.clone()).or_default() += 1;
        }
        Pins { store: Arc::clone(self), names }
    }

    /// The image that was pulled as `repository@digest`, if all of it is still here.
    pub(super) fn pin_pulled(self: &Arc<Self>, repo_digest: &str) -> Result<Option<(Configuration, Pins)>, Error> {
        let index = self.index();
        let Some(entry) = index.find(repo_digest) else { return Ok(None) };
        let configuration = self.configuration(repo_digest, &entry.id)?;
        let pins = self.pin(&configuration);
        Ok(self.is_whole(entry).then_some((configuration, pins)))
    }

    /// Unpacks the last of `layers`, unless it is there with its recipe. The others must be unpacked and pinned.
    pub(super) fn unpack(&self, packed: impl io::Read + Send, layers: &[Digest]) -> io::Result<()> {
        let (Some((diff, lower)), Some(chain)) = (layers.split_last(), chains(layers).pop()) else { return Ok(()) };
        if self.can_send(&chain) {
            return Ok(());
        }
        self.make(&chain, |snapshot| unpack::layer(packed, snapshot, &self.directories(lower), diff))
    }

    /// Makes the layer on top of this chain, unless it is there. `write` fills a directory and returns its size.
    pub(super) fn fill(&self, chain: &Digest, write: impl FnOnce(&Path) -> io::Result<u64>) -> io::Result<()> {
        if self.has(chain) {
            return Ok(());
        }
        self.make(chain, |snapshot| write(&snapshot.join(TREE)))
    }

    fn make(&self, chain: &Digest, write: impl FnOnce(&Path) -> io::Result<u64>) -> io::Result<()> {
        let work = self.temporary();
        fs::create_dir_all(work.path().join(TREE))?;
        let size = write(work.path())?;
        fs::write(work.path().join(SIZE_FILE), size.to_string())?;
        match fs::rename(work.path(), self.snapshot(chain)) {
            // Another image with the same layer was faster, or an earlier release has unpacked it.
            Err(_) if self.has(chain) => {
                let _writing = self.writing.lock();
                recipe::hand_over(work.path(), &self.snapshot(chain))
            }
            result => result,
        }
    }

    /// Makes an image known by a reference, once all its layers are unpacked.
    pub(super) fn commit(&self, reference: &str, configuration: &Configuration) -> Result<(), Error> {
        self.commit_and(reference, configuration, None, |_| {})
    }

    /// As [`Self::commit`], with a further change of the index. A pulled image comes with its `repository@digest`, and with who
    /// may use it.
    pub(super) fn commit_and(
        &self,
        reference: &str,
        configuration: &Configuration,
        pulled: Option<(String, Grant)>,
        change: impl FnOnce(&mut Index),
    ) -> Result<(), Error> {
        let failed = |error| Error::store(format!("adding {reference}"))(error);
        self.put_blob(&configuration.id, &configuration.bytes).map_err(failed)?;
        let repo_digest = pulled.as_ref().map(|(repo_digest, _)| repo_digest.clone());
        let entry = Entry { id: configuration.id.clone(), layers: configuration.layers.clone(), repo_digest };
        if !self.is_whole(&entry) {
            return Err(Error::broken(reference, "a layer disappeared while the image was added"));
        }
        if self.index().entries().all(|known| known.id != entry.id) {
            // One sync for all of the image's files is far cheaper than one per file.
            let dir = fs::File::open(&self.dir).map_err(failed)?;
            rustix::fs::syncfs(&dir).map_err(|error| failed(error.into()))?;
        }
        self.change(|index| {
            index.insert(reference, entry);
            if let Some((repo_digest, grant)) = pulled {
                index.grant(repo_digest, grant);
            }
            change(index);
        })
    }

    /// Changes the index, first on disk and then in memory.
    pub(super) fn change(&self, change: impl FnOnce(&mut Index)) -> Result<(), Error> {
        let _writing = self.writing.lock();
        let current = self.index();
        let mut next = Index::clone(&current);
        change(&mut next);
        if next != *current {
            self.write(&next)?;
            *self.index.lock() = Arc::new(next);
        }
        Ok(())
    }

    fn write(&self, index: &Index) -> Result<(), Error> {
        let work = self.temporary();
        // The index holds hashes of passwords, and this leaves it readable by its owner alone.
        let write = || files::write_durably(&self.dir.join(index::FILE), work.path(), &serde_json::to_vec(index)?);
        write().map_err(Error::store(index::FILE))
    }

    /// The configuration with this digest; `image` names it in errors.
    pub(super) fn configuration(&self, image: &str, id: &Digest) -> Result<Configuration, Error> {
        Configuration::parse(image, fs::read(self.blob(id)).map_err(Error::store(image))?)
    }

    /// The image with this reference.
    pub(super) fn get(&self, reference: &str) -> Result<Option<Image>, Error> {
        let index = self.index();
        let Some(entry) = index.find(reference) else { return Ok(None) };
        Ok(Some(Image {
            reference: reference.to_owned(),
            id: entry.id.to_string(),
            repo_digest: entry.repo_digest.clone(),
            size: unpacked_size(&self.dir, entry),
            config: self.configuration(reference, &entry.id)?.config,
            layers: self.directories(&entry.layers),
        }))
    }

    /// Forgets the images that `keep` rejects, and removes what no image needs. Returns the bytes freed.
    pub(super) fn collect(&self, keep: impl Fn(Option<&str>, &Entry) -> bool) -> Result<u64, Error> {
        // The index is written last, since a full disk has no room for it before. After a crash in between, the
        // images whose parts are missing are forgotten.
        let changed = {
            let _writing = self.writing.lock();
            let mut index = self.index.lock();
            let before = index.entries().count();
            Arc::make_mut(&mut index).retain(keep);
            index.entries().count() != before
        };
        let freed = self.sweep()?;
        if changed {
            let _writing = self.writing.lock();
            self.write(&self.index())?;
        }
        Ok(freed)
    }

    /// Removes the downloads of images that nobody has pulled for `idle`, and leaves their snapshots to the next sweep.
    /// Returns the bytes freed.
    pub(super) fn discard_unfinished(&self, idle: Duration) -> Result<u64, Error> {
        let mut discarded = Vec::new();
        let set_aside = |dir: &Path| {
            let work = self.temporary();
            fs::rename(dir, work.path()).map(|()| discarded.push(work))
        };
        self.unfinished.expire(idle, set_aside).map_err(Error::store("removing unfinished images"))?;
        let files = discarded.iter().flat_map(|work| fs::read_dir(work.path()).into_iter().flatten().flatten());
        Ok(files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum())
    }

    fn sweep(&self) -> Result<u64, Error> {
        let failed = |error| Error::store("removing what is not used")(error);
        let mut unused = Vec::new();
        {
            // An image is pinned until it is in the index, so with this lock held it is seen in one of the two.
            let pinned = self.pinned.lock();
            let index = self.index();
            let mut used: BTreeSet<_> = index.entries().flat_map(|entry| parts(&entry.id, &entry.layers)).collect();
            used.extend(index.manifests.values().flatten().map(|digest| digest.hex().to_owned()));
            used.extend(self.unfinished.snapshots());
            for directory in [BLOBS, SNAPSHOTS] {
                for found in fs::read_dir(self.dir.join(directory)).map_err(failed)? {
                    let found = found.map_err(failed)?;
                    let name = found.file_name().to_string_lossy().into_owned();
                    if !used.contains(&name) && !pinned.contains_key(&name) {
                        // Out of the way first: half a snapshot must never be found under its name.
                        let work = self.temporary();
                        fs::rename(found.path(), work.path()).map_err(failed)?;
                        unused.push(work);
                    }
                }
            }
        }
        Ok(unused.iter().map(|work| size_of(work.path()) + recipe::size(work.path())).sum())
    }
}

/// The names of an image's blob and snapshots.
fn parts(id: &Digest, layers: &[Digest]) -> Vec<String> {
    chains(layers).iter().chain([id]).map(|digest| digest.hex().to_owned()).collect()
}

/// Bytes of an image's files in the store in `dir`.
pub(super) fn unpacked_size(dir: &Path, entry: &Entry) -> u64 {
    chains(&entry.layers).iter().map(|chain| size_of(&dir.join(SNAPSHOTS).join(chain.hex()))).sum()
}

fn size_of(snapshot: &Path) -> u64 {
    files::read_number(snapshot.join(SIZE_FILE)).unwrap_or_default()
}

/// The chain at each layer, lowest first.
pub(super) fn chains(layers: &[Digest]) -> Vec<Digest> {
    let mut chains: Vec<Digest> = Vec::with_capacity(layers.len());
    for layer in layers {
        chains.push(Digest::chain(chains.last(), layer));
    }
    chains
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An image of one layer without files, and that layer.
    fn image(padding: usize) -> (Configuration, Vec<u8>) {
        let layer = vec![0; 1024 + padding];
        let diff = Digest::of(&layer);
        let bytes = format!(r#"{{"os":"linux","rootfs":{{"type":"layers","diff_ids":["{diff}"]}}}}"#).into_bytes();
        (Configuration::parse("a", bytes).unwrap(), layer)
    }

    #[test]
    fn leftovers_go_and_committed_images_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (configuration, layer) = image(0);
        let diff = &configuration.layers[0];
        let store = Store::open(dir.path()).unwrap();
        assert!(store.commit("a:1", &configuration).is_err(), "its layer is missing");
        let pins = store.pin(&configuration);
        store.unpack(layer.as_slice(), &configuration.layers).unwrap();
        assert_eq!(store.collect(|_, _| false).unwrap(), 0);
        assert!(store.has(diff), "pinned");
        store.commit("a:1", &configuration).unwrap();
        drop(pins);
        fs::create_dir_all(dir.path().join("snapshots/half")).unwrap();
        fs::write(dir.path().join("tmp/x"), "x").unwrap();
        drop(store);

        let store = Store::open(dir.path()).unwrap();
        assert_eq!(store.get("a:1").unwrap().unwrap().layers.len(), 1);
        assert!(!dir.path().join("snapshots/half").exists() && !dir.path().join("tmp/x").exists());
        store.collect(|_, _| false).unwrap();
        assert!(store.get("a:1").unwrap().is_none() && !store.has(diff));
        assert_eq!(fs::read_dir(dir.path().join("blobs/sha256")).unwrap().count(), 0);
    }

    #[test]
    fn an_image_is_dropped_for_a_missing_part_and_not_for_an_unreadable_one() {
        let dir = tempfile::tempdir().unwrap();
        let (configuration, layer) = image(0);
        let store = Store::open(dir.path()).unwrap();
        store.unpack(layer.as_slice(), &configuration.layers).unwrap();
        store.commit("a:1", &configuration).unwrap();
        let has_layer = || Store::open(dir.path()).unwrap().has(&configuration.layers[0]);

        let blob = store.blob(&configuration.id);
        fs::remove_file(&blob).unwrap();
        std::os::unix::fs::symlink(&blob, &blob).unwrap();
        assert!(has_layer());
        fs::remove_file(&blob).unwrap();
        assert!(!has_layer());
    }

    #[test]
    fn an_image_that_lost_its_tag_survives_a_restart_until_it_is_collected() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let versions = [image(0), image(512)];
        for (configuration, layer) in &versions {
            store.unpack(layer.as_slice(), &configuration.layers).unwrap();
            store.commit("a:1", configuration).unwrap();
        }
        let store = Store::open(dir.path()).unwrap();
        let present = || versions.each_ref().map(|(configuration, _)| store.has(&configuration.layers[0]));
        assert_eq!(present(), [true, true]);
        store.collect(|reference, _| reference.is_some()).unwrap();
        assert_eq!(present(), [false, true]);
    }

    #[test]
    fn a_store_of_version_1_opens_whole() {
        let dir = tempfile::tempdir().unwrap();
        let (configuration, layer) = image(0);
        let (id, diff) = (&configuration.id, &configuration.layers[0]);
        let index = format!(
            r#"{{"version":1,"images":{{"r.test/a:1":{{"id":"{id}","layers":["{diff}"],"repo_digest":"r.test/a@{id}"}}}},
            "archives":{{"/a.tar":{{"length":10240,"modified_nanos":1790000000000000000,"references":["b:1"]}}}}}}"#
        );
        let snapshot = dir.path().join("snapshots").join(diff.hex());
        fs::create_dir_all(snapshot.join("fs")).unwrap();
        fs::write(snapshot.join("size"), "7").unwrap();
        fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
        fs::write(dir.path().join("blobs/sha256").join(id.hex()), &configuration.bytes).unwrap();
        fs::write(dir.path().join("index.json"), index).unwrap();
        let store = Store::open(dir.path()).unwrap();
        let image = store.get("r.test/a:1").unwrap().unwrap();
        assert_eq!((image.size, image.layers), (7, vec![snapshot.join("fs")]));
        assert!(store.index().admits(&image.repo_digest.unwrap(), &[]), "it counts as preloaded");
        assert_eq!(store.index().archives[Path::new("/a.tar")].references, ["b:1"]);
        assert!(!store.can_send(diff) && store.index().answer("r.test/a:1").offer.is_none());
        store.unpack(layer.as_slice(), &configuration.layers).unwrap();
        assert_eq!(io::copy(&mut store.open_layer(diff).unwrap(), &mut io::sink()).unwrap(), 1024);
        assert_eq!(store.get("r.test/a:1").unwrap().unwrap().size, 7, "only the recipe is new");
    }

    #[test]
    fn an_index_of_the_future_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(index::FILE), r#"{"version":3,"images":{},"archives":{}}"#).unwrap();
        assert!(Store::open(dir.path()).unwrap_err().to_string().contains("version 3"));
    }
}
