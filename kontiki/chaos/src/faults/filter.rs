//! Packet faults: an nftables table in the host's network namespace, or on the bridge between the hosts, drops and counts packets.
//!
//! The addresses are set elements with a timeout, so the kernel removes them even if nothing heals the fault.

use std::{
    io::Write as _,
    net::Ipv4Addr,
    os::unix::process::CommandExt as _,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::{Cluster, Host};
use kontiki_local_cluster::network::FABRIC;

use super::{Lost, record};

/// The table's name in the host's namespace.
const TABLE: &str = "kontiki_chaos";
/// Where masters serve the Kubernetes API.
pub(crate) const API_PORT: u16 = 6443;
/// How much longer than planned the kernel keeps the addresses.
pub(crate) const EXPIRY_MARGIN: Duration = Duration::from_secs(30);

/// Drops packets between a host and these addresses. A filter that is there already is replaced.
pub(crate) fn add(cluster: &Cluster, host: &str, lost: Lost, others: &[Ipv4Addr], lasts: Duration) -> Result<()> {
    nft(cluster, host, &rules(lost, others, lasts))
}

/// Makes the bridge drop this share of the frames between these hosts and all others, whatever addresses they carry. Senders get
/// no error. It counts and is removed as a filter of the host [`FABRIC`].
pub(crate) fn add_between(cluster: &Cluster, hosts: &[String], percent: u8, lasts: Duration) -> Result<()> {
    let names = || cluster.hosts.iter().map(|host| &host.name);
    let links = names().flat_map(|from| names().map(move |to| (from, to)));
    let hit = links.filter(|(from, to)| from != to && (hosts.contains(from) || hosts.contains(to)));
    let elements: Vec<String> = hit.map(|(from, to)| format!("\"p-{from}\" . \"p-{to}\"")).collect();
    let (elements, expiry) = (elements.join(", "), (lasts + EXPIRY_MARGIN).as_secs());
    let share = if percent < 100 { format!("numgen random mod 100 < {percent}") } else { String::new() };
    let rules = format!(
        "table bridge {TABLE} {{\n\
         set links {{ type ifname . ifname; timeout {expiry}s; elements = {{ {elements} }}; }}\n\
         counter dropped {{ }}\n\
         chain between {{ type filter hook forward priority 0; iifname . oifname @links {share} counter name dropped drop; }}\n}}\n"
    );
    nft(cluster, FABRIC, &rules)
}

fn family(host: &str) -> &'static str {
    if host == FABRIC { "bridge" } else { "inet" }
}

/// Lets everything pass again, if anything was dropped.
pub(crate) fn remove(cluster: &Cluster, host: &str) -> Result<()> {
    // Adding a table that is there changes nothing, and lets `delete` succeed where none is.
    nft(cluster, host, &format!("add table {0} {TABLE}\ndelete table {0} {TABLE}\n", family(host)))
}

/// How many packets were dropped.
pub(crate) fn dropped(cluster: &Cluster, host: &str) -> Result<u64> {
    let netns = cluster.netns(host);
    // The table and not the counter alone: for that nft looks at all tables of the host, and it ends itself at those of the
    // service proxy, whose keys have numbers in them (nft 1.0.6).
    let list = ["netns", "exec", &netns, "nft", "list", "table", family(host), TABLE];
    let output = Command::new("ip").args(list).output().context("cannot run `ip`")?;
    ensure!(output.status.success(), "nft: {}", String::from_utf8_lossy(&output.stderr).trim());
    packets(&String::from_utf8_lossy(&output.stdout)).context("nft shows no counter")
}

/// Whom a host loses; `pick` chooses where one is lost.
pub(crate) fn others(cluster: &Cluster, host: &str, lost: Lost, pick: u64) -> Vec<Ipv4Addr> {
    let is_other = |other: &&Host| other.name != host;
    match lost {
        Lost::WithOneMaster => {
            let masters: Vec<&Host> = cluster.masters().filter(is_other).collect();
            let picked = usize::try_from(pick % masters.len().max(1) as u64).unwrap_or(0);
            masters.get(picked).map(|other| other.address).into_iter().collect()
        }
        // This machine itself, where clients are, is on the other side too.
        Lost::All | Lost::Incoming | Lost::Outgoing | Lost::ApiRequests | Lost::Some(_) => {
            let hosts = cluster.hosts.iter().filter(is_other).map(|other| other.address);
            hosts.chain([cluster.gateway()]).collect()
        }
    }
}

fn rules(lost: Lost, others: &[Ipv4Addr], lasts: Duration) -> String {
    let expiry = (lasts + EXPIRY_MARGIN).as_secs();
    let elements: Vec<String> = others.iter().map(|address| format!("{address} timeout {expiry}s")).collect();
    let only = match lost {
        Lost::Some(percent) => format!("numgen random mod 100 < {percent} "),
        Lost::ApiRequests => format!("tcp dport {API_PORT} "),
        Lost::All | Lost::Incoming | Lost::Outgoing | Lost::WithOneMaster => String::new(),
    };
    let chain = |name: &str, hook: &str, address: &str| {
        format!(
            "chain {name} {{ type filter hook {hook} priority -300; ip {address} @others {only}counter name dropped drop; }}\n"
        )
    };
    let (incoming, outgoing) = (chain("in", "prerouting", "saddr"), chain("out", "postrouting", "daddr"));
    let chains = match lost {
        Lost::Incoming | Lost::ApiRequests => incoming,
        Lost::Outgoing => outgoing,
        Lost::All | Lost::WithOneMaster | Lost::Some(_) => incoming + &outgoing,
    };
    format!(
        "add table inet {TABLE}\ndelete table inet {TABLE}\ntable inet {TABLE} {{\n\
         set others {{ type ipv4_addr; flags timeout; elements = {{ {} }}; }}\n\
         counter dropped {{ }}\n\
         {chains}}}\n",
        elements.join(", ")
    )
}

fn packets(listing: &str) -> Option<u64> {
    let mut words = listing.split_ascii_whitespace();
    words.find(|word| *word == "packets")?;
    words.next()?.parse().ok()
}

fn nft(cluster: &Cluster, host: &str, rules: &str) -> Result<()> {
    let netns = cluster.netns(host);
    let mut child = Command::new("ip")
        .args(["netns", "exec", &netns, "nft", "-f", "-"])
        .stdin(Stdio::piped())
        .stdout(record::child_lock(cluster)?)
        .stderr(Stdio::piped())
        // Ctrl-C must not end what heals.
        .process_group(0)
        .spawn()
        .context("cannot run `ip`: install iproute2 (`apt-get install iproute2`)")?;
    child.stdin.take().context("a pipe was asked for")?.write_all(rules.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "nft on {host}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Cluster {
        Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 1, false)
    }

    #[test]
    fn whom_a_host_loses_includes_this_machine_and_never_itself() {
        let address = |last| Ipv4Addr::new(10, 213, 7, last);
        let all = others(&cluster(), "m2", Lost::All, 0);
        assert_eq!(all, [address(11), address(13), address(101), address(1)]);
        assert_eq!(others(&cluster(), "m2", Lost::WithOneMaster, 4), [address(11)]);
        assert_eq!(others(&cluster(), "m2", Lost::WithOneMaster, 5), [address(13)]);
    }

    #[test]
    fn rules_expire_and_drop_in_the_directions_that_were_asked_for() {
        let rules = |lost| rules(lost, &[Ipv4Addr::LOCALHOST], Duration::from_secs(3));
        assert!(rules(Lost::All).contains("127.0.0.1 timeout 33s"));
        assert!(rules(Lost::All).contains("prerouting") && rules(Lost::All).contains("postrouting"));
        assert!(!rules(Lost::Incoming).contains("postrouting"));
        assert!(!rules(Lost::Outgoing).contains("prerouting") && rules(Lost::Outgoing).contains("postrouting"));
        assert!(rules(Lost::ApiRequests).contains("tcp dport 6443 counter"));
        assert!(rules(Lost::Some(20)).contains("numgen random mod 100 < 20 counter"));
    }

    #[test]
    fn the_counter_is_read() {
        let listing = "table inet kontiki_chaos {\n\tcounter dropped {\n\t\tpackets 42 bytes 2520\n\t}\n}\n";
        assert_eq!(packets(listing), Some(42));
        assert_eq!(packets(""), None);
    }
}
