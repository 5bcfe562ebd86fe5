//! Holds the volumes, stops their pods, and lets the scheduler place the pods that replace them.
//!
//! No pod mounts a volume that is held. The scheduler takes its [`CANDIDATE_NODES`] in place of its node affinity, which goes on
//! saying where the data is. A pod that has been placed keeps its room on the node while it waits for the data.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::view::core::v1 as core;
use apimachinery::view::{self, View as _};
use client::Key;
use client::storage::CANDIDATE_NODES;
use kontiki_api::local_storage::HOLD;
use kontiki_api::volume_restore::Step;
use serde_json::{Value, json};

use super::nodes::is_ready;
use super::{Restore, Turn};
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, PODS};
use crate::framework::plan::Deletion;
use crate::meta::controller_uid;
use crate::shared::storage_objects::{annotate, annotation, is_deleting, json_of};

/// Added to the pods' own grace periods.
const STOP_MARGIN: Duration = Duration::from_secs(120);
/// A controller replaces its pod within this time, if it ever does.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(30);
/// A move is undone when the scheduler has found no node for a pod in this time.
const UNSCHEDULABLE_PATIENCE: Duration = Duration::from_secs(15);
/// The same for any other reason why its pods are not placed.
const PLACING_PATIENCE: Duration = Duration::from_secs(120);
/// The scheduler has seen a change of a volume after this time. A pod on a wrong node lives as long, so that a template with a
/// `nodeName` causes no flood of pods.
const SETTLE: Duration = Duration::from_secs(3);

/// An unfinished pod that uses one of the claims.
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    /// Empty until it is placed.
    pub(super) node: String,
    pub(super) has_controller: bool,
    json: Value,
}

impl Pod {
    fn view(&self) -> core::Pod<'_> {
        core::Pod::of(&self.json)
    }

    fn has_started(&self) -> bool {
        let status = self.view().status();
        let mut containers = status.init_container_statuses().iter().chain(status.container_statuses());
        containers.any(|it| it.state().running().is_set() || !it.container_id().is_empty())
    }

    fn grace(&self) -> Duration {
        let seconds = self.view().spec().termination_grace_period_seconds().unwrap_or(0);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    }

    /// What the scheduler says, unless it is making room by preemption.
    fn refusal(&self) -> Option<&str> {
        let status = self.view().status();
        let condition = status.conditions().iter().find(|it| it.type_() == "PodScheduled" && it.status() == "False")?;
        status.nominated_node_name().is_empty().then(|| condition.message())
    }

    pub(super) fn may_still_run(&self) -> String {
        let Self { name, node, .. } = self;
        format!("pod {name} may still run on node {node}. If that is off for good, run: kubectl delete node {node}")
    }
}

impl Restore<'_> {
    pub(super) fn pods(&self) -> Vec<Pod> {
        let keys = self.status.volumes.iter().map(|record| Key::new(&*self.spec.namespace, &*record.claim));
        let entries = keys.flat_map(|claim| self.caches.pods_using_claim(&claim));
        let pods =
            BTreeMap::from_iter(entries.map(|entry| (Key::of(&entry.object), entry))).into_values().map(|entry| {
                let (json, header) = (json_of(&entry), entry.object.header());
                let name = header.name.to_string();
                let uid = header.uid.to_string();
                let node = core::Pod::of(&json).spec().node_name().to_owned();
                Pod { name, uid, node, has_controller: controller_uid(&entry.object).is_some(), json }
            });
        pods.filter(|pod| !matches!(pod.view().status().phase(), "Succeeded" | "Failed")).collect()
    }

    fn is_stopped(&self, pod: &Pod) -> bool {
        self.status.stopped_pods.iter().flatten().any(|uid| *uid == pod.uid)
    }

    /// Deletes a pod if something will create it again.
    fn restart(&mut self, pod: &Pod) {
        if pod.has_controller && !is_deleting(&pod.json) {
            // Without a grace period, a pod would go before its containers have ended.
            let grace_seconds = pod.grace().is_zero().then_some(1);
            let deletion = Deletion::new(PODS, &pod.json, format!("VolumeRestore {} restarts it", self.name));
            self.requests.push(deletion.while_owned_as_observed().with_grace_seconds(grace_seconds).into());
        }
    }

    /// Restarts the pods that are on none of these nodes, and returns whether any is left.
    fn restart_misplaced(&mut self, nodes: &[String]) -> bool {
        let mut pods = self.pods();
        pods.retain(|it| {
            it.has_controller && !is_deleting(&it.json) && !it.node.is_empty() && !nodes.contains(&it.node)
        });
        for pod in &pods {
            if self.age_of(&pod.json) >= SETTLE {
                self.restart(pod);
            }
        }
        !pods.is_empty()
    }

    /// Deletes by force the pods that wait on a dead node, which is none of these. They have never had the data, so they do not run.
    fn remove_stranded(&mut self, nodes: &[String]) {
        for pod in self.pods().iter().filter(|it| it.has_controller && is_deleting(&it.json) && !it.has_started()) {
            if !pod.node.is_empty() && !nodes.contains(&pod.node) && !is_ready(self.caches, &pod.node) {
                let reason = format!("it never started on its dead node, and holds up VolumeRestore {}", self.name);
                self.requests.push(Deletion::new(PODS, &pod.json, reason).with_grace_seconds(Some(0)).into());
            }
        }
    }

    /// Holds the volumes and offers these nodes to the scheduler. It returns whether that is done.
    fn hold(&mut self, volumes: &[Value], nodes: &[String]) -> bool {
        let nodes = nodes.join(",");
        let is_set = |it: &Value| {
            annotation(it, HOLD) == self.name && view::metadata(it).annotations().get(CANDIDATE_NODES) == Some(&nodes)
        };
        let change = json!({HOLD: self.name, CANDIDATE_NODES: nodes});
        let requests =
            Vec::from_iter(volumes.iter().filter(|it| !is_set(it)).map(|it| annotate(PERSISTENT_VOLUMES, it, &change)));
        let is_done = requests.is_empty();
        self.requests.extend(requests);
        is_done
    }

    /// Lets pods mount the volumes again, and returns whether that is done.
    pub(super) fn release(&mut self) -> bool {
        let volumes = self.status.volumes.iter().filter_map(|record| self.volume(&record.name));
        let change = json!({HOLD: null, CANDIDATE_NODES: null});
        let held = volumes.filter(|volume| annotation(volume, HOLD) == self.name);
        let requests = Vec::from_iter(held.map(|volume| annotate(PERSISTENT_VOLUMES, &volume, &change)));
        let is_done = requests.is_empty();
        self.requests.extend(requests);
        is_done
    }

    /// Once the pods have been told to stop, no other may get the former data, nor wait on another node than the chosen one.
    pub(super) fn guard(&mut self, volumes: &[Value]) -> Result<(), String> {
        if let Some(node) = &self.status.node {
            self.check_node(node)?;
        }
        if self.status.stopped_pods.is_none() {
            return Ok(());
        }
        if volumes.iter().any(|volume| annotation(volume, HOLD) != self.name) {
            return Err(format!("somebody has removed the volume's annotation {HOLD}"));
        }
        if let Some(pod) = self.pods().iter().find(|pod| !self.is_stopped(pod) && pod.has_started()) {
            return Err(format!("the pod {} has started just as the volume was held: try again", pod.name));
        }
        if let Some(node) = self.status.node.clone().map(|node| [node]) {
            self.hold(volumes, &node);
            self.restart_misplaced(&node);
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, volumes: &[Value]) -> Result<Turn, String> {
        let (mut pods, busy) = (self.pods(), Turn::Busy("stopping the pods".to_owned()));
        if self.status.stopped_pods.is_none() {
            let needs = self.needs(volumes);
            if self.is_move() {
                self.check_move(&needs)?;
            }
            let nodes =
                self.status.node.clone().map_or_else(|| needs.candidates(&self.nodes_in_question()), |it| vec![it]);
            if self.hold(volumes, &nodes) {
                // After an earlier restore, a pod without a controller may run on any node.
                pods.retain(|pod| pod.has_started() || self.status.volumes.iter().any(|it| it.former_node == pod.node));
                self.status.stopped_pods = Some(pods.into_iter().map(|pod| pod.uid).collect());
            }
            return Ok(busy);
        }
        pods.retain(|pod| self.is_stopped(pod));
        pods.iter().for_each(|pod| self.restart(pod));
        // What a pod writes to the former data matters only to a move.
        let is_awaited = |pod: &&Pod| self.is_move() || (pod.has_controller && is_ready(self.caches, &pod.node));
        match pods.iter().filter(is_awaited).max_by_key(|pod| pod.grace()) {
            Some(pod) if self.step_age() > pod.grace().saturating_add(STOP_MARGIN) => {
                Err(format!("the pod {} does not stop: see `kontiki why`", pod.name))
            }
            None if self.requests.is_empty() => {
                Ok(Turn::Next(if self.status.node.is_some() { Step::Exchanging } else { Step::Placing }))
            }
            _ => Ok(busy),
        }
    }

    pub(super) fn place(&mut self, volumes: &[Value]) -> Result<Turn, String> {
        let (needs, all) = (self.needs(volumes), self.nodes_in_question());
        let (mut nodes, (old, mut pods)): (_, (Vec<_>, Vec<_>)) = (
            needs.candidates(&all),
            self.pods().into_iter().partition(|pod| self.is_stopped(pod) || is_deleting(&pod.json)),
        );
        pods.retain(|pod| pod.has_controller || pod.node.is_empty() || nodes.contains(&pod.node));
        // The first pod that is placed decides for those that share its claims.
        if let Some(first) = pods.iter().find(|pod| nodes.contains(&pod.node)) {
            nodes = vec![first.node.clone()];
        }
        let is_offered = self.hold(volumes, &nodes);
        self.restart_misplaced(&nodes);
        let expected = needs.users.iter().find(|user| user.is_expected).filter(|_| self.spec.node.is_none());
        let has_stopped = self.status.stopped_pods.as_ref().is_some_and(|stopped| stopped.len() > old.len());
        let chosen = match (pods.iter().find(|pod| !nodes.contains(&pod.node)), expected) {
            _ if nodes.is_empty() => Err(needs.best(&all).err().unwrap_or_default()),
            (Some(pod), _) => {
                let why = match pod.refusal() {
                    _ if !pod.node.is_empty() => {
                        format!("the pod {} keeps being placed on node {}", pod.name, pod.node)
                    }
                    None => format!("the pod {} is not scheduled: see `kontiki why`", pod.name),
                    Some(refusal) => {
                        format!("the pod {} fits on no node that has room for its data: {refusal}", pod.name)
                    }
                };
                if self.is_move()
                    && pod.refusal().is_some()
                    && self.age_of(&pod.json).min(self.step_age()) > UNSCHEDULABLE_PATIENCE
                {
                    return Err(why);
                }
                Err(why)
            }
            (None, _) if !pods.is_empty() => Ok(nodes[0].clone()),
            (None, Some(user)) => {
                Err(match old.iter().find(|pod| !pod.node.is_empty() && !is_ready(self.caches, &pod.node)) {
                    Some(pod) => format!("the {}", pod.may_still_run()),
                    None => format!(
                        "{} has not created the claim's pod yet: see `kontiki why`, or name a node with --to",
                        user.name
                    ),
                })
            }
            (None, None) if has_stopped && self.step_age() < REPLACEMENT_WAIT => {
                return Ok(Turn::Busy("waiting for the pods that replace the stopped ones".to_owned()));
            }
            (None, None) => needs.best(&all),
        };
        match chosen {
            Ok(node) if is_offered => {
                self.status.node = Some(node);
                // The room is promised before the next restore looks for some.
                self.create_others(volumes)?;
                Ok(Turn::Next(if self.is_move() { Step::BackingUp } else { Step::Restoring }))
            }
            Err(why) if self.is_move() && self.step_age() > PLACING_PATIENCE => Err(why),
            Err(why) if self.step_age() >= SETTLE => Ok(Turn::Waiting(why)),
            _ => Ok(Turn::Busy("choosing a node".to_owned())),
        }
    }

    pub(super) fn undo(&mut self) -> Turn {
        self.discard();
        if self.release() && self.status.stopped_pods.is_some() {
            let nodes = Vec::from_iter(self.status.volumes.iter().map(|record| record.former_node.clone()));
            let is_left = self.restart_misplaced(&nodes);
            self.remove_stranded(&nodes);
            if self.step_age() < SETTLE || (is_left && self.step_age() < REPLACEMENT_WAIT) {
                return Turn::Busy("letting the pods start where they were".to_owned());
            }
        }
        if self.requests.is_empty() { Turn::Next(Step::Failed) } else { Turn::Busy(String::new()) }
    }
}
