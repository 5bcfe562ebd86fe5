//! Unpacks layers into directories for overlayfs, like containerd's overlay snapshotter.
//!
//! Symbolic links are resolved inside the layer, and the kernel confirms that the directory of each entry lies there
//! before anything is written to it. A whiteout becomes a character device 0:0 and an opaque directory gets the
//! attribute that overlayfs reads. A device node that could reach the node's hardware becomes one that nobody can open.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    io::{self, Read},
    os::{
        fd::OwnedFd,
        unix::{
            ffi::OsStrExt,
            fs::{PermissionsExt, symlink},
        },
    },
    path::{Component, Path, PathBuf},
};

use rustix::{
    fs::{Advice, CWD, FileType, Mode, OFlags, ResolveFlags, Timespec, XattrFlags, mknodat, openat2},
    io::Errno,
};

use super::{
    attributes::set_time,
    client::excerpt,
    digest::{Digest, DigestReader},
    read_ahead::{self, Ahead, Feed},
    recipe::{Recorder, TREE},
    room::{ENTRY, Room},
    stack::{Files, Node, OPAQUE_XATTR},
    tar_reader::{Entry, Kind, Reader, invalid},
};

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// The disk gets a file of this size while the next ones are unpacked.
const WRITTEN_AT_ONCE: u64 = 1 << 20;
/// The paths of a layer are kept in memory until its end. Each counts with [`NAME_OVERHEAD`] further bytes.
const NAMES_MAX: usize = 256 << 20;
const NAME_OVERHEAD: usize = 64;
/// The character devices that images have for a chroot: a whiteout, null, zero, full, random, urandom, tty and ptmx.
const HARMLESS_DEVICES: [(u32, u32); 8] = [(0, 0), (1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 2)];

/// Unpacks a layer, plain or compressed, into a snapshot whose tree is empty, and writes its recipe; returns the size of
/// its files. `lower` are the trees below it, lowest first. The uncompressed stream must have the digest `expected`.
pub(crate) fn layer(
    packed: impl Read + Send,
    snapshot: &Path,
    lower: &[PathBuf],
    expected: &Digest,
) -> io::Result<u64> {
    let room = Room::at(snapshot);
    let decompress = |feed: &Feed| {
        let mut stream = DigestReader::new(room.metered(decompressed(packed)?));
        feed.all_of(&mut stream)?;
        stream.verify(expected)
    };
    let write = |stream: Ahead| {
        let mut reader = Reader::new(Recorder::new(stream, snapshot)?);
        let mut layer = Layer::open(&snapshot.join(TREE), lower, &room)?;
        while let Some(entry) = reader.next_entry()? {
            layer.add(&entry, &mut reader).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", excerpt(&entry.path.to_string_lossy())))
            })?;
        }
        layer.finish()?;
        reader.into_source().finish()?;
        Ok(layer.size)
    };
    read_ahead::run(decompress, write)
}

/// Whether a stream that begins with these bytes is one that [`decompressed`] changes.
pub(super) fn is_compressed(magic: &[u8]) -> bool {
    // The last is a skippable frame of zstd.
    matches!(magic, [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18])
}

/// The stream without its compression, which its first bytes tell.
pub(crate) fn decompressed<'a>(mut packed: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut magic = Vec::with_capacity(4);
    packed.by_ref().take(4).read_to_end(&mut magic)?;
    let whole = io::Cursor::new(magic.clone()).chain(packed);
    Ok(match magic.as_slice() {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(whole)),
        magic if is_compressed(magic) => Box::new(zstd::stream::read::Decoder::new(whole)?),
        _ => Box::new(whole),
    })
}

struct Layer<'a> {
    root: Node,
    root_fd: OwnedFd,
    lower: Option<Node>,
    /// Set last, since every new entry changes them.
    directory_times: BTreeMap<PathBuf, Timespec>,
    size: u64,
    room: &'a Room,
    /// What is left of [`NAMES_MAX`].
    names_left: usize,
}

impl<'a> Layer<'a> {
    fn open(root: &Path, lower: &[PathBuf], room: &'a Room) -> io::Result<Self> {
        Ok(Self {
            root: Node::root(&[root.to_owned()])?,
            root_fd: rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?,
            lower: if lower.is_empty() { None } else { Some(Node::root(lower)?) },
            directory_times: BTreeMap::new(),
            size: 0,
            room,
            names_left: NAMES_MAX,
        })
    }

    fn add(&mut self, entry: &Entry, reader: &mut Reader<Recorder<impl Read>>) -> io::Result<()> {
        let path = inside(&entry.path)?;
        // An entry for the root itself says nothing: a container's root has the attributes of its writable layer.
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        let parent = self.directory(parent)?;
        let on_disk = self.root.path.join(&parent);
        match name.as_bytes() {
            OPAQUE => Ok(rustix::fs::lsetxattr(on_disk, OPAQUE_XATTR, b"y", XattrFlags::empty())?),
            name if name.starts_with(WHITEOUT) => whiteout(&on_disk, OsStr::from_bytes(&name[WHITEOUT.len()..])),
            _ => self.make(entry, reader, parent.join(name)),
        }
    }

    /// Counts a new file, directory or link.
    fn count(&mut self, path: &Path) -> io::Result<()> {
        let too_many = || invalid(format!("the layer's paths exceed {} MiB: split the layer", NAMES_MAX >> 20));
        self.names_left = self.names_left.checked_sub(path.as_os_str().len() + NAME_OVERHEAD).ok_or_else(too_many)?;
        self.room.take(ENTRY)
    }

    /// Fails unless `path` is a directory of the layer that is reached without a symbolic link.
    fn check(&self, path: &Path) -> Result<(), Errno> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        openat2(&self.root_fd, Path::new(".").join(path), flags, Mode::empty(), resolve).map(drop)
    }

    /// The real path of a directory. Those that the archive did not list are made as the lower layers have them.
    fn directory(&mut self, path: &Path) -> io::Result<PathBuf> {
        if self.check(path).is_ok() {
            return Ok(path.to_owned());
        }
        let mut real = PathBuf::new();
        for name in &self.root.resolve(path)?.0 {
            real.push(name);
            match self.check(&real) {
                Err(Errno::NOENT) => self.make_implied(&real)?,
                result => result?,
            }
        }
        Ok(real)
    }

    fn make_implied(&mut self, path: &Path) -> io::Result<()> {
        self.count(path)?;
        let on_disk = self.root.path.join(path);
        fs::create_dir(&on_disk)?;
        let below = self.lower.as_ref().and_then(|lower| lower.resolve(path).ok()?.1);
        let Some(below) = below.filter(|node| node.metadata.is_dir()) else {
            return fs::set_permissions(on_disk, fs::Permissions::from_mode(0o755));
        };
        let attributes = below.attributes()?;
        self.directory_times.insert(path.to_owned(), attributes.mtime);
        attributes.apply(&on_disk)
    }

    /// An entry replaces what the layer has at its path, except that a directory stays one.
    fn make(&mut self, entry: &Entry, reader: &mut Reader<Recorder<impl Read>>, path: PathBuf) -> io::Result<()> {
        self.count(&path)?;
        let on_disk = self.root.path.join(&path);
        let stays = entry.kind == Kind::Directory && self.check(&path).is_ok();
        if !stays {
            reader.source().remove(&path)?;
        }
        match &entry.kind {
            Kind::Directory => {
                if !stays {
                    fs::create_dir(&on_disk)?;
                }
                self.directory_times.insert(path, entry.attributes.mtime);
            }
            Kind::File => {
                // A file with holes differs from its part of the stream, so the recipe keeps that part.
                if !reader.is_sparse() {
                    reader.source().begin_file();
                }
                self.room.take(reader.sparse_parts() * ENTRY)?;
                let mut file = fs::File::create_new(&on_disk)?;
                let size = reader.copy_to(&mut file)?;
                if size >= WRITTEN_AT_ONCE {
                    // This starts the writeback, and drops no dirty page. So less is left for the image's final sync.
                    rustix::fs::fadvise(&file, 0, None, Advice::DontNeed).ok();
                }
                self.size += size;
                reader.source().end_file(&path);
            }
            Kind::Symlink(target) => symlink(target, &on_disk)?,
            Kind::HardLink(target) => {
                let original = self.link_target(target)?;
                // A link to itself names a lower layer's file, which is in place now.
                if original != on_disk {
                    fs::hard_link(original, &on_disk)?;
                }
            }
            Kind::Node(kind, device) => make_node(&on_disk, *kind, *device)?,
        }
        entry.attributes.apply(&on_disk)
    }

    /// The file that a hard link names. One of a lower layer is copied into this layer first, as overlayfs would.
    fn link_target(&mut self, target: &Path) -> io::Result<PathBuf> {
        let missing = || invalid(format!("hard link to {}, which is not a file", excerpt(&target.to_string_lossy())));
        let target = inside(target)?;
        let (parent, name) = target.parent().zip(target.file_name()).ok_or_else(missing)?;
        let layers: Vec<_> = self.lower.iter().flat_map(Node::layers).chain([&self.root.path]).cloned().collect();
        let (parent, directory) = Node::root(&layers)?.resolve(parent)?;
        let file = directory.map_or(Ok(None), |directory| directory.child(name))?;
        let file = file.filter(|file| !file.metadata.is_dir()).ok_or_else(missing)?;
        let parent = self.directory(&parent)?;
        let own = self.root.path.join(parent).join(name);
        if file.path != own {
            file.copy(&own, Files::Copied, self.room)?;
            self.size += file.stored_bytes();
        }
        Ok(own)
    }

    fn finish(&self) -> io::Result<()> {
        // A later entry may have replaced a directory.
        let mut remaining = self.directory_times.iter().filter(|(path, _)| self.check(path).is_ok());
        remaining.try_for_each(|(path, time)| set_time(&self.root.path.join(path), *time))
    }
}

/// A path of an archive, relative and without `.` and `..`.
fn inside(path: &Path) -> io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir if clean.pop() || path.has_root() => {}
            Component::ParentDir | Component::Prefix(_) => return Err(invalid("the path leads out of the layer")),
        }
    }
    Ok(clean)
}

/// Hooks and other programs of the node read a container's files as root, outside its device cgroup. So any device but
/// the harmless ones gets a number that no driver has.
fn make_node(path: &Path, kind: FileType, device: u64) -> Result<(), Errno> {
    let number = (rustix::fs::major(device), rustix::fs::minor(device));
    if kind == FileType::Fifo || kind == FileType::CharacterDevice && HARMLESS_DEVICES.contains(&number) {
        return mknodat(CWD, path, kind, Mode::empty(), device);
    }
    mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), rustix::fs::makedev(0, 1))
}

fn whiteout(directory: &Path, name: &OsStr) -> io::Result<()> {
    if name.is_empty() || name == "." || name == ".." {
        return Err(invalid("whiteout of nothing"));
    }
    match mknodat(CWD, directory.join(name), FileType::CharacterDevice, Mode::empty(), 0) {
        // The layer has the name too, which hides the lower one just as well.
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
