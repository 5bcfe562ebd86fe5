//! Tells the node's network which pods' readiness the API may not know.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::PodStatus;
use node_agent_network::pod_health::{Corrections, PodId};

use crate::pod::table::Entry;
use crate::pod_workers::Context;

/// How often it is checked whether an outage is over.
const RECHECK: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(context: Arc<Context>) {
    loop {
        let is_unsettled = context.contact.is_unsettled();
        context.network.set_pod_health(&context.config.node_name, corrections(&context.table.all(), is_unsettled));
        tokio::select! {
            () = context.table.changed() => {}
            () = context.contact.lost(), if !is_unsettled => {}
            () = tokio::time::sleep(RECHECK), if is_unsettled => {}
        }
    }
}

/// With a master, only a failure is worth hurrying. Without one, the endpoints may differ from the pods' objects too: a
/// node that shuts down reports its pods as not ready, and does not see the result.
fn corrections(pods: &[Entry], is_unsettled: bool) -> Corrections {
    let correction = |entry: &Entry| {
        let reported = entry.pod.status.as_ref().filter(|status| !crate::pod::status::is_final(status))?;
        let is_needed = is_unsettled || (is_ready(reported) && !is_ready(&entry.status));
        is_needed.then(|| (PodId::of(crate::pod::uid(&entry.pod)), is_ready(&entry.status)))
    };
    pods.iter().filter(|entry| entry.pod.metadata.deletion_timestamp.is_none()).filter_map(correction).collect()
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
        assert_eq!(corrections(&pods, false), [crashed].into());
        assert_eq!(corrections(&pods, true), [crashed, back, (PodId::of("well"), true)].into());
    }
}
