//! What policies can see of a pod.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::facts::pod::is_terminal;
use client::pod;
use k8s_openapi::api::core::v1::Pod;

use crate::protocol::protocol_number;

/// The labels of a pod or a namespace.
pub(super) type Labels = BTreeMap<String, String>;

/// A pod of any node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) uid: String,
    pub(super) namespace: String,
    pub(super) labels: Labels,
    /// None for a pod on the host's network, and for a finished pod, whose addresses may be another's by now.
    pub(super) addresses: Vec<IpAddr>,
    /// The named ports in order: name, protocol and number.
    pub(super) ports: Vec<(String, u8, u16)>,
}

impl Peer {
    pub(super) fn of(pod: &Pod) -> Self {
        let sidecars = pod::init_containers(pod).iter().filter(|container| pod::is_sidecar(container));
        let ports = pod::containers(pod).iter().chain(sidecars).flat_map(|container| container.ports.iter().flatten());
        let named = ports.filter_map(|port| {
            let protocol = protocol_number(port.protocol.as_deref())?;
            Some((port.name.clone()?, protocol, u16::try_from(port.container_port).ok()?))
        });
        let status = pod
            .status
            .as_ref()
            .filter(|status| !pod::is_host_network(pod) && !status.phase.as_deref().is_some_and(is_terminal));
        let addresses = status.into_iter().flat_map(|status| status.pod_ips.iter().flatten());
        Self {
            uid: pod::uid(pod).to_owned(),
            namespace: pod::namespace(pod).to_owned(),
            labels: pod.metadata.labels.clone().unwrap_or_default(),
            addresses: addresses.filter_map(|address| address.ip.parse().ok()).collect(),
            ports: BTreeSet::from_iter(named).into_iter().collect(),
        }
    }
}

/// A version of a pod of this node.
#[derive(Debug)]
pub(super) struct OwnPod {
    pub(super) uid: String,
    pub(super) revision: i64,
    /// `None` if the object is gone or cannot be read.
    pub(super) peer: Option<Peer>,
}

impl OwnPod {
    /// `None` for a pod without a spec, which is how the watch reports one that it could not decode.
    pub(super) fn of(pod: &Pod) -> Option<Self> {
        pod.spec.as_ref()?;
        let revision = pod.metadata.resource_version.as_ref().and_then(|version| version.parse().ok());
        Some(Self { uid: pod::uid(pod).to_owned(), revision: revision.unwrap_or(0), peer: Some(Peer::of(pod)) })
    }

    pub(super) fn or_unknown(pod: &Pod) -> Self {
        Self::of(pod).unwrap_or_else(|| Self::unknown(pod::uid(pod).to_owned()))
    }

    /// It is older than any version that can be read.
    pub(super) fn unknown(uid: String) -> Self {
        Self { uid, revision: -1, peer: None }
    }
}

/// A pod with the labels of its namespace, if those are known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) pod: Arc<Peer>,
    pub(super) namespace_labels: Option<Arc<Labels>>,
}

/// Applies `changes` to `known`, and returns the members that left and those that came. A changed member is in both.
pub(super) fn update_members(
    known: &mut HashMap<String, Member>,
    changes: &[(String, Option<Member>)],
) -> (Vec<Member>, Vec<Member>) {
    let mut left = Vec::new();
    let mut came = Vec::new();
    for (uid, new) in changes {
        if known.get(uid) != new.as_ref() {
            left.extend(known.remove(uid));
            came.extend(new.clone());
            known.extend(new.clone().map(|new| (uid.clone(), new)));
        }
    }
    (left, came)
}
