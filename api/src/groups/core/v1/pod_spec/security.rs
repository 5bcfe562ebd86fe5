//! Validation of security contexts, sysctls, host namespaces and OS-specific fields.

use apimachinery::{
    validation::{Errors, Path},
    view::{
        List, View as _,
        core::v1::{Container, PodSpec, SeccompProfile, SecurityContext, Sysctl},
    },
};

use super::container::check_relative;
use super::{check_choice, check_listed};
use crate::meta::shown_in_full;

/// Linux counts users in 32 bits, of which one is a sign elsewhere.
const ID_MAX: i64 = i32::MAX as i64;
/// The bytes that the name of an AppArmor profile may have: those of a path.
const PROFILE_MAX: usize = 4095;
const SYSCTL_MAX: usize = 253;
const SYSCTL: &str = r"must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
/// Kernel parameters that are the node's own where the pod shares the namespace with it.
const NETWORK_SYSCTLS: &[&str] = &["net."];
const IPC_SYSCTLS: &[&str] = &["kernel.sem", "kernel.shm", "kernel.msg", "fs.mqueue."];
/// What only Linux knows, of a pod's context and of a container's.
const LINUX: [&str; 16] = [
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];

/// Checks what a pod says for all its containers.
pub(super) fn check(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    if spec.share_process_namespace() == Some(true) && spec.host_pid() {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(&path.field("shareProcessNamespace"), true, detail);
    }
    let Some(context) = spec.security_context().present() else { return };
    let path = path.field("securityContext");
    for (field, id) in
        [("runAsUser", context.run_as_user()), ("runAsGroup", context.run_as_group()), ("fsGroup", context.fs_group())]
    {
        check_id(id, &path.field(field), errors);
    }
    for (path, group) in path.field("supplementalGroups").items(context.supplemental_groups()) {
        check_id(Some(group), &path, errors);
    }
    check_sysctls(context.sysctls(), spec, &path.field("sysctls"), errors);
    let policies = [
        ("fsGroupChangePolicy", context.fs_group_change_policy()),
        ("supplementalGroupsPolicy", context.supplemental_groups_policy()),
    ];
    check_listed(*context, &policies, &path, errors);
    if let Some(policy) = context.se_linux_change_policy() {
        check_choice(policy, &["MountOption", "Recursive"], &path.field("seLinuxChangePolicy"), errors);
    }
    check_confinement(SecurityContext::like(context), spec.os().name(), &path, errors);
}

/// Checks the operating system that a pod names.
pub(super) fn check_os(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    match spec.os().name() {
        "" if spec.os().is_set() => errors.required(&path.field("os").field("name"), ""),
        "" | "linux" => {}
        "windows" => {
            let linux = [
                ("hostUsers", spec.host_users().is_some()),
                ("hostPID", spec.host_pid()),
                ("hostIPC", spec.host_ipc()),
                ("shareProcessNamespace", spec.share_process_namespace().is_some()),
            ];
            for (field, _) in linux.iter().filter(|(_, is_set)| *is_set) {
                errors.forbidden(&path.field(field), "cannot be set for a windows pod");
            }
        }
        other => errors.not_supported(&path.field("os"), other, &["linux", "windows"]),
    }
}

/// A pod with users of its own has no other namespace of the node.
pub(super) fn check_host_users(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    if spec.host_users() != Some(false) {
        return;
    }
    // Two of the paths are spelled like this by Kubernetes.
    for (told, is_shared) in
        [("hostNetwork", spec.host_network()), ("HostPID", spec.host_pid()), ("HostIPC", spec.host_ipc())]
    {
        if is_shared {
            errors.forbidden(&path.field(told), "when `hostUsers` is false");
        }
    }
}

/// Checks what a container says for itself.
pub(super) fn check_container(container: Container<'_>, spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(context) = container.security_context().present() else { return };
    for (field, id) in [("runAsUser", context.run_as_user()), ("runAsGroup", context.run_as_group())] {
        check_id(id, &path.field(field), errors);
    }
    check_listed(*context, &[("procMount", context.proc_mount())], path, errors);
    if context.proc_mount() == Some("Unmasked") && spec.host_users() != Some(false) {
        errors.invalid(&path.field("procMount"), "Unmasked", "`hostUsers` must be false to use `Unmasked`");
    }
    if context.allow_privilege_escalation() == Some(false) {
        let whole = || shown_in_full(context.as_node());
        if context.privileged() == Some(true) {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.invalid(path, whole(), detail);
        }
        if context.capabilities().add().contains("CAP_SYS_ADMIN") {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.invalid(path, whole(), detail);
        }
    }
    check_confinement(context, spec.os().name(), path, errors);
}

/// A user or group id fits a signed 32-bit number.
fn check_id(id: Option<i64>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(id) = id.filter(|id| !(0..=ID_MAX).contains(id)) {
        errors.invalid(path, id, "must be between 0 and 2147483647, inclusive");
    }
}

fn check_sysctls(sysctls: List<'_, Sysctl<'_>>, spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<&str> = Vec::new();
    for (path, sysctl) in path.items(sysctls) {
        let path = path.field("name");
        let name = sysctl.name();
        if name.is_empty() {
            errors.required(&path, "");
        } else if !is_sysctl(name) {
            errors.invalid(&path, name, SYSCTL);
        } else if seen.contains(&name) {
            errors.duplicate(&path, name);
        }
        seen.push(name);
        let dotted = name.replace('/', ".");
        for (field, is_shared, prefixes) in
            [("hostNetwork", spec.host_network(), NETWORK_SYSCTLS), ("hostIPC", spec.host_ipc(), IPC_SYSCTLS)]
        {
            if is_shared && prefixes.iter().any(|prefix| dotted.starts_with(prefix)) {
                errors.invalid(&path, name, format!("may not be specified when '{field}' is true"));
            }
        }
    }
}

/// Whether it could be the name of a kernel parameter: `net.ipv4.ip_forward`, or with slashes.
fn is_sysctl(name: &str) -> bool {
    let plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let inner = |byte: &u8| plain(byte) || matches!(byte, b'-' | b'_');
    let shaped = |part: &str| {
        let bytes = part.as_bytes();
        bytes.first().is_some_and(plain) && bytes.last().is_some_and(plain) && bytes.iter().all(inner)
    };
    name.len() <= SYSCTL_MAX && name.split(['.', '/']).all(shaped)
}

/// Checks what confines processes, and that the operating system, if one is named, knows it.
fn check_confinement(context: SecurityContext<'_>, os: &str, path: &Path<'_>, errors: &mut Errors) {
    check_profile(context.seccomp_profile(), "seccompProfile", "seccomp", path, errors);
    check_profile(SeccompProfile::like(context.app_armor_profile()), "appArmorProfile", "AppArmor", path, errors);
    match os {
        "linux" if context.windows_options().is_set() => {
            errors.forbidden(&path.field("windowsOptions"), "windows options cannot be set for a linux pod");
        }
        "windows" => {
            for field in LINUX.iter().filter(|field| context.member(field).is_set()) {
                errors.forbidden(&path.field(field), "cannot be set for a windows pod");
            }
        }
        _ => {}
    }
}

/// Checks a profile by which the kernel confines processes: only one of the node's own has a name.
fn check_profile(profile: SeccompProfile<'_>, field: &str, what: &str, path: &Path<'_>, errors: &mut Errors) {
    if !profile.is_set() {
        return;
    }
    let path = path.field(field);
    let name_path = path.field("localhostProfile");
    let is_path = what == "seccomp";
    let (kind, name) = (profile.type_(), profile.localhost_profile());
    if kind.is_empty() {
        errors.required(&path.field("type"), format!("type is required when {field} is set"));
    } else {
        check_listed(*profile, &[("type", Some(kind))], &path, errors);
    }
    match (kind, name) {
        ("Localhost", None) => errors.required(&name_path, format!("must be set when {what} type is Localhost")),
        ("Localhost", Some(name)) if is_path => check_relative(name, &name_path, errors),
        ("Localhost", Some(name)) => {
            if name.trim() != name {
                errors.invalid(&name_path, name, "must not be padded with whitespace");
            } else if name.is_empty() {
                errors.required(&name_path, "must be set when AppArmor type is Localhost");
            }
            errors.check_length(&name_path, name.len(), PROFILE_MAX);
        }
        (_, Some(_)) if is_path => {
            let detail = "can only be set when seccomp type is Localhost";
            errors.invalid(&name_path, shown_in_full(profile.as_node()), detail);
        }
        ("RuntimeDefault" | "Unconfined", Some(name)) => {
            errors.invalid(&name_path, name, "can only be set when AppArmor type is Localhost");
        }
        _ => {}
    }
}
