//! BackendTLSPolicies: which one applies to a port of a Service, what it asks for, and its status.
//!
//! **A backend with a policy never gets plain text.** If the policy cannot be honoured, the backend is invalid.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::view::View as _;
use serde::Deserialize;
use serde_json::{Value, json};

use super::conditions::{self, Condition, Fault};
use super::objects::ObjectRef;
use super::views::{AncestorStatus, Conditions, PolicyStatus};
use super::{CONTROLLER_NAME, GROUP, contained};
use crate::route_table::BackendTls;
use crate::translation::checks::{self, quoted};
use crate::translation::resolver::Resolver;
use crate::translation::{Metadata, Reference};

/// The CRD's limit.
const ANCESTORS_MAX: usize = 16;

api_structs! {
    /// A BackendTLSPolicy.
    pub struct BackendTlsPolicy {
        /// Its metadata.
        pub metadata: Metadata,
        spec: Spec,
        status: Value,
    }

    struct Spec {
        target_refs: Vec<ObjectRef>,
        /// Of the first experimental version, whose other fields are not read.
        target_ref: Option<ObjectRef>,
        validation: Validation,
        options: serde_json::Map<String, Value>,
    }

    struct Validation {
        ca_certificate_refs: Vec<ObjectRef>,
        #[serde(rename = "wellKnownCACertificates")]
        well_known: String,
        hostname: String,
        subject_alt_names: Vec<AltName>,
    }

    struct AltName {
        r#type: String,
        hostname: String,
        uri: String,
    }
}

/// The policies, as the routes of one Gateway meet them.
pub(super) struct Policies<'a> {
    all: &'a [BackendTlsPolicy],
    /// The oldest for each target.
    winners: BTreeMap<(Reference, Option<String>), &'a BackendTlsPolicy>,
    /// The key of the Gateway's client certificate, if it has one.
    pub(super) identity: Result<Option<String>, Fault>,
    /// False while a route is translated whose traffic the proxy does not open.
    pub(super) apply: bool,
    /// The Services that they were looked up for.
    used: BTreeSet<Reference>,
}

impl<'a> Policies<'a> {
    pub(super) fn new(all: &'a [BackendTlsPolicy]) -> Self {
        let mut by_age: Vec<&BackendTlsPolicy> = all.iter().collect();
        by_age.sort_by_key(|policy| policy.metadata.seniority());
        let mut winners = BTreeMap::new();
        for policy in by_age {
            for (service, port) in policy.targets() {
                winners.entry((service, port.map(str::to_owned))).or_insert(policy);
            }
        }
        Self { all, winners, identity: Ok(None), apply: true, used: BTreeSet::new() }
    }

    /// The oldest of those for exactly this port, or for the whole Service.
    fn winner(&self, service: &Reference, port: Option<&str>) -> Option<&'a BackendTlsPolicy> {
        self.winners.get(&(service.clone(), port.map(str::to_owned))).copied()
    }

    /// How to reach the port of that name.
    pub(super) fn tls(
        &mut self,
        service: &Reference,
        port: &str,
        resolver: &mut Resolver<'_>,
    ) -> Result<Option<BackendTls>, Fault> {
        if !self.apply || self.all.is_empty() {
            return Ok(None);
        }
        self.used.insert(service.clone());
        let Some(policy) = self.winner(service, Some(port)).or_else(|| self.winner(service, None)) else {
            return Ok(None);
        };
        let Metadata { namespace, name, .. } = &policy.metadata;
        let unusable =
            |why: &str| Fault::new("UnsupportedProtocol", format!("BackendTLSPolicy {namespace}/{name} {why}"));
        let tls = policy.resolve(resolver).0.map_err(|_| unusable("is not accepted: see its status"))?;
        let identity = self.identity.clone().map_err(|_| unusable("needs the Gateway's invalid client certificate"))?;
        Ok(Some(BackendTls { identity, ..tls }))
    }

    /// For each policy, its new `status.ancestors` if that changes.
    pub(super) fn ancestors(
        &self,
        gateway: &Metadata,
        resolver: &mut Resolver<'_>,
        now: &str,
    ) -> Vec<Option<Vec<Value>>> {
        let of_policy = |policy: &BackendTlsPolicy| {
            let conditions = contained("BackendTLSPolicy", &policy.metadata, || self.conditions(policy, resolver));
            policy.with_entry(&gateway.namespace, &gateway.name, conditions.ok()?, now)
        };
        self.all.iter().map(of_policy).collect()
    }

    /// `None` if the Gateway uses none of the policy's Services.
    fn conditions(&self, policy: &BackendTlsPolicy, resolver: &mut Resolver<'_>) -> Option<[Condition; 2]> {
        let targets: Vec<_> = policy.targets().filter(|(service, _)| self.used.contains(service)).collect();
        targets.first()?;
        let (tls, unresolved) = policy.resolve(resolver);
        let of_target = |(service, port): &(Reference, Option<&str>)| {
            let Reference { namespace, name, .. } = service;
            if let Some(port) = port.filter(|port| !resolver.has_port(namespace, name, port)) {
                return Some(Fault::new(
                    "TargetNotFound",
                    format!("Service {name} has no port named {}", quoted(port)),
                ));
            }
            let older = self.winner(service, *port).filter(|winner| !std::ptr::eq(*winner, policy))?;
            Some(Fault::new(
                "Conflicted",
                format!("policy {} takes precedence for Service {name}", older.metadata.name),
            ))
        };
        let refusal = targets.iter().find_map(of_target).or(tls.err());
        Some([Condition::unless("Accepted", refusal.as_ref()), Condition::unless("ResolvedRefs", unresolved.as_ref())])
    }
}

impl BackendTlsPolicy {
    /// The ConfigMaps that it names.
    pub fn references(&self) -> Vec<Reference> {
        let names = self.spec.validation.ca_certificate_refs.iter();
        names.map(|map| Reference::new("ConfigMap", &self.metadata.namespace, &map.name)).collect()
    }

    /// The Gateways for which its status has an entry of this controller.
    pub fn ancestors(&self) -> Vec<Reference> {
        self.entries().iter().filter_map(|entry| self.ancestor(entry)).collect()
    }

    /// The new `status.ancestors`, without the entry for a Gateway that is no longer served.
    pub fn detached(&self, namespace: &str, name: &str) -> Option<Vec<Value>> {
        self.with_entry(namespace, name, None, "")
    }

    fn entries(&self) -> &[Value] {
        let ancestors = PolicyStatus::of(&self.status).ancestors();
        ancestors.as_json().and_then(Value::as_array).map_or_default(Vec::as_slice)
    }

    fn ancestor(&self, entry: &Value) -> Option<Reference> {
        let entry = AncestorStatus::of(entry);
        let written = ObjectRef::deserialize(entry.ancestor_ref().as_json()?).ok();
        written.filter(|_| entry.controller_name() == CONTROLLER_NAME).map(|it| it.to("Gateway", &self.metadata))
    }

    fn with_entry(&self, namespace: &str, name: &str, own: Option<[Condition; 2]>, now: &str) -> Option<Vec<Value>> {
        let (old, gateway) = (self.entries(), Reference::new("Gateway", namespace, name));
        let index = old.iter().position(|entry| self.ancestor(entry).as_ref() == Some(&gateway));
        let entry = |own: &[Condition], known: Conditions<'_>| {
            json!({
                "ancestorRef": {"group": GROUP, "kind": "Gateway", "namespace": namespace, "name": name},
                "controllerName": CONTROLLER_NAME,
                "conditions": conditions::merged(known, own, self.metadata.generation, now),
            })
        };
        let mut new = old.to_vec();
        match (index, own) {
            (Some(index), Some(own)) => new[index] = entry(&own, AncestorStatus::of(&old[index]).conditions()),
            (Some(index), None) => drop(new.remove(index)),
            (None, Some(own)) if old.len() < ANCESTORS_MAX => new.push(entry(&own, Conditions::default())),
            (None, _) => {}
        }
        (new != old).then_some(new)
    }

    /// Its Services, each with the name of a port if it is for only one.
    fn targets(&self) -> impl Iterator<Item = (Reference, Option<&str>)> {
        let services = self.spec.target_refs.iter().chain(&self.spec.target_ref).filter(|it| it.is("", "Service"));
        services.map(|it| (Reference::new("Service", &self.metadata.namespace, &it.name), it.section_name.as_deref()))
    }

    /// What it asks for or why it is not accepted, and the first reference that cannot be resolved.
    fn resolve(&self, resolver: &mut Resolver<'_>) -> (Result<BackendTls, Fault>, Option<Fault>) {
        let (mut authorities, mut unresolved) = (Vec::new(), None);
        for map in &self.spec.validation.ca_certificate_refs {
            let found = if map.is("", "ConfigMap") {
                let found = resolver.authorities(&self.metadata.namespace, &map.name);
                found.map_err(|why| Fault::new("InvalidCACertificateRef", why))
            } else {
                Err(Fault::new("InvalidKind", format!("{} is not a ConfigMap of the core group", quoted(&map.name))))
            };
            match found {
                Ok(key) => authorities.push(key),
                Err(fault) => unresolved = unresolved.or(Some(fault)),
            }
        }
        let tls = self.names().map_err(|why| Fault::new("Invalid", why)).and_then(|names| {
            if authorities.is_empty() {
                return Err(Fault::new("NoValidCACertificate", "none of caCertificateRefs holds a CA certificate"));
            }
            Ok(BackendTls { authorities, ..names })
        });
        (tls, unresolved)
    }

    fn names(&self) -> Result<BackendTls, String> {
        let Validation { well_known, hostname, subject_alt_names, .. } = &self.spec.validation;
        if !self.spec.options.is_empty() {
            return Err("options is not supported: remove it".to_owned());
        }
        if !well_known.is_empty() {
            return Err("wellKnownCACertificates is not supported: name a ConfigMap in caCertificateRefs".to_owned());
        }
        let mut tls = BackendTls { hostname: checks::host_name(hostname)?, ..BackendTls::default() };
        for AltName { r#type, hostname, uri } in subject_alt_names {
            match (r#type.as_str(), hostname.strip_prefix("*.")) {
                ("URI", _) if !uri.is_empty() => tls.uris.push(uri.clone()),
                ("Hostname", Some(domain)) => tls.dns_names.push(format!("*.{}", checks::host_name(domain)?)),
                ("Hostname", None) => tls.dns_names.push(checks::host_name(hostname)?),
                _ => return Err("a subjectAltName needs the type Hostname or URI, and that field".to_owned()),
            }
        }
        Ok(tls)
    }
}
