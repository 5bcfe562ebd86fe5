//! The Node's part in `--cloud-provider=external`: the taint, the provider's ID, and the annotation with the node's own addresses.
//!
//! The controller lists what it likes in the status. The masters and other nodes reach the agent by the annotation (decision 125).

use std::net::IpAddr;
use std::time::Duration;

use apimachinery::view::{View as _, meta::v1 as view};
use client::EventRecorder;
use client::event_recorder::{Event, node_reference};
use k8s_openapi::api::core::v1::{Node, NodeStatus, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_api::node_network::PROVIDED_ADDRESSES;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::base::options::Options;

/// A cloud controller initialises only the nodes that have this taint, and then removes it.
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// A webhook for updates of Nodes may wait for a pod of this node, so the registration goes on without the provider ID.
const PATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// See the module's documentation.
#[derive(Debug, Clone)]
pub(crate) struct Cloud {
    /// The annotation's value; `None` without a cloud controller.
    provided: Option<String>,
    provider_id: Option<String>,
}

impl Cloud {
    /// A second address counts only if it was given: a controller refuses a node with one that its cloud does not list.
    pub(crate) fn new(options: &Options, primary: IpAddr) -> Self {
        let second = options.network.second_node_ip.map_or_default(|second| format!(",{second}"));
        let provided = options.cloud.is_external().then(|| format!("{primary}{second}"));
        Self { provided, provider_id: options.cloud.provider_id.clone() }
    }

    /// Completes a Node that is about to be created.
    pub(super) fn prepare(&self, node: &mut Node) {
        let spec = node.spec.get_or_insert_default();
        spec.provider_id.clone_from(&self.provider_id);
        let Some(provided) = self.provided.clone() else { return };
        node.metadata.annotations.get_or_insert_default().insert(PROVIDED_ADDRESSES.to_owned(), provided);
        let taints = spec.taints.get_or_insert_default();
        if taints.iter().all(|taint| taint.key != UNINITIALIZED) {
            let (key, value, effect) = (UNINITIALIZED.to_owned(), Some("true".to_owned()), "NoSchedule".to_owned());
            taints.push(Taint { key, value, effect, ..Taint::default() });
        }
    }

    /// Gives an existing Node the provider ID if it has none, and warns of what else the flags cannot change.
    pub(super) async fn apply_to(&self, nodes: &Api<Node>, node: &Node, recorder: &EventRecorder) {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let has_id = node.spec.as_ref().and_then(|spec| spec.provider_id.as_deref()).is_some_and(|id| !id.is_empty());
        if let Some(id) = self.provider_id.as_ref().filter(|_| !has_id) {
            let (parameters, patch) = (PatchParams::default(), Patch::Merge(json!({ "spec": { "providerID": id } })));
            match tokio::time::timeout(PATCH_TIMEOUT, nodes.patch(name, &parameters, &patch)).await {
                Ok(Ok(_)) => return tracing::info!(id, "set the node's provider ID"),
                Ok(Err(error)) => tracing::warn!(%error, "cannot set the node's provider ID"),
                Err(_) => tracing::warn!("cannot set the node's provider ID: no response"),
            }
        }
        let Some(message) = self.advice(node) else { return };
        tracing::warn!("{message}");
        let about = node_reference(name);
        recorder.record(Event::warning(about, "CloudFlagNotApplied", message));
    }

    /// What an administrator has to do about a Node that was registered with other flags.
    fn advice(&self, node: &Node) -> Option<String> {
        let (name, spec) = (node.metadata.name.as_deref()?, node.spec.as_ref()?);
        let is_tainted = spec.taints.iter().flatten().any(|taint| taint.key == UNINITIALIZED);
        let fix = match (spec.provider_id.as_deref().filter(|id| !id.is_empty()), &self.provider_id) {
            (Some(set), Some(wanted)) if set != wanted => {
                format!("its provider ID stays {set}. For --provider-id {wanted}, delete the Node and join again")
            }
            (None, Some(wanted)) => {
                let patch = json!({ "spec": { "providerID": wanted } });
                format!("set its provider ID with `kubectl patch node {name} -p '{patch}'`")
            }
            (None, None) if self.provided.is_some() && !is_tainted => {
                format!(
                    "have the cloud controller initialise it with `kubectl taint node {name} {UNINITIALIZED}=true:NoSchedule`"
                )
            }
            _ => return None,
        };
        Some(format!("the node is registered already: {fix}"))
    }

    /// Whether the addresses in the status are the controller's to write. Those of a node that has moved are outdated.
    pub(super) fn owns_addresses(&self, metadata: &ObjectMeta, status: &NodeStatus) -> bool {
        self.provided.is_some() && self.is_annotated(metadata) && status.addresses.iter().flatten().next().is_some()
    }

    /// Adds what the annotation needs to a patch of the metadata.
    pub(super) fn annotate(&self, metadata: &ObjectMeta, patch: &mut Option<Value>) {
        if !self.is_annotated(metadata) {
            let mut patch = view::ObjectMeta::edit(patch.get_or_insert_default());
            patch.annotations().entry(PROVIDED_ADDRESSES).set_json(self.provided.clone());
        }
    }

    fn is_annotated(&self, metadata: &ObjectMeta) -> bool {
        metadata.annotations.as_ref().and_then(|all| all.get(PROVIDED_ADDRESSES)) == self.provided.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cloud(provided: Option<&str>, provider_id: Option<&str>) -> Cloud {
        Cloud { provided: provided.map(str::to_owned), provider_id: provider_id.map(str::to_owned) }
    }

    #[test]
    fn the_addresses_are_the_controllers_until_the_node_moves_or_loses_the_flag() {
        let mut node = Node::default();
        cloud(Some("10.0.0.1"), None).prepare(&mut node);
        let listed = json!({ "addresses": [{ "type": "ExternalIP", "address": "10.0.0.1" }] });
        let status: NodeStatus = serde_json::from_value(listed).unwrap();
        for (provided, is_owned) in [(Some("10.0.0.1"), true), (Some("10.0.0.2"), false), (None, false)] {
            let (cloud, mut patch) = (cloud(provided, None), None);
            assert_eq!(cloud.owns_addresses(&node.metadata, &status), is_owned);
            assert!(!cloud.owns_addresses(&node.metadata, &NodeStatus::default()));
            cloud.annotate(&node.metadata, &mut patch);
            assert_eq!(patch, (!is_owned).then(|| json!({ "annotations": { PROVIDED_ADDRESSES: provided } })));
        }
    }

    #[test]
    fn a_node_that_was_registered_with_other_flags_is_told_the_fix() {
        let tainted = json!({ "taints": [{ "key": UNINITIALIZED, "effect": "NoSchedule" }] });
        for (spec, wanted, fix) in [
            (json!({}), None, Some("kubectl taint node n")),
            (json!({}), Some("a://1"), Some("kubectl patch node n")),
            (json!({ "providerID": "a://2" }), Some("a://1"), Some("stays a://2")),
            (json!({ "providerID": "a://2" }), None, None),
            (tainted, None, None),
        ] {
            let node = serde_json::from_value(json!({ "metadata": { "name": "n" }, "spec": spec })).unwrap();
            let advice = cloud(Some("10.0.0.1"), wanted).advice(&node);
            assert_eq!(advice.is_some(), fix.is_some(), "{spec}");
            assert!(advice.unwrap_or_default().contains(fix.unwrap_or_default()), "{spec}");
        }
    }
}
