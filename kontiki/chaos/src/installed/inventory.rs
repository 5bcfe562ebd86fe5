//! The machines of an installed cluster. A node writes its own addresses, so each is parsed before it is used.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use anyhow::{Context as _, Result};
use apimachinery::text::printable;
use apimachinery::view::{UnstructuredList, View as _, core::v1::Node};
use futures_util::future::join_all;
use kontiki_access::{
    api_access::ApiAccess,
    objects,
    routes::STATUS_PATH,
    store_report::{MemberReport, Role, StoreReport},
};
use kontiki_host::machine::check_name;
use serde_json::Value;

use crate::{faults::filter::EXPIRY_MARGIN, usage::Usage};

/// Masters and nodes, by name.
pub(super) struct Inventory {
    members: Vec<MemberReport>,
    machines: BTreeMap<String, Machine>,
}

#[derive(Default)]
struct Machine {
    /// The first is on one of its own interfaces.
    addresses: Vec<IpAddr>,
    pod_ranges: Vec<(IpAddr, u8)>,
    is_not_ready: bool,
}

/// A machine whose name and address mean nothing to a shell, and are no options of a command.
#[derive(Debug)]
pub(super) struct Victim {
    pub(super) name: String,
    pub(super) address: IpAddr,
}

impl Inventory {
    /// Asks the master that sees the most members. This needs no quorum.
    pub(super) async fn read(access: &ApiAccess) -> Result<Self> {
        let ask = async |address| anyhow::Ok((address, access.get_json::<StoreReport>(address, STATUS_PATH).await?));
        let replies = join_all(access.addresses().await?.into_iter().map(ask)).await.into_iter();
        let best =
            replies.max_by_key(|reply| Some(reply.as_ref().ok()?.1.members.iter().filter(|it| votes(it)).count()));
        let (address, report) = best.context("no master is known")?.context("no master reports its state")?;
        let nodes: Value = access.get_json(address, "/api/v1/nodes?resourceVersion=0").await?;
        Ok(Self::of(report.members, UnstructuredList::of(&nodes).items().iter().filter_map(|node| node.as_json())))
    }

    fn of<'a>(members: Vec<MemberReport>, nodes: impl IntoIterator<Item = &'a Value>) -> Self {
        let mut machines = BTreeMap::<String, Machine>::new();
        for member in &members {
            let address = member.address.trim_matches(['[', ']']).parse::<IpAddr>();
            machines.entry(member.name.clone()).or_default().addresses.extend(address);
        }
        let nodes = nodes.into_iter().map(|it| (objects::node(it), Node::of(it)));
        for (node, object) in nodes.filter(|(node, _)| !node.simulated) {
            let machine = machines.entry(node.name).or_default();
            // The list also has host names.
            let listed = object.status().addresses().iter().map(|entry| entry.address());
            let addresses = [node.address.as_str()].into_iter().chain(listed);
            machine.addresses.extend(addresses.filter_map(|text| text.parse::<IpAddr>().ok()));
            let ranges = object.spec().pod_cidrs().iter().filter_map(|range| range.split_once('/'));
            machine.pod_ranges = ranges.filter_map(|(first, bits)| first.parse().ok().zip(bits.parse().ok())).collect();
            machine.is_not_ready = !node.ready;
        }
        Self { members, machines }
    }

    /// The machine that `leader`, `follower` or a name stands for.
    pub(super) fn victim(&self, given: &str) -> Result<Victim> {
        let with_role = |role| {
            let member = self.members.iter().find(|member| member.role == role);
            member.with_context(|| format!("there is no {given}: `kontiki status` shows more"))
        };
        let name = match given {
            "leader" => &with_role(Role::Leader)?.name,
            "follower" => &with_role(Role::Follower)?.name,
            name => name,
        };
        let Some(machine) = self.machines.get(name) else {
            let known = printable(&Vec::from_iter(self.machines.keys().cloned()).join(", "));
            return Err(Usage(format!("there is no machine {name}: name leader, follower, or one of {known}")).into());
        };
        check_name(name)?;
        let address = machine.addresses.first().with_context(|| format!("{name} reports no IP address"))?;
        Ok(Victim { name: name.to_owned(), address: *address })
    }

    /// Whether the masters that work have a majority without this machine.
    pub(super) fn has_quorum_without(&self, name: &str) -> bool {
        let left = self.members.iter().filter(|member| votes(member) && member.name != name).count();
        2 * left > self.members.iter().filter(|member| member.voter).count()
    }

    /// Whether its master, if it has one, knows a leader, and its node is Ready.
    pub(super) fn works(&self, name: &str) -> bool {
        let mut own = self.members.iter().filter(|member| member.name == name);
        own.all(|member| votes(member) || member.role == Role::Learner)
            && self.machines.get(name).is_some_and(|machine| !machine.is_not_ready)
    }

    /// The nftables rules that cut a machine from the others and their pods. The kernel forgets the addresses by itself. The
    /// operator may be on one of those machines, so the ports that the script puts into `$ssh` stay open, but not those of pods.
    pub(super) fn cut_rules(&self, victim: &Victim, seconds: u64) -> Result<String, Usage> {
        let peers = || self.machines.values().filter(|machine| machine.addresses.first() != Some(&victim.address));
        let hosts = peers().flat_map(|peer| &peer.addresses).map(|address| (*address, address.to_string()));
        let pods = peers().flat_map(|peer| &peer.pod_ranges).map(|(first, bits)| (*first, format!("{first}/{bits}")));
        let lost: BTreeSet<(IpAddr, String)> = hosts.chain(pods).collect();
        if lost.is_empty() {
            return Err(Usage(format!("{} is the only machine: use kill or pause", victim.name)));
        }
        let (table, expiry) = ("inet kontiki_chaos", seconds + EXPIRY_MARGIN.as_secs());
        let mut rules = vec![format!("add table {table}\ndelete table {table}\ntable {table} {{")];
        for version in [4, 6] {
            let of_version = lost.iter().filter(|(address, _)| address.is_ipv4() == (version == 4));
            let elements = Vec::from_iter(of_version.map(|(_, text)| text.as_str())).join(", ");
            let elements = if elements.is_empty() { elements } else { format!("elements = {{ {elements} }};") };
            rules.push(format!(
                "set peers{version} {{ type ipv{version}_addr; flags interval, timeout; auto-merge; timeout {expiry}s; {elements} }}"
            ));
        }
        for (hook, link, port, peer) in
            [("prerouting", "iif", "dport", "saddr"), ("postrouting", "oif", "sport", "daddr")]
        {
            let drop = format!("ip {peer} @peers4 counter drop; ip6 {peer} @peers6 counter drop;");
            rules.push(format!(
                "chain {hook} {{ type filter hook {hook} priority -300; {link} lo accept; \
                 tcp {port} $ssh accept; icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept; \
                 {drop} }}"
            ));
            rules.push(format!("chain forward_{peer} {{ type filter hook forward priority -300; {drop} }}"));
        }
        Ok(rules.join("\n") + "\n}")
    }
}

fn votes(member: &MemberReport) -> bool {
    matches!(member.role, Role::Leader | Role::Follower)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn member(name: &str, address: &str, role: Role) -> MemberReport {
        MemberReport { name: name.into(), address: address.into(), voter: true, role, ..MemberReport::default() }
    }

    fn node(name: &str, address: &str, pods: &str) -> Value {
        let status = json!({ "addresses": [{ "type": "InternalIP", "address": address }] });
        json!({ "metadata": { "name": name }, "spec": { "podCIDRs": [pods] }, "status": status })
    }

    #[test]
    fn only_host_names_and_addresses_get_into_commands_and_rules() {
        for odd in ["a b", "$(true)", "-v", "a'b", "a;b", "a\nb"] {
            let nodes = [
                node("w1", odd, odd),
                node("w2", "10.0.0.12", "10.244.2.0/24"),
                node("w3", "fd00::3", "10.244.3.0/24"),
            ];
            let inventory = Inventory::of(vec![member(odd, "10.0.0.1", Role::Leader)], &nodes);
            assert!(inventory.victim("leader").unwrap_err().to_string().contains("is not a host name"));
            assert_eq!(inventory.victim("w1").unwrap_err().to_string(), "w1 reports no IP address");
            let rules = inventory.cut_rules(&inventory.victim("w2").unwrap(), 5).unwrap();
            assert!(rules.contains("timeout 35s; elements = { 10.0.0.1, 10.244.3.0/24 }"), "{rules}");
            assert!(rules.contains("{ fd00::3 }") && !rules.contains(odd), "{rules}");
        }
    }

    #[test]
    fn the_quorum_needs_the_masters_that_are_left() {
        let roles = [("m1", Role::Leader), ("m2", Role::Follower), ("m3", Role::Silent)];
        let inventory = Inventory::of(roles.map(|(name, role)| member(name, "10.0.0.1", role)).to_vec(), &[]);
        assert_eq!(["m1", "m2", "m3", "w1"].map(|name| inventory.has_quorum_without(name)), [false, false, true, true]);
        assert!(inventory.works("m2") && !inventory.works("m3"));
        assert!(inventory.victim("m4").unwrap_err().to_string().contains("one of m1, m2, m3"));
    }
}
