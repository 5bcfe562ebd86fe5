//! The fields of an Ingress that translation reads.

use std::collections::BTreeSet;

use apimachinery::facts::class::ingress_class;
use serde::Deserialize;

use super::host;
use crate::route_table::Host;
use crate::translation::{Metadata, Reference};

/// A `networking.k8s.io/v1` Ingress.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "super::acme::Written")]
pub struct Ingress {
    /// Its metadata.
    pub metadata: Metadata,
    pub(super) spec: Spec,
}

api_structs! {
    pub(super) struct Spec {
        ingress_class_name: Option<String>,
        pub(super) default_backend: Option<Backend>,
        pub(super) tls: Vec<Tls>,
        pub(super) rules: Vec<HostRule>,
        /// Whether it has the ACME annotation and no `tls` of its own.
        #[serde(skip)]
        pub(super) is_tls_implied: bool,
    }

    pub(super) struct Tls {
        pub(super) hosts: Vec<String>,
        pub(super) secret_name: String,
    }

    pub(super) struct HostRule {
        pub(super) host: String,
        http: Option<Http>,
    }

    struct Http {
        paths: Option<Vec<Path>>,
    }

    pub(super) struct Path {
        pub(super) path: String,
        pub(super) path_type: Option<String>,
        pub(super) backend: Backend,
    }

    pub(super) struct Backend {
        /// `None` if the backend is a `resource`.
        pub(super) service: Option<ServiceBackend>,
    }

    pub(super) struct ServiceBackend {
        pub(super) name: String,
        pub(super) port: ServicePort,
    }

    pub(super) struct ServicePort {
        pub(super) name: String,
        pub(super) number: i64,
    }
}

impl HostRule {
    pub(super) fn paths(&self) -> &[Path] {
        self.http.as_ref().and_then(|http| http.paths.as_deref()).unwrap_or_default()
    }
}

impl Ingress {
    /// The class that it names, by the field or the older annotation.
    pub fn class(&self) -> Option<&str> {
        ingress_class(self.class_field(), |key| self.metadata.annotations.get(key).map(String::as_str))
    }

    /// `spec.ingressClassName`.
    pub fn class_field(&self) -> Option<&str> {
        self.spec.ingress_class_name.as_deref()
    }

    /// The hosts that a certificate is for: its own, or else those of the rules, or else all.
    pub(super) fn hosts_of(&self, tls: &Tls) -> BTreeSet<Host> {
        match (tls.hosts.is_empty(), self.spec.rules.is_empty()) {
            (false, _) => tls.hosts.iter().map(|name| host(name)).collect(),
            (true, false) => self.spec.rules.iter().map(|rule| host(&rule.host)).collect(),
            (true, true) => BTreeSet::from([Host::Any]),
        }
    }

    /// The hosts that it names a Secret for.
    pub(super) fn certified_hosts(&self) -> BTreeSet<Host> {
        let secured = || self.spec.tls.iter().filter(|tls| !tls.secret_name.is_empty());
        // All entries without hosts have the same ones.
        let implied = secured().find(|tls| tls.hosts.is_empty());
        secured().filter(|tls| !tls.hosts.is_empty()).chain(implied).flat_map(|tls| self.hosts_of(tls)).collect()
    }

    /// The Services and Secrets that it names.
    pub fn references(&self) -> Vec<Reference> {
        let namespace = &self.metadata.namespace;
        let paths = self.spec.rules.iter().flat_map(HostRule::paths);
        let backends = paths.map(|path| &path.backend).chain(&self.spec.default_backend);
        let services = backends.filter_map(|backend| backend.service.as_ref());
        let services = services.map(|service| Reference::new("Service", namespace, &service.name));
        let secrets = self.spec.tls.iter().map(|tls| Reference::new("Secret", namespace, &tls.secret_name));
        services.chain(secrets).chain(super::guards::references(&self.metadata)).collect()
    }
}
