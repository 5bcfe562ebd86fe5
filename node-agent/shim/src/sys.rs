//! System calls that have no safe wrapper.
#![allow(unsafe_code, reason = "the one place for it; each block says why it is sound")]

use std::{
    ffi::{CStr, CString, c_char, c_int, c_ulong},
    io,
    os::{
        fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
        unix::process::CommandExt,
    },
    process::Command,
    ptr,
    time::Duration,
};

/// `MOUNT_ATTR_RDONLY` of mount_setattr(2).
pub(crate) const ATTR_READ_ONLY: u64 = 1;

/// Flag of clone3(2) that the C library's header truncates.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// The two sides of [`clone3`].
pub(crate) enum Cloned {
    /// In the new process.
    Child,
    /// In the shim.
    Parent {
        /// Process id of the child.
        pid: u32,
        /// A descriptor of the child.
        pidfd: OwnedFd,
    },
}

/// Makes a process in new namespaces, in the cgroup2 group `cgroup` if given.
pub(crate) fn clone3(flags: c_int, cgroup: Option<BorrowedFd<'_>>) -> io::Result<Cloned> {
    let mut pidfd: RawFd = -1;
    // SAFETY: all-zero is a valid value of this plain C structure.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    args.flags = u64::from((flags | libc::CLONE_PIDFD).cast_unsigned());
    args.pidfd = ptr::from_mut(&mut pidfd) as u64;
    args.exit_signal = u64::from(libc::SIGCHLD.cast_unsigned());
    if let Some(cgroup) = cgroup {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = u64::from(cgroup.as_raw_fd().cast_unsigned());
    }
    // SAFETY: `args` is initialised and its size is passed; no memory is shared with the child (no CLONE_VM), and the
    // shim has one thread, so the child finds every lock free. `pidfd` outlives the call.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, ptr::from_mut(&mut args), size_of::<libc::clone_args>()) };
    match pid {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(Cloned::Child),
        pid => {
            let pid = u32::try_from(pid).map_err(io::Error::other)?;
            // SAFETY: with CLONE_PIDFD the kernel stored a new descriptor there, which nobody else owns.
            Ok(Cloned::Parent { pid, pidfd: unsafe { OwnedFd::from_raw_fd(pidfd) } })
        }
    }
}

/// Pointers to `strings` with the null at the end that execve(2) wants. They live as long as `strings`.
pub(crate) struct PointerList(Vec<*const c_char>);

impl PointerList {
    pub(crate) fn new(strings: &[CString]) -> Self {
        Self(strings.iter().map(|string| string.as_ptr()).chain([ptr::null()]).collect())
    }
}

/// Executes a program; returns only the error.
///
/// The strings behind both lists must still live.
pub(crate) fn execve(path: &CStr, args: &PointerList, env: &PointerList) -> c_int {
    // SAFETY: `path` is a C string; both lists end in null and point to C strings that the caller keeps alive.
    unsafe { libc::execve(path.as_ptr(), args.0.as_ptr(), env.0.as_ptr()) };
    errno()
}

/// Has the command's process run `prepare` before it executes.
pub(crate) fn before_exec(command: &mut Command, prepare: impl FnMut() -> io::Result<()> + Send + Sync + 'static) {
    // SAFETY: the shim has one thread, so the child finds every lock free and may allocate.
    unsafe { command.pre_exec(prepare) };
}

/// Ends the process without running any destructor.
pub(crate) fn exit_now(code: c_int) -> ! {
    // SAFETY: _exit has no precondition.
    unsafe { libc::_exit(code) }
}

fn errno() -> c_int {
    io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO)
}

fn last_error() -> rustix::io::Errno {
    rustix::io::Errno::from_raw_os_error(errno())
}

/// Changes flags and propagation of a mount given by descriptor.
pub(crate) fn mount_setattr(
    mount: BorrowedFd<'_>,
    path: &CStr,
    set: u64,
    propagation: c_ulong,
    recursive: bool,
) -> rustix::io::Result<()> {
    // SAFETY: all-zero is a valid value of this plain C structure.
    let mut attributes: libc::mount_attr = unsafe { std::mem::zeroed() };
    attributes.attr_set = set;
    attributes.propagation = propagation;
    set_attributes(mount, path, attributes, recursive)
}

/// Makes a detached mount show its files with the IDs of a user namespace.
pub(crate) fn map_ids(mount: BorrowedFd<'_>, user_namespace: BorrowedFd<'_>) -> rustix::io::Result<()> {
    let userns_fd = u64::from(user_namespace.as_raw_fd().cast_unsigned());
    let attributes = libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, attr_clr: 0, propagation: 0, userns_fd };
    set_attributes(mount, c"", attributes, false)
}

fn set_attributes(
    mount: BorrowedFd<'_>,
    path: &CStr,
    mut attributes: libc::mount_attr,
    recursive: bool,
) -> rustix::io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the descriptor is open, the path is a C string, the structure is initialised and its size is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            path.as_ptr(),
            flags,
            ptr::from_mut(&mut attributes),
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Installs a system call filter for this process and its children.
pub(crate) fn install_filter(filter: &[libc::sock_filter]) -> rustix::io::Result<()> {
    let Ok(len) = u16::try_from(filter.len()) else {
        return Err(rustix::io::Errno::TOOBIG);
    };
    let program = libc::sock_fprog { len, filter: filter.as_ptr().cast_mut() };
    // SAFETY: `program` describes `filter` exactly; the kernel copies it during the call.
    let result = unsafe {
        libc::prctl(
            libc::PR_SET_SECCOMP,
            libc::c_ulong::from(libc::SECCOMP_MODE_FILTER),
            ptr::from_ref(&program),
            0 as c_ulong,
            0 as c_ulong,
        )
    };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Sends a signal by number: unlike the safe wrapper's names, numbers include the real-time signals.
pub(crate) fn send_signal(process: BorrowedFd<'_>, number: c_int) -> rustix::io::Result<()> {
    // SAFETY: the descriptor is open; without a siginfo the kernel makes one.
    let result = unsafe {
        libc::syscall(libc::SYS_pidfd_send_signal, process.as_raw_fd(), number, ptr::null::<libc::siginfo_t>(), 0)
    };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Blocks SIGCHLD and SIGTERM, and returns a descriptor that is readable when one came.
pub(crate) fn child_signals() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialised by sigemptyset before use; signalfd returns a new descriptor or -1.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        if libc::sigprocmask(libc::SIG_BLOCK, &raw const set, ptr::null_mut()) != 0 {
            return Err(io::Error::last_os_error());
        }
        let fd = libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK);
        if fd < 0 { Err(io::Error::last_os_error()) } else { Ok(OwnedFd::from_raw_fd(fd)) }
    }
}

/// Gives a new program the signal state it expects: nothing blocked, nothing ignored.
pub(crate) fn reset_signals() {
    // SAFETY: the set is initialised by sigemptyset. 32 zero bytes are the kernel's `sigaction` for SIG_DFL.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, ptr::null_mut());
        // Ignored signals stay ignored in a new program. The Rust runtime ignores SIGPIPE, and `nohup` SIGHUP.
        // The C library's own call refuses the signals 32 and 33, which its posix_spawn leaves ignored.
        let default = [0_u64; 4];
        for signal in 1..=libc::SIGRTMAX() {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), ptr::null_mut::<u64>(), size_of::<u64>());
        }
    }
}

/// Leaves the session keyring of the agent, which all pods would otherwise share, for a new one. A kernel may lack keyrings.
pub(crate) fn join_new_keyring() -> io::Result<()> {
    // SAFETY: a null name asks for an anonymous keyring, and no memory is passed.
    let result = unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, ptr::null::<c_char>()) };
    // The default seccomp profile of a container around the agent answers EPERM, and then holds for the pods too.
    if result >= 0 || matches!(errno(), libc::ENOSYS | libc::EPERM) { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes `fd` the descriptor number `number`, closed at exec if `close_on_exec`.
pub(crate) fn duplicate_to(fd: BorrowedFd<'_>, number: RawFd, close_on_exec: bool) -> rustix::io::Result<()> {
    let flags = if close_on_exec { libc::O_CLOEXEC } else { 0 };
    // SAFETY: dup3 works on numbers; the caller gives up whatever owned `number` before.
    let result = unsafe {
        if fd.as_raw_fd() == number {
            libc::fcntl(number, libc::F_SETFD, if close_on_exec { libc::FD_CLOEXEC } else { 0 })
        } else {
            libc::dup3(fd.as_raw_fd(), number, flags)
        }
    };
    if result >= 0 { Ok(()) } else { Err(last_error()) }
}

/// The far end of the terminal whose near end this is, by the kernel's own reference and not by a path.
pub(crate) fn far_end(near: BorrowedFd<'_>) -> rustix::io::Result<OwnedFd> {
    let unlock: c_int = 0;
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
    // SAFETY: the first call reads an integer that outlives it; the second takes flags and returns a new descriptor,
    // which nobody else owns, or -1.
    unsafe {
        if libc::ioctl(near.as_raw_fd(), libc::TIOCSPTLCK, &raw const unlock) != 0 {
            return Err(last_error());
        }
        let far = libc::ioctl(near.as_raw_fd(), libc::TIOCGPTPEER, flags);
        if far < 0 { Err(last_error()) } else { Ok(OwnedFd::from_raw_fd(far)) }
    }
}

/// Closes every descriptor from `first` on. Whatever owned them must never be used or dropped again, which holds for a
/// process that is about to execute another program or to end by [`exit_now`].
pub(crate) fn close_from(first: u32) -> rustix::io::Result<()> {
    // SAFETY: see above: no owner of these numbers acts on them afterwards.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, 0) };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// A borrowed view of a descriptor number that the caller knows to be open.
pub(crate) fn borrow(number: RawFd) -> BorrowedFd<'static> {
    // SAFETY: used for numbers 0 to 3, which this program sets up itself and keeps open until exec.
    unsafe { BorrowedFd::borrow_raw(number) }
}

/// The time since boot, suspend included.
pub(crate) fn boot_time() -> io::Result<Duration> {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live `timespec`.
    if unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut now) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0)))
}

/// A timer on the clock of [`boot_time`]; it becomes readable when it expires.
pub(crate) fn boot_timer() -> io::Result<OwnedFd> {
    // SAFETY: timerfd_create takes no pointer.
    let timer = unsafe { libc::timerfd_create(libc::CLOCK_BOOTTIME, libc::TFD_CLOEXEC) };
    if timer < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and nobody else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(timer) })
}

/// Sets a timer to expire at this time of its clock.
pub(crate) fn set_timer(timer: BorrowedFd<'_>, at: Duration) -> io::Result<()> {
    let tv_sec = i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
    let setting = libc::itimerspec {
        it_interval: libc::timespec { tv_sec: 0, tv_nsec: 0 },
        it_value: libc::timespec { tv_sec, tv_nsec: at.subsec_nanos().into() },
    };
    // SAFETY: the new setting is a live `itimerspec`, and the old one may be null.
    let result = unsafe {
        libc::timerfd_settime(timer.as_raw_fd(), libc::TFD_TIMER_ABSTIME, &raw const setting, ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Moves this process into new namespaces.
pub(crate) fn unshare(flags: rustix::thread::UnshareFlags) -> rustix::io::Result<()> {
    debug_assert!(!flags.contains(rustix::thread::UnshareFlags::FILES), "owners of descriptors would be fooled");
    // SAFETY: only unsharing the descriptor table could break owners of descriptors.
    unsafe { rustix::thread::unshare_unsafe(flags) }
}

/// Sets the additional groups.
pub(crate) fn set_groups(groups: &[u32]) -> rustix::io::Result<()> {
    // SAFETY: the pointer and the length describe `groups`. The raw call is right for a process with one thread, and
    // unlike a list of another type it needs no copy.
    let result = unsafe { libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// Fills `groups` with the additional groups, in ascending order, and returns their number.
/// With an empty slice it only counts them.
pub(crate) fn groups(groups: &mut [u32]) -> rustix::io::Result<usize> {
    // SAFETY: the pointer and the length describe `groups`.
    let result = unsafe { libc::syscall(libc::SYS_getgroups, groups.len(), groups.as_mut_ptr()) };
    usize::try_from(result).map_err(|_| last_error())
}

/// The real, effective and saved ID of the user, and those of the group.
pub(crate) fn ids() -> rustix::io::Result<[[u32; 3]; 2]> {
    let mut ids = [[0; 3]; 2];
    let [[u0, u1, u2], [g0, g1, g2]] = &mut ids;
    // SAFETY: each pointer is to a live integer of its own.
    let is_read = unsafe { libc::getresuid(u0, u1, u2) == 0 && libc::getresgid(g0, g1, g2) == 0 };
    if is_read { Ok(ids) } else { Err(last_error()) }
}

/// Fills `path` with the kernel's own name for the working directory. The C library would allocate.
pub(crate) fn working_directory(path: &mut [u8]) -> rustix::io::Result<()> {
    // SAFETY: the pointer and the length describe `path`.
    let result = unsafe { libc::syscall(libc::SYS_getcwd, path.as_mut_ptr(), path.len()) };
    if result > 0 { Ok(()) } else { Err(last_error()) }
}

/// Sets the user and group ID that new files get. The kernel reports no error.
pub(crate) fn set_file_system_ids(id: u32) {
    // SAFETY: both calls take a number and touch no memory.
    unsafe {
        libc::setfsgid(id);
        libc::setfsuid(id);
    }
}

/// The user namespace that owns another namespace.
pub(crate) fn owning_user_namespace(namespace: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    // SAFETY: the request takes no argument and returns a new descriptor, which nobody else owns, or -1.
    unsafe {
        let fd = libc::ioctl(namespace.as_raw_fd(), libc::NS_GET_USERNS);
        if fd < 0 { Err(io::Error::last_os_error()) } else { Ok(OwnedFd::from_raw_fd(fd)) }
    }
}

/// Has the kernel reap this process's children, and removes the Rust runtime's signal handlers: PID 1 then gets no
/// signal from inside its namespace.
pub(crate) fn reap_automatically() {
    // SAFETY: SIG_IGN and SIG_DFL are valid dispositions of these signals.
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
        libc::signal(libc::SIGSEGV, libc::SIG_DFL);
        libc::signal(libc::SIGBUS, libc::SIG_DFL);
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::CommandExt as _, process::Command};

    #[test]
    fn a_new_program_ignores_no_signal_that_the_shim_ignores() {
        let mut command = Command::new("grep");
        command.args(["SigIgn", "/proc/self/status"]);
        // SAFETY: the child only changes its own signal dispositions before it executes.
        unsafe {
            command.pre_exec(|| {
                libc::signal(libc::SIGHUP, libc::SIG_IGN);
                super::reset_signals();
                Ok(())
            });
        }
        assert!(command.output().unwrap().stdout.ends_with(b"\t0000000000000000\n"));
    }
}
