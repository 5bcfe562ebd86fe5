//! The rules, as a pure function of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kontiki_access::store_report::MemberReport;
use kontiki_api::{local_storage, repository};
use kontiki_host::{flags::ZONE_LABEL, text::age};
use kube::ResourceExt as _;

use super::{
    cluster::{Cluster, controller, workload},
    placement::Placement,
    report::{Consequences, Kind, Report},
};

const PROXY_LABEL: &str = "kontiki.io/proxy";
/// A daily backup stays recent while the next one is made.
const RECENT: SignedDuration = SignedDuration::from_hours(26);

/// Machines that fail together.
pub(super) type Machines<'a> = BTreeSet<&'a str>;

/// A consequence, and the nodes that must all be lost for it.
type Exposure<'a> = (Kind, Machines<'a>, String);

/// `budget` is that of [`Placement::new`]. Zones are analysed only if no machine is chosen.
pub(super) fn analyse(cluster: &Cluster, chosen: &[String], now: Timestamp, budget: usize) -> Report {
    let mut placement = Placement::new(cluster, budget);
    let mut by_first_node: BTreeMap<Option<&str>, Vec<Exposure<'_>>> = BTreeMap::new();
    for exposure in data(cluster, now).into_iter().chain(replicas(cluster)) {
        by_first_node.entry(exposure.1.first().copied()).or_default().push(exposure);
    }

    let mut analyse_loss = |lost: &Machines<'_>| {
        let exposed = lost.iter().filter_map(|name| by_first_node.get(&Some(*name))).flatten();
        let stopped = exposed.filter(|(_, nodes, _)| nodes.is_subset(lost));
        let stopped = stopped.map(|(kind, _, message)| (*kind, message.clone()));
        let mut consequences = Consequences::new();
        for (kind, message) in quorum(cluster, lost).into_iter().chain(placement.without(lost)).chain(stopped) {
            consequences.entry(kind).or_default().insert(message);
        }
        consequences
    };

    let mut names: Machines<'_> = cluster.nodes.keys().map(String::as_str).collect();
    names.extend(cluster.masters.iter().map(|master| machine_of(cluster, master)));
    names.retain(|name| chosen.is_empty() || chosen.iter().any(|it| it == name));
    let machines = names.into_iter().map(|name| (name, analyse_loss(&[name].into()))).collect();

    let zones = if chosen.is_empty() { zones(cluster) } else { BTreeMap::new() };
    let zones = zones.into_iter().map(|(zone, lost)| (zone, analyse_loss(&lost))).collect();
    Report::new(machines, zones)
}

/// The machines of each zone. A zone that has them all is left out, since its loss needs no analysis.
fn zones(cluster: &Cluster) -> BTreeMap<&str, Machines<'_>> {
    let nodes = cluster.nodes.iter().map(|(name, node)| (name.as_str(), node.labels().get(ZONE_LABEL)));
    let mut machines = BTreeMap::from_iter(nodes);
    for master in &cluster.masters {
        let zone = machines.entry(machine_of(cluster, master)).or_default();
        *zone = master.zone.as_ref().or(*zone);
    }

    let mut zones: BTreeMap<&str, Machines<'_>> = BTreeMap::new();
    for (name, zone) in &machines {
        if let Some(zone) = zone.filter(|zone| !zone.is_empty()) {
            zones.entry(zone).or_default().insert(name);
        }
    }
    zones.retain(|_, in_zone| in_zone.len() < machines.len());
    zones
}

/// The name of the node with the master's address, or else its own.
fn machine_of<'a>(cluster: &'a Cluster, master: &'a MemberReport) -> &'a str {
    let node = cluster.nodes.iter().find(|(_, node)| {
        let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        addresses.any(|it| it.address == master.address)
    });
    node.map_or(&master.name, |(name, _)| name)
}

fn quorum(cluster: &Cluster, lost: &Machines<'_>) -> Option<(Kind, String)> {
    if cluster.masters.is_empty() {
        return Some((Kind::Unchecked, "the quorum is not checked, since the masters did not report it".to_owned()));
    }
    let all = cluster.masters.iter().filter(|master| master.voter).count();
    let up = || cluster.masters.iter().filter(|master| master.is_in_quorum());
    let left = up().filter(|master| !lost.contains(machine_of(cluster, master))).count();
    let message = format!("{left} of {all} voting masters would be left: the API stops, and no pod is replaced");
    (left < up().count() && left <= all / 2).then_some((Kind::Quorum, message))
}

/// The claims whose data is on one node and in no recent backup.
fn data(cluster: &Cluster, now: Timestamp) -> Vec<Exposure<'_>> {
    let found = cluster.volumes.iter().filter_map(|(claim, volume)| {
        let node = volume.nodes.first().filter(|_| volume.nodes.len() == 1)?;
        Some((Kind::Data, [node.as_str()].into(), format!("claim {claim} {}", missing_backup(&volume.object, now)?)))
    });
    found.collect()
}

fn missing_backup(volume: &PersistentVolume, now: Timestamp) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    if spec.csi.as_ref().is_none_or(|csi| csi.driver != local_storage::DRIVER) {
        // A cloud's disk outlives the only node of its zone.
        let is_on_disk = spec.local.is_some() || spec.host_path.is_some();
        return is_on_disk.then(|| "is on this node's disk, in a volume that Kontiki cannot back up".to_owned());
    }
    let state = repository::State::parse(volume.annotations().get(repository::STATE).map_or("", String::as_str));
    match state.backups.last().map(|backup| now.duration_since(backup.time)) {
        None => Some("has no backup".to_owned()),
        Some(since) => {
            (since > RECENT).then(|| format!("was last backed up {} ago", age(since.unsigned_abs().as_secs())))
        }
    }
}

/// Each workload with the nodes of its ready pods.
fn replicas(cluster: &Cluster) -> Vec<Exposure<'_>> {
    let (mut found, mut places) = (Vec::new(), BTreeMap::<String, Vec<&str>>::new());
    for (node, pods) in &cluster.pods {
        for pod in pods.iter().filter(|pod| is_ready(pod)) {
            match (controller(pod), workload(pod)) {
                (None, _) => {
                    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
                    let message = format!("Pod {namespace}/{name} has no controller to replace it");
                    found.push((Kind::Replicas, [node.as_str()].into(), message));
                }
                (Some(owner), Some(workload)) if owner.kind != "Job" => places.entry(workload).or_default().push(node),
                // A proxy's DaemonSet serves beside its Deployment, which has the same name.
                (Some(owner), None) if pod.labels().get(PROXY_LABEL) == Some(&owner.name) => {
                    let deployment = format!("Deployment {}/{}", pod.namespace().unwrap_or_default(), owner.name);
                    places.entry(deployment).or_default().push(node);
                }
                _ => {}
            }
        }
    }
    for (workload, nodes) in places {
        let message = match nodes.len() {
            1 => format!("{workload} has its only ready replica here"),
            count => format!("{workload} has all {count} ready replicas here"),
        };
        found.push((Kind::Replicas, nodes.into_iter().collect(), message));
    }
    found
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
