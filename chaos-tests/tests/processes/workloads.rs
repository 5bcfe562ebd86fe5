//! Jobs, DaemonSets and CronJobs with real pods and kubectl. `kontiki/master/tests/cluster/workloads.rs` has their other rules.

use std::{collections::BTreeSet, fs};

use chaos_tests::{Cluster, cluster::TIMEOUT};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

use crate::program;

const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/manifests");

/// The user's manifest, but for images that need a registry: with the built-in one, and a program that this one has.
fn manifest(name: &str, image: &str, program: Option<(&str, &str)>) -> String {
    let text = fs::read_to_string(format!("{MANIFESTS}/{name}.yaml")).expect("the manifest");
    let (image, demo) = (format!("image: {image}\n"), "image: kontiki.io/demo:1\n");
    assert!(text.contains(&image), "{text}");
    let text = text.replace(&image, demo);
    program.map_or(text.clone(), |(before, after)| {
        assert!(text.contains(before), "{text}");
        text.replace(before, after)
    })
}

/// The count of a pod takes three writes, and a leader may be gone after each of them.
#[test]
fn every_pod_of_a_job_counts_once_though_its_leaders_are_killed() {
    let cluster = Cluster::up(program(), &[]);
    let kubectl = cluster.kubectl("kubectl");
    let job = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: many}
spec:
  completions: 40
  parallelism: 8
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "kontiki.io/demo:1", command: [/demo, exit, "0"]}]
"#;
    kubectl.with_input("apply -f -", job);
    for share in [5, 20] {
        eventually_blocking(TIMEOUT, || {
            let succeeded = kubectl.read("get job many -o jsonpath={.status.succeeded}");
            if succeeded.parse::<u32>().is_ok_and(|count| count >= share) { Ok(()) } else { Err(succeeded) }
        });
        let leader = cluster.leader();
        cluster.signal(&leader, "server", Signal::SIGKILL);
        cluster.kontiki("up", &[]);
    }
    kubectl.ok("wait --for=condition=complete job/many --timeout=120s");
    assert_eq!(kubectl.read("get job many -o jsonpath={.status.succeeded},{.status.failed}"), "40,");
    let pods = kubectl.read("get pods -l job-name=many -o name");
    assert_eq!(pods.lines().count(), 40, "none was made in vain");
}

pub(crate) fn a_job_runs_to_its_end(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let calculation = r#"command: ["perl", "-Mbignum=bpi", "-wle", "print bpi(2000)"]"#;
    let command = (calculation, r#"command: ["/demo", "env"]"#);
    kubectl.with_input("apply -f -", &manifest("job", "perl", Some(command)));
    kubectl.ok("wait --for=condition=complete job/pi --timeout=60s");
    let status = kubectl.read("get job pi -o jsonpath={.status.succeeded},{.status.active},{.status.completionTime}");
    assert!(status.starts_with("1,,2"), "{status}");
    assert!(kubectl.ok("logs job/pi").contains("DEMO_VERSION=1"));
    let finalizers = kubectl.read("get pods -l job-name=pi -o jsonpath={.items[*].metadata.finalizers}");
    assert_eq!(finalizers, "", "who is counted is let go");
    assert!(kubectl.ok("get job pi").contains("Complete   1/1"));
    assert!(kubectl.ok("describe job pi").contains("Completed"));
}

pub(crate) fn every_index_is_completed(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let job = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: parts}
spec:
  completions: 3
  parallelism: 3
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      containers: [{name: part, image: "kontiki.io/demo:1", command: [/demo, env]}]
"#;
    kubectl.with_input("apply -f -", job);
    kubectl.ok("wait --for=condition=complete job/parts --timeout=60s");
    assert_eq!(kubectl.read("get job parts -o jsonpath={.status.completedIndexes}"), "0-2");
    for index in 0..3 {
        let selector = format!("job-name=parts,batch.kubernetes.io/job-completion-index={index}");
        let logs = kubectl.ok(&format!("logs -l {selector} --tail=-1"));
        assert!(logs.contains(&format!("JOB_COMPLETION_INDEX={index}")), "{logs}");
        let hostname = kubectl.read(&format!("get pods -l {selector} -o jsonpath={{.items[*].spec.hostname}}"));
        assert_eq!(hostname, format!("parts-{index}"));
    }
}

pub(crate) fn a_daemon_set_rolls_forward_and_back(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let within = |words: &str| kubectl.ok(&format!("-n kube-system {words}"));
    let daemons = "daemonset/fluentd-elasticsearch";
    let image = "k8s.gcr.io/fluentd-elasticsearch:1.20";
    kubectl.with_input("apply -f -", &manifest("daemonset", image, None));
    within(&format!("rollout status {daemons} --timeout=60s"));
    let runs_everywhere = |image: &str| {
        let fields = "{.items[*].spec.nodeName},{.items[*].spec.containers[0].image}";
        eventually_blocking(TIMEOUT, || {
            let pods =
                kubectl.read(&format!("get pods -n kube-system -l name=fluentd-elasticsearch -o jsonpath={fields}"));
            if pods == format!("w1,{image}") { Ok(()) } else { Err(pods) }
        });
    };
    runs_everywhere("kontiki.io/demo:1");
    within(&format!("set image {daemons} fluentd-elasticsearch=kontiki.io/demo:2"));
    within(&format!("rollout status {daemons} --timeout=60s"));
    runs_everywhere("kontiki.io/demo:2");
    let history = within(&format!("rollout history {daemons}"));
    assert!(history.contains("\n1 ") && history.contains("\n2 "), "{history}");
    within(&format!("rollout undo {daemons}"));
    within(&format!("rollout status {daemons} --timeout=60s"));
    runs_everywhere("kontiki.io/demo:1");
    let revisions = within("get controllerrevisions -o jsonpath={.items[*].revision}");
    assert_eq!(revisions.split_whitespace().collect::<BTreeSet<_>>(), BTreeSet::from(["2", "3"]));
    within(&format!("delete {daemons}"));
}

pub(crate) fn a_suspended_cron_job_can_be_run_by_hand(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let cron_job = r#"
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "@every 1s"
  suspend: true
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: c, image: "kontiki.io/demo:1", command: [/demo, exit, "0"]}]
"#;
    kubectl.with_input("apply -f -", cron_job);
    kubectl.ok("create job by-hand --from=cronjob/tick");
    kubectl.ok("wait --for=condition=complete job/by-hand --timeout=60s");
    let jobs = kubectl.read("get jobs -o name");
    assert!(!jobs.contains("/tick-"), "{jobs}");
}
