//! What the kernel knows about the peer of a TCP connection.
#![allow(unsafe_code, reason = "no crate we use wraps TCP_INFO")]

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd},
    time::Duration,
};

use nix::libc;

/// The time since the peer's last acknowledgement, if data that was sent is waiting for one.
pub fn unacknowledged_for(socket: BorrowedFd<'_>) -> io::Result<Option<Duration>> {
    // SAFETY: the struct consists of integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut size = libc::socklen_t::try_from(size_of_val(&info)).map_err(io::Error::other)?;
    let value = (&raw mut info).cast();
    // SAFETY: the kernel writes at most `size` bytes to `info`.
    if unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut size) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok((info.tcpi_unacked > 0).then(|| Duration::from_millis(info.tcpi_last_ack_recv.into())))
}
