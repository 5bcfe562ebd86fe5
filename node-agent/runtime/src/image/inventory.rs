//! Lists and adds a node's images from another process, whether or not the agent is running. All functions block.
//!
//! Only the agent writes to its store. An image is added by putting its archive where the agent looks before it starts
//! a container.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use super::{
    Error,
    archive::Archive,
    digest::Digest,
    importer,
    index::Index,
    store::{Temporary, unpacked_size},
    unpack,
};

/// Characters of an image's name in the name of its archive.
const NAME_MAX: usize = 100;

/// The images of one node.
#[derive(Debug)]
pub struct Inventory {
    store: PathBuf,
    archives: PathBuf,
    index: Index,
}

/// An image that a node can run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its normalized reference.
    pub reference: String,
    /// The digest of its configuration; `None` if it was collected and only its archive has it.
    pub id: Option<String>,
    /// Bytes of its files; `None` until the node has unpacked it.
    pub size: Option<u64>,
    /// `built-in`, `archive`, `registry`, or `node` for a copy of another node's import.
    pub source: &'static str,
}

impl Inventory {
    /// Reads the store in `store`. `archives` is the directory of archives, unless the agent has recorded another.
    pub fn read(store: &Path, archives: &Path) -> Result<Self, Error> {
        let index = Index::read(store)?;
        let archives = index.archive_directory.clone().unwrap_or_else(|| archives.to_owned());
        Ok(Self { store: store.to_owned(), archives, index })
    }

    /// The images by reference, including those of archives that the agent has not read yet, and why any archive
    /// cannot be read.
    pub fn list(&self) -> (Vec<Listed>, Vec<Error>) {
        let (mut images, mut errors) = (BTreeMap::new(), Vec::new());
        for (reference, entry) in &self.index.images {
            let source = match &entry.repo_digest {
                Some(_) => "registry",
                None if super::is_built_in(reference) => "built-in",
                None if self.index.copied.contains_key(reference) => "node",
                None => "archive",
            };
            let (id, size) = (Some(entry.id.to_string()), Some(unpacked_size(&self.store, entry)));
            images.insert(reference.clone(), Listed { reference: reference.clone(), id, size, source });
        }
        for (stamp, path) in importer::archives(&self.archives) {
            if let Some(known) = self.index.archives.get(&path).filter(|known| known.is(stamp)) {
                for reference in &known.references {
                    images.entry(reference.clone()).or_insert_with(|| unread(reference, None));
                }
                continue;
            }
            match Archive::open(&path, &path.display().to_string(), self.temporary("plain").path()) {
                Ok(archive) => images.extend(listed(&archive).into_iter().map(|one| (one.reference.clone(), one))),
                Err(error) => errors.push(error),
            }
        }
        (images.into_values().collect(), errors)
    }

    /// Verifies an archive and puts it among the node's, in place of an earlier one with the same references. The next
    /// container that names one of its images gets it. `name` stands for the archive in errors.
    pub fn add(&self, archive: impl Read, name: &str) -> Result<Vec<Listed>, Error> {
        let failed = |error| Error::store(format!("copying {name} to {}", self.archives.display()))(error);
        fs::create_dir_all(&self.archives).map_err(failed)?;
        let work = self.temporary("import");
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(work.path()).map_err(failed)?;
        io::copy(&mut unpack::decompressed(archive).map_err(failed)?, &mut file).map_err(failed)?;
        let archive = Archive::open(work.path(), name, self.temporary("plain").path())?;
        archive.verify()?;
        let target = self.archives.join(file_name(archive.references()));
        file.sync_all().and_then(|()| fs::rename(work.path(), target)).map_err(failed)?;
        Ok(listed(&archive))
    }

    /// A path that the agent does not take for an archive.
    fn temporary(&self, purpose: &str) -> Temporary {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        Temporary(self.archives.join(format!(".{purpose}-{}-{now}", std::process::id())))
    }
}

fn unread(reference: &str, id: Option<&Digest>) -> Listed {
    Listed { reference: reference.to_owned(), id: id.map(Digest::to_string), size: None, source: "archive" }
}

fn listed(archive: &Archive) -> Vec<Listed> {
    let images = archive.images.iter();
    images.flat_map(|image| image.references.iter().map(|name| unread(name, Some(&image.configuration.id)))).collect()
}

/// The same for the same references, and readable.
fn file_name(mut references: Vec<String>) -> String {
    references.sort();
    let first = references.first().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    let readable: String = first.replace([':', '@'], "_").chars().take(NAME_MAX).collect();
    format!("{readable}-{:.12}.tar", Digest::of(references.join(" ").as_bytes()).hex())
}
