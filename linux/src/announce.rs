//! Tells a link's neighbours that an address is at this machine now: gratuitous ARP (RFC 5227) for IPv4, an unsolicited neighbour
//! advertisement (RFC 4861, section 7.2.6) for IPv6. Whole frames are sent, so the address need not be on any interface.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{self, AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrStorage};

/// `ARPHRD_ETHER`.
const ETHERNET: u16 = 1;
const ICMPV6: u8 = 58;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// An Ethernet interface of this machine.
#[derive(Clone, Debug)]
pub struct Link {
    name: String,
    index: u32,
    mac: [u8; 6],
    socket_address: LinkAddr,
}

impl Link {
    /// The interface with a subnet in which `address` is a host address. An address alone (/32, /128) is no subnet.
    ///
    /// # Errors
    /// If the interfaces cannot be listed.
    pub fn towards(address: IpAddr) -> io::Result<Option<Self>> {
        Ok(Interfaces::list()?.towards(address))
    }

    fn of(entry: &InterfaceAddress) -> Option<Self> {
        let link = *entry.address.as_ref()?.as_link_addr()?;
        if link.hatype() != ETHERNET || entry.flags.contains(InterfaceFlags::IFF_NOARP) {
            return None;
        }
        let (name, index) = (entry.interface_name.clone(), u32::try_from(link.ifindex()).ok()?);
        Some(Self { name, index, mac: link.addr()?, socket_address: link })
    }

    /// Its name, such as `eth0`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its index.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// The interface's hardware address.
    pub fn mac(&self) -> [u8; 6] {
        self.mac
    }

    /// Binds a packet socket to this interface. The socket keeps its protocol.
    pub fn bind(&self, packet_socket: &OwnedFd) -> io::Result<()> {
        Ok(socket::bind(packet_socket.as_raw_fd(), &self.socket_address)?)
    }
}

/// This machine's interfaces and addresses at one moment.
pub struct Interfaces(Vec<InterfaceAddress>);

impl Interfaces {
    /// Lists them.
    pub fn list() -> io::Result<Self> {
        Ok(Self(getifaddrs()?.collect()))
    }

    /// See [`Link::towards`].
    pub fn towards(&self, address: IpAddr) -> Option<Link> {
        self.find(&|own, mask| is_host_in(address, own, mask))
    }

    /// The interface that has `address`.
    pub fn with(&self, address: IpAddr) -> Option<Link> {
        self.find(&|own, _| own == address)
    }

    /// The addresses of `link`, IPv4 first.
    pub fn addresses(&self, link: &Link) -> Vec<IpAddr> {
        let entries = self.0.iter().filter(|entry| device(entry) == link.name);
        let mut addresses: Vec<IpAddr> = entries.filter_map(|entry| entry.address.as_ref().and_then(ip)).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        addresses
    }

    /// The first Ethernet interface with an address and a netmask that are wanted.
    fn find(&self, is_wanted: &dyn Fn(IpAddr, IpAddr) -> bool) -> Option<Link> {
        let mut wanted = self.0.iter().filter(|entry| {
            let subnet = entry.address.as_ref().and_then(ip).zip(entry.netmask.as_ref().and_then(ip));
            subnet.is_some_and(|(own, mask)| is_wanted(own, mask))
        });
        wanted.find_map(|found| self.0.iter().filter(|entry| entry.interface_name == device(found)).find_map(Link::of))
    }
}

/// The name of an entry's interface. An IPv4 address may have a label, such as eth0:1.
fn device(entry: &InterfaceAddress) -> &str {
    entry.interface_name.split(':').next().unwrap_or_default()
}

/// Whether `address` is one of this machine's own, with a subnet.
pub(crate) fn is_own(address: IpAddr) -> io::Result<bool> {
    let is_alone = |mask: IpAddr| mask == Ipv4Addr::BROADCAST || mask == Ipv6Addr::from_bits(u128::MAX);
    Ok(getifaddrs()?.any(|entry| {
        entry.address.as_ref().and_then(ip) == Some(address)
            && !entry.netmask.as_ref().and_then(ip).is_some_and(is_alone)
    }))
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
}

/// Whether `address` is in the subnet of `own`, and is neither its first address nor its broadcast address.
fn is_host_in(address: IpAddr, own: IpAddr, mask: IpAddr) -> bool {
    match (address, own, mask) {
        (IpAddr::V4(address), IpAddr::V4(own), IpAddr::V4(mask)) => {
            address & mask == own & mask && address != own & mask && address != own | !mask
        }
        (IpAddr::V6(address), IpAddr::V6(own), IpAddr::V6(mask)) => {
            address & mask == own & mask && address != own & mask
        }
        _ => false,
    }
}

/// A packet socket that only sends.
#[derive(Debug)]
pub struct Announcer(OwnedFd);

impl Announcer {
    /// Opens the socket.
    ///
    /// # Errors
    /// Without `CAP_NET_RAW`, or on a kernel without packet sockets.
    pub fn open() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        Ok(Self(socket::socket(AddressFamily::Packet, SockType::Raw, flags, None)?))
    }

    /// Sends one announcement. It may be lost, so callers repeat it.
    ///
    /// # Errors
    /// If the link is down or gone.
    pub fn announce(&self, link: &Link, address: IpAddr) -> io::Result<()> {
        let frame = announcement(link.mac, address);
        socket::sendto(self.0.as_raw_fd(), &frame, &link.socket_address, MsgFlags::empty())?;
        Ok(())
    }
}

/// The frame that says that `address` is at `mac`.
pub fn announcement(mac: [u8; 6], address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => gratuitous_arp(mac, address),
        IpAddr::V6(address) => neighbour_advertisement(mac, address),
    }
}

/// A broadcast request whose sender and target are both `address`.
fn gratuitous_arp(mac: [u8; 6], address: Ipv4Addr) -> Vec<u8> {
    let ethernet: [&[u8]; 3] = [&[0xff; 6], &mac, &[0x08, 0x06]];
    // Ethernet, IPv4, the lengths of their addresses, request.
    let header = [0, 1, 0x08, 0, 6, 4, 0, 1];
    let parts: [&[u8]; 6] = [&ethernet.concat(), &header, &mac, &address.octets(), &[0; 6], &address.octets()];
    parts.concat()
}

/// An advertisement to all nodes, with the override flag and the target's link-layer address.
fn neighbour_advertisement(mac: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let message: [&[u8]; 4] = [&[136, 0, 0, 0, 0x20, 0, 0, 0], &address.octets(), &[2, 1], &mac];
    icmpv6_frame((mac, address), ([0x33, 0x33, 0, 0, 0, 1], ALL_NODES), message.concat())
}

/// The frame for a neighbour discovery message of 32 bytes, whose checksum is still zero.
pub fn icmpv6_frame(from: ([u8; 6], Ipv6Addr), to: ([u8; 6], Ipv6Addr), mut message: Vec<u8>) -> Vec<u8> {
    const LENGTH: u8 = 32;
    let (source, destination) = (from.1.octets(), to.1.octets());
    let summed: [&[u8]; 4] = [&source, &destination, &[0, 0, 0, LENGTH, 0, 0, 0, ICMPV6], &message];
    let sum = checksum(&summed.concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    // Neighbours accept only a hop limit of 255.
    let header = [0x86, 0xdd, 0x60, 0, 0, 0, 0, LENGTH, ICMPV6, 255];
    let parts: [&[u8]; 6] = [&to.0, &from.0, &header, &source, &destination, &message];
    parts.concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
pub fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks::<2>().0.iter().map(|word| u16::from_be_bytes(*word));
    !words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

/// The addresses of all interfaces, or none if they cannot be listed.
pub fn own_addresses() -> Vec<IpAddr> {
    getifaddrs().into_iter().flatten().filter_map(|entry| ip(&entry.address?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_address_of_a_subnet_is_on_its_link() {
        for (address, own, mask, expected) in [
            ("10.0.0.100", "10.0.0.1", "255.255.255.0", true),
            ("10.0.1.100", "10.0.0.1", "255.255.255.0", false),
            ("10.0.0.0", "10.0.0.1", "255.255.255.0", false),
            ("10.0.0.255", "10.0.0.1", "255.255.255.0", false),
            ("10.0.0.100", "10.0.0.100", "255.255.255.255", false),
            ("fd00::100", "fd00::1", "ffff:ffff:ffff:ffff::", true),
            ("fd01::100", "fd00::1", "ffff:ffff:ffff:ffff::", false),
            ("fd00::100", "10.0.0.1", "255.255.255.0", false),
        ] {
            let [address, own, mask] = [address, own, mask].map(|text| text.parse().unwrap());
            assert_eq!(is_host_in(address, own, mask), expected, "{address} in {own}/{mask}");
        }
    }

    #[test]
    fn the_checksum_is_that_of_the_example_in_rfc_1071() {
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), !0xddf2);
    }
}
