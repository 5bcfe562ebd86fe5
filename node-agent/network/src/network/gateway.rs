//! Makes this machine the NAT router of a private network on one of its interfaces.

mod forwarding;

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use super::firewall::explain;
use super::iptables::{Exceptions, FORWARD};
use super::netfilter::nf_tables::{Batch, Hook, Register, Step};
use super::netfilter::{Family, Socket};
use forwarding::Forwarding;

/// Forwarding and masquerading for one private network, in the network namespace of the calling thread.
///
/// Its methods block, may be repeated, and may be called for several networks from several processes.
#[derive(Debug, Clone)]
pub struct Gateway {
    interface: String,
    network: Ipv4Addr,
    run_dir: PathBuf,
    /// What the table was last built for.
    guarded: Option<BTreeSet<String>>,
}

impl Gateway {
    /// The gateway of the `/24` network around `address` behind `interface`. All gateways of a machine share `run_dir`,
    /// which a reboot must empty.
    pub fn new(interface: &str, address: Ipv4Addr, run_dir: impl Into<PathBuf>) -> Self {
        let [a, b, c, _] = address.octets();
        Self {
            interface: interface.to_owned(),
            network: Ipv4Addr::new(a, b, c, 0),
            run_dir: run_dir.into(),
            guarded: None,
        }
    }

    /// Lets the network reach what this machine reaches. A further call takes in new interfaces, such as a VPN's, and
    /// restores what somebody removed.
    pub fn open(&mut self) -> io::Result<()> {
        let mut forwarding = Forwarding::lock(&self.run_dir)?;
        let guarded = forwarding.join(&self.interface)?;
        let mut socket = Socket::open()?;
        if self.guarded.as_ref() != Some(&guarded) || !socket.has_table(&self.table())? {
            socket.commit(self.rules(&guarded)).map_err(explain)?;
        }
        guarded.iter().chain([&self.interface]).try_for_each(|name| forwarding::set(name, true))?;
        self.guarded = Some(guarded);
        Ok(())
    }

    /// Exempts an open gateway from iptables' FORWARD policy, if this machine uses iptables.
    pub fn pass_iptables(&self) -> io::Result<()> {
        let _turn = Forwarding::lock(&self.run_dir)?;
        self.exceptions().add()
    }

    /// Undoes [`Self::open`] and [`Self::pass_iptables`], and forwards nothing from the network even if this machine is a router anyway.
    pub fn close(&self) -> io::Result<()> {
        forwarding::set(&self.interface, false)?;
        if !Forwarding::is_in_use(&self.run_dir)? {
            return Ok(());
        }
        let mut forwarding = Forwarding::lock(&self.run_dir)?;
        if !forwarding.has(&self.interface) {
            return Ok(());
        }
        self.exceptions().remove()?;
        forwarding.disable_if_last(&self.interface)?;
        // A kernel that could not open the gateway may refuse this question too.
        if let Ok(mut socket) = Socket::open()
            && socket.has_table(&self.table()).unwrap_or(false)
        {
            let mut batch = Batch::new(&self.table());
            batch.delete_table();
            socket.commit(batch)?;
        }
        forwarding.leave(&self.interface)
    }

    fn table(&self) -> String {
        format!("kontiki-gateway-{}", self.interface)
    }

    /// `guarded` are the interfaces that forward only for the sake of gateways.
    fn rules(&self, guarded: &BTreeSet<String>) -> Batch {
        let r0 = Register(0);
        let inside = Step::Within(self.network.into(), 24);
        let mut batch = Batch::new(&self.table());
        batch.renew_table();
        batch.add_base_chain("postrouting", Hook::Postrouting);
        batch.add_rule("postrouting", &[Step::Destination(r0), inside.clone(), Step::Accept]);
        batch.add_rule("postrouting", &[Step::Source(r0), inside, Step::Masquerade]);

        // The way out may have a smaller MTU than the hosts' links, and a server may never learn that its packets are too large.
        batch.add_base_chain("forward", Hook::Forward);
        batch.add_rule("forward", &[Step::FromInterface(self.interface.clone()), Step::ClampSegmentSize]);
        // Responses come back, but the machine does not become a router for its neighbours.
        batch.add_rule("forward", &[Step::Established, Step::Accept]);
        for interface in guarded {
            batch.add_rule("forward", &[Step::FromInterface(interface.clone()), Step::Drop]);
        }
        batch
    }

    fn exceptions(&self) -> Exceptions {
        let interface = &self.interface;
        let responses = format!("-o {interface} -m conntrack --ctstate RELATED,ESTABLISHED");
        Exceptions {
            family: Family::V4,
            chain: FORWARD,
            comment: self.table(),
            matches: vec![format!("-i {interface}"), responses],
        }
    }
}

#[cfg(test)]
mod tests;
