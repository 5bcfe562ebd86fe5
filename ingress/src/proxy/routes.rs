//! A route table in the form that requests use: matching, and what a rule does to a path.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use http::{HeaderName, HeaderValue, StatusCode, request::Parts};
use ipnet::IpNet;
use regex::Regex;

use super::{
    authentication::External, cors::Cors, endpoint::Service, headers::Changes, hosts::HostMap, metrics::Source,
    mirror::Mirror, origin::is_in, path, tls::Offer,
};
use crate::route_table::{BackendTls, ClientValidation, Protocol, Transport};

#[derive(Default)]
pub(super) struct Routes(pub(super) Vec<Listener>);

pub(super) struct Listener {
    pub(super) port: u16,
    pub(super) tls: bool,
    /// The names of certificates.
    pub(super) certificates: HostMap<String>,
    pub(super) hosts: HostMap<VirtualHost>,
    pub(super) transport: Transport,
    pub(super) client_validation: Option<ClientValidation>,
    pub(super) detects_misdirection: bool,
}

pub(super) struct VirtualHost {
    pub(super) rules: Vec<Arc<Rule>>,
    pub(super) fall_through: bool,
}

pub(super) struct Rule {
    pub(super) source: Arc<Source>,
    pub(super) matches: Match,
    /// `None` if the table's is invalid; every request then gets 500.
    pub(super) handling: Option<Handling>,
}

pub(super) struct Match {
    pub(super) path: PathMatch,
    pub(super) method: Option<String>,
    pub(super) headers: Vec<(HeaderName, ValueMatch)>,
    pub(super) query: Vec<(String, ValueMatch)>,
}

pub(super) enum PathMatch {
    Exact(String),
    Prefix(String),
    StartsWith(String),
    Regex(Arc<Regex>),
}

pub(super) enum ValueMatch {
    Exact(String),
    Regex(Arc<Regex>),
}

pub(super) struct Handling {
    pub(super) allow_sources: Vec<IpNet>,
    pub(super) deny_sources: Vec<IpNet>,
    pub(super) guards: Vec<Arc<Guard>>,
    pub(super) cors: Option<Cors>,
    pub(super) response_headers: Changes,
    pub(super) action: Action,
}

/// Rules with equal guards share them.
pub(super) enum Guard {
    Basic { challenge: HeaderValue, users: String },
    External(Box<External>),
    Passthrough,
    Stream { terminates: bool },
    ClientCertificate,
}

pub(super) enum Action {
    Forward(Box<Forward>),
    Redirect(Box<Redirect>),
    Respond(StatusCode),
}

pub(super) struct Forward {
    pub(super) backends: Backends,
    pub(super) mirrors: Vec<Mirror>,
    pub(super) host: Option<HeaderValue>,
    pub(super) path: Option<PathChange>,
    pub(super) request_headers: Changes,
    pub(super) body_bytes_max: u64,
    pub(super) connect_timeout: Duration,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) request_timeout: Option<Duration>,
}

pub(super) struct Backends {
    all: Vec<Backend>,
    total_weight: u64,
    turn: AtomicU64,
}

pub(super) struct Backend {
    pub(super) weight: u32,
    pub(super) service: Option<Arc<Service>>,
    pub(super) protocol: Protocol,
    pub(super) tls: Option<BackendTls>,
    pub(super) request_headers: Changes,
    pub(super) response_headers: Changes,
}

pub(super) struct Redirect {
    pub(super) status: StatusCode,
    pub(super) location: Option<HeaderValue>,
    pub(super) scheme: Option<String>,
    pub(super) host: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) path: Option<PathChange>,
}

pub(super) enum PathChange {
    Full(String),
    /// Replaces so many bytes at the beginning.
    Prefix(usize, String),
    Template(Arc<Regex>, String),
}

impl Routes {
    /// The listener of a TCP port.
    pub(super) fn listener(&self, port: u16) -> Option<&Listener> {
        self.0.iter().find(|listener| listener.port == port && !listener.is_udp())
    }

    /// The rule for a request that came to `listener`. If a front proxy changed the scheme, the redirect to HTTPS
    /// follows the client's.
    pub(super) fn rule(
        &self,
        listener: &Listener,
        is_tls: bool,
        host: &str,
        path: &str,
        request: &Parts,
    ) -> Option<Arc<Rule>> {
        let rule = listener.rule(host, path, request);
        match (is_tls, listener.tls) {
            (true, false) => match rule.as_ref().and_then(|rule| self.listener(rule.https_port()?)) {
                Some(secure) => secure.rule(host, path, request),
                None => rule,
            },
            (false, true) => {
                let mut plain = self.0.iter().filter(|it| !it.tls).filter_map(|it| it.rule(host, path, request));
                plain.find(|rule| rule.https_port() == Some(listener.port)).or(rule)
            }
            _ => rule,
        }
    }
}

impl Listener {
    pub(super) fn is_udp(&self) -> bool {
        self.transport == Transport::Udp
    }

    /// The rule that takes the connections for a server name. A wildcard's never takes those of a more specific host.
    pub(super) fn tunnel(&self, name: &str) -> Option<Arc<Rule>> {
        self.hosts.matching(name).next()?.rules.first().filter(|rule| rule.stream_guard().is_some()).cloned()
    }

    pub(super) fn offer(&self, server_name: &str, is_http: bool) -> Offer {
        let certificate = self.certificates.matching(server_name).next().cloned();
        Offer { certificate, is_http, clients: self.client_validation.clone().filter(|_| is_http) }
    }

    /// Whether a request is for another listener of the Gateway than its connection.
    pub(super) fn is_misdirected(&self, server_name: &str, host: &str) -> bool {
        let owner = |name| self.hosts.matching(name).find(|host| !host.fall_through).map(std::ptr::from_ref);
        self.detects_misdirection
            && !server_name.is_empty()
            && server_name != host
            && owner(host).is_some_and(|own| owner(server_name) != Some(own))
    }

    fn rule(&self, host: &str, path: &str, request: &Parts) -> Option<Arc<Rule>> {
        for candidate in self.hosts.matching(host) {
            let rule = candidate.rules.iter().find(|rule| rule.matches.holds(path, request));
            if rule.is_some() || !candidate.fall_through {
                return rule.cloned();
            }
        }
        None
    }
}

impl Rule {
    pub(super) fn guards(&self) -> &[Arc<Guard>] {
        self.handling.as_ref().map_or(&[], |handling| &handling.guards)
    }

    /// The guard that makes it take connections instead of requests.
    pub(super) fn stream_guard(&self) -> Option<&Guard> {
        let [only] = self.guards() else { return None };
        matches!(**only, Guard::Passthrough | Guard::Stream { .. }).then_some(only)
    }

    /// The port that it sends clients to, if all it does is redirect them to HTTPS.
    pub(super) fn https_port(&self) -> Option<u16> {
        let Action::Redirect(how) = &self.handling.as_ref()?.action else { return None };
        let is_upgrade = how.scheme.as_deref() == Some("https") && how.host.is_none() && how.path.is_none();
        is_upgrade.then_some(how.port.unwrap_or(443))
    }

    /// Whether the rule keeps this client from its backend or redirect.
    pub(super) fn refuses(&self, client: IpAddr) -> bool {
        let handling = self.handling.as_ref();
        handling.is_none_or(|handling| !handling.admits(client) || matches!(handling.action, Action::Respond(_)))
    }
}

impl Handling {
    pub(super) fn admits(&self, client: IpAddr) -> bool {
        (self.allow_sources.is_empty() || is_in(&self.allow_sources, client)) && !is_in(&self.deny_sources, client)
    }
}

impl Match {
    fn holds(&self, path: &str, request: &Parts) -> bool {
        let has_header = |(name, wanted): &(HeaderName, ValueMatch)| {
            let mut values = request.headers.get_all(name).iter();
            values.any(|value| wanted.holds(&String::from_utf8_lossy(value.as_bytes())))
        };
        let has_parameter = |(name, wanted): &(String, ValueMatch)| {
            let mut parameters = url::form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
            parameters.find(|(key, _)| key == name.as_str()).is_some_and(|(_, value)| wanted.holds(&value))
        };
        self.path.holds(path)
            && self.method.as_ref().is_none_or(|method| method == request.method.as_str())
            && self.headers.iter().all(has_header)
            && self.query.iter().all(has_parameter)
    }
}

impl PathMatch {
    fn holds(&self, path: &str) -> bool {
        match self {
            Self::Exact(exact) => path == exact,
            Self::Prefix(prefix) => {
                path.strip_prefix(prefix.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            Self::StartsWith(prefix) => path.starts_with(prefix.as_str()),
            Self::Regex(regex) => regex.is_match(path),
        }
    }
}

impl ValueMatch {
    fn holds(&self, value: &str) -> bool {
        match self {
            Self::Exact(exact) => value == exact,
            Self::Regex(regex) => regex.is_match(value),
        }
    }
}

impl Backends {
    pub(super) fn new(all: Vec<Backend>) -> Self {
        let total_weight = all.iter().map(|backend| u64::from(backend.weight)).sum();
        // A random start, or frequent changes of the table would favour the first backend.
        Self { all, total_weight, turn: AtomicU64::new(RandomState::new().hash_one(0)) }
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &Service> {
        self.all.iter().filter_map(|backend| backend.service.as_deref())
    }

    /// Steps of the golden ratio keep the shares close to the weights, even over a few requests.
    pub(super) fn choose(&self) -> Option<&Backend> {
        if let [only] = self.all.as_slice() {
            return Some(only);
        }
        let fraction = self.turn.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed);
        let point = (u128::from(fraction) * u128::from(self.total_weight)) >> 64;
        let mut end = 0;
        self.all.iter().find(|backend| {
            end += u128::from(backend.weight);
            point < end
        })
    }
}

/// The path and query after a change. `None` if the change makes a `..` out of the client's text.
pub(super) fn target(change: Option<&PathChange>, path: &str, query: Option<&str>) -> Option<String> {
    let mut target = String::new();
    match change {
        None => target.push_str(path),
        Some(PathChange::Full(new)) => target.push_str(new),
        Some(PathChange::Prefix(length, new)) => target.extend([new.as_str(), path.get(*length..).unwrap_or_default()]),
        Some(PathChange::Template(regex, template)) => regex.captures(path)?.expand(template, &mut target),
    }
    if !target.starts_with('/') {
        target.insert(0, '/');
    }
    if change.is_some() && path::has_dot_segment(&path::lenient(target.split('?').next().unwrap_or_default())) {
        return None;
    }
    if let Some(query) = query {
        target.push(if target.contains('?') { '&' } else { '?' });
        target.push_str(query);
    }
    Some(target)
}
