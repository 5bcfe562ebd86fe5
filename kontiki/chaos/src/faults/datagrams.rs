//! Shows that a filter took effect, by UDP datagrams between the hosts that it separates, and between the run's pods on them.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, UdpSocket},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::down::in_pods_of;

use super::{
    POD_VARIABLE,
    cuts::{Direction, End},
    filter::{Filter, Packets, SMALL_MTU},
};

/// How long all datagrams together may take. Between namespaces one takes microseconds.
const TIMEOUT: Duration = Duration::from_millis(200);
/// A lossy link gets enough datagrams to lose this many on average. It loses none less than once in 400 million times.
const EXPECTED_LOSSES: u32 = 20;

/// Both directions of every link that a filter hits.
pub(crate) struct Flows {
    flows: Vec<Flow>,
    /// How many datagrams a flow must not deliver in full.
    burst: u32,
    /// How many bytes a datagram needs after its text for the filter to hit it.
    padding: usize,
}

/// One direction of a link.
struct Flow {
    from: Socket,
    to: Socket,
    is_of_pods: bool,
    is_cut: bool,
    /// Whether it delivered before the fault. Another fault or a firewall of this machine may be in its way.
    worked: bool,
}

struct Socket {
    name: String,
    udp: UdpSocket,
}

impl Flows {
    /// Opens and tries the links of a filter that is not in place yet. Blocks for up to [`TIMEOUT`].
    pub(crate) fn open(cluster: &Cluster, filter: &Filter, may_overlap: bool) -> Result<Self> {
        let pods: BTreeMap<&str, PathBuf> =
            cluster.workers().filter_map(|host| Some((host.name.as_str(), pod_on(cluster, &host.name)?))).collect();
        let open = |end: &End, peer: &End, in_pod: bool| match pods.get(end.name()).filter(|_| in_pod) {
            Some(pod) => Socket::open(format!("a pod on {}", end.name()), Some(pod), peer.address),
            None => {
                let host = end.host.as_ref().map(|host| cluster.netns_path(host));
                Socket::open(end.name().to_owned(), host.as_deref(), peer.address)
            }
        };
        let mut flows = Vec::new();
        for (victim, other) in &filter.links {
            let have_pods = pods.contains_key(victim.name()) && pods.contains_key(other.name());
            for is_of_pods in std::iter::once(false).chain(have_pods.then_some(true)) {
                for (from, to, spared_by) in [(other, victim, Direction::Out), (victim, other, Direction::In)] {
                    let is_cut = filter.direction != spared_by;
                    match (open(from, to, is_of_pods), open(to, from, is_of_pods)) {
                        (Ok(from), Ok(to)) => flows.push(Flow { from, to, is_of_pods, is_cut, worked: false }),
                        // The other fault may be a power cut.
                        _ if may_overlap => {}
                        (Err(error), _) | (_, Err(error)) => return Err(error),
                    }
                }
            }
        }
        let padding = if matches!(filter.packets, Packets::Large) { SMALL_MTU } else { 0 };
        let worked = deliver(&flows, b"before", padding, 1)?;
        flows.iter_mut().zip(worked).for_each(|(flow, worked)| flow.worked = worked);
        let burst = match filter.packets {
            Packets::Some(percent) => EXPECTED_LOSSES * 100 / u32::from(percent),
            Packets::All | Packets::Large | Packets::Traffic | Packets::ApiRequests => 1,
        };
        Ok(Self { flows, burst, padding })
    }

    /// Every direction that is cut loses datagrams. If `is_exact`, the others lose none. Blocks for up to [`TIMEOUT`].
    pub(crate) fn proof(&self, is_exact: bool) -> Result<String> {
        ensure!(self.flows.iter().any(|flow| flow.worked), "no link delivered a datagram before the fault");
        for (flow, works) in self.flows.iter().zip(deliver(&self.flows, b"during", self.padding, self.burst)?) {
            let (from, to) = (&flow.from.name, &flow.to.name);
            ensure!(!(flow.is_cut && works), "packets from {from} still reach {to}");
            ensure!(flow.is_cut || works || !flow.worked || !is_exact, "packets from {from} to {to} are lost too");
        }
        ensure!(
            self.padding == 0 || deliver(&self.flows, b"little", 0, 1)?.contains(&true),
            "small packets are lost too"
        );
        let of_pods = self.flows.iter().any(|flow| flow.is_of_pods && flow.is_cut && flow.worked);
        Ok(format!("test datagrams were lost between hosts{}", if of_pods { " and between pods" } else { "" }))
    }
}

/// For each flow, whether all of so many datagrams arrive. The text tells them from late ones of an earlier call.
fn deliver(flows: &[Flow], text: &[u8; 6], padding: usize, burst: u32) -> Result<Vec<bool>> {
    let datagram = [text.to_vec(), vec![0; padding]].concat();
    let receive = |flow: &Flow| {
        let mut buffer = [0; 6];
        flow.to.udp.recv(&mut buffer).ok().map(|_| u32::from(buffer == *text))
    };
    let mut counts = vec![0; flows.len()];
    for (flow, count) in flows.iter().zip(&mut counts) {
        flow.to.udp.set_nonblocking(true)?;
        for _ in 0..burst {
            // They are read as they come, or a full buffer would look like a lossy link.
            if flow.from.udp.send_to(&datagram, flow.to.udp.local_addr()?).is_ok() {
                *count += std::iter::from_fn(|| receive(flow)).sum::<u32>();
            }
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    for (flow, count) in flows.iter().zip(&mut counts) {
        let left = deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero());
        flow.to.udp.set_nonblocking(left.is_none())?;
        flow.to.udp.set_read_timeout(left)?;
        while *count < burst
            && let Some(more) = receive(flow)
        {
            *count += more;
        }
    }
    Ok(counts.into_iter().map(|count| count >= burst).collect())
}

/// The network namespace of one of the run's pods on a host. A user's pod might be behind a NetworkPolicy.
fn pod_on(cluster: &Cluster, host: &str) -> Option<PathBuf> {
    let mark = format!("{POD_VARIABLE}=");
    in_pods_of(cluster, host).into_iter().find_map(|process| {
        let variables = fs::read_to_string(format!("/proc/{}/environ", process.pid())).ok()?;
        let is_own = variables.split('\0').any(|variable| variable.starts_with(&mark));
        is_own.then(|| format!("/proc/{}/ns/net", process.pid()).into())
    })
}

impl Socket {
    /// Binds to the address from which a network namespace, or else this machine, reaches `peer`.
    fn open(name: String, namespace: Option<&Path>, peer: Ipv4Addr) -> Result<Self> {
        let bind = || {
            if let Some(namespace) = namespace {
                super::link::enter(namespace)?;
            }
            // Connecting looks up the route, and sends nothing.
            let route = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            route.connect((peer, 1))?;
            let udp = UdpSocket::bind((route.local_addr()?.ip(), 0))?;
            udp.set_nonblocking(true)?;
            anyhow::Ok(udp)
        };
        // Only that thread changes its namespace; the socket stays in it.
        let bound = std::thread::scope(|scope| scope.spawn(bind).join());
        let bound = bound.map_err(|_| anyhow!("a thread panicked"))?;
        Ok(Self { udp: bound.with_context(|| format!("cannot open a socket for {name}"))?, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(is_cut: bool, works: bool) -> Flow {
        let [from, to] = ["a", "b"].map(|name| Socket::open(name.into(), None, Ipv4Addr::LOCALHOST).unwrap());
        if !works {
            // A connected socket takes datagrams only from its peer.
            to.udp.connect(to.udp.local_addr().unwrap()).unwrap();
        }
        Flow { from, to, is_of_pods: false, is_cut, worked: true }
    }

    fn outcome(flows: Vec<Flow>, burst: u32) -> String {
        Flows { flows, burst, padding: 0 }.proof(true).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn a_cut_that_leaks_or_drops_the_wrong_direction_is_found() {
        assert_eq!(outcome(vec![flow(true, false), flow(false, true)], 1), "test datagrams were lost between hosts");
        assert_eq!(outcome(vec![flow(true, false), flow(true, true)], 1), "packets from a still reach b");
        assert_eq!(outcome(vec![flow(false, false)], 1), "packets from a to b are lost too");
        assert_eq!(outcome(vec![flow(true, true)], 1000), "packets from a still reach b");
    }

    #[test]
    fn neither_a_sound_link_nor_a_dead_one_passes_for_a_wrong_mtu() {
        let refusal =
            |works| Flows { flows: vec![flow(true, works)], burst: 1, padding: SMALL_MTU }.proof(false).unwrap_err();
        assert_eq!(refusal(true).to_string(), "packets from a still reach b");
        assert_eq!(refusal(false).to_string(), "small packets are lost too");
    }

    #[test]
    fn a_flow_that_never_delivered_proves_nothing_and_spoils_nothing() {
        let dead = |is_cut| Flow { worked: false, is_of_pods: true, ..flow(is_cut, false) };
        assert_eq!(outcome(vec![dead(true)], 1), "no link delivered a datagram before the fault");
        assert!(outcome(vec![flow(true, false), dead(true), dead(false)], 1).ends_with("between hosts"));
    }
}
