//! What the proxy of a kubeconfig remembers in the user's cache directory, by the kubeconfig's ID.

use std::{fs, net::SocketAddr, path::PathBuf};

use kontiki_host::files;
use serde::{Serialize, de::DeserializeOwned};

/// In the cache directory: where the file was last found, and the masters that were last known.
const FILES: &str = "files.json";
const MASTERS: &str = "masters.json";

/// The masters that the proxy with this ID last discovered.
pub fn discovered_masters(id: &str) -> Vec<SocketAddr> {
    recall(id, MASTERS).unwrap_or_default()
}

/// Notes the masters that the proxy with this ID has discovered.
pub fn remember_masters(id: &str, masters: &[SocketAddr]) {
    remember(id, MASTERS, &masters);
}

/// The directory for the proxy's log and what it remembers. Everything works without one.
pub fn dir(id: &str) -> Option<PathBuf> {
    let given = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = given.or_else(|| Some(std::env::home_dir()?.join(".cache")))?.join("kontiki").join(id);
    files::private_folder(&dir).is_ok().then_some(dir)
}

/// The kubeconfig's files, where they were last found.
pub fn last_files(id: &str) -> Option<Vec<PathBuf>> {
    recall(id, FILES)
}

/// Notes where the kubeconfig's files were found.
pub fn remember_files(id: &str, files: &[PathBuf]) {
    remember(id, FILES, &files);
}

fn recall<T: DeserializeOwned>(id: &str, name: &str) -> Option<T> {
    files::read_json(&dir(id)?.join(name)).ok()?
}

fn remember(id: &str, name: &str, value: &impl Serialize) {
    if let (Some(dir), Ok(json)) = (dir(id), serde_json::to_vec(value))
        && fs::read(dir.join(name)).ok().as_ref() != Some(&json)
        && let Err(error) = files::write_durably(&dir.join(name), &json, 0o600)
    {
        tracing::warn!(error = format!("{error:#}"), "cannot write to the cache");
    }
}
