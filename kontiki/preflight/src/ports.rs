//! Checks that the machine has its address and a default route, and that no other program listens on its ports.

use std::{
    fmt, fs,
    net::{IpAddr, UdpSocket},
    path::Path,
};

use crate::{findings::Finding, host::Host};

const VXLAN: Port = Port::udp(8472, "VXLAN between nodes");
const DNS: u16 = 10053;

/// A port that Kontiki listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Port {
    pub(crate) number: u16,
    pub(crate) protocol: &'static str,
    purpose: &'static str,
}

impl Port {
    pub(crate) const fn tcp(number: u16, purpose: &'static str) -> Self {
        Self { number, protocol: "tcp", purpose }
    }

    pub(crate) const fn udp(number: u16, purpose: &'static str) -> Self {
        Self { number, protocol: "udp", purpose }
    }

    /// Whether other machines connect to it, and not only the node's own pods.
    pub(crate) fn is_remote(&self) -> bool {
        self.number != DNS
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.number, self.protocol)
    }
}

/// The ports of a master.
pub fn master_ports(api: Option<u16>, client: u16, peer: u16) -> Vec<Port> {
    let api = api.map(|port| Port::tcp(port, "the Kubernetes API"));
    api.into_iter().chain([Port::tcp(client, "the etcd API"), Port::tcp(peer, "Raft")]).collect()
}

/// The ports of a machine that runs pods. Without the built-in pod network, the port of VXLAN is free for a CNI plugin.
pub fn node_ports(has_pod_network: bool) -> Vec<Port> {
    let mut ports =
        vec![Port::tcp(10250, "the kubelet API"), Port::udp(DNS, "cluster DNS"), Port::tcp(DNS, "cluster DNS")];
    ports.extend(has_pod_network.then_some(VXLAN));
    ports
}

pub(crate) fn address(address: IpAddr) -> Finding {
    if !address.is_unspecified() && !address.is_multicast() && UdpSocket::bind((address, 0)).is_ok() {
        return Finding::ok("address", format!("{address} belongs to this machine"));
    }
    let fix = "use an address that `ip address` lists; a public address behind NAT goes in --external-address";
    Finding::failed("address", format!("{address} is not an address of this machine"), fix)
}

/// Without a default route, the kernel refuses the node's own connections to Services before they are translated.
pub(crate) fn default_route(host: &Host) -> Finding {
    // The columns begin with the link and the destination; the eighth is the mask.
    let table = host.read("/proc/net/route");
    if table.lines().any(|line| line.split_whitespace().nth(7) == Some("00000000")) {
        return Finding::ok("route", "there is a default route");
    }
    let message = "there is no default route, so this machine and its hostNetwork pods cannot reach Services";
    Finding::warning("route", message, "run `ip route add default via GATEWAY`, or `dev LINK` without a router")
}

pub(crate) fn check(host: &Host, ports: &[Port]) -> Vec<Finding> {
    let taken: Vec<Finding> = ports.iter().filter_map(|port| conflict(host, *port)).collect();
    if !taken.is_empty() || ports.is_empty() {
        return taken;
    }
    let names: Vec<String> = ports.iter().map(Port::to_string).collect();
    vec![Finding::ok("ports", format!("no other program uses {}", names.join(", ")))]
}

fn conflict(host: &Host, port: Port) -> Option<Finding> {
    let (owner, stop) = listeners(host, port).iter().find_map(|inode| match owner(host, inode) {
        Some((_, name)) if name.starts_with("kontiki") => None,
        Some((id, name)) => Some((format!("{name} (pid {id})"), format!("stop {name}"))),
        // The kernel holds the socket of a VXLAN link.
        None if port == VXLAN && host.list("/sys/class/net").iter().any(|link| link.starts_with("kontiki-")) => None,
        None if port == VXLAN => {
            Some(("a tunnel".to_owned(), "delete the link that `ip -d link show type vxlan` lists".to_owned()))
        }
        None => Some(("another program".to_owned(), "stop the program that `ss -tulnp` shows".to_owned())),
    })?;
    if !host.is_root && owner == "another program" {
        return Some(Finding::skipped("ports", format!("only root can see which program uses {port}")));
    }
    let message = format!("{owner} uses {port}, the port of {}", port.purpose);
    Some(match port {
        // The agent then takes another port, which a firewall does not expect.
        Port { number: DNS, .. } => Finding::warning("ports", message, stop),
        Port { number: 10250, .. } | VXLAN => Finding::failed("ports", message, stop),
        _ => Finding::failed("ports", message, format!("{stop}, or use --api-port, --client-port or --peer-port")),
    })
}

/// The inodes of the sockets that listen on `port`.
fn listeners(host: &Host, port: Port) -> Vec<String> {
    // The states are TCP_LISTEN and, for an unconnected UDP socket, TCP_CLOSE.
    let (local, state) = (format!(":{:04X}", port.number), if port.protocol == "tcp" { "0A" } else { "07" });
    let tables = ["", "6"].map(|family| host.read(&format!("/proc/net/{}{family}", port.protocol))).concat();
    let rows = tables.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let listening = rows.filter(|row| row.len() > 9 && row[1].ends_with(&local) && row[3] == state);
    listening.map(|row| row[9].to_owned()).collect()
}

/// The ID and name of a process that has the socket open.
fn owner(host: &Host, inode: &str) -> Option<(u32, String)> {
    let socket = format!("socket:[{inode}]");
    host.processes().into_iter().find(|(id, _)| {
        let mut files = fs::read_dir(host.path(&format!("/proc/{id}/fd"))).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == Path::new(&socket)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{findings::Level, host::fake};

    fn row(port: u16, state: &str) -> String {
        format!("   0: 00000000:{port:04X} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 0 0 77 1\n")
    }

    #[test]
    fn a_port_of_another_program_fails_and_one_of_ours_does_not() {
        let of = |program: &str, state: &str| {
            let table = row(6443, state);
            let (host, _dir) = fake(&[("/proc/net/tcp6", &table), ("/proc/42/comm", program), ("/proc/42/fd/0", "")]);
            std::os::unix::fs::symlink("socket:[77]", host.path("/proc/42/fd/3")).unwrap();
            check(&host, &master_ports(Some(6443), 2379, 2380)).remove(0)
        };
        of("k3s-server\n", "0A").assert(Level::Failed, &["k3s-server (pid 42) uses 6443/tcp", "--api-port"]);
        of("k3s-server\n", "06").assert(Level::Ok, &[]);
        of("kontiki\n", "0A").assert(Level::Ok, &[]);
    }

    #[test]
    fn the_tunnel_of_another_network_plugin_fails() {
        let of = |link: &str| {
            let (host, _dir) = fake(&[("/proc/net/udp", &row(VXLAN.number, "07")), (link, "")]);
            check(&host, &node_ports(true)).remove(0)
        };
        of("/sys/class/net/flannel.1").assert(Level::Failed, &["type vxlan"]);
        of("/sys/class/net/kontiki-3f6c").assert(Level::Ok, &[]);
    }

    #[test]
    fn a_real_listener_is_seen() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (host, port) = (Host::this(), Port::tcp(listener.local_addr().unwrap().port(), "a test"));
        let owners: Vec<_> = listeners(&host, port).iter().filter_map(|inode| owner(&host, inode)).collect();
        assert!(!owners.is_empty());
    }

    #[test]
    fn a_missing_default_route_is_a_warning() {
        let of = |destination: &str, mask: &str| {
            let table = format!("eth0\t{destination}\t00000000\t0001\t0\t0\t0\t{mask}\t0\t0\t0\n");
            let (host, _dir) = fake(&[("/proc/net/route", table.as_str())]);
            default_route(&host)
        };
        of("00000000", "00000000").assert(Level::Ok, &[]);
        of("0000000A", "00FFFFFF").assert(Level::Warning, &["ip route add default"]);
    }

    #[test]
    fn an_address_of_another_machine_fails() {
        address([127, 0, 0, 1].into()).assert(Level::Ok, &[]);
        address([203, 0, 113, 77].into()).assert(Level::Failed, &["ip address"]);
        address([0, 0, 0, 0].into()).assert(Level::Failed, &[]);
    }
}
