//! The routes view: what an agent learns of other Nodes, which it may not read.
//!
//! The pod network needs each node's pod CIDRs, internal addresses, network record and age, and the verdict that it is lost. An agent that lists or watches Nodes with
//! the header `Kontiki-View: routes` gets its own Node whole, and only those fields of the others. The header is no credential:
//! the view is open to every node.

use kontiki_api::node_network::agent_addresses;
use serde::{Deserialize, Serialize};

/// All that is shown of another Node.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Peer {
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_version: Option<String>,
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: PeerStatus,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    resource_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    creation_timestamp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<Annotations>,
}

#[derive(Deserialize, Serialize)]
struct Annotations {
    /// [`kontiki_api::node_network::RECORD`].
    #[serde(rename = "kontiki.io/network", skip_serializing_if = "Option::is_none")]
    record: Option<String>,
    /// [`kontiki_api::node_loss::LOST_ANNOTATION`].
    #[serde(rename = "kontiki.io/lost", skip_serializing_if = "Option::is_none")]
    lost: Option<String>,
    /// [`kontiki_api::node_network::PROVIDED_ADDRESSES`]. These are shown as the internal addresses.
    #[serde(rename = "alpha.kubernetes.io/provided-node-ip", skip_serializing)]
    provided: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
struct Spec {
    #[serde(rename = "podCIDR", skip_serializing_if = "Option::is_none")]
    pod_cidr: Option<String>,
    #[serde(rename = "podCIDRs", skip_serializing_if = "Option::is_none")]
    pod_cidrs: Option<Vec<String>>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct PeerStatus {
    addresses: Vec<Address>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Address {
    r#type: String,
    address: String,
}

impl Peer {
    fn of(node: &[u8]) -> serde_json::Result<Self> {
        let mut peer: Self = serde_json::from_slice(node)?;
        let provided = peer.metadata.annotations.as_ref().and_then(|annotations| annotations.provided.as_deref());
        let listed = peer.status.addresses.iter().map(|it| (it.r#type.as_str(), it.address.as_str()));
        let addresses = agent_addresses(provided, listed).into_iter();
        peer.status.addresses = addresses
            .map(|address| Address { r#type: "InternalIP".to_owned(), address: address.to_string() })
            .collect();
        peer.metadata.annotations.take_if(|annotations| annotations.record.is_none() && annotations.lost.is_none());
        Ok(peer)
    }
}

/// Narrows a Node, unless it is the agent's own.
pub(super) fn narrow(node: &[u8], own: &str) -> serde_json::Result<String> {
    let peer = Peer::of(node)?;
    if peer.metadata.name == own {
        Ok(String::from_utf8_lossy(node).into_owned())
    } else {
        serde_json::to_string(&peer)
    }
}
