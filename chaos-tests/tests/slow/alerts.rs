//! A real Prometheus raises no alert on a healthy cluster, and each of Kontiki's under its fault.
//!
//! It runs beside the cluster with what `kontiki monitoring values` prints, and with a configuration like the one that the Prometheus
//! operator derives from ServiceMonitors. If `KONTIKI_PROMETHEUS_CHART` names a copy of the chart kube-prometheus-stack, the rules and
//! the ServiceMonitors are those that Helm renders from it.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use chaos_tests::{
    Cluster,
    command::{run, succeed},
    offline::{add_image, close_network},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

const ADDRESS: &str = "127.0.0.1:9090";
const TIMEOUT: Duration = Duration::from_secs(180);
/// It replaces every `for`.
const PENDING: &str = "10s";
/// Of the chart's alerts, the first always fires, and the others rightly do if the test's machine is overloaded.
const EXPECTED: &str = "Watchdog|etcdHighFsyncDurations|etcdMemberCommunicationSlow";
const DAY_MILLIS: u64 = 24 * 3600 * 1000;

const OBJECTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: prometheus}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: prometheus},
 rules: [{apiGroups: [''], resources: [nodes/metrics], verbs: [get]}, {nonResourceURLs: [/metrics], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: prometheus},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus},
 subjects: [{kind: ServiceAccount, name: prometheus, namespace: default}]}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: db, namespace: shop},
 spec: {terminationGracePeriodSeconds: 1, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: db, image: 'busybox:1', resources: {limits: {memory: 32Mi}}, volumeMounts: [{name: data, mountPath: /data}],
   command: [sh, -c, 'until rm /data/grow 2>/dev/null; do sleep 1; done; exec dd if=/dev/zero of=/dev/null bs=100M']}]}}
";

#[test]
fn no_alert_fires_on_a_healthy_cluster_and_each_fires_under_its_fault() {
    close_network();
    let safe = tempfile::tempdir().unwrap();
    let backups = safe.path().join("backups");
    fs::create_dir(&backups).unwrap();
    let backup_to = format!("--server-arg=--backup-to={}", backups.display());
    let flags = ["--workers=3", "--server-arg=--memory-budget=128MiB", "--server-arg=--backup-every=10s", &backup_to];
    let cluster = Cluster::up(program(), &flags);
    add_image(&cluster, "busybox");
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("apply -f -", OBJECTS);
    kubectl.ok("-n shop wait pod/db --for=condition=Ready --timeout=180s");
    succeed(Command::new(program()).args(["volume", "backup", "data", "-n", "shop", "--dir"]).arg(cluster.dir()));

    let mut prometheus = Prometheus::start(&cluster);
    prometheus.has("count(count_over_time(up[5m]) >= 18) == count(up) and min(up) == 1");
    prometheus.has("count(etcd_server_has_leader{job='etcd'}) == 3");
    let fired = format!("count_over_time(ALERTS{{alertstate='firing',alertname!~'{EXPECTED}'}}[1h])");
    assert_eq!(prometheus.query(&fired), json!([]));
    let rules = prometheus.get("rules", "")["groups"].to_string();
    assert!(!rules.contains(r#""health":"err""#), "{rules}");

    kubectl.ok("-n shop exec db -- touch /data/grow");
    prometheus.fires("KontikiContainerOutOfMemory", "namespace='shop',pod='db'");
    kubectl.ok("-n shop create ingress web --rule=shop.example/=web:80 --annotation=kontiki.io/acme=true");
    prometheus.fires("KontikiACMECertificateFailing", "namespace='shop',name='web'");
    backups_fail(&cluster, &mut prometheus, &backups);
    memory_runs_out(&cluster, &mut prometheus);
    machines_sicken(&cluster, &mut prometheus);
    cluster.signal("w2", "agent", Signal::SIGKILL);
    prometheus.fires("KontikiProblem", "subject='machine/w2'");
    masters_fail(&cluster, &mut prometheus);
    certificates_age(&cluster, &mut prometheus);
    assert_eq!(prometheus.untried, BTreeSet::new());
}

fn backups_fail(cluster: &Cluster, prometheus: &mut Prometheus, backups: &Path) {
    fs::rename(backups, backups.with_extension("unmounted")).expect("the directory moves");
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("-n shop annotate pvc data --overwrite backup.kontiki.io/request=again");
    kubectl.with_input(
        "create -f -",
        "{apiVersion: kontiki.io/v1, kind: BackupRehearsal, metadata: {name: all}, spec: {}}",
    );
    prometheus.fires("KontikiBackupFailing", "");
    prometheus.fires("KontikiVolumeBackupFailing", "namespace='shop',persistentvolumeclaim='data'");
    prometheus.fires("KontikiBackupRehearsalFailed", "name='all'");
}

fn memory_runs_out(cluster: &Cluster, prometheus: &mut Prometheus) {
    let (kubectl, file) = (cluster.kubectl("kubectl"), cluster.dir().join("large"));
    fs::write(&file, "x".repeat(500_000)).expect("a file is written");
    let create = |number| run(kubectl.command(&format!("create configmap large-{number} --from-file")).arg(&file));
    let refusal = (0..40).map(create).find(|said| !said.success).expect("the objects have 16 MiB");
    assert!(refusal.err.contains("memory"), "{}", refusal.all());
    prometheus.fires("KontikiMemoryBudgetTight", "");
    prometheus.fires("KontikiMemoryBudgetRefusesWrites", "of='objects'");
}

fn machines_sicken(cluster: &Cluster, prometheus: &mut Prometheus) {
    let netns = format!("kontiki-{}-w3", cluster.tag());
    let nft = |script: &str| succeed(Command::new("ip").args(["netns", "exec", &netns, "nft", script]));
    nft("table ip narrow { chain faults { type filter hook forward priority 0; meta length > 1000 drop; }; }");
    let clock = cluster.dir().join("hosts/m3/clock");
    fs::write(&clock, "7200000").expect("a file is written");
    fs::write(cluster.host_dir("m1", "server").join("data/member.json"), "damaged").expect("a file is written");
    prometheus.fires("KontikiNodeLosesPackets", "peer='w3',symptom='large-packets'");
    prometheus.fires("KontikiMasterImpaired", "master='m3'");
    prometheus.fires("KontikiMasterFilesDamaged", "");
    eventually_blocking(TIMEOUT, || {
        let said = cluster.kontiki_said("why", &[]).all();
        let parts = ["machine w3 passes small packets", "machine m3 has a clock", "master m1 found damaged files"];
        if parts.iter().all(|part| said.contains(part)) { Ok(()) } else { Err(said) }
    });
    nft("delete table ip narrow");
    fs::remove_file(clock).expect("it was written");
}

fn masters_fail(cluster: &Cluster, prometheus: &mut Prometheus) {
    cluster.signal("m3", "server", Signal::SIGKILL);
    prometheus.fires("KontikiMasterDown", "master='m3'");
    assert_eq!(prometheus.query("ALERTS{alertname='KontikiMasterDown',master!='m3',alertstate='firing'}"), json!([]));
    cluster.signal("m2", "server", Signal::SIGKILL);
    prometheus.fires("KontikiNoQuorum", "");
    prometheus.has("kontiki_master_has_quorum == 0");
    cluster.kontiki("up", &[]);
    prometheus
        .has("count(kontiki_master_has_quorum == 1) == 3 unless on () ALERTS{alertname=~'.*(NoQuorum|MasterDown)'}");
}

/// The clocks move, and a directory takes the place of a certificate, so that no new one can be written.
fn certificates_age(cluster: &Cluster, prometheus: &mut Prometheus) {
    let follower = if cluster.leader() == "m3" { "m2" } else { "m3" };
    let age = |host: &str, days: u64| {
        fs::write(cluster.dir().join("hosts").join(host).join("clock"), (days * DAY_MILLIS).to_string())
            .expect("a file is written");
    };
    for (host, role, file) in [(follower, "server", "pki/store.crt"), ("w1", "agent", "pki/client.crt")] {
        let path = cluster.host_dir(host, role).join(file);
        fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).expect("the file is replaced");
    }
    // A master whose clock differs from the others' would leave Prometheus' targets.
    for host in ["m1", "m2", "m3", "w1"] {
        age(host, 300);
    }
    prometheus.fires("KontikiMasterCertificateNotRenewed", "");
    prometheus.fires("KontikiNodeCertificateNotRenewed", "node='w1'");
    for host in ["m1", "m2", "m3"] {
        age(host, 3400);
    }
    prometheus.fires("KontikiCAExpiring", "");
}

struct Prometheus {
    process: Child,
    /// Kontiki's alerts that no fault has raised yet.
    untried: BTreeSet<String>,
}

impl Prometheus {
    fn start(cluster: &Cluster) -> Self {
        let dir = cluster.dir();
        let values = succeed(Command::new(program()).args(["monitoring", "values"]));
        let Stack { mut groups, masters, nodes } = Stack::of(&values, &dir);
        let mut untried = BTreeSet::new();
        for rule in groups.iter_mut().flat_map(|group| group["rules"].as_array_mut().expect("a group has rules")) {
            untried.extend(rule["alert"].as_str().filter(|name| name.starts_with("Kontiki")).map(str::to_owned));
            if let Some(pending) = rule.get_mut("for") {
                *pending = PENDING.into();
            }
        }
        for group in &mut groups {
            group.as_object_mut().expect("a group").remove("interval");
        }
        // It outlasts the clocks that are moved.
        let token = cluster.kubectl("kubectl").ok("create token prometheus --duration=90000h");
        let jobs = masters.iter().map(|it| ("apiserver", it)).chain(nodes.iter().map(|it| ("kubelet", it)));
        let jobs = Vec::from_iter(jobs.map(|(job, endpoint)| scrape_config(cluster, job, endpoint, token.trim())));
        let global = json!({"scrape_interval": "4s", "evaluation_interval": "4s"});
        let config = json!({"global": global, "rule_files": ["rules.*"], "scrape_configs": jobs});
        fs::write(dir.join("prometheus.json"), config.to_string()).expect("a file is written");

        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/bin/prometheus");
        let mut command = Command::new(program);
        command.current_dir(&dir).args(["--config.file=prometheus.json", "--web.listen-address", ADDRESS]);
        command.arg("--log.level=warn");
        let process = command.spawn().expect("Prometheus is missing: run `tools/install/install-programs prometheus`");
        let prometheus = Self { process, untried };
        // The shortened rules would fire before the first scrape.
        prometheus.has(&format!("sum(up) == {}", 3 + 3 * nodes.len()));
        fs::write(dir.join("rules.json"), json!({"groups": groups}).to_string()).expect("a file is written");
        kill(Pid::from_raw(prometheus.process.id().cast_signed()), Signal::SIGHUP).expect("it runs");
        prometheus
    }

    /// The data of a response; null if there is none.
    fn get(&self, path: &str, query: &str) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", "30", "--get", "--data-urlencode"]);
        let said = run(curl.arg(format!("query={query}")).arg(format!("http://{ADDRESS}/api/v1/{path}")));
        serde_json::from_str::<Value>(&said.out).unwrap_or_default()["data"].take()
    }

    fn query(&self, query: &str) -> Value {
        self.get("query", query)["result"].take()
    }

    /// Waits until a query has a result.
    fn has(&self, query: &str) {
        eventually_blocking(TIMEOUT, || match self.query(query)[0].is_object() {
            true => Ok(()),
            false => Err(format!("no {query}\nup: {}\nalerts: {}", self.query("up"), self.query("ALERTS"))),
        });
    }

    /// Waits until an alert fires with these labels, and checks that its description could be filled in.
    fn fires(&mut self, alert: &str, labels: &str) {
        self.has(&format!("ALERTS{{alertname='{alert}',alertstate='firing',{labels}}}"));
        let alerts = self.get("alerts", "").to_string();
        assert!(!alerts.contains("error expanding template"), "{alerts}");
        self.untried.remove(alert);
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// The groups of rules, and the endpoints of the ServiceMonitors for masters and nodes.
struct Stack {
    groups: Vec<Value>,
    masters: Vec<Value>,
    nodes: Vec<Value>,
}

impl Stack {
    fn of(values: &str, dir: &Path) -> Self {
        let list = |value: &Value| value.as_array().expect("a list").clone();
        let Some(chart) = std::env::var_os("KONTIKI_PROMETHEUS_CHART") else {
            let values: Value = serde_saphyr::from_str(values).expect("it is YAML");
            return Self {
                groups: list(&values["additionalPrometheusRulesMap"]["kontiki"]["groups"]),
                masters: vec![values["kubeApiServer"]["serviceMonitor"].clone()],
                nodes: ["/metrics", "/metrics/cadvisor"]
                    .map(|path| json!({"path": path, "honorLabels": true}))
                    .to_vec(),
            };
        };
        fs::write(dir.join("values.yaml"), values).expect("a file is written");
        let mut helm = Command::new("helm");
        helm.env("HOME", dir).args(["template", "stack"]).arg(chart).arg("--values").arg(dir.join("values.yaml"));
        let rendered = succeed(&mut helm);
        let of_kind = |kind: &str| -> Vec<Value> {
            let documents = rendered.split("\n---\n").filter(|text| text.contains(&format!("\nkind: {kind}\n")));
            documents.map(|text| serde_saphyr::from_str(text).expect("it is YAML")).collect()
        };
        let monitors = of_kind("ServiceMonitor");
        let endpoints = |suffix: &str| {
            let monitor = monitors.iter().find(|it| it["metadata"]["name"].as_str().expect("a name").ends_with(suffix));
            list(&monitor.expect("the chart has this ServiceMonitor")["spec"]["endpoints"])
        };
        let groups = of_kind("PrometheusRule").iter().flat_map(|object| list(&object["spec"]["groups"])).collect();
        Self { groups, masters: endpoints("-apiserver"), nodes: endpoints("-kubelet") }
    }
}

/// Like the operator, it labels each target with the namespace of its Service.
fn scrape_config(cluster: &Cluster, job: &str, endpoint: &Value, token: &str) -> Value {
    let set = |label: &str, value: &str| json!({"target_label": label, "replacement": value});
    let copy = |from: &str, label: &str| json!({"source_labels": [from], "target_label": label});
    let (role, namespace, own) = if job == "apiserver" {
        let label = "__meta_kubernetes_service_label_component";
        ("endpoints", "default", json!({"source_labels": [label], "regex": job, "action": "keep"}))
    } else {
        ("node", "kube-system", copy("__meta_kubernetes_node_name", "node"))
    };
    let relabelings = endpoint.get("metricRelabelings").map_or_else(|| "[]".to_owned(), Value::to_string);
    let relabelings = relabelings.replace("sourceLabels", "source_labels").replace("targetLabel", "target_label");
    let path = endpoint["path"].as_str().unwrap_or("/metrics");
    let mut tls = json!({"ca_file": cluster.host_dir("m1", "server").join("pki/cluster-ca.crt")});
    if let Some(name) = endpoint["tlsConfig"].get("serverName") {
        tls["server_name"] = name.clone();
    }
    json!({
        "job_name": format!("{job}{path}"), "scheme": "https", "metrics_path": path, "tls_config": tls,
        "authorization": {"credentials": token}, "honor_labels": endpoint["honorLabels"] == true,
        "kubernetes_sd_configs": [{"role": role, "kubeconfig_file": cluster.dir().join("kubeconfig")}],
        "relabel_configs": [own, set("job", job), set("namespace", namespace), copy("__metrics_path__", "metrics_path")],
        "metric_relabel_configs": serde_json::from_str::<Value>(&relabelings).expect("it is JSON"),
    })
}
