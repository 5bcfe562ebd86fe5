//! A pod's user namespace.
//!
//! The shim stays in the node's user namespace and sets up each container from there, so devices and mounts are created
//! as for any other pod. A container enters the namespace last, which locks its mounts.

use std::{
    fs,
    io::{self, Read},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{Gid, Uid},
    io::Errno,
    thread::{LinkNameSpaceType, ThreadNameSpaceType, UnshareFlags},
};

use crate::{
    child,
    protocol::IDS_PER_POD,
    sys::{self, Cloned},
};

/// The user namespace of this pod.
pub(crate) struct UserNamespace {
    descriptor: OwnedFd,
    /// The node's user and group ID that is root inside.
    pub(crate) first_id: u32,
}

impl UserNamespace {
    /// The owner of the network namespace, which must not be the shim's own user namespace.
    pub(crate) fn owning(network: BorrowedFd<'_>, first_id: u32) -> io::Result<Self> {
        let descriptor = sys::owning_user_namespace(network)?;
        if rustix::fs::fstat(&descriptor)?.st_ino == rustix::fs::stat("/proc/self/ns/user")?.st_ino {
            return Err(io::Error::other("the pod's network namespace belongs to the node's user namespace"));
        }
        Ok(Self { descriptor, first_id })
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }

    /// Moves this process into the namespace, where it has every capability.
    pub(crate) fn enter(&self) -> rustix::io::Result<()> {
        rustix::thread::move_into_link_name_space(self.descriptor(), Some(LinkNameSpaceType::User))
    }

    /// Moves the shim into new namespaces that this one owns. Only a process inside can make them, so a child does.
    pub(crate) fn unshare(&self, flags: UnshareFlags) -> io::Result<()> {
        if flags.is_empty() {
            return Ok(());
        }
        let ((done, done_write), (held, hold)) = (child::pipe()?, child::pipe()?);
        let Cloned::Parent { pid, pidfd } = sys::clone3(0, None)? else {
            drop(hold);
            let made = self.enter().and_then(|()| become_root()).and_then(|()| sys::unshare(flags));
            rustix::io::write(&done_write, &made.err().map_or(0, Errno::raw_os_error).to_ne_bytes()).ok();
            rustix::io::read(&held, &mut [0]).ok();
            sys::exit_now(0)
        };
        drop(done_write);
        let mut errno = [0; 4];
        let joined = fs::File::from(done).read_exact(&mut errno).and_then(|()| match i32::from_ne_bytes(errno) {
            0 => {
                let spaces = ThreadNameSpaceType::from_bits_retain(flags.bits());
                Ok(rustix::thread::move_into_thread_name_spaces(pidfd.as_fd(), spaces)?)
            }
            errno => Err(io::Error::from_raw_os_error(errno)),
        });
        child::kill(pid, &pidfd);
        joined
    }

    /// Refuses an ID that the namespace does not map.
    pub(crate) fn check(id: u32) -> Result<(), String> {
        if id < IDS_PER_POD {
            return Ok(());
        }
        Err(format!("ID {id} is outside the pod's user namespace: use user and group IDs below {IDS_PER_POD}"))
    }
}

fn become_root() -> rustix::io::Result<()> {
    rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)
}

/// From now on new files belong to the node's user and group `id`. The process keeps its capabilities.
pub(crate) fn create_files_as(id: u32) -> rustix::io::Result<()> {
    let capabilities = rustix::thread::capabilities(None)?;
    sys::set_file_system_ids(id);
    rustix::thread::set_capabilities(None, capabilities)
}
