//! Why an object of Gateway API does not serve: the conditions of all its parts, and the proxy or the backends behind it.

use std::collections::BTreeSet;

use ::ingress::translate::gateway::Route;
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Service};
use serde_json::{Value, json};

use super::{
    Cause, Finding, World, cluster,
    object::{Generic, SERVICES},
    service, workload,
};
use crate::any_kind::{Subject, items, text};

/// A controller reports well within this time.
const CONTROLLER_SECONDS: i64 = 60;
/// A Gateway can have 64 listeners, and a route as many backends.
const CAUSES_MAX: usize = 12;

/// The reasons of conditions, with their cause and their fix.
const REASONS: &[(&str, Cause, &str)] = &[
    ("NoMatchingParent", Cause::NotAttached, "name an accepted parent, and one of its listeners, in parentRefs"),
    ("NotAllowedByListeners", Cause::NotAttached, "admit this kind and namespace in the listener's allowedRoutes"),
    ("NoMatchingListenerHostname", Cause::NotAttached, "use a hostname that the listener's hostname covers"),
    ("NotAllowed", Cause::NotAttached, "admit this namespace in the Gateway's allowedListeners"),
    ("ParentNotAccepted", Cause::NotAttached, "run `kontiki why` on the Gateway in parentRef"),
    ("TargetNotFound", Cause::NotAttached, "name a Service, and one of its ports, in targetRefs"),
    ("RefNotPermitted", Cause::ReferenceGrant, "create a ReferenceGrant in the namespace of the object that it names"),
    ("BackendNotFound", Cause::InvalidBackend, "name a port of an existing Service in backendRefs"),
    ("InvalidCertificateRef", Cause::Certificate, "create the Secret with `kubectl create secret tls`"),
    ("InvalidClientCertificateRef", Cause::Certificate, "create the Secret with `kubectl create secret tls`"),
    (
        "InvalidCACertificateRef InvalidCACertificateKind NoValidCACertificate",
        Cause::Certificate,
        "name a ConfigMap whose key ca.crt holds the CA's certificate",
    ),
    ("HostnameConflict ProtocolConflict", Cause::RouteConflict, "change the port or the hostname of one listener"),
    ("Conflicted", Cause::RouteConflict, "remove the target from one of the policies"),
    ("TableFull TooManyListeners", Cause::RouteRefused, "move some routes or listeners to another Gateway"),
    ("AddressNotUsable", Cause::NoAddress, "ask for a free address of the pool in spec.addresses, or for none"),
];

pub(super) fn diagnose(world: &World, it: &Subject, object: &Generic) -> Finding {
    let (kind, status) = (&*it.r#type.kind, &object.status);
    let mut causes = Vec::new();
    for listener in items(&status["listeners"]) {
        causes.extend(faults(it, listener, &format!(" for listener {}", text(&listener["name"]))));
    }
    let mut reports = 0;
    for (list, field) in [("parents", "parentRef"), ("ancestors", "ancestorRef")] {
        for entry in items(&status[list]) {
            let parent = entry[field]["kind"].as_str().unwrap_or("Gateway");
            causes.extend(faults(it, entry, &format!(" for {parent} {}", text(&entry[field]["name"]))));
            reports += 1;
        }
    }
    causes.extend(faults(it, status, ""));
    if !causes.is_empty() && kind == "Gateway" {
        causes.extend(proxy(world, object));
    } else if causes.is_empty() && kind.ends_with("Route") {
        if reports == 0 {
            return unclaimed(world, it, object);
        }
        causes.extend(backends(world, it, object));
    }
    super::acme::explain(world, it, &object.metadata, &mut causes);
    causes.truncate(CAUSES_MAX);
    match causes.is_empty() {
        true => cluster::conditions(it, status),
        false => Finding::because(it, "does not serve all that it should", causes),
    }
}

/// The failing conditions of an object or one of its parts, without those that only repeat another.
fn faults(it: &Subject, holder: &Value, part: &str) -> Vec<Finding> {
    let is_bad = |condition: &&Value| match text(&condition["type"]) {
        "Accepted" | "ResolvedRefs" | "Programmed" => condition["status"] != "True",
        "PartiallyInvalid" => condition["status"] == "True",
        _ => false,
    };
    let mut bad: Vec<&Value> = items(&holder["conditions"]).iter().filter(is_bad).collect();
    if bad.iter().any(|condition| condition["type"] != "Programmed" && condition["reason"] != "ListenersNotResolved") {
        bad.retain(|condition| condition["type"] != "Programmed");
    }
    let is_listener = holder["name"].is_string();
    let listeners = || items(&holder["listeners"]).iter().flat_map(|listener| items(&listener["conditions"]));
    let has_bad_listener = listeners().any(|condition| is_bad(&condition) && condition["reason"] != "Pending");
    bad.retain(|condition| match text(&condition["reason"]) {
        "Pending" => !is_listener,
        "ListenersNotValid" | "ListenersNotResolved" => !has_bad_listener,
        "Invalid" if condition["type"] == "Programmed" => !has_bad_listener,
        _ => true,
    });
    let describe = |condition: &Value| {
        let [kind, status, reason, message] = ["type", "status", "reason", "message"].map(|it| text(&condition[it]));
        let known = REASONS.iter().find(|(reasons, ..)| reasons.split(' ').any(|known| known == reason));
        let cause = known.map_or(Cause::Condition, |(_, cause, _)| *cause);
        let finding = Finding::new(it, cause, format!("reports {kind}={status}{part}"));
        Finding { fix: known.map(|(.., fix)| (*fix).to_owned()), ..finding.detail(format!("{reason}: {message}")) }
    };
    bad.into_iter().map(describe).collect()
}

/// What is wrong with the Deployment or, failing that, the Service that a Gateway owns.
fn proxy(world: &World, gateway: &Generic) -> Option<Finding> {
    let deployments = world.owned_by::<Deployment>(&gateway.metadata).unwrap_or_default();
    let services = world.owned_by::<Service>(&gateway.metadata).unwrap_or_default();
    let of_deployments = deployments.into_iter().map(|deployment| workload::deployment(world, deployment));
    let of_services = services.into_iter().map(|it| service::diagnose(world, it));
    of_deployments.chain(of_services).find(|finding| !finding.is_healthy() && finding.cause != Cause::Unknown)
}

fn backends(world: &World, it: &Subject, object: &Generic) -> Vec<Finding> {
    let route = json!({"metadata": {"namespace": it.namespace}, "spec": object.spec});
    let references = serde_json::from_value(route).map(|route: Route| route.references()).unwrap_or_default();
    let services: BTreeSet<_> = references.into_iter().filter(|to| to.kind == "Service").collect();
    let found = services.iter().take(CAUSES_MAX).map(|to| world.get(&Subject::new(&SERVICES, &to.namespace, &to.name)));
    let findings = found.filter_map(|found| Some(service::diagnose(world, found.typed::<Service>()?)));
    findings.filter(|finding| !finding.is_healthy()).collect()
}

fn unclaimed(world: &World, it: &Subject, route: &Generic) -> Finding {
    if world.age(&route.metadata.creation_timestamp) < CONTROLLER_SECONDS {
        return Finding::new(it, Cause::InProgress, "waits for its controller");
    }
    Finding::new(it, Cause::NotAttached, "is attached to nothing: no controller reports on it")
        .fix("name an existing Gateway in parentRefs, and check that the controller of its class runs")
}
