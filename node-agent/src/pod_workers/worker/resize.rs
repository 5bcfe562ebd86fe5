//! Carries out a resize: asks admission for the new amounts, then changes the cgroups.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use node_agent_runtime::runtime::SandboxState;

use super::Worker;
use crate::pod::plan::is_outdated;
use crate::pod::resize::Sizes;

impl Worker {
    /// Brings a resize forward, and returns the pod with the resources that it is granted.
    pub(super) async fn resize(&mut self, pod: Arc<Pod>) -> Arc<Pod> {
        let wanted = Sizes::wanted(&pod);
        let goes_on = self.memory.stopping_since.is_none();
        if self.memory.resize.pending.is_some() && (wanted == self.memory.resize.granted || !goes_on) {
            self.context.admission.withdraw_resize(&self.uid);
        }
        if wanted == self.memory.resize.granted {
            self.memory.resize.pending = None;
        } else if goes_on {
            self.ask_for(&pod, &wanted);
        }
        let granted = &self.memory.resize.granted;
        let pod = if wanted == *granted { pod } else { Arc::new(granted.applied_to(&pod)) };
        // After an error the cgroups may hold a part of a size that nobody wants any more.
        if goes_on && (self.memory.resize.is_in_progress() || self.memory.resize.error.is_some()) {
            self.apply_granted(&pod).await;
        }
        pod
    }

    fn ask_for(&mut self, pod: &Pod, wanted: &Sizes) {
        let Some(decision) = self.context.node.borrow().as_ref().map(|node| self.context.admission.resize(pod, node))
        else {
            return;
        };
        match &decision {
            Ok(()) => {
                self.memory.grant(wanted.clone());
                self.events.tell("ResizeStarted", "Pod resize started".to_owned());
            }
            Err(refusal) if self.memory.resize.pending.as_ref().is_some_and(|known| known.reason == refusal.reason) => {
            }
            Err(refusal) => self.events.warn(&format!("Resize{}", refusal.reason), refusal.message.clone()),
        }
        self.memory.resize.pending = decision.err();
    }

    async fn apply_granted(&mut self, pod: &Pod) {
        let mut result = Ok(());
        if let Some(sandbox) = self.context.runtime.pod(&self.uid).filter(|it| it.state == SandboxState::Ready) {
            // A container whose policy asks for a restart stops under its old limits.
            let mut running = sandbox.containers.iter().filter(|it| it.is_running());
            if running
                .any(|record| crate::pod::container(pod, &record.name).is_some_and(|it| is_outdated(record, pod, it)))
            {
                return;
            }
            result = self.apply_resources(pod).await;
        }
        let resize = &mut self.memory.resize;
        match &result {
            Ok(()) => {
                resize.applied = resize.granted.clone();
                self.events.tell("ResizeCompleted", "Pod resize completed".to_owned());
                self.refresh_at = tokio::time::Instant::now();
            }
            Err(message) if resize.error.is_none() => self.events.warn("ResizeError", message.clone()),
            Err(_) => {}
        }
        resize.error = result.err();
    }
}
