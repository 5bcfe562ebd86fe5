//! Socket filters and the carrier of an interface, for packet sockets.
#![allow(unsafe_code, reason = "no crate we use wraps SO_ATTACH_FILTER or SIOCGIFFLAGS")]

use std::{
    io,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use nix::libc;

const SIOCGIFFLAGS: libc::Ioctl = 0x8913;

/// The kernel's `struct ifreq`, with its union read as the flags.
#[repr(C, align(8))]
struct FlagsRequest {
    name: [u8; 16],
    flags: i16,
    rest: [u8; 22],
}

/// Makes `socket` receive only what a classic BPF program accepts. An instruction is its code, both jumps and its constant.
pub fn attach_filter(socket: BorrowedFd<'_>, program: &[(u16, u8, u8, u32)]) -> io::Result<()> {
    let mut filter: Vec<_> = program.iter().map(|&(code, jt, jf, k)| libc::sock_filter { code, jt, jf, k }).collect();
    let len = u16::try_from(filter.len()).map_err(io::Error::other)?;
    let program = libc::sock_fprog { len, filter: filter.as_mut_ptr() };
    let size = libc::socklen_t::try_from(size_of::<libc::sock_fprog>()).map_err(io::Error::other)?;
    let value = std::ptr::from_ref(&program).cast();
    // SAFETY: `value` points to a `sock_fprog` of `size` bytes with `len` instructions. Both outlive the call, which copies them.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, value, size) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Whether the interface of this name exists in the network namespace of `socket`, is up, and has a carrier.
pub fn is_running(socket: BorrowedFd<'_>, interface: &str) -> bool {
    let mut request = FlagsRequest { name: [0; 16], flags: 0, rest: [0; 22] };
    request.name.iter_mut().zip(interface.bytes().take(15)).for_each(|(to, from)| *to = from);
    // SAFETY: `request` is at least as large as `struct ifreq`, begins as it does, and its name ends with a zero.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), SIOCGIFFLAGS, std::ptr::from_mut(&mut request)) };
    result == 0 && i32::from(request.flags) & libc::IFF_RUNNING != 0
}
