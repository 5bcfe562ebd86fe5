//! Webhooks and an aggregated API server run as pods, and serve while the leader and one of the pods are killed.
//!
//! The pods run this test executable, which becomes the [`server`] there.

mod server;

use std::{collections::BTreeSet, fs, path::Path};

use chaos_tests::{Cluster, cluster::TIMEOUT};
use k8s_openapi::ByteString;
use kube::Client;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use testing::{eventually, eventually_blocking};

use crate::{kube_rs, program};

const TEST_NAME: &str = "extensions::webhooks_and_an_aggregated_server_outlive_the_leader_and_a_pod";
/// Set in the pods, to the cluster's tag and the pod's name.
const MARKER: &str = "EXTENSION_SERVER";
const WIDGETS: &str = "/apis/example.com/v2/namespaces/doomed/widgets";
const GREETING: &str = "/apis/hello.example.com/v1/greetings/hi";

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_and_an_aggregated_server_outlive_the_leader_and_a_pod() {
    if std::env::var_os(MARKER).is_some() {
        return server::run().await;
    }
    let cluster = Cluster::up(program(), &["--masters", "3", "--workers", "2"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("create --validate=false -f -", &objects(&cluster.tag(), &json!({})));
    kubectl.ok("rollout status daemonset/extension --timeout=120s");
    let mut masters = Vec::new();
    for (name, _) in cluster.masters() {
        masters.push((kube_rs::client_of(&cluster, &name).await, name));
    }
    let mut pods = BTreeSet::new();
    for (client, _) in &masters {
        pods = both_pods_serve(client).await;
    }
    let denied = create(&masters[0].0, "forbidden").await.expect_err("the validating webhook denies it");
    assert!(denied.contains("denied the request: this address is forbidden"), "{denied}");
    let hosts = kubectl.ok("-n doomed get widgets.v1.example.com -o jsonpath={.items[*].spec.address}");
    assert!(hosts.starts_with("near"), "{hosts}");
    assert!(kubectl.fails(&format!("get --raw {GREETING} --as alice")).contains("orbidden"));
    assert_eq!(kubectl.ok("get greeting hi --as bob --as-group system:masters -o jsonpath={.user}"), "bob");

    let leader = cluster.leader();
    cluster.signal(&leader, "server", Signal::SIGKILL);
    kill_container(&cluster, pods.first().expect("there are pods"));
    masters.retain(|(_, name)| *name != leader);
    for (client, _) in &masters {
        for _ in 0..10 {
            // A write may fail during the election, but never for lack of a webhook.
            eventually(TIMEOUT, async || {
                create(client, "near").await.inspect_err(|error| assert!(!error.contains("webhook"), "{error}"))
            })
            .await;
        }
        eventually(TIMEOUT, async || request(client, "GET", GREETING, None).await).await;
    }

    // With the extension uninstalled, its objects must not keep their namespace.
    kubectl.ok("delete service/extension --wait=false");
    eventually(TIMEOUT, async || match request(&masters[0].0, "GET", WIDGETS, None).await {
        Err(error) if error.contains("conversion webhook") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    kubectl.ok("delete namespace doomed --timeout=60s");
}

/// Waits until both pods have admitted a Widget and served a greeting through this master, and returns their names.
async fn both_pods_serve(client: &Client) -> BTreeSet<String> {
    let (mut admitting, mut greeting) = (BTreeSet::new(), BTreeSet::new());
    eventually(TIMEOUT * 2, async || {
        if admitting.len() < 2 {
            let widget = create(client, "near").await?;
            assert_eq!(widget["spec"], json!({ "host": "near" }));
            admitting.extend(widget["metadata"]["labels"]["admitted-by"].as_str().map(str::to_owned));
        }
        greeting.extend(request(client, "GET", GREETING, None).await?["pod"].as_str().map(str::to_owned));
        if admitting.len() == 2 && greeting == admitting { Ok(()) } else { Err(format!("{admitting:?} {greeting:?}")) }
    })
    .await;
    admitting
}

async fn create(client: &Client, host: &str) -> Result<Value, String> {
    let widget = json!({
        "apiVersion": "example.com/v2", "kind": "Widget", "metadata": { "generateName": "w-" }, "spec": { "host": host },
    });
    request(client, "POST", WIDGETS, Some(widget)).await
}

async fn request(client: &Client, method: &str, path: &str, body: Option<Value>) -> Result<Value, String> {
    let request = http::Request::builder().method(method).uri(path).header("content-type", "application/json");
    let request = request.body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default());
    client.request(request.expect("a request")).await.map_err(|error| error.to_string())
}

/// The extension, with a pod on each node that has these labels. `tag` tells its processes from those of other tests.
pub(crate) fn objects(tag: &str, node_labels: &Value) -> String {
    let issued = rcgen::generate_simple_self_signed(["extension.default.svc".to_owned()]).expect("a certificate");
    let base64 = |text: String| json!(ByteString(text.into_bytes())).to_string();
    // The image has no libraries, so the executable uses the machine's.
    let executable = std::env::current_exe().expect("this executable has a path");
    let mut files = vec![(executable.as_path(), "/server")];
    files.extend(
        ["/lib", "/lib64", "/usr/lib"]
            .map(|path| (Path::new(path), path))
            .into_iter()
            .filter(|(path, _)| path.exists()),
    );
    let mut volumes = vec![json!({ "name": "tls", "secret": { "secretName": "extension" } })];
    let mut mounts = vec![json!({ "name": "tls", "mountPath": "/tls" })];
    for (index, (source, target)) in files.into_iter().enumerate() {
        volumes.push(json!({ "name": format!("host-{index}"), "hostPath": { "path": source } }));
        mounts.push(json!({ "name": format!("host-{index}"), "mountPath": target, "readOnly": true }));
    }
    include_str!("extensions/objects.yaml")
        .replace("MOUNTS", &json!(mounts).to_string())
        .replace("VOLUMES", &json!(volumes).to_string())
        .replace("TEST_NAME", TEST_NAME)
        .replace("CLUSTER_TAG", tag)
        .replace("NODE_LABELS", &node_labels.to_string())
        .replace("PRIVATE_KEY", &base64(issued.signing_key.serialize_pem()))
        .replace("CERTIFICATE", &base64(issued.cert.pem()))
}

/// Kills a pod's process. Its readiness probe is too slow to notice.
fn kill_container(cluster: &Cluster, pod: &str) {
    let marker = format!("{MARKER}={}/{pod}", cluster.tag());
    let is_marked = |pid: &i32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_bytes())
    };
    let processes = fs::read_dir("/proc").expect("/proc is readable").flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let pid = pids.find(is_marked).expect("the pod has a process");
    kill(Pid::from_raw(pid), Signal::SIGKILL).expect("the process can be killed");
    eventually_blocking(TIMEOUT, || if is_marked(&pid) { Err("the process still runs") } else { Ok(()) });
}
