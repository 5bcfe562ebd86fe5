//! Prometheus, node-exporter, syslog-ng, PostgreSQL with Patroni, Traefik and Argo CD do their jobs before and after a chaos
//! run. The manifests of the first three are those of the how-to pages, with other images.

use std::{path::Path, process::Command, time::Duration};

use chaos_tests::{
    Cluster,
    cluster::Kubectl,
    command::{run, succeed},
    offline::close_network,
};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

const PROMETHEUS: &str = include_str!("../../../docs/how-to/monitoring/prometheus.yaml");
const SYSLOG: &str = include_str!("../../../docs/how-to/monitoring/syslog-ng.yaml");
const OTHERS: [&str; 3] =
    [include_str!("stack/patroni.yaml"), include_str!("stack/traefik.yaml"), include_str!("stack/argocd.yaml")];
const IMAGES: [&str; 6] = ["prometheus", "node-exporter", "syslog-ng", "patroni", "traefik", "argocd"];
/// The nodes unpack 1 GB of images, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Each must have a result. Three masters, and three targets on each of two nodes, are up.
const QUERIES: [&str; 15] = [
    "sum(up) == 9 and count(up) == 9",
    "count(kubernetes_build_info) == 5",
    "apiserver_request_sli_duration_seconds_count{job='apiserver',verb='LIST'}",
    "apiserver_client_certificate_expiration_seconds_count>0",
    "scheduler_pod_scheduling_sli_duration_seconds_count",
    "workqueue_adds_total",
    "etcd_server_has_leader==1",
    "kubelet_running_pods{job='kubelet',metrics_path='/metrics'}>0",
    "kubelet_certificate_manager_client_ttl_seconds>0",
    "kubelet_volume_stats_used_bytes{persistentvolumeclaim='data-db-0'}",
    "volume_manager_total_volumes{state='actual_state_of_world'}>0",
    "storage_operation_duration_seconds_count{operation_name='volume_mount'}",
    "rest_client_requests_total{job='kubelet',code='200'}",
    "container_memory_working_set_bytes{job='kubelet',metrics_path='/metrics/cadvisor',container='patroni',image!=''}",
    "node_filesystem_size_bytes{job='node-exporter',mountpoint='/'}",
];

#[test]
fn a_real_stack_works_before_and_after_a_chaos_run() {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/stack-images");
    let is_built = images.join("built").exists();
    assert!(
        is_built,
        "the images are missing: install micromamba, for conda-forge, and run tools/install/stack-images"
    );
    let program = program();
    close_network();
    let cluster = Cluster::up(program, &[]);
    for name in IMAGES {
        let mut import = Command::new(program);
        succeed(import.args(["image", "import", "--dir"]).arg(cluster.dir()).arg(images.join(format!("{name}.tar"))));
    }
    let kubectl = cluster.kubectl("kubectl");
    deploy(&kubectl);
    check(&kubectl, 1);

    let faults = "kill-leader,partition-leader,kill-all,agent-kill";
    let said = run(&mut cluster.chaos(&["run", "--faults", faults, "--seed", "1", "--for", "24s"]));
    assert!(said.success, "{}", said.all());
    // The metrics of restarted processes begin again: this pod is scheduled, and its claim mounted.
    fail_over(&kubectl);
    check(&kubectl, 2);
}

fn deploy(kubectl: &Kubectl) {
    for (plural, kind) in [("applications", "Application"), ("appprojects", "AppProject")] {
        let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.argoproj.io") },
            "spec": {
                "group": "argoproj.io", "scope": "Namespaced", "names": { "plural": plural, "kind": kind },
                "versions": [{ "name": "v1alpha1", "served": true, "storage": true, "schema": schema }],
            },
        });
        kubectl.with_input("create -f -", &definition.to_string());
        kubectl.ok(&format!("wait crd/{plural}.argoproj.io --for=condition=Established --timeout=60s"));
    }
    let prometheus = PROMETHEUS
        .replace("prom/prometheus:v2.34.0", "prometheus:1")
        .replace("prom/node-exporter:v1.5.0", "node-exporter:1");
    let syslog = SYSLOG.replace("balabit/syslog-ng:3.38.1", "syslog-ng:1");
    for manifest in [prometheus.as_str(), syslog.as_str()].into_iter().chain(OTHERS) {
        kubectl.with_input("apply -f -", manifest);
    }
}

/// Each program is used as its user would. `round` counts from 1.
fn check(kubectl: &Kubectl, round: u32) {
    // Argo CD follows a commit.
    let replicas = round + 1;
    let commit =
        format!("cd /tmp/shop && sed -i 's/replicas: .*/replicas: {replicas}/' web.yaml && git commit -am more");
    shows(kubectl.command("exec argocd -c git -- bash -c").arg(commit), "1 file changed");
    shows(&mut kubectl.command("get deployment web -o jsonpath={.status.readyReplicas}"), &replicas.to_string());
    let state = "jsonpath={.status.sync.status},{.status.health.status}";
    shows(&mut kubectl.command(&format!("get application web -o {state}")), "Synced,Healthy");

    let address =
        shows(&mut kubectl.command("get service traefik -o jsonpath={.status.loadBalancer.ingress[0].ip}"), ".");
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--max-time", "5", &format!("http://{address}/shop/{round}")]);
    shows(&mut curl, &format!("path: /shop/{round}"));

    // With a synchronous replica, a committed row is on both servers.
    sql(kubectl, "select sync_state = 'sync' from pg_stat_replication", "t\n");
    let insert = format!("insert into orders values ({round}) on conflict do nothing");
    sql(kubectl, &format!("create table if not exists orders (id int primary key); {insert}"), "INSERT");
    sql(kubectl, "select count(*) from orders", &format!("{round}\n"));

    kubectl.ok(&format!("run talker-{round} --image=syslog-ng:1 --restart=Never --command -- echo line-{round}"));
    let line = format!("k8s/default/talker-{round} talker-{round}: line-{round}");
    shows(&mut kubectl.command("-n logging logs deployment/collector"), &line);

    QUERIES.iter().for_each(|query| has_result(kubectl, query));
}

/// Deletes the primary's pod, and waits until the other server has taken over.
fn fail_over(kubectl: &Kubectl) {
    sql(kubectl, "select sync_state = 'sync' from pg_stat_replication", "t\n");
    let leader = "get endpoints db -o jsonpath={.metadata.annotations.leader}";
    let primary = shows(&mut kubectl.command(leader), "db-");
    kubectl.ok(&format!("delete pod {primary}"));
    shows(&mut kubectl.command(leader), if primary == "db-0" { "db-1" } else { "db-0" });
}

fn sql(kubectl: &Kubectl, statement: &str, expected: &str) {
    let psql =
        "exec db-0 -- env PGCONNECT_TIMEOUT=5 psql --host=db --username=postgres --tuples-only --no-align --command";
    shows(kubectl.command(psql).arg(statement), expected);
}

fn has_result(kubectl: &Kubectl, query: &str) {
    let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02x}")));
    let path = format!("/api/v1/namespaces/monitoring/services/prometheus:9090/proxy/api/v1/query?query={encoded}");
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(&format!("get --raw {path}")));
        let response: Value = serde_json::from_str(&said.out).unwrap_or_default();
        if response["data"]["result"][0].is_object() { Ok(()) } else { Err(format!("{query}: {}", said.all())) }
    });
}

/// Repeats a command until its output has this text, and returns that output.
fn shows(command: &mut Command, text: &str) -> String {
    eventually_blocking(TIMEOUT, || {
        let said = run(command);
        if said.out.contains(text) { Ok(said.out) } else { Err(format!("{command:?}: no {text:?} in {}", said.all())) }
    })
}
