//! The node's last known job, on its disk: the lists that it follows, its pods, and what each pod has read from the API.
//!
//! It is used only while contact with the masters is lost, except for the last status of a pod. See docs/decisions/0077.

mod directory;
mod file;
mod lists;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use base64::Engine as _;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::api_errors::Unavailable;
use crate::base::contact::Contact;
use directory::Directory;
use file::Key;

/// In the agent's state directory.
const DIRECTORY: &str = "checkpoint";
const KEY: &str = "checkpoint.key";
/// The name of a pod's file is this and its UID.
const POD_FILE: &str = "pod-";
/// The entry with the pod's own object.
const OBJECT: &str = "pod";

/// See the module's documentation. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Checkpoint {
    directory: Arc<Directory>,
    contact: Contact,
}

/// Removes the checkpoint of the agent with this [`crate::Config::dir`], its key unless that is kept elsewhere, and the node's
/// WireGuard keys.
pub fn remove_checkpoint(dir: &Path) -> io::Result<()> {
    node_agent_network::network::wireguard::forget_keys(&dir.join(crate::base::config::NETWORK_DIR))?;
    let path = dir.join(DIRECTORY);
    [directory::set_aside_path(&path), path, dir.join(KEY)].iter().try_for_each(|it| linux::files::remove_all(it))
}

fn pod_file(uid: &str) -> String {
    format!("{POD_FILE}{uid}")
}

impl Checkpoint {
    /// Checks every file, and sets the whole checkpoint aside if one is not sound. It fails only for a `key_file` that cannot be used.
    pub(crate) fn open(dir: &Path, key_file: Option<&Path>, node: &str, contact: Contact) -> io::Result<Self> {
        let key = match key_file {
            Some(path) => Key::read_or_create(path, node)?,
            None => Key::read_or_replace(&dir.join(KEY), node)?,
        };
        Ok(Self { directory: Arc::new(Directory::open(dir.join(DIRECTORY), key)), contact })
    }

    /// Writes changes until it is dropped.
    pub(crate) async fn keep(self) {
        self.directory.keep(&self.contact).await;
    }

    /// Writes all changes now.
    pub(crate) async fn flush(&self) {
        self.directory.flush().await;
    }

    /// A secret of one pod, which lasts as long as the checkpoint's key and is stored nowhere.
    pub(crate) fn secret_of(&self, uid: &str) -> String {
        base64::engine::general_purpose::STANDARD.encode(ring::hmac::sign(&self.directory.key.pods, uid.as_bytes()))
    }

    /// Whether an earlier agent has left nothing to start from.
    pub(crate) fn was_empty(&self) -> bool {
        self.directory.found().is_empty()
    }

    /// Whether an earlier agent has recorded the pod.
    pub(crate) fn had_pod(&self, uid: &str) -> bool {
        self.directory.found().contains(&pod_file(uid))
    }

    fn earlier_uids(&self) -> impl Iterator<Item = &str> {
        self.directory.found().iter().filter_map(|name| name.strip_prefix(POD_FILE))
    }

    /// The pods that an earlier agent had admitted.
    pub(crate) async fn pods(&self) -> Vec<Pod> {
        let mut pods = Vec::new();
        for uid in self.earlier_uids() {
            let entries = self.directory.read(pod_file(uid)).await;
            pods.extend(entries.get(OBJECT).and_then(|json| client::decoders::pod_from_json(json).ok()));
        }
        pods
    }

    /// Records the object of an admitted pod.
    pub(crate) fn put_pod(&self, pod: &Pod) {
        self.put(client::pod::uid(pod), OBJECT, pod);
    }

    /// Removes the pod with all that it has read.
    pub(crate) fn forget_pod(&self, uid: &str) {
        self.directory.replace(&pod_file(uid), []);
    }

    /// Removes the pods of an earlier agent that are not `alive`.
    pub(crate) fn retain_pods(&self, alive: &BTreeSet<String>) {
        self.earlier_uids().filter(|uid| !alive.contains(*uid)).for_each(|uid| self.forget_pod(uid));
    }

    /// Keeps `value` with the pod.
    pub(crate) fn put(&self, uid: &str, name: &str, value: &impl Serialize) {
        self.directory.set(&pod_file(uid), name.to_owned(), serde_json::to_vec(value).ok().map(Into::into));
    }

    pub(crate) fn remove(&self, uid: &str, name: &str) {
        self.directory.set(&pod_file(uid), name.to_owned(), None);
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, uid: &str, name: &str) -> Option<T> {
        serde_json::from_slice(self.directory.read(pod_file(uid)).await.get(name)?).ok()
    }

    /// Makes a request for a pod and keeps the response. While no master responds, the pod gets the last one.
    pub(crate) async fn remember<T: Serialize + DeserializeOwned, E: Unavailable>(
        &self,
        uid: &str,
        name: &str,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.remember_if(uid, name, request, |_| true).await
    }

    /// As [`Self::remember`], for the responses that are `wanted`.
    pub(crate) async fn remember_if<T: Serialize + DeserializeOwned, E: Unavailable>(
        &self,
        uid: &str,
        name: &str,
        request: impl Future<Output = Result<T, E>>,
        wanted: fn(&T) -> bool,
    ) -> Result<T, E> {
        let mut request = pin!(request);
        let result = match self.contact.unless_lost(&mut request).await {
            Some(result) => result,
            None => match self.get(uid, name).await {
                Some(last) => return Ok(last),
                None => request.await,
            },
        };
        match result {
            Err(error) if error.is_unavailable() && self.contact.is_lost() => self.get(uid, name).await.ok_or(error),
            Err(error) if error.is_unavailable() => Err(error),
            Ok(value) if wanted(&value) => {
                self.put(uid, name, &value);
                Ok(value)
            }
            // What a master refuses, the pod does not get without one either.
            result => {
                self.remove(uid, name);
                result
            }
        }
    }
}

#[cfg(test)]
mod tests;
