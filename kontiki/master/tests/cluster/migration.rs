//! A cluster that a release has left at feature level 1 is raised, and its data is migrated before its controllers act on it.

use kontiki_access::store_report::MemberReport;
use kontiki_master::migration::raise_feature_level;
use serde_json::{Value, json};
use testing::fixtures::Release;

use crate::fixture::Fixture;
use crate::ingress::shows;

const GROUP: &str = "/apis/kontiki.io/v1";
const SYSTEM: &str = "/api/v1/namespaces/kube-system";
const TASKS: &str = "storage-tasks.kontiki.io.n1";

/// Adds what the masters' snapshots lack: a host that is not held by the oldest Ingress, a ledger, and a node's storage.
async fn add_old_data(cluster: &Fixture, ledger: &Value) {
    let record =
        json!({"metadata": {"name": "kontiki-ingress-hosts"}, "data": {"hosts": "a.test kube-public ?default\n"}});
    let ledger = json!({"metadata": {"name": "kontiki-acme-default"}, "data": {"ledger.json": ledger.to_string()}});
    for config_map in [record, ledger] {
        cluster.post(&format!("{SYSTEM}/configmaps"), &config_map).await;
    }

    let spec = json!({"ingressClassName": "kontiki", "rules": [{"host": "a.test"}]});
    for namespace in ["default", "kube-public"] {
        let path = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses");
        cluster.post(&path, &json!({"metadata": {"name": "web"}, "spec": spec})).await;
    }

    let tasks = json!({"metadata": {"name": TASKS}, "type": "kontiki.io/storage-tasks"});
    cluster.post(&format!("{SYSTEM}/secrets"), &tasks).await;
    let report = json!({"pool": "p", "takes_tasks": true, "outcomes": {"local.1": {"error": "the disk is full"}}});
    let annotations = json!({"local.kontiki.io/report": report.to_string()});
    cluster.post("/api/v1/nodes", &json!({"metadata": {"name": "n1", "annotations": annotations}})).await;
    // The controllers that need no migration run meanwhile.
    cluster.pod_cidr("n1").await;
}

async fn raise(cluster: &Fixture, version: Option<&str>) -> anyhow::Result<()> {
    let name = cluster.store.members().remove(0).name;
    let report = MemberReport { name, version: version.map(str::to_owned), ..MemberReport::default() };
    raise_feature_level(&cluster.store, &[report]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn old_data_is_migrated_once_no_master_can_be_older() {
    let mut ledger = Release::WITH_NUMBERED_FORMATS[0].json("ledger.json");
    // The controller deletes an expired certificate that nothing asks for.
    ledger["issued"]["shop-acme"]["expires"] = u32::MAX.into();
    for &release in Release::ALL.iter().filter(|release| release.feature_level() == 1) {
        eprintln!("{release:?}");
        let cluster = Fixture::restore(release).await;
        add_old_data(&cluster, &ledger).await;

        for version in [Some("0.5.0"), None] {
            let refusal = raise(&cluster, version).await.unwrap_err().to_string();
            assert!(refusal.contains("or remove that master"), "{refusal}");
        }
        assert_eq!(cluster.store.feature_level(), 1);
        assert!(cluster.get(&format!("{SYSTEM}/secrets/{TASKS}")).await.is_object());

        raise(&cluster, Some(env!("CARGO_PKG_VERSION"))).await.unwrap();
        for old in ["configmaps/kontiki-ingress-hosts", "configmaps/kontiki-acme-default", &format!("secrets/{TASKS}")]
        {
            cluster.gone(&format!("{SYSTEM}/{old}")).await;
        }

        let held = json!("Held by kube-public; awaited by default");
        shows(&cluster, &format!("{GROUP}/hostclaims/a.test"), "/status/conditions/0/message", held).await;
        let certificate = format!("{GROUP}/namespaces/default/acmecertificates/shop-acme");
        shows(&cluster, &certificate, "/status/issued/id", ledger["issued"]["shop-acme"]["id"].clone()).await;
        let storage = format!("{GROUP}/nodestorages/n1");
        shows(&cluster, &storage, "/status/outcomes/local.1/error", json!("the disk is full")).await;
        cluster.exists("/apis/storage.k8s.io/v1/storageclasses/local").await;
        assert_eq!(cluster.get("/api/v1/namespaces/default/configmaps/greeting").await["data"]["hello"], "world");
    }
}
