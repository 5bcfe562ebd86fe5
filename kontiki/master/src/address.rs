//! A master follows its interface to a new address, as after a new DHCP lease.
//!
//! It never moves to another interface: its own may only be late at boot. Nor does it give up an address that this machine never had,
//! such as a public one behind NAT.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use kontiki_host::{files, machine};
use kontiki_pki::identity::Master;

use crate::{args::ServerArgs, rejoin};

/// The master's address and the interface that had it at the last start.
const FILE: &str = "interface";

/// The address that a master is to start with: the given one, the stored one, or its interface's new one.
pub fn current_address(args: &ServerArgs, master: &Master) -> Result<IpAddr> {
    if let Some(given) = args.master.advertise_address {
        return Ok(given);
    }
    let stored = master.address;
    let noted = fs::read_to_string(args.dir.join(FILE)).unwrap_or_default();
    let interface = noted.trim_end().strip_prefix(&format!("{stored} "));
    let Some(interface) = interface.filter(|_| machine::interface_of(stored).is_none()) else { return Ok(stored) };
    let peers = std::iter::once(SocketAddr::new(stored, master.ports.api)).chain(rejoin::other_apis(&args.dir));
    let mut routed = peers.filter_map(|peer| machine::address_toward(peer).ok()).chain(machine::address().ok());
    let is_successor = |address: &IpAddr| {
        let is_usable = match address {
            IpAddr::V4(address) => stored.is_ipv4() && !address.is_link_local(),
            IpAddr::V6(address) => stored.is_ipv6() && !address.is_unicast_link_local(),
        };
        is_usable && Some(*address) != args.api_vip && machine::interface_of(*address).as_deref() == Some(interface)
    };
    routed.find(is_successor).with_context(|| {
        format!(
            "this master's address {stored} is gone, and {interface} has no other: bring {interface} up, or give \
             --advertise-address one that `ip address` shows"
        )
    })
}

/// A master listens only in the IP family of its own address.
pub(crate) fn check_external(args: &ServerArgs, own: IpAddr) -> Result<()> {
    ensure!(
        args.external_address.is_none_or(|external| external != own && external.is_ipv4() == own.is_ipv4()),
        "--external-address: give the address that NAT translates to {own}, of the same IP family, or leave the flag out"
    );
    Ok(())
}

/// Notes the external address for the agent of this machine. A failure does not keep the master from starting.
pub(crate) fn remember_external(args: &ServerArgs) {
    if let Err(error) = kontiki_access::external_address::write(&args.dir, args.external_address) {
        tracing::warn!(error = format!("{error:#}"), "cannot record --external-address for this machine's agent");
    }
}

/// Notes which interface has the address. A failure, as on a full disk, does not keep the master from starting.
pub(crate) fn remember(dir: &Path, address: IpAddr) {
    let Some(interface) = machine::interface_of(address) else {
        // A machine has all of 127.0.0.0/8, though no interface lists it.
        if !address.is_loopback() {
            tracing::warn!(%address, "this machine does not have the master's address: unless it is behind NAT, set --advertise-address");
        }
        return;
    };
    let (path, text) = (dir.join(FILE), format!("{address} {interface}\n"));
    if !fs::read_to_string(&path).is_ok_and(|noted| noted == text)
        && let Err(error) = files::write_durably(&path, text.as_bytes(), 0o600)
    {
        tracing::warn!(error = format!("{error:#}"), "cannot record this master's interface");
    }
}
