//! Chooses the device for each peer, and says what to do about a peer that none reaches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kontiki_api::node_network::{PathKind, Paths};
use tokio::time::Instant;

use super::PeerPath;
use super::exposure::Protection;
use super::layout::{self, Id};
use super::link::{Link, Standing};
use super::plan::{Member, Plan};
use crate::network::cidr::Cidr;
use crate::network::reconcile::Path;

/// The two nodes of a pair switch to WireGuard independently, so the clear path stays open for this long after this one has.
const SWITCH_GRACE: Duration = Duration::from_secs(30);

pub(super) type Links = BTreeMap<Id, Link>;

pub(super) struct Terms {
    /// That of the newest key.
    pub(super) slot: u8,
    /// Otherwise only the peers with [`Protection::Required`] get WireGuard.
    pub(super) is_for_all: bool,
    pub(super) is_enforced: bool,
    /// Of the direct and of the relayed devices.
    pub(super) mtus: [u32; 2],
}

pub(super) struct Choice {
    pub(super) peer_paths: BTreeMap<String, PeerPath>,
    pub(super) paths: Vec<Paths>,
    /// The peers with [`Protection::Exposed`].
    pub(super) exposed: BTreeSet<String>,
    /// As in [`super::Filter`].
    pub(super) tunnel_only: BTreeSet<Cidr>,
    /// A peer is reached better, or only, with the key of the other slot.
    pub(super) needs_former_key: bool,
}

#[derive(Default)]
pub(super) struct Chooser {
    /// The device that last reached each peer.
    last: BTreeMap<String, Id>,
    /// When each peer was last exposed, within the [`SWITCH_GRACE`].
    last_exposed: BTreeMap<String, Instant>,
}

impl Chooser {
    /// `was_exposed` is [`Choice::exposed`] of the last pass.
    pub(super) fn choose(
        &mut self,
        plan: &Plan,
        links: &Links,
        terms: &Terms,
        was_exposed: &BTreeSet<String>,
    ) -> Choice {
        let (new, old) = (terms.slot, 1 - terms.slot);
        let order = [Id::direct(new), Id::direct(old), Id::relayed(new), Id::relayed(old)];
        let before = std::mem::take(&mut self.last);
        self.last_exposed.retain(|_, at| at.elapsed() < SWITCH_GRACE);
        self.last_exposed.extend(was_exposed.iter().map(|name| (name.clone(), Instant::now())));

        let mut peer_paths = BTreeMap::new();
        let mut kinds = Vec::new();
        let mut uses = Vec::new();
        let (mut exposed, mut tunnel_only) = (BTreeSet::new(), BTreeSet::new());
        for peer in &plan.peers {
            let standing = |id: &Id| links.get(id)?.standing(&peer.key(id.slot)?);
            let best = order.into_iter().find(|id| standing(id) > Some(Standing::Down));
            let last = best.or(before.get(&peer.name).copied());
            self.last.extend(last.map(|id| (peer.name.clone(), id)));
            if terms.is_for_all || plan.needs(peer) {
                let has = |slot| peer.key(slot).is_some();
                uses.push(KeyUse {
                    has_new: has(new),
                    has_old: has(old),
                    responds: best.is_some(),
                    last: last.map(|id| id.slot == new),
                });
            }

            let protection = Protection::of(plan, peer, was_exposed, best.is_some());
            let is_required = protection == Protection::Required;
            if protection == Protection::Exposed {
                exposed.insert(peer.name.clone());
            } else if is_required && !self.last_exposed.contains_key(&peer.name) {
                tunnel_only.extend(&peer.cidrs);
            }
            if !terms.is_for_all && !is_required {
                kinds.push((peer.name.as_str(), PathKind::Clear));
                continue;
            }

            let allows_clear = !is_required && !terms.is_enforced && last.is_none();
            // A device that does not know the peer drops its packets, which is better than the default route.
            let usable =
                last.into_iter().chain(order).filter(|id| links.get(id).is_some_and(|link| link.index.is_some()));
            let id = usable.min_by_key(|id| standing(id).is_none()).filter(|_| !allows_clear);
            let kind = match best {
                Some(id) if id.is_relayed => PathKind::Relayed,
                Some(_) => PathKind::Encrypted,
                None if allows_clear => PathKind::Clear,
                None => PathKind::Down,
            };
            kinds.push((peer.name.as_str(), kind));
            peer_paths.insert(
                peer.name.clone(),
                PeerPath { allows_clear, ..peer_path(plan, links, terms, peer, id, best.is_some()) },
            );
        }

        let via = |name: &str| peer_paths.get(name).and_then(|path: &PeerPath| path.via.as_deref());
        let paths = Paths::group(kinds.into_iter().map(|(name, kind)| (name, kind, via(name))));
        Choice { peer_paths, paths, exposed, tunnel_only, needs_former_key: needs_former_key(&uses) }
    }
}

/// What one peer means for a rotation.
#[derive(Clone, Copy)]
struct KeyUse {
    /// The slots in which it publishes a key.
    has_new: bool,
    has_old: bool,
    responds: bool,
    /// Whether it was the new key that last reached it.
    last: Option<bool>,
}

/// A silent peer holds a rotation up only if it takes part in it, or if the new key has not worked with anybody.
fn needs_former_key(peers: &[KeyUse]) -> bool {
    let is_proven = peers.iter().any(|peer| peer.last == Some(true));
    peers.iter().any(|peer| peer.has_old && peer.last != Some(true) && (peer.responds || peer.has_new || !is_proven))
}

fn peer_path(plan: &Plan, links: &Links, terms: &Terms, peer: &Member, id: Option<Id>, responds: bool) -> PeerPath {
    let (relayed, is_remote) = (id.filter(|id| id.is_relayed), peer.is_remote_from(&plan.own));
    let via = relayed.filter(|_| responds).and_then(|id| relay(plan, links.get(&id)?, id, peer));
    let fix = fix(plan, peer, id.map_or(terms.slot, |id| id.slot));
    let is_avoidable = peer.is_open() || plan.own.is_open() || !is_remote;
    let warning = via.as_ref().filter(|_| is_avoidable);
    PeerPath {
        device: id.and_then(|id| links.get(&id)?.index),
        allows_clear: false,
        path: if via.is_some() { Path::Relayed } else { Path::Wireguard },
        mtu: terms.mtus[usize::from(relayed.is_some())],
        is_remote,
        own_port: plan.own.record.as_ref().map_or(0, |record| record.port),
        warning: warning.map(|via| format!("no packet passes directly, so {via} relays: {fix}")),
        advice: advice(plan, peer, is_avoidable, &fix),
        via,
    }
}

/// The name of the relay that the peer's datagrams take.
fn relay(plan: &Plan, link: &Link, id: Id, peer: &Member) -> Option<String> {
    let lane = layout::lane_of(link.endpoint(&peer.key(id.slot)?)?.ip())?;
    plan.relays.iter().find(|relay| relay.number.lane() == lane).map(|relay| relay.name.clone())
}

/// What opens a direct path.
fn fix(plan: &Plan, peer: &Member, slot: u8) -> String {
    let port = |member: &Member| member.record.as_ref().map_or(0, |record| Id::direct(slot).port(record.port));
    match (peer.is_remote_from(&plan.own), peer.is_open()) {
        (false, _) => format!("allow UDP port {} between the nodes in both directions", port(peer)),
        (true, true) => format!("allow UDP port {} to {}, also through its NAT if it has one", port(peer), peer.name),
        (true, false) => format!("allow UDP port {} to {} from behind NAT", port(&plan.own), plan.own.name),
    }
}

fn advice(plan: &Plan, peer: &Member, has_direct_path: bool, fix: &str) -> String {
    if (0..2).all(|slot| peer.key(slot).is_none()) {
        return "that node has no WireGuard key: start its agent, or let it join again if it was revoked".to_owned();
    }
    if has_direct_path {
        return format!("no response through WireGuard; if that node is up and reports no fault of its own, {fix}");
    }
    match plan.relays.first().and_then(|relay| Some((relay, relay.record.as_ref()?.port))) {
        Some((relay, port)) => format!(
            "both nodes are behind NAT, and no relay reaches that one; if it is up, allow UDP port {port} and the next to {}",
            relay.name
        ),
        None => {
            "both nodes are behind NAT, and no node can relay: run an agent on a machine that both reach, or forward \
                 the WireGuard ports to one and give it --node-external-address"
                .to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::{place, plan};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_public_peer_is_kept_to_the_tunnel_unless_it_is_or_just_was_exposed() {
        let plan = plan([place(1, "198.51.100.1", None, [1; 32]), place(2, "203.0.113.2", None, [2; 32])], "n1");
        let terms = Terms { slot: 0, is_for_all: false, is_enforced: false, mtus: [1420, 1360] };
        let mut chooser = Chooser::default();
        let mut choose = |exposed: &[&str]| {
            chooser.choose(&plan, &Links::new(), &terms, &exposed.iter().map(ToString::to_string).collect())
        };

        let exposed = choose(&["n2"]);
        assert!(exposed.peer_paths.is_empty() && exposed.tunnel_only.is_empty() && exposed.exposed.contains("n2"));

        let switched = choose(&[]);
        assert!(!switched.peer_paths["n2"].allows_clear && switched.tunnel_only.is_empty());

        tokio::time::advance(SWITCH_GRACE).await;
        let settled = choose(&[]);
        assert_eq!(Vec::from_iter(settled.tunnel_only), plan.peers[0].cidrs);
        assert_eq!(settled.paths[0].kind, PathKind::Down);
    }

    #[test]
    fn the_former_key_stays_while_it_may_be_the_only_one_that_works() {
        let moved = KeyUse { has_new: true, has_old: true, responds: true, last: Some(true) };
        let blocked = KeyUse { last: Some(false), ..moved };
        let rebooting = KeyUse { responds: false, ..blocked };
        let long_dead = KeyUse { has_new: false, last: None, ..rebooting };
        assert!(!needs_former_key(&[]) && !needs_former_key(&[moved, long_dead]));
        assert!(needs_former_key(&[moved, blocked]) && needs_former_key(&[moved, rebooting]));
        assert!(needs_former_key(&[long_dead]));
    }
}
