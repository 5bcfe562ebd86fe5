//! Applies the objects in `<dir>/manifests`, keeps them applied, and deletes those that it created and no master lists any more.
//!
//! Every master applies its own directory. [`claims`] is how they agree; see docs/decisions/0093 and 0164.

mod applier;
mod claims;
mod pruner;
mod requests;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Result;
use apiserver::{ApiServer, MASTERS, UserInfo};
use client::{
    EventRecorder,
    event_recorder::{Event, Severity},
    manifests::{Directory, Problem, SCAN_INTERVAL, Warnings},
};
use k8s_openapi::api::core::v1::ObjectReference;
use store::Store;
use tokio_util::sync::CancellationToken;

use crate::{components, join::JoinService};
use apimachinery::back_off::BackOff;
use applier::Applier;

/// In a master's directory.
pub const MANIFESTS_DIR: &str = "manifests";
const USER: &str = "system:kontiki:manifests";
/// The pause between two rounds, which starts again after a change.
const RESYNC: BackOff = BackOff { first: SCAN_INTERVAL, most: Duration::from_secs(15) };
/// An object is deleted only after it has been missing for this long.
const GRACE: Duration = Duration::from_secs(10);
/// A CRD takes a moment to be served, and other masters to see a shared file. No Event is about that.
const WARNING_DELAY: Duration = Duration::from_secs(2);

/// One master's manifests.
pub(crate) struct Manifests {
    root: PathBuf,
    name: String,
    store: Store,
    api: ApiServer,
    master_key: [u8; 32],
}

impl Manifests {
    /// For the master with this directory and name.
    pub(crate) fn new(dir: &Path, name: &str, service: &JoinService) -> Self {
        let (store, api) = (service.store.clone(), service.api.clone());
        Self { root: dir.join(MANIFESTS_DIR), name: name.to_owned(), store, api, master_key: service.master_key }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) -> Result<()> {
        // It may exist, or be a link to a directory that does not exist yet.
        std::fs::create_dir(&self.root).ok();
        stop.run_until_cancelled(self.wait_and_keep()).await;
        Ok(())
    }

    async fn wait_and_keep(&self) {
        let (mut directory, id) = (Directory::new(self.root.clone(), true), self.store.status().member_id);
        let has_claims = || self.store.view().get(claims::row(id).as_bytes()).is_some();
        while directory.files().is_empty() && !has_claims() {
            store::polls::wait(SCAN_INTERVAL).await;
            directory.refresh().await;
        }
        let client = components::in_process_as(&self.api, UserInfo::new(USER, [MASTERS]), requests::MANAGER, None);
        let (recorder, writer) = EventRecorder::new(requests::MANAGER, &self.name);
        let applier = Applier::new(id, self.root.clone(), self.store.clone(), client.clone(), &self.master_key, GRACE);
        let keep = Box::pin(self.keep(directory, applier, recorder));
        tokio::join!(keep, Box::pin(writer.run(client, CancellationToken::new())));
    }

    async fn keep(&self, mut directory: Directory, mut applier: Applier, recorder: EventRecorder) {
        let mut warnings = Warnings::new(self.root.clone(), WARNING_DELAY);
        let (mut due, mut pause) = (Instant::now(), SCAN_INTERVAL);
        loop {
            if directory.refresh().await {
                (due, pause) = (Instant::now(), SCAN_INTERVAL);
            }
            if Instant::now() >= due && self.api.is_ready() {
                let members = self.store.members().into_iter().map(|member| (member.id, member.name)).collect();
                let mut report = applier::Report::default();
                if let Err(error) = applier.round(&directory, &members, &mut report).await {
                    report.problems.push(Problem::new("", None, format!("{error:#}")));
                    pause = SCAN_INTERVAL;
                }
                for (file, reason, message) in report.news {
                    let message = format!("{}: {message}", self.root.join(&file).display());
                    tracing::info!(reason, "{message}");
                    recorder.record(self.event(file, Severity::Normal, reason, message));
                }
                for (file, message) in warnings.due(&report.problems) {
                    recorder.record(self.event(file, Severity::Warning, "ManifestFailed", message));
                }
                due = Instant::now() + pause;
                pause = RESYNC.next(pause);
            }
            store::polls::wait(SCAN_INTERVAL).await;
        }
    }

    /// In `kube-system`, since a refusal may quote a value. With the file as the UID, each file has its own rate limit.
    fn event(&self, file: String, severity: Severity, reason: &str, message: String) -> Event {
        let about = ObjectReference {
            kind: Some("Manifests".to_owned()),
            namespace: Some("kube-system".to_owned()),
            name: Some(self.name.clone()),
            uid: Some(file),
            ..ObjectReference::default()
        };
        Event { about, severity, reason: reason.to_owned(), message }
    }
}

#[cfg(test)]
mod tests;
