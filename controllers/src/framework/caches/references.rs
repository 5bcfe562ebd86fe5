//! The index of Ingresses and Gateway API's objects by the objects that they refer to.

use ::ingress::translation::Reference;
use ::ingress::translation::gateway::{BackendTlsPolicy, GROUP, Gateway, ListenerSet, Route};
use ::ingress::translation::ingress::Ingress;
use client::Resource;
use client::cache::{Entry, Terms};

use super::Digest;
use super::resources::INGRESSES;

/// The index term of those who refer to an object.
pub(crate) fn term(kind: &str, namespace: &str, name: &str) -> String {
    [kind, " ", namespace, "/", name].concat()
}

/// The index of a resource, if it is one of those that refer to others.
pub(super) fn terms_of(resource: &Resource) -> Option<Terms<Digest>> {
    let terms: Terms<Digest> = match &*resource.plural {
        _ if *resource == INGRESSES => of_ingress,
        "gateways" if resource.group == GROUP => of_gateway,
        "listenersets" if resource.group == GROUP => of_listener_set,
        "backendtlspolicies" if resource.group == GROUP => of_policy,
        "httproutes" | "grpcroutes" | "tlsroutes" | "tcproutes" | "udproutes" if resource.group == GROUP => of_route,
        _ => return None,
    };
    Some(terms)
}

fn of_ingress(entry: &Entry<Digest>) -> Vec<String> {
    terms(entry.decode::<Ingress>().map(|ingress| ingress.references()))
}

fn of_gateway(entry: &Entry<Digest>) -> Vec<String> {
    terms(entry.decode::<Gateway>().map(|gateway| gateway.references()))
}

fn of_listener_set(entry: &Entry<Digest>) -> Vec<String> {
    terms(entry.decode::<ListenerSet>().map(|set| set.references()))
}

fn of_policy(entry: &Entry<Digest>) -> Vec<String> {
    terms(entry.decode::<BackendTlsPolicy>().map(|policy| policy.references()))
}

fn of_route(entry: &Entry<Digest>) -> Vec<String> {
    terms(entry.decode::<Route>().map(|route| route.references()))
}

fn terms(references: serde_json::Result<Vec<Reference>>) -> Vec<String> {
    let mut terms: Vec<String> =
        references.unwrap_or_default().iter().map(|to| term(to.kind, &to.namespace, &to.name)).collect();
    terms.sort();
    terms.dedup();
    terms
}
