//! Checks that the Ready nodes do what the setting of encryption says, by their own reports.

use std::collections::BTreeMap;

use apimachinery::view::{View as _, core::v1::ConfigMap};
use kontiki_access::objects::{self, Node};
use kontiki_api::node_network::{CONFIG_MAP, DEFAULT_PORT, Encryption, NAMESPACE, Setting};
use kontiki_preflight::Finding;
use serde_json::Value;

use crate::{
    hosts::or_ok,
    list::listed,
    nodes::{failure, get, refusal},
    pod_traffic::{PodTraffic, first, ready, shown},
};

const CHECK: &str = "encryption";

/// The path of the ConfigMap with the setting.
pub fn setting_path() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{CONFIG_MAP}")
}

/// The setting in a ConfigMap, or the default in null.
pub fn setting_in(map: &Value) -> Result<Setting, String> {
    Setting::parse(ConfigMap::of(map).data().iter())
}

pub(super) async fn check(kube: &kube::Client, nodes: &[Value]) -> Vec<Finding> {
    let setting = match get::<Value>(kube, setting_path()).await.map_err(|error| refusal(&error)) {
        Err((Some(404), _)) => Ok(Encryption::default()),
        Err((_, why)) => Err(Finding::skipped(CHECK, format!("cannot read the setting: {why}"))),
        Ok(map) => setting_in(&map).map(|setting| setting.encryption).map_err(|why| {
            let fix = format!("run `kubectl edit configmap -n {NAMESPACE} {CONFIG_MAP}`");
            Finding::failed(CHECK, format!("the setting is not valid: {why}"), fix)
        }),
    };
    judge(setting, &nodes.iter().map(objects::node).collect::<Vec<_>>())
}

fn judge(setting: Result<Encryption, Finding>, nodes: &[Node]) -> Vec<Finding> {
    let (mut problems, mut clear) = (BTreeMap::<String, Vec<String>>::new(), Vec::new());
    for node in ready(nodes) {
        if let Some(problem) = &node.report.problem {
            problems.entry(shown(problem)).or_default().push(node.name.clone());
        }
        if !node.report.enforced {
            clear.push(node.name.as_str());
        }
    }
    let mut findings: Vec<Finding> =
        problems.iter().map(|(problem, nodes)| failure(CHECK, nodes, "WireGuard has a problem", problem)).collect();
    findings.extend(exposed_paths(nodes));
    let traffic = PodTraffic::of(nodes);
    if traffic.down > 0 {
        let message = format!("these paths need WireGuard, and get no response through it: {}", traffic.named_down());
        findings.push(Finding::failed(CHECK, message, format!("if the nodes are up, {}", open_ports())));
    }
    let encryption = match setting {
        Ok(encryption) => encryption,
        Err(finding) => return [vec![finding], findings].concat(),
    };
    if encryption == Encryption::Always && !clear.is_empty() {
        findings.push(Finding::failed(
            CHECK,
            format!("encryption is always, but these nodes do not enforce it: {}", listed(&clear)),
            "run `kontiki network encryption`, and read the logs of their agents",
        ));
    }
    or_ok(findings, CHECK, format!("{}: {}", encryption.as_str(), traffic.summary()))
}

fn open_ports() -> String {
    format!("allow UDP ports {DEFAULT_PORT} and {} (or those of --wireguard-port) between them", DEFAULT_PORT + 1)
}

/// The paths between Ready nodes that are still clear in spite of NAT or a public address.
fn exposed_paths(nodes: &[Node]) -> Vec<Finding> {
    let by_name: BTreeMap<&str, &Node> = ready(nodes).map(|node| (node.name.as_str(), node)).collect();
    let mut by_fix = BTreeMap::<String, Vec<String>>::new();
    for from in ready(nodes) {
        for to in from.report.exposed.iter().filter_map(|name| by_name.get(name.as_str())) {
            let fix = if to.record.as_ref().is_some_and(|record| record.encrypts_public) {
                open_ports()
            } else {
                "upgrade the agents that these paths lead to, and start them without --pod-routing=direct".to_owned()
            };
            by_fix.entry(fix).or_default().push(format!("{} -> {}", from.name, to.name));
        }
    }

    let finding = |(fix, paths): (String, Vec<String>)| {
        let message =
            format!("pod traffic is not encrypted in spite of NAT or a public address: {}", first(paths, ", "));
        Finding::failed(CHECK, message, fix)
    };
    by_fix.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use kontiki_preflight::Level;
    use serde_json::json;

    use super::*;
    use crate::pod_traffic::sample;

    #[test]
    fn a_path_that_has_not_switched_to_wireguard_fails_with_its_fix() {
        let record = json!({"port": 51830, "encryptsPublic": true});
        let nodes = [
            sample("a", &record, &json!({"exposed": ["blocked", "gone", "older"]})),
            sample("blocked", &record, &json!({})),
            sample("older", &json!({"port": 51830}), &json!({})),
            Node { ready: false, ..sample("gone", &record, &json!({})) },
        ];
        let findings = judge(Ok(Encryption::Auto), &nodes);
        findings[0].assert(Level::Failed, &["address: a -> blocked\n", "allow UDP ports 51830 and 51831"]);
        findings[1].assert(Level::Failed, &["address: a -> older\n", "upgrade the agents"]);
    }

    #[test]
    fn a_path_without_a_tunnel_fails_with_its_fix() {
        let record = json!({"port": 51830, "encryptsPublic": true});
        let report = json!({"paths": [{"kind": "down", "count": 1, "nodes": ["b"]}]});
        let nodes = [sample("a", &record, &report), sample("b", &record, &json!({}))];
        judge(Ok(Encryption::Auto), &nodes)[0]
            .assert(Level::Failed, &["through it: a -> b\n", "allow UDP ports 51830"]);
    }

    #[test]
    fn a_problem_fails_and_so_does_clear_traffic_under_always() {
        let node = |name: &str, report: Value| sample(name, &json!({"port": 51830}), &report);
        let gone = Node { ready: false, ..node("c", json!({"problem": "outdated"})) };
        let nodes = [node("a", json!({})), node("b", json!({})), gone];
        judge(Ok(Encryption::Auto), &nodes)[0].assert(Level::Ok, &["auto: not encrypted"]);
        judge(Ok(Encryption::Always), &nodes)[0].assert(Level::Failed, &["do not enforce it: a, b\n"]);
        let broken = [node("a", json!({"enforced": true, "problem": "there is no TUN: load the module"}))];
        judge(Ok(Encryption::Always), &broken)[0]
            .assert(Level::Failed, &["a: WireGuard has a problem\n", "fix: there is no TUN: load the module"]);
    }
}
