//! Which nodes have room for some claims together, and which of them their pods may run on.
//!
//! This is a first test, and the choice for claims without a pod. The scheduler knows more, and has the last word.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::view::View as _;
use apimachinery::view::core::v1::PersistentVolumeClaim as Claim;
use client::Key;
use client::claim_users::{User, WORKLOADS};
use client::matching::{is_tolerated, selects_node};
use client::storage::{SELECTED_NODE, Volume};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PodSpec, Taint};
use kontiki_api::local_storage::{IMAGES_MAX, image_size, largest_volume};
use kube::ResourceExt as _;
use serde_json::Value;

use super::super::volumes::{is_image, room_after_promises};
use super::Restore;
use crate::framework::caches::Caches;
use crate::framework::caches::local_volumes::{TERM, node_of};
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES};
use crate::node_health::readiness;
use crate::shared::storage_objects::{annotation, get, is_block, json_of, size};
use crate::shared::storage_tasks::{report_of, reporting_nodes};

/// A refusal gives the reasons of so many nodes.
const REASONS_MAX: usize = 4;
/// The annotation that lists the nodes must fit into a volume.
const CANDIDATES_MAX: usize = 900;
/// A restore waits this long for a node that is not ready.
const NODE_PATIENCE: Duration = Duration::from_secs(300);

fn node(caches: &Caches, name: &str) -> Option<Node> {
    caches.typed(&Key::new("", name))
}

pub(super) fn is_ready(caches: &Caches, name: &str) -> bool {
    node(caches, name).is_some_and(|node| readiness(&node) == "True")
}

/// A claim that the pods use besides those which get new data, and that ties them to some nodes.
struct Tie {
    claim: String,
    /// Its node, if it is a local one.
    node: Option<String>,
    volume: Option<Volume>,
}

/// What some claims ask of their common node.
pub(super) struct Needs<'a> {
    caches: &'a Caches,
    /// The bytes of their images.
    bytes: u64,
    /// The handles of their former images, whose room the new ones can take over. The node checks how much of it is unused.
    formers: Vec<String>,
    /// Their pods, or else the workloads that would create some.
    pub(super) users: Vec<User>,
    ties: Vec<Tie>,
    /// Whether an administrator has named the node.
    is_named: bool,
}

impl<'a> Needs<'a> {
    pub(super) fn new(caches: &'a Caches, namespace: &str, claims: &[&str], bytes: u64, is_named: bool) -> Self {
        let mut users = Vec::new();
        for claim in claims {
            let pods = caches.pods_using_claim(&Key::new(namespace, *claim));
            let (known, pods) = (users.len(), pods.iter().filter(|pod| !pod.object.header().deleting));
            users.extend(pods.filter_map(|pod| User::of(&json_of(pod), claim)));
            if users.len() == known {
                let workloads = WORKLOADS.into_iter().flat_map(|resource| caches.of(&resource).in_namespace(namespace));
                users.extend(workloads.filter_map(|workload| User::of(&json_of(&workload), claim)));
            }
        }
        let tie = |name: &String| {
            let claim = get(caches, &PERSISTENT_VOLUME_CLAIMS, namespace, name)?;
            let entry = caches.named(&PERSISTENT_VOLUMES, Claim::of(&claim).spec().volume_name());
            let selected = Some(annotation(&claim, SELECTED_NODE).to_owned()).filter(|node| !node.is_empty());
            let volume = entry.as_ref().and_then(|it| it.decode::<PersistentVolume>().ok()).map(|it| Volume::new(&it));
            Some(Tie { claim: name.clone(), node: entry.map_or(selected, |entry| node_of(&entry)), volume })
        };
        let others = users.iter().flat_map(|user| &user.claims).filter(|name| !claims.contains(&name.as_str()));
        Self { caches, bytes, formers: Vec::new(), ties: others.filter_map(tie).collect(), users, is_named }
    }

    /// The room of a node that can have the data, or else why it cannot.
    fn room(&self, name: &str) -> Result<u64, String> {
        let report = report_of(self.caches, name).filter(|report| report.takes_tasks && is_ready(self.caches, name));
        let report = report.ok_or("does not exist, is not ready, or has not reported its storage")?;
        let volumes = self.caches.of(&PERSISTENT_VOLUMES).by_term(&[TERM, name].concat());
        let (room, images) = room_after_promises(&report, &Vec::from_iter(volumes.iter().map(json_of)));
        let room = self.formers.iter().filter_map(|it| report.images.get(it).copied()).fold(room, u64::saturating_add);
        match report.unavailable {
            _ if self.bytes == 0 => Ok(room),
            Some(why) => Err(format!("cannot have the volume, as {why}")),
            None if images >= IMAGES_MAX => Err(format!("has {IMAGES_MAX} volumes, the most it may")),
            None if room < self.bytes => {
                let [room, needed] = [room, self.bytes].map(|bytes| size(largest_volume(bytes)));
                Err(format!("has room for {room} of {needed}, so free some disk space there"))
            }
            None => Ok(room),
        }
    }

    /// Why the pods cannot run on a node.
    pub(super) fn mismatch(&self, name: &str) -> Option<String> {
        let node = node(self.caches, name)?;
        let spec = node.spec.clone().unwrap_or_default();
        let cordon = (spec.unschedulable == Some(true)).then(|| Taint {
            key: "node.kubernetes.io/unschedulable".to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        });
        let taints = Vec::from_iter(spec.taints.into_iter().flatten().chain(cordon));
        let (plain, users) = (PodSpec::default(), self.users.iter().map(|user| (user.name.as_str(), &user.spec)));
        let nobody = (self.users.is_empty() && !self.is_named).then_some(("a pod without tolerations", &plain));
        for (user, pod) in users.chain(nobody) {
            if !selects_node(pod, name, node.labels()) || pod.node_name.as_ref().is_some_and(|own| own != name) {
                return Some(format!("is not selected by {user}"));
            }
            if let Some(taint) = taints.iter().find(|it| it.effect != "PreferNoSchedule" && !is_tolerated(pod, it)) {
                return Some(format!("has the taint {}, which keeps {user} away", taint.key));
            }
        }
        self.ties
            .iter()
            .find(|tie| self.excludes(tie, name, node.labels()))
            .map(|tie| format!("cannot reach the claim {}, which the same pod uses, so name that claim too", tie.claim))
    }

    fn excludes(&self, tie: &Tie, name: &str, labels: &BTreeMap<String, String>) -> bool {
        match &tie.node {
            // An administrator may restore the claims of a lost node one by one.
            Some(node) => node != name && (!self.is_named || is_ready(self.caches, node)),
            None => tie.volume.as_ref().is_some_and(|volume| !volume.is_reachable_from(name, labels)),
        }
    }

    /// Says which other claim would keep the pods from running anywhere.
    pub(super) fn stranded_claim(&self) -> Option<String> {
        self.ties.iter().find_map(|Tie { claim, node, volume }| {
            let node = node.as_ref().filter(|node| volume.is_some() && !is_ready(self.caches, node))?;
            Some(format!(
                "the same pod uses the claim {claim}, whose data is on node {node}: restore both together, or name a node with --to"
            ))
        })
    }

    /// Those of the nodes that can have the data, by name.
    pub(super) fn candidates(&self, nodes: &[String]) -> Vec<String> {
        let mut able = Vec::from_iter(nodes.iter().filter(|name| self.room(name).is_ok()).cloned());
        if able.len() > CANDIDATES_MAX {
            able.retain(|name| self.mismatch(name).is_none());
            able.truncate(CANDIDATES_MAX);
        }
        able
    }

    /// The one with most room of those that suit the data and its pods.
    pub(super) fn best(&self, nodes: &[String]) -> Result<String, String> {
        let verdicts =
            nodes.iter().map(|name| (name, self.room(name).and_then(|room| self.mismatch(name).map_or(Ok(room), Err))));
        let (mut best, mut reasons) = (None, Vec::new());
        for (name, verdict) in verdicts {
            match verdict {
                Ok(room) => best = best.max(Some((room, name))),
                Err(why) => reasons.push(format!("node {name} {why}")),
            }
        }
        reasons.truncate(REASONS_MAX);
        best.map(|(_, name)| name.clone()).ok_or_else(|| match nodes.len() {
            0 => "no other node has local storage: add a machine".to_owned(),
            1 => reasons.join(""),
            count => format!("none of {count} nodes can take the data: {}", reasons.join("; ")),
        })
    }
}

impl<'a> Restore<'a> {
    pub(super) fn needs(&self, volumes: &[Value]) -> Needs<'a> {
        let claims = Vec::from_iter(self.status.volumes.iter().map(|record| record.claim.as_str()));
        let images = self.status.volumes.iter().zip(volumes).filter(|(_, volume)| is_image(volume));
        let bytes =
            images.map(|(record, volume)| image_size(record.capacity, is_block(volume))).fold(0, u64::saturating_add);
        let formers = self.status.volumes.iter().map(|record| record.former_handle.clone()).collect();
        Needs { formers, ..Needs::new(self.caches, &self.spec.namespace, &claims, bytes, self.spec.node.is_some()) }
    }

    /// A move leaves its node, unless it names that.
    pub(super) fn nodes_in_question(&self) -> Vec<String> {
        let is_left = |name: &String| self.is_move() && self.status.volumes.iter().any(|it| it.former_node == *name);
        match &self.spec.node {
            Some(node) => vec![node.clone()],
            None => reporting_nodes(self.caches).into_iter().filter(|name| !is_left(name)).collect(),
        }
    }

    /// Fails once the chosen node has been deleted, or away for long.
    pub(super) fn check_node(&self, name: &str) -> Result<(), String> {
        let node = node(self.caches, name).ok_or_else(|| format!("node {name} was deleted meanwhile"))?;
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let since = conditions
            .find(|it| it.type_ == "Ready" && it.status != "True")
            .and_then(|it| it.last_transition_time.as_ref());
        match since.is_some_and(|since| self.age(since.0) > NODE_PATIENCE) {
            true => Err(format!("node {name} is not ready: bring it back, or choose another")),
            false => Ok(()),
        }
    }
}
