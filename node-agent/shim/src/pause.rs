//! PID 1 of a PID namespace that a pod's containers share. It reaps orphans and does nothing else.
//!
//! Containers can see it and, with `CAP_SYS_PTRACE`, control it. So it has an empty root, no privileges, one
//! descriptor, and a seccomp filter that only lets it wait and exit.

use std::{
    convert::Infallible,
    ffi::CStr,
    fs::File,
    io::{self, Read},
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    fs::{CWD, Gid, Uid},
    io::Errno,
    mount::MoveMountFlags,
};

use crate::{
    child, init,
    sys::{self, Cloned},
};

/// The user and group of Kubernetes' pause container.
const ID: u32 = 65535;

/// The running process.
pub(crate) struct Pause {
    pub(crate) pid: u32,
    pub(crate) pidfd: OwnedFd,
    /// The process exits when this pipe closes, so never later than the shim.
    _lifeline: OwnedFd,
}

impl Pause {
    /// Starts the process. `directory` is any directory to mount its root on, `first_id` the pod's root user.
    pub(crate) fn start(directory: &CStr, first_id: u32) -> io::Result<Self> {
        let ((waits, lifeline), (errors, errors_write)) = (child::pipe()?, child::pipe()?);
        let Cloned::Parent { pid, pidfd } = sys::clone3(libc::CLONE_NEWPID | libc::CLONE_NEWNS, None)? else {
            // The shim's standard streams are 0 to 2, so neither pipe has one of these numbers yet.
            let moved = sys::duplicate_to(waits.as_fd(), 0, false)
                .and_then(|()| sys::duplicate_to(errors_write.as_fd(), 1, false));
            if moved.is_ok() {
                let Err(errno) = run(directory, first_id + ID);
                rustix::io::write(sys::borrow(1), &errno.raw_os_error().to_ne_bytes()).ok();
            }
            sys::exit_now(1)
        };
        drop(errors_write);
        let mut errno = [0; 4];
        if File::from(errors).read_exact(&mut errno).is_ok() {
            child::kill(pid, &pidfd);
            return Err(io::Error::from_raw_os_error(i32::from_ne_bytes(errno)));
        }
        Ok(Self { pid, pidfd, _lifeline: lifeline })
    }
}

/// The whole program of a gVisor sandbox's first container.
pub(crate) fn for_ever() -> ! {
    sys::reap_automatically();
    loop {
        std::thread::park();
    }
}

fn run(directory: &CStr, id: u32) -> Result<Infallible, Errno> {
    sys::close_from(2)?;
    rustix::thread::set_name(c"pause")?;
    sys::mount_setattr(CWD, c"/", 0, libc::MS_PRIVATE, true)?;
    let root = init::empty_directory()?;
    rustix::mount::move_mount(&root, c"", CWD, directory, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    init::pivot(root.as_fd())?;
    drop(root);
    let (uid, gid) = (Uid::from_raw(id), Gid::from_raw(id));
    sys::set_groups(&[])?;
    rustix::thread::set_thread_res_gid(gid, gid, gid)?;
    rustix::thread::set_thread_res_uid(uid, uid, uid)?;
    rustix::thread::set_no_new_privs(true)?;
    sys::reap_automatically();
    sys::install_filter(&filter())?;
    sys::close_from(1)?;
    while let Ok(1..) | Err(Errno::INTR) = rustix::io::read(sys::borrow(0), &mut [0]) {}
    sys::exit_now(0)
}

/// Allows three calls, and kills at any other.
fn filter() -> [libc::sock_filter; 6] {
    let instruction = |code: u16, jt: u8, k: u32| libc::sock_filter { code, jt, jf: 0, k };
    let allow = |call: i64, distance| instruction(0x15, distance, u32::try_from(call).unwrap_or(u32::MAX));
    [
        instruction(0x20, 0, 0),
        allow(libc::SYS_read, 3),
        allow(libc::SYS_close_range, 2),
        allow(libc::SYS_exit_group, 1),
        instruction(0x06, 0, libc::SECCOMP_RET_KILL_PROCESS),
        instruction(0x06, 0, libc::SECCOMP_RET_ALLOW),
    ]
}
