//! `--cloud-provider=external`. The test plays the cloud controller manager, with the writes that Kubernetes' own library makes.

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
const FLAGS: [&str; 2] = ["--agent-arg=--cloud-provider=external", "--agent-arg=--provider-id=mock://7"];
/// No host has these addresses.
const BALANCER: &str = "192.0.2.80";
const UNUSED: &str = "192.0.2.1";
/// As Longhorn's is while its pods are down.
const ABSENT_WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: absent}
webhooks:
- name: absent.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: absent}}
  rules: [{apiGroups: [''], apiVersions: [v1], resources: [nodes], operations: [UPDATE]}]
";

fn node(kubectl: &Kubectl, name: &str) -> Value {
    serde_json::from_str(&kubectl.ok(&format!("get node {name} -o json"))).expect("JSON")
}

/// Lists the node's own address as external, followed by `further`. Returns the list.
fn initialise(kubectl: &Kubectl, name: &str, further: &Value) -> Value {
    let node = node(kubectl, name);
    let taint = json!({ "key": UNINITIALIZED, "value": "true", "effect": "NoSchedule" });
    assert!(node["spec"]["taints"].as_array().is_some_and(|taints| taints.contains(&taint)), "{node}");
    assert_eq!(node["spec"]["providerID"], "mock://7");
    let provided = &node["metadata"]["annotations"]["alpha.kubernetes.io/provided-node-ip"];
    assert_eq!(node["status"]["addresses"][0], json!({ "type": "InternalIP", "address": provided }));
    kubectl.ok(&format!("taint node {name} {UNINITIALIZED}-"));
    let addresses = json!([{ "type": "ExternalIP", "address": provided }, further]);
    let patch = json!({ "status": { "addresses": addresses } });
    kubectl.ok(&format!("patch node {name} --subresource=status --type=merge -p {patch}"));
    addresses
}

fn until_it_works(kubectl: &Kubectl, words: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(words));
        said.success.then_some(()).ok_or_else(|| format!("kubectl {words}: {}", said.all()))
    });
}

#[test]
fn a_cloud_controller_initialises_nodes_and_keeps_their_addresses_and_its_load_balancers() {
    let cluster = Cluster::up(program(), &[&["--masters", "1", "--disable=servicelb"], &FLAGS[..]].concat());
    let kubectl = cluster.kubectl("kubectl");
    for (pod, node) in [("web", "w1"), ("client", "w2")] {
        let place = json!({ "spec": { "nodeSelector": { "kubernetes.io/hostname": node } } });
        kubectl.ok(&format!("run {pod} --image=kontiki.io/demo:1 --overrides={place}"));
    }
    kubectl.ok("expose pod web --type=LoadBalancer --port=80 --target-port=8080");
    kubectl.ok("wait --for=condition=PodScheduled=false pod/web --timeout=60s");

    let listed = [
        initialise(&kubectl, "w1", &json!({ "type": "InternalIP", "address": UNUSED })),
        initialise(&kubectl, "w2", &json!({ "type": "Hostname", "address": "server-2" })),
    ];
    let balanced = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": BALANCER }] } } });
    kubectl.ok(&format!("patch service web --subresource=status --type=merge -p {balanced}"));
    kubectl.ok("wait --for=condition=Ready pod/web pod/client --timeout=60s");
    let works = || {
        until_it_works(&kubectl, &format!("exec client -- /demo get http://{BALANCER}:80/"));
        kubectl.ok("logs web");
        kubectl.read("get --raw /api/v1/nodes/w1/proxy/healthz");
    };
    works();

    // An agent sets its labels before it does anything else, also after an upgrade.
    kubectl.with_input("create -f -", ABSENT_WEBHOOK);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("label node w1 a=b --dry-run=server"));
        said.all().contains("absent.example.com").then_some(()).ok_or("the webhook is not called yet")
    });
    cluster.kontiki("up", &[&["--agent-arg=--node-label=restarted=yes"], &FLAGS[..]].concat());
    kubectl.ok("wait --for=jsonpath={.metadata.labels.restarted}=yes node/w1 node/w2 --timeout=60s");
    works();
    for (name, listed) in ["w1", "w2"].into_iter().zip(listed) {
        let node = node(&kubectl, name);
        assert_eq!((&node["status"]["addresses"], &node["spec"]["taints"]), (&listed, &Value::Null));
    }
    assert_eq!(kubectl.read("get service web -o jsonpath={.status.loadBalancer.ingress[*].ip}"), BALANCER);
}
