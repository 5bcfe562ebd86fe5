//! Reads unpacked layers as one merged tree, as overlayfs would show them, without a mount.
//!
//! Nothing but the agent writes to layers, so paths can be resolved here one component at a time.

use std::{
    collections::{BTreeSet, HashMap},
    ffi::{OsStr, OsString},
    fs,
    io::{self, Read, Seek},
    os::unix::fs::{FileTypeExt, MetadataExt, symlink},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{CWD, FileType, Mode, SeekFrom},
    io::Errno,
};

use super::{
    attributes::Attributes,
    room::{ENTRY, Room},
};

pub(super) const OPAQUE_XATTR: &str = "trusted.overlay.opaque";
/// Symbolic links in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// A file or directory of the merged tree.
#[derive(Clone)]
pub(super) struct Node {
    /// Where it is in the highest layer that has it.
    pub(super) path: PathBuf,
    pub(super) metadata: fs::Metadata,
    /// For a directory: the directories that make up its content, highest first.
    parts: Vec<PathBuf>,
}

/// How files get into a copy of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Files {
    Copied,
    /// As hard links where possible. The copy must never be written to.
    Linked,
}

impl Node {
    /// The root of `layers`, which come lowest first.
    pub(super) fn root(layers: &[PathBuf]) -> io::Result<Self> {
        let path = layers.last().ok_or(io::ErrorKind::NotFound)?.clone();
        Ok(Self { metadata: fs::metadata(&path)?, path, parts: layers.iter().rev().cloned().collect() })
    }

    /// The directories that make up this one, lowest first.
    pub(super) fn layers(&self) -> impl Iterator<Item = &PathBuf> {
        self.parts.iter().rev()
    }

    pub(super) fn child(&self, name: &OsStr) -> io::Result<Option<Self>> {
        let mut found: Option<Self> = None;
        for path in self.parts.iter().map(|part| part.join(name)) {
            let metadata = match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            if !metadata.is_dir() {
                let is_whiteout = metadata.file_type().is_char_device() && metadata.rdev() == 0;
                return Ok(found.or((!is_whiteout).then_some(Self { path, metadata, parts: Vec::new() })));
            }
            let is_opaque = rustix::fs::lgetxattr(&path, OPAQUE_XATTR, &mut [0; 1]).is_ok();
            found.get_or_insert_with(|| Self { path: path.clone(), metadata, parts: Vec::new() }).parts.push(path);
            if is_opaque {
                break;
            }
        }
        Ok(found)
    }

    /// Follows `path` with this directory as the root. Returns the path without links, `.` and `..`, and what is
    /// there, if anything.
    pub(super) fn resolve(&self, path: &Path) -> io::Result<(PathBuf, Option<Self>)> {
        let reversed = |path: &Path| path.iter().rev().map(OsStr::to_owned).collect::<Vec<OsString>>();
        let (mut ahead, mut links) = (reversed(path), 0);
        let mut walked: Vec<(OsString, Option<Self>)> = Vec::new();
        while let Some(name) = ahead.pop() {
            match name.as_encoded_bytes() {
                b"/" => walked.clear(),
                b"." => {}
                b".." => drop(walked.pop()),
                _ => {
                    let parent = walked.last().map_or(Some(self), |(_, node)| node.as_ref());
                    match parent.map_or(Ok(None), |parent| parent.child(&name))? {
                        Some(node) if node.metadata.is_symlink() => {
                            links += 1;
                            if links > LINKS_MAX {
                                return Err(Errno::LOOP.into());
                            }
                            ahead.extend(reversed(&fs::read_link(&node.path)?));
                        }
                        node => walked.push((name, node)),
                    }
                }
            }
        }
        let real = walked.iter().map(|(name, _)| name).collect();
        Ok((real, walked.pop().map_or_else(|| Some(self.clone()), |(_, node)| node)))
    }

    pub(super) fn attributes(&self) -> io::Result<Attributes> {
        Attributes::of(&self.path, &self.metadata)
    }

    /// Makes `to` a copy of this file or tree, with its attributes and the hard links within it.
    pub(super) fn copy(&self, to: &Path, files: Files, room: &Room) -> io::Result<()> {
        let (mut ahead, mut directories) = (vec![(self.clone(), to.to_owned())], Vec::new());
        let mut copied: HashMap<u64, PathBuf> = HashMap::new();
        while let Some((node, to)) = ahead.pop() {
            if node.metadata.is_dir() {
                room.take(ENTRY)?;
                fs::create_dir(&to)?;
                for name in node.names()? {
                    ahead.extend(node.child(&name)?.map(|child| (child, to.join(name))));
                }
                directories.push((node.attributes()?, to));
            } else if let Some(first) = copied.get(&node.metadata.ino()) {
                fs::hard_link(first, to)?;
            } else if files == Files::Copied || fs::hard_link(&node.path, &to).is_err() {
                room.take(ENTRY + node.stored_bytes())?;
                node.copy_file(&to)?;
                if node.metadata.nlink() > 1 {
                    copied.insert(node.metadata.ino(), to);
                }
            }
        }
        directories.iter().rev().try_for_each(|(attributes, path)| attributes.apply(path))
    }

    /// Its length without its holes.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.metadata.len().min(self.metadata.blocks().saturating_mul(512))
    }

    /// The names in any of its parts, hidden or not.
    fn names(&self) -> io::Result<BTreeSet<OsString>> {
        let mut names = BTreeSet::new();
        for part in &self.parts {
            for entry in fs::read_dir(part)? {
                names.insert(entry?.file_name());
            }
        }
        Ok(names)
    }

    fn copy_file(&self, to: &Path) -> io::Result<()> {
        match FileType::from_raw_mode(self.metadata.mode()) {
            FileType::RegularFile => copy_content(&self.path, to, self.metadata.len())?,
            FileType::Symlink => symlink(fs::read_link(&self.path)?, to)?,
            kind => rustix::fs::mknodat(CWD, to, kind, Mode::empty(), self.metadata.rdev())?,
        }
        self.attributes()?.apply(to)
    }
}

/// Holes stay holes: a layer can declare terabytes of them in a few bytes.
fn copy_content(from: &Path, to: &Path, length: u64) -> io::Result<()> {
    let (mut from, mut to) = (fs::File::open(from)?, fs::File::create_new(to)?);
    let mut end = 0;
    while end < length {
        let start = match rustix::fs::seek(&from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(length),
            start => start?,
        };
        end = rustix::fs::seek(&from, SeekFrom::Hole(start))?;
        for file in [&mut from, &mut to] {
            file.seek(io::SeekFrom::Start(start))?;
        }
        io::copy(&mut (&from).take(end - start), &mut to)?;
    }
    Ok(())
}
