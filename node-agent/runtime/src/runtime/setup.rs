//! Translates a container spec into the shim's instructions. All start-up policy is here, and its only I/O is listing
//! the node's devices for privileged containers.

use std::{
    collections::{HashMap, HashSet},
    ffi::OsString,
    fs,
    path::{Component, Path, PathBuf},
};

use super::{
    ContainerSpec, Error, Propagation, Seccomp, StartError, StartReason, capabilities, devices,
    protocol::{BindSetup, ContainerSetup, DeviceSetup, FilesystemSetup, UserSetup},
    record::SandboxRecord,
    seccomp,
};
use crate::{
    cgroup::{ControllerView, Placement},
    image::ImageConfig,
};

pub(super) const READ_ONLY: u32 = 1;
pub(super) const NO_SUID: u32 = 2;
pub(super) const NO_DEV: u32 = 4;
pub(super) const NO_EXEC: u32 = 8;
pub(super) const STRICT_ACCESS_TIME: u32 = 0x20;
const TTY_GROUP: u32 = 5;
/// The kernel's limit on a path. It also bounds what the shim allocates for a path's parts.
const PATH_MAX: usize = 4095;

/// Hidden from unprivileged containers, as other runtimes do.
const MASKED: [&str; 13] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
    "/sys/kernel/security",
];
const PROTECTED: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// (name, major, minor)
const DEVICES: [(&str, u32, u32); 6] =
    [("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];

/// Where the pieces of one container lie on the node.
#[derive(Debug, Clone)]
pub(super) struct Places {
    /// Writes of the container.
    pub(super) upper: PathBuf,
    pub(super) work: PathBuf,
    /// Where the root file system is attached.
    pub(super) attach_at: PathBuf,
    /// The pod's shared memory.
    pub(super) shm: PathBuf,
}

/// What the node contributes.
#[derive(Debug)]
pub(super) struct Node<'a> {
    /// Capabilities that can be handed on.
    pub(super) capabilities: u64,
    /// The hierarchies to show under `/sys/fs/cgroup`.
    pub(super) cgroup_views: &'a [ControllerView],
    /// Its host name, which pods on its network have too.
    pub(super) hostname: String,
    /// The loaded AppArmor profile for this container.
    pub(super) apparmor: Option<String>,
}

pub(super) fn has_private_pid(pod: &SandboxRecord, spec: &ContainerSpec) -> bool {
    !pod.spec.host_pid && !pod.share_pid && spec.pid_namespace_of.is_none()
}

/// Privileges in a user namespace do not reach the node's devices.
pub(super) fn has_all_devices(pod: &SandboxRecord, spec: &ContainerSpec) -> bool {
    spec.security.privileged && pod.first_id.is_none()
}

/// Says what the shim must do to start `spec` in `pod`.
pub(super) fn container(
    pod: &SandboxRecord,
    spec: &ContainerSpec,
    node: &Node<'_>,
    places: Places,
    placement: Placement,
) -> Result<ContainerSetup, Error> {
    let security = &spec.security;
    let config = &spec.image.config;
    let held = capabilities::of(security, node.capabilities)?;
    let open = security.privileged || security.unmasked_proc;
    let seccomp = match (&spec.seccomp_profile, security.seccomp) {
        _ if security.privileged => Vec::new(),
        (Some(profile), _) => {
            profile.compile(held).map_err(|message| StartError { reason: StartReason::Create, message })?
        }
        (None, Seccomp::RuntimeDefault) => seccomp::default_filter(held, spec.refuse_socketcall),
        (None, Seccomp::Unconfined) => Vec::new(),
    };
    // An overlay takes no directory twice, and the topmost copy of a layer hides the others.
    let mut seen = HashSet::new();
    let mut read_only_paths = if open { Vec::new() } else { owned(&PROTECTED) };
    if !security.privileged {
        read_only_paths.push("/sys/fs/cgroup".to_owned());
    }
    let usual = if has_all_devices(pod, spec) { host_devices(Path::new("/dev"))? } else { default_devices() };
    Ok(ContainerSetup {
        lower: spec.image.layers.iter().rev().filter(|layer| seen.insert(*layer)).cloned().collect(),
        upper: places.upper,
        work: places.work,
        attach_at: places.attach_at,
        read_only_root: security.read_only_root,
        node_cgroups: security.privileged && pod.first_id.is_none(),
        args: command(spec, config)?,
        env: environment(if pod.spec.hostname.is_empty() { &node.hostname } else { &pod.spec.hostname }, spec, config)?,
        binary_env: spec.binary_env.clone(),
        cwd: working_dir(spec, config)?,
        user: user(spec, config)?,
        filesystems: filesystems(security.privileged, node.cgroup_views, pod.first_id.unwrap_or(0)),
        devices: devices::add_granted(usual, &spec.devices),
        masked_paths: if open { Vec::new() } else { owned(&MASKED) },
        read_only_paths,
        binds: binds(pod, spec, places.shm)?,
        capabilities: held,
        no_new_privs: !security.allow_privilege_escalation,
        seccomp,
        private_pid: has_private_pid(pod, spec),
        // Never the shim's own score, which a new process inherits.
        oom_score_adj: spec.resources.oom_score_adj.or(Some(0)),
        cgroup2: placement.cgroup2,
        cgroup_procs: placement.procs,
        oom_events: placement.oom_events,
        log_path: spec.log_path.clone(),
        stdin: spec.stdin,
        terminal: spec.terminal,
        pid_namespace_of: spec.pid_namespace_of.clone(),
        apparmor: node.apparmor.clone(),
        partial_last_line: spec.partial_last_line,
        oci: None,
        hooks: spec.hooks.iter().map(super::Hook::setup).collect(),
        annotations: spec.annotations.clone(),
        node_namespaces: if spec.hooks.is_empty() { PathBuf::new() } else { devices::node_namespaces() },
    })
}

fn owned(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

/// A command replaces entrypoint and default arguments; arguments alone replace only the default ones.
fn command(spec: &ContainerSpec, config: &ImageConfig) -> Result<Vec<String>, Error> {
    let (program, args) = match (spec.command.is_empty(), spec.args.is_empty()) {
        (false, _) => (&spec.command, &spec.args),
        (true, false) => (&config.entrypoint, &spec.args),
        (true, true) => (&config.entrypoint, &config.cmd),
    };
    let all: Vec<_> = program.iter().chain(args).cloned().collect();
    if all.is_empty() {
        return Err(Error::Invalid(format!("no command specified: image {} has none either", spec.image.reference)));
    }
    Ok(all)
}

/// As in containerd: the defaults, then the image's, then the pod's. Later lines win, each name appears once, and a name
/// without a value removes it. The shim adds `PATH` and `HOME` where they are missing.
fn environment(hostname: &str, spec: &ContainerSpec, config: &ImageConfig) -> Result<Vec<String>, Error> {
    let mut lines: Vec<Option<String>> = Vec::new();
    let mut places: HashMap<String, usize> = HashMap::new();
    let mut set = |name: &str, value: Option<&str>| {
        let (place, line) =
            (*places.entry(name.to_owned()).or_insert(lines.len()), value.map(|it| format!("{name}={it}")));
        match lines.get_mut(place) {
            Some(earlier) => *earlier = line,
            None => lines.push(line),
        }
    };
    set("TERM", spec.terminal.then_some("xterm"));
    set("HOSTNAME", Some(hostname));
    for line in &config.env {
        match line.split_once('=') {
            Some((name, value)) => set(name, Some(value)),
            None => set(line, None),
        }
    }
    for (name, value) in &spec.env {
        if name.is_empty() || name.contains('=') {
            return Err(Error::Invalid(format!("{name:?} is not a valid environment variable name")));
        }
        // The shim would refuse it too, but with a message that shows the value.
        if value.contains('\0') {
            return Err(Error::Invalid(format!("the variable {name} contains a zero byte: mount its value as a file")));
        }
        set(name, Some(value));
    }
    Ok(lines.into_iter().flatten().collect())
}

fn working_dir(spec: &ContainerSpec, config: &ImageConfig) -> Result<String, Error> {
    let wanted = spec.working_dir.as_deref().filter(|dir| !dir.is_empty()).unwrap_or(&config.working_dir);
    let dir = if wanted.is_empty() { "/" } else { wanted };
    if !dir.starts_with('/') {
        return Err(Error::Invalid(format!("working directory \"{dir:.256}\" is not absolute")));
    }
    clean(Path::new(dir)).map(|path| path.to_string_lossy().into_owned())
}

/// The shim checks the IDs again, with those from the image's account files. But a pod's shim may be older.
fn user(spec: &ContainerSpec, config: &ImageConfig) -> Result<UserSetup, Error> {
    let security = &spec.security;
    let name = security.run_as_user.map_or_else(|| config.user.clone(), |uid| uid.to_string());
    let is_out_of_range = |id: &&str| {
        let digits = id.trim_prefix(['+', '-']);
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number && !id.parse::<i32>().is_ok_and(|id| id >= 0)
    };
    if let Some(id) = name.split(':').take(if security.run_as_group.is_some() { 1 } else { 2 }).find(is_out_of_range) {
        let fix = "correct the image's USER, or set runAsUser";
        return Err(Error::Invalid(format!("ID {id:.32} is not between 0 and {}: {fix}", i32::MAX)));
    }
    Ok(UserSetup {
        name,
        gid: security.run_as_group,
        non_root: security.run_as_non_root,
        groups: security.supplemental_groups.clone(),
        strict_groups: security.strict_groups,
        keep_primary_group: spec.keep_primary_group,
    })
}

fn filesystem(kind: &str, target: &str, options: &[(&str, &str)], attributes: u32) -> FilesystemSetup {
    let option = |(key, value): &(&str, &str)| ((*key).to_owned(), Some((*value).to_owned()));
    FilesystemSetup {
        kind: kind.to_owned(),
        target: target.to_owned(),
        options: options.iter().map(option).collect(),
        attributes,
    }
}

fn filesystems(privileged: bool, views: &[ControllerView], first_id: u32) -> Vec<FilesystemSetup> {
    let quiet = NO_SUID | NO_DEV | NO_EXEC;
    let shown = if privileged { quiet } else { quiet | READ_ONLY };
    let tty_group = (first_id + TTY_GROUP).to_string();
    let terminals = [("ptmxmode", "0666"), ("mode", "0620"), ("gid", tty_group.as_str())];
    let mut list = vec![
        filesystem("proc", "/proc", &[], quiet),
        filesystem("tmpfs", "/dev", &[("mode", "755"), ("size", "65536k")], NO_SUID | STRICT_ACCESS_TIME),
        filesystem("devpts", "/dev/pts", &terminals, NO_SUID | NO_EXEC),
        filesystem("mqueue", "/dev/mqueue", &[], quiet),
        filesystem("sysfs", "/sys", &[], shown),
    ];
    match views {
        [ControllerView { controllers: None, .. }] => list.push(filesystem("cgroup2", "/sys/fs/cgroup", &[], shown)),
        views => {
            list.push(filesystem("tmpfs", "/sys/fs/cgroup", &[("mode", "755"), ("size", "64k")], quiet));
            for view in views {
                let target = format!("/sys/fs/cgroup/{}", view.folder);
                list.push(match &view.controllers {
                    None => filesystem("cgroup2", &target, &[], shown),
                    Some(names) => FilesystemSetup {
                        options: names.iter().map(|name| (name.clone(), None)).collect(),
                        ..filesystem("cgroup", &target, &[], shown)
                    },
                });
            }
        }
    }
    list
}

fn default_devices() -> Vec<DeviceSetup> {
    let device = |(path, major, minor): &(&str, u32, u32)| DeviceSetup {
        path: (*path).to_owned(),
        major: *major,
        minor: *minor,
        mode: 0o666,
        ..DeviceSetup::default()
    };
    DEVICES.iter().map(device).collect()
}

/// All devices of the node, for a privileged container.
fn host_devices(dev: &Path) -> Result<Vec<DeviceSetup>, Error> {
    let mut found = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let entries = match fs::read_dir(dev.join(&folder)) {
            Ok(entries) => entries,
            // Devices come and go.
            Err(_) if !folder.as_os_str().is_empty() => continue,
            Err(error) => return Err(Error::io("/dev")(error)),
        };
        for entry in entries.flatten() {
            let path = folder.join(entry.file_name());
            let Ok(metadata) = entry.metadata() else { continue };

            // A container has its own of these two.
            let is_own = path == Path::new("ptmx") || path == Path::new("console");
            if metadata.is_dir() && !["pts", "shm", "mqueue", "fd"].map(OsString::from).contains(&entry.file_name()) {
                folders.push(path);
            } else if !is_own {
                found.extend(super::Device::of_file(&metadata, &path).map(|device| device.setup(false)));
            }
        }
    }
    Ok(found)
}

fn binds(pod: &SandboxRecord, spec: &ContainerSpec, shm: PathBuf) -> Result<Vec<BindSetup>, Error> {
    let shared_memory =
        BindSetup { source: shm, target: PathBuf::from("/dev/shm"), owned_by_pod: true, ..BindSetup::default() };
    let mut volumes = Vec::new();
    for mount in &spec.mounts {
        let target = clean(&mount.target)?;
        let at = mount.target.display();
        if target.starts_with("/proc") && !spec.security.privileged {
            return Err(Error::Invalid(format!("mount path {at} is inside /proc")));
        }
        if mount.propagation == Propagation::Bidirectional && !spec.security.privileged {
            let text = format!("mount {at}: bidirectional propagation needs a privileged container");
            return Err(Error::Invalid(text));
        }
        if mount.propagation == Propagation::Bidirectional && pod.first_id.is_some() {
            return Err(Error::Invalid(format!("mount {at}: bidirectional propagation needs hostUsers: true")));
        }
        volumes.push(BindSetup {
            attributes: attributes(spec.mount_options.get(&target).map_or(&[], Vec::as_slice))?,
            owned_by_pod: false,
            source: mount.source.clone(),
            target,
            read_only: mount.read_only,
            recursive_read_only: mount.recursive_read_only,
            from_host: mount.propagation == Propagation::HostToContainer,
            to_host: mount.propagation == Propagation::Bidirectional,
        });
    }
    // A mount over a parent would hide what was mounted below it before.
    volumes.sort_by_key(|bind| bind.target.components().count());
    Ok(std::iter::once(shared_memory).chain(volumes).collect())
}

fn attributes(options: &[String]) -> Result<u32, Error> {
    options.iter().try_fold(0, |all, option| match option.as_str() {
        "noexec" => Ok(all | NO_EXEC),
        "nodev" => Ok(all | NO_DEV),
        "nosuid" => Ok(all | NO_SUID),
        other => Err(Error::Invalid(format!("unknown bind mount option {other:?}: use noexec, nodev or nosuid"))),
    })
}

/// The path without `.` and doubled slashes; `..` would let an image's links decide where it leads.
fn clean(path: &Path) -> Result<PathBuf, Error> {
    if path.as_os_str().len() > PATH_MAX {
        let path = path.to_string_lossy();
        return Err(Error::Invalid(format!("path {path:.64}... in the container is longer than {PATH_MAX} bytes")));
    }
    if !path.is_absolute() {
        return Err(Error::Invalid(format!("path {} in the container is not absolute", path.display())));
    }
    let mut cleaned = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir => {
                return Err(Error::Invalid(format!("path {} in the container contains \"..\"", path.display())));
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    Ok(cleaned)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        image::Image,
        runtime::{Mount, SandboxSpec, Security},
    };

    fn spec() -> ContainerSpec {
        let config = ImageConfig {
            entrypoint: owned(&["/entry"]),
            cmd: owned(&["default"]),
            env: owned(&["PATH=/bin", "A=image"]),
            working_dir: "/srv/".to_owned(),
            user: "web".to_owned(),
            stop_signal: None,
        };
        let image = Image {
            reference: "docker.io/library/test:1".to_owned(),
            id: "sha256:0".to_owned(),
            repo_digest: None,
            size: 0,
            config,
            layers: vec!["/low".into(), "/high".into()],
        };
        ContainerSpec::new("c", 0, Arc::new(image), "/log")
    }

    fn setup(spec: &ContainerSpec) -> Result<ContainerSetup, Error> {
        setup_in("pod-0", spec)
    }

    fn setup_in(hostname: &str, spec: &ContainerSpec) -> Result<ContainerSetup, Error> {
        let sandbox = SandboxSpec { hostname: hostname.to_owned(), ..SandboxSpec::default() };
        let places = Places { upper: "/u".into(), work: "/w".into(), attach_at: "/r".into(), shm: "/s".into() };
        let node = Node { capabilities: u64::MAX, cgroup_views: &[], hostname: "node-0".to_owned(), apparmor: None };
        container(&SandboxRecord::new(sandbox), spec, &node, places, Placement::default())
    }

    #[test]
    fn command_and_arguments_replace_the_images() {
        let check = |command: &[&str], args: &[&str], expect: &[&str]| {
            let spec = ContainerSpec { command: owned(command), args: owned(args), ..spec() };
            assert_eq!(setup(&spec).unwrap().args, expect, "{command:?} {args:?}");
        };
        check(&[], &[], &["/entry", "default"]);
        check(&[], &["x"], &["/entry", "x"]);
        check(&["/other"], &[], &["/other"]);
        check(&["/other"], &["x"], &["/other", "x"]);
    }

    #[test]
    fn the_environment_is_the_images_then_the_pods() {
        let spec = ContainerSpec { env: vec![("A".into(), "pod".into()), ("B".into(), "b=c".into())], ..spec() };
        assert_eq!(setup(&spec).unwrap().env, ["HOSTNAME=pod-0", "PATH=/bin", "A=pod", "B=b=c"]);
    }

    #[test]
    fn a_zero_byte_is_refused_without_showing_the_value() {
        let spec = ContainerSpec { env: vec![("KEY".into(), "secret\0".into())], ..spec() };
        let refusal = setup(&spec).unwrap_err().to_string();
        assert!(refusal.contains("KEY") && !refusal.contains("secret"), "{refusal}");
    }

    #[test]
    fn the_host_name_and_the_terminal_are_defaults_that_an_image_can_change() {
        let env = |hostname: &str, lines: &[&str]| {
            let spec = ContainerSpec { terminal: true, ..with_config(|config| config.env = owned(lines)) };
            setup_in(hostname, &spec).unwrap().env
        };
        assert_eq!(env("", &[]), ["TERM=xterm", "HOSTNAME=node-0"]);
        assert_eq!(env("pod-0", &["HOSTNAME=0.0.0.0", "TERM=dumb"]), ["TERM=dumb", "HOSTNAME=0.0.0.0"]);
        assert_eq!(env("pod-0", &["A=1", "A", "TERM"]), ["HOSTNAME=pod-0"]);
    }

    fn with_config(change: impl FnOnce(&mut ImageConfig)) -> ContainerSpec {
        let mut spec = spec();
        change(&mut Arc::make_mut(&mut spec.image).config);
        spec
    }

    #[test]
    fn an_images_ids_out_of_range_never_reach_a_shim() {
        for user in ["4294967295", "+4294967295", "2147483648", "99999999999999999999", "-1", "7:4294967295"] {
            let mut spec = with_config(|config| config.user = user.to_owned());
            assert!(setup(&spec).is_err_and(|error| error.to_string().contains("not between 0 and")), "{user}");
            spec.security.run_as_user = Some(2_147_483_647);
            assert!(setup(&spec).is_ok(), "{user}");
        }
    }

    #[test]
    fn large_settings_of_an_image_cost_little() {
        for start in ["/", ""] {
            let spec = with_config(|config| config.working_dir = format!("{start}{}", "a/".repeat(4096)));
            assert!(setup(&spec).is_err_and(|error| error.to_string().len() < 512));
        }
        // A search of the earlier names for each one would take minutes.
        let spec = with_config(|config| config.env = (0..200_000).map(|number| format!("{number:06}=")).collect());
        assert_eq!(setup(&spec).unwrap().env.len(), 200_001);
    }

    #[test]
    fn defaults_are_strict_and_privileges_open_them() {
        let plain = setup(&spec()).unwrap();
        assert_eq!(plain.lower, [PathBuf::from("/high"), PathBuf::from("/low")]);
        assert_eq!((plain.cwd.as_str(), plain.user.name.as_str()), ("/srv", "web"));
        for path in ["/proc/kcore", "/sys/devices/virtual/powercap"] {
            assert!(plain.masked_paths.contains(&path.to_owned()), "{path}");
        }
        assert!(!plain.seccomp.is_empty() && plain.private_pid && !plain.no_new_privs);
        let security = Security { privileged: true, run_as_user: Some(7), ..Security::default() };
        let privileged = setup(&ContainerSpec { security, ..spec() }).unwrap();
        assert!(privileged.masked_paths.is_empty() && privileged.seccomp.is_empty());
        assert_eq!((privileged.capabilities, privileged.user.name.as_str()), (u64::MAX, "7"));
        assert!(privileged.devices.len() > plain.devices.len());
    }

    #[test]
    fn a_device_of_the_node_keeps_its_group() {
        if !nix::unistd::geteuid().is_root() {
            return;
        }
        let dev = tempfile::tempdir().unwrap();
        let (path, mode) = (dev.path().join("null"), rustix::fs::Mode::from_raw_mode(0o600));
        let (kind, number) = (rustix::fs::FileType::CharacterDevice, rustix::fs::makedev(1, 3));
        rustix::fs::mknodat(rustix::fs::CWD, &path, kind, mode, number).unwrap();
        std::os::unix::fs::chown(&path, None, Some(44)).unwrap();
        assert_eq!(host_devices(dev.path()).unwrap()[0].group, Some(44));
    }

    #[test]
    fn volumes_are_mounted_parents_first_and_not_over_proc() {
        let mounts = vec![Mount::new("/2", "/a/b/c", true), Mount::new("/1", "/a//b/", false)];
        let found = setup(&ContainerSpec { mounts, ..spec() }).unwrap().binds;
        let targets: Vec<_> = found.iter().map(|bind| bind.target.to_str().unwrap()).collect();
        assert_eq!(targets, ["/dev/shm", "/a/b", "/a/b/c"]);
        for target in ["relative", "/a/../b", "/proc/sys"] {
            let mounts = vec![Mount::new("/1", target, false)];
            assert!(matches!(setup(&ContainerSpec { mounts, ..spec() }), Err(Error::Invalid(_))), "{target}");
        }
    }
}
