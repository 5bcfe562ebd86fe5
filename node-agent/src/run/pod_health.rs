//! Tells the node's network which pods' readiness the API may not know.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::core::v1::PodStatus;
use node_agent_network::pod_health::{PodId, ReadinessOverrides};
use node_agent_runtime::runtime::SandboxState;
use tokio::time::Instant;

use crate::node::Context;
use crate::pod::table::Entry;

/// How often it is checked whether an outage is over.
const RECHECK: Duration = Duration::from_secs(1);
/// With masters, the endpoints have followed a reboot after this time.
const LOST_FOR: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(super) async fn run(context: Arc<Context>) {
    let (mut lost, started) = (lost_pods(&context).await, Instant::now());
    loop {
        let is_unsettled = context.contact.is_unsettled();
        if !is_unsettled && started.elapsed() >= LOST_FOR {
            lost.clear();
        }
        let overrides = overrides(&context.table.all(), is_unsettled, &mut lost);
        context.network.set_pod_health(&context.config.node_name, overrides);
        tokio::select! {
            () = context.table.changed() => {}
            () = context.contact.lost(), if !is_unsettled => {}
            () = tokio::time::sleep(RECHECK), if is_unsettled || !lost.is_empty() => {}
        }
    }
}

/// The pods that a reboot has ended. They may still be endpoints, and their workers start long after the network.
async fn lost_pods(context: &Context) -> BTreeSet<PodId> {
    let running = context.runtime.pods().into_iter().filter(|sandbox| sandbox.state == SandboxState::Ready);
    let running: BTreeSet<PodId> = running.map(|sandbox| PodId::of(&sandbox.spec.uid)).collect();
    let mut pods = context.checkpoint.pods().await;
    pods.retain(|pod| !pod.status.as_ref().is_some_and(crate::pod::status::is_final));
    pods.iter().map(|pod| PodId::of(crate::pod::uid(pod))).filter(|pod| !running.contains(pod)).collect()
}

/// With a master, only a failure is worth hurrying. Without one, the endpoints may differ from the pods' objects too: a
/// node that shuts down reports its pods as not ready, and does not see the result. A pod stays in `lost` until it is ready.
fn overrides(pods: &[Entry], is_unsettled: bool, lost: &mut BTreeSet<PodId>) -> ReadinessOverrides {
    for entry in pods {
        if !lost.is_empty() && is_ready(&entry.status) {
            lost.remove(&PodId::of(crate::pod::uid(&entry.pod)));
        }
    }
    let override_of = |entry: &Entry| {
        let reported = entry.pod.status.as_ref().filter(|status| !crate::pod::status::is_final(status))?;
        let is_needed = is_unsettled || (is_ready(reported) && !is_ready(&entry.status));
        is_needed.then(|| (PodId::of(crate::pod::uid(&entry.pod)), is_ready(&entry.status)))
    };
    let kept = pods.iter().filter(|entry| entry.pod.metadata.deletion_timestamp.is_none());
    kept.filter_map(override_of).chain(lost.iter().map(|pod| (*pod, false))).collect_map()
}

fn is_ready(status: &PodStatus) -> bool {
    status.conditions.iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn readiness_is_announced_only_without_a_master() {
        let status = |ready| json!({ "conditions": [{ "type": "Ready", "status": ready }] });
        let entry = |(uid, reported, own)| Entry {
            pod: serde_json::from_value(json!({ "metadata": { "uid": uid }, "status": status(reported) }))
                .map(Arc::new)
                .unwrap(),
            status: Arc::new(serde_json::from_value(status(own)).unwrap()),
        };
        let pods = [("well", "True", "True"), ("crashed", "True", "False"), ("back", "False", "True")].map(entry);
        let (crashed, back) = ((PodId::of("crashed"), false), (PodId::of("back"), true));
        assert_eq!(overrides(&pods, false, &mut [].into()), [crashed].into());
        assert_eq!(overrides(&pods, true, &mut [].into()), [crashed, back, (PodId::of("well"), true)].into());
        let mut lost = ["back", "without a worker"].map(PodId::of).into();
        assert_eq!(overrides(&pods, false, &mut lost), [crashed, (PodId::of("without a worker"), false)].into());
    }
}
