//! A file with XFS around one image, which gives it reflinks on a disk without any (docs/decisions/0112). All functions block.
//!
//! Every block of the file is reserved on the disk, except those of the *ballast*: a file in the XFS that is never written. So a
//! full disk cannot fail a write. Room for a reflink is borrowed by shrinking the ballast or growing the XFS, and is given back
//! by growing the ballast.
//!
//! The XFS has no mount point. It stays mounted, and its loop device attached, for as long as a file in it is open.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use kontiki_api::local_storage::Form;
use linux::mount_point;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use rustix::mount::{self, FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags};
use sys::{extents, loop_device::AUTOCLEAR};

use super::super::device::FORMAT_TIMEOUT;
use super::super::loop_device::LoopDevice;
use super::super::program::Program;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const MKFS: Program = Program { name: "mkfs.xfs", package: "xfsprogs" };
/// Smaller images are copied quickly, and a wrapper would add much to their size.
pub(in crate::volumes) const IMAGE_LEAST: u64 = 1 << 30;
const MIB: u64 = 1 << 20;
const BLOCK: u64 = 4096;
const BALLAST: &str = "ballast";
/// What stays free for the image's list of extents.
const SPARE: u64 = 16 * MIB;
/// The log has 64 MiB, and XFS keeps 32 MiB for itself.
const FIXED_BYTES: u64 = 104 * MIB + SPARE;
/// The layout is fixed, because [`size_for`] allows for it and every supported kernel must mount it. Without `cowextsize`, a
/// small write to a shared block would take 128 KiB.
const LAYOUT: &str = "-b size=4096 -m reflink=1,finobt=0,rmapbt=0 -i maxpct=1 -d agcount=2,cowextsize=1 -l size=64m";
/// These turn off what newer versions of `mkfs.xfs` turn on. Older ones do not know them.
const LATER_OPTIONS: [&str; 3] = ["-inrext64=0", "-iexchange=0", "-nparent=0"];
/// The superblock's `sb_sectsize`.
const SECTOR_SIZE_OFFSET: u64 = 102;
const INODE_PERCENT: u32 = 1;
/// The volume's writes wait for each of these steps, and freeing a GiB can take a second.
const RESERVED_AT_ONCE: u64 = 512 * MIB;
const FREED_AT_ONCE: u64 = 8 * MIB;

/// XFS sets 0.6% of its blocks aside for counting references.
fn with_overhead(bytes: u64) -> u64 {
    (bytes + bytes / 128).next_multiple_of(MIB)
}

/// What a wrapper takes of the disk.
pub(super) fn size_for(image: u64) -> u64 {
    with_overhead(image + FIXED_BYTES)
}

/// Allocates this part of a file, and changes neither its length nor its content. Where the file system cannot do that, the
/// file stays sparse.
pub(in crate::volumes) fn reserve(file: &File, part: Range<u64>) -> io::Result<()> {
    allocate(file, FallocateFlags::KEEP_SIZE, part, RESERVED_AT_ONCE)
}

/// Frees this part of a file, if the file system can.
pub(in crate::volumes) fn punch(file: &File, part: Range<u64>) -> io::Result<()> {
    allocate(file, FallocateFlags::KEEP_SIZE | FallocateFlags::PUNCH_HOLE, part, FREED_AT_ONCE)
}

fn allocate(file: &File, flags: FallocateFlags, mut part: Range<u64>, piece: u64) -> io::Result<()> {
    while !part.is_empty() {
        match rustix::fs::fallocate(file, flags, part.start, piece.min(part.end - part.start)) {
            Ok(()) => part.start += piece,
            Err(Errno::OPNOTSUPP) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Reserves or frees all of a file but these parts, which are in order.
pub(super) fn around(
    file: &File,
    parts: impl Iterator<Item = Range<u64>>,
    change: impl Fn(&File, Range<u64>) -> io::Result<()>,
) -> io::Result<()> {
    let mut start = 0;
    for part in parts {
        change(file, start..part.start)?;
        start = part.end;
    }
    change(file, start..file.metadata()?.len())
}

/// Reserves the holes of a file in a wrapper. XFS wants free space also for the parts that are allocated already.
fn reserve_holes(file: &File) -> io::Result<()> {
    around(file, extents::of(file, 0..file.metadata()?.len())?.iter().map(extents::Extent::in_file), reserve)
}

fn open_file(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Why this node cannot create wrappers, if it cannot.
pub(in crate::volumes) fn unavailable() -> Option<String> {
    let of_kernel = || {
        let error = mount::fsopen("xfs", FsOpenFlags::FSOPEN_CLOEXEC).err()?;
        Some(format!("this node cannot mount XFS ({error}): run `modprobe xfs`"))
    };
    MKFS.find().err().map(|error| error.to_string()).or_else(of_kernel)
}

/// A mounted wrapper.
pub(in crate::volumes) struct Wrapper {
    /// The root directory of the XFS. Other programs can use this path too.
    pub(in crate::volumes) root: PathBuf,
    /// The name of the image in it.
    name: String,
    file: PathBuf,
    _mount: OwnedFd,
    device: LoopDevice,
}

impl Wrapper {
    /// Makes the new file `path` a wrapper around an image of zeros.
    pub(super) fn create(path: &Path, name: &str, size: u64, form: Form, is_sparse: bool) -> Result<Self, VolumeError> {
        let file = open_file(path).at_path(path)?;
        file.set_len(size_for(size)).at_path(path)?;
        let mut command = MKFS.command()?;
        for option in LATER_OPTIONS {
            let dry_run = MKFS.run(MKFS.command()?.args(["-N", option]).arg(path), FORMAT_TIMEOUT)?;
            command.args(dry_run.status.success().then_some(option));
        }
        // Direct I/O needs sectors that are no smaller than the disk's, and no larger than the image's.
        command.args(["-s", if form == Form::Block { "size=512" } else { "size=4096" }]);
        MKFS.run(command.args(["-q", "-K"]).args(LAYOUT.split(' ')).arg(path), FORMAT_TIMEOUT)?.require(&[0])?;
        let reserved = if is_sparse { 0 } else { size_for(size) };
        reserve(&file, 0..reserved).and_then(|()| file.sync_all()).at_path(path)?;
        let wrapper = Self::open(path, name)?;
        open_file(&wrapper.image()).and_then(|_| wrapper.grow_image(size)).at_path(path)?;
        Ok(wrapper)
    }

    pub(super) fn open(path: &Path, name: &str) -> Result<Self, VolumeError> {
        let open = || -> io::Result<Self> {
            let (turn, mut sector) = (File::open(path)?, [0; 2]);
            turn.lock()?;
            turn.read_exact_at(&mut sector, SECTOR_SIZE_OFFSET)?;
            let device = LoopDevice::attach_with(path, u16::from_be_bytes(sector).into(), AUTOCLEAR)?;
            let context = mount::fsopen("xfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
            mount::fsconfig_set_string(&context, "source", &device.path)?;
            // A copy of the file may be mounted too.
            mount::fsconfig_set_flag(&context, "nouuid")?;
            mount::fsconfig_create(&context)?;
            let mount = mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::MOUNT_ATTR_NOATIME)?;
            let root = Path::new("/proc").join(fs::read_link("/proc/self")?).join(format!("fd/{}", mount.as_raw_fd()));
            Ok(Self { root, name: name.to_owned(), file: path.to_owned(), _mount: mount, device })
        };
        open().map_err(|error| {
            let path = path.display();
            unmet(format!("cannot mount the XFS in {path}: {error}; run `modprobe xfs`, and check `dmesg` on the node"))
        })
    }

    pub(super) fn image(&self) -> PathBuf {
        self.root.join(&self.name)
    }

    /// Mounts the file of this name at `target`. Only a mount that has a mount point can be the source of another.
    pub(super) fn bind(&self, name: &std::ffi::OsStr, target: &Path) -> io::Result<()> {
        let whole = target.with_extension("wrapper");
        fs::create_dir(&whole)?;
        mount::mount(&self.device.path, &whole, "xfs", MountFlags::NOATIME, c"nouuid")?;
        let bound = mount_point::bind(&whole.join(name), target);
        mount_point::detach(&whole)?;
        mount_point::end_copies(&whole);
        bound
    }

    /// The wrapper's own file. Nobody else changes its room while that is open.
    fn turn(&self) -> io::Result<File> {
        let file = File::options().write(true).open(&self.file)?;
        file.lock().map(|()| file)
    }

    /// The bytes that are free in the XFS.
    pub(in crate::volumes) fn free(&self) -> io::Result<u64> {
        Ok(rustix::fs::statvfs(&self.root)?.f_bavail * BLOCK)
    }

    /// While the result is open, no room is given back.
    pub(in crate::volumes) fn begin_loan(&self) -> io::Result<File> {
        let root = File::open(&self.root)?;
        root.lock_shared().map(|()| root)
    }

    /// Takes about so many bytes more of the disk, as free space.
    pub(in crate::volumes) fn borrow(&self, bytes: u64) -> io::Result<()> {
        self.add_room(&self.turn()?, bytes)
    }

    fn add_room(&self, file: &File, bytes: u64) -> io::Result<()> {
        let (ballast, bytes) = (open_file(&self.root.join(BALLAST))?, bytes.next_multiple_of(MIB));
        let length = ballast.metadata()?.len();
        let kept = length.saturating_sub(bytes);
        let freed = extents::of(&ballast, kept..u64::MAX >> 1)?;
        freed.iter().try_for_each(|extent| reserve(file, extent.on_device()))?;
        file.sync_all()?;
        ballast.set_len(kept)?;
        if bytes <= length {
            return Ok(());
        }
        let old = file.metadata()?.len();
        let new = old + with_overhead(bytes - length);
        let reserved = reserve(file, old..new);
        // Setting the old length frees what a failed reservation has taken.
        file.set_len(if reserved.is_ok() { new } else { old })?;
        reserved.and_then(|()| file.sync_all())?;
        self.device.update_size()?;
        extents::grow_xfs(&File::open(&self.root)?, new / BLOCK, INODE_PERCENT)
    }

    /// Makes the image this large, with all of its blocks reserved.
    pub(super) fn grow_image(&self, size: u64) -> io::Result<()> {
        let (file, image) = (self.turn()?, File::options().write(true).open(self.image())?);
        let old = image.metadata()?.len();
        // A new wrapper has the room. Later, what is free belongs to a reflink, or to blocks that were discarded.
        let lacking = if old == 0 { (size + SPARE).saturating_sub(self.free()?) } else { size.saturating_sub(old) };
        self.add_room(&file, lacking)?;
        let reserved = reserve(&image, old..size);
        image.set_len(if reserved.is_ok() { size } else { old })?;
        reserved.and_then(|()| image.sync_all())
    }

    /// Removes what reflinks have left, and takes no more of the disk than the image needs. Returns false during a loan.
    pub(super) fn give_back(&self) -> io::Result<bool> {
        let (file, root) = (self.turn()?, File::open(&self.root)?);
        if root.try_lock().is_err() {
            return Ok(false);
        }
        // Opened first: if the image has another name, that file must not pass for a reflink.
        let image = File::options().write(true).open(self.image())?;
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if entry.file_name() != BALLAST && entry.file_name() != *self.name {
                // Removing a file frees its blocks only later.
                open_file(&entry.path())?.set_len(0)?;
                fs::remove_file(entry.path())?;
            }
        }
        reserve_holes(&image)?;
        let ballast = open_file(&self.root.join(BALLAST))?;
        // XFS wants some room besides, and the spare is that.
        let more = self.free()?.saturating_sub(SPARE) / MIB * MIB;
        let allocated = extents::of(&ballast, 0..u64::MAX >> 1)?.last().map_or(0, |last| last.in_file().end);
        ballast.set_len(allocated + more)?;
        reserve(&ballast, allocated..allocated + more)?;
        // After a crash, its blocks must not belong to another file again.
        ballast.sync_all()?;
        let mut unused = Vec::from_iter(extents::of(&ballast, 0..allocated + more)?.iter().map(|it| it.on_device()));
        // Small holes would only splinter the disk.
        unused.retain(|part| part.end - part.start >= MIB);
        unused.sort_by_key(|part| part.start);
        unused.iter().try_for_each(|part| punch(&file, part.clone()))?;
        // A copy of the file may be sparse.
        around(&file, unused.into_iter(), reserve).map(|()| true)
    }
}
