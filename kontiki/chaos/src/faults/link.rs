//! Link faults: takes a host's link down, or limits its bandwidth.
//!
//! They act on the veth peer in the bridge's namespace, so the host keeps its address and routes, as with an unplugged
//! cable.

use std::{fs::File, net::IpAddr, os::unix::process::CommandExt as _, path::Path, process::Command};

use anyhow::{Context as _, Result};
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::{network::FABRIC, program};
use nix::sched::{CloneFlags, setns};

use super::record;

/// What a slow link carries: less than a busy master sends.
const SLOW: [&str; 6] = ["rate", "1mbit", "burst", "8kb", "latency", "300ms"];

/// Plugs a host's cable in or pulls it.
pub(crate) fn set(cluster: &Cluster, host: &str, up: bool) -> Result<()> {
    let (fabric, port) = (cluster.netns(FABRIC), port(host));
    run(cluster, "ip", &["-n", &fabric, "link", "set", &port, if up { "up" } else { "down" }]).map(drop)
}

/// How often the host has seen its link come or go (`carrier_changes` of sysfs).
pub(crate) fn changes(cluster: &Cluster, host: &str) -> Result<u64> {
    let netns = cluster.netns(host);
    let text = run(cluster, "ip", &["netns", "exec", &netns, "cat", "/sys/class/net/eth0/carrier_changes"])?;
    text.trim().parse().context("carrier_changes is not a number")
}

/// The worker at which this machine's neighbour table has `address`.
pub(crate) fn neighbour(cluster: &Cluster, address: IpAddr) -> Result<Option<String>> {
    let entry = run(cluster, "ip", &["neigh", "show", &address.to_string(), "dev", &cluster.interface()])?;
    let Some(mac) = entry.split_ascii_whitespace().skip_while(|word| *word != "lladdr").nth(1) else { return Ok(None) };
    for host in cluster.workers() {
        if run(cluster, "ip", &["-n", &cluster.netns(&host.name), "-o", "link", "show", "eth0"])?.contains(mac) {
            return Ok(Some(host.name.clone()));
        }
    }
    Ok(None)
}

/// Lets the link carry little, both ways.
pub(crate) fn slow(cluster: &Cluster, host: &str) -> Result<()> {
    for (netns, device) in ends(cluster, host) {
        let shape = ["-n", &netns, "qdisc", "replace", "dev", &device, "root", "tbf"];
        run(cluster, "tc", &[&shape[..], &SLOW[..]].concat())?;
    }
    Ok(())
}

/// Takes the limits off, where there are any.
pub(crate) fn unslow(cluster: &Cluster, host: &str) -> Result<()> {
    for (netns, device) in ends(cluster, host) {
        if run(cluster, "tc", &["-n", &netns, "qdisc", "show", "dev", &device, "root"])?.contains("tbf") {
            run(cluster, "tc", &["-n", &netns, "qdisc", "del", "dev", &device, "root"])?;
        }
    }
    Ok(())
}

/// How many packets had to wait for the slow link, or were dropped before it.
pub(crate) fn held_back(cluster: &Cluster, host: &str) -> Result<u64> {
    let mut total = 0;
    for (netns, device) in ends(cluster, host) {
        total += overlimits(&run(cluster, "tc", &["-n", &netns, "-s", "qdisc", "show", "dev", &device, "root"])?);
    }
    Ok(total)
}

/// The number after `overlimits` in tc's statistics.
fn overlimits(text: &str) -> u64 {
    let mut words = text.split_ascii_whitespace();
    words.find(|word| *word == "overlimits");
    words.next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

fn port(host: &str) -> String {
    format!("p-{host}")
}

/// Both ends of the cable: what leaves the first is received by the host, what leaves the second is sent by it.
fn ends(cluster: &Cluster, host: &str) -> [(String, String); 2] {
    [(cluster.netns(FABRIC), port(host)), (cluster.netns(host), "eth0".to_owned())]
}

pub(super) fn run(cluster: &Cluster, program: &str, arguments: &[&str]) -> Result<String> {
    let hint = || format!("cannot run `{program}`: install iproute2 (`apt-get install iproute2`)");
    // Of a group of its own: Ctrl-C must not end what heals.
    let output = Command::new(program)
        .args(arguments)
        .stdin(record::child_lock(cluster)?)
        .process_group(0)
        .output()
        .with_context(hint)?;
    program::stdout(&output, &format!("{program} {}", arguments.join(" ")))
}

/// Runs a command on a host or in the fabric, with this standard input.
pub(super) fn feed(cluster: &Cluster, place: &str, command: &[&str], input: &str) -> Result<()> {
    let netns = cluster.netns(place);
    let arguments = [["netns", "exec", &netns].as_slice(), command].concat();
    let output = program::feed_ip(&arguments, input, record::child_lock(cluster)?)?;
    program::stdout(&output, command[0]).map(drop)
}

/// Moves this thread, and what it starts, into a network namespace.
pub(crate) fn enter(namespace: &Path) -> std::io::Result<()> {
    Ok(setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_that_waited_are_read_from_the_statistics() {
        let text = "qdisc tbf 8001: root refcnt 2 rate 1Mbit burst 8Kb lat 300ms\n \
                    Sent 5 bytes 3 pkt (dropped 1, overlimits 17 requeues 0)\n backlog 0b 0p requeues 0\n";
        assert_eq!(overlimits(text), 17);
        assert_eq!(overlimits("qdisc noqueue 0: root refcnt 2\n"), 0);
    }
}
