//! Faults of pods' links and DNS, by a table of nftables on each victim's node.
//!
//! The rules for links lie between the translation of a Service's address and its reversal, so they see the pods' own addresses in both
//! directions. The victims are set elements with a timeout, so the kernel ends the fault even if nothing heals it.

use std::{collections::BTreeSet, process::Command};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::Cluster;

use super::{Pod, PodFault};
use crate::faults::{
    cuts::Direction,
    filter::{self, EXPIRY_MARGIN},
    link::run,
    record::{self, Undo},
    step::{Options, Step},
};

/// Where the question's name begins, after the headers of UDP and DNS.
const QUESTION_OFFSET: usize = 20;
/// Sets the response code of DNS. No veth verifies the checksum of a local packet.
const SERVFAIL: &str = "@th,88,8 set 0x82";

/// Makes the fault, and returns what it has recorded to undo it. No peers stand for everything.
pub(super) fn add(cluster: &Cluster, step: &Step, victims: &[Pod], peers: &[Pod]) -> Result<Vec<Undo>> {
    for pod in victims {
        ensure!(!pod.view().spec().host_network(), "{} has its host's network: use a fault of the host", pod.name());
    }
    // It names the table, and is the handle of the queues, which tc reads as hexadecimal. The kernel's own begin at 8001.
    let id = rand::random_range(1000..8000);
    let mut undo = Vec::new();
    for host in BTreeSet::from_iter(victims.iter().map(Pod::host)) {
        undo.push(Undo::UnfilterPods(host.to_owned(), id));
        record::add(cluster, &undo)?;
        if let Some(qdisc) = qdisc(&step.with) {
            add_queues(cluster, host, id, &qdisc)?;
        }
        let local = Vec::from_iter(victims.iter().filter(|pod| pod.host() == host).cloned());
        filter::nft(cluster, host, &table(step, id, &local, peers)?)?;
    }
    Ok(undo)
}

fn table(step: &Step, id: u16, victims: &[Pod], peers: &[Pod]) -> Result<String> {
    let (kind, with) = (step.fault.of_pods(), &step.with);
    let action = match (kind, with.percent) {
        (Some(PodFault::DnsError), _) => SERVFAIL.to_owned(),
        (Some(PodFault::Slow), _) => format!("meta priority set \"{id}:1\""),
        (_, Some(percent)) => format!("numgen random mod 10000 <= {:.0} drop", percent * 100.0 - 1.0),
        (_, None) => "drop".to_owned(),
    };
    let (mut sets, mut matches, expiry) = (String::new(), Vec::new(), (step.planned().lasts + EXPIRY_MARGIN).as_secs());
    for (ip, address_type, is_v4) in [("ip", "ipv4_addr", true), ("ip6", "ipv6_addr", false)] {
        for (name, pods) in [("victims", victims), ("peers", peers)] {
            let set = format!("{} {name}_{ip}", table_name(id));
            sets.push_str(&format!("add set {set} {{ type {address_type}; timeout {expiry}s; }}\n"));
            let addresses = pods.iter().flat_map(Pod::addresses).filter(|address| address.is_ipv4() == is_v4);
            sets.extend(addresses.map(|address| format!("add element {set} {{ {address} }}\n")));
        }
        if kind == Some(PodFault::DnsError) {
            for pattern in with.patterns.iter().map(String::as_str).chain(with.patterns.is_empty().then_some("*")) {
                matches.push(format!("{ip} daddr @victims_{ip} udp sport 53 {}", question(pattern)?));
            }
            continue;
        }
        for (near, far, spared_by) in [("saddr", "daddr", Direction::In), ("daddr", "saddr", Direction::Out)] {
            let peers = if peers.is_empty() { String::new() } else { format!("{ip} {far} @peers_{ip}") };
            matches.extend((with.direction != Some(spared_by)).then(|| format!("{ip} {near} @victims_{ip} {peers}")));
        }
    }
    let rules = String::from_iter(matches.iter().map(|packets| format!("{packets} goto hit; ")));
    // A response of DNS has its usual port only after the reversal, whose priority is 100.
    let (table, priority) = (table_name(id), if kind == Some(PodFault::DnsError) { 200 } else { 0 });
    Ok(format!(
        "add table {table}\n{sets}table {table} {{\n\
         chain hit {{ icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept; counter {action}; }}\n\
         chain to_node {{ type filter hook input priority 0; {rules}}}\n\
         chain onward {{ type filter hook postrouting priority {priority}; {rules}}}\n}}\n"
    ))
}

fn table_name(id: u16) -> String {
    format!("inet kontiki_chaos_{id}")
}

/// The match for a name's pattern, byte by byte as it is in a packet: each label follows its length.
pub(crate) fn question(pattern: &str) -> Result<String> {
    let name = pattern.strip_suffix('*').map_or_else(|| format!("{}.", pattern.trim_end_matches('.')), str::to_owned);
    ensure!(!name.contains('*') && name.len() <= 56, "{pattern:?} may have 55 letters, and * only at its end");
    let (mut bytes, mut labels) = (Vec::new(), name.split('.').peekable());
    while let Some(label) = labels.next() {
        bytes.push((labels.peek().is_some() || !pattern.ends_with('*')).then_some(label.len()));
        bytes.extend(label.bytes().map(|byte| (byte != b'?').then_some(usize::from(byte))));
    }
    let known = (QUESTION_OFFSET..).zip(bytes).filter_map(|(at, byte)| Some(format!("@th,{},8 {} ", at * 8, byte?)));
    Ok(known.collect())
}

fn qdisc(options: &Options) -> Option<String> {
    options.qdisc.clone().or(options.rate.as_ref().map(|rate| format!("tbf rate {rate} burst 8kb latency 300ms")))
}

/// Lets tc and the kernel judge the queue, in a network namespace that ends with tc.
pub(crate) fn try_qdisc(options: &Options) -> Result<()> {
    for qdisc in [qdisc(options).context("rate: give it, or a qdisc")?, "htb".to_owned()] {
        let words = "--net tc qdisc add dev lo root".split(' ').chain(qdisc.split_whitespace());
        let output = Command::new("unshare").args(words).output().context("cannot run unshare: install util-linux")?;
        ensure!(
            output.status.success(),
            "this machine cannot make the qdisc `{qdisc}` ({}): correct it, or use a kernel with the module sch_{}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default(),
            qdisc.split(' ').next().unwrap_or_default()
        );
    }
    Ok(())
}

/// Gives each of a node's links the queue. Packets bypass it unless the table has set their priority.
fn add_queues(cluster: &Cluster, host: &str, id: u16, qdisc: &str) -> Result<()> {
    let links = run(cluster, "ip", &["-n", &cluster.netns(host), "-brief", "link", "show", "type", "veth"])?;
    for link in links.lines().filter_map(|line| line.split(['@', ' ']).next()) {
        let root = tc(cluster, host, &format!("qdisc add dev {link} root handle {id}: htb"));
        root.with_context(|| format!("{host} takes one limit on its links at a time: end the other first"))?;
        tc(cluster, host, &format!("class add dev {link} classid {id}:1 htb rate 100gbit burst 1mb cburst 1mb"))?;
        tc(cluster, host, &format!("qdisc add dev {link} parent {id}:1 {qdisc}"))?;
    }
    Ok(())
}

fn tc(cluster: &Cluster, host: &str, words: &str) -> Result<String> {
    run(cluster, "tc", &Vec::from_iter(["-n", &cluster.netns(host)].into_iter().chain(words.split_whitespace())))
}

pub(crate) fn remove(cluster: &Cluster, host: &str, id: u16) -> Result<()> {
    filter::nft(cluster, host, &format!("add table {0}\ndelete table {0}\n", table_name(id)))?;
    let (queues, own) = (tc(cluster, host, "qdisc show")?, format!("qdisc htb {id}: dev "));
    let mut links = queues.lines().filter_map(|line| line.strip_prefix(&own)?.split(' ').next());
    links.try_for_each(|link| tc(cluster, host, &format!("qdisc del dev {link} root")).map(drop))
}

/// How many packets the tables have matched. A host that has lost power has no table.
pub(super) fn packets(cluster: &Cluster, undo: &[Undo]) -> u64 {
    let of = |undo: &Undo| match undo {
        Undo::UnfilterPods(host, id) => filter::counted(cluster, host, &table_name(*id)).unwrap_or(0),
        _ => 0,
    };
    undo.iter().map(of).sum()
}
