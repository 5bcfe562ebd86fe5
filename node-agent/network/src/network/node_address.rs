//! The node's further addresses: one of an IP family that its pods have and its primary address does not, and those for node ports.

use std::io;
use std::net::IpAddr;

use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};

use super::cidr::{Cidr, stays_on_link};
use super::{NetworkError, PodNetwork, own_addresses, veth};
use crate::tasks::send_if_changed;

impl PodNetwork {
    /// Opens node ports also at this machine's addresses in these networks.
    #[must_use]
    pub fn with_node_port_cidrs(mut self, cidrs: Vec<Cidr>) -> Self {
        self.node_port_cidrs = cidrs;
        self
    }

    /// Sets the second address that `--node-address` names. Without one, it is looked for on the primary address's link.
    pub async fn with_second_address(mut self, given: Option<IpAddr>) -> Result<Self, NetworkError> {
        let primary = self.settings.node_ip;
        let refuse =
            |why: String| Err(io::Error::new(io::ErrorKind::InvalidInput, format!("--node-address: {why}")).into());
        match given {
            Some(second) if second.is_ipv4() == primary.is_ipv4() => {
                return refuse(format!("{primary} and {second} are of one family: name one IPv4 and one IPv6 address"));
            }
            Some(second) if !own_addresses().contains(&second) => {
                return refuse(format!("this machine does not have {second}: choose one of `ip address`"));
            }
            Some(_) | None => self.second_address = given,
        }
        // The last agent's routes tell its pod CIDRs, so the address does not vanish until the API has responded.
        let table = super::routes::Table::read(&self.host).await?;
        self.update_node_addresses(&table.own_cidrs()).await?;
        Ok(self)
    }

    /// Brings [`Self::node_addresses`] up to date for these pod CIDRs.
    pub(super) async fn update_node_addresses(&self, own: &[Cidr]) -> Result<(), NetworkError> {
        let primary = self.settings.node_ip;
        let is_needed = own.iter().any(|cidr| cidr.network().is_ipv4() != primary.is_ipv4());
        let second = match self.second_address {
            None if is_needed => self.find_second_address().await?,
            given => given,
        };
        let now: Vec<IpAddr> = [primary].into_iter().chain(second).collect();
        send_if_changed(&self.node_ips, now);
        self.update_node_port_addresses();
        Ok(())
    }

    fn update_node_port_addresses(&self) {
        if self.node_port_cidrs.is_empty() {
            return;
        }
        let node = self.node_addresses();
        let is_selected = |address: &IpAddr| self.node_port_cidrs.iter().any(|cidr| cidr.contains(*address));
        let further = own_addresses().into_iter().filter(|address| !node.contains(address) && !stays_on_link(*address));
        let now = further.filter(is_selected).collect();
        send_if_changed(&self.node_port_addresses, now);
    }

    async fn find_second_address(&self) -> Result<Option<IpAddr>, NetworkError> {
        let Some(uplink) = &self.uplink else { return Ok(None) };
        let Some(index) = veth::index_of(self.host.handle(), uplink).await? else { return Ok(None) };
        let all = self.host.list(|handle| handle.address().dump().match_ifindex(index).execute()).await?;
        let present = self.node_addresses().get(1).copied();
        let usable =
            all.iter().filter_map(lasting).filter(|(address, _)| address.is_ipv4() != self.settings.node_ip.is_ipv4());
        // The present one stays. An address without a network is often a virtual one, which may move to another machine.
        let best = usable.min_by_key(|(address, is_alone)| (Some(*address) != present, *is_alone, *address));
        Ok(best.map(|(address, _)| address))
    }
}

/// An address that is usable now and not temporary, and whether its prefix holds nothing else.
fn lasting(message: &AddressMessage) -> Option<(IpAddr, bool)> {
    let header = &message.header;
    // For IPv6, the flag of secondary addresses marks temporary ones.
    let unfit = AddressHeaderFlags::Secondary | AddressHeaderFlags::Tentative | AddressHeaderFlags::Deprecated;
    if header.scope != AddressScope::Universe || header.flags.intersects(unfit) {
        return None;
    }
    // A point-to-point link has the peer's address in `Address`, and its own in `Local`.
    let addresses = message.attributes.iter().filter_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some((true, *address)),
        AddressAttribute::Address(address) => Some((false, *address)),
        _ => None,
    });
    let (_, address) = addresses.max()?;
    Some((address, header.prefix_len == veth::host_prefix(address)))
}
