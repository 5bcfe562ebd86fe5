//! The ioctls that show where a file's blocks are, that make two files share them, that grow XFS, and that stop a file system.
#![allow(unsafe_code, reason = "no crate we use wraps these ioctls")]

use std::ops::Range;
use std::{fs::File, io, os::fd::AsRawFd};

use rustix::ioctl::{Opcode, Setter, Updater, ioctl, opcode};

// The size in the first two is that of the structure without its array.
const FIEMAP: Opcode = opcode::read_write::<[u64; 4]>(b'f', 11);
const FIDEDUPERANGE: Opcode = opcode::read_write::<[u64; 3]>(0x94, 54);
const SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const XFS_GROW: Opcode = opcode::write::<Growth>(b'X', 110);

const BATCH: u32 = 128;
const UNWRITTEN: u32 = 0x800;
const SHARED: u32 = 0x2000;

/// Blocks of a file that follow one another on its device: `struct fiemap_extent`. All numbers are bytes.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default)]
pub struct Extent {
    offset: u64,
    physical: u64,
    length: u64,
    reserved: [u64; 2],
    flags: u32,
    more_reserved: [u32; 3],
}

impl Extent {
    /// Its place in the file.
    pub fn in_file(&self) -> Range<u64> {
        self.offset..self.offset + self.length
    }

    /// Its place on the device.
    pub fn on_device(&self) -> Range<u64> {
        self.physical..self.physical + self.length
    }

    /// False if it is only reserved.
    pub fn is_written(&self) -> bool {
        self.flags & UNWRITTEN == 0
    }

    /// Whether another file has the same blocks.
    pub fn is_shared(&self) -> bool {
        self.flags & SHARED != 0
    }
}

/// `struct fiemap`.
#[repr(C)]
struct Map {
    start: u64,
    length: u64,
    flags: u32,
    mapped: u32,
    count: u32,
    reserved: u32,
    extents: [Extent; BATCH as usize],
}

/// `struct file_dedupe_range` with one `struct file_dedupe_range_info`.
#[repr(C)]
#[derive(Default)]
struct Deduplication {
    source_offset: u64,
    length: u64,
    count: u16,
    reserved: [u16; 3],
    target: i64,
    target_offset: u64,
    shared: u64,
    status: i32,
    more_reserved: u32,
}

/// `struct xfs_growfs_data`.
#[repr(C)]
struct Growth {
    blocks: u64,
    inode_percent: u32,
}

const _: () = assert!(size_of::<Extent>() == 56 && size_of::<Deduplication>() == 56 && size_of::<Growth>() == 16);

/// The extents of this part of a file, in their order and cut to it.
pub fn of(file: &File, part: Range<u64>) -> io::Result<Vec<Extent>> {
    let (mut all, mut start) = (Vec::new(), part.start);
    while start < part.end {
        let extents = [Extent::default(); BATCH as usize];
        let mut map = Map { start, length: part.end - start, flags: 0, mapped: 0, count: BATCH, reserved: 0, extents };
        // SAFETY: the kernel reads and writes one `struct fiemap` with at most `count` extents, whose layout this is.
        unsafe { ioctl(file, Updater::<FIEMAP, Map>::new(&mut map)) }?;
        for extent in map.extents.iter().take(map.mapped as usize) {
            let (offset, end) = (extent.offset.max(start), extent.in_file().end.min(part.end));
            if offset < end {
                let physical = extent.physical + (offset - extent.offset);
                all.push(Extent { offset, physical, length: end - offset, ..*extent });
                start = end;
            }
        }
        if map.mapped < BATCH {
            break;
        }
    }
    Ok(all)
}

/// Gives `target` the blocks that `source` has in this part, unless their content differs. Writes wait meanwhile, so none is lost.
pub fn share_if_equal(source: &File, target: &File, part: Range<u64>) -> io::Result<()> {
    let mut request = Deduplication {
        source_offset: part.start,
        length: part.end - part.start,
        count: 1,
        target: target.as_raw_fd().into(),
        target_offset: part.start,
        ..Deduplication::default()
    };
    // SAFETY: the kernel reads and writes one `struct file_dedupe_range` with `count` targets, whose layout this is.
    unsafe { ioctl(source, Updater::<FIDEDUPERANGE, Deduplication>::new(&mut request)) }?;
    if request.status < 0 { Err(io::Error::from_raw_os_error(-request.status)) } else { Ok(()) }
}

/// Stops the ext4 or XFS that this file is on, and discards whatever it has not flushed.
pub fn shut_down(file: &File) -> io::Result<()> {
    const NO_LOG_FLUSH: u32 = 2;
    // SAFETY: the kernel reads one `u32`.
    Ok(unsafe { ioctl(file, Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH)) }?)
}

/// Grows the XFS with this root directory to so many blocks, of which inodes may take `inode_percent`.
pub fn grow_xfs(root: &File, blocks: u64, inode_percent: u32) -> io::Result<()> {
    // SAFETY: the kernel reads one `struct xfs_growfs_data`, whose layout this is.
    Ok(unsafe { ioctl(root, Setter::<XFS_GROW, Growth>::new(Growth { blocks, inode_percent })) }?)
}
