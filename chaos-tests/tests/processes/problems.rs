//! Every problem is equally loud in `why`, `status`, `doctor` and the metrics, and every list has a JSON form.

use std::process::Command;

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{Said, run},
};
use serde_json::Value;
use testing::eventually_blocking;

use crate::program;

const OBJECTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: db, namespace: shop},
 spec: {terminationGracePeriodSeconds: 1, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: db, image: 'kontiki.io/demo:1', command: [/missing], volumeMounts: [{name: data, mountPath: /data}]}]}}
";
const METRIC: &str = r#"kontiki_volume_backup_failing{namespace="shop",persistentvolumeclaim="data"}"#;

fn kontiki(cluster: &Cluster, words: &str) -> Said {
    run(Command::new(program()).args(words.split(' ')).arg("--dir").arg(cluster.dir()))
}

/// Waits until a command has this exit code, and prints all of these parts.
fn says(cluster: &Cluster, words: &str, code: i32, parts: &[&str]) {
    eventually_blocking(TIMEOUT, || {
        let said = kontiki(cluster, words);
        let is_right = said.code == Some(code) && parts.iter().all(|part| said.all().contains(part));
        if is_right { Ok(()) } else { Err(format!("kontiki {words} ended with {:?}:\n{}", said.code, said.all())) }
    });
}

/// Waits until all three commands name a problem.
pub(crate) fn all_name(cluster: &Cluster, problem: &str) {
    says(cluster, "why", 1, &[problem]);
    says(cluster, "doctor", 1, &[problem]);
    says(cluster, "status", 0, &["Problems: ", problem]);
}

/// The user may see the masters, the nodes and what the role `view` allows.
fn what_a_user_may_not_see_is_not_called_fine(cluster: &Cluster) {
    let (kubectl, file) = (cluster.kubectl("kubectl"), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(file.path(), kontiki(cluster, "kubeconfig --user onlooker").out).expect("it is written");
    kubectl.ok("create clusterrole onlooker-masters --verb=get --non-resource-url=/kontiki/v1/store/status");
    kubectl.ok("create clusterrole onlooker-nodes --verb=list --resource=nodes");
    for role in ["view", "onlooker-masters", "onlooker-nodes"] {
        kubectl.ok(&format!("create clusterrolebinding onlooker-{role} --clusterrole={role} --user=onlooker"));
    }
    for (words, code, part) in [
        ("why", 1, "may not test nodes"),
        ("doctor", 1, "may not test nodes"),
        ("status", 0, "may not test nodes"),
        ("why -n kube-public", 0, "httproutes"),
    ] {
        eventually_blocking(TIMEOUT, || {
            let said = run(Command::new(program()).args(words.split(' ')).arg("--kubeconfig").arg(file.path()));
            assert!(!said.out.contains("Nothing"), "{}", said.out);
            if said.code == Some(code) && said.out.contains(part) { Ok(()) } else { Err(format!("{words}: {said:?}")) }
        });
    }
}

fn has_metric(cluster: &Cluster, value: u8) {
    eventually_blocking(TIMEOUT, || {
        let metrics = cluster.kubectl("kubectl").ok("get --raw /metrics");
        let series = metrics.lines().find_map(|line| line.strip_prefix(METRIC)).map(str::trim);
        if series == Some(&value.to_string()) { Ok(()) } else { Err(format!("{METRIC} is {series:?}")) }
    });
}

pub(crate) fn a_failing_backup_is_reported_everywhere_until_it_is_mended(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("apply -f -", OBJECTS);
    let warned = run(&mut kubectl.command("-n shop annotate pvc data backup.kontiki.io/evry=1h"));
    assert!(warned.success && warned.err.contains("did you mean backup.kontiki.io/every?"), "{}", warned.all());
    says(
        cluster,
        "why -n shop",
        1,
        &["pod/db: ", "backup.kontiki.io/evry is unknown", "Problems in namespace shop: 2."],
    );
    says(cluster, "doctor", 0, &["warning  workloads     pod/db in namespace shop: "]);

    // The masters have no --backup-to.
    kubectl.ok("-n shop annotate pvc data backup.kontiki.io/evry- backup.kontiki.io/request=1");
    let failure = "persistentvolumeclaim/data in namespace shop: is not being backed up";
    says(cluster, "doctor", 1, &[&format!("FAILED   volumes       {failure}"), "--backup-to"]);
    says(cluster, "why", 1, &[failure]);
    says(cluster, "status", 0, &[failure, "pod/db in namespace shop: "]);
    has_metric(cluster, 1);
    kubectl.ok("-n shop wait volumebackuppolicy/data --for=condition=Ready=False");
    let metrics = kubectl.ok("get --raw /metrics");
    assert!(metrics.contains(r#"kontiki_object_failing{resource="volumebackuppolicies",namespace="shop",name="data""#));
    assert!(kubectl.ok("explain volumebackuppolicy.spec.keep").contains("How many of the newest backups"));
    every_list_has_a_json_form(cluster);

    kubectl.ok("-n shop annotate pvc data backup.kontiki.io/request-");
    kubectl.ok("-n shop delete pod db");
    says(cluster, "doctor", 0, &["ok       volumes"]);
    says(cluster, "why -n shop", 0, &["Nothing in namespace shop is broken."]);
    says(cluster, "why -n shpo", 1, &["not found"]);
    has_metric(cluster, 0);
    what_a_user_may_not_see_is_not_called_fine(cluster);
    kubectl.ok("delete namespace shop --wait=false");
}

fn every_list_has_a_json_form(cluster: &Cluster) {
    assert!(kontiki(cluster, "revoke user mallory").success && kontiki(cluster, "backup save").success);
    assert!(kontiki(cluster, "token create --uses 7").success);
    for (words, pointer, part) in [
        ("token list", "/items", r#""usesLeft":7"#),
        ("revoke list", "/items", r#""name":"mallory""#),
        ("image list", "/items", r#""reference":"kontiki.io/demo:1""#),
        ("backup list", "/items/0/name", ".tar.age"),
        ("volume list", "/items/0/backupError", "--backup-to"),
        ("volume backups data -n shop", "/error", "--backup-to"),
        ("upgrade --status", "/summary", "has not upgraded"),
        ("network encryption", "/items/0", r#""enforced":false"#),
        ("status", "/problems/items/0/topic", "volumeBackup"),
        ("why", "/problems", r#""cause":"backup""#),
    ] {
        let said = kontiki(cluster, &format!("{words} -o json"));
        let report: Value = serde_json::from_str(&said.out).unwrap_or_else(|_| panic!("{words}: {}", said.all()));
        assert!(report.pointer(pointer).is_some_and(|found| found.to_string().contains(part)), "{words}: {report:#}");
    }
    let faults = run(Command::new(program()).args(["chaos", "list", "-o", "json"]));
    assert!(
        serde_json::from_str::<Value>(&faults.out).is_ok_and(|it| it["items"][0]["name"].is_string()),
        "{}",
        faults.all()
    );
}
