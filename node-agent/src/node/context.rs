//! The parts of the node that the agent's tasks and the pod workers share.

use std::net::IpAddr;
use std::sync::Arc;

use client::EventRecorder;
use client::event_recorder::{Event, Severity, node_reference};
use k8s_openapi::api::core::v1::{Node, Pod};
use linux::capacity::Amounts;
use node_agent_network::cni::Cni;
use node_agent_network::network::PodNetwork;
use node_agent_network::network_policy::NetworkPolicies;
use node_agent_network::services::Services;
use node_agent_runtime::image::Images;
use node_agent_runtime::runtime::{Runtime, SandboxState};
use tokio::sync::{Notify, watch};

use crate::base::checkpoint::Checkpoint;
use crate::base::config::Config;
use crate::base::contact::Contact;
use crate::devices::Devices;
use crate::node::eviction::EvictionManager;
use crate::node::fence::Fences;
use crate::node::static_pods::StaticPods;
use crate::node::status::Cloud;
use crate::pod::admission::Admission;
use crate::pod::field_ref::Facts;
use crate::pod::host_files::ClusterDns;
use crate::pod::resources::amount;
use crate::pod::table::PodTable;
use crate::pod::{is_host_network, uid};
use crate::volumes::{VolumeManager, Volumes};

/// The node, as the agent's tasks see it.
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) contact: Contact,
    pub(crate) cloud: Cloud,
    pub(crate) admission: Admission,
    pub(crate) fences: Arc<Fences>,
    /// This node's own object, as the watch has brought it.
    pub(crate) node: watch::Receiver<Option<Node>>,
    pub(crate) eviction: Arc<EvictionManager>,
    pub(crate) runtime: Runtime,
    pub(crate) images: Images,
    pub(crate) network: Arc<PodNetwork>,
    pub(crate) cni: Arc<Cni>,
    pub(crate) policies: NetworkPolicies,
    pub(crate) volumes: Volumes,
    pub(crate) volume_manager: Arc<VolumeManager>,
    pub(crate) devices: Arc<Devices>,
    pub(crate) recorder: EventRecorder,
    pub(crate) services: Services,
    pub(crate) static_pods: Arc<StaticPods>,
    /// Notified when a pod fails to start in a way that may be the node's fault.
    pub(crate) suspicion: Notify,
    pub(crate) table: PodTable,
    pub(crate) amounts: Amounts,
}

impl Context {
    /// Records an Event about this Node.
    pub(crate) fn record(&self, severity: Severity, reason: &str, message: String) {
        // The kubelet gives the node's name as its uid, and `kubectl describe node` looks for that.
        let about = node_reference(&self.config.node_name);
        self.recorder.record(Event { about, severity, reason: reason.to_owned(), message });
    }

    /// What pods may learn through the downward API.
    pub(crate) fn facts(&self, pod: &Pod) -> Facts {
        let pod_ips = match is_host_network(pod) {
            true => self.network.node_addresses(),
            false => self.network.addresses(uid(pod)).unwrap_or_default(),
        };
        let node = self.node.borrow();
        let allocatable = node.as_ref().and_then(|node| node.status.as_ref()?.allocatable.as_ref());
        Facts {
            pod_ips: pod_ips.iter().map(ToString::to_string).collect(),
            host_ips: self.network.node_addresses().iter().map(ToString::to_string).collect(),
            node_cpu_milli: amount(allocatable, "cpu").map_or(self.amounts.cpus * 1000, |cpu| cpu.milli_value()),
            node_memory: amount(allocatable, "memory").map_or(self.amounts.memory, |memory| memory.value()),
            node_storage: amount(allocatable, "ephemeral-storage").map_or(0, |storage| storage.value()),
        }
        .within(pod)
    }

    /// Where probes and hooks reach a pod.
    pub(crate) fn address(&self, pod: &Pod) -> Option<IpAddr> {
        match is_host_network(pod) {
            true => Some(self.config.node_ip),
            false => self.network.addresses(uid(pod))?.first().copied(),
        }
    }

    pub(crate) fn has_ready_sandbox(&self, uid: &str) -> bool {
        self.runtime.pod(uid).is_some_and(|sandbox| sandbox.state == SandboxState::Ready)
    }

    /// How pods find names: by the Service for it, wherever that leads.
    pub(crate) fn cluster_dns(&self) -> ClusterDns {
        ClusterDns { domain: self.config.cluster_domain.clone(), servers: self.services.dns_servers_for_pods() }
    }
}
