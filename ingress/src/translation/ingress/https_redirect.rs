//! Decides which routes redirect plain HTTP to HTTPS. As in ingress-nginx, those of a host with TLS do by default.

use std::collections::BTreeSet;

use super::annotations::Options;
use super::claims::host_claim;
use super::{Builder, Hosts, Ingress, Rank, host, path_text, wildcard_over};
use crate::acme::CHALLENGE_PATH;
use crate::route_table::Host;

/// When a route redirects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HttpsRedirect {
    Never,
    /// If an Ingress has its host in `spec.tls`. That may be another one than the route's own.
    WithTls,
    Always,
}

impl HttpsRedirect {
    pub(super) fn of(options: &Options, rank: &Rank) -> Self {
        // Solvers such as cert-manager's add these routes, and the host has no valid certificate until they have worked.
        let is_challenge = match rank {
            Rank::Exact(path) | Rank::Longest(_, path) => {
                path_text(path).starts_with(CHALLENGE_PATH.trim_end_matches('/'))
            }
            Rank::DefaultBackend => false,
        };
        let is_exempt = is_challenge && options.authentication.is_none();

        if options.force_ssl_redirect {
            Self::Always
        } else if options.ssl_redirect && !is_exempt {
            Self::WithTls
        } else {
            Self::Never
        }
    }
}

impl<'a> Builder<'a, '_> {
    /// Records which of the `hosts` that an Ingress serves are in its `spec.tls`. An entry without hosts stands for all.
    pub(super) fn note_secured(&mut self, ingress: &'a Ingress, hosts: &BTreeSet<Host>) {
        let tls = &ingress.spec.tls;
        let covers_all = tls.iter().any(|entry| entry.hosts.is_empty());
        let named: BTreeSet<Host> = tls.iter().flat_map(|entry| &entry.hosts).map(|name| host(name)).collect();

        let of_default_backend = ingress.spec.default_backend.as_ref().map(|_| Host::Any);
        for served in hosts.iter().cloned().chain(of_default_backend) {
            if covers_all || named.contains(&served) || wildcard_over(&served).is_some_and(|it| named.contains(&it)) {
                self.secured.entry(served).or_default().insert(&ingress.metadata.namespace);
            }
        }
    }

    /// Turns the redirect on for the routes of secured hosts. A guest's `spec.tls` counts only for its own routes.
    pub(super) fn settle_redirects(&self, all: &mut Hosts<'a>) {
        for (host, namespaces) in &self.secured {
            let claim = host_claim(host);
            let is_for_all = namespaces.iter().any(|namespace| self.owners.holds(&claim, namespace));

            for route in all.get_mut(host).into_iter().flat_map(|routes| routes.values_mut()) {
                let has_tls = is_for_all || namespaces.contains(route.owner.namespace.as_str());
                if has_tls && route.https_redirect == HttpsRedirect::WithTls {
                    route.https_redirect = HttpsRedirect::Always;
                }
            }
        }
    }
}
