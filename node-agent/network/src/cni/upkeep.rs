//! What the plugins are asked besides a pod's start and end: STATUS, CHECK, GC, and DEL of what is left over.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::EventRecorder;
use client::event_recorder::{Event, node_reference};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::attachment::{Attachment, INTERFACE};
use super::invoke::Call;
use super::{Cni, SHORT_TIMEOUT, config, names};
use crate::events::about;

/// Between two looks at the configuration and its STATUS, while they are good and while they are not.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
const STATUS_RETRY: Duration = Duration::from_secs(1);
/// Between two attempts at DEL, of which so many run at a time.
const DELETE_RETRY: Duration = Duration::from_secs(30);
const DELETES_MAX: usize = 4;
/// Between two rounds of GC and CHECK.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// How long GC may go on once a pod waits for it.
const GC_GRACE: Duration = Duration::from_secs(1);
/// Between two looks for a configuration that is not used, and between two Events about it, which expire after an hour.
const UNUSED_INTERVAL: Duration = Duration::from_secs(30);
const UNUSED_REMINDER: Duration = Duration::from_secs(1800);

struct Events {
    recorder: EventRecorder,
    node: ObjectReference,
}

impl Events {
    fn warn(&self, about: ObjectReference, reason: &str, message: String) {
        tracing::warn!(name = about.name, "{message}");
        self.recorder.record(Event::warning(about, reason, message));
    }
}

impl Cni {
    /// Runs until it is dropped. `report` is told whether the plugins can add pods, or why not.
    pub fn run(
        self: Arc<Self>,
        node_name: &str,
        recorder: EventRecorder,
        report: Box<dyn Fn(Result<(), String>) + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        let events = Events { recorder, node: node_reference(node_name) };
        Box::pin(async move {
            if self.is_used() {
                tokio::join!(
                    self.follow_status(&*report),
                    self.delete_leftovers(&events),
                    self.check_regularly(&events)
                );
            } else {
                tokio::join!(self.warn_of_unused(&events), self.delete_leftovers(&events));
            }
        })
    }

    async fn follow_status(&self, report: &(dyn Fn(Result<(), String>) + Send + Sync)) {
        while let Err(error) = names::share() {
            let status = Err(format!("cannot make /var/run/netns a shared mount: {error}"));
            self.status.send_replace(Some(status.clone()));
            report(status);
            sleep(STATUS_INTERVAL).await;
        }
        let mut was_good = false;
        loop {
            let status = self.ask_status().await;
            // One slow response, or a file that is being rewritten, does not make the node NotReady.
            if !std::mem::replace(&mut was_good, status.is_ok()) || status.is_ok() {
                self.status.send_replace(Some(status.clone()));
                report(status);
            }
            sleep(if was_good { STATUS_INTERVAL } else { STATUS_RETRY }).await;
        }
    }

    fn short_call(&self, command: &'static str) -> Call<'_> {
        let timeout = SHORT_TIMEOUT.min(self.options.cni_timeout);
        Call { command, bin_dirs: &self.options.cni_bin_dir, variables: Vec::new(), timeout }
    }

    pub(super) async fn ask_status(&self) -> Result<(), String> {
        let (network, call) = (self.load()?, self.short_call("STATUS"));
        if network.has("1.1.0") {
            for plugin in network.programs() {
                call.run(network.request(plugin)).await?;
            }
        }
        Ok(())
    }

    fn all(&self, are_in_use: bool) -> Vec<Arc<Attachment>> {
        self.attachments.lock().values().filter(|it| it.1 == are_in_use).map(|it| it.0.clone()).collect()
    }

    async fn delete_leftovers(&self, events: &Events) {
        let mut reported = BTreeSet::new();
        loop {
            let deletes: Vec<_> = self.all(false).into_iter().map(|it| self.delete_leftover(it)).collect();
            let results: Vec<_> = stream::iter(deletes).buffer_unordered(DELETES_MAX).collect().await;
            let before = std::mem::take(&mut reported);
            for (id, message) in results.into_iter().flatten() {
                if !before.contains(&id) {
                    events.warn(events.node.clone(), "CNICleanupFailed", message);
                }
                reported.insert(id);
            }
            timeout(DELETE_RETRY, self.has_leftovers.notified()).await.ok();
        }
    }

    /// Returns its ID and a message if DEL fails.
    async fn delete_leftover(&self, attachment: Arc<Attachment>) -> Option<(String, String)> {
        let Attachment { id, namespace, name, .. } = &*attachment;
        // Whoever has the lock is adding or deleting it.
        drop(self.locks.try_lock(id)?);
        // Meanwhile it may have been added, or its record may have its result.
        let attachment = self.attachments.lock().get(id).filter(|it| !it.1)?.0.clone();
        let file = self.records.pending(id);
        let why = self.release(&attachment, self.options.cni_timeout).await.err()?;
        if !file.exists() {
            self.attachments.lock().remove(id);
            return None;
        }
        let fix = format!("It is tried again until it works, or until you remove {}", file.display());
        Some((id.clone(), format!("The former network of pod {namespace}/{name} cannot be removed: {why}. {fix}")))
    }

    async fn check_regularly(&self, events: &Events) {
        loop {
            self.status.subscribe().wait_for(|status| *status == Some(Ok(()))).await.ok();
            if let Err(why) = self.collect_garbage().await {
                events.warn(events.node.clone(), "CNICleanupFailed", why);
            }
            for attachment in self.all(true) {
                if let Err(why) = self.check(&attachment).await {
                    let pod = about::<Pod>(&attachment.namespace, &attachment.name, Some(attachment.uid.clone()));
                    events.warn(
                        pod,
                        "CNICheckFailed",
                        format!("{why}. If the pod's network is broken, recreate the pod"),
                    );
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    pub(super) async fn check(&self, attachment: &Attachment) -> Result<(), String> {
        let _lock = self.locks.lock(&attachment.id).await;
        if self.in_use_by(&attachment.uid).is_none_or(|now| now.id != attachment.id) {
            return Ok(());
        }
        attachment.check(SHORT_TIMEOUT.min(self.options.cni_timeout)).await
    }

    /// GC may not run beside ADD and DEL. So it is left out while one of them runs, and given up when one has to wait.
    pub(super) async fn collect_garbage(&self) -> Result<(), String> {
        let Some(network) = self.load().ok().filter(|it| it.has("1.1.0") && !it.disable_gc) else { return Ok(()) };
        let wanted = self.turn_wanted.notified();
        let Ok(_alone) = self.turns.try_write() else { return Ok(()) };
        let valid: Value =
            self.attachments.lock().keys().map(|id| json!({ "containerID": id, "ifname": INTERFACE })).collect();
        let collect = async {
            let (call, mut outcome) = (self.short_call("GC"), Ok(()));
            for plugin in network.programs() {
                let mut request = network.request(plugin);
                // The first text of version 1.1 had the second name.
                request.extend(
                    ["cni.dev/valid-attachments", "cni.dev/attachments"].map(|key| (key.to_owned(), valid.clone())),
                );
                outcome = outcome.and(call.run(request).await.map(drop));
            }
            outcome
        };
        let give_up = async {
            wanted.await;
            sleep(GC_GRACE).await;
        };
        tokio::select! {
            outcome = collect => outcome,
            () = give_up => Ok(()),
        }
    }

    async fn warn_of_unused(&self, events: &Events) {
        let mut warned: Option<Instant> = None;
        loop {
            if let Some(file) = config::first_file(&self.options.cni_conf_dir)
                && warned.is_none_or(|at| at.elapsed() >= UNUSED_REMINDER)
            {
                let message = format!(
                    "{} is not used, so its plugins neither connect nor protect any pod. Start the agent with \
                     --disable=pod-network or --cni, or with --cni-conf-dir=/dev/null if the file is another program's",
                    file.display()
                );
                events.warn(events.node.clone(), "CNIConfigurationUnused", message);
                warned = Some(Instant::now());
            }
            sleep(UNUSED_INTERVAL).await;
        }
    }
}
