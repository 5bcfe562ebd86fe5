//! Flags for the pod network, DNS and egress.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use kontiki_api::node_network::{DEFAULT_PORT, PORT_MAX};
use node_agent_network::cni::CniOptions;
use node_agent_network::network::PodRouting;
use node_agent_network::network::cidr::Cidr;
use node_agent_network::network::wireguard::Implementation;

/// The pod network, DNS and egress.
#[derive(Debug, Clone, Args)]
pub struct NetworkOptions {
    /// The resolver configuration for pods and for names outside the cluster, in place of /etc/resolv.conf
    #[arg(long, value_name = "FILE", value_parser = readable_file)]
    pub resolv_conf: Option<PathBuf>,
    /// The name servers of new pods [default: the addresses of the Service kube-system/kube-dns]
    #[arg(long, value_name = "IP,...", value_delimiter = ',')]
    pub cluster_dns: Vec<IpAddr>,
    /// Networks that have a route to pods, and should see pod addresses instead of the node's
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',')]
    pub non_masquerade_cidrs: Vec<Cidr>,
    /// Networks in which this machine's addresses also serve node ports [default: only the node's address does]
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',')]
    pub node_port_cidrs: Vec<Cidr>,
    /// How packets get to the pods of other nodes; use the same value on all nodes
    #[arg(long, value_name = "MODE", value_enum, default_value_t = PodRouting::Auto)]
    pub pod_routing: PodRouting,
    /// The MTU of new pods [default: that of the node's link, at most 1500, less 50 unless --pod-routing is direct]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(576..=65_485))]
    pub pod_mtu: Option<u32>,
    /// Which WireGuard carries encrypted pod traffic
    #[arg(long, value_name = "IMPLEMENTATION", value_enum, default_value_t = Implementation::Auto)]
    pub wireguard: Implementation,
    /// WireGuard's UDP port; the next one is used in turn with it, and the two after that inside the tunnel
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(PORT_MAX)))]
    pub wireguard_port: u16,
    /// CNI plugins.
    #[command(flatten)]
    pub plugins: CniOptions,
    /// The node's address of the other IP family. A dual-stack node without one looks on the link of its primary address.
    #[arg(skip)]
    pub second_node_ip: Option<IpAddr>,
    /// A `kontiki` executable, which serves cluster DNS, and WireGuard if the kernel has none, in processes that outlive the agent.
    /// Without one, the agent serves DNS itself.
    #[arg(skip)]
    pub dns_program: Option<PathBuf>,
}

impl NetworkOptions {
    /// The file that names the node's DNS servers.
    pub(crate) fn resolver_file(&self) -> &Path {
        self.resolv_conf.as_deref().unwrap_or(Path::new("/etc/resolv.conf"))
    }
}

fn readable_file(text: &str) -> Result<PathBuf, String> {
    match linux::files::read_configuration(Path::new(text)) {
        Ok(_) => Ok(text.into()),
        Err(error) => Err(format!("{error}; name a file in the format of resolv.conf, or /dev/null for none")),
    }
}
