//! Allocates a terminal for an exec process in the container's own `/dev/pts`, so that its name is valid inside.

use std::{io, os::fd::OwnedFd};

use rustix::{
    fs::{Mode, OFlags, ResolveFlags},
    pty::OpenptFlags,
};

/// `DEVPTS_SUPER_MAGIC`.
const DEVPTS: i64 = 0x1cd1;

/// Makes a terminal in the container whose first process is `pid`; returns its near and its far end.
///
/// The container decides what its paths lead to, and the agent may open every device of the node. So the directory must
/// prove to be the kernel's own before a file in it is opened.
pub(super) fn open(pid: u32) -> io::Result<(OwnedFd, OwnedFd)> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(format!("/proc/{pid}/root"), flags, Mode::empty())?;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    let directory = rustix::fs::openat2(&root, "dev/pts", flags, Mode::empty(), resolve)?;
    if rustix::fs::fstatfs(&directory)?.f_type != DEVPTS {
        return Err(io::Error::other("the container's /dev/pts is not the kernel's: no volume may cover it"));
    }
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let near = rustix::fs::openat2(&directory, "ptmx", flags, Mode::empty(), ResolveFlags::NO_XDEV)?;
    rustix::pty::unlockpt(&near)?;
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let far = rustix::pty::ioctl_tiocgptpeer(&near, flags)?;
    Ok((near, far))
}
