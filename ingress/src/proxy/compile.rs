//! Turns tables into [`Routes`]. Regular expressions, pools and counters carry over from one table to the next.

use std::{collections::HashMap, mem, net::SocketAddr, sync::Arc, time::Duration};

use http::StatusCode;
use ipnet::IpNet;
use regex::{Regex, RegexBuilder};

use super::{
    authentication::External,
    cors::Cors,
    endpoint::{Endpoint, Service},
    headers::{self, Changes},
    hosts::HostMap,
    metrics::{Metrics, Source},
    mirror::Mirror,
    path,
    routes::{
        Action, Backend, Backends, Forward, Guard, Handling, Listener, Match, PathChange, PathMatch, Redirect, Routes,
        Rule, ValueMatch, VirtualHost,
    },
};
use crate::route_table::{self, REGEX_SIZE_MAX, Table};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Compiler {
    /// What the current routes were made from.
    listeners: Vec<route_table::Listener>,
    regexes: Cache<Regex>,
    /// Of the table that is being compiled.
    guards: HashMap<route_table::Guard, Arc<Guard>>,
    services: Cache<Service>,
    sources: Cache<Source>,
    endpoints: HashMap<SocketAddr, Arc<Endpoint>>,
}

/// Values by name, which are kept for as long as each new table uses them.
struct Cache<T> {
    current: HashMap<String, Arc<T>>,
    previous: HashMap<String, Arc<T>>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self { current: HashMap::new(), previous: HashMap::new() }
    }
}

impl<T> Cache<T> {
    fn begin(&mut self) {
        self.previous = mem::take(&mut self.current);
    }

    fn end(&mut self) {
        self.previous = HashMap::new();
    }

    fn find(&mut self, name: &str) -> Option<Arc<T>> {
        self.current.extend(self.previous.remove_entry(name));
        self.current.get(name).cloned()
    }

    fn insert(&mut self, name: &str, value: T) -> Arc<T> {
        let value = Arc::new(value);
        self.current.insert(name.to_owned(), Arc::clone(&value));
        value
    }

    fn get(&mut self, name: &str, make: impl FnOnce() -> T) -> Arc<T> {
        self.find(name).unwrap_or_else(|| self.insert(name, make()))
    }
}

impl Compiler {
    /// Gives the services their endpoints. Returns new routes if more than the endpoints has changed.
    pub(super) fn update(&mut self, table: &Table, metrics: &Metrics) -> Option<Routes> {
        let routes = (self.listeners != table.listeners).then(|| self.routes(&table.listeners, metrics));
        let previous = mem::take(&mut self.endpoints);
        for (name, service) in &self.services.current {
            let endpoint = |address: &SocketAddr| {
                let make = || previous.get(address).cloned().unwrap_or_else(|| Arc::new(Endpoint::new(*address)));
                Arc::clone(self.endpoints.entry(*address).or_insert_with(make))
            };
            service.set(table.endpoints.get(name).into_iter().flatten().map(endpoint).collect());
        }
        routes
    }

    pub(super) fn impair(&self, ranges: &[ipnet::IpNet]) {
        self.endpoints.values().for_each(|endpoint| endpoint.impair_if_in(ranges));
    }

    pub(super) fn close_idle_connections(&self) {
        for endpoint in self.endpoints.values() {
            endpoint.close_idle_connections();
        }
    }

    fn routes(&mut self, listeners: &[route_table::Listener], metrics: &Metrics) -> Routes {
        self.regexes.begin();
        self.services.begin();
        self.sources.begin();
        let routes = Routes(listeners.iter().map(|listener| self.listener(listener)).collect());
        self.guards = HashMap::new();
        self.regexes.end();
        self.services.end();
        self.sources.end();
        metrics.set_sources(self.sources.current.values().cloned().collect());
        self.listeners = listeners.to_vec();
        routes
    }

    fn listener(&mut self, listener: &route_table::Listener) -> Listener {
        let certificates = listener.certificates.iter().map(|name| (&name.host, name.certificate.clone()));
        let hosts = listener.hosts.iter().map(|host| {
            let rules = host.rules.iter().filter_map(|rule| self.rule(rule)).collect();
            (&host.host, VirtualHost { rules, fall_through: host.fall_through })
        });
        let (certificates, hosts) = (HostMap::new(certificates), HostMap::new(hosts));
        let route_table::Listener { port, transport, tls, detects_misdirection, .. } = *listener;
        let client_validation = listener.client_validation.clone();
        Listener { port, tls, certificates, hosts, transport, client_validation, detects_misdirection }
    }

    /// The controller sends only valid rules. Should one be invalid all the same, the others still serve.
    fn rule(&mut self, rule: &route_table::Rule) -> Option<Arc<Rule>> {
        let warn = |error: String| tracing::warn!(source = rule.source, error, "a rule is invalid");
        let matches = self.matches(&rule.matches).map_err(warn).ok()?;
        let handling = self.handling(rule, &matches.path).map_err(warn).ok();
        let source = self.sources.get(&rule.source, || Source::new(&rule.source));
        Some(Arc::new(Rule { source, matches, handling }))
    }

    fn regex(&mut self, text: &str) -> Result<Arc<Regex>, String> {
        if let Some(regex) = self.regexes.find(text) {
            return Ok(regex);
        }
        let regex = RegexBuilder::new(text).size_limit(REGEX_SIZE_MAX).dfa_size_limit(REGEX_SIZE_MAX).build();
        Ok(self.regexes.insert(text, regex.map_err(|error| error.to_string())?))
    }

    fn matches(&mut self, matches: &route_table::Match) -> Result<Match, String> {
        let path = match &matches.path {
            route_table::PathMatch::Exact(text) => PathMatch::Exact(path::literal(text)),
            route_table::PathMatch::Prefix(text) => PathMatch::Prefix(path::literal(text)),
            route_table::PathMatch::StartsWith(text) => PathMatch::StartsWith(path::literal(text)),
            route_table::PathMatch::Regex(text) => PathMatch::Regex(self.regex(text)?),
        };
        let mut compiled = Match { path, method: matches.method.clone(), headers: Vec::new(), query: Vec::new() };
        for (name, value) in &matches.headers {
            compiled.headers.push((headers::parse_name(name)?, self.value(value)?));
        }
        for (name, value) in &matches.query {
            compiled.query.push((name.clone(), self.value(value)?));
        }
        Ok(compiled)
    }

    fn value(&mut self, value: &route_table::ValueMatch) -> Result<ValueMatch, String> {
        Ok(match value {
            route_table::ValueMatch::Exact(text) => ValueMatch::Exact(text.clone()),
            route_table::ValueMatch::Regex(text) => ValueMatch::Regex(self.regex(text)?),
        })
    }

    fn handling(&mut self, rule: &route_table::Rule, matched: &PathMatch) -> Result<Handling, String> {
        let action = match &rule.action {
            route_table::Action::Forward(forward) => Action::Forward(Box::new(self.forward(forward, matched)?)),
            route_table::Action::Redirect(redirect) => Action::Redirect(Box::new(Redirect {
                status: status(redirect.status)?,
                location: redirect.location.as_deref().map(headers::parse_value).transpose()?,
                scheme: redirect.scheme.clone(),
                host: redirect.host.clone(),
                port: redirect.port,
                path: self.path_change(redirect.path.as_ref(), matched)?,
            })),
            route_table::Action::Respond(code) => Action::Respond(status(*code)?),
        };
        Ok(Handling {
            allow_sources: ranges(&rule.allow_sources)?,
            deny_sources: ranges(&rule.deny_sources)?,
            guards: rule.guards.iter().map(|guard| self.guard(guard)).collect::<Result<_, _>>()?,
            cors: rule.cors.as_deref().map(Cors::new).transpose()?,
            response_headers: Changes::new(&rule.response_headers)?,
            action,
        })
    }

    fn guard(&mut self, guard: &route_table::Guard) -> Result<Arc<Guard>, String> {
        if let Some(known) = self.guards.get(guard) {
            return Ok(Arc::clone(known));
        }
        let compiled = Arc::new(match guard.clone() {
            route_table::Guard::Basic { challenge, users } => {
                Guard::Basic { challenge: headers::parse_value(&challenge)?, users }
            }
            route_table::Guard::External(how) => {
                let service = self.services.get(&how.service, Service::default);
                Guard::External(Box::new(External::new(how, service)?))
            }
            route_table::Guard::Passthrough => Guard::Passthrough,
            route_table::Guard::Stream { terminates } => Guard::Stream { terminates },
            route_table::Guard::ClientCertificate => Guard::ClientCertificate,
            route_table::Guard::Unknown => return Err("it needs the proxy of a later release".to_owned()),
        });
        self.guards.insert(guard.clone(), Arc::clone(&compiled));
        Ok(compiled)
    }

    fn backend(&mut self, backend: &route_table::Backend) -> Result<Backend, String> {
        Ok(Backend {
            weight: backend.weight,
            service: backend.service.as_ref().map(|name| self.services.get(name, Service::default)),
            protocol: backend.protocol,
            tls: backend.tls.clone(),
            request_headers: Changes::new(&backend.request_headers)?,
            response_headers: Changes::new(&backend.response_headers)?,
        })
    }

    fn forward(&mut self, forward: &route_table::Forward, matched: &PathMatch) -> Result<Forward, String> {
        let backends = forward.backends.iter().map(|backend| self.backend(backend)).collect::<Result<_, _>>()?;
        let mirror = |it: &route_table::Mirror| self.backend(&it.backend).map(|to| Mirror::new(to, it.fraction));
        let mirrors = forward.mirrors.iter().map(mirror).collect::<Result<_, _>>()?;
        let limit = |millis: u64| (millis > 0).then_some(Duration::from_millis(millis));
        Ok(Forward {
            backends: Backends::new(backends),
            mirrors,
            host: forward.host.as_deref().map(headers::parse_value).transpose()?,
            path: self.path_change(forward.path.as_ref(), matched)?,
            request_headers: Changes::new(&forward.request_headers)?,
            body_bytes_max: forward.body_bytes_max.unwrap_or(u64::MAX),
            connect_timeout: forward.timeouts.connect.and_then(limit).unwrap_or(CONNECT_TIMEOUT),
            idle_timeout: forward.timeouts.idle.map_or(Some(IDLE_TIMEOUT), limit),
            request_timeout: forward.timeouts.request.and_then(limit),
        })
    }

    fn path_change(
        &mut self,
        change: Option<&route_table::PathChange>,
        matched: &PathMatch,
    ) -> Result<Option<PathChange>, String> {
        let Some(change) = change else { return Ok(None) };
        Ok(Some(match (change, matched) {
            (route_table::PathChange::Prefix(new), PathMatch::Prefix(old) | PathMatch::StartsWith(old)) => {
                PathChange::Prefix(old.len(), path::literal(new))
            }
            (route_table::PathChange::Full(new) | route_table::PathChange::Prefix(new), _) => {
                PathChange::Full(path::literal(new))
            }
            (route_table::PathChange::Template(new), PathMatch::Regex(regex)) => {
                PathChange::Template(Arc::clone(regex), path::literal(new))
            }
            (route_table::PathChange::Template(new), _) => PathChange::Template(self.regex("")?, path::literal(new)),
        }))
    }
}

fn status(code: u16) -> Result<StatusCode, String> {
    let status = StatusCode::from_u16(code).ok().filter(|status| !status.is_informational());
    status.ok_or_else(|| format!("{code} is not a final status code"))
}

fn ranges(texts: &[String]) -> Result<Vec<IpNet>, String> {
    texts.iter().map(|text| text.parse().map_err(|_| format!("{text:?} is not a CIDR range"))).collect()
}
