//! One routed veth pair per pod: no bridge, so no port limit, no ARP and no dependence on br_netfilter.
//!
//! Host side: a /32 (or /128) route to the pod over the pair. Pod side: the address, and a default route over a
//! link-local gateway whose hardware address is a permanent neighbour entry equal to that of every host end.
//! IPv6 addresses skip duplicate address detection and neighbour discovery, either of which would delay a pod by a second.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::path::Path;

use futures_util::TryStreamExt;
use linux::netlink::{Host, is_errno};
use netlink_packet_route::address::{AddressHeaderFlags, AddressScope};
use netlink_packet_route::link::{InfoData, InfoVeth, LinkAttribute};
use netlink_packet_route::route::RouteScope;
use rtnetlink::{Handle, LinkMessageBuilder, LinkUnspec, LinkVeth, NeighbourMessageBuilder, RouteMessageBuilder};
use sha2::{Digest, Sha256};

use super::netlink::{bring_up, find_link};
use super::{NetworkError, ROUTE_PROTOCOL, netns, sysctl};
use crate::tasks::blocking;

/// The hardware address of every host end; pods know it as their gateway's.
const HOST_MAC: [u8; 6] = [0xee; 6];
/// The gateway every IPv4 pod sees.
pub(super) const GATEWAY: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
/// The gateway every IPv6 pod sees.
pub(super) const GATEWAY_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
pub(super) const POD_LINK: &str = "eth0";

/// The prefix of the host ends of one agent, from what makes the agent unique on the machine.
pub(crate) fn link_prefix(agent: &str) -> String {
    format!("kt{}", hex(agent, 2))
}

/// The name of a pod's host end; at most 14 characters, below the kernel's limit of 15.
pub(crate) fn link_name(prefix: &str, uid: &str) -> String {
    format!("{prefix}{}", hex(uid, 4))
}

/// The first bytes of the SHA-256 digest of a text, in hexadecimal.
pub(crate) fn hex(text: &str, bytes: usize) -> String {
    Sha256::digest(text.as_bytes()).iter().take(bytes).map(|byte| format!("{byte:02x}")).collect()
}

/// Connects the namespace at `namespace` under `addresses`. Idempotent.
pub(crate) async fn connect(
    host: &Host,
    name: &str,
    namespace: &Path,
    addresses: &[IpAddr],
    mtu: u32,
    node_ip: Option<IpAddr>,
) -> Result<(), NetworkError> {
    let index = match index_of(host.handle(), name).await? {
        Some(index) => index,
        None => create_pair(host, name, namespace, mtu).await?,
    };
    // No pod is the node's router.
    sysctl::ensure_ipv6(name, "accept_ra", "0")?;
    let pod_mac = configure_pod_side(namespace, addresses).await?;
    route_to(host, index, addresses, pod_mac, node_ip).await
}

async fn route_to(
    host: &Host,
    index: u32,
    addresses: &[IpAddr],
    pod_mac: Option<Vec<u8>>,
    node_ip: Option<IpAddr>,
) -> Result<(), NetworkError> {
    for address in addresses {
        if let Some(mac) = pod_mac.as_ref().filter(|_| address.is_ipv6()) {
            set_neighbour(host.handle(), index, *address, mac).await?;
        }
        let width = host_prefix(*address);
        let mut route = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(*address, width)
            .output_interface(index)
            .scope(RouteScope::Link)
            .protocol(ROUTE_PROTOCOL);
        if let Some(source) = node_ip.filter(|source| source.is_ipv4() == address.is_ipv4()) {
            route = route.pref_source(source);
        }
        super::routes::add_beside(host, route.build()).await?;
    }
    Ok(())
}

/// As [`connect`], for a pair that another program may have set down.
pub(super) async fn reconnect(
    host: &Host,
    name: &str,
    namespace: &Path,
    addresses: &[IpAddr],
    mtu: u32,
    node_ip: Option<IpAddr>,
) -> Result<(), NetworkError> {
    if let Some(index) = index_of(host.handle(), name).await? {
        bring_up(host.handle(), index).await?;
    }
    connect(host, name, namespace, addresses, mtu, node_ip).await
}

/// As [`reconnect`], for a pod. gVisor has taken the addresses off its link; given them again, the kernel would reset its connections.
pub(super) async fn reconnect_pod(
    host: &Host,
    name: &str,
    namespace: &Path,
    addresses: &[IpAddr],
    mtu: u32,
    node_ip: Option<IpAddr>,
) -> Result<(), NetworkError> {
    if let Some(index) = index_of(host.handle(), name).await? {
        let (pod, _connection) = super::netlink::within(namespace).await?;
        if let Some(own) = index_of(&pod, POD_LINK).await? {
            let held: Vec<_> = pod.address().dump().match_ifindex(own).execute().try_collect().await?;
            if held.iter().all(|address| address.header.scope != AddressScope::Universe) {
                bring_up(host.handle(), index).await?;
                return route_to(host, index, addresses, None, node_ip).await;
            }
        }
    }
    reconnect(host, name, namespace, addresses, mtu, node_ip).await
}

/// Removes a link, and its peer if it has one; a missing one is fine.
pub(crate) async fn disconnect(host: &Host, name: &str) -> Result<(), NetworkError> {
    let Some(index) = index_of(host.handle(), name).await? else { return Ok(()) };
    match host.handle().link().del_ifindex(index).execute().await {
        Err(error) if !is_errno(&error, nix::errno::Errno::ENODEV) => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The names of all host ends that carry `prefix`.
pub(crate) async fn links_with_prefix(host: &Host, prefix: &str) -> Result<Vec<String>, NetworkError> {
    let links = host.list(|handle| handle.link().dump().execute()).await?;
    let names = links.into_iter().flat_map(|link| link.attributes).filter_map(|attribute| match attribute {
        LinkAttribute::IfName(name) if name.starts_with(prefix) => Some(name),
        _ => None,
    });
    Ok(names.collect())
}

/// The index of a link, or `None` if there is none of that name.
pub(crate) async fn index_of(handle: &Handle, name: &str) -> Result<Option<u32>, NetworkError> {
    Ok(find_link(handle, name).await?.map(|link| link.header.index))
}

async fn create_pair(host: &Host, name: &str, namespace: &Path, mtu: u32) -> Result<u32, NetworkError> {
    let target = std::fs::File::open(namespace)?;
    let peer = LinkMessageBuilder::<LinkUnspec>::new().name(POD_LINK).mtu(mtu).setns_by_fd(target.as_raw_fd()).build();
    let pair = LinkMessageBuilder::<LinkVeth>::new(name, POD_LINK)
        .mtu(mtu)
        .address(HOST_MAC.to_vec())
        .up()
        .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
        .build();
    host.handle().link().add(pair).execute().await?;
    index_of(host.handle(), name).await?.ok_or_else(|| {
        NetworkError::Io(io::Error::new(io::ErrorKind::NotFound, format!("link {name} vanished after its creation")))
    })
}

/// The prefix length of a single address.
pub(super) fn host_prefix(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Gives a link a single address that is usable at once.
pub(super) async fn add_address(handle: &Handle, index: u32, address: IpAddr) -> Result<(), NetworkError> {
    let mut request = handle.address().replace_ip(index, address, host_prefix(address));
    request.message_mut().header.flags.set(AddressHeaderFlags::NoDad, address.is_ipv6());
    Ok(request.execute().await?)
}

/// Makes a permanent neighbour entry.
async fn set_neighbour(handle: &Handle, index: u32, address: IpAddr, mac: &[u8]) -> Result<(), rtnetlink::Error> {
    let entry = NeighbourMessageBuilder::new().ifindex(index).destination(address).link_layer_address(mac);
    handle.neighbour().replace(entry.build()).execute().await
}

/// Returns the pod's MAC address if it has IPv6.
async fn configure_pod_side(namespace: &Path, addresses: &[IpAddr]) -> Result<Option<Vec<u8>>, NetworkError> {
    let (pod, _connection) = super::netlink::within(namespace).await?;
    super::netlink::set_up(&pod, "lo").await?;
    let index = super::netlink::set_up(&pod, POD_LINK).await?;
    for address in addresses {
        add_address(&pod, index, *address).await?;
    }
    if addresses.iter().any(IpAddr::is_ipv4) {
        let gateway = IpAddr::V4(GATEWAY);
        set_neighbour(&pod, index, gateway, &HOST_MAC).await?;
        let link = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(gateway, 32)
            .output_interface(index)
            .scope(RouteScope::Link)
            .build();
        pod.route().replace(link).execute().await?;
        let everywhere =
            RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(Ipv4Addr::UNSPECIFIED.into(), 0);
        let default = everywhere.gateway(gateway).output_interface(index).build();
        pod.route().replace(default).execute().await?;
    }
    let mut mac = None;
    if addresses.iter().any(IpAddr::is_ipv6) {
        set_neighbour(&pod, index, GATEWAY_V6.into(), &HOST_MAC).await?;
        let default = RouteMessageBuilder::<Ipv6Addr>::new_static().gateway(GATEWAY_V6).output_interface(index).build();
        pod.route().replace(default).execute().await?;
        let link = pod.link().dump().match_ifindex(index).execute().try_next().await?;
        mac = link.into_iter().flat_map(|link| link.attributes).find_map(|attribute| match attribute {
            LinkAttribute::Address(mac) => Some(mac),
            _ => None,
        });
    }
    let namespace = namespace.to_owned();
    blocking(move || netns::within(&namespace, pod_sysctls)).await?;
    Ok(mac)
}

/// What container runtimes give every pod: low ports and ping without privileges.
pub(super) fn pod_sysctls() -> io::Result<()> {
    std::fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
    std::fs::write("/proc/sys/net/ipv4/ping_group_range", "0 2147483647")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fit_the_kernel_and_differ() {
        let prefix = link_prefix("cluster/node-1");
        let name = link_name(&prefix, "3f6c1c8e-0000-4000-8000-000000000001");
        assert!(name.len() < 16 && name.starts_with(&prefix), "{name}");
        assert_ne!(name, link_name(&prefix, "3f6c1c8e-0000-4000-8000-000000000002"));
        assert_ne!(prefix, link_prefix("cluster/node-2"));
    }
}
