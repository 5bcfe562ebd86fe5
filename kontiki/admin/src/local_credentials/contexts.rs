//! The context that has a local cluster's name, and its place in the user's own kubeconfig.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::View as _;
use client::Kubeconfig;
use kontiki_access::cluster::{Cluster, clusters};
use kontiki_host::files;
use serde_json::{Map, Value};

use super::{Entry, NAME};

/// A file in the cluster's directory. It lists the kubeconfigs that have its context.
const USED_BY: &str = "used-by.json";
const LISTS: [&str; 3] = ["clusters", "users", "contexts"];
const CURRENT: &str = "current-context";

/// The name of a cluster's context, which no other cluster of this machine has.
pub fn name_of(cluster: &Cluster) -> String {
    format!("{NAME}@{}", clusters::name_of(cluster))
}

/// The entries of a cluster's kubeconfig that lead through the proxy, with that name.
pub(super) fn named(own: &Kubeconfig, cluster: &Cluster) -> Kubeconfig {
    let name = name_of(cluster);
    let mut named = own.clone();
    named.clusters.retain(|entry| entry.name == NAME);
    named.users.retain(|entry| entry.name == format!("{NAME}-admin"));
    named.contexts.retain(|entry| entry.name == NAME);

    let of_contexts =
        named.contexts.iter_mut().flat_map(|it| [&mut it.name, &mut it.context.cluster, &mut it.context.user]);
    let of_clusters = named.clusters.iter_mut().map(|it| &mut it.name);
    let of_users = named.users.iter_mut().map(|it| &mut it.name);
    of_contexts.chain(of_clusters).chain(of_users).for_each(|field| field.clone_from(&name));
    named
}

/// Makes the cluster the current context of the kubeconfig that kubectl writes to, and returns that file.
pub fn add(cluster: &Cluster) -> Result<PathBuf> {
    let is_sudo = std::env::var_os("SUDO_UID").is_some() && rustix::process::geteuid().is_root();
    ensure!(!is_sudo, "this would change root's kubeconfig: run it without `sudo`");
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let first = std::env::split_paths(&listed).find(|file| !file.as_os_str().is_empty());
    let file = first.or_else(|| Some(std::env::home_dir()?.join(".kube/config"))).context("set HOME or KUBECONFIG")?;
    let file = std::path::absolute(file)?;
    let is_of_cluster = file.with_file_name("cluster.json").exists();
    ensure!(!is_of_cluster, "KUBECONFIG names a cluster's own file: run `unset KUBECONFIG` first");

    let mut used_by: Vec<PathBuf> = files::read_json(&cluster.dir.join(USED_BY))?.unwrap_or_default();
    used_by.retain(|known| *known != file);
    used_by.push(file.clone());
    files::write_durably(&cluster.dir.join(USED_BY), &serde_json::to_vec(&used_by)?, 0o600)?;

    if !file.exists() {
        file.parent().map(fs::create_dir_all).transpose()?;
        files::write_durably(&file, b"apiVersion: v1\nkind: Config\n", 0o600)?;
    }
    let wanted = serde_json::to_value(named(&Kubeconfig::read(&cluster.dir.join("kubeconfig"))?, cluster))?;
    replace(&file, &name_of(cluster), Some(&wanted))?;
    Ok(file)
}

/// Removes the context from each kubeconfig that it was added to.
pub fn remove(cluster: &Cluster) -> Result<()> {
    let used_by: Vec<PathBuf> = files::read_json(&cluster.dir.join(USED_BY))?.unwrap_or_default();
    let outcomes = used_by.iter().filter(|file| file.exists()).map(|file| replace(file, &name_of(cluster), None));
    // A file that fails does not keep the others from being changed.
    Vec::from_iter(outcomes).into_iter().collect()
}

/// Replaces the entries of one name, or only removes them. The file keeps all else, its owner and its mode.
fn replace(file: &Path, name: &str, wanted: Option<&Value>) -> Result<()> {
    let file = file.canonicalize()?;
    let metadata = file.metadata()?;
    // The parser's message could quote a credential.
    let parsed = apimachinery::codec::yaml::file::read::<Option<Map<String, Value>>>(&fs::read_to_string(&file)?).ok();
    let mut config = parsed.with_context(|| format!("{} is not a kubeconfig", file.display()))?.unwrap_or_default();

    for key in LISTS {
        let mut entries = config.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
        entries.retain(|entry| Entry::of(entry).name() != name);
        entries.extend(wanted.and_then(|wanted| wanted.get(key)?.get(0)).cloned());
        config.insert(key.to_owned(), entries.into());
    }
    if wanted.is_some() {
        config.insert(CURRENT.to_owned(), name.into());
    } else if config.get(CURRENT).is_some_and(|current| current == name) {
        config.insert(CURRENT.to_owned(), "".into());
    }

    files::write_durably(&file, serde_saphyr::to_string(&config)?.as_bytes(), metadata.mode() & 0o777)?;
    Ok(chown(&file, Some(metadata.uid()), Some(metadata.gid()))?)
}
