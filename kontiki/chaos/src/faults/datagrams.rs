//! Shows that a cut took effect, and only in its direction, by one UDP datagram each way over each link.

use std::{
    fs::File,
    net::UdpSocket,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use kontiki_access::cluster::Cluster;
use nix::sched::{CloneFlags, setns};

use super::cuts::{Direction, End};

/// How long all datagrams together may take. Between namespaces one takes microseconds.
const TIMEOUT: Duration = Duration::from_millis(200);

/// What arrived over the link between a victim and a member of the other group.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    victim: String,
    other: String,
    incoming: bool,
    outgoing: bool,
}

/// Sends a datagram each way between each victim and its other end. Blocks for up to [`TIMEOUT`].
pub(crate) fn exchange(cluster: &Cluster, links: &[(End, End)]) -> Result<Vec<Delivery>> {
    let mut sent = Vec::new();
    for (victim, other) in links {
        let (near, far) = (bind(cluster, victim)?, bind(cluster, other)?);
        // The sender of a packet that its own host drops gets an error.
        let outgoing = near.send_to(b"chaos", far.local_addr()?).is_ok();
        let incoming = far.send_to(b"chaos", near.local_addr()?).is_ok();
        sent.push(((near, incoming), (far, outgoing)));
    }
    let deadline = Instant::now() + TIMEOUT;
    let arrives = |(socket, was_sent): (UdpSocket, bool)| {
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        was_sent && socket.set_read_timeout(Some(left)).is_ok() && socket.recv(&mut [0; 8]).is_ok()
    };
    let deliveries = links.iter().zip(sent).map(|((victim, other), (near, far))| Delivery {
        victim: victim.name().to_owned(),
        other: other.name().to_owned(),
        incoming: arrives(near),
        outgoing: arrives(far),
    });
    Ok(deliveries.collect())
}

/// The directions that are cut deliver nothing; the others deliver what they did before (a firewall of this machine may have
/// dropped some then, too).
pub(crate) fn check(direction: Direction, before: &[Delivery], during: &[Delivery]) -> Result<()> {
    ensure!(!during.is_empty(), "there is no link to cut");
    for (before, Delivery { victim, other, incoming, outgoing }) in before.iter().zip(during) {
        for (from, to, is_cut, arrived, arrives) in [
            (other, victim, direction != Direction::Out, before.incoming, *incoming),
            (victim, other, direction != Direction::In, before.outgoing, *outgoing),
        ] {
            ensure!(!(is_cut && arrives), "packets from {from} still reach {to}");
            ensure!(is_cut || arrives || !arrived, "packets from {from} to {to} are lost too");
        }
    }
    Ok(())
}

fn bind(cluster: &Cluster, end: &End) -> Result<UdpSocket> {
    let bind = || {
        if let Some(host) = &end.host {
            setns(File::open(cluster.netns_path(host))?, CloneFlags::CLONE_NEWNET)?;
        }
        anyhow::Ok(UdpSocket::bind((end.address, 0))?)
    };
    // Only that thread changes its namespace; the socket stays in it.
    let bound = std::thread::scope(|scope| scope.spawn(bind).join());
    let bound = bound.map_err(|_| anyhow!("a thread panicked"))?;
    bound.with_context(|| format!("cannot open a socket for {}", end.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(incoming: bool, outgoing: bool) -> [Delivery; 1] {
        [Delivery { victim: "m1".into(), other: "w1".into(), incoming, outgoing }]
    }

    #[test]
    fn a_cut_that_leaks_or_drops_the_wrong_direction_is_found() {
        let outcome = |direction, during: [Delivery; 1]| {
            check(direction, &link(true, true), &during).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(outcome(Direction::Both, link(false, false)), "");
        assert_eq!(outcome(Direction::In, link(false, true)), "");
        assert_eq!(outcome(Direction::Out, link(true, false)), "");
        assert_eq!(outcome(Direction::Both, link(false, true)), "packets from m1 still reach w1");
        assert_eq!(outcome(Direction::In, link(true, false)), "packets from w1 still reach m1");
        assert_eq!(outcome(Direction::Out, link(false, false)), "packets from w1 to m1 are lost too");
        assert!(check(Direction::Both, &[], &[]).is_err());
    }

    #[test]
    fn a_direction_that_never_delivered_is_not_held_against_a_cut() {
        check(Direction::In, &link(true, false), &link(false, false)).unwrap();
    }
}
