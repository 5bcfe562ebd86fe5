//! The real file system with the real sled, and a record of what was flushed.
//!
//! At the power cut it writes what a disk might hold into another directory. Each directory there has the names that were flushed,
//! or the present ones. Each file has its flushed or its present length, and each sector its flushed or its present bytes. sled's
//! files count as flushed only after [`Engine::sync`].

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File},
    io,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use store::env::{Changes, Disk, DiskFile, Engine, EngineError, RealDisk};

/// An operation during which the power may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    LogFlush,
    /// Of a snapshot file, for example.
    OtherFlush,
    FolderFlush,
    SledWrite,
    SledSync,
}

/// When the power fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    pub(super) during: Step,
    /// So many such steps complete first.
    pub(super) after: u32,
    /// Flushes of this kind do nothing.
    pub(super) missing: Option<Step>,
}

/// An open file or directory. It stays readable after its removal, and no other gets its number.
#[derive(Clone, Debug)]
struct Inode(Arc<File>);

impl Inode {
    fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(Arc::new(File::open(path)?)))
    }

    fn number(&self) -> u64 {
        self.0.metadata().unwrap().ino()
    }

    fn content(&self) -> Content {
        let path = format!("/proc/self/fd/{}", self.0.as_raw_fd());
        if self.0.metadata().unwrap().is_file() {
            return Content::Bytes(fs::read(path).unwrap());
        }
        // sled's threads remove files at any time.
        let entries = fs::read_dir(path).into_iter().flatten().map_while(Result::ok);
        Content::Names(entries.filter_map(|entry| Some((entry.file_name(), Self::open(&entry.path()).ok()?))).collect())
    }
}

#[derive(Clone, Debug)]
enum Content {
    Bytes(Vec<u8>),
    Names(BTreeMap<OsString, Inode>),
}

#[derive(Debug)]
struct State {
    root: Inode,
    image: PathBuf,
    flushed: BTreeMap<u64, (Inode, Content)>,
    /// `None` once it has happened.
    cut: Option<Cut>,
    random: StdRng,
}

impl State {
    fn flush(&mut self, inode: &Inode, with_children: bool) {
        let content = inode.content();
        if with_children && let Content::Names(names) = &content {
            names.values().for_each(|child| self.flush(child, true));
        }
        self.flushed.insert(inode.number(), (inode.clone(), content));
    }

    fn write_image(&mut self, inode: &Inode, to: &Path) {
        let flushed = self.flushed.get(&inode.number()).map(|(_, content)| content.clone());
        match inode.content() {
            Content::Bytes(present) => {
                let flushed = if let Some(Content::Bytes(bytes)) = flushed { bytes } else { Vec::new() };
                fs::write(to, self.tear(flushed, &present)).unwrap();
            }
            Content::Names(present) => {
                let flushed = if let Some(Content::Names(names)) = flushed { names } else { BTreeMap::new() };
                fs::create_dir_all(to).unwrap();
                for (name, child) in if self.random.random() { present } else { flushed } {
                    self.write_image(&child, &to.join(name));
                }
            }
        }
    }

    fn tear(&mut self, mut bytes: Vec<u8>, present: &[u8]) -> Vec<u8> {
        if self.random.random_bool(0.7) {
            bytes.resize(present.len(), 0);
        }
        let unit = *[512, 4096, 65_536].choose(&mut self.random).unwrap();
        let share = *[0.0, 0.5, 0.9, 0.99].choose(&mut self.random).unwrap();
        let common = bytes.len().min(present.len());
        for (old, new) in bytes[..common].chunks_mut(unit).zip(present[..common].chunks(unit)) {
            if self.random.random_bool(share) {
                old.copy_from_slice(new);
            }
        }
        bytes
    }
}

/// See the module's documentation. Its lock also keeps the member from changing files while the image is written.
#[derive(Clone, Debug)]
pub(super) struct FailingDisk(Arc<Mutex<State>>);

impl FailingDisk {
    /// Everything that is in `dir` now counts as flushed.
    pub(super) fn new(dir: &Path, image: &Path, cut: Cut, random: StdRng) -> Self {
        let root = Inode::open(dir).unwrap();
        let mut state =
            State { root: root.clone(), image: image.into(), flushed: BTreeMap::new(), cut: Some(cut), random };
        state.flush(&root, true);
        Self(Arc::new(Mutex::new(state)))
    }

    /// Once this is false, the image is complete. The member goes on, but nothing that it does counts.
    pub(super) fn has_power(&self) -> bool {
        self.0.lock().cut.is_some()
    }

    fn step(&self, step: Step, inode: &Inode) {
        let mut state = self.0.lock();
        let Some(mut cut) = state.cut.take() else { return };
        if cut.during == step && cut.after == 0 {
            let (root, image) = (state.root.clone(), state.image.clone());
            return state.write_image(&root, &image);
        }
        cut.after -= u32::from(cut.during == step);
        state.cut = Some(cut);
        if step != Step::SledWrite && cut.missing != Some(step) {
            state.flush(inode, step == Step::SledSync);
        }
    }

    fn change<T>(&self, change: impl FnOnce() -> T) -> T {
        let _no_cut = self.0.lock();
        change()
    }

    fn file(&self, real: Arc<dyn DiskFile>, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let flush = if path.parent().unwrap().ends_with("wal") { Step::LogFlush } else { Step::OtherFlush };
        Ok(Arc::new(Watched { real, disk: self.clone(), inode: Inode::open(path)?, flush }))
    }
}

impl Disk for FailingDisk {
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.change(|| RealDisk.create_folder(path))
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.list(folder)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.change(|| self.file(RealDisk.open(path)?, path))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.change(|| self.file(RealDisk.create(path)?, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(|| RealDisk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change(|| RealDisk.remove(path))
    }

    fn remove_folder(&self, path: &Path) -> io::Result<()> {
        self.change(|| RealDisk.remove_folder(path))
    }

    fn flush_folder(&self, path: &Path) -> io::Result<()> {
        self.step(Step::FolderFlush, &Inode::open(path)?);
        Ok(())
    }

    fn rows(&self, folder: &Path) -> Result<Box<dyn Engine>, EngineError> {
        let real = RealDisk.rows(folder)?;
        Ok(Box::new(Watched { real, disk: self.clone(), inode: Inode::open(folder)?, flush: Step::SledSync }))
    }

    fn give_up(&self, error: &io::Error) {
        panic!("the log failed: {error}");
    }
}

/// A file or sled, which tells the disk of its steps.
#[derive(Debug)]
struct Watched<T> {
    real: T,
    disk: FailingDisk,
    inode: Inode,
    flush: Step,
}

impl DiskFile for Watched<Arc<dyn DiskFile>> {
    fn length(&self) -> io::Result<u64> {
        self.real.length()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.real.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.disk.change(|| self.real.write_at(bytes, offset))
    }

    fn flush(&self) -> io::Result<()> {
        self.disk.step(self.flush, &self.inode);
        Ok(())
    }
}

impl Engine for Watched<Box<dyn Engine>> {
    fn write(&mut self, changes: Changes) -> Result<(), EngineError> {
        self.real.write(changes).map(|()| self.disk.step(Step::SledWrite, &self.inode))
    }

    fn write_loosely(&mut self, changes: Changes) -> Result<(), EngineError> {
        self.real.write_loosely(changes).map(|()| self.disk.step(Step::SledWrite, &self.inode))
    }

    fn sync(&mut self) -> Result<(), EngineError> {
        self.real.sync().map(|()| self.disk.step(self.flush, &self.inode))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.real.get(key)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), EngineError> {
        self.real.scan(visit)
    }

    fn size_on_disk(&self) -> u64 {
        self.real.size_on_disk()
    }

    fn clear(&mut self) -> Result<(), EngineError> {
        self.real.clear()
    }
}
