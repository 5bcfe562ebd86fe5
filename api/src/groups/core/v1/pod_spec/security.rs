//! Validation of security contexts, sysctls, host namespaces and OS-specific fields.

use super::container::check_relative;
use super::{check_choice, check_listed};
use crate::meta::shown_in_full;
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};

/// Linux counts users in 32 bits, of which one is a sign elsewhere.
const ID_MAX: i64 = i32::MAX as i64;
/// The bytes that the name of an AppArmor profile may have: those of a path.
const PROFILE_MAX: usize = 4095;
const SYSCTL_MAX: usize = 253;
const SYSCTL: &str = r"must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
/// Kernel parameters that are the node's own where the pod shares the namespace with it.
const SHARED_SYSCTLS: [(&str, &[&str]); 2] =
    [("hostNetwork", &["net."]), ("hostIPC", &["kernel.sem", "kernel.shm", "kernel.msg", "fs.mqueue."])];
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
/// The same of a pod itself.
const LINUX_PODS: [&str; 4] = ["hostUsers", "hostPID", "hostIPC", "shareProcessNamespace"];

/// Checks what a pod says for all its containers.
pub(super) fn check(spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let shares = |field: &str| spec.bool_at(field) == Some(true);
    if shares("shareProcessNamespace") && shares("hostPID") {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(&path.field("shareProcessNamespace"), true, detail);
    }
    let Some(context) = spec.get("securityContext").and_then(Node::as_struct) else { return };
    let path = path.field("securityContext");
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        check_id(context.i64_at(field), &path.field(field), errors);
    }
    for (index, group) in context.items_at("supplementalGroups").iter().enumerate() {
        check_id(group.as_i64(), &path.field("supplementalGroups").index(index), errors);
    }
    check_sysctls(context.items_at("sysctls"), spec, &path.field("sysctls"), errors);
    check_listed(context, &["fsGroupChangePolicy", "supplementalGroupsPolicy"], &path, errors);
    if let Some(policy) = context.get("seLinuxChangePolicy").and_then(Node::as_str) {
        check_choice(policy, &["MountOption", "Recursive"], &path.field("seLinuxChangePolicy"), errors);
    }
    check_confinement(context, spec.str_at("os.name"), &path, errors);
}

/// Checks the operating system that a pod names.
pub(super) fn check_os(spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    match spec.str_at("os.name") {
        "" if spec.has("os") => errors.required(&path.field("os").field("name"), ""),
        "" | "linux" => {}
        "windows" => forbid(spec, &LINUX_PODS, "cannot be set for a windows pod", path, errors),
        other => errors.not_supported(&path.field("os"), other, &["linux", "windows"]),
    }
}

/// A pod with users of its own has no other namespace of the node.
pub(super) fn check_host_users(spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    // Two of the paths are spelled like this by Kubernetes.
    for (field, told) in [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")] {
        if spec.bool_at("hostUsers") == Some(false) && spec.bool_at(field) == Some(true) {
            errors.forbidden(&path.field(told), "when `hostUsers` is false");
        }
    }
}

/// Checks what a container says for itself.
pub(super) fn check_container(container: &Struct, spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let Some(context) = container.get("securityContext").and_then(Node::as_struct) else { return };
    for field in ["runAsUser", "runAsGroup"] {
        check_id(context.i64_at(field), &path.field(field), errors);
    }
    check_listed(context, &["procMount"], path, errors);
    if context.str_at("procMount") == "Unmasked" && spec.bool_at("hostUsers") != Some(false) {
        errors.invalid(&path.field("procMount"), "Unmasked", "`hostUsers` must be false to use `Unmasked`");
    }
    if context.bool_at("allowPrivilegeEscalation") == Some(false) {
        let whole = || shown_in_full(container.get("securityContext"));
        if context.bool_at("privileged") == Some(true) {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.invalid(path, whole(), detail);
        }
        let added = context.items_at("capabilities.add");
        if added.iter().any(|capability| capability.as_str() == Some("CAP_SYS_ADMIN")) {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.invalid(path, whole(), detail);
        }
    }
    check_confinement(context, spec.str_at("os.name"), path, errors);
}

/// A user or group id fits a signed 32-bit number.
fn check_id(id: Option<i64>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(id) = id.filter(|id| !(0..=ID_MAX).contains(id)) {
        errors.invalid(path, id, "must be between 0 and 2147483647, inclusive");
    }
}

fn check_sysctls(sysctls: &[Node], spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, sysctl) in sysctls.iter().enumerate() {
        let path = path.index(index);
        let path = path.field("name");
        let name = sysctl.str_at("name");
        if name.is_empty() {
            errors.required(&path, "");
        } else if !is_sysctl(name) {
            errors.invalid(&path, name, SYSCTL);
        } else if seen.contains(&name) {
            errors.duplicate(&path, name);
        }
        seen.push(name);
        let dotted = name.replace('/', ".");
        for (field, prefixes) in SHARED_SYSCTLS {
            if spec.bool_at(field) == Some(true) && prefixes.iter().any(|prefix| dotted.starts_with(prefix)) {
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
fn check_confinement(context: &Struct, os: &str, path: &Path<'_>, errors: &mut Errors) {
    check_profile(context, "seccompProfile", "seccomp", path, errors);
    check_profile(context, "appArmorProfile", "AppArmor", path, errors);
    match os {
        "linux" => {
            forbid(context, &["windowsOptions"], "windows options cannot be set for a linux pod", path, errors);
        }
        "windows" => forbid(context, &LINUX, "cannot be set for a windows pod", path, errors),
        _ => {}
    }
}

fn forbid(holder: &Struct, fields: &[&str], detail: &str, path: &Path<'_>, errors: &mut Errors) {
    for field in fields.iter().filter(|field| holder.has(field)) {
        errors.forbidden(&path.field(field), detail);
    }
}

/// Checks a profile by which the kernel confines processes: only one of the node's own has a name.
fn check_profile(context: &Struct, field: &str, what: &str, path: &Path<'_>, errors: &mut Errors) {
    let Some(profile) = context.get(field).and_then(Node::as_struct) else { return };
    let path = path.field(field);
    let name_path = path.field("localhostProfile");
    let is_path = what == "seccomp";
    let (kind, name) = (profile.str_at("type"), profile.get("localhostProfile").and_then(Node::as_str));
    if kind.is_empty() {
        errors.required(&path.field("type"), format!("type is required when {field} is set"));
    } else {
        check_listed(profile, &["type"], &path, errors);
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
            if name.len() > PROFILE_MAX {
                errors.too_long(&name_path, PROFILE_MAX);
            }
        }
        (_, Some(_)) if is_path => {
            let detail = "can only be set when seccomp type is Localhost";
            errors.invalid(&name_path, shown_in_full(context.get(field)), detail);
        }
        ("RuntimeDefault" | "Unconfined", Some(name)) => {
            errors.invalid(&name_path, name, "can only be set when AppArmor type is Localhost");
        }
        _ => {}
    }
}
