//! Translates the shim's instructions into the `config.json` of the OCI runtime specification.
//!
//! The runtime gets the pod's network, IPC and UTS namespaces from the shim, and a cgroup that has its limits already, also those
//! on huge pages.

use std::{collections::BTreeMap, path::Path};

use serde_json::{Value, json};

use crate::{
    cgroup::AllowedDevice,
    runtime::{
        ContainerSpec, SandboxSpec, capabilities, cdi,
        devices::allowed,
        protocol::{BindSetup, ContainerSetup, DeviceSetup, FilesystemSetup, HookSetup, PAUSE},
        record::SandboxRecord,
        seccomp,
        setup::{NO_DEV, NO_EXEC, NO_SUID, READ_ONLY, STRICT_ACCESS_TIME, has_all_devices},
    },
};

const OCI_VERSION: &str = "1.0.2";
const CGROUPS: &str = "/sys/fs/cgroup";
/// The user and group of Kubernetes' pause container.
const PAUSE_ID: u32 = 65535;
/// The shim runs the later hooks: a runtime would put `poststop` off until the container is removed, after its successor's start.
const RUNTIME_STAGES: [&str; 4] = ["prestart", "createRuntime", "createContainer", "startContainer"];
const MOUNT_FLAGS: [(u32, &str); 5] = [
    (READ_ONLY, "ro"),
    (NO_SUID, "nosuid"),
    (NO_DEV, "nodev"),
    (NO_EXEC, "noexec"),
    (STRICT_ACCESS_TIME, "strictatime"),
];

/// Where a container belongs.
pub(super) struct Place<'a> {
    pub(super) pod: &'a SandboxRecord,
    pub(super) id: &'a str,
    /// Its cgroup.
    pub(super) group: &'a Path,
    /// The ID of the pod's gVisor sandbox.
    pub(super) sandbox: Option<&'a str>,
}

/// The container that holds a gVisor sandbox, which takes the addresses and routes of the pod's network namespace.
pub(super) fn sandbox(pod: &SandboxSpec, id: &str, group: &Path) -> Value {
    json!({
        "ociVersion": OCI_VERSION,
        "root": { "path": "root", "readonly": true },
        "hostname": pod.hostname,
        "process": {
            "args": [format!("/{PAUSE}"), PAUSE],
            "cwd": "/",
            "user": { "uid": PAUSE_ID, "gid": PAUSE_ID },
            "noNewPrivileges": true,
            "capabilities": {},
        },
        "annotations": gvisor_annotations("sandbox", id),
        "linux": {
            "cgroupsPath": absolute(group),
            "namespaces": [
                { "type": "network", "path": pod.netns.as_deref().map(Path::to_string_lossy) },
                { "type": "mount" },
                { "type": "pid" },
            ],
        },
    })
}

pub(super) fn container(place: &Place<'_>, spec: &ContainerSpec, setup: &ContainerSetup) -> Value {
    // Every field is named, so that a new one cannot be left out unnoticed. The shim sees to those that are not used here.
    #[rustfmt::skip]
    let ContainerSetup {
        attach_at, read_only_root, args, cwd, filesystems, devices, masked_paths, read_only_paths, binds, no_new_privs,
        private_pid, terminal, pid_namespace_of, apparmor, capabilities: held, seccomp: filter, hooks, annotations,
        node_cgroups,
        lower: _, upper: _, work: _, env: _, user: _, oom_score_adj: _, cgroup2: _, cgroup_procs: _, oom_events: _,
        log_path: _, stdin: _, partial_last_line: _, oci: _, node_namespaces: _, binary_env: _,
    } = setup;
    let names = capabilities::names(*held);
    // A terminal's is made by the runtime.
    let devices: Vec<&DeviceSetup> = devices.iter().filter(|device| device.path != "console").collect();
    let rules = device_rules(has_all_devices(place.pod, spec), &devices, &allowed(spec));
    // These devices have been added already, and NVIDIA's runtime would add them and their hooks again.
    let annotations: BTreeMap<_, _> = annotations.iter().filter(|(key, _)| !key.starts_with(cdi::ANNOTATION)).collect();
    let mut config = json!({
        "ociVersion": OCI_VERSION,
        "root": { "path": attach_at.to_string_lossy(), "readonly": read_only_root },
        "process": {
            "terminal": terminal,
            "args": args,
            "cwd": cwd,
            "noNewPrivileges": no_new_privs,
            "capabilities": { "bounding": names, "effective": names, "permitted": names },
        },
        "mounts": mounts(filesystems, binds, spec.security.privileged),
        "hooks": runtime_hooks(hooks),
        "annotations": annotations,
        "linux": {
            "cgroupsPath": absolute(place.group),
            "namespaces": namespaces(place, *private_pid, pid_namespace_of.as_deref(), *node_cgroups),
            "rootfsPropagation": if binds.iter().any(|bind| bind.to_host) { "rshared" } else { "rslave" },
            "maskedPaths": masked_paths,
            "readonlyPaths": read_only_paths,
            "devices": devices.iter().copied().map(device).collect::<Vec<_>>(),
            "resources": { "devices": rules },
        },
    });
    if let Some(sandbox) = place.sandbox {
        // No hook reads a plugin's annotations here, and gVisor would take some for its flags.
        config["annotations"] = gvisor_annotations("container", sandbox);
        config["hostname"] = json!(place.pod.spec.hostname);
        // gVisor's own filter around the sandbox is its default profile, for both seccomp and AppArmor.
        return config;
    }
    if !filter.is_empty() {
        let own = spec.seccomp_profile.as_ref().map(|profile| profile.to_oci(*held));
        config["linux"]["seccomp"] = own.unwrap_or_else(|| seccomp::default_profile(*held, spec.refuse_socketcall));
    }
    if let Some(profile) = apparmor {
        config["process"]["apparmorProfile"] = json!(profile);
    }
    config
}

/// containerd's, by which gVisor tells a pod's containers from its sandbox.
fn gvisor_annotations(kind: &str, sandbox: &str) -> Value {
    json!({ "io.kubernetes.cri.container-type": kind, "io.kubernetes.cri.sandbox-id": sandbox })
}

fn runtime_hooks(hooks: &[HookSetup]) -> BTreeMap<&str, Vec<Value>> {
    let mut stages: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for HookSetup { stage, path, args, env, timeout } in hooks {
        if RUNTIME_STAGES.contains(&stage.as_str()) {
            let hook = json!({ "path": path, "args": args, "env": env, "timeout": timeout });
            stages.entry(stage.as_str()).or_default().push(hook);
        }
    }
    stages
}

fn absolute(group: &Path) -> String {
    format!("/{}", group.display())
}

fn namespaces(place: &Place<'_>, private_pid: bool, target: Option<&str>, node_cgroups: bool) -> Vec<Value> {
    let pid = match place.sandbox {
        // To gVisor a path is only a name. A container without one is in the namespace of the sandbox's first process.
        Some(_) if place.pod.share_pid => None,
        Some(_) => Some(json!({ "type": "pid", "path": format!("/{}", target.unwrap_or(place.id)) })),
        None => private_pid.then(|| json!({ "type": "pid" })),
    };
    let cgroup = (!node_cgroups).then(|| json!({ "type": "cgroup" }));
    [json!({ "type": "mount" })].into_iter().chain(cgroup).chain(pid).collect()
}

fn mounts(filesystems: &[FilesystemSetup], binds: &[BindSetup], privileged: bool) -> Vec<Value> {
    let mount = |kind: &str, source: &str, target: &str, options: Vec<String>| json!({ "type": kind, "source": source, "destination": target, "options": options });
    let mut all = Vec::new();
    for FilesystemSetup { kind, target, options, attributes } in filesystems {
        // The runtime lays out the hierarchies itself.
        if !Path::new(target).starts_with(CGROUPS) {
            let options = options.iter().map(|(key, value)| match value {
                Some(value) => format!("{key}={value}"),
                None => key.clone(),
            });
            all.push(mount(kind, kind, target, flags(*attributes).chain(options).collect()));
        }
    }
    let shown = NO_SUID | NO_DEV | NO_EXEC | if privileged { 0 } else { READ_ONLY };
    all.push(mount("cgroup", "cgroup", CGROUPS, flags(shown).collect()));
    for bind in binds {
        let propagation = match (bind.from_host, bind.to_host) {
            (_, true) => "rshared",
            (true, false) => "rslave",
            (false, false) => "rprivate",
        };
        let options = vec!["rbind".to_owned(), propagation.to_owned()];
        all.push(mount("bind", &bind.source.to_string_lossy(), &bind.target.to_string_lossy(), options));
    }
    all
}

fn flags(attributes: u32) -> impl Iterator<Item = String> {
    MOUNT_FLAGS.into_iter().filter(move |(bit, _)| attributes & bit != 0).map(|(_, name)| name.to_owned())
}

fn kind(block: bool) -> &'static str {
    if block { "b" } else { "c" }
}

/// The shim gives a granted device without an owner to the container's user.
fn device(device: &DeviceSetup) -> Value {
    let (path, root) = (Path::new("/dev").join(&device.path), (!device.granted).then_some(0_u32));
    json!({
        "path": path.to_string_lossy(),
        "type": kind(device.block),
        "major": device.major,
        "minor": device.minor,
        "fileMode": device.mode,
        "uid": device.user.or(root),
        "gid": device.group.or(root),
    })
}

/// The runtime installs these, with those for terminals and those that it adds itself, as for a GPU.
fn device_rules(allows_all: bool, devices: &[&DeviceSetup], allowed: &[AllowedDevice]) -> Vec<Value> {
    let mut rules = vec![json!({ "allow": allows_all, "access": "rwm" })];
    if !allows_all {
        let usual = devices.iter().filter(|device| !device.granted).map(|it| AllowedDevice {
            block: it.block,
            major: it.major,
            minor: it.minor,
            read: true,
            write: true,
        });
        for AllowedDevice { block, major, minor, read, write } in usual.chain(allowed.iter().copied()) {
            let access = format!("{}{}m", if read { "r" } else { "" }, if write { "w" } else { "" });
            rules.push(json!({ "allow": true, "type": kind(block), "major": major, "minor": minor, "access": access }));
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::BlockDevice;

    #[test]
    fn a_read_only_block_volume_cannot_be_written() {
        let rules = device_rules(false, &[], &[BlockDevice::new(7, 2, true).into()]);
        let volume = json!({ "allow": true, "type": "b", "major": 7, "minor": 2, "access": "rm" });
        assert_eq!(rules, [json!({ "allow": false, "access": "rwm" }), volume]);
        assert_eq!(device_rules(true, &[], &[]), [json!({ "allow": true, "access": "rwm" })]);
    }

    #[test]
    fn gvisor_names_pid_namespaces_after_their_containers() {
        let mut pod = SandboxRecord::new(SandboxSpec::default());
        let pid = |pod: &SandboxRecord, target: Option<&str>| {
            let place = Place { pod, id: "own", group: Path::new("g"), sandbox: Some("s") };
            assert!(!namespaces(&place, true, None, true).contains(&json!({ "type": "cgroup" })));
            namespaces(&place, target.is_none(), target, false).get(2).map(|namespace| namespace["path"].clone())
        };
        assert_eq!((pid(&pod, None), pid(&pod, Some("other"))), (Some(json!("/own")), Some(json!("/other"))));
        pod.share_pid = true;
        assert_eq!(pid(&pod, None), None);
    }
}
