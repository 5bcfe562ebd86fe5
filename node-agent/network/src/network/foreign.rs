//! What the pod network does for [`crate::cni`]: bare namespaces, the addresses that plugins gave, and its own link as a CNI result.

use std::net::IpAddr;
use std::path::Path;

use serde_json::{Value, json};
use tokio::sync::OwnedMutexGuard;

use super::cidr::Cidr;
use super::monitor::Health;
use super::{NetworkError, PodNetwork, netns, routes, sysctl, veth};
use crate::tasks::blocking;

impl PodNetwork {
    /// Leaves the links, addresses and routes of pods to CNI plugins.
    #[must_use]
    pub fn without_built_in(mut self) -> Self {
        self.is_built_in = false;
        // What an earlier agent's probes found has no meaning now.
        self.health.send_replace(Health::Healthy);
        self
    }

    /// Whether new pods get their first link from the agent.
    pub fn is_built_in(&self) -> bool {
        self.is_built_in
    }

    pub(crate) fn state_dir(&self) -> &Path {
        &self.settings.state_dir
    }

    /// Replaces the addresses that plugins gave the pod.
    pub(crate) fn set_foreign_addresses(&self, uid: &str, addresses: Vec<IpAddr>) {
        let has_changed = match addresses.is_empty() {
            true => self.foreign.lock().remove(uid).is_some(),
            false => self.foreign.lock().insert(uid.to_owned(), addresses.clone()) != Some(addresses),
        };
        // Cluster DNS then reads `pod_ranges` again.
        self.pod_cidrs.send_if_modified(|_| has_changed);
    }

    pub(super) fn foreign_ranges(&self) -> Vec<Cidr> {
        let foreign = self.foreign.lock();
        foreign.values().flatten().filter_map(|address| Cidr::around(*address, veth::host_prefix(*address))).collect()
    }

    /// Refuses a pod while others have the network of an earlier setting. The two would give out the same addresses.
    pub(crate) fn check_one_network(&self, uid: &str) -> Result<(), String> {
        let others = if self.is_built_in { self.foreign.lock().keys().cloned().collect() } else { self.attached() };
        match others.iter().filter(|other| *other != uid && netns::is_namespace(&self.namespace(other))).count() {
            0 => Ok(()),
            count => Err(format!(
                "the pod network was turned on or off, and {count} of this node's pods still have the earlier one: reboot the node"
            )),
        }
    }

    /// Gives the pod a namespace with only a loopback interface. No pass restores its link while the returned lock is held.
    pub(crate) async fn attach_bare(&self, uid: &str) -> Result<OwnedMutexGuard<()>, NetworkError> {
        let lock = self.locks.lock(uid).await;
        self.set_host_ports(uid, &[]).await?;
        veth::disconnect(&self.host, &self.link_name(uid)).await?;
        if !self.is_built_in {
            self.pool.lock().release(uid)?;
        }
        let (namespace, path) = (self.namespace(uid), self.namespace(uid));
        let create = move || netns::create(&path).and_then(|()| netns::within(&path, veth::pod_sysctls));
        blocking(create).await?;
        let (pod, _connection) = super::netlink::within(&namespace).await?;
        super::netlink::set_up(&pod, "lo").await?;
        Ok(lock)
    }

    /// The link of an attached pod as a CNI result of any version from 0.3.0, without its `cniVersion`.
    pub(crate) fn cni_result(&self, uid: &str, sandbox: &Path) -> Value {
        let (mut ips, mut routes) = (Vec::new(), Vec::new());
        for address in self.addresses(uid).unwrap_or_default() {
            let (version, gateway, everywhere): (_, IpAddr, _) = match address {
                IpAddr::V4(_) => ("4", veth::GATEWAY.into(), "0.0.0.0/0"),
                IpAddr::V6(_) => ("6", veth::GATEWAY_V6.into(), "::/0"),
            };
            let address = format!("{address}/{}", veth::host_prefix(address));
            ips.push(json!({ "version": version, "address": address, "gateway": gateway, "interface": 1 }));
            routes.push(json!({ "dst": everywhere, "gw": gateway }));
        }
        let interfaces = json!([{ "name": self.link_name(uid) }, { "name": veth::POD_LINK, "sandbox": sandbox }]);
        json!({ "interfaces": interfaces, "ips": ips, "routes": routes })
    }

    /// A pass without the built-in network. Returns whether nothing is left of it: it stays while pods of an earlier agent use it.
    pub(super) async fn stand_aside(&self, own: &[Cidr], was_gone: bool) -> Result<bool, NetworkError> {
        self.update_node_addresses(own).await?;
        if was_gone {
            return self.route_services(&routes::Table::read(&self.host).await?, own).await.map(|()| true);
        }
        sysctl::raise_cluster_limits();
        sysctl::ensure_conntrack()?;
        if self.attached().iter().any(|uid| netns::is_namespace(&self.namespace(uid))) {
            return Ok(false);
        }
        self.remove_from_host().await.map(|()| true)
    }
}
