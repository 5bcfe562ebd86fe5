//! The ioctls of loop devices.
#![allow(unsafe_code, reason = "no crate we use wraps these ioctls")]

use std::{fs::File, io, os::fd::AsRawFd};

use nix::libc::{Ioctl, c_int, ioctl};

const CLEAR_FD: Ioctl = 0x4C01;
const GET_STATUS: Ioctl = 0x4C05;
const SET_CAPACITY: Ioctl = 0x4C07;
const CONFIGURE: Ioctl = 0x4C0A;
const GET_FREE: Ioctl = 0x4C82;

/// The kernel detaches the device when its last user closes or unmounts it.
pub const AUTOCLEAR: u32 = 4;
/// The file's pages are not cached a second time. The kernel ignores this where the file system cannot do it.
pub const DIRECT_IO: u32 = 16;

/// `struct loop_info64`.
#[repr(C)]
#[derive(Default)]
struct Info {
    device: u64,
    inode: u64,
    unused_numbers: [u32; 9],
    flags: u32,
    unused_names: [u64; 22],
}

/// `struct loop_config`.
#[repr(C)]
struct Configuration {
    file: c_int,
    block_size: u32,
    info: Info,
    reserved: [u64; 8],
}

const _: () = assert!(size_of::<Info>() == 232 && size_of::<Configuration>() == 304);

fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn without_argument(file: &File, request: Ioctl) -> io::Result<c_int> {
    // SAFETY: the descriptor is open, and none of the requests that this file passes reads or writes memory.
    checked(unsafe { ioctl(file.as_raw_fd(), request, 0) })
}

/// The number of an unused device, from `/dev/loop-control`. Somebody else may take it first.
pub fn free_number(control: &File) -> io::Result<c_int> {
    without_argument(control, GET_FREE)
}

/// Attaches `file` to an unused device.
pub fn attach(device: &File, file: &File, block_size: u32, flags: u32) -> io::Result<()> {
    let info = Info { flags, ..Info::default() };
    let configuration = Configuration { file: file.as_raw_fd(), block_size, info, reserved: [0; 8] };
    // SAFETY: both descriptors are open, and the kernel reads one `struct loop_config`, whose layout this is.
    checked(unsafe { ioctl(device.as_raw_fd(), CONFIGURE, &raw const configuration) }).map(drop)
}

/// The device and inode numbers of the attached file.
pub fn attached_file(device: &File) -> io::Result<(u64, u64)> {
    let mut info = Info::default();
    // SAFETY: the descriptor is open, and the kernel writes one `struct loop_info64`, whose layout this is.
    checked(unsafe { ioctl(device.as_raw_fd(), GET_STATUS, &raw mut info) })?;
    Ok((info.device, info.inode))
}

/// Makes the device as large as its file is now.
pub fn update_size(device: &File) -> io::Result<()> {
    without_argument(device, SET_CAPACITY).map(drop)
}

/// Detaches the file as soon as nobody has the device open.
pub fn detach(device: &File) -> io::Result<()> {
    without_argument(device, CLEAR_FD).map(drop)
}
