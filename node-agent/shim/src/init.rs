//! The child's side of starting a container or an exec process, from clone to exec.
//!
//! It only makes system calls on data that [`Plan`] and [`Bounds`] prepared: no allocation, locking or formatting. A
//! failure is sent to the shim as eight bytes, which the shim turns into a message.

use std::{
    convert::Infallible,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, ResolveFlags, Uid},
    io::Errno,
    mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags},
    thread::{CapabilitySet, CapabilitySets, ThreadNameSpaceType, UnshareFlags},
};

use crate::{
    overlay::CLONE,
    plan::{Bounds, Device, Filesystem, Plan, Program},
    root::{self, Links},
    sys, terminal, user_namespace,
    verify::{self, Mismatch},
};

/// What was being done when a start failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Step {
    Wait,
    AppArmor,
    Namespaces,
    Root,
    Filesystem,
    Device,
    Mask,
    ReadOnly,
    Bind,
    Redirected,
    Pivot,
    Terminal,
    Streams,
    Session,
    Privileges,
    User,
    Filter,
    WorkingDirectory,
    Verify,
    Exec,
}

const STEPS: [Step; 20] = [
    Step::Wait,
    Step::AppArmor,
    Step::Namespaces,
    Step::Root,
    Step::Filesystem,
    Step::Device,
    Step::Mask,
    Step::ReadOnly,
    Step::Bind,
    Step::Redirected,
    Step::Pivot,
    Step::Terminal,
    Step::Streams,
    Step::Session,
    Step::Privileges,
    Step::User,
    Step::Filter,
    Step::WorkingDirectory,
    Step::Verify,
    Step::Exec,
];

/// A failed start, small enough for one write to a pipe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) step: Step,
    /// Which one of the step's list.
    pub(crate) index: u16,
    pub(crate) errno: i32,
}

impl Fault {
    /// Length of [`Fault::encode`].
    pub(crate) const LEN: usize = 8;

    fn encode(self) -> [u8; Self::LEN] {
        let [i0, i1] = self.index.to_ne_bytes();
        let [e0, e1, e2, e3] = self.errno.to_ne_bytes();
        [self.step as u8, 0, i0, i1, e0, e1, e2, e3]
    }

    /// Reads what [`Fault::encode`] wrote.
    pub(crate) fn decode(bytes: [u8; Self::LEN]) -> Option<Self> {
        let [step, _, i0, i1, e0, e1, e2, e3] = bytes;
        Some(Self {
            step: *STEPS.get(usize::from(step))?,
            index: u16::from_ne_bytes([i0, i1]),
            errno: i32::from_ne_bytes([e0, e1, e2, e3]),
        })
    }
}

/// The descriptors a new process begins with.
pub(crate) struct Ends {
    /// Readable when the shim has put the process into its cgroups.
    pub(crate) go: OwnedFd,
    /// Takes a [`Fault`]; closed by a successful exec.
    pub(crate) fault: OwnedFd,
    /// Standard input, output and error.
    pub(crate) stdio: [OwnedFd; 3],
    /// Takes the near end of the terminal that the process makes for itself, in place of `stdio`.
    pub(crate) console: Option<OwnedFd>,
}

/// A further program in a container.
pub(crate) struct Join<'a> {
    /// The container's first process.
    pub(crate) container: BorrowedFd<'a>,
    pub(crate) profile: Option<Profile<'a>>,
    pub(crate) bounds: &'a Bounds,
    pub(crate) program: &'a Program,
    /// The standard streams are a terminal.
    pub(crate) terminal: bool,
}

/// An AppArmor profile to choose, and the node's `/proc` to choose it in, which no container can cover.
pub(crate) struct Profile<'a> {
    command: &'a str,
    proc: OwnedFd,
}

impl<'a> Profile<'a> {
    /// That of the container, if it has one. The root must still be the node's.
    pub(crate) fn of(bounds: &'a Bounds) -> rustix::io::Result<Option<Self>> {
        let Some(command) = &bounds.apparmor else { return Ok(None) };
        let proc = rustix::fs::open(c"/proc", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Some(Self { command, proc }))
    }

    /// Names the profile for the next exec. Any file but the kernel's own would take the name without an effect.
    fn choose(&self) -> rustix::io::Result<()> {
        let (path, flags) = (c"thread-self/attr/apparmor/exec", OFlags::WRONLY | OFlags::CLOEXEC);
        let file = rustix::fs::openat2(&self.proc, path, flags, Mode::empty(), ResolveFlags::NO_XDEV)?;
        if rustix::fs::fstatfs(&file)?.f_type != rustix::fs::PROC_SUPER_MAGIC {
            return Err(Errno::XDEV);
        }
        rustix::io::write(&file, self.command.as_bytes()).map(drop)
    }
}

/// The namespaces of a hook that keeps the shim's privileges.
#[derive(Clone, Copy)]
pub(crate) enum Place<'a> {
    /// These of the node.
    Node(&'a [OwnedFd]),
    /// Those of a container's first process, which has not changed its root yet.
    Container(BorrowedFd<'a>),
}

/// The pause in which the container's mounts are complete, and its root is still the node's.
pub(crate) const BEFORE_PIVOT: u16 = 0;
/// The pause in which the container is complete but for its program.
const BEFORE_EXEC: u16 = 1;

/// Becomes a hook, or reports why not and ends.
pub(crate) fn hook(place: Place<'_>, program: &Program, ends: &Ends) -> ! {
    let Err(fault) = enter_as_hook(place, program, ends);
    give_up(fault, ends)
}

/// Becomes the container's program, or reports why not and ends.
pub(crate) fn run(plan: &Plan, ends: &Ends) -> ! {
    let Err(fault) = enter(plan, ends);
    give_up(fault, ends)
}

/// Becomes a further program of a container, or reports why not and ends.
pub(crate) fn join(join: &Join<'_>, ends: &Ends) -> ! {
    let Err(fault) = enter_running(join, ends);
    give_up(fault, ends)
}

fn give_up(fault: Fault, ends: &Ends) -> ! {
    let pipe = if fault.step as u8 > Step::Streams as u8 { sys::borrow(FAULT) } else { ends.fault.as_fd() };
    // Nothing is left to do when even this fails: the shim sees the process end.
    rustix::io::write(pipe, &fault.encode()).ok();
    sys::exit_now(127)
}

/// Number of the fault pipe once the streams are in place.
const FAULT: i32 = 3;

fn at(step: Step, index: usize) -> impl Fn(Errno) -> Fault {
    let index = u16::try_from(index).unwrap_or(u16::MAX);
    move |errno| Fault { step, index, errno: errno.raw_os_error() }
}

fn differs(mismatch: Mismatch) -> Fault {
    Fault { step: Step::Verify, index: mismatch as u16, errno: libc::EPERM }
}

/// Waits until the shim has put the process into its cgroups.
fn wait(ends: &Ends) -> Result<(), Fault> {
    let mut byte = [0_u8; 1];
    match rustix::io::read(&ends.go, &mut byte) {
        Ok(1) => Ok(()),
        Ok(_) => Err(at(Step::Wait, 0)(Errno::PIPE)),
        Err(errno) => Err(at(Step::Wait, 0)(errno)),
    }
}

/// Lets the shim run hooks. It is announced as a fault of [`Step::Wait`] without an error number.
fn pause(plan: &Plan, ends: &Ends, index: u16) -> Result<(), Fault> {
    if !plan.pauses {
        return Ok(());
    }
    rustix::io::write(&ends.fault, &Fault { step: Step::Wait, index, errno: 0 }.encode()).map_err(at(Step::Wait, 0))?;
    wait(ends)
}

fn enter(plan: &Plan, ends: &Ends) -> Result<Infallible, Fault> {
    sys::reset_signals();
    wait(ends)?;
    let chosen = Profile::of(&plan.bounds).and_then(|profile| profile.as_ref().map_or(Ok(()), Profile::choose));
    chosen.map_err(at(Step::AppArmor, 0))?;
    // Only now, so that the container's root of the group hierarchy is its own group.
    sys::unshare(UnshareFlags::NEWCGROUP).map_err(at(Step::Namespaces, 0))?;
    rustix::process::setsid().map_err(at(Step::Namespaces, 1))?;
    rustix::process::umask(Mode::empty());
    if let Some(users) = &plan.bounds.users {
        user_namespace::create_files_as(users.first_id).map_err(at(Step::Namespaces, 2))?;
    }
    let console_file = build_root(plan, ends.console.is_some())?;
    // Only now: cgroup v1 is to show the container's own groups, and a mount of v2 from there would reset the node's options.
    if let Some(namespace) = &plan.node_cgroups {
        rustix::thread::move_into_link_name_space(namespace.as_fd(), None).map_err(at(Step::Namespaces, 0))?;
    }
    // Hooks write to the root file system, also to one that the container cannot write to.
    pause(plan, ends, BEFORE_PIVOT)?;
    if plan.read_only_root {
        sys::mount_setattr(plan.root.as_fd(), c"", sys::ATTR_READ_ONLY, 0, false).map_err(at(Step::Root, 2))?;
    }
    pivot(plan.root.as_fd()).map_err(at(Step::Pivot, 0))?;
    rustix::process::umask(Mode::from_raw_mode(0o022));
    let (uid, first_id) = (plan.bounds.identity.uid, plan.bounds.first_id());
    let own = ends.console.as_ref().map(|console| terminal::open(console.as_fd(), uid, first_id));
    let own = own.transpose().map_err(at(Step::Terminal, 0))?;
    if let (Some(terminal), Some(file)) = (&own, console_file) {
        let flags = CLONE | OpenTreeFlags::AT_EMPTY_PATH;
        let mount = rustix::mount::open_tree(terminal, c"", flags).map_err(at(Step::Terminal, 0))?;
        attach(mount.as_fd(), file.as_fd()).map_err(at(Step::Terminal, 0))?;
    }
    if let Some(users) = &plan.bounds.users {
        users.enter().map_err(at(Step::Namespaces, 3))?;
        // The copies belong to the user namespace, and the kernel locks the mounts in them: none can be removed or
        // made writable.
        sys::unshare(UnshareFlags::NEWNS | UnshareFlags::NEWCGROUP).map_err(at(Step::Namespaces, 4))?;
    }
    pause(plan, ends, BEFORE_EXEC)?;
    match &own {
        Some(own) => streams([own, own, own], &ends.fault),
        None => streams(ends.stdio.each_ref(), &ends.fault),
    }
    .map_err(at(Step::Streams, 0))?;
    if own.is_some() {
        rustix::process::ioctl_tiocsctty(sys::borrow(0)).map_err(at(Step::Session, 0))?;
    }
    finish(&plan.bounds, &plan.program)
}

fn enter_running(join: &Join<'_>, ends: &Ends) -> Result<Infallible, Fault> {
    sys::reset_signals();
    wait(ends)?;
    join.profile.as_ref().map_or(Ok(()), Profile::choose).map_err(at(Step::AppArmor, 0))?;
    // Mounts and the process table were joined at the clone; network, host name and shared memory are the shim's own.
    let spaces = ThreadNameSpaceType::CONTROL_GROUP;
    rustix::thread::move_into_thread_name_spaces(join.container, spaces).map_err(at(Step::Namespaces, 0))?;
    if let Some(users) = &join.bounds.users {
        users.enter().map_err(at(Step::Namespaces, 3))?;
    }
    rustix::process::setsid().map_err(at(Step::Namespaces, 1))?;
    rustix::process::umask(Mode::from_raw_mode(0o022));
    streams(ends.stdio.each_ref(), &ends.fault).map_err(at(Step::Streams, 0))?;
    if join.terminal {
        rustix::process::ioctl_tiocsctty(sys::borrow(0)).map_err(at(Step::Session, 0))?;
    }
    finish(join.bounds, join.program)
}

fn enter_as_hook(place: Place<'_>, program: &Program, ends: &Ends) -> Result<Infallible, Fault> {
    sys::reset_signals();
    wait(ends)?;
    let entered = match place {
        Place::Node(all) => all.iter().try_for_each(|one| rustix::thread::move_into_link_name_space(one.as_fd(), None)),
        Place::Container(process) => {
            let spaces = ThreadNameSpaceType::MOUNT | ThreadNameSpaceType::CONTROL_GROUP;
            rustix::thread::move_into_thread_name_spaces(process, spaces)
        }
    };
    entered.map_err(at(Step::Namespaces, 0))?;
    rustix::process::setsid().map_err(at(Step::Namespaces, 1))?;
    rustix::process::umask(Mode::from_raw_mode(0o022));
    streams(ends.stdio.each_ref(), &ends.fault).map_err(at(Step::Streams, 0))?;
    execute(program)
}

fn finish(bounds: &Bounds, program: &Program) -> Result<Infallible, Fault> {
    // Still as root: the working directory may be another user's.
    rustix::process::chdir(&bounds.cwd).map_err(at(Step::WorkingDirectory, 0))?;
    verify::working_directory().map_err(differs)?;
    become_user(bounds)?;
    execute(program)
}

fn attach(mount: BorrowedFd<'_>, target: BorrowedFd<'_>) -> rustix::io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    rustix::mount::move_mount(mount, c"", target, c"", flags)
}

/// With a terminal, it returns the mount point for that, `/dev/console`. It is made before a volume can cover `/dev`.
fn build_root(plan: &Plan, has_terminal: bool) -> Result<Option<OwnedFd>, Fault> {
    let root = plan.root.as_fd();
    sys::mount_setattr(CWD, c"/", 0, libc::MS_PRIVATE, true).map_err(at(Step::Root, 0))?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    rustix::mount::move_mount(root, c"", CWD, &plan.attach_at, flags).map_err(at(Step::Root, 1))?;
    for (index, filesystem) in plan.filesystems.iter().enumerate() {
        make_filesystem(root, filesystem, plan.node_cgroups.is_some()).map_err(at(Step::Filesystem, index))?;
    }
    for (index, device) in plan.devices.iter().enumerate() {
        make_device(root, device).map_err(at(Step::Device, index))?;
    }
    make_device_links(root).map_err(at(Step::Device, plan.devices.len()))?;
    let console = has_terminal.then(|| terminal::make_mount_point(root)).transpose().map_err(at(Step::Terminal, 0))?;
    for (index, path) in plan.masked.iter().enumerate() {
        mask(root, path).map_err(at(Step::Mask, index))?;
    }
    for (index, path) in plan.read_only.iter().enumerate() {
        protect(root, path).map_err(at(Step::ReadOnly, index))?;
    }
    for (index, bind) in plan.binds.iter().enumerate() {
        let target = bind.target.ensure(root, Links::Follow).map_err(at(Step::Bind, index))?;
        if !bind.anywhere && root::is_reserved(root, target.as_fd()).map_err(at(Step::Bind, index))? {
            return Err(at(Step::Redirected, index)(Errno::PERM));
        }
        attach(bind.mount.as_fd(), target.as_fd()).map_err(at(Step::Bind, index))?;
    }
    match plan.cwd.ensure(root, Links::Follow) {
        // In a read-only volume nothing can be made; the change of directory will say so.
        Ok(_) | Err(Errno::ROFS) => {}
        Err(errno) => return Err(at(Step::Root, 3)(errno)),
    }
    Ok(console)
}

fn make_filesystem(root: BorrowedFd<'_>, filesystem: &Filesystem, node_cgroups: bool) -> rustix::io::Result<()> {
    let target = filesystem.target.ensure(root, Links::Refuse)?;
    let is_v2 = || rustix::fs::stat(c"/sys/fs/cgroup/cgroup.controllers").is_ok();
    if node_cgroups && filesystem.kind.as_c_str() == c"cgroup2" && is_v2() {
        return attach(rustix::mount::open_tree(CWD, c"/sys/fs/cgroup", CLONE)?.as_fd(), target.as_fd());
    }
    let context = rustix::mount::fsopen(&filesystem.kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_set_string(&context, c"source", &filesystem.kind)?;
    for (key, value) in &filesystem.options {
        match value {
            Some(value) => rustix::mount::fsconfig_set_string(&context, key, value)?,
            None => rustix::mount::fsconfig_set_flag(&context, key)?,
        }
    }
    rustix::mount::fsconfig_create(&context)?;
    let mount = rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, filesystem.attributes)?;
    attach(mount.as_fd(), target.as_fd())
}

fn make_device(root: BorrowedFd<'_>, device: &Device) -> rustix::io::Result<()> {
    let parent = device.parent.ensure(root, Links::Refuse)?;
    let mode = Mode::from_raw_mode(device.mode);
    rustix::fs::mknodat(&parent, &device.name, device.kind, mode, device.number)?;
    if device.user.is_none() && device.group.is_none() {
        return Ok(());
    }
    let (user, group) = (device.user.map(Uid::from_raw), device.group.map(Gid::from_raw));
    rustix::fs::chownat(&parent, &device.name, user, group, AtFlags::SYMLINK_NOFOLLOW)
}

fn make_device_links(root: BorrowedFd<'_>) -> rustix::io::Result<()> {
    let dev = root::open(root, c"/dev", OFlags::PATH | OFlags::DIRECTORY, Links::Refuse)?;
    for (to, name) in [
        (c"/proc/self/fd", c"fd"),
        (c"/proc/self/fd/0", c"stdin"),
        (c"/proc/self/fd/1", c"stdout"),
        (c"/proc/self/fd/2", c"stderr"),
        (c"pts/ptmx", c"ptmx"),
    ] {
        rustix::fs::symlinkat(to, &dev, name)?;
    }
    Ok(())
}

/// A path to hide or protect; one that does not exist, or is below a file, needs neither.
fn existing(root: BorrowedFd<'_>, path: &std::ffi::CStr) -> rustix::io::Result<Option<OwnedFd>> {
    match root::open(root, path, OFlags::PATH, Links::Refuse) {
        Ok(found) => Ok(Some(found)),
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
        Err(error) => Err(error),
    }
}

/// A detached, empty, read-only file system.
pub(crate) fn empty_directory() -> rustix::io::Result<OwnedFd> {
    let context = rustix::mount::fsopen(c"tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_set_flag(&context, c"ro")?;
    rustix::mount::fsconfig_create(&context)?;
    rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::MOUNT_ATTR_RDONLY)
}

fn mask(root: BorrowedFd<'_>, path: &std::ffi::CStr) -> rustix::io::Result<()> {
    let Some(target) = existing(root, path)? else { return Ok(()) };
    let status = rustix::fs::fstat(&target)?;
    let cover = if FileType::from_raw_mode(status.st_mode) == FileType::Directory {
        empty_directory()?
    } else {
        // The node's, before the pivot: an image's /dev/null may be anything.
        let null = rustix::mount::open_tree(CWD, c"/dev/null", CLONE)?;
        if rustix::fs::fstat(&null)?.st_rdev != rustix::fs::makedev(1, 3) {
            return Err(Errno::NODEV);
        }
        // The device still takes writes, but no change of its owner or mode.
        sys::mount_setattr(null.as_fd(), c"", sys::ATTR_READ_ONLY, 0, false)?;
        null
    };
    attach(cover.as_fd(), target.as_fd())
}

fn protect(root: BorrowedFd<'_>, path: &std::ffi::CStr) -> rustix::io::Result<()> {
    let Some(target) = existing(root, path)? else { return Ok(()) };
    let flags = CLONE | OpenTreeFlags::AT_EMPTY_PATH | OpenTreeFlags::AT_RECURSIVE;
    let copy = rustix::mount::open_tree(&target, c"", flags)?;
    sys::mount_setattr(copy.as_fd(), c"", sys::ATTR_READ_ONLY, 0, true)?;
    attach(copy.as_fd(), target.as_fd())
}

/// Makes an attached mount the root, and drops the old one.
pub(crate) fn pivot(root: BorrowedFd<'_>) -> rustix::io::Result<()> {
    rustix::process::fchdir(root)?;
    rustix::process::pivot_root(c".", c".")?;
    // The old root is now stacked on the new one; taking it away leaves no way back.
    rustix::mount::unmount(c".", UnmountFlags::DETACH)?;
    rustix::process::chdir(c"/")
}

/// Leaves exactly the three standard streams and the fault pipe open, so that no path below `/proc/self/fd` leads out.
fn streams(stdio: [&OwnedFd; 3], fault: &OwnedFd) -> rustix::io::Result<()> {
    for (number, end) in (0..).zip(stdio) {
        sys::duplicate_to(end.as_fd(), number, false)?;
    }
    sys::duplicate_to(fault.as_fd(), FAULT, true)?;
    sys::close_from(FAULT.cast_unsigned() + 1)
}

fn become_user(bounds: &Bounds) -> Result<(), Fault> {
    let privileges = |index| at(Step::Privileges, index);
    if bounds.no_new_privs {
        rustix::thread::set_no_new_privs(true).map_err(privileges(0))?;
    }
    for number in 0..64_u32 {
        let capability = CapabilitySet::from_bits_retain(1 << number);
        if bounds.capabilities & (1 << number) != 0 {
            continue;
        }
        match rustix::thread::remove_capability_from_bounding_set(capability) {
            // The kernel knows no capability of this number, nor of a greater one.
            Err(Errno::INVAL) => break,
            result => result.map_err(privileges(1))?,
        }
    }
    rustix::thread::set_keep_capabilities(true).map_err(privileges(4))?;
    let groups = &bounds.identity.groups;
    sys::set_groups(groups).map_err(at(Step::User, 0))?;
    let gid = Gid::from_raw_unchecked(bounds.identity.gid);
    rustix::thread::set_thread_res_gid(gid, gid, gid).map_err(at(Step::User, 1))?;
    let uid = Uid::from_raw_unchecked(bounds.identity.uid);
    rustix::thread::set_thread_res_uid(uid, uid, uid).map_err(at(Step::User, 2))?;
    // The exec computes both sets again, from the bounding set and the file; under no_new_privs they cannot grow, so a
    // user other than root keeps them until then, or file capabilities would be lost.
    let mut held = CapabilitySet::from_bits_retain(bounds.capabilities);
    if !bounds.no_new_privs && !bounds.filter.is_empty() {
        // Installing the filter needs it. It is not in the bounding set, so the exec drops it.
        held |= CapabilitySet::SYS_ADMIN;
    }
    let sets = CapabilitySets { effective: held, permitted: held, inheritable: CapabilitySet::empty() };
    rustix::thread::set_capabilities(None, sets).map_err(privileges(2))?;
    verify::identity(&bounds.identity).and_then(|()| verify::privileges(bounds, held)).map_err(differs)?;
    // After the change of user, which would clear it. A container must not outlive its shim: nobody would know of it.
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).map_err(privileges(3))?;
    // Last, so that a profile has to allow nothing of the runtime's but the exec.
    if bounds.filter.is_empty() { Ok(()) } else { sys::install_filter(&bounds.filter).map_err(at(Step::Filter, 0)) }
}

/// Tries the program's possible places as a shell does: a place without it is skipped, one that refuses is remembered.
fn execute(program: &Program) -> Result<Infallible, Fault> {
    let mut worst = libc::ENOENT;
    for candidate in &program.candidates {
        match sys::execve(candidate, &program.args, &program.env) {
            libc::ENOENT | libc::ENOTDIR => {}
            libc::EACCES => worst = libc::EACCES,
            other => return Err(Fault { step: Step::Exec, index: 0, errno: other }),
        }
    }
    Err(Fault { step: Step::Exec, index: 0, errno: worst })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::users::Identity;

    fn bounds(uid: u32, gid: u32, groups: u32) -> Bounds {
        Bounds {
            identity: Identity { uid, gid, groups: (1..=groups).collect(), home: String::new() },
            capabilities: CapabilitySet::KILL.bits(),
            no_new_privs: true,
            filter: Vec::new(),
            cwd: c"/".to_owned(),
            users: None,
            apparmor: None,
            env: Vec::new(),
            binary_env: std::collections::BTreeMap::new(),
        }
    }

    /// Users and capabilities belong to a thread.
    fn as_root_in_a_thread(test: impl FnOnce() + Send + 'static) {
        if rustix::process::geteuid().is_root() {
            std::thread::spawn(test).join().unwrap();
        }
    }

    #[test]
    fn a_change_of_user_without_effect_is_noticed() {
        let refused = Err(differs(Mismatch::Identity));
        for (uid, gid, groups, expected) in
            [(7, 8, 2, Ok(())), (7, 8, 2000, Ok(())), (u32::MAX, 8, 0, refused), (7, u32::MAX, 0, refused)]
        {
            as_root_in_a_thread(move || assert_eq!(become_user(&bounds(uid, gid, groups)), expected, "{uid}:{gid}"));
        }
    }

    #[test]
    fn other_groups_and_further_privileges_are_noticed() {
        as_root_in_a_thread(|| {
            let all = CapabilitySet::from_bits_retain(u64::MAX);
            let unlocked = Bounds { capabilities: u64::MAX, ..bounds(7, 8, 2) };
            if rustix::thread::no_new_privs() == Ok(false) {
                assert_eq!(verify::privileges(&unlocked, all), Err(Mismatch::Privileges));
            }
            become_user(&bounds(7, 8, 2)).unwrap();
            for groups in [vec![], vec![1], vec![1, 3], vec![1, 2, 3]] {
                assert_eq!(verify::identity(&Identity { groups, ..bounds(7, 8, 0).identity }), Err(Mismatch::Identity));
            }
            assert_eq!(verify::privileges(&bounds(7, 8, 2), CapabilitySet::empty()), Err(Mismatch::Privileges));
            assert_eq!(verify::privileges(&Bounds { capabilities: 0, ..unlocked }, all), Err(Mismatch::Privileges));
        });
    }

    #[test]
    fn a_profile_is_named_to_the_kernel_and_to_no_other_file() {
        let dir = std::env::temp_dir().join(format!("shim-profile-{}", std::process::id()));
        let marker = dir.join("thread-self/attr/apparmor/exec");
        std::fs::create_dir_all(marker.parent().unwrap()).unwrap();
        std::fs::write(&marker, "marker").unwrap();
        let proc = rustix::fs::open(&dir, OFlags::PATH, Mode::empty()).unwrap();
        assert_eq!(Profile { command: "exec other", proc }.choose(), Err(Errno::XDEV));
        assert_eq!(std::fs::read_to_string(marker).unwrap(), "marker");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn faults_survive_the_pipe() {
        for (number, step) in STEPS.into_iter().enumerate() {
            assert_eq!(step as usize, number);
            let fault = Fault { step, index: 7, errno: libc::EACCES };
            assert_eq!(Fault::decode(fault.encode()), Some(fault));
        }
        assert_eq!(Fault::decode([255; 8]), None);
    }
}
