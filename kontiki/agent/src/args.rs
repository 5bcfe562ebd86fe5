//! The flags of `kontiki agent`.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Result, ensure};
use clap::Args;
use client::built_in::Disabled;
use kontiki_host::{
    clock_offset,
    flags::{self, API_PORT, ZONE_LABEL, with_port},
};

mod values;

/// The default of `--dir`.
pub(crate) const DEFAULT_DIR: &str = "/var/lib/kontiki/agent";

/// Flags of `kontiki agent`.
#[derive(Args, Clone, Debug)]
#[command(mut_args = flags::with_variable)]
pub struct AgentArgs {
    // It must stay the first field.
    #[command(flatten)]
    pub(crate) given: kontiki_upgrade::settings::flags::Given,
    /// The configuration file, whose keys are these flags [default: /etc/kontiki/config.yaml, if it exists]
    #[arg(long, value_name = "FILE", env = flags::CONFIG_VARIABLE)]
    pub config: Option<PathBuf>,
    /// The directory for this node's certificates, images, volumes and logs
    #[arg(long, default_value = DEFAULT_DIR, env = "KONTIKI_AGENT_DIR")]
    pub dir: PathBuf,
    /// Join the cluster of this master, https://<address>:6443
    #[arg(long, requires = "token", env = "KONTIKI_JOIN")]
    pub join: Option<String>,
    /// The join token, or @FILE to read it from a file
    #[arg(long, env = "KONTIKI_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// The directory of a master on this machine: join its cluster without a token, with its name and address
    #[arg(long, value_name = "DIR")]
    pub server_dir: Option<PathBuf>,
    /// Keep pods from the memory, CPU and disk space of the master of --server-dir [default: true for a node that was created with it]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) reserve_for_master: Option<bool>,
    /// That master's --memory-budget, which is the most that --reserve-for-master reserves [default: the master's default]
    #[arg(long, value_name = "SIZE", value_parser = kontiki_host::memory::parse_budget)]
    pub(crate) memory_budget: Option<u64>,
    /// The node's name; defaults to the host name
    #[arg(long, env = "KONTIKI_NAME")]
    pub name: Option<String>,
    /// The node's address, and optionally one of the other IP family; a new one at a later start moves the node
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', env = "KONTIKI_NODE_ADDRESS")]
    pub node_address: Vec<IpAddr>,
    /// The address that leads to this node from outside, shown as its ExternalIP [default: that of a master on this machine]
    #[arg(long, value_name = "ADDRESS", value_parser = flags::external_address)]
    pub node_external_address: Option<IpAddr>,
    /// The machines that may fail together with this one, such as a room; sets the label topology.kubernetes.io/zone
    #[arg(long, value_name = "NAME", value_parser = flags::zone)]
    pub zone: Option<String>,
    /// A label of the Node, set at every start; repeatable
    #[arg(long = "node-label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = values::label)]
    pub node_labels: Vec<(String, String)>,
    /// A taint of the Node, set when it registers; repeatable
    #[arg(long = "node-taint", value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',', value_parser = values::taint)]
    pub(crate) node_taints: Vec<k8s_openapi::api::core::v1::Taint>,
    /// The maximum number of pods on this node, at most 250
    #[arg(long, value_name = "N", default_value_t = 110, value_parser = clap::value_parser!(u32).range(1..=250))]
    pub max_pods: u32,
    /// The masters' new addresses, if all of them have moved; remembered for later starts
    #[arg(long = "master", value_name = "ADDRESS", value_delimiter = ',', value_parser = api_address)]
    pub masters: Vec<SocketAddr>,
    /// The directory of image archives to import; defaults to <dir>/images
    #[arg(long)]
    pub(crate) images: Option<PathBuf>,
    /// The parent cgroup of this node's pods
    #[arg(long, default_value = "kontiki")]
    pub cgroup_root: String,
    /// Turn off built-in components: load-balancer, ingress, gateway, network-policy, local-storage, helm, coredns, pod-network, service-proxy; shared by the cluster
    #[arg(long, value_name = "NAME,...")]
    pub disable: Vec<Disabled>,
    #[command(flatten)]
    pub(crate) k3s: kontiki_access::k3s_switches::K3sSwitches,
    /// The flags that the node agent defines.
    #[command(flatten)]
    pub options: node_agent::Options,
    #[command(flatten)]
    pub(crate) follower: kontiki_upgrade::follower::FollowerArgs,
    /// Leave vm.overcommit_memory, kernel.panic and kernel.panic_on_oops alone; otherwise those that are 0 get the kubelet's values
    #[arg(long)]
    pub(crate) protect_kernel_defaults: bool,
    /// For fault tests: a file with this process's clock offset in milliseconds
    #[arg(long, value_name = "FILE", env = clock_offset::VARIABLE, hide = true)]
    pub(crate) clock_ahead: Option<PathBuf>,
}

impl AgentArgs {
    /// The built-in components that are turned off, by any flag.
    pub fn disabled(&self) -> Disabled {
        self.k3s.with(&self.disable)
    }

    /// The labels that the flags give the Node. Fails if they contradict each other.
    pub fn labels(&self) -> Result<BTreeMap<String, String>> {
        let mut labels = BTreeMap::from_iter(self.node_labels.iter().cloned());
        if let Some(zone) = &self.zone {
            let label = labels.entry(ZONE_LABEL.to_owned()).or_insert_with(|| zone.clone());
            ensure!(label == zone, "--zone {zone} contradicts --node-label {ZONE_LABEL}={label}: remove one of them");
        }
        Ok(labels)
    }

    /// For what outlives a reboot.
    pub fn state_dir(&self) -> PathBuf {
        self.dir.join("state")
    }

    /// The given one, or that of the master on this machine.
    pub(crate) fn external_address(&self) -> Option<IpAddr> {
        self.node_external_address.or_else(|| kontiki_access::external_address::read(self.server_dir.as_deref()?))
    }
}

fn api_address(text: &str) -> Result<SocketAddr, String> {
    with_port(text, API_PORT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_has_the_default_port() {
        assert_eq!(api_address("fd00::2").unwrap(), "[fd00::2]:6443".parse().unwrap());
    }
}
