//! An address that moves between the machines of one link.
//!
//! The holder puts it on its interface with a short lifetime and keeps renewing it, so the kernel removes it after a crash.

use std::io;
use std::net::IpAddr;

use netlink_packet_route::address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage};

use crate::announce::{self, Announcer, Link};
use crate::netlink::{Host, assignments};

/// How many seconds the address stays without a renewal.
pub const LIFETIME_SECONDS: u32 = 2;

/// Why an address cannot be held.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No neighbour would look for it here.
    #[error(
        "it is not a host address in the subnet of any Ethernet interface of this machine: choose a free one there"
    )]
    NoLink,
    /// Holding it would take it from its owner.
    #[error("this machine has that address already: choose one that no machine uses")]
    InUse,
    /// A socket failed.
    #[error("cannot announce it (this needs root, or CAP_NET_ADMIN and CAP_NET_RAW): {0}")]
    Io(io::Error),
    /// The kernel refused.
    #[error("cannot change the interface's addresses (this needs root, or CAP_NET_ADMIN): {0}")]
    Netlink(rtnetlink::Error),
}

/// The checks of [`VirtualAddress::open`] that need no runtime.
///
/// # Errors
/// If this machine cannot hold the address.
pub fn check(address: IpAddr) -> Result<(), Error> {
    if announce::is_own(address).map_err(Error::Io)? {
        return Err(Error::InUse);
    }
    link_towards(address)?;
    Announcer::open().map(drop).map_err(Error::Io)
}

/// An address that this machine can hold.
#[derive(Debug)]
pub struct VirtualAddress {
    address: IpAddr,
    link: Link,
    announcer: Announcer,
    host: Host,
}

impl VirtualAddress {
    /// Checks that this machine can hold `address`, and changes nothing.
    ///
    /// # Errors
    /// If it cannot.
    pub async fn open(address: IpAddr) -> Result<Self, Error> {
        let host = Host::open().map_err(Error::Io)?;
        if !assignments(&host, address).await.map_err(Error::Netlink)?.iter().all(is_virtual) {
            return Err(Error::InUse);
        }
        let (link, announcer) = (link_towards(address)?, Announcer::open().map_err(Error::Io)?);
        Ok(Self { address, link, announcer, host })
    }

    /// The interface that holds it.
    pub fn link(&self) -> &Link {
        &self.link
    }

    /// Takes or renews the address for [`LIFETIME_SECONDS`].
    ///
    /// # Errors
    /// If the kernel refuses.
    pub async fn renew(&self) -> Result<(), Error> {
        let prefix = if self.address.is_ipv4() { 32 } else { 128 };
        let mut request = self.host.handle().address().replace_ip(self.link.index(), self.address, prefix);
        // Never preferred, so that the machine's own connections do not start from it.
        let mut lifetimes = AddressCacheInfo::default();
        lifetimes.ifa_valid = LIFETIME_SECONDS;
        let attributes = &mut request.message_mut().attributes;
        attributes.push(AddressAttribute::CacheInfo(lifetimes));
        if self.address.is_ipv6() {
            // Duplicate address detection takes a second, and would find a crashed holder.
            attributes.push(AddressAttribute::Flags(AddressFlags::NoDad | AddressFlags::NoPrefixRoute));
        }
        request.execute().await.map_err(Error::Netlink)
    }

    /// Renews the address and tells the neighbours. The interface is looked up again: it may have been replaced.
    ///
    /// # Errors
    /// If the link is gone or down, or the kernel refuses.
    pub async fn claim(&mut self) -> Result<(), Error> {
        self.link = link_towards(self.address)?;
        self.renew().await?;
        self.announcer.announce(&self.link, self.address).map_err(Error::Io)
    }

    /// Removes the address, if it is there.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub async fn release(&self) -> Result<(), Error> {
        let assignments = assignments(&self.host, self.address).await.map_err(Error::Netlink)?;
        for assignment in assignments.into_iter().filter(is_virtual) {
            self.host.handle().address().del(assignment).execute().await.map_err(Error::Netlink)?;
        }
        Ok(())
    }
}

fn link_towards(address: IpAddr) -> Result<Link, Error> {
    Link::towards(address).map_err(Error::Io)?.ok_or(Error::NoLink)
}

/// Whether [`VirtualAddress::renew`] made it, and not an administrator or a DHCP client.
fn is_virtual(assignment: &AddressMessage) -> bool {
    let is_brief =
        |it: &AddressAttribute| matches!(it, AddressAttribute::CacheInfo(it) if it.ifa_valid <= LIFETIME_SECONDS);
    matches!(assignment.header.prefix_len, 32 | 128) && assignment.attributes.iter().any(is_brief)
}
