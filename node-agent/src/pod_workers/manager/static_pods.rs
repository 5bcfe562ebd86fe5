//! Starts and stops the workers of static pods.

use std::sync::Arc;

use client::changes::Change;
use k8s_openapi::api::core::v1::Pod;
use node_agent_network::network_policy::PodChange;
use node_agent_runtime::runtime::SandboxStatus;

use super::{Manager, Stage, stand_in};
use crate::node::static_pods::same_name;
use crate::pod::{is_host_network, is_static};

impl Manager {
    /// The static pods that run, or are to run. No list of the API has them.
    pub(super) fn static_uids(&self) -> Vec<String> {
        let running = self.workers.keys().filter(|uid| is_static(uid)).cloned();
        let in_doubt = self.context.runtime.pods().into_iter().filter(|sandbox| self.is_in_doubt(sandbox));
        let known = running.chain(self.context.static_pods.wanted().into_keys());
        known.chain(in_doubt.map(|sandbox| sandbox.spec.uid)).collect()
    }

    /// Whether an earlier agent's static pod may come from a broken file. It is left as it is, even if the checkpoint lacks it.
    fn is_in_doubt(&self, sandbox: &SandboxStatus) -> bool {
        let static_pods = &self.context.static_pods;
        let suffix = format!("-{}", self.context.config.node_name);
        let name = sandbox.spec.name.strip_suffix(&suffix).filter(|_| is_static(&sandbox.spec.uid));
        name.is_some_and(|name| static_pods.may_be_in_broken_file(name))
            && !static_pods.wanted().values().any(|pod| same_name(pod, &stand_in(sandbox)))
    }

    /// Frees the devices of files that changed while the machine was off. Their successors need them, also without a master.
    pub(super) fn release_former_static_pods(&self) {
        let alive = self.static_uids();
        self.context.devices.retain(|uid| !is_static(uid) || alive.iter().any(|known| known == uid));
    }

    fn static_workers(&self) -> Vec<Arc<Pod>> {
        let workers = self.workers.iter().filter(|(uid, _)| is_static(uid));
        workers.map(|(_, handle)| handle.desired.borrow().pod.clone()).collect()
    }

    /// Brings the workers in line with the files. A pod starts only after the last one of its name has stopped.
    pub(super) async fn sync_static_pods(&mut self) {
        if self.shutdown.is_cancelled() {
            return;
        }
        let wanted = self.context.static_pods.wanted();
        for pod in self.static_workers() {
            if !wanted.contains_key(crate::pod::uid(&pod)) {
                tracing::info!(pod = crate::pod::name(&pod), "stopping a static pod whose file has changed or gone");
                self.want(Arc::unwrap_or_clone(pod), true);
            }
        }
        for sandbox in self.context.runtime.pods() {
            let uid = &sandbox.spec.uid;
            if is_static(uid)
                && !wanted.contains_key(uid)
                && !self.workers.contains_key(uid)
                && !self.is_in_doubt(&sandbox)
            {
                tracing::info!(pod = sandbox.spec.name, "stopping a static pod whose file has changed or gone");
                self.want(stand_in(&sandbox), true);
            }
        }
        let running = self.static_workers();
        for pod in wanted.into_values().map(Arc::unwrap_or_clone) {
            // A pod that an earlier agent has started keeps its rules by its labels.
            self.context.policies.observe(PodChange::of(&Change::Applied(pod.clone()))).await;
            let may_start = self.stage == Stage::Ready || (self.stage == Stage::Late && is_host_network(&pod));
            if may_start && !running.iter().any(|other| same_name(other, &pod)) {
                self.want(pod, false);
            }
        }
    }
}
