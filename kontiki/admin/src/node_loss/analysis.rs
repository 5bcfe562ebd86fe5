//! The rules, as a pure function of the cluster.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kontiki_access::store_report::{MemberReport, Role};
use kontiki_api::{local_storage, repository};
use kontiki_host::text::age;
use kube::ResourceExt as _;

use super::{
    cluster::{Cluster, controller, workload},
    placement::Placement,
    report::{Consequences, Kind, Report},
};

const PROXY_LABEL: &str = "kontiki.io/proxy";
/// A daily backup stays recent while the next one is made.
const RECENT: SignedDuration = SignedDuration::from_hours(26);

/// `budget` is that of [`Placement::new`].
pub(super) fn analyse(cluster: &Cluster, chosen: &[String], now: Timestamp, budget: usize) -> Report {
    let is_chosen = |name: &&str| chosen.is_empty() || chosen.iter().any(|it| it == name);
    let names =
        cluster.nodes.keys().map(String::as_str).chain(cluster.masters.iter().map(|it| machine_of(cluster, it)));
    let mut placement = Placement::new(cluster, budget);
    let mut machines: BTreeMap<&str, Consequences> =
        names.filter(is_chosen).map(|name| (name, Consequences::new())).collect();
    for (name, consequences) in &mut machines {
        for (kind, message) in quorum(cluster, name).into_iter().chain(placement.without(name)) {
            consequences.entry(kind).or_default().insert(message);
        }
    }
    for (kind, found) in [(Kind::Data, data(cluster, now)), (Kind::Replicas, replicas(cluster))] {
        for (node, message) in found {
            if let Some(consequences) = machines.get_mut(node) {
                consequences.entry(kind).or_default().insert(message);
            }
        }
    }
    Report::new(machines)
}

/// The name of the node with the master's address, or else its own.
fn machine_of<'a>(cluster: &'a Cluster, master: &'a MemberReport) -> &'a str {
    let node = cluster.nodes.iter().find(|(_, node)| {
        let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        addresses.any(|it| it.address == master.address)
    });
    node.map_or(&master.name, |(name, _)| name)
}

fn quorum(cluster: &Cluster, machine: &str) -> Option<(Kind, String)> {
    if cluster.masters.is_empty() {
        return Some((Kind::Unchecked, "the quorum is not checked, since the masters did not report it".to_owned()));
    }
    let voters = || cluster.masters.iter().filter(|master| master.voter);
    let up = || voters().filter(|master| matches!(master.role, Role::Leader | Role::Follower));
    let (all, left) = (voters().count(), up().filter(|master| machine_of(cluster, master) != machine).count());
    let message = format!("{left} of {all} voting masters would be left: the API stops, and no pod is replaced");
    (left < up().count() && left <= all / 2).then_some((Kind::Quorum, message))
}

/// The claims whose data is on one node and in no recent backup.
fn data(cluster: &Cluster, now: Timestamp) -> Vec<(&str, String)> {
    let found = cluster.volumes.iter().filter_map(|(claim, volume)| {
        let node = volume.nodes.first().filter(|_| volume.nodes.len() == 1)?;
        Some((node.as_str(), format!("claim {claim} {}", missing_backup(&volume.object, now)?)))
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

/// The workloads that have all their ready pods on one node.
fn replicas(cluster: &Cluster) -> Vec<(&str, String)> {
    let (mut found, mut places) = (Vec::new(), BTreeMap::<String, Vec<&str>>::new());
    for (node, pods) in &cluster.pods {
        for pod in pods.iter().filter(|pod| is_ready(pod)) {
            match (controller(pod), workload(pod)) {
                (None, _) => {
                    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
                    found.push((node.as_str(), format!("Pod {namespace}/{name} has no controller to replace it")));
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
    found.extend(places.iter().filter_map(|(workload, nodes)| match nodes[..] {
        [node] => Some((node, format!("{workload} has its only ready replica here"))),
        // The nodes are sorted.
        [node, .., last] if node == last => {
            Some((node, format!("{workload} has all {} ready replicas here", nodes.len())))
        }
        _ => None,
    }));
    found
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
