//! Finds the manifest files of a directory, without reading them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

pub(super) const FILE_BYTES_MAX: u64 = 16 << 20;
const TOTAL_BYTES_MAX: u64 = 64 << 20;
const ENTRIES_MAX: usize = 10_000;
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// A device and an inode.
pub(super) type Id = (u64, u64);

/// Changes with a file's content. The modification time would not: a copy can keep it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    id: Id,
    bytes: u64,
    changed: (i64, i64),
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self { id: id(metadata), bytes: metadata.len(), changed: (metadata.ctime(), metadata.ctime_nsec()) }
    }
}

fn id(metadata: &Metadata) -> Id {
    (metadata.dev(), metadata.ino())
}

#[derive(Clone, Default)]
pub(super) struct Listing {
    /// `None` if the directory is missing.
    pub(super) id: Option<Id>,
    /// The files, and why a file or a directory cannot be read.
    pub(super) entries: BTreeMap<String, Result<Stamp, String>>,
    skipped: BTreeSet<String>,
}

/// The state of one walk through the tree.
#[derive(Default)]
struct Walk {
    is_recursive: bool,
    pending: Vec<String>,
    /// Links may form a loop.
    visited: BTreeSet<Id>,
    count: usize,
}

impl Listing {
    pub(super) fn of(root: &Path, is_recursive: bool) -> Self {
        let mut listing = Self::default();
        match fs::metadata(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return listing,
            found => listing.id = found.ok().as_ref().map(id),
        }
        let visited = listing.id.into_iter().collect();
        let mut walk = Walk { is_recursive, pending: vec![String::new()], visited, count: 0 };
        while let Some(directory) = walk.pending.pop() {
            if let Err(error) = listing.add(root, &directory, &mut walk) {
                listing.entries.insert(directory, Err(error.to_string()));
            }
        }
        let mut total = 0;
        for (name, mut entry) in std::mem::take(&mut listing.entries) {
            if listing.is_skipped(&name) {
                continue;
            }
            let bytes = entry.as_ref().map_or(0, |stamp| stamp.bytes);
            if bytes > FILE_BYTES_MAX {
                entry = Err("it is larger than 16 MiB: split it".to_owned());
            } else if total + bytes > TOTAL_BYTES_MAX {
                entry = Err("the files together are larger than 64 MiB: remove some".to_owned());
            } else {
                total += bytes;
            }
            listing.entries.insert(name, entry);
        }
        listing
    }

    pub(super) fn is_skipped(&self, file: &str) -> bool {
        Path::new(file).ancestors().filter_map(Path::to_str).any(|path| self.skipped.contains(path))
    }

    fn add(&mut self, root: &Path, directory: &str, walk: &mut Walk) -> io::Result<()> {
        let mut names = Vec::new();
        for entry in fs::read_dir(root.join(directory))? {
            walk.count += 1;
            if walk.count > ENTRIES_MAX {
                return Err(io::Error::other("the directories have more than 10,000 entries: remove some"));
            }
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        for name in names.into_iter().filter(|name| !name.starts_with('.')) {
            let path = if directory.is_empty() { name } else { format!("{directory}/{name}") };
            if let Some(skipped) = path.strip_suffix(".skip") {
                self.skipped.insert(skipped.to_owned());
                continue;
            }
            let extension = Path::new(&path).extension().unwrap_or_default();
            let is_manifest = EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known));
            let entry = match fs::metadata(root.join(&path)) {
                Ok(metadata) if metadata.is_dir() => {
                    if walk.is_recursive && walk.visited.insert(id(&metadata)) {
                        walk.pending.push(path);
                    }
                    continue;
                }
                // A broken link may have led to a directory.
                Err(error) if is_manifest || walk.is_recursive => Err(error.to_string()),
                Ok(metadata) if is_manifest && metadata.is_file() => Ok(Stamp::of(&metadata)),
                Ok(_) if is_manifest => Err("it is not a regular file".to_owned()),
                Ok(_) | Err(_) => continue,
            };
            self.entries.insert(path, entry);
        }
        Ok(())
    }
}
