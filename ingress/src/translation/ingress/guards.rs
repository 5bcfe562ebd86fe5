//! Gives routes their guards, which lead to no Secret or Service of another namespace without its consent.

use std::collections::{BTreeMap, BTreeSet};

use super::annotations::{Authentication, Basic, Options, Place};
use super::{Builder, Hosts, Ingress, REFUSED, Rank, Route, host, host_claim, host_text};
use crate::route_table::guard::{External, Guard};
use crate::route_table::{Action, Backend, Host, PathMatch, Protocol, Rule};
use crate::translation::checks::quoted;
use crate::translation::resolver::{CONSENT, Port};
use crate::translation::{Metadata, Reference, contained};

/// The reason and the message of an Event.
type Failure = (&'static str, String);

fn refused(why: String) -> Failure {
    ("RouteRefused", why)
}

/// The Secret and the Service that the authentication of an Ingress names.
pub(super) fn references(about: &Metadata) -> Vec<Reference> {
    if !about.annotations.keys().any(|key| key.ends_with("/auth-url") || key.ends_with("/auth-secret")) {
        return Vec::new();
    }
    let Some(authentication) = Options::read(&about.annotations).authentication else { return Vec::new() };
    let secret = authentication.basic.as_ref().and_then(|basic| own_secret(about, basic));
    let mut references = Vec::from_iter(secret.map(|name| Reference::new("Secret", &about.namespace, name)));
    if let Some((Place::Service { namespace, name, .. }, _)) = &authentication.external {
        references.push(Reference::new("Service", namespace.as_ref().unwrap_or(&about.namespace), name));
    }
    references
}

fn own_secret<'a>(about: &Metadata, basic: &'a Basic) -> Option<&'a str> {
    let (namespace, name) = basic.secret.split_once('/').unwrap_or((&about.namespace, &basic.secret));
    (namespace == about.namespace).then_some(name)
}

/// Why an Ingress cannot have passthrough. The proxy sees no request, so the backend gets all paths of a host.
pub(super) fn passthrough_refusal(ingress: &Ingress) -> Option<String> {
    let paths = ingress.spec.rules.iter().flat_map(|rule| rule.paths().iter().map(move |path| (rule, path)));
    let mut partial = paths.filter(|(rule, path)| {
        rule.host.is_empty() || !matches!(path.path.as_str(), "" | "/") || path.path_type.as_deref() == Some("Exact")
    });
    let why =
        "ssl-passthrough takes whole hosts: give each rule a host and the one prefix \"/\", and remove defaultBackend";
    (partial.next().is_some() || ingress.spec.default_backend.is_some()).then(|| why.to_owned())
}

/// The backend that an Ingress of `namespace` has for a path of a host, if it serves that without more ado.
fn backend_at<'h>(hosts: &'h Hosts<'_>, host: &Host, path: &str, namespace: &str, is_own: bool) -> Option<&'h Backend> {
    let mut has_regex = false;
    let rules = hosts.get(host)?.iter().filter(|(rank, _)| **rank != Rank::DefaultBackend);
    let route =
        rules.map(|(_, route)| route).find(|route| match route.rules.last().map(|rule| &rule.matches.path) {
            Some(PathMatch::Exact(exact)) => exact == path,
            Some(PathMatch::Prefix(prefix)) => {
                path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            Some(PathMatch::StartsWith(prefix)) => path.starts_with(prefix),
            Some(PathMatch::Regex(_)) | None => {
                has_regex = true;
                false
            }
        })?;
    let Some(Rule { matches, action: Action::Forward(forward), .. }) = route.rules.last() else { return None };
    // An application that responds to every path with 200 must not stand in for a missing authenticator.
    let is_doubtful = matches.path == PathMatch::default() && (is_own || has_regex);
    let is_usable = route.owner.namespace == namespace && route.authentication.is_none() && forward.path.is_none();
    forward.backends.first().filter(|_| is_usable && !is_doubtful)
}

impl<'a> Builder<'a, '_> {
    /// Turns the route of a passthrough Ingress into a tunnel. Over HTTP, only the redirect to HTTPS is left of it.
    pub(super) fn pass_through(&mut self, host: &Host, route: &mut Route<'a>) {
        let Some(rule) = route.rules.first_mut().filter(|rule| matches!(rule.action, Action::Forward(_))) else {
            return;
        };
        // A host that was shared before claims were recorded has several holders.
        let (name, namespace) = (host_claim(host), &route.owner.namespace);
        if !self.owners.holds(&name, namespace) || self.owners.holders(&name).any(|holder| holder != namespace) {
            rule.action = REFUSED;
            let why = "ssl-passthrough would take it from the namespace that shares it: use a host of your own";
            return self.warn(route.owner, "RouteRefused", format!("Requests for {} get 503: {why}", host_text(host)));
        }
        let mut tunnel = rule.clone();
        tunnel.guards.push(Guard::Passthrough);
        rule.action = Action::Respond(421);
        route.tunnel = Some(tunnel);
        route.https_redirect = super::HttpsRedirect::Always;
    }

    /// Runs when all routes are known, since an authenticator may be one of them.
    pub(super) fn add_guards(&mut self, hosts: &mut Hosts<'a>) {
        let (mut outcomes, mut warned) = (BTreeMap::new(), BTreeSet::new());
        let key = |host: &Host, about: &'a Metadata| (host.clone(), about.namespace.as_str(), about.name.as_str());
        for (host, routes) in &*hosts {
            let tunnel = routes.values().find(|route| route.tunnel.is_some()).map(|route| route.owner);
            for route in routes.values() {
                let about = route.owner;
                if let Some(Metadata { namespace, name, .. }) = tunnel.filter(|_| route.tunnel.is_none()) {
                    let host = host_text(host);
                    let message = format!("All HTTPS of host {host} passes through to Ingress {namespace}/{name}");
                    self.warn(about, "RouteConflict", message);
                }
                let Some(authentication) = &route.authentication else { continue };
                let outcome = outcomes.entry(key(host, about));
                if let Err((reason, why)) = outcome.or_insert_with(|| {
                    contained(|| self.guards(about, authentication, host, hosts)).map_err(refused).flatten()
                }) && warned.insert((&about.namespace, &about.name))
                {
                    self.warn(about, reason, format!("Requests get 503: {why}"));
                }
            }
        }
        for (host, routes) in hosts {
            for route in routes.values_mut().filter(|route| route.authentication.is_some()) {
                for rule in &mut route.rules {
                    match outcomes.get(&key(host, route.owner)) {
                        Some(Ok(guards)) => rule.guards.clone_from(guards),
                        _ => rule.action = REFUSED,
                    }
                }
            }
        }
    }

    fn guards(
        &mut self,
        about: &'a Metadata,
        authentication: &Authentication,
        host: &Host,
        hosts: &Hosts<'a>,
    ) -> Result<Vec<Guard>, Failure> {
        let full = |builder: &Self| ("TableFull", builder.budget.refusal(&about.namespace));
        if self.budget.is_spent(&about.namespace) {
            return Err(full(self));
        }
        let basic = authentication.basic.as_ref().map(|basic| self.basic(about, basic));
        let external = authentication.external.as_ref();
        let external = external.map(|(place, guard)| self.external(about, place, guard, host, hosts));
        if !self.budget.pay(&about.namespace, self.resolver.take_cost()) {
            return Err(full(self));
        }
        basic.into_iter().chain(external).collect()
    }

    fn basic(&mut self, about: &'a Metadata, basic: &Basic) -> Result<Guard, Failure> {
        let foreign = || refused(format!("auth-secret must be in namespace {}: copy it there", about.namespace));
        let name = own_secret(about, basic).ok_or_else(foreign)?;
        let (users, left_out) = self.resolver.users(&about.namespace, name, basic.is_map).map_err(refused)?;
        for why in left_out {
            self.warn(about, "InvalidUser", why);
        }
        Ok(Guard::Basic { challenge: basic.challenge.clone(), users })
    }

    fn external(
        &mut self,
        about: &Metadata,
        place: &Place,
        guard: &External,
        own: &Host,
        hosts: &Hosts<'a>,
    ) -> Result<Guard, Failure> {
        let (service, protocol) = match place {
            Place::Service { namespace, name, port, is_tls } => {
                let namespace = namespace.as_ref().unwrap_or(&about.namespace);
                self.check_consent(about, namespace, name).map_err(refused)?;
                let target = self.resolver.service(namespace, name, Port::Number((*port).into()));
                let target = target.map_err(|why| refused(format!("auth-url: {why}")))?;
                (target.service, if *is_tls { Protocol::Http1Tls } else { Protocol::Http1 })
            }
            Place::Host(name) => {
                let named = name.as_deref().map_or_else(|| own.clone(), host);
                let path = guard.target.split('?').next().unwrap_or_default();
                self.resolver.count_items(hosts.get(&named).map_or(0, BTreeMap::len));
                let backend = backend_at(hosts, &named, path, &about.namespace, named == *own);
                backend.and_then(|backend| Some((backend.service.clone()?, backend.protocol))).ok_or_else(|| {
                    let (path, host, namespace) = (quoted(path), host_text(&named), &about.namespace);
                    let why = format!(
                        "auth-url leads to {path} of host {host}, for which namespace {namespace} has no Ingress \
                         without authentication and rewriting: add one, or write http://SERVICE.NAMESPACE.svc:PORT/PATH"
                    );
                    ("NoAuthenticator", why)
                })?
            }
        };
        Ok(Guard::External(External { service, protocol, ..guard.clone() }))
    }

    /// NetworkPolicies admit the proxy, so without this any namespace could send requests to any Service.
    fn check_consent(&mut self, about: &Metadata, namespace: &str, name: &str) -> Result<(), String> {
        let asking = &about.namespace;
        // The caller reports a Service that does not exist.
        if namespace == asking || !self.resolver.refuses(namespace, name, asking) {
            return Ok(());
        }
        Err(format!(
            "auth-url names Service {namespace}/{name} of another namespace: have {CONSENT}: \"{asking}\" added to that \
             Service's annotations"
        ))
    }
}
