//! The attached volumes that only fenced pods use. The attach controller gives those to another node when the fence has run out.
//!
//! A volume is declared only while its [`guard`](super::guard) runs, and the guard ends only after the declaration is withdrawn.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use node_agent_runtime::runtime::Deadline;
use tokio::sync::watch;

use super::VolumeManager;
use super::guard::Guards;
use crate::volumes::{AtPath as _, VolumeError, blocking};

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl VolumeManager {
    /// Whether all pods that have the volume or wait for it are fenced; `None` if there is none, or one is not known yet.
    fn are_users_fenced(&self, staging: &str) -> Option<bool> {
        let mut users = self.operations.users(staging);
        let pods = self.pods.borrow();
        let waiting =
            pods.iter().filter(|(_, pod)| pod.jobs.values().any(|job| job.staging.as_deref() == Some(staging)));
        users.extend(waiting.map(|(uid, _)| uid.clone()));
        let known = Vec::from_iter(users.iter().map(|uid| pods.get(uid)?.is_fenced));
        if known.contains(&Some(false)) {
            return Some(false);
        }
        (!known.is_empty() && !known.contains(&None)).then_some(true)
    }

    /// The value of the Node's annotation.
    pub(super) fn fenced_volumes(&self) -> String {
        let guarded = self.guarded.borrow().clone();
        let records = self.operations.subscribe().borrow().clone();
        let (mut fenced, mut others) = (BTreeSet::new(), BTreeSet::new());
        for (staging, record) in &records {
            let is_fenced = guarded.contains(staging) && self.are_users_fenced(staging) != Some(false);
            let side = if is_fenced { &mut fenced } else { &mut others };
            side.extend(record.attachment.as_deref());
        }
        Vec::from_iter(fenced.difference(&others).copied()).join("\n")
    }

    /// Never returns.
    pub(super) async fn keep_guarding(self: Arc<Self>, mut deadlines: watch::Receiver<Deadline>) {
        let (mut pods, mut records) = (self.pods.subscribe(), self.operations.subscribe());
        let guards = Guards::new(&self.config.run_dir);
        loop {
            let deadline = *deadlines.borrow_and_update();
            if let Err(error) = self.guard_all(&guards, deadline).await {
                tracing::warn!(%error, "cannot guard the volumes of fenced pods, so they stay with this node if it is lost");
                self.guarded.send_if_modified(|guarded| !std::mem::take(guarded).is_empty());
            }
            tokio::select! {
                Ok(()) = deadlines.changed() => {}
                _ = pods.changed() => {}
                _ = records.changed() => {}
            }
        }
    }

    async fn guard_all(self: &Arc<Self>, guards: &Guards, deadline: Deadline) -> Result<(), VolumeError> {
        let records = self.operations.subscribe().borrow().clone();
        let attached = records.values().filter(|record| record.attachment.is_some());
        let wishes: BTreeMap<String, Option<bool>> = attached
            .map(|record| {
                let wish = self.are_users_fenced(&record.staging).filter(|is_fenced| record.is_staged || !is_fenced);
                (record.staging.clone(), wish)
            })
            .collect_map();
        if wishes.values().all(|wish| *wish != Some(true)) && guards.are_none() {
            self.guarded.send_if_modified(|guarded| !std::mem::take(guarded).is_empty());
            return Ok(());
        }
        let (manager, own, all) = (self.clone(), guards.clone(), wishes.clone());
        let guarded = blocking(move || {
            own.arm_all(&all, deadline, |staging| manager.operations.cutoff(staging)).at_path(own.dir())
        });
        let guarded = guarded.await?;
        self.guarded.send_if_modified(|before| std::mem::replace(before, guarded.clone()) != guarded);
        for (staging, _) in wishes.iter().filter(|(staging, wish)| **wish == Some(false) && guarded.contains(*staging))
        {
            if tokio::time::timeout(REPORT_TIMEOUT, self.report()).await.is_ok_and(|reported| reported.is_ok()) {
                guards.disarm(staging).at_path(guards.dir())?;
            }
        }
        Ok(())
    }
}
