//! Draining a node evicts its pods one by one, within their disruption budget.

use std::time::Duration;

use serde_json::{Value, json};
use testing::eventually;

use crate::fixture::{Fixture, NODE_GRACE_LONG};

const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const SOON: Duration = Duration::from_secs(60);

/// Allowed disruptions, pods that are healthy, that must be, and that there should be.
async fn counts(cluster: &Fixture, expect: [u32; 4]) {
    eventually(SOON, async || {
        let status = cluster.get(&format!("{BUDGETS}/web")).await["status"].clone();
        let counts = ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"];
        if counts.map(|count| status[count].clone()) == expect.map(Value::from) { Ok(()) } else { Err(status) }
    })
    .await;
}

fn name(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_gives_its_pods_away_one_by_one() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1"]).await;
    cluster.deploy("web", 2, "image:1").await;
    cluster.rolled_out("web", 2, "image:1").await;
    let selector = json!({"matchLabels": {"app": "web"}});
    let budget = json!({"metadata": {"name": "web"}, "spec": {"minAvailable": 1, "selector": selector}});
    cluster.post(BUDGETS, &budget).await;
    counts(&cluster, [1, 2, 1, 2]).await;

    // The next pods go to a node that starts none yet.
    cluster.silence("n2").await;
    cluster.add_node("n2").await;
    cluster.patch("/api/v1/nodes/n1", &json!({"spec": {"unschedulable": true}})).await;
    let pods = cluster.pods_where("n1").await;
    let [first, second] = pods.as_slice() else { panic!("{pods:#?}") };
    cluster.evict(name(first)).await.unwrap();
    let refusal = cluster.evict(name(second)).await.unwrap_err();
    assert!(refusal.contains("The disruption budget web needs 1 healthy pods"), "{refusal}");
    counts(&cluster, [0, 1, 1, 2]).await;
    cluster.evict(name(second)).await.unwrap_err();

    cluster.hear_all().await;
    eventually(SOON, async || cluster.evict(name(second)).await).await;
    cluster.emptied("n1").await;
    cluster.rolled_out("web", 2, "image:1").await;
    counts(&cluster, [1, 2, 1, 2]).await;
    cluster.quiet_for(Duration::from_secs(2)).await;

    // A share is one of what was asked for, whoever is there.
    let limit = json!({"spec": {"minAvailable": null, "maxUnavailable": "50%"}});
    cluster.patch(&format!("{BUDGETS}/web"), &limit).await;
    cluster.silence("n2").await;
    cluster.scale("web", 6).await;
    counts(&cluster, [0, 2, 3, 6]).await;
    cluster.hear_all().await;
    counts(&cluster, [3, 6, 3, 6]).await;
}
