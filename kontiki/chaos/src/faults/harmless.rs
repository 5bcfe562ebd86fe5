//! The faults of `--faults harmless`: disturbances that must not cost a connection, a pod or a volume's data.

use std::time::Duration;

use anyhow::Result;
use kontiki_access::cluster::Cluster;

use super::{
    Action, Fault, Target, fault,
    filter::{self, EXPIRY_MARGIN},
};

/// The name that selects [`ALL`].
pub(crate) const GROUP: &str = "harmless";
/// The nftables table of [`Action::DropProbes`], on the victim itself.
const FIREWALL: &str = "inet kontiki_chaos_firewall";
/// The UDP port of the nodes' probes.
const PROBE_PORT: u16 = 33436;

#[rustfmt::skip]
pub(crate) const AGENT_KILL: Fault =
    fault("harmless-agent-kill", "kill -9 the agent of a machine for 45 s; its pods must serve every request", Target::EachMaster, Action::Kill, 45_000);
#[rustfmt::skip]
const AGENT_PAUSE: Fault =
    fault("harmless-agent-pause", "pause the agent of a machine for 45 s; its pods must serve every request", Target::EachMaster, Action::Pause, 45_000);
/// The only one of them after which its victim counts as lost.
#[rustfmt::skip]
pub(crate) const LONG_CUT: Fault =
    fault("harmless-long-cut", "unplug a machine for 90 s; no claim may get two writers, and no pod that cannot move may restart", Target::EachMaster, Action::Unplug, 90_000);

#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    AGENT_KILL,
    AGENT_PAUSE,
    fault("harmless-firewall", "drop the nodes' probes at a machine for 45 s; its pods must serve every request", Target::EachMaster, Action::DropProbes, 45_000),
    fault("harmless-link", "unplug a machine for 8 s; every connection and pod must survive", Target::EachMaster, Action::Unplug, 8000),
    LONG_CUT,
    fault("harmless-machine-pause", "pause a whole machine for 8 s; every connection and pod must survive", Target::EachMaster, Action::Freeze, 8000),
    fault("harmless-master-pause", "pause the master of a machine for 4 s; every connection must survive", Target::EachMaster, Action::Pause, 4000),
    fault("harmless-switch", "unplug all machines for 8 s; every connection and pod must survive", Target::Masters, Action::Unplug, 8000),
];

impl Fault {
    /// Whether it is in the group `harmless`, and so is judged by canaries.
    pub(crate) fn is_harmless(&self) -> bool {
        ALL.contains(self)
    }

    /// Whether it hits the agent of a machine instead of its master.
    pub(super) fn hits_agent(&self) -> bool {
        [AGENT_KILL, AGENT_PAUSE].contains(self)
    }
}

/// Gives a host a firewall that drops all echo requests, and all datagrams to the probes' port. It expires in the kernel.
pub(super) fn drop_probes(cluster: &Cluster, host: &str, lasts: Duration) -> Result<()> {
    let expiry = (lasts + EXPIRY_MARGIN).as_secs();
    let rules = "icmp type @echoes counter name dropped drop; udp dport @ports counter name dropped drop;";
    let table = format!(
        "table {FIREWALL} {{\n\
         set echoes {{ type icmp_type; timeout {expiry}s; elements = {{ echo-request }}; }}\n\
         set ports {{ type inet_service; timeout {expiry}s; elements = {{ {PROBE_PORT} }}; }}\n\
         counter dropped {{ }}\n\
         chain incoming {{ type filter hook prerouting priority 0; {rules} }}\n\
         chain outgoing {{ type filter hook output priority 0; {rules} }}\n}}\n"
    );
    filter::nft(cluster, host, &table)
}

/// Removes the firewall of [`drop_probes`], if the host has it.
pub(super) fn allow_probes(cluster: &Cluster, host: &str) -> Result<()> {
    filter::nft(cluster, host, &format!("add table {FIREWALL}\ndelete table {FIREWALL}\n"))
}

/// The number of packets that a host's firewall has dropped.
pub(super) fn dropped_probes(cluster: &Cluster, host: &str) -> Result<u64> {
    filter::counted(cluster, host, FIREWALL)
}
