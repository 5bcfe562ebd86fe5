//! The certificates that an Ingress asks the ACME controller for, and the `tls` entry that the annotation implies.

use serde::Deserialize;

use super::objects::{Spec, Tls};
use super::{Ingress, host_text};
use crate::acme::{NAMES_MAX, RequestedCertificate, is_requested};
use crate::route_table::Host;
use crate::translation::Metadata;

/// An Ingress as it is stored.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Written {
    metadata: Metadata,
    spec: Spec,
}

fn default_secret(metadata: &Metadata) -> String {
    format!("{}-acme", metadata.name)
}

impl From<Written> for Ingress {
    fn from(Written { metadata, mut spec }: Written) -> Self {
        if is_requested(&metadata.annotations) == Ok(true) {
            spec.is_tls_implied = spec.tls.is_empty();
            let names = spec.rules.iter().map(|rule| rule.host.clone());
            let hosts: Vec<String> = names.filter(|name| !name.is_empty() && !name.contains('*')).collect();
            if spec.is_tls_implied && !hosts.is_empty() {
                spec.tls.push(Tls { hosts, secret_name: String::new() });
            }
            for tls in spec.tls.iter_mut().filter(|tls| tls.secret_name.is_empty()) {
                tls.secret_name = default_secret(&metadata);
            }
        }
        Self { metadata, spec }
    }
}

impl Ingress {
    /// The certificates that it asks for, if it has the ACME annotation. The one that exceeds [`NAMES_MAX`] is the last.
    pub fn requested_certificates(&self) -> Vec<RequestedCertificate> {
        let names = |tls: &Tls| -> Vec<String> {
            self.hosts_of(tls).iter().filter(|host| **host != Host::Any).map(host_text).collect()
        };
        // With the wildcards, so that they are refused and not ignored.
        let implied = [Tls { hosts: Vec::new(), secret_name: default_secret(&self.metadata) }];
        let mut certificates = Vec::new();
        let mut count = 0;
        let of_rules = names(&implied[0]);
        for tls in if self.spec.is_tls_implied { &implied[..] } else { &self.spec.tls } {
            let hosts = if tls.hosts.is_empty() { of_rules.clone() } else { names(tls) };
            count += hosts.len().max(1);
            certificates.push(RequestedCertificate {
                namespace: self.metadata.namespace.clone(),
                secret: tls.secret_name.clone(),
                hosts,
            });
            if count > NAMES_MAX {
                break;
            }
        }
        certificates
    }
}
