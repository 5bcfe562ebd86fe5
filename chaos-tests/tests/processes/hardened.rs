//! The hardened configuration, taken from the page "Security model", does what that page says.

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
    offline::close_network,
};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

const PAGE: &str = include_str!("../../../docs/explanation/security-model.md");
const AUDIT_PAGE: &str = include_str!("../../../docs/how-to/audit.md");
const TENANT: &str = "--as=alice --as-group=shop-developers -n shop";
const NODE: &str = "--as=system:node:w1 --as-group=system:nodes";
const IMAGE: &str = "kontiki.io/demo:1";

/// The contents of a page's fenced blocks.
fn blocks(page: &str) -> Vec<&str> {
    page.split("```").skip(1).step_by(2).filter_map(|block| Some(block.split_once('\n')?.1)).collect()
}

/// A configuration file as flags of `kontiki up`, whose hosts read none.
fn flags(role: &str, file: &str) -> Vec<String> {
    let settings: BTreeMap<String, Value> = serde_saphyr::from_str(file).expect("the block is YAML");
    let flag = |(key, value): (String, Value)| match value {
        Value::Bool(true) => format!("--{role}-arg=--{key}"),
        value => format!("--{role}-arg=--{key}={}", value.to_string().replace(['"', '[', ']'], "")),
    };
    settings.into_iter().map(flag).collect()
}

#[test]
fn the_hardened_configuration_does_what_its_page_says() {
    let [masters, nodes, commands, once, tenant] = blocks(PAGE)[..] else { panic!("the page has five blocks") };
    let files = tempfile::tempdir().expect("a directory");
    fs::write(files.path().join("audit.yaml"), blocks(AUDIT_PAGE)[0]).expect("a file");
    let masters = masters.replace("/etc/kontiki", &files.path().display().to_string());
    let flags = [flags("server", &masters), flags("agent", nodes)].concat();
    let flags: Vec<&str> =
        ["--machines=1", "--workers=1"].into_iter().chain(flags.iter().map(String::as_str)).collect();
    close_network();
    let cluster = Cluster::up(program(), &flags);
    let kubectl = cluster.kubectl("kubectl");

    let before = cluster.kontiki_said("doctor", &["--hardened"]);
    for check in
        ["ok       masters       all 1", "FAILED   encryption", "FAILED   helm", "FAILED   proxies", "FAILED   tenants"]
    {
        assert!(before.code == Some(1) && before.out.contains(check), "{check}:\n{}", before.all());
    }
    for line in commands.lines() {
        kubectl.ok(line.strip_prefix("kubectl ").expect("a command of kubectl"));
    }
    kubectl.with_input("apply -f -", once);
    kubectl.with_input("apply -f -", tenant);
    eventually_blocking(TIMEOUT, || {
        let said = cluster.kontiki_said("doctor", &["--hardened"]);
        if said.success { Ok(()) } else { Err(said.all()) }
    });

    kubectl.ok("create secret generic marker --from-literal=text=marker-of-a-secret");
    kubectl.ok("create configmap marker --from-literal=text=marker-of-a-map");
    a_tenant_stays_in_its_namespace(&kubectl, files.path());
    a_pod_is_confined(&kubectl);
    a_worker_gets_no_administrators_token(&kubectl);
    files_hold_no_secret(&cluster);
    // The policy does not keep the namespace's controller from its work.
    kubectl.ok("delete pods --all -n shop --now");
    kubectl.ok("delete namespace shop --timeout=120s");
}

fn is_refused(kubectl: &Kubectl, words: &str, why: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(words));
        if !said.success && said.err.contains(why) { Ok(()) } else { Err(format!("{words}: {}", said.all())) }
    });
}

fn a_tenant_stays_in_its_namespace(kubectl: &Kubectl, dir: &Path) {
    let refused = |words: &str, why: &str| is_refused(kubectl, &format!("{TENANT} {words}"), why);
    refused("get secret marker -n default", "cannot get");
    refused("label namespace shop --overwrite pod-security.kubernetes.io/enforce=privileged", "cannot patch");
    refused("delete quota tenant", "cannot delete");
    refused("delete networkpolicy tenant --dry-run=server", "only administrators");
    refused(&format!("run bold --image={IMAGE} --privileged --dry-run=server"), "violates PodSecurity");
    refused("create service nodeport web --tcp=80 --dry-run=server", "exceeded quota");
    let security = json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let containers = json!([{"name": "c", "image": IMAGE, "securityContext": security}]);
    let pod = json!({"priorityClassName": "system-node-critical", "containers": containers});
    let service = json!({"ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]});
    let storage = json!({"requests": {"storage": "1Mi"}});
    let claim = json!({"storageClassName": "local-path", "accessModes": ["ReadWriteOnce"], "resources": storage});
    for (kind, spec, why) in [
        ("Pod", pod, "exceeded quota: no-system-priorities"),
        ("Service", service, "external IPs"),
        ("PersistentVolumeClaim", claim, "exceeded quota"),
    ] {
        let (file, object) =
            (dir.join(kind), json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec}));
        fs::write(&file, object.to_string()).expect("a file");
        refused(&format!("create --dry-run=server -f {}", file.display()), why);
    }
}

fn a_pod_is_confined(kubectl: &Kubectl) {
    let security = json!({
        "runAsNonRoot": true, "runAsUser": 1000, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let start = |who: &str, name: &str, node: &str| {
        let spec =
            json!({"nodeName": node, "containers": [{"name": "c", "image": IMAGE, "securityContext": security}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        kubectl.with_input(&format!("{who} create -f -"), &pod.to_string());
    };
    let pods = [(TENANT, "web", "w1"), (TENANT, "db", "m1"), ("-n default", "other", "w1")];
    pods.iter().for_each(|(who, name, node)| start(who, name, node));
    let [web, db, other] = pods.map(|(who, name, _)| {
        kubectl.ok(&format!("{who} wait pod/{name} --for=condition=Ready --timeout=120s"));
        kubectl.ok(&format!("{who} get pod/{name} -o jsonpath={{.status.podIP}}"))
    });
    let get = |from: &str, address: &str, seconds: &str| {
        let exec = kubectl.command(&format!("exec {from} -- /demo get http://{address}:8080/"));
        let variables = exec.get_envs().filter_map(|(name, value)| Some((name, value?)));
        run(Command::new("timeout").arg(seconds).arg(exec.get_program()).args(exec.get_args()).envs(variables))
    };
    for (from, address) in [("-n shop web", &db), ("other", &other)] {
        eventually_blocking(TIMEOUT, || {
            Some(get(from, address, "20")).filter(|it| !it.success).map_or(Ok(()), |it| Err(it.all()))
        });
    }
    for (from, address) in [("-n shop web", &other), ("other", &web)] {
        let said = get(from, address, "2");
        assert_eq!(said.code, Some(124), "{from} is not kept from {address}: {}", said.all());
    }
    let status = kubectl.ok(&format!("{TENANT} exec web -- /demo id"));
    for line in ["Seccomp:\t2", "NoNewPrivs:\t1", "CapBnd:\t0000000000000000"] {
        assert!(status.contains(line), "{line}:\n{status}");
    }
}

fn a_worker_gets_no_administrators_token(kubectl: &Kubectl) {
    is_refused(kubectl, &format!("{NODE} get secret marker"), "Forbidden");
    for label in ["node-role.kubernetes.io/control-plane=", "node-restriction.kubernetes.io/edge=true"] {
        is_refused(kubectl, &format!("{NODE} label node w1 {label}"), "not allowed to modify labels");
    }
    // The image has no Helm, so every attempt fails. Without the guard, the only node that is left would get the Job.
    kubectl.ok("cordon m1");
    let (metadata, spec) = (json!({"name": "web"}), json!({"chartContent": "AAAA", "jobImage": IMAGE}));
    let chart = json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": metadata, "spec": spec});
    kubectl.with_input("-n kube-system create -f -", &chart.to_string());
    let shows = |path: &str, text: &str| {
        eventually_blocking(TIMEOUT, || {
            let found = kubectl
                .read(&format!("-n kube-system get pods -l helmcharts.helm.cattle.io/chart=web -o jsonpath={path}"));
            if found == text { Ok(()) } else { Err(found) }
        });
    };
    shows("{.items[*].status.conditions[0].reason}", "Unschedulable");
    kubectl.ok("uncordon m1");
    shows("{.items[*].spec.nodeName}", "m1");
    is_refused(kubectl, "get clusterrolebinding kontiki:helm:kube-system:web", "NotFound");
    kubectl.ok("-n kube-system annotate helmchart web helmcharts.helm.cattle.io/unmanaged=true");
}

fn files_hold_no_secret(cluster: &Cluster) {
    let master = cluster.host_dir("m1", "server");
    let has = |dir: &str, text: &str| run(Command::new("grep").args(["-rqaF", text]).arg(master.join(dir))).success;
    assert!(has("audit", r#""username":"alice""#));
    assert!(has("backups", "age-encryption.org/v1"));
    assert!(has("data/wal", "marker-of-a-map"), "the log is not compressed, so a search finds what it holds");
    // The second is the first in base64.
    for secret in ["marker-of-a-secret", "bWFya2VyLW9mLWEtc2VjcmV0"] {
        assert!(!has("data/wal", secret) && !has("audit", secret), "{secret}");
    }
}
