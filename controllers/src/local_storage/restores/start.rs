//! What is checked before a claim is replaced or moved, so that a restore which cannot succeed stops no pod.

use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::{self, View as _};
use kontiki_api::build;
use kontiki_api::local_storage::{DRIVER, POOL};
use kontiki_api::volume_restore::{RestoredClaim, RestoredVolume, Step, VolumeRestore};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::super::volumes::{has_lost, is_provisioned};
use super::nodes::{Needs, is_ready};
use super::{Restore, Turn};
use crate::framework::caches::decode;
use crate::framework::caches::local_volumes::node_of;
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, VOLUME_RESTORES};
use crate::shared::storage_objects::{attribute, bytes, capacity, claim_of, handle, is_deleting, requested};
use crate::shared::storage_tasks::report_of;

impl Restore<'_> {
    pub(super) fn start(&mut self) -> Result<Turn, String> {
        let described = self.spec.claims.iter().enumerate().map(|(index, claim)| self.describe(index, claim));
        let (records, volumes): (Vec<_>, Vec<_>) = described.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
        if let Some(rival) = self.rival(&records) {
            let name = rival.name_any();
            let is_ending = matches!(rival.step(), Some(Step::Exchanging | Step::Undoing));
            return match is_ending || rival.metadata.deletion_timestamp.is_some() {
                true => Ok(Turn::Busy(format!("waiting for the VolumeRestore {name} to end"))),
                false => {
                    Err(format!("the VolumeRestore {name} is at work on the same claim: wait for it, or delete it"))
                }
            };
        }
        self.status.volumes = records;
        let first = self.first_step(&volumes);
        if first.is_err() {
            // There is nothing to undo.
            self.status.volumes.clear();
        }
        first.map(Turn::Next)
    }

    fn describe(&self, index: usize, asked: &RestoredClaim) -> Result<(RestoredVolume, Value), String> {
        let name = format!("{}/{}", self.spec.namespace, asked.name);
        let claim = self.claim(&asked.name).filter(|claim| !is_deleting(claim));
        let claim = claim.ok_or_else(|| format!("there is no claim {name}: see `kontiki volume list`"))?;
        if view::metadata(&claim).owner_references().iter().any(|owner| owner.kind() == "Pod") {
            return Err(format!("{name} would be deleted with its pod: restore its backup into a new claim instead"));
        }
        let bound = Claim::of(&claim).spec().volume_name();
        let uid = view::metadata(&claim).uid();
        let volume = self.volume(bound).filter(|volume| PersistentVolume::of(volume).spec().claim_ref().uid() == uid);
        let volume = volume.ok_or_else(|| format!("the claim {name} has no volume yet: see `kontiki why pvc`"))?;
        let node = self.caches.named(&PERSISTENT_VOLUMES, bound).and_then(|entry| node_of(&entry));
        let former_node = node
            .filter(|_| is_provisioned(&volume))
            .ok_or_else(|| format!("the claim {name} has no volume of {DRIVER}: use its storage's own tools"))?;
        let is_own = self.spec.source_namespace.as_ref().is_none_or(|source| *source == self.spec.namespace);
        let wanted = bytes(&json!(asked.size)).max(if self.is_move() { 0 } else { requested(&claim) });
        let record = build!(RestoredVolume {
            claim: asked.name.clone(),
            name: bound.to_owned(),
            other: format!("restore-{}-{index}", self.uid),
            capacity: capacity(&volume).max(wanted),
            backup: asked.backup.as_deref().unwrap_or(if is_own { uid } else { "" }).to_owned(),
            former_node,
            former_handle: handle(&volume).to_owned(),
            former_pool: attribute(&volume, POOL).unwrap_or_default().to_owned(),
            former_capacity: capacity(&volume),
        });
        Ok((record, volume))
    }

    fn first_step(&mut self, volumes: &[Value]) -> Result<Step, String> {
        let (needs, records) = (self.needs(volumes), &self.status.volumes);
        let is_well = |(record, volume): (&RestoredVolume, &Value)| {
            let (node, report) = (&record.former_node, report_of(self.caches, &record.former_node));
            is_ready(self.caches, node) && report.is_some_and(|report| !has_lost(&report, volume))
        };
        let are_well = records.iter().zip(volumes).all(is_well);
        if self.is_move() {
            if !are_well {
                return Err("the volume's node is not ready, or has lost its disk: restore a backup instead".to_owned());
            }
            return self.check_move(&needs).map(|()| Step::BackingUp);
        }
        let own = records.first().map_or_default(|record| record.former_node.clone());
        let stays = are_well && records.iter().all(|it| it.former_node == own) && needs.mismatch(&own).is_none();
        if let Some(node) = self.spec.node.clone().or_else(|| stays.then_some(own)) {
            needs.best(std::slice::from_ref(&node))?;
            self.status.node = Some(node);
            return Ok(Step::Restoring);
        }
        match (are_well, needs.stranded_claim()) {
            (true, _) => needs.best(&self.nodes_in_question()).map(|_| Step::Stopping),
            (false, Some(why)) => Err(why),
            // Its pods cannot run anyway, and machines may yet be added.
            (false, None) => Ok(Step::Stopping),
        }
    }

    /// Another restore that works on one of these volumes.
    fn rival(&self, records: &[RestoredVolume]) -> Option<VolumeRestore> {
        let all = self.caches.of(&VOLUME_RESTORES).list();
        let mut others = all.iter().filter_map(|entry| decode::<VolumeRestore>(entry));
        let is_ours = |theirs: &RestoredVolume| records.iter().any(|own| own.name == theirs.name);
        others.find(|it| !it.has_ended() && it.status.iter().flat_map(|it| &it.volumes).any(is_ours))
    }

    pub(super) fn check_move(&self, needs: &Needs<'_>) -> Result<(), String> {
        if let Some(pod) = self.pods().iter().find(|pod| !pod.node.is_empty() && !pod.has_controller) {
            return Err(format!("no controller would create the pod {} again: delete it first", pod.name));
        }
        needs.best(&self.nodes_in_question()).map(drop)
    }

    /// The claims' volumes, which must still have their former data.
    pub(super) fn volumes(&self) -> Result<Vec<Value>, String> {
        let unchanged = |record: &RestoredVolume| {
            let has_claim = |volume: &Value| claim_of(self.caches, volume).is_some_and(|claim| !is_deleting(&claim));
            let volume = self.volume(&record.name).filter(|it| has_claim(it) && handle(it) == record.former_handle);
            volume.ok_or_else(|| format!("the claim {} was deleted or changed meanwhile", record.claim))
        };
        self.status.volumes.iter().map(unchanged).collect()
    }
}
