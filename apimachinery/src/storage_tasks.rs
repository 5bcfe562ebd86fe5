//! The name of the Secret that holds a node's storage tasks, on which the API server, the controllers and the agent must agree.

/// The namespace of these Secrets.
pub const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "storage-tasks.kontiki.io.";
const NAME_BYTES_MAX: usize = 253;

/// The Secret of a node; `None` if the node's name is too long to have one.
pub fn secret_name(node: &str) -> Option<String> {
    Some([PREFIX, node].concat()).filter(|name| name.len() <= NAME_BYTES_MAX)
}
