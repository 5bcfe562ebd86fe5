//! The client that the tests keep for polling prints what kubectl prints, or leaves the command to kubectl.

use chaos_tests::{Cluster, cluster::TIMEOUT};
use testing::kubectl::{Query, Reader, Unanswered};

const ANSWERED: &[&[&str]] = &[
    &["--raw", "/version"],
    &["nodes", "-o", "name"],
    &["lease", "w1", "-n", "kube-node-lease", "-o", "name"],
    &["pods", "-l", "run=nothing", "-o", "jsonpath=({.items[*].metadata.name})"],
    &["pods", "--field-selector=metadata.name=read", "-o", r#"jsonpath={range .items[*]}{.spec.nodeName}{"\n"}{end}."#],
    &["pod", "read", "-o", "jsonpath={.status.conditions[*].type} {.status.missing[0].field}{.spec.priority}"],
    &["pod", "read", "-o", r#"jsonpath={.status.conditions[?(@.type=="Ready")].status} {.spec.enableServiceLinks}"#],
    &["pod", "read", "-o", "jsonpath={.status.containerStatuses[0].state.*.startedAt}"],
];

pub(crate) fn it_prints_what_kubectl_prints(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("run read --image=kontiki.io/demo:1");
    kubectl.ok("wait --for=condition=Ready pod/read --timeout=60s");
    let reader = Reader::start(kubectl.command("")).expect("kubectl proxy starts");
    let answer = |words: &[&str]| {
        let query = Query::parse(["get"].into_iter().chain(words.iter().copied())).ok_or(Unanswered::Unsupported)?;
        reader.answer(&query, TIMEOUT)
    };
    for &words in ANSWERED {
        let printed = chaos_tests::command::succeed(kubectl.command("get").args(words));
        assert_eq!(answer(words), Ok(printed), "{words:?}");
    }
    for output in ["wide", "jsonpath={.spec}", "jsonpath={..name}", "jsonpath={.spec.containers[1].name}"] {
        assert_eq!(answer(&["pod", "read", "-o", output]), Err(Unanswered::Unsupported), "{output}");
    }
    assert_eq!(answer(&["pod", "nothing", "-o", "name"]), Err(Unanswered::Refused));
    assert!(kubectl.poll("get pod nothing -o name").err.contains("NotFound"));
}
