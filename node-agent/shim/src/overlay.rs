//! A container's root file system: a detached overlay mount of its layers, so a crash leaves nothing to unmount.

use std::{
    ffi::CString,
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{CWD, Mode, OFlags},
    io::Errno,
    mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, OpenTreeFlags},
    thread::{LinkNameSpaceType, UnshareFlags},
};

use crate::{error::Refusal, protocol::ContainerSetup, sys, user_namespace::UserNamespace};

/// The longest value that fsconfig(2) takes.
const VALUE_MAX: usize = 255;
/// The longest option string that mount(2) takes on every architecture.
const OPTIONS_MAX: usize = 4095;
/// Makes `open_tree` return a detached copy of a mount.
pub(crate) const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

/// An error and what was being done.
type Failed = (Errno, String);

fn during(what: impl std::fmt::Display) -> impl FnOnce(Errno) -> Failed {
    move |error| (error, what.to_string())
}

/// Mounts the layers. In a user namespace their files belong to the pod's IDs.
pub(crate) fn mount(setup: &ContainerSetup, users: Option<&UserNamespace>) -> Result<OwnedFd, Refusal> {
    let stack = || match by_paths(setup) {
        // Kernels before 6.8 do not know the option for one layer.
        Err((Errno::INVAL, _)) => by_numbers(setup),
        result => result,
    };
    match users {
        None => stack(),
        Some(users) => in_mount_namespace(libc::MS_PRIVATE, || {
            setup.lower.iter().try_for_each(|layer| map_in_place(layer, users))?;
            stack()
        }),
    }
    .map_err(|(error, what)| Refusal::create(format!("mounting the root file system: {what}: {error}")))
}

/// Covers a layer with an idmapped mount of itself: before Linux 6.15 an overlay takes no detached mount.
fn map_in_place(layer: &Path, users: &UserNamespace) -> Result<(), Failed> {
    let map = || {
        let copy = rustix::mount::open_tree(CWD, layer, CLONE)?;
        sys::map_ids(copy.as_fd(), users.descriptor())?;
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
        rustix::mount::move_mount(&copy, "", CWD, layer, flags)
    };
    map().map_err(during(format_args!("idmapped mount of {} (needs Linux 5.19)", layer.display())))
}

/// Runs `work` in a mount namespace that is dropped afterwards, with all that was attached in it.
pub(crate) fn in_mount_namespace<T>(
    propagation: libc::c_ulong,
    work: impl FnOnce() -> Result<T, Failed>,
) -> Result<T, Failed> {
    let home = rustix::fs::open("/proc/thread-self/ns/mnt", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    let home = home.map_err(during("opening the mount namespace"))?;
    sys::unshare(UnshareFlags::NEWNS).map_err(during("creating a mount namespace"))?;
    let private = sys::mount_setattr(CWD, c"/", 0, propagation, true).map_err(during("making mounts private"));
    let result = private.and_then(|()| work());
    rustix::thread::move_into_link_name_space(home.as_fd(), Some(LinkNameSpaceType::Mount))
        .map_err(during("returning to the node's mount namespace"))?;
    result
}

fn with_options<'a>(options: impl IntoIterator<Item = (&'a str, &'a Path)>) -> Result<OwnedFd, Failed> {
    let context = rustix::mount::fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).map_err(during("overlay"))?;
    for (key, value) in options.into_iter().chain([("source", Path::new("overlay"))]) {
        rustix::mount::fsconfig_set_string(&context, key, value)
            .map_err(during(format_args!("{key} {}", value.display())))?;
    }
    rustix::mount::fsconfig_create(&context).map_err(during("create"))?;
    rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty()).map_err(during("mount"))
}

fn by_paths(setup: &ContainerSetup) -> Result<OwnedFd, Failed> {
    let lower = setup.lower.iter().map(|layer| ("lowerdir+", layer.as_path()));
    with_options(lower.chain([("upperdir", setup.upper.as_path()), ("workdir", setup.work.as_path())]))
}

/// For older kernels, which take all layers in one option: every directory is opened, and named by its descriptor's
/// number relative to `/proc/self/fd`.
fn by_numbers(setup: &ContainerSetup) -> Result<OwnedFd, Failed> {
    // No layer has more than four digits and a separator.
    if setup.lower.len() * 5 <= VALUE_MAX {
        return with_numbers(setup, |[lower, upper, work]| {
            with_options([("lowerdir", lower), ("upperdir", upper), ("workdir", work)].map(|(k, v)| (k, Path::new(v))))
        });
    }
    // Only mount(2) takes a longer list, and it needs a mount point.
    in_mount_namespace(libc::MS_PRIVATE, || {
        with_numbers(setup, |[lower, upper, work]| {
            let options = CString::new(format!("lowerdir={lower},upperdir={upper},workdir={work}")).ok();
            let options = options.filter(|options| options.count_bytes() <= OPTIONS_MAX);
            let what = format!("{} layers", setup.lower.len());
            let options = options.ok_or(Errno::TOOBIG).map_err(during(&what))?;
            rustix::mount::mount("overlay", &setup.attach_at, "overlay", MountFlags::empty(), options.as_c_str())
                .and_then(|()| rustix::mount::open_tree(CWD, &setup.attach_at, CLONE))
                .map_err(during(&what))
        })
    })
}

fn with_numbers(
    setup: &ContainerSetup,
    mount: impl FnOnce([&str; 3]) -> Result<OwnedFd, Failed>,
) -> Result<OwnedFd, Failed> {
    let open = |path: &PathBuf| {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        rustix::fs::open(path, flags, Mode::empty()).map_err(during(path.display()))
    };
    let lower = setup.lower.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let (upper, work) = (open(&setup.upper)?, open(&setup.work)?);
    let number = |directory: &OwnedFd| directory.as_raw_fd().to_string();
    let list = lower.iter().map(number).collect::<Vec<_>>().join(":");
    let place = |path: &'static str| rustix::process::chdir(path).map_err(during(path));
    place("/proc/self/fd")?;
    let result = mount([&list, &number(&upper), &number(&work)]);
    place("/")?;
    result
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Read};

    use super::*;
    use crate::root::{self, Links};

    #[test]
    fn layers_stack_by_path_and_by_number() {
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = std::env::temp_dir().join(format!("shim-overlay-{}", std::process::id()));
        let mut setup: ContainerSetup = serde_json::from_value(serde_json::json!({
            "lower": [], "upper": "", "work": "", "attach_at": "", "read_only_root": false, "args": [], "env": [],
            "cwd": "/", "user": {"name": "", "gid": null, "non_root": false, "groups": [], "strict_groups": false},
            "filesystems": [], "devices": [], "masked_paths": [], "read_only_paths": [], "binds": [],
            "capabilities": 0, "no_new_privs": false, "seccomp": [], "private_pid": true, "oom_score_adj": null,
            "cgroup2": null, "cgroup_procs": [], "oom_events": null, "log_path": "",
        }))
        .unwrap();
        let ways = [("paths", by_paths as fn(&_) -> _, 40), ("numbers", by_numbers, 40), ("many", by_numbers, 200)];
        for (name, mount, count) in ways {
            let base = dir.join(name);
            let folder = |layer: &str| {
                std::fs::create_dir_all(base.join(layer)).unwrap();
                base.join(layer)
            };
            setup.lower = (0..count).map(|layer| folder(&format!("layer-{layer}"))).collect();
            (setup.upper, setup.work, setup.attach_at) = (folder("upper"), folder("work"), folder("root"));
            std::fs::write(setup.lower[0].join("file"), "top").unwrap();
            std::fs::write(setup.lower[count - 1].join("file"), "bottom").unwrap();
            std::fs::write(setup.lower[count - 1].join("deep"), "x").unwrap();
            let root: OwnedFd = mount(&setup).unwrap();
            let read = |path: &std::ffi::CStr| {
                let mut text = String::new();
                let file = root::open(root.as_fd(), path, OFlags::RDONLY, Links::Follow).unwrap();
                File::from(file).read_to_string(&mut text).unwrap();
                text
            };
            assert_eq!((read(c"file").as_str(), read(c"/deep").as_str()), ("top", "x"), "by {name}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }
}
