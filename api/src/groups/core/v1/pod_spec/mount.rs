//! Validation of volume mounts and volume devices.

use super::container::{Pod, check_relative, goes_up};
use super::{check_choice, check_listed};
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};

/// Checks `volumeMounts` and `volumeDevices`.
pub(super) fn check(container: &Struct, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_mounts(container, pod, &path.field("volumeMounts"), errors);
    check_devices(container, pod, &path.field("volumeDevices"), errors);
}

fn has(items: &[Node], field: &str, value: &str) -> bool {
    items.iter().any(|item| item.str_at(field) == value)
}

fn check_mounts(container: &Struct, pod: &Pod<'_>, list: &Path<'_>, errors: &mut Errors) {
    let devices = container.items_at("volumeDevices");
    let mut targets: Vec<&str> = Vec::new();
    for (index, mount) in container.items_at("volumeMounts").iter().enumerate() {
        let path = list.index(index);
        let (name, target) = (mount.str_at("name"), mount.str_at("mountPath"));
        if name.is_empty() {
            errors.required(&path.field("name"), "");
        }
        if pod.volume(name).is_none() {
            errors.not_found(&path.field("name"), name);
        }
        if !name.is_empty() && has(devices, "name", name) {
            errors.invalid(&path.field("name"), name, "must not already exist in volumeDevices");
        }
        if target.is_empty() {
            errors.required(&path.field("mountPath"), "");
        } else if targets.contains(&target) {
            errors.invalid(&path.field("mountPath"), target, "must be unique");
        } else if has(devices, "devicePath", target) {
            errors.invalid(&path.field("mountPath"), target, "must not already exist as a path in volumeDevices");
        }
        targets.push(target);
        if !mount.str_at("subPath").is_empty() && !mount.str_at("subPathExpr").is_empty() {
            let value = mount.str_at("subPathExpr");
            errors.invalid(&path.field("subPathExpr"), value, "subPathExpr and subPath are mutually exclusive");
        }
        let privileged = container.bool_at("securityContext.privileged") == Some(true);
        if let Some(mount) = mount.as_struct() {
            check_manner(mount, privileged, list, errors);
        }
    }
}

/// Checks how something is mounted. Kubernetes tells these paths without the mount's number.
fn check_manner(mount: &Struct, privileged: bool, path: &Path<'_>, errors: &mut Errors) {
    for field in ["subPath", "subPathExpr"] {
        check_relative(mount.str_at(field), &path.field(field), errors);
    }
    check_listed(mount, &["mountPropagation"], path, errors);
    let propagation = mount.str_at("mountPropagation");
    if propagation == "Bidirectional" && !privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.forbidden(&path.field("mountPropagation"), detail);
    }
    let Some(recursive) = mount.get("recursiveReadOnly").and_then(Node::as_str) else { return };
    let path = path.field("recursiveReadOnly");
    check_choice(recursive, &["Disabled", "Enabled", "IfPossible"], &path, errors);
    if matches!(recursive, "Enabled" | "IfPossible") {
        if mount.bool_at("readOnly") != Some(true) {
            errors.forbidden(&path, "may only be specified when readOnly is true");
        }
        if !matches!(propagation, "" | "None") {
            errors.forbidden(&path, "may only be specified when mountPropagation is None or not specified");
        }
    }
}

fn check_devices(container: &Struct, pod: &Pod<'_>, list: &Path<'_>, errors: &mut Errors) {
    let (devices, mounts) = (container.items_at("volumeDevices"), container.items_at("volumeMounts"));
    if !devices.is_empty() && pod.spec.bool_at("hostUsers") == Some(false) {
        errors.forbidden(list, "when `hostUsers` is false");
    }
    for (index, device) in devices.iter().enumerate() {
        let path = list.index(index);
        let (name_path, target_path) = (path.field("name"), path.field("devicePath"));
        let (name, target) = (device.str_at("name"), device.str_at("devicePath"));
        let before = &devices[..index];
        if name.is_empty() {
            errors.required(&name_path, "");
        }
        match pod.volume(name) {
            None => errors.not_found(&name_path, name),
            Some(volume) if volume.get("persistentVolumeClaim").or(volume.get("ephemeral")).is_none() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.invalid(&name_path, name, detail);
            }
            Some(_) if has(before, "name", name) => errors.invalid(&name_path, name, "must be unique"),
            Some(_) if has(mounts, "name", name) => {
                errors.invalid(&name_path, name, "must not already exist in volumeMounts");
            }
            Some(_) => {}
        }
        if target.is_empty() {
            errors.required(&target_path, "");
        } else if goes_up(target) {
            errors.invalid(&target_path, target, "can not contain backsteps ('..')");
        } else if has(before, "devicePath", target) {
            errors.invalid(&target_path, target, "must be unique");
        } else if has(mounts, "mountPath", target) {
            errors.invalid(&target_path, target, "must not already exist as a path in volumeMounts");
        }
    }
}
