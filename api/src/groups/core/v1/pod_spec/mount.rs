//! Validation of volume mounts and volume devices.

use apimachinery::{
    validation::{Errors, Path},
    view::core::v1::{Container, VolumeMount},
};

use super::container::{Pod, check_relative, goes_up};
use super::{check_choice, check_listed};

/// Checks `volumeMounts` and `volumeDevices`.
pub(super) fn check(container: Container<'_>, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_mounts(container, pod, &path.field("volumeMounts"), errors);
    check_devices(container, pod, &path.field("volumeDevices"), errors);
}

fn check_mounts(container: Container<'_>, pod: &Pod<'_>, list: &Path<'_>, errors: &mut Errors) {
    let devices = container.volume_devices();
    let mut targets: Vec<&str> = Vec::new();
    for (path, mount) in list.items(container.volume_mounts()) {
        let (name, target) = (mount.name(), mount.mount_path());
        errors.check_not_empty(&path.field("name"), name);
        if pod.volume(name).is_none() {
            errors.not_found(&path.field("name"), name);
        }
        if !name.is_empty() && devices.iter().any(|device| device.name() == name) {
            errors.invalid(&path.field("name"), name, "must not already exist in volumeDevices");
        }
        if target.is_empty() {
            errors.required(&path.field("mountPath"), "");
        } else if targets.contains(&target) {
            errors.invalid(&path.field("mountPath"), target, "must be unique");
        } else if devices.iter().any(|device| device.device_path() == target) {
            errors.invalid(&path.field("mountPath"), target, "must not already exist as a path in volumeDevices");
        }
        targets.push(target);
        if !mount.sub_path().is_empty() && !mount.sub_path_expr().is_empty() {
            let value = mount.sub_path_expr();
            errors.invalid(&path.field("subPathExpr"), value, "subPathExpr and subPath are mutually exclusive");
        }
        let privileged = container.security_context().privileged() == Some(true);
        check_manner(mount, privileged, list, errors);
    }
}

/// Checks how something is mounted. Kubernetes tells these paths without the mount's number.
fn check_manner(mount: VolumeMount<'_>, privileged: bool, path: &Path<'_>, errors: &mut Errors) {
    for (field, value) in [("subPath", mount.sub_path()), ("subPathExpr", mount.sub_path_expr())] {
        check_relative(value, &path.field(field), errors);
    }
    check_listed(*mount, &[("mountPropagation", mount.mount_propagation())], path, errors);
    let propagation = mount.mount_propagation().unwrap_or_default();
    if propagation == "Bidirectional" && !privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.forbidden(&path.field("mountPropagation"), detail);
    }
    let Some(recursive) = mount.recursive_read_only() else { return };
    let path = path.field("recursiveReadOnly");
    check_choice(recursive, &["Disabled", "Enabled", "IfPossible"], &path, errors);
    if matches!(recursive, "Enabled" | "IfPossible") {
        if !mount.read_only() {
            errors.forbidden(&path, "may only be specified when readOnly is true");
        }
        if !matches!(propagation, "" | "None") {
            errors.forbidden(&path, "may only be specified when mountPropagation is None or not specified");
        }
    }
}

fn check_devices(container: Container<'_>, pod: &Pod<'_>, list: &Path<'_>, errors: &mut Errors) {
    let (devices, mounts) = (container.volume_devices(), container.volume_mounts());
    if !devices.is_empty() && pod.spec.host_users() == Some(false) {
        errors.forbidden(list, "when `hostUsers` is false");
    }
    for (index, device) in devices.iter().enumerate() {
        let path = list.index(index);
        let (name_path, target_path) = (path.field("name"), path.field("devicePath"));
        let (name, target) = (device.name(), device.device_path());
        let before = || devices.iter().take(index);
        errors.check_not_empty(&name_path, name);
        match pod.volume(name) {
            None => errors.not_found(&name_path, name),
            Some(volume) if !volume.persistent_volume_claim().is_set() && !volume.ephemeral().is_set() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.invalid(&name_path, name, detail);
            }
            Some(_) if before().any(|other| other.name() == name) => errors.invalid(&name_path, name, "must be unique"),
            Some(_) if mounts.iter().any(|mount| mount.name() == name) => {
                errors.invalid(&name_path, name, "must not already exist in volumeMounts");
            }
            Some(_) => {}
        }
        if target.is_empty() {
            errors.required(&target_path, "");
        } else if goes_up(target) {
            errors.invalid(&target_path, target, "can not contain backsteps ('..')");
        } else if before().any(|other| other.device_path() == target) {
            errors.invalid(&target_path, target, "must be unique");
        } else if mounts.iter().any(|mount| mount.mount_path() == target) {
            errors.invalid(&target_path, target, "must not already exist as a path in volumeMounts");
        }
    }
}
