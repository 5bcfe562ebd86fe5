//! The packet filter rules of the pod network: masquerading, host ports, and the checks of pods' source addresses and of VXLAN.
//!
//! They depend on the nodes' addresses and pod CIDRs and on host ports alone, so a pod without a host port costs no transaction. Each
//! change replaces the table in one transaction. Host ports are recorded on disk: a restarted agent leaves the table as it
//! is until it knows the nodes, and then builds the same one.

mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::cidr::Cidr;
use super::host_ports::{self, HostPort, Targets};
use super::iptables::{self, Exceptions, FORWARD, INPUT, SERVICE_MARK};
use super::netfilter::Socket;
use super::netfilter::nf_tables::Batch;
use super::{Settings, own_addresses, sysctl, veth, vxlan};
use crate::files::write_atomically;
use rules::Rules;

/// The format of `host-ports.json`.
const FORMAT: u32 = 1;
/// The legacy backend of iptables does not tell when it changes, and reading it takes its lock: it is read only so often.
const LEGACY_CHECK: Duration = Duration::from_secs(5);

/// What the rules depend on, besides host ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ranges {
    /// This node's pod CIDRs.
    pub(super) own: Vec<Cidr>,
    /// Destinations that see a pod's own address.
    pub(super) direct: BTreeSet<Cidr>,
    /// The addresses that may send VXLAN packets; none if this node has no VXLAN device.
    pub(super) nodes: BTreeSet<Ipv4Addr>,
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
    address: Ipv4Addr,
    ports: Vec<HostPort>,
}

#[derive(Debug, Default)]
struct Kernel {
    /// Unknown until the API has answered.
    ranges: Option<Ranges>,
    /// What the table holds, if that is known.
    present: Option<Rules>,
    /// The generation of nf_tables at which the table was last checked.
    checked: Option<u32>,
    /// The generation and the time at which iptables was last checked, and whether that failed.
    iptables: Option<(u32, Instant, bool)>,
}

impl Record {
    fn targets(&self) -> Targets {
        let of = |pod: &Published| -> Targets {
            pod.ports.iter().map(|port| (port.listener, (pod.address, port.container_port))).collect()
        };
        self.pods.values().flat_map(of).collect()
    }
}

impl Firewall {
    pub(super) fn open(settings: &Settings, link_prefix: &str) -> io::Result<Self> {
        let path = settings.state_dir.join("host-ports.json");
        let record = match std::fs::read(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // The file is not synced: a power cut may leave it empty, and ends the pods too.
            Ok(bytes) if !bytes.is_empty() => {
                let known = serde_json::from_slice(&bytes).ok().filter(|record: &Record| record.format == FORMAT);
                let why = "is damaged or of a later release: remove it, and recreate the pods that have host ports";
                known.ok_or_else(|| io::Error::other(format!("{} {why}", path.display())))?
            }
            Ok(_) | Err(_) => Record { format: FORMAT, pods: BTreeMap::new() },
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

    /// Replaces the host ports of the pod at `address`.
    pub(super) fn set_host_ports(&self, uid: &str, address: Option<Ipv4Addr>, ports: Vec<HostPort>) -> io::Result<()> {
        let mut kernel = self.kernel.lock();
        let mut record = self.record.lock().clone();
        if ports.is_empty() {
            record.pods.remove(uid);
        } else {
            let address = address.ok_or_else(|| io::Error::other("host ports need a pod with an IPv4 address"))?;
            self.route_localnet(uid)?;
            record.pods.insert(uid.to_owned(), Published { address, ports });
        }
        self.program(&mut kernel, record.targets())?;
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
        let mut kernel = self.kernel.lock();
        kernel.ranges = Some(ranges);
        let record = self.record.lock().clone();
        self.program(&mut kernel, record.targets())?;
        record.pods.keys().try_for_each(|uid| self.route_localnet(uid))?;
        let last = kernel.iptables;
        drop(kernel);
        let generation = Socket::open()?.generation()?;
        let is_due = last.is_none_or(|(seen, at, failed)| {
            seen != generation || (at.elapsed() >= LEGACY_CHECK && (failed || iptables::uses_legacy()))
        });
        if is_due {
            let [forward, input] = self.exceptions().map(|exceptions| exceptions.add());
            let error = forward.and(input).err();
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
        for mut batch in [Batch::new(&self.table)].into_iter().chain(has_ipv6().then(|| Batch::ipv6(&self.table))) {
            batch.discard_table();
            socket.commit(batch)?;
        }
        self.exceptions().iter().try_for_each(Exceptions::remove)
    }

    fn program(&self, kernel: &mut Kernel, host_ports: Targets) -> io::Result<()> {
        let Some(ranges) = kernel.ranges.clone() else { return Ok(()) };
        let wanted = Rules { ranges, host_ports };
        let mut socket = Socket::open()?;
        let generation = socket.generation().map_err(explain)?;
        let table = |rules: &Rules| rules.ipv4_table(&self.table, &self.link_prefix, &self.tunnel);
        let mut before = kernel.present.take();
        if let Some(rules) = before.as_ref().filter(|_| kernel.checked != Some(generation)) {
            let ipv6_is_whole = !has_ipv6() || socket.holds(&rules::ipv6_table(&self.table, &self.link_prefix))?;
            if !(ipv6_is_whole && socket.holds(&table(rules))?) {
                tracing::warn!(table = self.table, "another program changed the pod network's rules; restoring them");
                before = None;
            }
        }
        kernel.checked = Some(generation);
        if before.as_ref() != Some(&wanted) {
            socket.commit(table(&wanted)).map_err(explain)?;
        }
        if before.is_none() && has_ipv6() {
            socket.commit(rules::ipv6_table(&self.table, &self.link_prefix)).map_err(explain)?;
        }
        let before = before.map(|rules| rules.host_ports).unwrap_or_default();
        let changed = host_ports::changed_udp_ports(&before, &wanted.host_ports);
        if !changed.is_empty() {
            let own = own_addresses();
            if let Err(error) = socket.forget(|flow| host_ports::is_stale(flow, &changed, &own, &wanted.host_ports)) {
                tracing::warn!(%error, "cannot delete the conntrack entries of changed host ports");
            }
        }
        kernel.present = Some(wanted);
        Ok(())
    }

    fn exceptions(&self) -> [Exceptions; 2] {
        let prefix = &self.link_prefix;
        let marked = format!("-m mark --mark {SERVICE_MARK:#x}/{SERVICE_MARK:#x}");
        // Pods reach the node only through a Service: cluster DNS, a local API server, a pod on the host's network.
        let input = vec![
            format!("-i {prefix}+ -m conntrack --ctstate DNAT"),
            format!("-p udp --dport {} {marked}", vxlan::PORT),
        ];
        let forward = vec![format!("-i {prefix}+"), format!("-o {prefix}+"), marked];
        [(FORWARD, forward), (INPUT, input)].map(|(chain, matches)| Exceptions {
            chain,
            comment: self.table.clone(),
            matches,
        })
    }
}

fn has_ipv6() -> bool {
    std::path::Path::new("/proc/sys/net/ipv6/conf").exists()
}

/// Names the usual cause of a refused transaction.
pub(super) fn explain(error: io::Error) -> io::Error {
    let modules = "nf_tables, nft_chain_nat, nft_ct, nft_nat, nft_masq, nft_fib_ipv4 and nft_fib_ipv6";
    io::Error::new(error.kind(), format!("cannot program the packet filter: {error}; it needs the kernel's {modules}"))
}

#[cfg(test)]
mod tests;
