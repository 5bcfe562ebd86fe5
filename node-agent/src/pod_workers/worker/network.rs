//! Sets up a pod's network namespace, addresses, host name and resolver files.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use linux::files::{read_configuration, write_atomically};
use node_agent_network::network::{PodAddress, host_ports};

use super::report::Reported;
use super::sandbox::chain;
use super::{Desired, Worker};
use crate::pod::host_files::{self, ClusterDns, NodeFiles, Resolver};
use crate::pod::{is_host_network, namespace};

pub(super) use host_files::kernel_hostname as host_name;

/// Where systemd-resolved lists the servers that it forwards to.
const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";
/// How long a new peer of a NetworkPolicy waits for its address to come back by the watch.
const ECHO_LIMIT: Duration = Duration::from_secs(1);
/// What other nodes then get to put the address into their rules.
const HEAD_START: Duration = Duration::from_millis(50);
/// How long CNI plugins, which may hang for minutes, can go on adding a pod that is to stop.
const PLUGIN_GRACE: Duration = Duration::from_secs(2);

impl Worker {
    /// Returns the pod's network namespace (none on the host's network) and its addresses.
    pub(super) async fn attach_network(&mut self, pod: &Pod) -> Result<(Option<PathBuf>, Vec<IpAddr>), String> {
        if is_host_network(pod) {
            return Ok((None, self.context.network.node_addresses()));
        }
        host_files::check_hostname(pod, &self.context.config.cluster_domain)?;
        let policies = &self.context.policies;
        // The checkpoint has no pod without the policies that it was started under.
        let is_recalled = self.desired.borrow().is_recalled;
        let is_alone = is_recalled || (crate::pod::is_static(&self.uid) && self.context.contact.is_lost());
        let snapshot = async { if is_alone { None } else { policies.snapshot(namespace(pod)).await } };
        let (attached, snapshot) = tokio::join!(self.connect(pod), snapshot);
        self.plugin_failures =
            if attached.is_err() && self.context.cni.is_used() { self.plugin_failures + 1 } else { 0 };
        let attached = attached?;
        if let Some(message) = self.context.cni.unserved(pod) {
            self.events.warn("NotEnforced", message);
        }
        if !self.context.network.is_built_in() {
            return Ok((Some(attached.namespace), attached.addresses));
        }
        // The labels may have changed meanwhile.
        let latest = self.desired.borrow().pod.clone();
        let admitted = policies.admit(&latest, snapshot).await;
        self.is_new_peer = admitted.map_err(|why| format!("cannot enforce its NetworkPolicies: {why}"))?.is_peer;
        let mut ports = Vec::new();
        for port in host_ports::of(pod, &attached.addresses) {
            match port {
                Ok(port) => ports.push(port),
                Err(message) => self.events.warn("FailedHostPort", message),
            }
        }
        let published = self.context.network.set_host_ports(&self.uid, &ports).await;
        published.map_err(|error| format!("cannot open the pod's host ports: {error}"))?;
        Ok((Some(attached.namespace), attached.addresses))
    }

    fn connect(&self, pod: &Pod) -> impl Future<Output = Result<PodAddress, String>> + use<> {
        let (cni, mut desired, pod) = (self.context.cni.clone(), self.desired.clone(), pod.clone());
        let pod_cidrs = self.context.node.borrow().as_ref().and_then(|node| node.spec.as_ref()?.pod_cidrs.clone());
        async move {
            let pod_cidrs = pod_cidrs.unwrap_or_default();
            let stopping = async {
                let is_stopping = desired.wait_for(Desired::is_stopping).await.is_ok();
                tokio::time::sleep(PLUGIN_GRACE).await;
                is_stopping
            };
            tokio::select! {
                attached = cni.attach(&pod, &pod_cidrs) => attached,
                true = stopping, if cni.is_used() => Err("the pod is stopping".to_owned()),
            }
        }
    }

    /// Publishes the address of a new peer of a NetworkPolicy before its first container starts. Until the nodes of the policy's pods
    /// know the address, they drop the pod's packets.
    pub(super) async fn publish_address(&mut self, gone: bool) {
        if !std::mem::take(&mut self.is_new_peer)
            || self.reporter.report(&self.status, gone).await != Reported::Accepted
        {
            return;
        }
        let (mut desired, address) = (self.desired.clone(), self.status.pod_ip.clone());
        let echo = async move {
            let has_address = |pod: &Pod| pod.status.as_ref().is_some_and(|status| status.pod_ip == address);
            desired.wait_for(|desired| desired.is_stopping() || has_address(&desired.pod)).await.is_ok()
        };
        if tokio::time::timeout(ECHO_LIMIT, echo).await.is_ok() {
            tokio::time::sleep(HEAD_START).await;
        }
    }

    /// Opens the host ports of a running pod that has none open: an agent of the first release started it.
    pub(super) async fn adopt_network(&mut self, pod: &Pod) {
        if is_host_network(pod) || !self.context.network.is_built_in() || self.context.network.has_host_ports(&self.uid)
        {
            return;
        }
        let addresses = self.context.network.addresses(&self.uid).unwrap_or_default();
        let ports: Vec<_> = host_ports::of(pod, &addresses).into_iter().flatten().collect();
        if let Err(error) = self.context.network.set_host_ports(&self.uid, &ports).await {
            self.events.warn("FailedHostPort", format!("cannot open the pod's host ports: {error}"));
        }
    }

    pub(super) async fn detach_network(&mut self, pod: &Pod) -> Result<(), String> {
        if is_host_network(pod) {
            return Ok(());
        }
        if let Err(why) = self.context.cni.delete(&self.uid).await {
            self.events.warn(
                "FailedKillPod",
                format!("Failed to remove the pod's network, which is tried again later: {why}"),
            );
        }
        self.context.network.detach(&self.uid).await.map_err(|error| chain(&error))?;
        self.context.policies.release(&self.uid).await;
        Ok(())
    }

    pub(super) fn write_host_files(&self, pod: &Pod, addresses: &[IpAddr]) -> std::io::Result<()> {
        let directory = self.context.config.pod_dir(&self.uid);
        std::fs::create_dir_all(&directory)?;
        let cluster = self.context.cluster_dns();
        let node_hosts = is_host_network(pod).then(|| read_if_there("/etc/hosts"));
        let hosts = host_files::hosts(pod, addresses, node_hosts.as_deref(), &cluster.domain);
        let hostname = match is_host_network(pod) {
            true => read_if_there("/proc/sys/kernel/hostname"),
            false => format!("{}\n", host_name(pod, &cluster.domain)),
        };
        // No container runs yet. Files from before a reboot may be empty, or name another address.
        for (file, content) in
            [("hosts", hosts), ("resolv.conf", self.resolv_conf(pod, &cluster)?), ("hostname", hostname)]
        {
            let path = directory.join(file);
            write_atomically(&path, content.as_bytes(), 0o644)?;
            // Every user of the pod reads them, whatever the agent's umask.
            std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        }
        Ok(())
    }

    fn resolv_conf(&self, pod: &Pod, cluster: &ClusterDns) -> std::io::Result<String> {
        let node = match &self.context.config.options.network.resolv_conf {
            Some(file) => NodeFiles { own: read_configuration(file)?, ..NodeFiles::default() },
            None => NodeFiles { own: read_if_there("/etc/resolv.conf"), behind_stub: read_if_there(BEHIND_STUB) },
        };
        let mut resolver = Resolver::of(pod, cluster, &node);
        if resolver.lacks_cluster_dns {
            let message = "This node knows no cluster IP of the Service kube-system/kube-dns, so the pod gets the node's name \
                           servers and cannot resolve Services: delete the pod once that Service has one";
            self.events.warn("MissingClusterDNS", message.to_owned());
        }
        for warning in resolver.fit() {
            self.events.warn("DNSConfigForming", warning);
        }
        Ok(resolver.render())
    }
}

fn read_if_there(path: &str) -> String {
    read_configuration(Path::new(path)).unwrap_or_default()
}
