//! The VXLAN device that carries pod traffic to nodes behind a router.
//!
//! Nothing is learned or flooded. A node's end of the tunnel has the first address of its pod CIDR and a MAC address derived from
//! that, so the Node objects are enough to fill the neighbour table and the forwarding database. The outer packets are
//! IPv4 and carry both families, so IPv6 pods need no IPv6 between their nodes.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};

use linux::{
    announce::checksum,
    netlink::{Host, assignments, is_errno},
};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::link::{InfoData, InfoVxlan, LinkAttribute, LinkInfo, LinkMessage};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use nix::errno::Errno;
use rtnetlink::{LinkVxlan, NeighbourMessageBuilder};

use super::netlink::{ensure_up, find_link};
use super::{NetworkError, sysctl, veth};

/// The UDP port: Linux's default, which flannel and k3s use too.
pub(crate) const PORT: u16 = 8472;
/// The VXLAN network identifier. It tells this traffic from that of other overlays on the same port.
pub(crate) const VNI: u32 = 0x4b54;
/// The outer IPv4, UDP and VXLAN headers and the inner Ethernet header.
pub(super) const OVERHEAD: u32 = 50;

/// The other ends: each one's tunnel address, and the address of its node.
pub(super) type Ends = BTreeMap<Ipv4Addr, Ipv4Addr>;

/// IP addresses by MAC address: those of the nodes in the forwarding database (`Bridge`), or the tunnel addresses in a neighbour
/// table (`Inet`, `Inet6`).
type Entries = BTreeMap<Vec<u8>, IpAddr>;

/// The name of an agent's device. It does not begin like the names of the pods' links.
pub(super) fn link_name(agent: &str) -> String {
    format!("kontiki-{}", veth::hex(agent, 2))
}

/// This node's end of the tunnel.
#[derive(Debug)]
pub(super) struct Device<'a> {
    pub(super) name: &'a str,
    /// The first address of the node's pod CIDR: the source of what the node itself sends through the tunnel.
    pub(super) address: Ipv4Addr,
    /// The same for its IPv6 pod CIDR, if it has one.
    pub(super) ipv6_address: Option<IpAddr>,
    /// The source of the outer packets, if the host has the node's address.
    pub(super) local: Option<Ipv4Addr>,
    pub(super) mtu: u32,
}

impl Device<'_> {
    /// Creates or repairs the device and its entries for `ends`, and returns its index.
    pub(super) async fn sync(&self, host: &Host, ends: &Ends) -> Result<u32, NetworkError> {
        let link = match find_link(host.handle(), self.name).await? {
            Some(link) if self.matches(&link) => link,
            Some(_) | None => self.create(host).await?,
        };
        let index = link.header.index;
        ensure_up(host.handle(), &link, self.mtu).await?;
        for address in [IpAddr::V4(self.address)].into_iter().chain(self.ipv6_address) {
            if assignments(host, address).await?.iter().all(|assignment| assignment.header.index != index) {
                veth::add_address(host.handle(), index, address).await?;
            }
        }
        // A peer may tunnel to this node while this node has a direct route to it.
        sysctl::ensure(&format!("conf/{}/rp_filter", self.name), "2")?;
        sysctl::ensure(&format!("conf/{}/forwarding", self.name), "1")?;
        for family in self.families() {
            let mut missing = entries(family, ends);
            remove_other_entries(host, index, family, &mut missing).await?;
            add_entries(host, index, family, missing).await?;
        }
        Ok(index)
    }

    /// Adds the entries for further `ends` to the device with this index, and reads nothing.
    pub(super) async fn extend(&self, host: &Host, index: u32, ends: &Ends) -> Result<u32, NetworkError> {
        for family in self.families() {
            add_entries(host, index, family, entries(family, ends)).await?;
        }
        Ok(index)
    }

    /// Those that the device has [`Entries`] of.
    fn families(&self) -> impl Iterator<Item = AddressFamily> + use<> {
        let ipv6 = self.ipv6_address.map(|_| AddressFamily::Inet6);
        [AddressFamily::Bridge, AddressFamily::Inet].into_iter().chain(ipv6)
    }

    /// Whether the device was made for this pod CIDR and this node address.
    fn matches(&self, link: &LinkMessage) -> bool {
        let infos = link.attributes.iter().flat_map(|attribute| match attribute {
            LinkAttribute::LinkInfo(infos) => infos.as_slice(),
            _ => &[],
        });
        let mut settings = infos.flat_map(|info| match info {
            LinkInfo::Data(InfoData::Vxlan(settings)) => settings.as_slice(),
            _ => &[],
        });
        let local = settings.find_map(|setting| match setting {
            InfoVxlan::Local(local) => Some(*local),
            _ => None,
        });
        local == self.local && link.attributes.contains(&LinkAttribute::Address(mac(self.address)))
    }

    async fn create(&self, host: &Host) -> Result<LinkMessage, NetworkError> {
        veth::disconnect(host, self.name).await?;
        // Without an outer checksum there is none for NAT or a driver's offload to get wrong. The inner packet has its own.
        let mut link = LinkVxlan::new(self.name, VNI).port(PORT).learning(false).udp_csum(false);
        if let Some(local) = self.local {
            link = link.local(local);
        }
        host.handle().link().add(link.address(mac(self.address)).mtu(self.mtu).build()).execute().await?;
        let vanished = || io::Error::new(io::ErrorKind::NotFound, format!("link {} vanished", self.name));
        Ok(find_link(host.handle(), self.name).await?.ok_or_else(vanished)?)
    }
}

/// What to do about an error of [`Device::sync`].
pub(super) fn explain(error: &NetworkError) -> String {
    let is = |errno| matches!(error, NetworkError::Netlink(error) if is_errno(error, errno));
    if is(Errno::EOPNOTSUPP) {
        "the kernel has no VXLAN support: run `modprobe vxlan`, or install the kernel's extra modules".to_owned()
    } else if is(Errno::EADDRINUSE) || is(Errno::EEXIST) {
        format!(
            "UDP port {PORT} is in use: stop the program, or delete the link in `ip -d link show type vxlan`, that has it"
        )
    } else {
        format!("cannot set up the VXLAN device: {error}")
    }
}

/// The IPv6 next hop for the end with this tunnel address.
pub(super) fn link_local(end: Ipv4Addr) -> IpAddr {
    Ipv6Addr::from_bits(0xfe80 << 112 | 0x4b << 32 | u128::from(end.to_bits())).into()
}

/// The VXLAN packet that brings a short UDP datagram to the node whose end of the tunnel is `end`.
pub(crate) fn encapsulate(end: Ipv4Addr, from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> Vec<u8> {
    let length = |headers: usize| u16::try_from(headers + payload.len()).unwrap_or(u16::MAX).to_be_bytes();
    let header = [[8, 0, 0, 0], (VNI << 8).to_be_bytes()].concat();
    let ethernet = [mac(end), mac(*from.ip()), vec![8, 0]].concat();
    let ip: [&[u8]; 5] = [&[0x45, 0], &length(28), &[0, 0, 0, 0, 64, 17, 0, 0], &from.ip().octets(), &to.ip().octets()];
    let mut ip = ip.concat();
    let sum = checksum(&ip);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    let udp = [from.port().to_be_bytes(), to.port().to_be_bytes(), length(8), [0, 0]].concat();
    [header, ethernet, ip, udp, payload.to_vec()].concat()
}

/// A locally administered MAC address that contains the tunnel address.
fn mac(address: Ipv4Addr) -> Vec<u8> {
    [[0x02, 0x4b].as_slice(), &address.octets()].concat()
}

fn entries(family: AddressFamily, ends: &Ends) -> Entries {
    let address = |end: Ipv4Addr, node: Ipv4Addr| match family {
        AddressFamily::Bridge => IpAddr::V4(node),
        AddressFamily::Inet6 => link_local(end),
        _ => IpAddr::V4(end),
    };
    ends.iter().map(|(end, node)| (mac(*end), address(*end, *node))).collect()
}

/// Removes the device's entries that are not in `missing`, and takes those that it has out of `missing`.
async fn remove_other_entries(
    host: &Host,
    index: u32,
    family: AddressFamily,
    missing: &mut Entries,
) -> Result<(), NetworkError> {
    let entries = host.list(|handle| handle.neighbour().dump().match_family(family).execute()).await?;
    let is_ours = |entry: &NeighbourMessage| entry.header.ifindex == index;
    for entry in entries.into_iter().filter(is_ours) {
        let Some((mac, address)) = read(&entry) else { continue };
        // The kernel adds NOARP to the state of some entries of the forwarding database.
        let is_permanent = entry.header.state.contains(NeighbourState::Permanent);
        if !is_permanent {
            continue;
        }
        if missing.get(&mac) == Some(&address) {
            missing.remove(&mac);
            continue;
        }
        match host.handle().neighbour().del(entry).execute().await {
            Err(error) if !is_errno(&error, Errno::ENOENT) => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

async fn add_entries(host: &Host, index: u32, family: AddressFamily, entries: Entries) -> Result<(), NetworkError> {
    for (mac, address) in entries {
        let entry = NeighbourMessageBuilder::new().ifindex(index).family(family);
        let entry = entry.destination(address).link_layer_address(&mac);
        let entry = if family == AddressFamily::Bridge { entry.flags(NeighbourFlags::Own) } else { entry };
        host.handle().neighbour().replace(entry.build()).execute().await?;
    }
    Ok(())
}

/// The MAC address and the IP address of an entry.
fn read(entry: &NeighbourMessage) -> Option<(Vec<u8>, IpAddr)> {
    let (mut mac, mut address) = (None, None);
    for attribute in &entry.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(found) => mac = Some(found.clone()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => address = Some(IpAddr::V4(*found)),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(found)) => address = Some(IpAddr::V6(*found)),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                address = <[u8; 4]>::try_from(bytes.as_slice()).ok().map(IpAddr::from);
            }
            _ => {}
        }
    }
    mac.zip(address)
}
