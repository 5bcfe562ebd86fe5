//! Why an Ingress leads nowhere. One of the built-in class is judged by the translation that its proxy runs on.

use std::collections::{BTreeMap, BTreeSet};

use ::ingress::translate::{
    Cluster, Reference,
    ingress::{Ingress, translate},
};
use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    Cause, Finding, Found, World, follow,
    world::{INGRESS_CLASSES, INGRESSES, SECRETS, SERVICES, subject},
};
use crate::any_kind::{Subject, items, name, text};

const CONTROLLER: &str = "kontiki.io/ingress-controller";
const DEFAULT_MARK: &str = "ingressclass.kubernetes.io/is-default-class";
/// A controller gives an address well within this time.
const CONTROLLER_SECONDS: i64 = 60;

/// The objects that one Ingress refers to.
struct Referenced<'a>(BTreeMap<Reference, Found<'a>>);

impl Referenced<'_> {
    fn json(&self, kind: &'static str, namespace: &str, name: &str) -> Option<Bytes> {
        let found = self.0.get(&Reference { kind, namespace: namespace.to_owned(), name: name.to_owned() })?;
        Some(found.object()?.to_string().into())
    }

    /// Whether a warning is only that an object does not exist, which is reported as that object's finding or is not known.
    fn explains(&self, message: &str) -> bool {
        self.0.iter().any(|(Reference { kind, namespace, name }, found)| {
            (*kind == "Service" || matches!(found, Found::Unknown))
                && message.ends_with(&format!("{kind} {namespace}/{name} does not exist"))
        })
    }
}

impl Cluster for Referenced<'_> {
    fn service(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json("Service", namespace, name)
    }

    fn endpoint_slices(&self, _: &str, _: &str) -> Vec<Bytes> {
        Vec::new()
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json("Secret", namespace, name)
    }

    fn namespace_labels(&self, _: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }
}

pub(super) fn diagnose(world: &World, object: &Value) -> Finding {
    let it = subject(&INGRESSES, object);
    let Ok(ingress) = Ingress::deserialize(object) else {
        return Finding::new(&it, Cause::Unknown, "cannot be decoded");
    };
    let classes = world.list(&INGRESS_CLASSES, "");
    let is_wanted = |class: &&Value| match ingress.class() {
        Some(wanted) => name(class) == wanted,
        None => class["metadata"]["annotations"][DEFAULT_MARK] == "true",
    };
    let class = classes.unwrap_or_default().iter().find(is_wanted);
    let is_built_in = class
        .map_or(classes.is_none() && ingress.class() == Some("kontiki"), |it| it["spec"]["controller"] == CONTROLLER);
    let addresses = items(&object["status"]["loadBalancer"]["ingress"]);
    let mut causes = Vec::new();
    if let Some(classes) = classes.filter(|_| class.is_none() && addresses.is_empty()) {
        let message = ingress.class().map_or("has no class, and none is the default".to_owned(), |it| {
            format!("has the class {it}, which does not exist")
        });
        let names: Vec<&str> = classes.iter().map(name).collect();
        let fix = if names.is_empty() {
            String::new()
        } else {
            format!(", or set ingressClassName to one of: {}", names.join(", "))
        };
        causes.push(
            Finding::new(&it, Cause::IngressClass, message).fix(format!("install an Ingress controller for it{fix}")),
        );
    }
    let services: BTreeSet<Reference> = ingress.references().into_iter().filter(|it| it.kind == "Service").collect();
    let missing =
        || (Cause::MissingService, format!("create it in namespace {}, or correct the backend's name", it.namespace));
    let backends = services
        .iter()
        .filter_map(|service| follow(world, &Subject::new(&SERVICES, &it.namespace, &service.name), missing));
    causes.extend(backends.filter(|finding| !finding.is_healthy()));
    if is_built_in {
        causes.extend(warnings(world, &it, object, ingress));
        let proxy = Subject::new(&SERVICES, "kube-system", "kontiki-ingress");
        let proxy = world.get(&proxy).object().map(|service| super::service::diagnose(world, service));
        causes.extend(proxy.filter(|finding| !finding.is_healthy() && finding.cause != Cause::Unknown));
    }
    match addresses.first() {
        _ if !causes.is_empty() => Finding::because(&it, "cannot serve all of its routes", causes),
        Some(address) => Finding::new(
            &it,
            Cause::Healthy,
            format!("is served at {}{}", text(&address["ip"]), text(&address["hostname"])),
        ),
        None if world.age(&object["metadata"]["creationTimestamp"]) < CONTROLLER_SECONDS => {
            Finding::new(&it, Cause::InProgress, "waits for its address")
        }
        None => Finding::new(&it, Cause::NoAddress, "has no address").fix(format!(
            "check that the controller of its class runs; see the events in `kubectl describe {}`",
            it.arguments()
        )),
    }
}

/// What the proxy's controller objects to.
fn warnings(world: &World, it: &Subject, object: &Value, ingress: Ingress) -> Vec<Finding> {
    let find = |reference: &Reference| match reference.kind {
        "Service" => world.get(&Subject::new(&SERVICES, &reference.namespace, &reference.name)),
        _ if world.is_thorough => world.get(&Subject::new(&SECRETS, &reference.namespace, &reference.name)),
        _ => Found::Unknown,
    };
    let referenced =
        Referenced(ingress.references().into_iter().map(|reference| (reference.clone(), find(&reference))).collect());
    let hosts = |object: &Value| -> Vec<Value> {
        items(&object["spec"]["rules"]).iter().map(|rule| rule["host"].clone()).collect()
    };
    let own_hosts = hosts(object);
    let all = world.list(&INGRESSES, "").or_else(|| world.list(&INGRESSES, &it.namespace)).unwrap_or_default();
    let rivals = all
        .iter()
        .filter(|other| hosts(other).iter().any(|host| own_hosts.contains(host)) && subject(&INGRESSES, other) != *it);
    let rivals =
        rivals.filter_map(|other| Ingress::deserialize(other).ok()).filter(|other| other.class() == ingress.class());
    let mut together: Vec<Ingress> = rivals.collect();
    together.push(ingress);
    let (_, warnings) = translate(&together, &referenced);
    let own =
        warnings.into_iter().filter(|warning| warning.about.name == it.name && warning.about.namespace == it.namespace);
    let findings = own.filter(|warning| !referenced.explains(&warning.message)).filter_map(|warning| {
        let (cause, message, fix) = match warning.reason {
            "InvalidBackend" => (
                Cause::InvalidBackend,
                "has a backend that cannot be used",
                "name a TCP port of a Service in the backend",
            ),
            "InvalidCertificate" => {
                (Cause::Certificate, "has no valid certificate", "create the Secret with `kubectl create secret tls`")
            }
            "RouteRefused" => {
                (Cause::RouteRefused, "has a route that is refused", "correct or remove that annotation or path")
            }
            "RouteConflict" | "CertificateConflict" => {
                (Cause::RouteConflict, "conflicts with another Ingress", "change the host or path of one of them")
            }
            _ => return None,
        };
        Some(Finding::new(it, cause, message).detail(warning.message).fix(fix))
    });
    findings.collect()
}
