//! Compares a cluster with the hardened configuration of docs/explanation/security-model.md. What cannot be read departs from it.

use std::collections::BTreeSet;

use apimachinery::view::{
    View as _,
    admissionregistration::v1::ValidatingAdmissionPolicyBinding,
    core::v1::{Pod, ResourceQuota},
    metadata,
    networking::v1::NetworkPolicy,
};
use client::control_plane;
use kontiki_api::node_network::{CONFIG_MAP, Encryption};
use kontiki_preflight::{Finding, Findings, Level};
use kontiki_problems::{
    encryption::setting_in,
    hosts::{self, Host},
    list::listed,
    nodes::{get, refusal},
};
use serde_json::Value;

use crate::cluster::into_items;

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const BUILT_IN_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
const PROXY_NODES: &str = "kontiki.io/proxy-nodes";
const PROXY: &str = "kontiki.io/proxy";
const SYSTEM_PRIORITIES: [&str; 2] = ["system-cluster-critical", "system-node-critical"];
const GUARD: &str = "tenant-network-policies";
const AS_THE_PAGE: &str = "apply the objects of \"A hardened configuration\" on the manual's page \"Security model\"";

/// A setting's name, the test of its value, and the fix.
type Setting = (&'static str, fn(&Value) -> bool, &'static str);

const OF_MASTERS: &[Setting] = &[
    ("audit-policy-file", |it| *it == true, "set audit-policy-file"),
    (
        "enable-admission-plugins",
        |it| items(it).iter().any(|name| name.as_str().map(str::trim) == Some("DenyServiceExternalIPs")),
        "set enable-admission-plugins: [DenyServiceExternalIPs]",
    ),
    ("helm-admin-namespaces", |it| items(it).iter().all(|name| name == "kube-system"), "remove helm-admin-namespaces"),
];
const OF_NODES: &[Setting] = &[
    ("allowed-unsafe-sysctls", |it| items(it).is_empty(), "remove allowed-unsafe-sysctls"),
    ("disable-image-sharing", |it| *it == true, "set disable-image-sharing: true"),
    ("network-policy", |it| *it == true, "take network-policy out of disable"),
    ("pod-max-pids", |it| it.as_i64().is_some_and(|pids| pids > 0), "set pod-max-pids: 4096"),
    ("seccomp-default", |it| *it == true, "remove seccomp-default"),
    ("seccomp-refuse-socketcall", |it| *it == true, "set seccomp-refuse-socketcall: true"),
];

apimachinery::view! {
    struct GatewayClass, GatewayClassMut {
        "spec" spec: GatewayClassSpec<'a>,
    }

    struct GatewayClassSpec, GatewayClassSpecMut {
        "controllerName" controller_name: &'a str,
    }
}

/// The lists that are judged.
#[derive(Default)]
struct Objects {
    nodes: Vec<Value>,
    network: Vec<Value>,
    namespaces: Vec<Value>,
    quotas: Vec<Value>,
    limits: Vec<Value>,
    policies: Vec<Value>,
    admission_policies: Vec<Value>,
    bindings: Vec<Value>,
    proxy_pods: Vec<Value>,
    ingress_classes: Vec<Value>,
    gateway_classes: Vec<Value>,
}

impl Objects {
    async fn read(kube: &kube::Client) -> Result<Self, String> {
        let list = async |path: &str| match get::<Value>(kube, path.to_owned()).await.map_err(|error| refusal(&error)) {
            Ok(list) => Ok(into_items(list)),
            Err((Some(404), _)) => Ok(Vec::new()),
            Err((_, why)) => Err(why),
        };
        let network = format!("/api/v1/namespaces/kube-system/configmaps?fieldSelector=metadata.name%3D{CONFIG_MAP}");
        Ok(Self {
            nodes: list("/api/v1/nodes").await?,
            network: list(&network).await?,
            namespaces: list("/api/v1/namespaces").await?,
            quotas: list("/api/v1/resourcequotas").await?,
            limits: list("/api/v1/limitranges").await?,
            policies: list("/apis/networking.k8s.io/v1/networkpolicies").await?,
            admission_policies: list("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies").await?,
            proxy_pods: list(&format!("/api/v1/pods?labelSelector={}", PROXY.replace('/', "%2F"))).await?,
            bindings: list("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings").await?,
            ingress_classes: list("/apis/networking.k8s.io/v1/ingressclasses").await?,
            gateway_classes: list("/apis/gateway.networking.k8s.io/v1/gatewayclasses").await?,
        })
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or_default(Vec::as_slice)
}

fn name(object: &Value) -> &str {
    metadata(object).name()
}

pub(super) async fn check(kube: &kube::Client, masters: &[Host], nodes: &[Host]) -> Vec<Finding> {
    let mut findings = [settings("masters", masters, OF_MASTERS), settings("nodes", nodes, OF_NODES)].concat();
    match Objects::read(kube).await {
        Ok(objects) => findings.extend(cluster(&objects).into_iter().chain(proxies(&objects)).chain(tenants(&objects))),
        Err(why) => findings.push(Finding::failed("objects", why, "use an admin's kubeconfig")),
    }
    findings
}

/// One line for those who have not asked.
pub(super) fn summary(findings: &Findings) -> String {
    match findings.0.iter().filter(|finding| finding.status == Level::Failed).count() {
        _ if findings.0.is_empty() => String::new(),
        0 => "The cluster has the hardened configuration.".to_owned(),
        count => {
            format!("Departures from the hardened configuration: {count}. `kontiki doctor --hardened` lists them.")
        }
    }
}

/// A failure if there are names.
fn departure(check: &'static str, what: &str, names: &[&str], fix: &str) -> Option<Finding> {
    (!names.is_empty()).then(|| Finding::failed(check, format!("{what}: {}", listed(names)), fix))
}

fn or_ok(findings: impl IntoIterator<Item = Option<Finding>>, check: &'static str, message: &str) -> Vec<Finding> {
    hosts::or_ok(findings.into_iter().flatten().collect(), check, message.to_owned())
}

fn settings(check: &'static str, hosts: &[Host], wanted: &[Setting]) -> Vec<Finding> {
    let those = |test: &dyn Fn(&Value) -> bool| -> Vec<&str> {
        hosts.iter().filter(|host| test(&host.settings)).map(|host| host.name.as_str()).collect()
    };
    let fix = "use an admin's kubeconfig";
    let silent = departure(check, "these do not tell their settings", &those(&Value::is_null), fix);
    let differing = wanted.iter().map(|(key, holds, fix)| {
        let names = those(&|settings| !settings.is_null() && !holds(&settings[*key]));
        departure(
            check,
            &format!("{key} differs on"),
            &names,
            &format!("{fix} in their configuration, and restart them"),
        )
    });
    or_ok(differing.chain([silent]), check, &format!("all {} have the hardened settings", hosts.len()))
}

fn cluster(objects: &Objects) -> [Finding; 2] {
    let is_always = |map: &Value| setting_in(map).is_ok_and(|setting| setting.encryption == Encryption::Always);
    let encryption = match objects.network.iter().any(is_always) {
        true => Finding::ok("encryption", "always"),
        false => {
            let message = "pod traffic between nodes may be in the clear";
            Finding::failed("encryption", message, "run `kontiki network encryption always`")
        }
    };
    let helm = match objects.nodes.iter().any(control_plane::takes_jobs) {
        true => Finding::ok("helm", "Jobs with cluster-admin stay on the control plane's nodes"),
        false => Finding::failed(
            "helm",
            "Jobs with cluster-admin may run on any worker",
            format!("give the label {} to a node that you trust and that has no taint of yours", control_plane::LABEL),
        ),
    };
    [encryption, helm]
}

fn proxies(objects: &Objects) -> Vec<Finding> {
    let lacks = |class: &Value, key: &str| !metadata(class).annotations().contains_key(key);
    // The other classes of Ingresses follow the built-in one.
    let built_in = objects.ingress_classes.iter().filter(|class| name(class) == "kontiki");
    let is_ours = |class: &&Value| GatewayClass::of(*class).spec().controller_name() == "kontiki.io/gateway-controller";
    let of_gateways = objects.gateway_classes.iter().filter(is_ours);
    let fix = format!("annotate them with {PROXY_NODES}=LABEL");
    let unplaced: Vec<&str> = built_in.filter(|class| lacks(class, PROXY_NODES)).map(name).collect();
    let of_gateways: Vec<&str> = of_gateways.filter(|class| lacks(class, PROXY_NODES)).map(name).collect();
    let moved = "see that some node has the label, and run `kubectl -n kube-system rollout restart deployment -l kontiki.io/proxy`";
    let findings = [
        departure("proxies", "any node may hold the TLS keys of these IngressClasses", &unplaced, &fix),
        departure("proxies", "any node may hold the TLS keys of these GatewayClasses", &of_gateways, &fix),
        departure("proxies", "these nodes run an Ingress proxy and lack its class's label", &strays(objects), moved),
    ];
    or_ok(findings, "proxies", "only chosen nodes hold TLS keys")
}

/// The nodes that hold the keys of an IngressClass which has not chosen them. Pods stay where they are until new ones are ready.
fn strays(objects: &Objects) -> Vec<&str> {
    let label_of = |class: &str| {
        metadata(objects.ingress_classes.iter().find(|it| name(it) == class)?).annotations().get(PROXY_NODES)
    };
    let pods = objects.proxy_pods.iter().map(Pod::of).filter(|pod| pod.metadata().namespace() == "kube-system");
    let strays = pods.filter_map(|pod| {
        let suffix = pod.metadata().labels().get(PROXY)?.strip_prefix("kontiki-ingress")?;
        let (key, value) =
            suffix.strip_prefix('-').and_then(label_of).or_else(|| label_of("kontiki"))?.split_once('=')?;
        let node = objects.nodes.iter().find(|node| pod.spec().node_name() == name(node))?;
        (metadata(node).labels().get(key) != Some(value)).then(|| name(node))
    });
    strays.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether a quota admits no pod of the system's priority classes. Those preempt others' pods, and are never evicted.
fn forbids_system_priorities(quota: &Value) -> bool {
    let spec = ResourceQuota::of(quota).spec();
    let [scope] = spec.scope_selector().match_expressions().to_vec()[..] else { return false };
    let names_both = SYSTEM_PRIORITIES.iter().all(|class| scope.values().contains(class));
    spec.hard().get("pods").is_some_and(|pods| pods.text() == "0")
        && spec.scopes().is_empty()
        && scope.scope_name() == "PriorityClass"
        && (scope.operator() == "Exists" || scope.operator() == "In" && names_both)
}

/// A namespace is a tenant's unless it is built in, or says that it is `privileged`.
fn tenants(objects: &Objects) -> Vec<Finding> {
    let enforces = |namespace: &Value, level: &str| metadata(namespace).labels().get(ENFORCE) == Some(level);
    let is_tenants =
        |namespace: &&Value| !BUILT_IN_NAMESPACES.contains(&name(namespace)) && !enforces(namespace, "privileged");
    let all: Vec<&Value> = objects.namespaces.iter().filter(is_tenants).collect();
    let without = |list: &[Value], test: fn(&Value) -> bool| -> Vec<&str> {
        let has = |namespace: &str| list.iter().any(|it| metadata(it).namespace() == namespace && test(it));
        all.iter().copied().map(name).filter(|namespace| !has(namespace)).collect()
    };
    let isolates = |policy: &Value| {
        let spec = NetworkPolicy::of(policy).spec();
        let selector = spec.pod_selector();
        selector.match_labels().is_empty() && selector.match_expressions().is_empty() && spec.policy_types().len() == 2
    };
    let lax = all.iter().copied().filter(|namespace| !enforces(namespace, "restricted"));
    let label = format!("label them {ENFORCE}=restricted, or privileged if only administrators use them");
    let denies = |binding: &Value| {
        let spec = ValidatingAdmissionPolicyBinding::of(binding).spec();
        spec.policy_name() == GUARD && spec.validation_actions().contains("Deny")
    };
    let has_policy = objects.admission_policies.iter().any(|policy| name(policy) == GUARD);
    let unguarded = (!has_policy || !objects.bindings.iter().any(denies))
        .then(|| Finding::failed("tenants", "they may change their own NetworkPolicies", AS_THE_PAGE));
    let unlimited = without(&objects.quotas, |quota| !ResourceQuota::of(quota).spec().scope_selector().is_set());
    let privileged = without(&objects.quotas, forbids_system_priorities);
    let open = without(&objects.policies, isolates);
    let findings = [
        departure("tenants", "Pod Security is not restricted in", &lax.map(name).collect::<Vec<_>>(), &label),
        departure("tenants", "there is no ResourceQuota in", &unlimited, AS_THE_PAGE),
        departure("tenants", "no quota forbids the system's priority classes in", &privileged, AS_THE_PAGE),
        departure("tenants", "there is no LimitRange in", &without(&objects.limits, |_| true), AS_THE_PAGE),
        departure("tenants", "no NetworkPolicy isolates all pods in both directions in", &open, AS_THE_PAGE),
        unguarded,
    ];
    or_ok(findings, "tenants", &format!("confined namespaces: {}", all.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_host_that_differs_or_tells_nothing_is_named() {
        let host = |name: &str, settings: Value| Host { name: name.to_owned(), settings, ..Host::default() };
        let of = |namespaces: &str| {
            let plugins = ["NodeRestriction", "DenyServiceExternalIPs"];
            json!({"audit-policy-file": true, "enable-admission-plugins": plugins, "helm-admin-namespaces": [namespaces]})
        };
        let hosts = [host("m1", of("kube-system")), host("m2", of("*")), host("m3", Value::Null)];
        settings("masters", &hosts[..1], OF_MASTERS)[0].assert(Level::Ok, &["all 1"]);
        let findings = settings("masters", &hosts, OF_MASTERS);
        assert_eq!(findings.len(), 2);
        findings[0].assert(Level::Failed, &["helm-admin-namespaces differs on: m2\n"]);
        findings[1].assert(Level::Failed, &["do not tell their settings: m3\n"]);
    }

    #[test]
    fn each_tenant_needs_its_own_objects() {
        let namespace = |name: &str, level: &str| json!({"metadata": {"name": name, "labels": {ENFORCE: level}}});
        let policy = |namespace: &str, types: &[&str]| json!({"metadata": {"namespace": namespace}, "spec": {"podSelector": {}, "policyTypes": types}});
        let scope = json!({"scopeName": "PriorityClass", "operator": "In", "values": SYSTEM_PRIORITIES});
        let no_priorities = json!({"hard": {"pods": "0"}, "scopeSelector": {"matchExpressions": [scope]}});
        let objects = Objects {
            namespaces: vec![namespace("a", "restricted"), namespace("b", "baseline"), namespace("c", "privileged")],
            quotas: vec![
                json!({"metadata": {"namespace": "b"}}),
                json!({"metadata": {"namespace": "a"}, "spec": no_priorities}),
            ],
            // Its policy has been deleted.
            bindings: vec![json!({"spec": {"policyName": GUARD, "validationActions": ["Deny"]}})],
            policies: vec![policy("a", &["Ingress", "Egress"]), policy("b", &["Ingress"])],
            ..Objects::default()
        };
        let findings = tenants(&objects);
        let ends = [
            "restricted in: b\n",
            "Quota in: a\n",
            "classes in: b\n",
            "Range in: a, b\n",
            "directions in: b\n",
            "their own",
        ];
        assert_eq!(findings.len(), ends.len());
        findings.iter().zip(ends).for_each(|(finding, end)| finding.assert(Level::Failed, &[end]));
    }

    #[test]
    fn a_proxy_that_has_stayed_on_another_node_is_named() {
        let class = |name: &str, label: &str| json!({"metadata": {"name": name, "annotations": {PROXY_NODES: label}}});
        let node = |name: &str, zone: &str| json!({"metadata": {"name": name, "labels": {"zone": zone}}});
        let pod = |proxy: &str, node: &str| json!({"metadata": {"namespace": "kube-system", "labels": {PROXY: proxy}}, "spec": {"nodeName": node}});
        let objects = Objects {
            ingress_classes: vec![class("kontiki", "zone=edge"), class("lan", "zone=inner")],
            nodes: vec![node("a", "edge"), node("b", "inner"), node("c", "edge"), node("d", "")],
            proxy_pods: vec![
                pod("kontiki-ingress", "a"),
                pod("kontiki-ingress-lan", "b"),
                pod("kontiki-ingress-lan", "c"),
                pod("kontiki-ingress-other", "d"),
            ],
            ..Objects::default()
        };
        proxies(&objects)[0].assert(Level::Failed, &["its class's label: c, d\n"]);
    }
}
