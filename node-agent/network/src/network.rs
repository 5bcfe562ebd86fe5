//! The pod network: a network namespace per pod, a routed veth pair, an address of the node's pod CIDRs, and routes
//! to the pods of the other nodes: direct on one link, through VXLAN across routers, or through [`wireguard`].
//!
//! Everything is idempotent and derived from the pod UID, so a restarted agent finds its earlier work.
//! [`PodNetwork::retain`] removes what belongs to no pod. Masquerading, host ports and source address checks are in
//! `firewall`. `reconcile` and `resync` keep the host as it should be, and `monitor` reports what pods cannot reach.

pub(crate) mod address_pool;
mod advice;
pub mod cidr;
mod diagnosis;
mod firewall;
mod foreign;
pub mod gateway;
pub mod host_ports;
pub mod impairment;
pub(crate) mod iptables;
pub mod monitor;
pub(crate) mod netfilter;
pub(crate) mod netlink;
pub mod netns;
mod node_address;
pub mod node_routes;
mod notifications;
pub mod observations;
pub mod peer_health;
mod places;
mod probe;
mod reconcile;
mod resync;
mod routes;
pub mod service_routes;
pub(crate) mod sysctl;
pub(crate) mod targets;
pub(crate) mod veth;
pub(crate) mod vxlan;
pub mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(crate) use linux::announce::own_addresses;
use linux::netlink::Host;
use netlink_packet_route::route::RouteProtocol;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::locks::Locks;
use crate::pod_health::{ByNode, ReadinessOverrides};
use crate::tasks::{blocking, send_if_changed};
use address_pool::AddressPool;
pub use address_pool::AllocateError;
use cidr::Cidr;
use firewall::Firewall;
use host_ports::HostPort;
use netfilter::Family;

/// Marks the routes of Kontiki in the routing table, so that no other route is ever touched.
const ROUTE_PROTOCOL: RouteProtocol = RouteProtocol::Other(75);
/// The MTU assumed for the path between nodes, unless the uplink's is smaller. Jumbo frames seldom cross routers.
const DEFAULT_MTU: u32 = 1500;
/// A link with a smaller MTU has no IPv6.
const IPV6_MTU_MIN: u32 = 1280;

/// What went wrong in the pod network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The kernel refused a change of links, addresses or routes.
    #[error("the kernel refused a network change: {0}")]
    Netlink(rtnetlink::Error),
    /// An operation on a namespace, a file or the packet filter failed.
    #[error("{0}")]
    Io(io::Error),
    /// No address was to be had.
    #[error(transparent)]
    Address(#[from] AllocateError),
}

impl From<rtnetlink::Error> for NetworkError {
    fn from(error: rtnetlink::Error) -> Self {
        Self::Netlink(error)
    }
}

impl From<io::Error> for NetworkError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// How packets get to the pods of other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum PodRouting {
    /// A direct route to each node on the same link if that works, and VXLAN to the others
    Auto,
    /// Direct routes only; all nodes must share a link
    Direct,
    /// VXLAN to all nodes, for networks that drop packets with pod addresses
    Vxlan,
}

/// Where the network keeps its things and what makes its names unique.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Unique for this agent on this machine; names of links derive from it.
    pub agent: String,
    /// Namespaces stand in `<run_dir>/netns`.
    pub run_dir: PathBuf,
    /// The record of addresses is `<state_dir>/addresses.json`.
    pub state_dir: PathBuf,
    /// The node's address.
    pub node_ip: IpAddr,
    /// The value of `--pod-routing`.
    pub routing: PodRouting,
    /// The value of `--pod-mtu`.
    pub mtu: Option<u32>,
}

/// A pod's place in the network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodAddress {
    /// The namespace's file.
    pub namespace: PathBuf,
    /// One address per pod CIDR.
    pub addresses: Vec<IpAddr>,
}

/// How the node appears from outside its own network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Outside {
    /// `None` until a master has told, and then the arguments of [`PodNetwork::set_nat`].
    nat: Option<(Option<IpAddr>, bool)>,
    external: Option<IpAddr>,
}

/// The pod network of one agent.
#[derive(Debug)]
pub struct PodNetwork {
    settings: Settings,
    prefix: String,
    is_built_in: bool,
    pool: Mutex<AddressPool>,
    /// The addresses that CNI plugins gave, by pod UID.
    foreign: Mutex<BTreeMap<String, Vec<IpAddr>>>,
    firewall: Arc<Firewall>,
    host: Host,
    /// That of pods, unless WireGuard needs a smaller one.
    mtu: u32,
    /// The value of `--pod-mtu`, and the MTU of the link that has the node's address.
    given_mtu: Option<u32>,
    uplink_mtu: Option<u32>,
    /// The most that WireGuard carries, while the node runs it.
    wireguard_mtu: Mutex<Option<u32>>,
    outside: watch::Sender<Outside>,
    /// The node's address if this host has it: the source of what the host sends to pods.
    source: Option<IpAddr>,
    /// The node's address of the other IP family, if one was given.
    second_address: Option<IpAddr>,
    /// The name of the link that has the node's address.
    pub(crate) uplink: Option<String>,
    routing: PodRouting,
    /// The name of the VXLAN device.
    tunnel: String,
    locks: Locks,
    /// The other nodes as the last pass left them; `None` before the first.
    peers: Mutex<Option<Vec<reconcile::Peer>>>,
    /// Locked for a whole round of probes.
    prober: tokio::sync::Mutex<Option<probe::Prober>>,
    health: watch::Sender<monitor::Health>,
    /// The node's addresses, at most one of each family, the primary one first.
    pub(crate) node_ips: watch::Sender<Vec<IpAddr>>,
    /// The value of `--node-port-cidrs`.
    node_port_cidrs: Vec<Cidr>,
    /// This machine's addresses in those networks, except for the node's own.
    pub(crate) node_port_addresses: watch::Sender<BTreeSet<IpAddr>>,
    /// Whether the node needs routes to the Service ranges, and those that are known.
    lacks_default_route: watch::Sender<bool>,
    service_ranges: Mutex<Vec<Cidr>>,
    /// The other nodes' pod CIDRs, each with its node's address. External IPs leave both alone.
    pub(crate) peer_cidrs: watch::Sender<Vec<(Cidr, IpAddr)>>,
    pub(crate) targets: watch::Sender<targets::Targets>,
    /// The addresses of the nodes on this link that only the tunnel reaches.
    tunnelled: Mutex<BTreeSet<std::net::Ipv4Addr>>,
    /// Starts a pass at once.
    pub(crate) routes_in_doubt: Notify,
    peer_health: watch::Sender<BTreeMap<String, peer_health::PeerHealth>>,
    observations: watch::Sender<observations::Observations>,
    /// Whether this node's own link loses packets.
    pub(crate) is_impaired: AtomicBool,
    /// Whether the kernel had no pod network when this agent started, in a cluster with other nodes. The probes reset it.
    pub(crate) has_booted: AtomicBool,
    /// Locked until the probes can start. After a boot, the routes to other nodes wait for that.
    pub(crate) probes_starting: tokio::sync::Mutex<()>,
    /// Why the other nodes cannot be probed, so that none is found silent. The monitor reports it.
    pub(crate) probe_failure: Mutex<Option<String>>,
    /// What this node and its neighbours know of their pods' readiness, and the API may not.
    pub(crate) pod_health: watch::Sender<ByNode>,
    /// This node's pod CIDRs.
    pub(crate) pod_cidrs: watch::Sender<Vec<Cidr>>,
}

impl PodNetwork {
    /// Opens the record of addresses and the netlink socket, and turns forwarding on in the agent's own namespace.
    pub async fn open(settings: Settings) -> Result<Self, NetworkError> {
        let Settings { routing, mtu, .. } = settings;
        std::fs::create_dir_all(settings.run_dir.join("netns"))?;
        std::fs::create_dir_all(&settings.state_dir)?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        let pool = AddressPool::open(&settings.state_dir.join("addresses.json"))?;
        let host = Host::open()?;
        let (uplink, uplink_mtu) = netlink::link_of(&host, settings.node_ip).await?.unzip();
        // Pods leave room for VXLAN from the start: a node behind a router may join later.
        let overhead = if routing == PodRouting::Direct { 0 } else { vxlan::OVERHEAD };
        let path_mtu = uplink_mtu.map_or(DEFAULT_MTU, |mtu| mtu.min(DEFAULT_MTU));
        if let Some((mtu, most)) = mtu.zip(uplink_mtu.map(|mtu| mtu.saturating_sub(overhead)))
            && mtu > most
        {
            let why = format!("--pod-mtu={mtu} does not fit the link of {}: use at most {most}", settings.node_ip);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why).into());
        }
        let prefix = veth::link_prefix(&settings.agent);
        Ok(Self {
            firewall: Arc::new(Firewall::open(&settings, &prefix)?),
            prefix,
            is_built_in: true,
            pool: Mutex::new(pool),
            foreign: Mutex::default(),
            host,
            mtu: mtu.unwrap_or(path_mtu.saturating_sub(overhead)),
            given_mtu: mtu,
            uplink_mtu,
            wireguard_mtu: Mutex::default(),
            outside: watch::Sender::default(),
            source: uplink_mtu.map(|_| settings.node_ip).filter(|address| !address.is_loopback()),
            second_address: None,
            uplink,
            routing,
            tunnel: vxlan::link_name(&settings.agent),
            locks: Locks::default(),
            peers: Mutex::default(),
            prober: tokio::sync::Mutex::default(),
            health: watch::Sender::new(monitor::Health::Unknown),
            node_ips: watch::Sender::new(vec![settings.node_ip]),
            node_port_cidrs: Vec::new(),
            node_port_addresses: watch::Sender::default(),
            lacks_default_route: watch::Sender::new(false),
            service_ranges: Mutex::default(),
            peer_cidrs: watch::Sender::default(),
            targets: watch::Sender::default(),
            tunnelled: Mutex::new(targets::tunnelled(&settings.run_dir)),
            routes_in_doubt: Notify::new(),
            peer_health: watch::Sender::default(),
            observations: watch::Sender::default(),
            is_impaired: AtomicBool::new(false),
            has_booted: AtomicBool::new(false),
            probes_starting: tokio::sync::Mutex::default(),
            probe_failure: Mutex::default(),
            pod_health: watch::Sender::default(),
            pod_cidrs: watch::Sender::default(),
            settings,
        })
    }

    /// Sets the ranges pods get their addresses from, and makes their unused addresses answer "unreachable".
    pub async fn set_pod_cidrs(&self, cidrs: Vec<Cidr>) -> Result<(), NetworkError> {
        self.prepare_ipv6(&cidrs)?;
        for cidr in &cidrs {
            routes::refuse_unused(&self.host, *cidr).await?;
        }
        self.use_pod_cidrs(cidrs);
        Ok(())
    }

    fn use_pod_cidrs(&self, cidrs: Vec<Cidr>) {
        self.pool.lock().set_cidrs(cidrs.clone());
        send_if_changed(&self.pod_cidrs, cidrs);
    }

    /// The addresses of [`Self::is_pod`].
    pub(crate) fn pod_ranges(&self) -> Vec<Cidr> {
        let own = self.pool.lock().ranges();
        [own, self.foreign_ranges()].concat()
    }

    /// Gives a pod the addresses that the cluster knows it by, if a loss of power has taken their record.
    pub fn restore_addresses(&self, uid: &str, addresses: Vec<IpAddr>) -> Result<(), NetworkError> {
        Ok(self.pool.lock().restore(uid, addresses)?)
    }

    /// Replaces what is known of the pods of `node`.
    pub fn set_pod_health(&self, node: &str, overrides: ReadinessOverrides) {
        self.pod_health.send_if_modified(|known| match overrides.is_empty() {
            true => known.remove(node).is_some(),
            false => known.insert(node.to_owned(), overrides.clone()) != Some(overrides),
        });
    }

    /// Sets the address that the masters see this node at, if it is none of the machine's own, and whether only they are behind NAT.
    pub fn set_nat(&self, address: Option<IpAddr>, is_outside: bool) {
        let nat = (address, is_outside);
        self.outside.send_if_modified(|outside| outside.nat.replace(nat) != Some(nat));
    }

    /// Sets the address that leads to this node from outside.
    pub fn set_external_address(&self, address: Option<IpAddr>) {
        self.outside.send_if_modified(|outside| std::mem::replace(&mut outside.external, address) != address);
    }

    /// The MTU that a new pod gets.
    fn pod_mtu(&self) -> u32 {
        self.wireguard_mtu.lock().map_or(self.mtu, |most| most.min(self.mtu))
    }

    /// What makes the names of this agent unique.
    pub(crate) fn agent(&self) -> &str {
        &self.settings.agent
    }

    /// What the probes of the pod network show.
    pub fn health(&self) -> watch::Receiver<monitor::Health> {
        self.health.subscribe()
    }

    /// The node's addresses, as [`Self::node_addresses`], whenever they change.
    pub fn watch_node_addresses(&self) -> watch::Receiver<Vec<IpAddr>> {
        self.node_ips.subscribe()
    }

    /// Turns IPv6 forwarding on if pods are to have IPv6, or says why they cannot.
    fn prepare_ipv6(&self, own: &[Cidr]) -> io::Result<()> {
        let Some(cidr) = own.iter().find(|cidr| cidr.network().is_ipv6()) else { return Ok(()) };
        let why = if !sysctl::new_links_have_ipv6() {
            "IPv6 is disabled: set net.ipv6.conf.default.disable_ipv6=0, and boot without ipv6.disable".to_owned()
        } else if self.mtu < IPV6_MTU_MIN {
            format!("the pods' MTU is {}: IPv6 needs a --pod-mtu of at least {IPV6_MTU_MIN}", self.mtu)
        } else {
            let is_own = |link: &str| link.starts_with(&self.prefix) || link.starts_with(wireguard::DEVICE_PREFIX);
            return sysctl::ensure_ipv6_forwarding(|link| is_own(link) || link == self.tunnel);
        };
        Err(io::Error::other(format!("the node has the pod CIDR {cidr}, but {why}")))
    }

    /// The node's addresses, at most one of each family, the primary one first.
    pub fn node_addresses(&self) -> Vec<IpAddr> {
        self.node_ips.borrow().clone()
    }

    /// What the names of the node's ends of pods' links begin with.
    pub(crate) fn pod_link_prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether an address is one that pods of this node may have.
    pub fn is_pod(&self, address: IpAddr) -> bool {
        self.pool.lock().holds(address) || self.foreign.lock().values().flatten().any(|own| *own == address)
    }

    /// Gives the pod its namespace, addresses and routes. Idempotent; a repeated call answers the same.
    pub async fn attach(&self, uid: &str) -> Result<PodAddress, NetworkError> {
        let _lock = self.locks.lock(uid).await;
        let addresses = self.pool.lock().allocate(uid)?;
        let namespace = self.namespace(uid);
        let path = namespace.clone();
        let name = self.link_name(uid);
        if !netns::is_namespace(&namespace) {
            // Closing TCP connections keep a lost namespace, and its link, alive for minutes.
            veth::disconnect(&self.host, &name).await?;
        }
        blocking(move || netns::create(&path)).await?;
        veth::connect(&self.host, &name, &namespace, &addresses, self.pod_mtu(), self.source).await?;
        Ok(PodAddress { namespace, addresses })
    }

    /// Whether any host port leads to the pod.
    pub fn has_host_ports(&self, uid: &str) -> bool {
        self.firewall.has_host_ports(uid)
    }

    /// Makes these the host ports of an attached pod. They work when this returns.
    pub async fn set_host_ports(&self, uid: &str, ports: &[HostPort]) -> io::Result<()> {
        if ports.is_empty() && !self.has_host_ports(uid) {
            return Ok(());
        }
        let addresses = self.addresses(uid).unwrap_or_default();
        let (uid, ports) = (uid.to_owned(), ports.to_vec());
        self.with_firewall(move |firewall| firewall.set_host_ports(&uid, &addresses, ports)).await
    }

    async fn with_firewall(&self, work: impl FnOnce(&Firewall) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let firewall = self.firewall.clone();
        blocking(move || work(&firewall)).await
    }

    /// Takes everything of the pod away. The caller promises that no process of it lives.
    pub async fn detach(&self, uid: &str) -> Result<(), NetworkError> {
        let _lock = self.locks.lock(uid).await;
        self.set_host_ports(uid, &[]).await?;
        veth::disconnect(&self.host, &self.link_name(uid)).await?;
        let path = self.namespace(uid);
        blocking(move || netns::remove(&path)).await?;
        self.pool.lock().release(uid)?;
        Ok(())
    }

    /// The pod's addresses, if it has some.
    pub fn addresses(&self, uid: &str) -> Option<Vec<IpAddr>> {
        let foreign = self.foreign.lock().get(uid).cloned();
        foreign.or_else(|| self.pool.lock().addresses(uid))
    }

    /// The UIDs of the pods that have addresses.
    pub(crate) fn attached(&self) -> Vec<String> {
        self.pool.lock().holders().map(str::to_owned).collect()
    }

    /// The name of the node's end of the pod's link.
    pub(crate) fn link_name(&self, uid: &str) -> String {
        veth::link_name(&self.prefix, uid)
    }

    /// Removes what belongs to none of `alive`: left-overs of a crash.
    pub async fn retain(&self, alive: &BTreeSet<String>) -> Result<(), NetworkError> {
        let mut stale = BTreeSet::from_iter(self.attached());
        for entry in std::fs::read_dir(self.settings.run_dir.join("netns"))? {
            stale.extend(entry?.file_name().into_string());
        }
        for uid in stale.difference(alive) {
            self.detach(uid).await?;
        }
        let kept: BTreeSet<String> =
            alive.iter().map(String::as_str).chain(probe::LINKS).map(|uid| self.link_name(uid)).collect();
        for name in veth::links_with_prefix(&self.host, &self.prefix).await? {
            if !kept.contains(&name) {
                veth::disconnect(&self.host, &name).await?;
            }
        }
        Ok(())
    }

    /// Removes all namespaces, links, routes, addresses and firewall rules of this agent.
    pub async fn clean_up(&self) -> Result<(), NetworkError> {
        self.retain(&BTreeSet::new()).await?;
        self.remove_from_host().await
    }

    /// Removes what is not a single pod's.
    async fn remove_from_host(&self) -> Result<(), NetworkError> {
        for link in probe::LINKS {
            veth::disconnect(&self.host, &self.link_name(link)).await?;
        }
        veth::disconnect(&self.host, &self.tunnel).await?;
        targets::forget_tunnels(&self.settings.run_dir)?;
        wireguard::remove_all(self).await?;
        routes::remove_all(&self.host).await?;
        Ok(self.with_firewall(Firewall::remove).await?)
    }

    /// Where the pod's network namespace is mounted. One that is there before [`Self::attach`] is adopted.
    pub fn namespace(&self, uid: &str) -> PathBuf {
        namespace_path(&self.settings.run_dir, uid)
    }
}

pub(crate) fn ipv4(address: IpAddr) -> Option<std::net::Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// The IP families that the kernel has.
pub(crate) fn families() -> impl Iterator<Item = Family> {
    Family::BOTH.into_iter().filter(|family| *family == Family::V4 || Path::new("/proc/sys/net/ipv6/conf").exists())
}

fn namespace_path(run_dir: &Path, uid: &str) -> PathBuf {
    run_dir.join("netns").join(uid)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A host in a namespace of its own, with an uplink, as `kontiki up` makes them.
    pub(crate) struct TestHost {
        dir: tempfile::TempDir,
        path: PathBuf,
    }

    impl TestHost {
        pub(crate) fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("host");
            netns::create(&path).unwrap();
            Self { dir, path }
        }

        fn settings(&self) -> Settings {
            Settings {
                agent: self.dir.path().display().to_string(),
                run_dir: self.dir.path().join("run"),
                state_dir: self.dir.path().join("state"),
                node_ip: "192.168.77.1".parse().unwrap(),
                routing: PodRouting::Auto,
                mtu: None,
            }
        }

        /// Runs a future on a thread that stands in the host's namespace.
        pub(crate) fn run<F: Future<Output = ()>>(&self, f: impl FnOnce(Settings) -> F + Send + 'static) {
            let settings = self.settings();
            netns::within(&self.path, move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(f(settings));
                Ok(())
            })
            .unwrap();
        }
    }

    impl Drop for TestHost {
        fn drop(&mut self) {
            netns::remove(&self.path).unwrap();
        }
    }

    pub(crate) fn sh(script: &str) -> String {
        let script = format!("PATH=$PATH:/usr/sbin; {script}");
        let output = std::process::Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn inside<T: Send + 'static>(namespace: &Path, work: impl FnOnce() -> T + Send + 'static) -> T {
        netns::within(namespace, || Ok(work())).unwrap()
    }

    pub(crate) async fn uplink(address: &str) {
        let (handle, _connection) = linux::netlink::open().unwrap();
        handle.link().add(rtnetlink::LinkVeth::new("up0", "up1").build()).execute().await.unwrap();
        netlink::set_up(&handle, "up1").await.unwrap();
        let index = netlink::set_up(&handle, "up0").await.unwrap();
        netlink::set_up(&handle, "lo").await.unwrap();
        handle.address().add_ip(index, address.parse().unwrap(), 24).execute().await.unwrap();
    }

    fn listen(namespace: &Path) -> std::net::TcpListener {
        netns::within(namespace, || std::net::TcpListener::bind("0.0.0.0:80")).unwrap()
    }

    #[test]
    fn host_and_pods_reach_each_other_until_detached() {
        let host = TestHost::new();
        host.run(|settings| async move {
            uplink("192.168.77.1").await;
            let network = PodNetwork::open(settings).await.unwrap();
            network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
            let a = network.attach("pod-a").await.unwrap();
            let b = network.attach("pod-b").await.unwrap();
            assert_eq!(network.attach("pod-a").await.unwrap(), a, "attach is idempotent");

            let listener = listen(&a.namespace);
            let target = std::net::SocketAddr::new(a.addresses[0], 80);
            let own = std::net::TcpStream::connect(target).unwrap();
            assert_eq!(own.local_addr().unwrap().ip().to_string(), "192.168.77.1");
            let from_pod = netns::within(&b.namespace, move || std::net::TcpStream::connect(target)).unwrap();
            assert_eq!(from_pod.local_addr().unwrap().ip(), b.addresses[0]);
            drop(listener);

            network.detach("pod-a").await.unwrap();
            let error = std::net::TcpStream::connect(target).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::HostUnreachable, "a dead pod's address fails at once");
            network.clean_up().await.unwrap();
            assert!(veth::links_with_prefix(&Host::open().unwrap(), &network.prefix).await.unwrap().is_empty());
        });
    }

    #[test]
    fn a_pod_is_attached_again_while_its_lost_namespace_lingers() {
        let host = TestHost::new();
        host.run(|settings| async move {
            uplink("192.168.77.1").await;
            let network = PodNetwork::open(settings).await.unwrap();
            network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
            let pod = network.attach("pod").await.unwrap();
            let _lingering = listen(&pod.namespace);
            netns::remove(&pod.namespace).unwrap();
            assert_eq!(network.attach("pod").await.unwrap(), pod);
            let _listener = listen(&pod.namespace);
            std::net::TcpStream::connect((pod.addresses[0], 80)).unwrap();
            network.clean_up().await.unwrap();
        });
    }

    #[test]
    fn a_restart_removes_what_belongs_to_no_pod() {
        let host = TestHost::new();
        host.run(|settings| async move {
            uplink("192.168.77.1").await;
            let network = PodNetwork::open(settings.clone()).await.unwrap();
            network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
            let kept = network.attach("kept").await.unwrap();
            let stale = network.attach("stale").await.unwrap();
            drop(network);

            let network = PodNetwork::open(settings).await.unwrap();
            network.retain(&BTreeSet::from(["kept".to_owned()])).await.unwrap();
            assert!(!stale.namespace.exists());
            assert_eq!(network.addresses("kept"), Some(kept.addresses));
            assert_eq!(network.addresses("stale"), None);
            network.clean_up().await.unwrap();
        });
    }

    #[test]
    fn many_lists_at_a_time_are_answered() {
        let host = TestHost::new();
        host.run(|settings| async move {
            uplink("192.168.77.1").await;
            let network = PodNetwork::open(settings).await.unwrap();
            let network = std::sync::Arc::new(network);
            let mut lists = tokio::task::JoinSet::new();
            for _ in 0..50 {
                let network = network.clone();
                lists.spawn(async move {
                    routes::Table::read(&network.host).await?;
                    network.retain(&BTreeSet::new()).await
                });
                // The next request comes while the answer to this one is still in the kernel.
                tokio::task::yield_now().await;
            }
            for listed in lists.join_all().await {
                listed.unwrap();
            }
        });
    }
}
