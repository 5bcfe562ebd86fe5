//! The mode Fill. The provisioner does the work, so this only chooses a node for the claims that no pod uses, and reports.

use std::time::Duration;

use apimachinery::view::core::v1::{PersistentVolumeClaim as Claim, Pod};
use apimachinery::view::{self, View as _};
use client::Key;
use client::storage::SELECTED_NODE;
use kontiki_api::GROUP;
use kontiki_api::local_storage::{DIRECTORY, DRIVER, image_size};
use kontiki_api::node_storage::{Outcome, Task};
use kontiki_api::volume_restore::Step;
use serde_json::{Value, json};

use super::super::claims::volume_type;
use super::super::sources::{self, activity};
use super::nodes::Needs;
use super::{Restore, Turn};
use crate::framework::caches::resources::{NAMESPACES, PERSISTENT_VOLUME_CLAIMS};
use crate::shared::storage_objects::{annotate, annotation, class_of_pending, is_block, json_of};
use crate::shared::storage_tasks::{self, LOCAL_OWNER, report_of};

/// How long after a claim its pod or its workload may be created.
const POD_WAIT: Duration = Duration::from_secs(15);
/// A message tells of so many claims.
const REMARKS_MAX: usize = 5;

impl Restore<'_> {
    pub(super) fn fill(&mut self) -> Result<Turn, String> {
        let name = &self.spec.namespace;
        let namespace = self.caches.named(&NAMESPACES, &**name);
        let uid = namespace.filter(|it| !it.object.header().deleting).map(|it| it.object.header().uid.to_string());
        match (&self.status.namespace_uid, uid) {
            (None, None) => return Ok(Turn::Waiting(format!("there is no namespace {name}: create it"))),
            (None, uid) => {
                self.status.namespace_uid = uid;
                return Ok(Turn::Next(Step::Restoring));
            }
            (known, uid) if *known != uid => return Err(format!("the namespace {name} was deleted meanwhile")),
            _ => {}
        }
        let [mut failing, mut waiting, mut busy] = [Vec::new(), Vec::new(), Vec::new()];
        let mut is_damaged = false;

        // Claims get their nodes one at a time. After a failure any may be first, so that one does not hold up the rest.
        let mut claims = Vec::from_iter(&self.spec.claims);
        if self.failure.is_some()
            && let Some(first) = usize::try_from(self.seed).unwrap_or_default().checked_rem(claims.len())
        {
            claims.rotate_left(first);
        }
        for claim in claims {
            let turn = self.fill_claim(&claim.name).unwrap_or_else(Turn::Failing);
            is_damaged |= matches!(turn, Turn::Damaged(_));
            match turn {
                Turn::Failing(why) | Turn::Damaged(why) => failing.push(format!("{}: {why}", claim.name)),
                Turn::Waiting(why) => waiting.push(format!("{}: {why}", claim.name)),
                Turn::Busy(what) => busy.push(format!("{}: {what}", claim.name)),
                Turn::Next(_) => {}
            }
        }
        let (all, left) = (self.spec.claims.len(), failing.len() + waiting.len() + busy.len());
        let remarks = Vec::from_iter(failing.iter().chain(&busy).chain(&waiting).take(REMARKS_MAX).map(String::as_str));
        let message = format!("{} of {all} claims are filled; {}", all - left, remarks.join("; "));
        Ok(match () {
            () if left == 0 => Turn::Next(Step::Succeeded),
            () if is_damaged => Turn::Damaged(message),
            () if !failing.is_empty() => Turn::Failing(message),
            () if busy.is_empty() => Turn::Waiting(message),
            () => Turn::Busy(message),
        })
    }

    fn fill_claim(&mut self, name: &str) -> Result<Turn, String> {
        let Some(claim) = self.claim(name) else { return Ok(Turn::Waiting("the claim does not exist yet".to_owned())) };
        let source = Claim::of(&claim).spec().data_source_ref();
        if source.api_group() != Some(GROUP) || source.kind() != sources::RESTORE_KIND || source.name() != self.name {
            return Err(
                "the claim's dataSourceRef does not name this VolumeRestore; the mode Replace is for a bound claim"
                    .to_owned(),
            );
        }
        let bound = Claim::of(&claim).spec().volume_name();
        if !bound.is_empty() {
            return match Claim::of(&claim).status().phase() == "Bound" {
                _ if bound != format!("pvc-{}", view::metadata(&claim).uid()) => Err(format!(
                    "the claim has been bound to the existing volume {bound} instead, and keeps that one's data"
                )),
                true => Ok(Turn::Next(Step::Succeeded)),
                false => Ok(Turn::Busy("the claim is being bound".to_owned())),
            };
        }
        let class = class_of_pending(self.caches, &claim, DRIVER);
        let class = class.ok_or_else(|| format!("only a claim with a class of {DRIVER} can be filled"))?;
        let kind = volume_type(&claim, &class)?;
        let task = sources::of(self.caches, &claim, kind)?.map(|fill| fill.task);
        let Some(Task::Restore(restore)) = &task else { return Err("the claim has another data source".to_owned()) };
        let needed = if kind == DIRECTORY { 0 } else { image_size(restore.to.capacity, is_block(&claim)) };
        let node = annotation(&claim, SELECTED_NODE);
        if node.is_empty() {
            return Ok(self.choose_for(&claim, needed));
        }
        let report = report_of(self.caches, node)
            .ok_or_else(|| format!("node {node} does not exist, or has no local storage"))?;
        let key = task.map_or_default(|task| storage_tasks::key(LOCAL_OWNER, &task));
        let is_damaged = report.progress.get(&key).is_some_and(|progress| progress.damage.is_some());
        match report.outcomes.get(&key) {
            Some(Outcome { error: Some(error), .. }) if is_damaged => Ok(Turn::Damaged(error.clone())),
            Some(Outcome { error: Some(error), .. }) => Err(error.clone()),
            _ => Ok(Turn::Busy(format!("node {node} is {}", activity(report.progress.get(&key))))),
        }
    }

    /// Leaves a claim to the scheduler if it has a pod or will soon, and else gives it a node.
    fn choose_for(&mut self, claim: &Value, needed: u64) -> Turn {
        let (namespace, name) = (&*self.spec.namespace, view::metadata(claim).name());
        let pods = Vec::from_iter(self.caches.pods_using_claim(&Key::new(namespace, name)).iter().map(json_of));
        let pod = pods.iter().map(Pod::of).find(|pod| !matches!(pod.status().phase(), "Succeeded" | "Failed"));
        let choosing = Turn::Busy("choosing a node".to_owned());
        let node = match pod.map(|pod| (pod, pod.spec().node_name())) {
            _ if self.spec.node.is_some() || !self.requests.is_empty() => return choosing,
            Some((pod, "")) => {
                let mut conditions = pod.status().conditions().iter();
                let refusal = conditions.find(|it| it.type_() == "PodScheduled" && it.status() == "False");
                let name = pod.metadata().name();
                return refusal.map_or(choosing, |it| {
                    Turn::Waiting(format!("the pod {name} is not scheduled: {}", it.message()))
                });
            }
            Some((_, node)) => Ok(node.to_owned()),
            None => {
                let needs = Needs::new(self.caches, namespace, &[name], needed, false);
                match needs.users.iter().find(|user| user.is_expected) {
                    Some(user) => Err(format!("{} has not created the claim's pod yet", user.name)),
                    None if self.age_of(claim) < POD_WAIT => return choosing,
                    None => needs.best(&self.nodes_in_question()),
                }
            }
        };
        node.map_or_else(Turn::Waiting, |node| {
            // One at a time, so that the next sees where the claims of the same workload are.
            self.requests.push(annotate(PERSISTENT_VOLUME_CLAIMS, claim, &json!({SELECTED_NODE: node})));
            choosing
        })
    }
}
