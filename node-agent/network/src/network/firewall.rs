//! The packet filter rules of the pod network: masquerading, host ports, the checks of pods' source addresses and of VXLAN, and WireGuard's.
//!
//! They depend on the nodes' addresses and pod CIDRs and on host ports alone, so a pod without a host port costs no transaction. A
//! node that joins or leaves changes a few elements, and any other change replaces the table, in one transaction. Host ports are
//! recorded on disk: a restarted agent leaves the table as it is until it knows the nodes, and then builds the same one.

mod members;
mod rules;
mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::collect::CollectMap as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::cidr::Cidr;
use super::host_ports::{self, HostPort, Targets};
use super::iptables::{self, Exceptions, FORWARD, INPUT, SERVICE_MARK};
use super::netfilter::nf_tables::Batch;
use super::netfilter::{Family, Socket};
use super::wireguard::Filter;
use super::{Settings, families, own_addresses, sysctl, veth, vxlan};
use crate::record;
use linux::files::{read_if_present, write_atomically};
use rules::Rules;

/// The format of `host-ports.json`.
const FORMAT: u32 = 1;
/// The format while it holds an IPv6 address, which earlier releases cannot read.
const FORMAT_IPV6: u32 = 2;
/// The legacy backend of iptables does not tell when it changes, and reading it takes its lock: it is read only so often.
const LEGACY_CHECK: Duration = Duration::from_secs(5);

/// What the rules depend on, besides host ports.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ranges {
    /// This node's pod CIDRs.
    pub(super) own: Vec<Cidr>,
    /// Destinations that see a pod's own address.
    pub(super) direct: BTreeSet<Cidr>,
    /// The addresses that may send VXLAN packets; none if this node has no VXLAN device.
    pub(super) nodes: BTreeSet<Ipv4Addr>,
    /// The networks outside the cluster that have a route to pods.
    pub(super) routed: Vec<Cidr>,
    /// The addresses of other nodes in them, while clear pod traffic is forbidden.
    pub(super) routed_nodes: BTreeSet<IpAddr>,
    /// `None` while the node runs no WireGuard.
    pub(super) wireguard: Option<Filter>,
}

impl Ranges {
    fn has(&self, family: Family) -> bool {
        self.own.iter().any(|cidr| cidr.family() == family)
    }

    /// Whether the table of this family has more than the checks of pods' source addresses.
    fn uses(&self, family: Family) -> bool {
        family == Family::V4 || self.has(family)
    }
}

/// One agent's rules. Its methods block, except for [`Firewall::has_host_ports`].
#[derive(Debug)]
pub(super) struct Firewall {
    table: String,
    /// The names of the node's ends of pods' links begin with this.
    link_prefix: String,
    /// The name of the VXLAN device.
    tunnel: String,
    path: PathBuf,
    /// What the file at `path` holds.
    record: Mutex<Record>,
    /// Held for the whole of a change.
    kernel: Mutex<Kernel>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    format: u32,
    /// By the pod's uid.
    pods: BTreeMap<String, Published>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Published {
    address: IpAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    second_address: Option<IpAddr>,
    ports: Vec<HostPort>,
}

#[derive(Debug, Default)]
struct Kernel {
    /// Unknown until the API has answered.
    ranges: Option<Arc<Ranges>>,
    /// It stays open: closing it waits until the kernel has freed what was deleted.
    socket: Option<Socket>,
    /// What the table holds, if that is known.
    present: Option<Rules>,
    /// The generation of nf_tables at which the table was known to be intact.
    checked: Option<u32>,
    /// The generation and the time at which iptables was last checked, and whether that failed.
    iptables: Option<(u32, Instant, bool)>,
}

/// Whether a change first looks for what other programs have done to the table. That reads an element for each node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    First,
    Later,
}

impl Published {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        [self.address].into_iter().chain(self.second_address)
    }
}

impl Record {
    fn targets(&self) -> Targets {
        let of = |pod: &Published| -> Targets {
            let target = |port: &HostPort| {
                let address = pod.addresses().find(|own| own.is_ipv4() == port.listener.address.is_ipv4())?;
                Some((port.listener, (address, port.container_port)))
            };
            pod.ports.iter().filter_map(target).collect_map()
        };
        self.pods.values().flat_map(of).collect_map()
    }
}

impl Firewall {
    pub(super) fn open(settings: &Settings, link_prefix: &str) -> io::Result<Self> {
        let path = settings.state_dir.join("host-ports.json");
        let is_known = |record: &Record| matches!(record.format, FORMAT | FORMAT_IPV6);
        let fix = "remove it, and recreate the pods that have host ports";
        let record = match read_if_present(&path)? {
            // The file is not synced: a power cut may leave it empty, and ends the pods too.
            Some(bytes) if !bytes.is_empty() => record::decode(&path, &bytes, is_known, fix)?,
            Some(_) | None => Record { format: FORMAT, pods: BTreeMap::new() },
        };
        Ok(Self {
            table: format!("kontiki-pods-{}", veth::hex(&settings.agent, 4)),
            link_prefix: link_prefix.to_owned(),
            tunnel: vxlan::link_name(&settings.agent),
            path,
            record: Mutex::new(record),
            kernel: Mutex::default(),
        })
    }

    pub(super) fn has_host_ports(&self, uid: &str) -> bool {
        self.record.lock().pods.contains_key(uid)
    }

    /// Replaces the host ports of the pod at `addresses`.
    pub(super) fn set_host_ports(&self, uid: &str, addresses: &[IpAddr], ports: Vec<HostPort>) -> io::Result<()> {
        let mut kernel = self.kernel.lock();
        let mut record = self.record.lock().clone();
        if ports.is_empty() {
            record.pods.remove(uid);
        } else {
            let address =
                *addresses.first().ok_or_else(|| io::Error::other("host ports need a pod with an address"))?;
            self.route_localnet(uid)?;
            record.pods.insert(uid.to_owned(), Published { address, second_address: addresses.get(1).copied(), ports });
        }
        let is_ipv4 = record.pods.values().flat_map(Published::addresses).all(|address| address.is_ipv4());
        record.format = if is_ipv4 { FORMAT } else { FORMAT_IPV6 };
        self.program(&mut kernel, record.targets(), Check::First)?;
        write_atomically(&self.path, &serde_json::to_vec(&record)?, 0o600)?;
        *self.record.lock() = record;
        Ok(())
    }

    /// Lets the node's connections to 127.0.0.1 leave by the pod's link. A rule keeps the pod from the reverse.
    fn route_localnet(&self, uid: &str) -> io::Result<()> {
        sysctl::ensure(&format!("conf/{}/route_localnet", veth::link_name(&self.link_prefix, uid)), "1")
    }

    /// Brings the rules to `ranges`, and restores what somebody removed.
    pub(super) fn sync(&self, ranges: Ranges) -> io::Result<()> {
        self.kernel.lock().ranges = Some(Arc::new(ranges));
        self.restore()
    }

    /// Brings the rules to `ranges`, and leaves repairs to [`Self::restore`].
    pub(super) fn update(&self, ranges: Ranges) -> io::Result<()> {
        let mut kernel = self.kernel.lock();
        kernel.ranges = Some(Arc::new(ranges));
        let host_ports = self.record.lock().targets();
        self.program(&mut kernel, host_ports, Check::Later)
    }

    /// Restores what somebody removed. While nobody else changes the kernel's rules, it reads only their generation.
    pub(super) fn restore(&self) -> io::Result<()> {
        let mut kernel = self.kernel.lock();
        let record = self.record.lock().clone();
        self.program(&mut kernel, record.targets(), Check::First)?;
        record.pods.keys().try_for_each(|uid| self.route_localnet(uid))?;
        let (Some(ranges), Some(generation)) = (kernel.ranges.clone(), kernel.checked) else { return Ok(()) };
        let last = kernel.iptables;
        drop(kernel);

        let used: Vec<Family> = families().filter(|family| ranges.uses(*family)).collect();
        let has_wireguard = ranges.wireguard.is_some();
        let is_due = last.is_none_or(|(seen, at, failed)| {
            seen != generation
                || (at.elapsed() >= LEGACY_CHECK && (failed || used.iter().copied().any(iptables::uses_legacy)))
        });
        if is_due {
            let exceptions = used.iter().flat_map(|family| self.exceptions(*family, has_wireguard));
            let error = exceptions.filter_map(|exceptions| exceptions.add().err()).reduce(|first, _| first);
            if let Some(error) = error.as_ref().filter(|_| last.is_none_or(|(_, _, failed)| !failed)) {
                tracing::warn!(%error, "cannot add rules to iptables: if its FORWARD policy is DROP, pods are cut off");
            }
            self.kernel.lock().iptables = Some((generation, Instant::now(), error.is_some()));
        }
        Ok(())
    }

    /// Takes all rules out of the kernel.
    pub(super) fn remove(&self) -> io::Result<()> {
        let mut kernel = self.kernel.lock();
        *kernel = Kernel::default();
        let mut socket = Socket::open()?;
        for mut batch in families().map(|family| Batch::of(family, &self.table)) {
            batch.discard_table();
            socket.commit(batch)?;
        }
        families().flat_map(|family| self.exceptions(family, true)).try_for_each(|exceptions| exceptions.remove())
    }

    fn program(&self, kernel: &mut Kernel, host_ports: Targets, check: Check) -> io::Result<()> {
        let Some(ranges) = kernel.ranges.clone() else { return Ok(()) };
        let wanted = Rules { ranges, host_ports };
        // After a failure the socket may hold unread errors, and is dropped.
        let mut socket = kernel.socket.take().map_or_else(Socket::open, Ok)?;
        let generation = socket.generation().map_err(explain)?;
        let is_checked = kernel.checked.take() == Some(generation);

        let mut before = kernel.present.take();
        if check == Check::First
            && !is_checked
            && let Some(rules) = &before
            && !self.is_intact(&mut socket, rules)?
        {
            tracing::warn!(table = self.table, "another program changed the pod network's rules; restoring them");
            before = None;
        }

        // This agent's own transactions are no reason for a check.
        let after = generation.wrapping_add(self.commit(&mut socket, before.as_ref(), &wanted)?);
        kernel.checked = (is_checked || check == Check::First).then_some(after);
        if let Some((seen, ..)) = kernel.iptables.as_mut().filter(|(seen, ..)| *seen == generation) {
            *seen = after;
        }

        let before = before.map_or_default(|rules| rules.host_ports);
        let changed = host_ports::changed_udp_ports(&before, &wanted.host_ports);
        for family in families().filter(|family| !changed.is_empty() && wanted.ranges.uses(*family)) {
            let own = own_addresses();
            if let Err(error) =
                socket.forget(family, |flow| host_ports::is_stale(flow, &changed, &own, &wanted.host_ports))
            {
                tracing::warn!(%error, "cannot delete the conntrack entries of changed host ports");
            }
        }
        kernel.present = Some(wanted);
        kernel.socket = Some(socket);
        Ok(())
    }

    fn whole(&self, rules: &Rules, family: Family) -> Batch {
        rules.table(family, &self.table, &self.link_prefix, &self.tunnel)
    }

    fn is_intact(&self, socket: &mut Socket, rules: &Rules) -> io::Result<bool> {
        families().try_fold(true, |is_intact, family| Ok(is_intact && socket.holds(&self.whole(rules, family))?))
    }

    /// Brings the tables from `before`, if that is known, to `wanted`. Returns the number of transactions.
    fn commit(&self, socket: &mut Socket, before: Option<&Rules>, wanted: &Rules) -> io::Result<u32> {
        if before == Some(wanted) {
            return Ok(0);
        }

        let mut count = 0;
        for family in families() {
            let change = match before {
                // The table of a family that pods do not have never changes.
                Some(before) if !before.ranges.uses(family) && !wanted.ranges.uses(family) => continue,
                Some(before) => wanted.elements_since(before, family, &self.table),
                None => None,
            };
            let batch = change.unwrap_or_else(|| self.whole(wanted, family));
            if !batch.is_empty() {
                socket.commit(batch).map_err(explain)?;
                count += 1;
            }
        }
        Ok(count)
    }

    fn exceptions(&self, family: Family, has_wireguard: bool) -> [Exceptions; 2] {
        let prefix = &self.link_prefix;
        let marked = format!("-m mark --mark {SERVICE_MARK:#x}/{SERVICE_MARK:#x}");
        // Pods reach the node only through a Service: cluster DNS, a local API server, a pod on the host's network.
        let mut input = vec![format!("-i {prefix}+ -m conntrack --ctstate DNAT")];
        input.extend((family == Family::V4).then(|| format!("-p udp --dport {} {marked}", vxlan::PORT)));
        input.push(format!("-p {} {marked}", rules::icmp(family)));
        input.extend(has_wireguard.then(|| marked.clone()));
        let forward = vec![format!("-i {prefix}+"), format!("-o {prefix}+"), marked];
        [(FORWARD, forward), (INPUT, input)].map(|(chain, matches)| Exceptions {
            family,
            chain,
            comment: self.table.clone(),
            matches,
        })
    }
}

/// Names the usual cause of a refused transaction.
pub(super) fn explain(error: io::Error) -> io::Error {
    let modules = "nf_tables, nft_chain_nat, nft_ct, nft_nat, nft_masq, nft_fib_ipv4 and nft_fib_ipv6";
    io::Error::new(error.kind(), format!("cannot program the packet filter: {error}; it needs the kernel's {modules}"))
}

#[cfg(test)]
mod tests;
