//! Why an object of Gateway API does not serve: the conditions of all its parts, and the proxy or the backends behind it.

use std::collections::BTreeSet;

use ::ingress::translation::gateway::Route;
use apimachinery::view::{View as _, meta::v1::Condition};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Service};
use serde_json::json;

use super::{
    Cause, Finding, World, cluster,
    object::{Generic, GenericStatus, PartStatus, SERVICES},
    service, workload,
};
use crate::any_kind::Subject;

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
    let kind = &*it.r#type.kind;
    let status = GenericStatus::of(&object.status);
    let mut causes = Vec::new();
    for listener in status.listeners() {
        causes.extend(faults(it, listener, &format!(" for listener {}", listener.name())));
    }
    let parents = status.parents().iter().map(|entry| (entry, entry.parent_ref()));
    let ancestors = status.ancestors().iter().map(|entry| (entry, entry.ancestor_ref()));
    for (entry, parent) in parents.chain(ancestors) {
        causes.extend(faults(it, entry, &format!(" for {} {}", parent.kind().unwrap_or("Gateway"), parent.name())));
    }
    causes.extend(faults(it, PartStatus::like(status), ""));
    if !causes.is_empty() && kind == "Gateway" {
        causes.extend(proxy(world, object));
    } else if causes.is_empty() && kind.ends_with("Route") {
        if status.parents().is_empty() && status.ancestors().is_empty() {
            return unclaimed(world, it, object);
        }
        causes.extend(backends(world, it, object));
    }
    super::acme::explain(world, it, &object.metadata, &mut causes);
    causes.truncate(CAUSES_MAX);
    match causes.is_empty() {
        true => cluster::conditions(it, &object.status),
        false => Finding::because(it, "does not serve all that it should", causes),
    }
}

/// The failing conditions of an object or one of its parts, without those that only repeat another.
fn faults(it: &Subject, holder: PartStatus<'_>, part: &str) -> Vec<Finding> {
    let is_bad = |condition: &Condition<'_>| match condition.type_() {
        "Accepted" | "ResolvedRefs" | "Programmed" => condition.status() != "True",
        "PartiallyInvalid" => condition.status() == "True",
        _ => false,
    };
    let mut bad: Vec<_> = holder.conditions().iter().filter(is_bad).collect();
    if bad.iter().any(|condition| condition.type_() != "Programmed" && condition.reason() != "ListenersNotResolved") {
        bad.retain(|condition| condition.type_() != "Programmed");
    }
    let is_listener = !holder.name().is_empty();
    let mut of_listeners = GenericStatus::like(holder).listeners().iter().flat_map(PartStatus::conditions);
    let has_bad_listener = of_listeners.any(|condition| is_bad(&condition) && condition.reason() != "Pending");
    bad.retain(|condition| match condition.reason() {
        "Pending" => !is_listener,
        "ListenersNotValid" | "ListenersNotResolved" => !has_bad_listener,
        "Invalid" if condition.type_() == "Programmed" => !has_bad_listener,
        _ => true,
    });
    let describe = |condition: Condition<'_>| {
        let reason = condition.reason();
        let known = REASONS.iter().find(|(reasons, ..)| reasons.split(' ').any(|known| known == reason));
        let cause = known.map_or(Cause::Condition, |(_, cause, _)| *cause);
        let finding = Finding::new(it, cause, format!("reports {}={}{part}", condition.type_(), condition.status()))
            .detail(format!("{reason}: {}", condition.message()));
        Finding { fix: known.map(|(.., fix)| (*fix).to_owned()), ..finding }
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
    let references = serde_json::from_value(route).map_or_default(|route: Route| route.references());
    let services: BTreeSet<_> = references.into_iter().filter(|to| to.kind == "Service").collect();
    let found = services.iter().take(CAUSES_MAX).map(|to| world.get(&Subject::new(&SERVICES, &to.namespace, &to.name)));
    let findings = found.filter_map(|found| Some(service::diagnose(world, found.typed::<Service>()?)));
    findings.filter(|finding| !finding.is_healthy()).collect()
}

fn unclaimed(world: &World, it: &Subject, route: &Generic) -> Finding {
    if world.age(&route.metadata.creation_timestamp) < CONTROLLER_SECONDS {
        return Finding::in_progress(it, "waits for its controller");
    }
    Finding::new(it, Cause::NotAttached, "is attached to nothing: no controller reports on it")
        .fix("name an existing Gateway in parentRefs, and check that the controller of its class runs")
}
