//! Populates directories from an image, for its `VOLUME`s and for volumes of type `image`. All functions block.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
};

use linux::files;

use super::{
    Image,
    room::Room,
    stack::{Files, Node},
};

/// In a pod's directory: the copies for `VOLUME`s, by container.
pub const DECLARED_DIR: &str = "container-volumes";
/// In a pod's directory: the trees of `image` volumes, each with a file beside it that holds its image's id.
const TREES_DIR: &str = "image-volumes";
const ID_EXTENSION: &str = "id";

/// Gives each of the image's `VOLUME`s that is not among `mounted` a new directory below `dir`, with the content and
/// the attributes that the image has there. Whatever was in `dir` is removed. Returns sources and targets of mounts.
pub fn copy_declared(
    layers: &[PathBuf],
    declared: &[String],
    mounted: &[PathBuf],
    dir: &Path,
) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    files::remove_all(dir)?;
    // Images hold setuid programs and devices, which are not for the node's users.
    files::create_private_directory(dir)?;
    let (root, room) = (Node::root(layers)?, Room::at(dir));
    let mut taken: Vec<_> = mounted.iter().map(|path| absolute(path)).collect();
    let mut mounts = Vec::new();
    for target in declared.iter().map(|path| absolute(Path::new(path))) {
        if taken.contains(&target) {
            continue;
        }
        let source = dir.join(mounts.len().to_string());
        let at = |error: io::Error| {
            io::Error::new(error.kind(), format!("VOLUME {:.256}: {error}", target.to_string_lossy()))
        };
        match root.resolve(&target).map_err(at)? {
            (real, _) if real.as_os_str().is_empty() => return Err(at(io::Error::other("it is the root directory"))),
            (_, Some(node)) if node.metadata.is_dir() => node.copy(&source, Files::Copied, &room).map_err(at)?,
            (_, Some(_)) => return Err(at(io::ErrorKind::NotADirectory.into())),
            (_, None) => {
                fs::create_dir(&source)?;
                fs::set_permissions(&source, fs::Permissions::from_mode(0o755))?;
            }
        }
        taken.push(target.clone());
        mounts.push((source, target));
    }
    Ok(mounts)
}

/// Where the tree of a pod's `image` volume is.
pub fn tree_path(pod_dir: &Path, volume: &str) -> PathBuf {
    pod_dir.join(TREES_DIR).join(volume)
}

/// The ids of the images that a pod has as volumes.
pub fn mounted_images(pod_dir: &Path) -> Vec<String> {
    let paths = files::paths_in(&pod_dir.join(TREES_DIR));
    let ids = paths.filter(|path| path.extension().is_some_and(|extension| extension == ID_EXTENSION));
    ids.filter_map(|path| fs::read_to_string(path).ok()).collect()
}

/// Makes `to` the image's whole tree, all at once. Its files are hard links into the store, so it takes little space
/// and must be mounted read-only.
pub fn link_tree(image: &Image, to: &Path) -> io::Result<()> {
    let parent = to.parent().unwrap_or(to);
    // The image's setuid programs must stay out of the reach of the node's users.
    files::create_private_directory(parent)?;
    let work = to.with_extension("tmp");
    files::remove_all(&work)?;
    fs::write(to.with_extension(ID_EXTENSION), &image.id)?;
    Node::root(&image.layers)?.copy(&work, Files::Linked, &Room::at(parent))?;
    fs::set_permissions(&work, fs::Permissions::from_mode(0o755))?;
    fs::rename(work, to)
}

/// What `sub_path` names in a tree of [`link_tree`]. Symbolic links stay inside the tree.
pub fn sub_path(tree: &Path, sub_path: &str) -> io::Result<PathBuf> {
    let path = Path::new(sub_path);
    if path.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(io::Error::other("it must be relative and without '..'"));
    }
    let node = Node::root(&[tree.to_owned()])?.resolve(path)?.1;
    node.map(|node| node.path).ok_or_else(|| io::Error::other("it does not exist in the image"))
}

/// A mount's target as an absolute path without `.` and `..`.
pub fn absolute(path: &Path) -> PathBuf {
    Path::new("/").join(super::archive::normal(path))
}
