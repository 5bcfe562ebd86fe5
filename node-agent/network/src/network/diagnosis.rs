//! One round of probes, with the likely fix for each failure. This is also the response to `GET /network`.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use apimachinery::collect::CollectMap as _;
use hickory_proto::op::ResponseCode;
use serde::Serialize;

use super::advice::{Firewalls, Traffic};
use super::cidr::Cidr;
use super::probe::{self, Outcome, Prober};
use super::reconcile::{Path, Peer};
use super::{NetworkError, PodNetwork, vxlan};
use crate::tasks::blocking;

/// What the pods of this node reach.
#[derive(Debug, Serialize)]
pub(super) struct Diagnosis {
    pub(super) mtu: u32,
    /// Other pods of this node.
    pub(super) local: Check,
    /// The cluster DNS Service, if there is one.
    pub(super) dns: Option<Check>,
    pub(super) peers: Vec<PeerCheck>,
}

#[derive(Debug, Serialize)]
pub(super) struct Check {
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
}

/// The pods of another node.
#[derive(Debug, Serialize)]
pub(super) struct PeerCheck {
    pub(super) node: String,
    pub(super) address: IpAddr,
    pub(super) path: Path,
    /// The relay's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) via: Option<String>,
    /// Why a path that works is not as good as it could be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warning: Option<String>,
    #[serde(flatten)]
    pub(super) check: Check,
}

impl From<Option<String>> for Check {
    fn from(problem: Option<String>) -> Self {
        Self { ok: problem.is_none(), problem }
    }
}

impl PodNetwork {
    /// The other nodes that can be probed, once the routes have been set.
    pub(super) fn probed_peers(&self) -> Option<Vec<Peer>> {
        let peers = self.peers.lock();
        Some(peers.as_ref()?.iter().filter(|peer| probe::target(&peer.cidr).is_some()).cloned().collect())
    }

    /// Probes this node's pods, `peers`, and the DNS server with a name to ask for. `None` without an IPv4 pod CIDR.
    /// The pod CIDRs whose outcomes are `known` get no probe.
    pub(super) async fn diagnose(
        &self,
        peers: &[Peer],
        mut known: BTreeMap<Cidr, Outcome>,
        dns: Option<(Ipv4Addr, String)>,
    ) -> Result<Option<Diagnosis>, NetworkError> {
        let own = self.pool.lock().cidrs().iter().copied().find(|cidr| probe::target(cidr).is_some());
        let Some(own) = own else { return Ok(None) };
        let mut slot = self.prober.lock().await;
        let prober = Prober::prepare(&mut slot, self, own).await?;
        let routed = peers.iter().filter(|peer| peer.refused.is_none() && !known.contains_key(&peer.cidr));
        let pod_mtu = self.pod_mtu();
        let mtu = |peer: &Peer| self.mtu_towards(peer);
        let mut nodes: BTreeMap<Cidr, _> = routed.map(|peer| (peer.cidr, (peer.address, mtu(peer)))).collect_map();
        // This node has its namespaces, so its own "host unreachable" is no success.
        nodes.insert(own, (Ipv4Addr::UNSPECIFIED.into(), pod_mtu));
        let resolve = async {
            match &dns {
                Some((server, name)) => prober.resolve(*server, name).await.map(|code| Some((*server, code))),
                None => Ok(None),
            }
        };
        let (mut outcomes, resolved) = tokio::try_join!(prober.reach(&nodes), resolve)?;
        drop(slot);
        outcomes.append(&mut known);

        let is_reached = |cidr: &Cidr| outcomes.get(cidr) == Some(&Outcome::Reached);
        let is_well = outcomes.keys().all(is_reached) && resolved.is_none_or(|(_, code)| code.is_some());
        let firewalls = if is_well { None } else { Some(self.firewalls(own).await?) };
        let commands = |traffic| firewalls.as_ref().and_then(|firewalls| firewalls.commands(traffic));
        let fix = |traffic| match commands(traffic) {
            Some(commands) => format!("let the firewall accept them with `{commands}`"),
            None => "no firewall was found, so look at the agent's --disable flag, its log and `ip rule`".to_owned(),
        };
        let local = (!is_reached(&own))
            .then(|| format!("packets between the pods of this node are lost: {}", fix(Traffic::Pods)));
        let dns = resolved.map(|(server, code)| match code {
            Some(ResponseCode::NoError) => None,
            Some(code) => Some(format!("cluster DNS at {server} responds \"{code}\": check the agent's connection to the API and its --cluster-domain")),
            None => Some(format!("queries from pods to cluster DNS at {server} are lost: {}", fix(Traffic::Services))),
        });
        let check = |peer: &Peer| {
            let problem = match outcomes.get(&peer.cidr) {
                Some(Outcome::Reached) => None,
                Some(Outcome::SmallOnly) => Some(format!(
                    "small packets arrive, but those of {} bytes are lost: start the agents with a lower --pod-mtu",
                    mtu(peer)
                )),
                Some(Outcome::Lost) if local.is_some() => {
                    Some("this node does not forward its pods' packets".to_owned())
                }
                Some(Outcome::Lost) => Some(lost(peer, commands)),
                None => peer.refused.clone(),
            };
            let (via, warning) = peer.wireguard_path.clone().map_or_default(|path| (path.via, path.warning));
            let (node, check) = (peer.node.clone(), problem.into());
            PeerCheck { node, address: peer.address, path: peer.path, via, warning, check }
        };
        let peers = peers.iter().map(check).collect();
        Ok(Some(Diagnosis { mtu: pod_mtu, local: local.into(), dns: dns.map(Check::from), peers }))
    }

    async fn firewalls(&self, own: Cidr) -> io::Result<Firewalls> {
        let others: Vec<Cidr> = self.probed_peers().into_iter().flatten().map(|peer| peer.cidr).collect();
        let prefix = self.prefix.clone();
        blocking(move || Ok(Firewalls::find(prefix, own, &others))).await
    }
}

/// What to do about a peer that does not respond.
fn lost(peer: &Peer, commands: impl Fn(Traffic) -> Option<String>) -> String {
    let silent = "no response; if that node is up and reports no fault of its own,";
    let (advice, traffic) = match (&peer.wireguard_path, peer.path) {
        (Some(path), _) => (path.advice.clone(), Traffic::Wireguard(path.own_port)),
        (None, Path::Vxlan) => {
            (format!("{silent} allow UDP port {} between the nodes in both directions", vxlan::PORT), Traffic::Tunnel)
        }
        (None, _) => {
            let advice = "the network may drop packets with pod addresses, as clouds do: let --pod-routing=auto tunnel";
            (format!("{silent} {advice}, for which it needs UDP port {} between the nodes", vxlan::PORT), Traffic::Pods)
        }
    };
    let here = commands(traffic).map(|commands| format!("; this node's firewall may need `{commands}`"));
    advice + &here.unwrap_or_default()
}
