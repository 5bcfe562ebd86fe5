//! Writes the Secrets with the nodes' [tasks](client::storage_tasks). A key is `OWNER.DIGEST`, and each owner changes only its own.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use client::storage_tasks::{NAMESPACE, SECRET_TYPE, Task, secret_name};
use k8s_openapi::ByteString;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::storage_objects::{get, text};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::SECRETS;
use crate::framework::plan::{Act, Action};

/// The owner of the tasks for local volumes. Those of a shared volume belong to its handle.
pub(crate) const LOCAL_OWNER: &str = "local";
const DIGEST_CHARS: usize = 16;

pub(crate) fn key(owner: &str, task: &Task) -> String {
    format!("{owner}.{:.DIGEST_CHARS$}", format!("{:x}", Sha256::digest(json!(task).to_string())))
}

pub(crate) fn secret_of(caches: &Caches, node: &str) -> Option<Value> {
    get(caches, &SECRETS, NAMESPACE, &secret_name(node)?)
}

/// The keys of an owner's tasks on a node.
pub(crate) fn given(caches: &Caches, node: &str, owner: &str) -> BTreeSet<String> {
    let secret = secret_of(caches, node).unwrap_or_default();
    let keys = secret["data"].as_object().into_iter().flat_map(Map::keys);
    keys.filter(|key| key.split_once('.').is_some_and(|(own, _)| own == owner)).cloned().collect()
}

/// Makes these the owner's tasks on the node, unless they are.
pub(crate) fn assign(caches: &Caches, node: &Value, owner: &str, tasks: &BTreeMap<String, Task>) -> Option<Act> {
    let node_name = text(&node["metadata"]["name"]);
    let (name, given) = (secret_name(node_name)?, given(caches, node_name, owner));
    let withdrawn = given.iter().filter(|key| !tasks.contains_key(*key)).map(|key| (key.clone(), Value::Null));
    let encoded = |task: &Task| json!(ByteString(json!(task).to_string().into_bytes()));
    let new = tasks.iter().filter(|(key, _)| !given.contains(*key)).map(|(key, task)| (key.clone(), encoded(task)));
    let data = Some(Map::from_iter(withdrawn.chain(new))).filter(|data| !data.is_empty())?;
    if secret_of(caches, node_name).is_some() {
        let (key, patch) = (Key::new(NAMESPACE, name), json!({"data": data}));
        return Some(Action::Patch { resource: SECRETS, key, subresource: "", patch }.into());
    }
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": node_name, "uid": node["metadata"]["uid"]});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "ownerReferences": [owner]});
    let body = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": SECRET_TYPE, "data": data});
    Some(Action::Create { resource: SECRETS, body }.into())
}
