//! The hosts' network: one namespace per host, connected by a bridge in a separate namespace.
//!
//! ```text
//!  this machine          fabric namespace         host namespaces
//!  kt<tag> ─────────────── root ─┐
//!  10.213.N.1                    ├─ br0 ─┬─ p-m1 ──── eth0 10.213.N.11  (m1)
//!                                        ├─ p-m2 ──── eth0 10.213.N.12  (m2)
//!                                        └─ p-w1 ──── eth0 10.213.N.101 (w1)
//! ```
//! The bridge has a namespace of its own, so that this machine's packet filters see none of the hosts' traffic. It is built
//! with `ip -batch`: a few commands for the whole cluster.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    net::Ipv4Addr,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::{Cluster, Host};

use crate::program;

/// The fabric's name among the namespaces of a cluster.
pub const FABRIC: &str = "fabric";

/// Builds the network of a planned cluster; a network that is there already stays as it is.
pub(crate) fn create(cluster: &Cluster) -> Result<()> {
    if cluster.netns_path(FABRIC).exists() && cluster.hosts.iter().all(|h| cluster.netns_path(&h.name).exists()) {
        return Ok(());
    }
    remove(cluster)?;
    let (fabric, root) = (cluster.netns(FABRIC), cluster.interface());
    let mut here = format!("netns add {fabric}\n");
    let mut bridge =
        "link add br0 type bridge\nlink set br0 up\nlink set root master br0\nlink set root up\n".to_owned();
    writeln!(here, "link add {root} type veth peer name root netns {fabric}")?;
    writeln!(here, "addr add {}/24 dev {root}", cluster.gateway())?;
    here.push_str(&ipv6_addresses(cluster, cluster.gateway(), &root));
    writeln!(here, "link set {root} up")?;
    for host in &cluster.hosts {
        writeln!(here, "netns add {}", cluster.netns(&host.name))?;
        writeln!(bridge, "{}link set p-{} up", cable(cluster, host, ""), host.name)?;
    }
    ip(&[], &here)?;
    ip(&["-n", &fabric], &bridge)?;
    cluster.hosts.iter().try_for_each(|host| configure(cluster, host))
}

/// The commands that connect a host, for the fabric. Linux 6.1 refuses a link for another namespace if the caller's has one of that name.
fn cable(cluster: &Cluster, host: &Host, address: &str) -> String {
    let (netns, port) = (cluster.netns(&host.name), format!("p-{}", host.name));
    format!("link add {port} type veth peer name eth0 {address} netns {netns}\nlink set {port} master br0\n")
}

/// What a host's boot sets up. The default route comes last, and so shows that all of it is there.
fn configure(cluster: &Cluster, host: &Host) -> Result<()> {
    let ipv6 = ipv6_addresses(cluster, host.address, "eth0");
    let inside = format!("link set lo up\naddr add {}/24 dev eth0\n{ipv6}link set eth0 up\n", host.address);
    // This machine forwards no IPv6. Without a default route for it, clients fall back to IPv4 at once.
    ip(&["-n", &cluster.netns(&host.name)], &format!("{inside}route add default via {}\n", cluster.gateway())).map(drop)
}

/// Pulls a host's cable, if it has one.
pub(crate) fn unplug(cluster: &Cluster, host: &Host) -> Result<()> {
    let (fabric, port) = (cluster.netns(FABRIC), format!("p-{}", host.name));
    if ip(&["-n", &fabric], &format!("link show {port}\n")).is_ok() {
        ip(&["-n", &fabric], &format!("link set {port} down\n"))?;
    }
    Ok(())
}

/// Gives a host a new namespace, without the links, routes, packet filters, connections and sysctls of the old one. It keeps
/// its Ethernet address, and its cable is pulled.
pub(crate) fn renew(cluster: &Cluster, host: &Host) -> Result<()> {
    let (fabric, netns, port) = (cluster.netns(FABRIC), cluster.netns(&host.name), format!("p-{}", host.name));
    let link = ip(&["-n", &netns], "link show eth0\n").unwrap_or_default();
    let mac = link.split_ascii_whitespace().skip_while(|word| *word != "link/ether").nth(1);
    let address = mac.map_or_default(|mac| format!("address {mac}"));
    // The old namespace lasts while anything refers to it, and its link would last with it.
    if ip(&["-n", &fabric], &format!("link show {port}\n")).is_ok() {
        ip(&["-n", &fabric], &format!("link del {port}\n"))?;
    }
    let old = if cluster.netns_path(&host.name).exists() { format!("netns del {netns}\n") } else { String::new() };
    ip(&[], &format!("{old}netns add {netns}\n"))?;
    ip(&["-n", &fabric], &cable(cluster, host, &address))?;
    configure(cluster, host)
}

/// Plugs a host's cable in, after finishing a [`renew`] that was interrupted.
pub(crate) fn plug_in(cluster: &Cluster, host: &Host) -> Result<()> {
    // After a reboot of this machine there is no network, and `kontiki up` builds all of it.
    if !cluster.netns_path(FABRIC).exists() {
        return Ok(());
    }
    if !ip(&["-n", &cluster.netns(&host.name)], "route show default\n").is_ok_and(|route| route.contains("via")) {
        renew(cluster, host)?;
    }
    ip(&["-n", &cluster.netns(FABRIC)], &format!("link set p-{} up\n", host.name)).map(drop)
}

/// The commands that give a link of a dual-stack cluster its IPv6 addresses, without the wait for duplicate address detection.
fn ipv6_addresses(cluster: &Cluster, address: Ipv4Addr, link: &str) -> String {
    if !cluster.is_dual_stack() {
        return String::new();
    }
    let (global, last) = (cluster.ipv6(address), address.octets()[3]);
    format!(
        "link set {link} addrgenmode none\naddr add fe80::{last}/64 dev {link} nodad\naddr add {global}/64 dev {link} nodad\n"
    )
}

/// Refuses `--dual-stack` where it cannot work.
pub(crate) fn check_dual_stack(known: Option<&Cluster>) -> Result<()> {
    ensure!(
        known.is_none_or(Cluster::is_dual_stack),
        "--dual-stack is for a new cluster, and this one has IPv4 only: run `kontiki down` first, or use another --dir"
    );
    let disabled = std::fs::read_to_string("/proc/sys/net/ipv6/conf/default/disable_ipv6").unwrap_or_default();
    ensure!(
        disabled.trim() == "0",
        "--dual-stack needs IPv6 on this machine: set net.ipv6.conf.default.disable_ipv6=0, and boot without ipv6.disable"
    );
    Ok(())
}

/// Removes what [`create`] made, also when only a part of it is there.
pub(crate) fn remove(cluster: &Cluster) -> Result<()> {
    let names = cluster.hosts.iter().map(|host| host.name.as_str()).chain([FABRIC]);
    for name in names.filter(|name| cluster.netns_path(name).exists()) {
        ip(&[], &format!("netns del {}\n", cluster.netns(name)))?;
    }
    // The kernel takes an interface down with its peer's namespace, but only some time after the namespace's end.
    // It may do so while `ip` runs, which then fails in one of several ways.
    let exists = || nix::net::if_::if_nametoindex(cluster.interface().as_str()).is_ok();
    if exists()
        && let Err(error) = ip(&[], &format!("link del {}\n", cluster.interface()))
        && exists()
    {
        return Err(error);
    }
    Ok(())
}

/// A number N such that no route of this machine leads into `10.213.N.0/24`, and no stopped cluster has it, at or after `first`.
pub(crate) fn free_subnet(first: u8) -> Result<u8> {
    let output = Command::new("ip").args(["-4", "-o", "route", "show", "table", "all"]).output();
    let mut taken = subnets(&program::stdout(&output.context(program::NO_IP)?, "`ip route` failed")?);
    let listed = kontiki_access::cluster::clusters::all().into_values().filter_map(|dir| Cluster::load(&dir).ok()?);
    taken.extend(listed.map(|cluster| cluster.gateway().octets()[2]));

    let free = (0..=u8::MAX).map(|n| first.wrapping_add(n)).find(|n| !taken.contains(n));
    free.context("every network 10.213.0.0/24 to 10.213.255.0/24 is in use: remove a cluster with `kontiki down`")
}

/// The third bytes of all addresses in 10.213.0.0/16 that a listing of routes names.
fn subnets(routes: &str) -> BTreeSet<u8> {
    let third = |word: &str| word.strip_prefix("10.213.")?.split('.').next()?.parse().ok();
    routes.split_ascii_whitespace().filter_map(third).collect()
}

fn ip(options: &[&str], commands: &str) -> Result<String> {
    let output = program::feed_ip(&[options, &["-batch", "-"]].concat(), commands, Stdio::piped())?;
    program::stdout(&output, "the network could not be set up")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_that_a_route_names_is_taken() {
        let routes = "10.213.7.0/24 dev kt1 proto kernel scope link src 10.213.7.1\n10.0.0.0/8 via 10.213.9.1 dev x\n";
        assert_eq!(subnets(routes), BTreeSet::from([7, 9]));
    }
}
