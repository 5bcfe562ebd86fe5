//! The names of this machine's local clusters, and which of them a command means.
//!
//! Each name is a link to a cluster's directory. It outlasts a reboot, and is free again once that directory holds no cluster.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::{
    cluster::Cluster,
    kubeconfig::{self, Merged},
};

/// The directory of a cluster unless another is named.
pub const DEFAULT_DIR: &str = ".kontiki";
const LINKS: &str = "/var/lib/kontiki-clusters";

/// No cluster has the name that `--dir @NAME` gives.
#[derive(Debug, thiserror::Error)]
#[error("no cluster has this name: see `kontiki list`")]
struct UnknownName;

/// The directory of each cluster, by name.
pub fn all() -> BTreeMap<String, PathBuf> {
    let links = fs::read_dir(LINKS).into_iter().flatten().flatten();
    let named = links.filter_map(|link| Some((link.file_name().into_string().ok()?, fs::read_link(link.path()).ok()?)));
    named.filter(|(_, dir)| may_hold_cluster(dir)).collect()
}

/// Another user's directory cannot be read.
fn may_hold_cluster(dir: &Path) -> bool {
    dir.join("cluster.json").try_exists().unwrap_or(true)
}

/// The name under which a cluster is listed, or else would be.
pub fn name_of(cluster: &Cluster) -> String {
    choose_name(cluster, &all())
}

fn choose_name(cluster: &Cluster, listed: &BTreeMap<String, PathBuf>) -> String {
    if let Some((name, _)) = listed.iter().find(|(_, dir)| **dir == cluster.dir) {
        return name.clone();
    }

    let folder = cluster.dir.iter().rfind(|part| *part != DEFAULT_DIR).unwrap_or_default().to_string_lossy();
    let words = folder.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = Vec::from_iter(words).join("-");
    match name.as_str() {
        "" => cluster.tag.clone(),
        _ if listed.contains_key(&name) => format!("{name}-{}", cluster.tag),
        _ => name,
    }
}

/// Lists a cluster. The caller keeps other clusters from being added or removed meanwhile.
pub fn add(cluster: &Cluster) -> io::Result<()> {
    let link = Path::new(LINKS).join(name_of(cluster));
    fs::create_dir_all(LINKS)?;
    // A cluster that was deleted by hand may have left it.
    fs::remove_file(&link).ok();
    symlink(&cluster.dir, link)
}

/// Frees a cluster's name. The last one takes the directory of links with it.
pub fn remove(cluster: &Cluster) {
    fs::remove_file(Path::new(LINKS).join(name_of(cluster))).ok();
    fs::remove_dir(LINKS).ok();
}

/// The parser of `--dir`, which takes a path or `@NAME`.
pub fn dir_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|given| match given.to_str().and_then(|text| text.strip_prefix('@')) {
        Some(name) if !given.exists() => all().remove(name).ok_or(UnknownName),
        _ => Ok(given),
    })
}

/// The directory that a command without `--dir` means: that of the cluster in `KUBECONFIG`, or else `.kontiki`, or else that of the
/// current context of `~/.kube/config`.
pub fn current() -> PathBuf {
    let of_context = |files: &[PathBuf]| Merged::read(files).ok()?.local_dir(None).filter(|dir| may_hold_cluster(dir));
    let found = match kubeconfig::from_environment() {
        // The context of one master does not name the directory.
        Some(files) => of_context(&files).or_else(|| {
            let own = files.first().filter(|file| file.ends_with("kubeconfig"))?;
            own.parent().filter(|dir| dir.join("cluster.json").exists()).map(Path::to_owned)
        }),
        None if may_hold_cluster(DEFAULT_DIR.as_ref()) => None,
        None => kubeconfig::in_home().and_then(|file| of_context(&[file])),
    };
    found.unwrap_or_else(|| DEFAULT_DIR.into())
}

#[cfg(test)]
mod tests {
    use testing::fixtures::Release;

    use super::*;

    #[test]
    fn a_released_cluster_keeps_its_name() {
        for release in Release::WITH_FORMATS_TO_25 {
            let written = release.json("lasting-cluster.json");
            let cluster = Cluster::plan(written["dir"].as_str().unwrap().into(), 7, 40_000, 1, 0, true);
            let link = Path::new(written["link"].as_str().unwrap());
            let name = link.strip_prefix(LINKS).unwrap().to_str().unwrap();
            assert_eq!(choose_name(&cluster, &BTreeMap::from([(name.to_owned(), cluster.dir.clone())])), name);
        }
    }

    #[test]
    fn a_cluster_is_named_after_its_directory_unless_another_is() {
        let listed = BTreeMap::from([("shop".to_owned(), PathBuf::from("/a/shop"))]);
        for (dir, name) in [
            ("/a/shop", "shop"),
            ("/a/my blog/.kontiki", "my-blog"),
            ("/b/shop/.kontiki", "shop-TAG"),
            ("/.kontiki", "TAG"),
        ] {
            let cluster = Cluster::plan(dir.into(), 7, 40_000, 1, 0, true);
            assert_eq!(choose_name(&cluster, &listed), name.replace("TAG", &cluster.tag));
        }
    }
}
