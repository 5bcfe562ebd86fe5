//! Chooses the certificate of each host among those that the namespaces offer.

use std::collections::BTreeSet;

use kontiki_api::host_claim::Subject;

use super::claims::{certificate_claim, host_claim};
use super::{Builder, Ingress, host_text, wildcard_over};
use crate::route_table::{Host, ServerName};
use crate::translation::Metadata;

/// The certificate that one namespace names for a host.
#[derive(Clone)]
pub(super) struct Offer<'a> {
    about: &'a Metadata,
    certificate: String,
}

impl<'a> Builder<'a, '_> {
    pub(super) fn offer_certificates(&mut self, ingress: &'a Ingress) {
        let about = &ingress.metadata;
        let of_rules = std::cell::OnceCell::new();
        for tls in ingress.spec.tls.iter().filter(|tls| !tls.secret_name.is_empty()) {
            let Some(certificate) = self.certificate(about, &tls.secret_name) else { continue };
            let hosts = if tls.hosts.is_empty() {
                of_rules.get_or_init(|| ingress.hosts_of(tls)).clone()
            } else {
                ingress.hosts_of(tls)
            };
            for host in hosts {
                if !self.budget.charge(&about.namespace, super::RULE_BYTES) {
                    break;
                }
                if matches!(host, Host::Exact(_)) && !self.may_serve(about, &host) {
                    continue;
                }
                let offers = self.offers.entry(host.clone()).or_default();
                match offers.iter().find(|offer| offer.about.namespace == about.namespace).cloned() {
                    None => offers.push(Offer { about, certificate: certificate.clone() }),
                    Some(first) if first.certificate != certificate => self.lose(about, &host, &first.certificate),
                    Some(_) => {}
                }
            }
        }
    }

    fn certificate(&mut self, about: &'a Metadata, secret: &str) -> Option<String> {
        let namespace = &about.namespace;
        let found = (!self.budget.is_spent(namespace)).then(|| self.resolver.certificate(namespace, secret));
        let fits = self.budget.pay(namespace, self.resolver.take_cost());
        let (reason, why) = match found.filter(|_| fits) {
            Some(Ok(certificate)) => return Some(certificate),
            Some(Err(why)) => ("InvalidCertificate", why),
            None => ("TableFull", self.budget.refusal(namespace)),
        };
        self.warn(about, reason, format!("HTTPS uses a default certificate: {why}"));
        None
    }

    fn lose(&mut self, about: &'a Metadata, host: &Host, to: &str) {
        let message = match to {
            "" => format!("Host {} belongs to another namespace, which does not share it", host_text(host)),
            _ => format!("Host {} uses Secret {to}, which was named for it first", host_text(host)),
        };
        self.warn(about, "CertificateConflict", message);
    }

    fn offers_for(&self, host: &Host) -> &[Offer<'a>] {
        self.offers.get(host).map_or(&[], Vec::as_slice)
    }

    /// The offer of a claim's holder, or else of a guest.
    fn own_offer(&self, host: &Host, claim: &Subject) -> Option<&Offer<'a>> {
        let offers = || self.offers_for(host).iter();
        let held = offers().find(|offer| self.owners.holds(claim, &offer.about.namespace));
        held.or_else(|| offers().find(|offer| self.owners.permits(claim, &offer.about.namespace)))
    }

    /// A wildcard certificate that another namespace shares with a claim's holder.
    fn shared_offer(&self, wildcard: &Host, claim: &Subject) -> Option<&Offer<'a>> {
        let name = certificate_claim(wildcard);
        let is_shared = self.owners.holders(claim).any(|holder| self.owners.permits(&name, holder));
        self.own_offer(wildcard, &name).filter(|_| is_shared)
    }

    /// Each host under a wildcard certificate gets an entry of its own, since that may be another namespace's.
    pub(super) fn server_names(&mut self) -> Vec<ServerName> {
        let default = self.own_offer(&Host::Any, &certificate_claim(&Host::Any));
        let mut names = Vec::new();
        for host in self.hosts.keys() {
            let Some(wildcard) = wildcard_over(host) else {
                let own = self.own_offer(host, &host_claim(host)).filter(|_| *host != Host::Any);
                names.extend(own.map(|own| ServerName { host: host.clone(), certificate: own.certificate.clone() }));
                continue;
            };
            let claim = self.owners.claim_of(host);
            let own = self.own_offer(host, &claim).or_else(|| self.own_offer(&wildcard, &claim));
            let chosen = own.or_else(|| self.shared_offer(&wildcard, &claim));
            if chosen.is_some() || self.offers.contains_key(&wildcard) {
                // For a name that it does not know, the proxy presents its self-signed certificate.
                let certificate = chosen.or(default).map_or_default(|offer| offer.certificate.clone());
                names.push(ServerName { host: host.clone(), certificate });
            }
        }
        names.extend(default.map(|offer| ServerName { host: Host::Any, certificate: offer.certificate.clone() }));
        self.report_unused(&names);
        names
    }

    /// `names` is sorted by host.
    fn report_unused(&mut self, names: &[ServerName]) {
        let used: BTreeSet<&String> = names.iter().map(|name| &name.certificate).collect();
        for (host, offers) in std::mem::take(&mut self.offers) {
            let chosen = names.binary_search_by(|name| name.host.cmp(&host)).map_or("", |at| &names[at].certificate);
            for Offer { about, certificate } in offers {
                // A copy of a wildcard certificate still serves the hosts of its own namespace.
                if certificate != chosen && (matches!(host, Host::Exact(_)) || !used.contains(&certificate)) {
                    self.lose(about, &host, chosen);
                }
            }
        }
    }
}
