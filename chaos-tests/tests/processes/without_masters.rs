//! A node restarts its pods from its checkpoint while no master responds, except those that may run elsewhere.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::Command,
    time::Duration,
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use testing::{eventually_blocking, reachability::inside};

use crate::{dns_process, program};

const PASSWORD: &str = "correct-horse-battery-staple";
/// They start from the checkpoint.
const STARTED: [&str; 3] = ["web", "guarded", "willing-0"];
/// They wait for a master.
const HELD: [&str; 3] = ["db-0", "fenced", "single"];

/// The process of the pod with this name.
pub(crate) fn process(cluster: &Cluster, pod: &str) -> Option<Pid> {
    let (tag, variable) = (cluster.tag(), format!("WHO={pod}\0"));
    let has = |pid: &i32, file: &str, text: &str| {
        fs::read(format!("/proc/{pid}/{file}")).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
    };
    let mut pids = fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(|pid| has(pid, "cgroup", &tag) && has(pid, "environ", &variable)).map(Pid::from_raw)
}

#[track_caller]
pub(crate) fn started(cluster: &Cluster, pod: &str, not_as: Option<Pid>) -> Pid {
    let found = || process(cluster, pod).filter(|pid| Some(*pid) != not_as);
    eventually_blocking(TIMEOUT, || found().ok_or(format!("{pod} does not run")))
}

#[track_caller]
pub(crate) fn logged(cluster: &Cluster, texts: &[&str]) {
    eventually_blocking(TIMEOUT, || {
        let log = fs::read_to_string(cluster.dir().join("hosts/w1/agent.log")).expect("the agent's log");
        let has_line = log.lines().any(|line| texts.iter().all(|text| line.contains(text)));
        has_line.then_some(()).ok_or(format!("no line has {texts:?}"))
    });
}

/// Stops the agent first, so that its checkpoint is certain to be current.
fn power_off(cluster: &Cluster) {
    cluster.signal("w1", "agent", Signal::SIGTERM);
    eventually_blocking(TIMEOUT, || if cluster.runs("w1", "agent") { Err("the agent runs") } else { Ok(()) });
    cluster.power_off("w1");
}

fn pod(name: &str, annotations: &Value) -> Value {
    let who = json!({ "name": "WHO", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } });
    let container = json!({ "name": "a", "image": "kontiki.io/demo:1", "env": [who] });
    let metadata = json!({ "name": name, "labels": { "app": name }, "annotations": annotations });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": { "containers": [container] } })
}

fn objects() -> Value {
    let (none, annotated) = (json!({}), |value| json!({ "kontiki.io/start-without-masters": value }));
    let object = |version, kind, name, field: &str, value| json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, field: value });
    let stateful = |name, annotations| {
        let pod = pod(name, annotations);
        let template = json!({ "metadata": pod["metadata"], "spec": pod["spec"] });
        let spec = json!({ "selector": { "matchLabels": { "app": name } }, "template": template });
        object("apps/v1", "StatefulSet", name, "spec", spec)
    };
    let (mut web, mut batch) = (pod("web", &none), pod("batch", &none));
    batch["spec"]["restartPolicy"] = json!("OnFailure");
    let container = &mut web["spec"]["containers"][0];
    container["envFrom"] = json!([{ "secretRef": { "name": "login" } }, { "configMapRef": { "name": "settings" } }]);
    container["volumeMounts"] =
        json!([{ "name": "login", "mountPath": "/login" }, { "name": "data", "mountPath": "/data" }]);
    web["spec"]["volumes"] = json!([
        { "name": "login", "secret": { "secretName": "login" } },
        { "name": "data", "persistentVolumeClaim": { "claimName": "data" } },
    ]);
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "16Mi" } } });
    let from_web = json!({ "from": [{ "podSelector": { "matchLabels": { "app": "web" } } }] });
    let policy = json!({ "podSelector": { "matchLabels": { "app": "guarded" } }, "ingress": [from_web] });
    json!({ "apiVersion": "v1", "kind": "List", "items": [
        object("v1", "Secret", "login", "stringData", json!({ "PASSWORD": PASSWORD })),
        object("v1", "ConfigMap", "settings", "data", json!({ "COLOUR": "green" })),
        object("v1", "PersistentVolumeClaim", "data", "spec", claim),
        object("networking.k8s.io/v1", "NetworkPolicy", "guard", "spec", policy),
        stateful("db", &none), stateful("willing", &annotated("true")),
        web, batch, pod("guarded", &none), pod("single", &annotated("false")),
        pod("fenced", &json!({ "kontiki.io/fence": "true" })),
    ] })
}

#[track_caller]
fn assert_has_its_references(web: Pid) {
    let environment = fs::read_to_string(format!("/proc/{web}/environ")).expect("the pod's environment");
    assert!(environment.contains(PASSWORD) && environment.contains("COLOUR=green"), "{environment}");
    let read = |path: &str| fs::read_to_string(format!("/proc/{web}/root/{path}")).expect(path);
    assert_eq!([read("login/PASSWORD"), read("data/row")], [PASSWORD, "kept"]);
    assert!(read("var/run/secrets/kubernetes.io/serviceaccount/token").starts_with("ey"));
}

fn connects(from: Pid, to: SocketAddr) -> bool {
    let namespace = PathBuf::from(format!("/proc/{from}/ns/net"));
    inside(&namespace, move || TcpStream::connect_timeout(&to, Duration::from_millis(300))).is_ok()
}

fn all_ready(kubectl: &Kubectl) {
    for pod in STARTED.iter().chain(&HELD) {
        kubectl.ok(&format!("wait pod/{pod} --for=create --for=condition=Ready --timeout=60s"));
    }
}

#[test]
fn a_node_goes_on_through_crashes_and_a_reboot() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let (kubectl, agent) = (cluster.kubectl("kubectl"), cluster.host_dir("w1", "agent"));
    let dns = dns_process::customize(&kubectl);
    kubectl.with_input("create -f -", &objects().to_string());
    all_ready(&kubectl);
    kubectl.ok("wait pod/batch --for=condition=Ready --timeout=60s");
    let field = |pod: &str, path: &str| kubectl.ok(&format!("get pod {pod} -o jsonpath={{{path}}}"));
    let guarded: SocketAddr = format!("{}:8080", field("guarded", ".status.podIP")).parse().expect("an address");
    let batch_namespace = agent.join("run/netns").join(field("batch", ".metadata.uid"));
    let web = started(&cluster, "web", None);
    fs::write(format!("/proc/{web}/root/data/row"), "kept").expect("the claim takes a file");
    fs::File::open(format!("/proc/{web}/root/data/row")).and_then(|file| file.sync_all()).expect("it is flushed");
    cluster.power_off("m1");

    kill(web, Signal::SIGKILL).expect("the container is killed");
    assert_has_its_references(started(&cluster, "web", Some(web)));
    kill(started(&cluster, "batch", None), Signal::SIGTERM).expect("the batch pod ends with 0");
    eventually_blocking(TIMEOUT, || if batch_namespace.exists() { Err("it is not torn down") } else { Ok(()) });

    power_off(&cluster);
    assert_eq!(run(Command::new("grep").args(["-rl", PASSWORD]).arg(&agent)).out, "", "a Secret is on the disk");
    fs::write(agent.join("state/network/addresses.json"), "").expect("as a loss of power may leave it");
    cluster.power_on("w1");

    let pids = STARTED.map(|pod| started(&cluster, pod, None));
    let [web, _, willing] = pids;
    assert_has_its_references(web);
    eventually_blocking(TIMEOUT, || connects(web, guarded).then_some(()).ok_or("not at its former address"));
    assert!(!connects(willing, guarded), "the policy is not enforced");
    dns_process::wait_for_names(&PathBuf::from(format!("/proc/{web}/ns/net")), dns);
    logged(&cluster, &["db-0", "its StatefulSet may have replaced it"]);
    logged(&cluster, &["pod_worker", "single", "starts only when a master responds"]);
    assert_eq!([HELD.as_slice(), &["batch"]].concat().iter().find(|pod| process(&cluster, pod).is_some()), None);

    cluster.power_on("m1");
    for pod in HELD {
        started(&cluster, pod, None);
    }
    kubectl.ok("wait pod/batch --for=jsonpath={.status.phase}=Succeeded --timeout=60s");
    kubectl.ok("wait pod/web --for=jsonpath={.status.containerStatuses[0].restartCount}=2 --timeout=60s");
    all_ready(&kubectl);
    assert_eq!(STARTED.map(|pod| started(&cluster, pod, None)), pids, "a healthy pod was restarted");

    cluster.power_off("m1");
    power_off(&cluster);
    fs::write(agent.join("state/checkpoint/list-services"), "KTCK").expect("the checkpoint is truncated");
    cluster.power_on("w1");
    logged(&cluster, &["the checkpoint is set aside", "list-services is damaged or truncated"]);
    assert_eq!(process(&cluster, "web"), None);
    cluster.power_on("m1");
    assert_has_its_references(started(&cluster, "web", None));
}
