//! Follows the cluster's setting: decides which keys and devices the node has, and when clear traffic ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kontiki_api::node_network::{Encryption, NAMES_MAX, Record, Report, Setting};
use tokio::time::{Instant, sleep, sleep_until};

use super::echo::Echo;
use super::keys::Stored;
use super::layout::Id;
use super::link::{Link, Standing, Wanted};
use super::peer_paths::{Chooser, Links};
use super::plan::{Member, Plan, are_remote};
use super::{Annotations, Filter, Options, Overlay, device, exposure};
use crate::network::cidr::Cidr;
use crate::network::places::{Place, Places};
use crate::network::{DEFAULT_MTU, IPV6_MTU_MIN, NetworkError, PodNetwork, PodRouting};

const TICK: Duration = Duration::from_millis(250);
/// Between two echoes to a peer that responds, and two comparisons with the devices. Each node adds to it in a large cluster.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_NODE: Duration = Duration::from_millis(5);
/// From the change to `always` until clear traffic is dropped: all nodes exchange keys and move their routes meanwhile.
const UNTIL_ENFORCED: Duration = Duration::from_secs(5);
/// From the change to `auto` until clear traffic is sent: all nodes accept it by then.
const UNTIL_CLEAR: Duration = Duration::from_secs(3);
/// A key stays for this long after this node has last needed it, for the peers that still do.
const LINGER: Duration = Duration::from_secs(6);
/// How long a new node waits to hear whether it is behind NAT, before it tells the others that it is not.
const NAT_WAIT: Duration = Duration::from_secs(3);
/// An agent that adopts devices waits for so many rounds of echoes before it touches a route.
const ADOPTION_ROUNDS: usize = 10;
const ADOPTION_PAUSE: Duration = Duration::from_millis(100);
/// WireGuard's headers with IPv6 outside, which also leaves room for PPPoE with IPv4; and with IPv4 outside, as through a relay.
const OVERHEAD: u32 = 80;
const RELAY_OVERHEAD: u32 = 60;

/// A node's WireGuard.
pub(in crate::network) struct Mesh {
    network: Arc<PodNetwork>,
    name: String,
    options: Options,
    stored: Stored,
    /// What the disk holds; `None` if nothing.
    saved: Option<Stored>,
    started: Instant,
    /// When [`Setting::encryption`] changed while this agent ran.
    switched: Option<Instant>,
    /// When WireGuard was last needed.
    needed: Option<Instant>,
    /// Since when no peer has needed the key of the other slot.
    former_spare: Option<Instant>,
    links: Links,
    echo: Option<Echo>,
    chooser: Chooser,
    /// The cluster's ranges, and all pod CIDRs since clear traffic ended.
    guarded: BTreeSet<Cidr>,
    /// `None` before the first pass.
    next_pass: Option<Instant>,
    next_tick: Instant,
    interval: Duration,
}

impl Mesh {
    pub(in crate::network) fn open(network: Arc<PodNetwork>, name: &str, options: Options) -> io::Result<Self> {
        let (saved, now) = (Stored::load(&network.settings.state_dir)?, Instant::now());
        let stored = saved.clone().unwrap_or_default();
        Ok(Self {
            network,
            name: name.to_owned(),
            options,
            needed: (!stored.public().is_empty()).then_some(now),
            stored,
            saved,
            started: now,
            switched: None,
            former_spare: None,
            links: BTreeMap::new(),
            echo: None,
            chooser: Chooser::default(),
            guarded: BTreeSet::new(),
            next_pass: None,
            next_tick: now,
            interval: INTERVAL,
        })
    }

    /// The last setting that this node knew.
    pub(in crate::network) fn saved_setting(&self) -> Option<Setting> {
        self.saved.as_ref().map(|saved| saved.setting)
    }

    /// A setting that is there before the first pass holds at once.
    pub(in crate::network) fn set(&mut self, setting: Setting) {
        if setting.encryption != self.stored.setting.encryption && self.next_pass.is_some() {
            tracing::info!(encryption = setting.encryption.as_str(), "the cluster's setting has changed");
            self.switched = Some(Instant::now());
        }
        if setting.key_generation != self.stored.setting.key_generation {
            self.former_spare = None;
        }
        self.stored.setting = setting;
    }

    /// Sets the ranges that the masters take pod CIDRs from.
    pub(in crate::network) fn set_ranges(&mut self, ranges: Vec<String>) {
        self.stored.ranges = ranges;
    }

    /// Returns when a [`Self::pass`] is due. Never, while the node runs no WireGuard.
    pub(in crate::network) async fn watch(&mut self) {
        if self.needed.is_none() {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.next_tick).await;
            if self.tick() || self.next_pass.is_none_or(|due| due <= Instant::now()) {
                return;
            }
        }
    }

    fn tick(&mut self) -> bool {
        self.next_tick = Instant::now() + TICK;
        let Some(echo) = &self.echo else { return false };
        let (replies, now) = (echo.replies(), Instant::now());
        self.links.values_mut().fold(false, |changed, link| link.tick(echo, &replies, self.interval, now) | changed)
    }

    fn is_recent(&self, limit: Duration) -> bool {
        self.switched.is_some_and(|at| at.elapsed() < limit)
    }

    /// Whether all pairs are to use WireGuard.
    fn is_for_all(&self) -> bool {
        self.stored.setting.encryption == Encryption::Always || self.is_recent(UNTIL_CLEAR)
    }

    /// Brings keys and devices up to date. Returns what follows for the routes, and what the node has to publish.
    pub(in crate::network) async fn pass(&mut self, places: &Places) -> (Overlay, Option<Annotations>) {
        let is_first = self.next_pass.is_none();
        self.interval = INTERVAL.max(INTERVAL_PER_NODE * u32::try_from(places.len()).unwrap_or(0));
        let (mut record, is_settled) = self.record(places);
        let Some(mut plan) = self.plan(places, record.clone()) else { return (Overlay::default(), None) };
        // This is stored before the new record is published, which ends the evidence of an earlier release.
        let published = places.get(&self.name).and_then(|own| own.record.as_ref());
        if is_first && record.encrypts_public && published.is_some_and(|published| !published.encrypts_public) {
            self.stored.exposed = exposure::inherited(&plan, &self.stored.reached);
        }

        let mut problems = Vec::new();
        let has_public_pair = plan.peers.iter().any(|peer| plan.is_public(peer));
        if let Err(error) = self.update_keys(self.is_for_all() || has_public_pair || (is_settled && plan.has_nat())) {
            problems.push(format!("cannot store the WireGuard key: {error}; free space in the agent's directory"));
        }
        record.keys = self.stored.public();
        plan.own.record = Some(record.clone());
        problems.extend(self.sync_links(&plan, is_first).await);
        for _ in (0..ADOPTION_ROUNDS).filter(|_| is_first) {
            if self.links.values().any(Link::awaits_replies) {
                sleep(ADOPTION_PAUSE).await;
                self.tick();
            }
        }
        self.next_pass = Some(Instant::now() + self.interval);
        let (overlay, mut report) = self.choose(&plan);
        problems.extend(plan.complaints.into_iter().filter(|_| self.needed.is_some()));
        report.problem = problems.into_iter().next();
        (overlay, (is_settled || self.needed.is_some()).then_some(Annotations { record, report }))
    }

    /// A node that neither runs WireGuard nor needs it leaves the others out, which spares it a copy of each.
    fn plan(&self, places: &Places, record: Record) -> Option<Plan> {
        let own = places.get(&self.name)?;
        let is_untrusted = |other: &Place| {
            other.record.as_ref().is_some_and(|other| are_remote(other, &record))
                || exposure::is_public_pair(&own.addresses, &other.addresses)
        };
        if self.needed.is_some() || self.is_for_all() || places.values().any(is_untrusted) {
            return Plan::new(places, &self.name, record);
        }

        let alone = Places::from([(self.name.clone(), own.clone())]);
        Plan::new(&alone, &self.name, record)
    }

    /// This node's record, and whether it knows enough to publish it.
    fn record(&self, places: &Places) -> (Record, bool) {
        let outside = *self.network.outside.borrow();
        let published = places.get(&self.name).and_then(|own| own.record.as_ref());
        let known = outside.nat.or(published.map(|record| (record.nat, record.outside)));
        let (nat, is_outside) = known.unwrap_or_default();
        let (port, keys) = (self.options.port, self.stored.public());
        // With direct routes alone, the operator has stated that all nodes share a link.
        let encrypts_public = self.network.routing != PodRouting::Direct;
        let record = Record { port, nat, outside: is_outside, external: outside.external, encrypts_public, keys };
        (record, known.is_some() || self.started.elapsed() > NAT_WAIT)
    }

    /// A key that cannot be stored is used all the same.
    fn update_keys(&mut self, is_needed: bool) -> io::Result<()> {
        let now = Instant::now();
        self.needed = if is_needed { Some(now) } else { self.needed.filter(|at| now - *at < LINGER) };
        if self.needed.is_none() {
            self.stored.keep_only(None);
        } else {
            self.stored.ensure_key()?;
        }
        if self.stored != self.saved.clone().unwrap_or_default() {
            self.stored.save(&self.network.settings.state_dir)?;
            self.saved = Some(self.stored.clone());
        }
        Ok(())
    }

    /// Returns the first failure. The first pass also removes what an earlier agent left.
    async fn sync_links(&mut self, plan: &Plan, is_first: bool) -> Option<String> {
        let mut problem = None;
        for id in Id::ALL {
            let result = if self.stored.private(id.slot).is_some() {
                self.sync_link(id, plan).await
            } else if self.links.remove(&id).is_some() || is_first {
                device::remove(&self.network, id).await
            } else {
                Ok(())
            };
            if let Err(error) = result {
                problem.get_or_insert_with(|| explain(&error, id, self.options.port));
            }
        }
        if self.links.is_empty() {
            self.echo = None;
        }
        problem
    }

    async fn sync_link(&mut self, id: Id, plan: &Plan) -> Result<(), NetworkError> {
        if self.echo.is_none() {
            self.echo = Some(Echo::open()?);
        }
        let wanted: Vec<Wanted> = plan.peers.iter().filter_map(|peer| self.wanted(id, plan, peer)).collect();
        let (mtu, inner) = (self.mtu(id.is_relayed, plan), plan.inner_addresses(id));
        let Some(key) = self.stored.private(id.slot) else { return Ok(()) };
        let link = self.links.entry(id).or_insert_with(|| Link::new(id));
        link.sync(&self.network, &self.options, key, &wanted).await?;
        let ends: Vec<_> = plan.own.cidrs.iter().map(Cidr::network).collect();
        link.index = Some(device::sync_link(&self.network, &id.name(), mtu, &ends, &inner).await?);
        Ok(())
    }

    fn wanted(&self, id: Id, plan: &Plan, peer: &Member) -> Option<Wanted> {
        let standing = |slot, member: &Member| self.links.get(&Id::direct(slot))?.standing(&member.key(slot)?);
        let (endpoints, is_sought) = if id.is_relayed {
            let relays = plan.relays.iter().filter(|relay| standing(id.slot, relay) > Some(Standing::Down));
            let is_direct = (0..2).any(|slot| standing(slot, peer) == Some(Standing::Up));
            let is_used = self.is_for_all() || plan.is_untrusted(peer);
            (relays.filter_map(|relay| Plan::through(id, relay, peer)).collect(), is_used && !is_direct)
        } else {
            (plan.endpoints(id, peer), self.is_for_all() || plan.needs(peer))
        };
        let (address, allowed) = (id.address(peer.number), plan.allowed(id, peer));
        Some(Wanted { key: peer.key(id.slot)?, address, allowed, endpoints, is_sought, yields: peer.name < self.name })
    }

    fn mtu(&self, is_relayed: bool, plan: &Plan) -> u32 {
        let (link, given) = (self.network.uplink_mtu.unwrap_or(DEFAULT_MTU), self.network.given_mtu);
        let direct = given.unwrap_or(DEFAULT_MTU - OVERHEAD).min(link.saturating_sub(OVERHEAD));
        // IPv6 needs its minimum, even if the datagrams are then fragmented.
        let least = if plan.own.cidrs.iter().any(|cidr| cidr.network().is_ipv6()) { IPV6_MTU_MIN } else { 0 };
        direct.saturating_sub(if is_relayed { RELAY_OVERHEAD } else { 0 }).max(least)
    }

    fn choose(&mut self, plan: &Plan) -> (Overlay, Report) {
        let enforced = self.stored.setting.encryption == Encryption::Always && !self.is_recent(UNTIL_ENFORCED);
        if !enforced {
            self.guarded.clear();
        }
        if self.needed.is_none() {
            self.chooser = Chooser::default();
            return (Overlay::default(), Report::default());
        }
        let terms = super::peer_paths::Terms {
            slot: self.stored.slot(),
            is_for_all: self.is_for_all(),
            is_enforced: enforced,
            mtus: [false, true].map(|is_relayed| self.mtu(is_relayed, plan)),
        };
        let choice = self.chooser.choose(plan, &self.links, &terms, &self.stored.exposed);
        self.stored.exposed = choice.exposed;
        self.former_spare = self.former_spare.or(Some(Instant::now())).filter(|_| !choice.needs_former_key);
        // The next pass removes its devices, which no route uses.
        if self.former_spare.is_some_and(|since| since.elapsed() > LINGER) {
            self.stored.keep_only(Some(terms.slot));
        }
        let guarded = enforced.then(|| {
            let cluster = self.stored.ranges.iter().filter_map(|text| text.parse::<Cidr>().ok());
            self.guarded.extend(cluster.chain(plan.ranges.values().copied()));
            self.guarded.clone()
        });
        let wireguard = self.links.values().find_map(Link::implementation).map(str::to_owned);
        let filter = Some(Filter { port: self.options.port, guarded, tunnel_only: choice.tunnel_only });
        let exposed = self.stored.exposed.iter().filter(|_| !terms.is_for_all).take(NAMES_MAX).cloned().collect();
        let report = Report { enforced, wireguard, paths: choice.paths, exposed, problem: None };
        (Overlay { peer_paths: choice.peer_paths, filter, mtu: Some(terms.mtus[0]) }, report)
    }
}

fn explain(error: &NetworkError, id: Id, base: u16) -> String {
    let is_port_in_use = match error {
        NetworkError::Io(error) => error.kind() == io::ErrorKind::AddrInUse,
        NetworkError::Netlink(error) => linux::netlink::is_errno(error, nix::errno::Errno::EADDRINUSE),
        NetworkError::Address(_) => false,
    };
    if is_port_in_use {
        let port = id.port(base);
        return format!(
            "UDP port {port} is in use: stop the program that has it, or give this agent another --wireguard-port"
        );
    }
    format!("cannot set up the WireGuard device {}: {error}", id.name())
}
