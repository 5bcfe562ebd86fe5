//! The task for one volume of one pod: it mounts the volume, and then measures, expands and republishes it.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Volume};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::operations::Placement;
use super::records::Publication;
use super::retry::Retry;
use super::{Progress, Ready, VolumeManager, source};
use crate::pod::events::PodEvents;
use crate::pod::{namespace, spec_of, uid};
use crate::volumes::usage::Reading;
use crate::volumes::{VolumeError, fs_group, ownership};

const MEASURE_PERIOD: Duration = Duration::from_secs(10);
const CHECK_PERIOD: Duration = Duration::from_secs(3);
const REPUBLISH_PERIOD: Duration = Duration::from_secs(60);

/// See the module's documentation.
pub(super) struct Job {
    pub(super) manager: Arc<VolumeManager>,
    pub(super) pod: Pod,
    pub(super) volume: Volume,
    pub(super) key: String,
    pub(super) events: PodEvents,
    /// A call that has begun runs to its end regardless.
    pub(super) released: CancellationToken,
}

struct Mounted {
    placement: Placement,
    claim: Option<PersistentVolumeClaim>,
}

impl Job {
    pub(super) async fn run(self) {
        let mut retry = Retry::new(|problem| self.warn("FailedMount", "MountVolume.SetUp", problem));
        let mut was_recorded = None;
        let Mounted { placement, claim } = loop {
            let pause = match retry.attempt(self.mount(&mut was_recorded)).await {
                _ if self.released.is_cancelled() => return,
                Ok(mounted) => break mounted,
                Err(error) => retry.failed(&error),
            };
            if !self.pause(pause).await {
                return;
            }
        };
        self.apply_fs_group(&placement, was_recorded == Some(true)).await;
        let volume = placement.published();
        let ready = Ready { path: placement.plugin.path(volume), read_only: volume.read_only };
        self.update(|progress| progress.ready = Some(ready));
        let name = claim.as_ref().and_then(|claim| claim.metadata.name.clone());
        let measuring = self.released.run_until_cancelled(self.keep_measuring(&placement, name));
        let (expanding, republishing) = (self.keep_expanding(&placement, claim), self.keep_republishing(&placement));
        tokio::join!(measuring, expanding, republishing, self.keep_repairing(&placement));
        self.manager.usage.set(uid(&self.pod), &self.volume.name, None);
    }

    /// Returns `false` if the volume is released meanwhile.
    pub(super) async fn pause(&self, time: Duration) -> bool {
        self.released.run_until_cancelled(sleep(time)).await.is_some()
    }

    pub(super) fn warn(&self, reason: &str, operation: &str, problem: String) {
        self.events.warn(reason, format!("{operation} failed for volume {:?} : {problem}", self.volume.name));
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        self.manager.pods.send_if_modified(|pods| {
            pods.get_mut(uid(&self.pod)).and_then(|pod| pod.jobs.get_mut(&self.key)).map(change).is_some()
        });
    }

    /// One attempt. The first that gets far enough notes whether an earlier agent has published the volume for this pod.
    async fn mount(&self, was_recorded: &mut Option<bool>) -> Result<Mounted, VolumeError> {
        let (manager, pod, volume) = (&self.manager, &self.pod, &self.volume);
        fs_group(pod)?;
        let (entry, resolve) = (source::entry(pod, volume), source::resolve(&manager.config.client, pod, volume));
        let remembered =
            manager.checkpoint.remember_if(uid(pod), &entry, resolve, |(spec, _)| source::is_safe_alone(spec));
        let (spec, claim) = remembered.await?;
        source::check_mode(pod, volume, &spec)?;
        let read_only = source::is_read_only(pod, volume, &spec);
        let placement = manager.operations.place(Publication { pod_uid: uid(pod).to_owned(), spec, read_only }).await?;
        let spec = &placement.publication.spec;
        if !*was_recorded.get_or_insert_with(|| manager.operations.is_recorded(&placement)) {
            source::check_not_held(spec)?;
            source::check_affinity(spec, manager.node.borrow().as_ref())?;
            manager.check_no_orphan(&placement.staging, spec)?;
        }
        self.update(|progress| {
            progress.staging = Some(placement.staging.clone());
            progress.attachment = placement.needs.attachment.clone();
        });
        self.mount_if_attached(&placement).await?;
        Ok(Mounted { placement, claim })
    }

    async fn mount_if_attached(&self, placement: &Placement) -> Result<(), VolumeError> {
        if let Some(attachment) = &placement.needs.attachment {
            self.manager.check_attached(attachment, &placement.publication.spec).await?;
        }
        self.manager.operations.mount(placement, &self.pod, &self.released).await
    }

    /// Mounts the volume again when its client has died, or the fence has cut it off.
    async fn keep_repairing(&self, placement: &Placement) {
        let mut retry = Retry::new(|problem| self.warn("FailedMount", "MountVolume.SetUp", problem));
        let mut pause = CHECK_PERIOD;
        while placement.needs.may_break && self.pause(std::mem::replace(&mut pause, CHECK_PERIOD)).await {
            let check = self.released.run_until_cancelled(placement.plugin.is_broken(placement.published()));
            if !matches!(check.await, Some(Ok(true))) {
                continue;
            }
            self.manager.operations.restage(placement);
            match retry.attempt(self.mount_if_attached(placement)).await {
                Ok(()) => {
                    let name = &self.volume.name;
                    let effect = "containers that were running get it when they restart: delete the pod if they do not";
                    self.events.warn("VolumeRemounted", format!("The mount of volume {name:?} had broken; {effect}"));
                }
                Err(error) => pause = retry.failed(&error).max(CHECK_PERIOD),
            }
        }
    }

    /// As in Kubernetes, a failure does not keep the pod from starting. The files of a pod that may be running are left alone.
    async fn apply_fs_group(&self, placement: &Placement, may_be_running: bool) {
        let volume = placement.published();
        let applies = placement.needs.applies_fs_group && !volume.read_only && !volume.spec.is_block();
        let Some(group) = fs_group(&self.pod).ok().flatten().filter(|_| applies) else { return };
        let security = spec_of(&self.pod).security_context.as_ref();
        let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
        let trusts_root = may_be_running || policy == Some("OnRootMismatch");
        let (path, released) = (placement.plugin.path(volume), self.released.clone());
        let work = tokio::task::spawn_blocking(move || ownership::apply(&path, group, trusts_root, &released));
        let name = &self.volume.name;
        let mut slow = Retry::new(|_| {
            let advice = "with many files, set fsGroupChangePolicy: OnRootMismatch";
            self.events
                .warn("VolumePermissionChangeInProgress", format!("Applying fsGroup to volume {name:?}: {advice}"));
        });
        if let Ok(Err(error)) = slow.attempt(work).await
            && !self.released.is_cancelled()
        {
            let message = format!("Some files of volume {name:?} could not be given to fsGroup {group}: {error}");
            self.events.warn("FailedApplyFSGroup", message);
        }
    }

    /// One reading at a time, so a server that hangs holds one thread.
    async fn keep_measuring(&self, placement: &Placement, claim: Option<String>) {
        let claim = claim.map(|name| (namespace(&self.pod).to_owned(), name));
        loop {
            let began = Instant::now();
            let statistics = placement.plugin.statistics(placement.published()).await.unwrap_or_else(|error| {
                tracing::debug!(%error, volume = self.volume.name, "cannot read a volume's usage");
                None
            });
            let time = apimachinery::clock::now();
            let reading = statistics.map(|statistics| Reading { time, claim: claim.clone(), statistics });
            self.manager.usage.set(uid(&self.pod), &self.volume.name, reading);
            sleep(MEASURE_PERIOD + began.elapsed().min(MEASURE_PERIOD * 3) * 10).await;
        }
    }

    async fn keep_republishing(&self, placement: &Placement) {
        let mut retry = Retry::new(|problem| self.warn("FailedMount", "MountVolume.SetUp", problem));
        while placement.needs.republishes && self.pause(REPUBLISH_PERIOD).await {
            let Some(_turn) = self.manager.operations.turn(placement).await else { return };
            if let Err(error) = retry.attempt(placement.plugin.publish(placement.published(), &self.pod)).await {
                retry.failed(&error);
            }
        }
    }
}
