//! Why an Ingress leads nowhere. One of the built-in class is judged by the translation that its proxy runs on.

use std::collections::{BTreeMap, BTreeSet};

use ::ingress::translation::{
    Cluster, Reference, does_not_exist,
    ingress::{Claims, Ingress as Routes, translate},
};
use apimachinery::facts::class::{SHARED_ADDRESS, is_default_ingress_class, shares_address_unmarked};
use bytes::Bytes;
use jiff::Timestamp;
use k8s_openapi::api::{
    core::v1::{Secret, Service},
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::host_claim::HostClaim;
use serde::Serialize;

use super::{
    Cause, Finding, Found, World, cluster,
    fields::{OrEmpty as _, annotation, name},
    follow,
    object::{Kind, Object, SECRETS, SERVICES, subject},
    own_kinds::HOST_CLAIMS,
};
use crate::any_kind::Subject;

const CONTROLLER: &str = "kontiki.io/ingress-controller";
/// A controller gives an address well within this time.
const CONTROLLER_SECONDS: i64 = 60;

/// The objects that one Ingress refers to.
struct Referenced<'a>(BTreeMap<Reference, Found<'a>>);

impl Referenced<'_> {
    fn json<K: Kind + Serialize>(&self, namespace: &str, name: &str) -> Option<Bytes> {
        let found = self.0.get(&Reference { kind: K::KIND, namespace: namespace.to_owned(), name: name.to_owned() })?;
        Some(serde_json::to_vec(found.typed::<K>()?).ok()?.into())
    }

    /// Whether a warning is only that an object does not exist, which is reported as that object's finding or is not known.
    fn explains(&self, own: &str, message: &str) -> bool {
        self.0.iter().any(|(Reference { kind, namespace, name }, found)| {
            (*kind == "Service" && namespace == own
                || matches!(found, Found::Unknown | Found::Object(Object::Undecodable(..))))
                && message.ends_with(&does_not_exist(kind, namespace, name))
        })
    }
}

impl Cluster for Referenced<'_> {
    fn service(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json::<Service>(namespace, name)
    }

    fn endpoint_slices(&self, _: &str, _: &str) -> Vec<Bytes> {
        Vec::new()
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json::<Secret>(namespace, name)
    }

    fn namespace_labels(&self, _: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }
}

/// The Ingress as the translation reads it.
fn routes(ingress: &Ingress) -> serde_json::Result<Routes> {
    serde_json::from_slice(&serde_json::to_vec(ingress)?)
}

/// The finding for an Ingress whose class is not served, because it does not accept the shared address.
fn unmarked_class(ingress: &Subject, class: &IngressClass) -> Option<Finding> {
    let class_name = name(&class.metadata);
    let controller = class.spec.as_ref()?.controller.as_deref()?;
    if !shares_address_unmarked(class_name, controller, |key| annotation(&class.metadata, key)) {
        return None;
    }

    let message = format!("is not served, because its class {class_name} would share the address of kontiki");
    let separate = ::ingress::SEPARATE_CONTROLLER;
    let fix =
        format!("create the class again with the controller {separate}, or annotate it with {SHARED_ADDRESS}=true");
    Some(Finding::new(ingress, Cause::IngressClass, message).fix(fix))
}

pub(super) fn diagnose(world: &World, object: &Ingress) -> Finding {
    let it = subject(object);
    let ingress = match routes(object) {
        Ok(routes) => routes,
        Err(error) => return cluster::undecodable(&it, &error.to_string()),
    };
    let classes = world.list::<IngressClass>("");
    let is_wanted = |class: &&IngressClass| match ingress.class() {
        Some(wanted) => name(&class.metadata) == wanted,
        None => is_default_ingress_class(|key| annotation(&class.metadata, key)),
    };
    let class = classes.iter().flatten().copied().find(is_wanted);
    if let Some(finding) = class.and_then(|class| unmarked_class(&it, class)) {
        return finding;
    }
    let separate = class.filter(|class| class.spec.or_empty().controller.or_empty() == ::ingress::SEPARATE_CONTROLLER);
    let is_built_in = match class {
        Some(class) => separate.is_some() || class.spec.or_empty().controller.or_empty() == CONTROLLER,
        None => classes.is_none() && ingress.class() == Some("kontiki"),
    };
    let addresses = object.status.or_empty().load_balancer.or_empty().ingress.or_empty();
    let mut causes = Vec::new();
    if let Some(classes) = classes.filter(|_| class.is_none() && addresses.is_empty()) {
        let message = ingress.class().map_or("has no class, and none is the default".to_owned(), |it| {
            format!("has the class {it}, which does not exist")
        });
        let names: Vec<&str> = classes.iter().map(|class| name(&class.metadata)).collect();
        let fix = if names.is_empty() {
            String::new()
        } else {
            format!(", or set ingressClassName to one of: {}", names.join(", "))
        };
        causes.push(
            Finding::new(&it, Cause::IngressClass, message).fix(format!("install an Ingress controller for it{fix}")),
        );
    }
    let services: BTreeSet<Reference> =
        ingress.references().into_iter().filter(|to| to.kind == "Service" && to.namespace == it.namespace).collect();
    let missing =
        || (Cause::MissingService, format!("create it in namespace {}, or correct the backend's name", it.namespace));
    let backends = services
        .iter()
        .filter_map(|service| follow(world, &Subject::new(&SERVICES, &it.namespace, &service.name), missing));
    causes.extend(backends.filter(|finding| !finding.is_healthy()));
    if is_built_in {
        causes.extend(warnings(world, &it, object, ingress));
        let suffix = separate.map_or_default(|class| format!("-{}", name(&class.metadata)));
        let proxy = Subject::new(&SERVICES, "kube-system", &format!("kontiki-ingress{suffix}"));
        let proxy = world.get(&proxy).typed::<Service>().map(|service| super::service::diagnose(world, service));
        causes.extend(proxy.filter(|finding| !finding.is_healthy() && finding.cause != Cause::Unknown));
    }
    super::acme::explain(world, &it, &object.metadata, &mut causes);

    let is_only_acme = causes.iter().all(|cause| cause.object.r#type.kind == super::acme::CERTIFICATES.kind);
    let problem = if is_only_acme { "needs a certificate" } else { "cannot serve all of its routes" };
    match addresses.first() {
        _ if !causes.is_empty() => Finding::because(&it, problem, causes),
        Some(address) => {
            Finding::healthy(&it, format!("is served at {}{}", address.ip.or_empty(), address.hostname.or_empty()))
        }
        None if world.age(&object.metadata.creation_timestamp) < CONTROLLER_SECONDS => {
            Finding::in_progress(&it, "waits for its address")
        }
        None => Finding::new(&it, Cause::NoAddress, "has no address").fix(format!(
            "check that the controller of its class runs; see the events in `kubectl describe {}`",
            it.arguments()
        )),
    }
}

fn hosts(ingress: &Ingress) -> impl Iterator<Item = &str> {
    ingress.spec.or_empty().rules.or_empty().iter().map(|rule| rule.host.or_empty())
}

/// The recorded claims that concern these Ingresses, as far as the user may read them.
fn claims(world: &World, ingresses: &[Routes]) -> Claims {
    let all = world.optional_objects(&HOST_CLAIMS, "").unwrap_or_default();
    let subjects = ingresses.iter().flat_map(Routes::subjects).flat_map(|subject| [subject.wildcard(), Some(subject)]);
    let objects = subjects.flatten().filter_map(|subject| {
        let wanted = subject.object_name();
        let found = all.binary_search_by(|it| name(it.metadata()).cmp(&wanted)).ok()?;
        let Object::Other(claim) = &all[found] else { return None };
        Some(HostClaim::new(&wanted, serde_json::from_value(claim.spec.clone()).ok()?))
    });
    Claims::of_objects(&objects.collect::<Vec<_>>())
}

/// What the proxy's controller objects to.
fn warnings(world: &World, it: &Subject, object: &Ingress, ingress: Routes) -> Vec<Finding> {
    let find = |reference: &Reference| match reference.kind {
        "Service" => world.get(&Subject::new(&SERVICES, &reference.namespace, &reference.name)),
        _ if world.is_thorough => world.get(&Subject::new(&SECRETS, &reference.namespace, &reference.name)),
        _ => Found::Unknown,
    };
    let mut references = ingress.references();
    let all = world.list::<Ingress>("").or_else(|| world.list(&it.namespace));
    let is_listed = all.is_some();
    // An `auth-url` may lead to a rule of any Ingress of the namespace.
    let asks = ingress.metadata.annotations.keys().any(|key| key.ends_with("/auth-url"));
    let is_rival = |other: &&Ingress| {
        let (about, shares_host) = (subject(*other), hosts(other).any(|host| hosts(object).any(|own| own == host)));
        about != *it && (shares_host || asks && about.namespace == it.namespace)
    };
    let rivals = all.into_iter().flatten().filter(is_rival).filter_map(|other| routes(other).ok());
    let mut together: Vec<Routes> = rivals.filter(|other| other.class() == ingress.class()).collect();
    if asks {
        let of_others = together.iter().flat_map(Routes::references);
        references.extend(of_others.filter(|to| to.kind == "Service" && to.namespace == it.namespace));
    }
    let referenced =
        Referenced(references.into_iter().map(|reference| (reference.clone(), find(&reference))).collect());
    // What cannot be read may be the authenticator.
    let is_complete =
        is_listed && referenced.0.iter().all(|(to, found)| to.kind != "Service" || !matches!(found, Found::Unknown));
    together.push(ingress);
    let warnings = translate(&together, &referenced, &claims(world, &together), Timestamp::UNIX_EPOCH).warnings;
    let own =
        warnings.into_iter().filter(|warning| warning.about.name == it.name && warning.about.namespace == it.namespace);
    let findings = own.filter(|warning| !referenced.explains(&it.namespace, &warning.message)).filter_map(|warning| {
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
            "TableFull" => {
                (Cause::RouteRefused, "exceeds its namespace's share of the table", "remove or shorten rules")
            }
            "NoAuthenticator" if is_complete => (
                Cause::NoAuthenticator,
                "cannot reach its authenticator",
                "name the authenticator's Service in auth-url, or give it an Ingress in this namespace",
            ),
            "InvalidUser" => {
                (Cause::InvalidUser, "has a user who cannot sign in", "hash that password again with `htpasswd -B`")
            }
            "HostConflict" | "RouteConflict" | "CertificateConflict" => {
                (Cause::RouteConflict, "conflicts with another Ingress", "change the host or path of one of them")
            }
            _ => return None,
        };
        Some(Finding::new(it, cause, message).detail(warning.message).fix(fix))
    });
    findings.collect()
}
