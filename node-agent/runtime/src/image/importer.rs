//! Imports the archive directory into the image store. All functions block.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use linux::files::paths_in;
use parking_lot::Mutex;

use super::{
    Error, archive,
    index::{Archive, Stamp},
    store::Store,
};

#[derive(Debug)]
pub(super) struct Importer {
    directory: Option<PathBuf>,
    /// Archives that could not be imported. They are tried again when they change.
    failed: Mutex<BTreeMap<PathBuf, (Stamp, Error)>>,
}

/// One thing to do about an archive.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Import(PathBuf, Stamp),
    /// Import the wanted image again, which was collected.
    Restore(PathBuf),
    Forget(PathBuf),
}

impl Importer {
    pub(super) fn new(directory: Option<PathBuf>) -> Self {
        Self { directory, failed: Mutex::default() }
    }

    /// Whether [`Self::update`] could change what `wanted` stands for. Containers of other images need not wait for an
    /// import. It usually costs one `stat` for each archive.
    pub(super) fn is_behind(&self, store: &Store, wanted: &str) -> bool {
        self.steps(store, Some(wanted)).iter().any(|step| match step {
            Step::Import(path, _) => archive::may_contain(path, wanted),
            Step::Restore(_) | Step::Forget(_) => true,
        })
    }

    /// Imports new and changed archives, oldest first, and `wanted` if only an archive has it. One caller at a time.
    pub(super) fn update(&self, store: &Arc<Store>, wanted: Option<&str>) -> Result<(), Error> {
        for step in self.steps(store, wanted) {
            match step {
                Step::Import(path, stamp) => self.import(store, path, stamp),
                Step::Restore(path) if wanted.is_some_and(|wanted| store.index().find(wanted).is_none()) => {
                    archive::import(store, &path, wanted)?;
                }
                Step::Restore(_) => {}
                Step::Forget(path) => {
                    if let Err(error) = store.change(|index| drop(index.archives.remove(&path))) {
                        tracing::warn!(archive = %path.display(), %error, "cannot remove a deleted archive from the index");
                    }
                }
            }
        }
        Ok(())
    }

    fn import(&self, store: &Arc<Store>, path: PathBuf, stamp: Stamp) {
        let imported = archive::import(store, &path, None).and_then(|references| {
            tracing::info!(archive = %path.display(), images = ?references, "imported");
            store.change(|index| {
                let ids = references.iter().filter_map(|name| index.images.get(name)).map(|it| it.id.clone()).collect();
                index.archives.insert(path.clone(), Archive::new(stamp, references, ids));
            })
        });
        match imported {
            Ok(()) => drop(self.failed.lock().remove(&path)),
            Err(error) => {
                tracing::warn!(archive = %path.display(), %error, "not imported");
                self.failed.lock().insert(path, (stamp, error));
            }
        }
    }

    fn steps(&self, store: &Store, wanted: Option<&str>) -> Vec<Step> {
        let Some(directory) = &self.directory else { return Vec::new() };
        let (present, index, mut failed) = (archives(directory), store.index(), self.failed.lock());
        failed.retain(|path, (stamp, _)| present.iter().any(|(other, at)| at == path && other == stamp));
        let unlisted = index.archives.keys().filter(|path| present.iter().all(|(_, other)| other != *path));
        let mut steps: Vec<_> = unlisted.filter(|path| is_gone(directory, path)).cloned().map(Step::Forget).collect();
        let missing = wanted.filter(|wanted| index.find(wanted).is_none());
        let mut restore = None;
        for (stamp, path) in &present {
            match index.archives.get(path).filter(|known| known.is(*stamp)) {
                Some(known) if known.references.iter().any(|name| Some(name.as_str()) == missing) => {
                    restore = Some(Step::Restore(path.clone()));
                }
                None if !failed.contains_key(path) => steps.push(Step::Import(path.clone(), *stamp)),
                _ => {}
            }
        }
        steps.extend(restore);
        steps
    }

    /// Gives another try to the archives that failed through a fault of the node, such as a full disk.
    pub(super) fn retry(&self) {
        self.failed.lock().retain(|_, (_, error)| !matches!(error, Error::Store { .. }));
    }

    /// Why one of the archives was not imported, if any was not.
    pub(super) fn failure(&self) -> Option<Error> {
        self.failed.lock().values().max_by_key(|(stamp, _)| *stamp).map(|(_, error)| error.clone())
    }
}

/// Whether an archive has certainly left the directory. One that cannot be looked at may still be there.
fn is_gone(directory: &Path, archive: &Path) -> bool {
    let is_missing = match fs::metadata(archive) {
        Ok(found) => !found.is_file(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    is_missing || archive.parent() != Some(directory)
}

/// The archives in a directory, oldest first.
pub(super) fn archives(directory: &Path) -> Vec<(Stamp, PathBuf)> {
    let stamped = |path: PathBuf| Some((Stamp::of(&fs::metadata(&path).ok().filter(fs::Metadata::is_file)?), path));
    let mut found: Vec<_> = paths_in(directory).filter(|path| is_archive(path)).filter_map(stamped).collect();
    found.sort();
    found
}

fn is_archive(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    [".tar", ".tar.gz", ".tgz", ".tar.zst"].iter().any(|end| name.ends_with(end))
}
