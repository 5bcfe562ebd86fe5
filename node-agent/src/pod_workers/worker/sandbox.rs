//! Creates and tears down a pod's network, volumes and sandbox.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;

use super::Worker;
use crate::base::runtime_handlers::Handler;
use crate::node::status::plugins;
use crate::pod::admission::fields;
use crate::pod::is_host_network;

/// Between two tries to make a sandbox or mount a volume.
const RETRY: SignedDuration = SignedDuration::from_secs(2);
/// Between two looks at a pod that asks for what the node does not have.
const RETRY_REFUSED: SignedDuration = SignedDuration::from_secs(15);
/// After so many failures of its CNI plugins, a pod tries only as often as a refused one.
const QUICK_TRIES: u32 = 3;

impl Worker {
    /// Makes everything containers need, or remembers why that is not possible now.
    pub(super) async fn create_sandbox(&mut self, pod: &Pod) {
        // The node's rules may have changed since the pod was admitted.
        if let Some(rejection) = self.context.admission.forbidden(&self.context.runtime, pod) {
            return self.reject(rejection);
        }
        if !is_host_network(pod)
            && let Err(why) = self.context.cni.status().await
        {
            let reason = "NetworkNotReady";
            let message = format!("network is not ready: {}", plugins::message(&why));
            self.events.warn(reason, message.clone());
            self.memory.sandbox_failure = Some(self.retry(reason, message, RETRY));
            return;
        }
        // The wait for the network was no attempt, so the warnings of the first one are still due.
        self.memory.sandbox_failure.take_if(|failure| failure.reason == "NetworkNotReady");
        let findings = fields::check(pod);
        let handler = match findings.refusal() {
            None => self.runtime_handler(pod).await,
            Some(refusal) => Err(refusal),
        };
        self.memory.refusal = handler.as_ref().err().cloned();
        if self.memory.refusal.is_none() && !self.wait_for_managed_volumes(pod).await {
            // The next round waits again, unless the pod is to stop.
            return;
        }
        if let Some(message) = findings.warning().filter(|_| self.memory.sandbox_failure.is_none()) {
            self.events.warn("NotEnforced", message);
        }
        if self.memory.refusal.is_none() && !self.obtain_devices(pod).await {
            return;
        }
        let result = match handler {
            Err(refusal) => Err((refusal.message, RETRY_REFUSED)),
            Ok(handler) => self.try_create_sandbox(pod, handler).await.map_err(|message| {
                self.suspect_node();
                let is_costly = std::mem::take(&mut self.volumes.is_too_large) || self.plugin_failures >= QUICK_TRIES;
                (message, if is_costly { RETRY_REFUSED } else { RETRY })
            }),
        };
        self.memory.sandbox_failure = result.err().map(|(message, pause)| {
            let reason = "FailedCreatePodSandBox";
            self.events.warn(reason, format!("Failed to create pod sandbox: {message}"));
            self.retry(reason, message, pause)
        });
    }

    async fn try_create_sandbox(&mut self, pod: &Pod, handler: Handler) -> Result<(), String> {
        self.prepare_isolation(pod).await?;
        let (netns, addresses) = self.attach_network(pod).await?;
        if !self.set_up_volumes(pod).await {
            return Err("its volumes are not ready".to_owned());
        }
        self.write_host_files(pod, &addresses).map_err(|error| format!("cannot write the pod's files: {error}"))?;
        self.run_sandbox(pod, netns, handler).await
    }

    pub(super) async fn remove_sandbox(&mut self) -> bool {
        self.events.tell("SandboxChanged", "Pod sandbox changed, it will be killed and re-created.".to_owned());
        self.memory.failed_starts.clear();
        match self.context.runtime.remove_pod_sandbox(&self.uid).await {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(%error, "cannot remove a lost sandbox");
                false
            }
        }
    }

    /// Removes everything of the pod but its logs; returns whether all of that is gone.
    pub(super) async fn tear_down(&mut self, pod: &Pod) -> bool {
        match self.try_tear_down(pod).await {
            Ok(()) => {
                self.memory.torn_down = true;
                true
            }
            Err(message) => {
                tracing::warn!(error = message, "cannot clean up after a pod");
                false
            }
        }
    }

    async fn try_tear_down(&mut self, pod: &Pod) -> Result<(), String> {
        let context = self.context.clone();
        context.runtime.remove_pod_sandbox(&self.uid).await.map_err(|error| chain(&error))?;
        self.memory.failed_starts.clear();
        self.volumes = Default::default();
        // Before the network, whose records need room on a disk that the volumes may have filled.
        let pod_dir = context.config.pod_dir(&self.uid);
        let volumes = context.volumes.tear_down(&self.uid, &pod_dir).await;
        self.detach_network(pod).await?;
        context.runtime.release_user_namespace(&self.uid).map_err(|error| chain(&error))?;
        let is_released = context.volume_manager.release(&self.uid, &self.events).await;
        self.release_devices().await?;
        volumes.map_err(|error| chain(&error))?;
        is_released.then_some(()).ok_or_else(|| "its volumes are not unmounted yet: see its Events".to_owned())
    }
}

/// An error with its causes, in one line.
pub(super) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Some errors repeat their cause in their own text.
        if !text.ends_with(&more) {
            text.push_str(&format!(": {more}"));
        }
        cause = error.source();
    }
    text
}
