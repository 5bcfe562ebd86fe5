//! Finds the host's other firewalls, and names the rules that pod traffic needs in them.

use super::cidr::Cidr;
use super::iptables;
use super::netfilter::nf_tables::Chain;
use super::netfilter::{Family, Socket};
use super::vxlan::PORT;
use super::wireguard::{DEVICE_PREFIX, INNER};

/// `NF_INET_LOCAL_IN` and `NF_INET_FORWARD`.
const INPUT: u32 = 1;
const FORWARD: u32 = 2;
/// The prefix length of the default cluster CIDR.
const CLUSTER_PREFIX: u8 = 16;

/// Traffic that a firewall has to accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    /// Forwarded from and to pods.
    Pods,
    /// From pods to a Service's endpoint on the node itself, as cluster DNS is.
    Services,
    /// VXLAN from other nodes.
    Tunnel,
    /// WireGuard at this port and the next, and what nodes send each other inside it.
    Wireguard(u16),
}

/// What is known of the firewalls in the calling thread's network namespace.
#[derive(Debug)]
pub(super) struct Firewalls {
    chains: Vec<Chain>,
    has_legacy_iptables: bool,
    link_prefix: String,
    /// A range around all pod CIDRs. Nodes are not told the cluster CIDR.
    pods: Cidr,
}

fn inner() -> String {
    format!("{}/{}", INNER.0, INNER.1)
}

impl Firewalls {
    /// Blocks. `own` is a pod CIDR of this node, and `others` are those of other nodes.
    pub(super) fn find(link_prefix: String, own: Cidr, others: &[Cidr]) -> Self {
        let mut chains = Socket::open().and_then(|mut socket| socket.chains()).unwrap_or_default();
        chains.retain(|chain| !chain.table.starts_with("kontiki-"));
        let ranges =
            (0..=own.prefix().min(CLUSTER_PREFIX)).rev().filter_map(|prefix| Cidr::around(own.network(), prefix));
        let mut ranges = ranges.filter(|range| others.iter().all(|other| range.contains(other.network())));
        Self {
            chains,
            has_legacy_iptables: iptables::uses_legacy(Family::V4),
            link_prefix,
            pods: ranges.next().unwrap_or(own),
        }
    }

    /// The shell commands that let the traffic pass, or `None` if no firewall was found.
    pub(super) fn commands(&self, traffic: Traffic) -> Option<String> {
        let hook = if traffic == Traffic::Pods { FORWARD } else { INPUT };
        let filters = || self.chains.iter().filter(|chain| chain.filters_at == Some(hook));
        let is_iptables = |chain: &Chain| chain.family == "ip" && matches!(chain.name.as_str(), "FORWARD" | "INPUT");
        let mut commands = Vec::new();
        if self.chains.iter().any(|chain| chain.table == "firewalld") {
            commands.extend(self.firewalld(traffic));
        }
        if self.chains.iter().any(|chain| chain.name == "ufw-user-forward") {
            commands.extend(self.ufw(traffic));
        }
        for chain in filters().filter(|chain| chain.drops && !is_iptables(chain)) {
            commands.extend(self.nft(chain, traffic));
        }
        if commands.is_empty() {
            // No policy explains it, so a rule does.
            for chain in filters() {
                commands.extend(match is_iptables(chain) && chain.table == "filter" {
                    true => self.iptables("iptables", traffic),
                    false => self.nft(chain, traffic),
                });
            }
            if self.has_legacy_iptables {
                commands.extend(self.iptables("iptables-legacy", traffic));
            }
        }
        (!commands.is_empty()).then(|| commands.join(" && "))
    }

    fn firewalld(&self, traffic: Traffic) -> [String; 2] {
        let change = match traffic {
            Traffic::Pods | Traffic::Services => format!("--zone=trusted --add-source={}", self.pods),
            Traffic::Tunnel => format!("--add-port={PORT}/udp"),
            Traffic::Wireguard(port) => format!(
                "--add-port={port}-{}/udp && firewall-cmd --permanent --zone=trusted --add-source={}",
                port + 1,
                inner()
            ),
        };
        [format!("firewall-cmd --permanent {change}"), "firewall-cmd --reload".to_owned()]
    }

    fn ufw(&self, traffic: Traffic) -> Vec<String> {
        let pods = self.pods;
        match traffic {
            Traffic::Pods => vec![format!("ufw route allow from {pods}"), format!("ufw route allow to {pods}")],
            Traffic::Services => vec![format!("ufw allow from {pods}")],
            Traffic::Tunnel => vec![format!("ufw allow {PORT}/udp")],
            Traffic::Wireguard(port) => {
                vec![format!("ufw allow {port}:{}/udp", port + 1), format!("ufw allow from {}", inner())]
            }
        }
    }

    fn iptables(&self, program: &str, traffic: Traffic) -> Vec<String> {
        let rules = match traffic {
            Traffic::Pods => vec![format!("FORWARD -s {}", self.pods), format!("FORWARD -d {}", self.pods)],
            Traffic::Services => vec![format!("INPUT -i {}+ -m conntrack --ctstate DNAT", self.link_prefix)],
            Traffic::Tunnel => vec![format!("INPUT -p udp --dport {PORT}")],
            Traffic::Wireguard(port) => {
                vec![
                    format!("INPUT -p udp --dport {port}:{}", port + 1),
                    format!("INPUT -i {DEVICE_PREFIX}+ -s {}", inner()),
                ]
            }
        };
        rules.iter().map(|rule| format!("{program} -I {rule} -j ACCEPT")).collect()
    }

    fn nft(&self, chain: &Chain, traffic: Traffic) -> Vec<String> {
        let rules = match traffic {
            Traffic::Pods => vec![format!("ip saddr {}", self.pods), format!("ip daddr {}", self.pods)],
            Traffic::Services => vec![format!("ip saddr {} ct status dnat", self.pods)],
            Traffic::Tunnel => vec![format!("udp dport {PORT}")],
            Traffic::Wireguard(port) => vec![format!("udp dport {port}-{}", port + 1), format!("ip saddr {}", inner())],
        };
        let Chain { family, table, name, .. } = chain;
        rules.iter().map(|rule| format!("nft insert rule {family} {table} {name} {rule} accept")).collect()
    }
}
