//! A container's volume mounts as bind mounts of the runtime.

use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, HostPathVolumeSource, Pod, Volume, VolumeMount};
use linux::mountinfo;
use node_agent_runtime::runtime::{Mount, Propagation};

use super::{Directories, atomic_writer, declared, fs_group, host_path, is_api_data, sub_path};
use crate::pod::ConfigError;
use crate::pod::environment;

/// The mounts of one container.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    pub(crate) mounts: Vec<Mount>,
    /// The sources of `subPath` mounts. They must stay open until the container has started.
    pub(crate) handles: Vec<OwnedFd>,
    /// One for each `mountPropagation` that can have no effect on this node.
    pub(crate) warnings: Vec<String>,
}

/// A mount as far as nesting is concerned.
struct Placed<'a> {
    target: PathBuf,
    is_file: bool,
    /// The volume's directory, if it is mounted whole and the agent writes it.
    api_data: Option<&'a Path>,
}

/// The mounts of `container`, except those of `image` volumes; `variables`, sorted by name, serve `subPathExpr`.
pub(crate) fn of_container(
    pod: &Pod,
    container: &Container,
    directories: &Directories,
    variables: &[(String, String)],
) -> Result<Prepared, ConfigError> {
    let mut prepared = Prepared::default();
    let mut placed = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let unknown =
            || ConfigError(format!("cannot find volume {:?} to mount into container {:?}", mount.name, container.name));
        let volume = declared(pod).iter().find(|volume| volume.name == mount.name).ok_or_else(unknown)?;
        let target = mount_target(&mount.mount_path);
        if volume.image.is_some() {
            placed.push(Placed { target, is_file: false, api_data: None });
            continue;
        }
        let directory = directories.get(&mount.name).ok_or_else(unknown)?;
        if let Some(source) = volume.host_path.as_ref().filter(|_| !directory.exists()) {
            let source = HostPathVolumeSource { path: directory.to_string_lossy().into_owned(), ..source.clone() };
            host_path::set_up(&source).map_err(|error| ConfigError(error.to_string()))?;
        }
        let part = part(mount, variables)?;
        let source = match &part {
            Some(part) => {
                let (handle, source) = open_part(volume, directory, part).map_err(|error| {
                    let (volume, container) = (&mount.name, &container.name);
                    ConfigError(format!(
                        "failed to prepare subPath for volumeMount {volume:?} of container {container:?}: {error}"
                    ))
                })?;
                prepared.handles.push(handle);
                source
            }
            None => directory.clone(),
        };
        let api_data = (part.is_none() && is_api_data(volume)).then_some(directory.as_path());
        placed.push(Placed { target: target.clone(), is_file: !source.is_dir(), api_data });
        let bind = bind(mount, volume, source, target);
        if bind.propagation != Propagation::Private
            && let (Ok(table), Ok(source)) = (std::fs::read(mountinfo::PATH), bind.source.canonicalize())
        {
            prepared.warnings.extend(propagation_warning(&table, &mount.name, &source, bind.propagation));
        }
        prepared.mounts.push(bind);
    }
    create_mount_points(&placed, fs_group(pod).ok().flatten())?;
    Ok(prepared)
}

fn bind(mount: &VolumeMount, volume: &Volume, source: PathBuf, target: PathBuf) -> Mount {
    let read_only = mount.read_only.unwrap_or(false) || is_api_data(volume);
    Mount {
        source,
        target,
        read_only,
        recursive_read_only: read_only && mount.recursive_read_only.as_deref().is_some_and(|mode| mode != "Disabled"),
        propagation: match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => Propagation::HostToContainer,
            Some("Bidirectional") => Propagation::Bidirectional,
            _ => Propagation::Private,
        },
    }
}

/// Only a warning: most charts that ask for propagation, such as node-exporter's, are of use without it.
fn propagation_warning(table: &[u8], volume: &str, source: &Path, propagation: Propagation) -> Option<String> {
    let (mount, is_slave) = mountinfo::containing(table, source)?;
    if mount.is_shared || (is_slave && propagation == Propagation::HostToContainer) {
        return None;
    }
    let (source, point) = (source.display(), mount.point.display());
    Some(format!(
        "mountPropagation {propagation:?} of volume {volume:?} does not work: {source} is on the mount {point}, which is \
         not shared. Run `mount --make-rshared {point}` on the node, and then delete the pod"
    ))
}

/// A `mountPath` as an absolute path without `.` and `..`; a relative one starts at the root.
pub(crate) fn mount_target(path: &str) -> PathBuf {
    let mut result = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => result.push(name),
            Component::ParentDir => drop(result.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    result
}

/// The mount's `subPath` or expanded `subPathExpr`; `None` for the whole volume.
fn part(mount: &VolumeMount, variables: &[(String, String)]) -> Result<Option<PathBuf>, ConfigError> {
    let mut text = mount.sub_path.clone().unwrap_or_default();
    if let Some(expression) = mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) {
        text = environment::sub_path(expression, variables)?;
    }
    let path: PathBuf = Path::new(&text).components().filter(|part| *part != Component::CurDir).collect();
    if path.components().any(|part| !matches!(part, Component::Normal(_))) {
        return Err(ConfigError(format!("subPath {text:?} must be a relative path without '..'")));
    }
    Ok((!path.as_os_str().is_empty()).then_some(path))
}

fn open_part(volume: &Volume, directory: &Path, part: &Path) -> std::io::Result<(OwnedFd, PathBuf)> {
    // The content itself, not the links and mount points in front of it.
    let content = directory.join(atomic_writer::DATA);
    let is_content = is_api_data(volume) && !part.starts_with(atomic_writer::DATA);
    let handle = sub_path::open(if is_content { &content } else { directory }, part)?;
    let source = sub_path::path_of(&handle)?;
    Ok((handle, source))
}

/// The runtime cannot create a mount point inside a read-only volume, so the agent does it for those that it writes.
fn create_mount_points(placed: &[Placed<'_>], fs_group: Option<u32>) -> Result<(), ConfigError> {
    for inner in placed {
        let around =
            placed.iter().filter(|outer| outer.target != inner.target && inner.target.starts_with(&outer.target));
        let Some(outer) = around.max_by_key(|outer| outer.target.components().count()) else { continue };
        if let (Some(directory), Ok(path)) = (outer.api_data, inner.target.strip_prefix(&outer.target)) {
            atomic_writer::create_mount_point(directory, path, inner.is_file, fs_group).map_err(|error| {
                ConfigError(format!("cannot create the mount point {}: {error}", inner.target.display()))
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn propagation_needs_a_shared_mount_or_for_one_direction_a_slave() {
        let table = b"1 0 8:1 / / rw shared:1 - ext4 /dev/a rw\n\
                      2 1 8:2 / /slave rw master:2 - ext4 /dev/b rw\n\
                      3 1 8:3 / /private rw - ext4 /dev/c rw\n";
        for (path, expected) in [("/a", [false, false]), ("/slave/a", [false, true]), ("/private/a", [true, true])] {
            let warns = |propagation| propagation_warning(table, "v", Path::new(path), propagation).is_some();
            assert_eq!([Propagation::HostToContainer, Propagation::Bidirectional].map(warns), expected, "{path}");
        }
    }
}
