//! The volume plugins of this node, besides CSI.

pub(super) mod device;
mod git_repo;
mod iscsi;
pub(super) mod local;
pub(super) mod loop_device;
mod network_file_system;
pub(super) mod network_mount;
pub(super) mod program;
mod shared;
mod static_local;

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::core::v1::{Pod, Secret, SecretReference};
use kontiki_api::shared_storage::Engine;
use kube::Api;

pub use loop_device::detach_loop_devices;
use network_file_system::NetworkFileSystem;
pub(super) use program::SYSTEM_PATH;

use super::plugin::{Plugin, VolumeSpec};
use super::{VolumeError, unmet};
use crate::base::config::Config;

/// The first plugin that recognises a volume handles it.
pub(super) fn built_in(config: &Arc<Config>) -> Vec<Arc<dyn Plugin>> {
    vec![
        Arc::new(local::Local::new(config)),
        Arc::new(shared::Shared::new(config)),
        Arc::new(static_local::StaticLocal),
        Arc::new(git_repo::GitRepo),
        Arc::new(iscsi::Iscsi::new(config)),
        Arc::new(NetworkFileSystem::new(Engine::Nfs, config)),
        Arc::new(NetworkFileSystem::new(Engine::GlusterFs, config)),
        Arc::new(NetworkFileSystem::new(Engine::CephFs, config)),
    ]
}

/// The ID of a volume that is staged once for its PersistentVolume, or for the pod that declares it.
fn id_by_name(spec: &VolumeSpec) -> String {
    match &spec.inline_in {
        Some(pod) => format!("{pod}_{}", spec.name),
        None => spec.name.clone(),
    }
}

/// Runs blocking work on a thread of its own. Unlike a thread of the runtime's pool, one that waits for a server or a disk
/// does not delay the agent's exit, and may change its namespaces.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("volume".to_owned()).spawn(move || drop(sender.send(work())));
    thread.map_err(|error| unmet(format!("cannot start a thread: {error}")))?;
    result.await.unwrap_or_else(|_| Err(unmet("the volume's thread panicked")))
}

/// The values of a Secret as text. A reference without a namespace means the pod's.
async fn read_secret(
    client: &kube::Client,
    reference: &SecretReference,
    pod: &Pod,
) -> Result<BTreeMap<String, String>, VolumeError> {
    let namespace = reference.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace.unwrap_or(crate::pod::namespace(pod)));
    let name = reference.name.as_deref().unwrap_or_default();
    let secret = api.get(name).await.map_err(VolumeError::api("secret", name))?;
    let values = secret.data.unwrap_or_default().into_iter();
    Ok(values.map(|(key, value)| (key, String::from_utf8_lossy_owned(value.0))).collect_map())
}

/// Refuses a value that a helper program could take for an option or a separator. Some helpers are shell scripts.
fn check_characters(field: &str, value: &str, punctuation: &str) -> Result<(), VolumeError> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    if value.is_empty() || value.starts_with('-') || !value.chars().all(is_allowed) {
        return Err(unmet(format!(
            "{field} {value:?} is not valid: use letters, digits and {punctuation:?}, and do not begin with \"-\""
        )));
    }
    Ok(())
}

/// A name for any text that is safe in paths and options.
pub(super) fn short_hash(text: &str) -> String {
    super::plugin::sha256(text)[..24].to_owned()
}
