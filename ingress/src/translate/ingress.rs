//! Translates all Ingresses of the built-in class to the table of their shared proxy.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use self::annotations::{Canary, Options};
pub use self::objects::Ingress;
use super::checks::{self, quoted};
use super::resolver::{Port, Resolver};
use super::{Cluster, Configuration, Metadata, OBJECT_BYTES_MAX};
use crate::table::{
    Action, Backend, Forward, HeaderChanges, Host, Listener, Match, PathChange, PathMatch, Redirect, Rule, ServerName,
    ValueMatch, VirtualHost,
};

mod annotations;
mod objects;

/// The proxy's port for HTTP.
pub const HTTP_PORT: u16 = 80;
/// The proxy's port for HTTPS.
pub const HTTPS_PORT: u16 = 443;
const REFUSED: Action = Action::Respond(503);
const WARNINGS_PER_INGRESS_MAX: usize = 16;

/// Something that the owner of an Ingress should fix.
#[derive(Debug)]
pub struct Warning<'a> {
    /// The Ingress.
    pub about: &'a Metadata,
    /// The reason of the Event.
    pub reason: &'static str,
    /// The message of the Event.
    pub message: String,
}

/// The table for `ingresses`, and the warnings about them.
pub fn translate<'a>(ingresses: &'a [Ingress], cluster: &dyn Cluster) -> (Configuration, Vec<Warning<'a>>) {
    let mut all: Vec<(&Ingress, Options)> = ingresses.iter().map(|ingress| (ingress, options_of(ingress))).collect();
    all.sort_by_key(|(ingress, options)| {
        let ingress: &'a Ingress = ingress;
        (options.canary.is_some(), ingress.metadata.seniority())
    });
    let mut builder = Builder {
        resolver: Resolver::new(cluster),
        hosts: BTreeMap::new(),
        certificates: BTreeMap::new(),
        warnings: Vec::new(),
    };
    for (ingress, options) in &all {
        builder.add(ingress, options);
    }
    builder.finish()
}

fn options_of(ingress: &Ingress) -> Options {
    let options = Options::read(&ingress.metadata.annotations);
    let rules: usize = ingress.spec.rules.iter().map(|rule| rule.paths().len() + 1).sum();
    if options.bytes.saturating_mul(rules) <= OBJECT_BYTES_MAX {
        return options;
    }
    let refusal = "its annotations, repeated for each path, exceed 4 MiB: split the Ingress".to_owned();
    Options { refusals: vec![refusal], canary: options.canary, ..Options::default() }
}

/// The place of a path among those of a host. The smallest is tried first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Exact(PathMatch),
    Longest(Reverse<usize>, PathMatch),
    DefaultBackend,
}

/// One path of one host.
struct Route<'a> {
    owner: &'a Metadata,
    /// One rule, or several with a canary.
    rules: Vec<Rule>,
    has_canary: bool,
    redirects_to_https: bool,
}

struct Builder<'a, 'c> {
    resolver: Resolver<'c>,
    hosts: BTreeMap<Host, BTreeMap<Rank, Route<'a>>>,
    certificates: BTreeMap<Host, String>,
    warnings: Vec<Warning<'a>>,
}

impl<'a> Builder<'a, '_> {
    fn warn(&mut self, about: &'a Metadata, reason: &'static str, message: String) {
        let own = || self.warnings.iter().rev().take_while(|warning| std::ptr::eq(warning.about, about));
        if own().count() < WARNINGS_PER_INGRESS_MAX && !own().any(|warning| warning.message == message) {
            self.warnings.push(Warning { about, reason, message });
        }
    }

    fn add(&mut self, ingress: &'a Ingress, options: &Options) {
        let about = &ingress.metadata;
        let effect = if options.canary.is_some() { "This canary gets no requests" } else { "Requests get 503" };
        for why in &options.refusals {
            self.warn(about, "RouteRefused", format!("{effect}: {why}"));
        }
        match &options.canary {
            None => self.add_main(ingress, options),
            Some(canary) if options.refusals.is_empty() => self.add_canary(ingress, options, canary),
            Some(_) => {}
        }
        for why in &options.ignored {
            self.warn(about, "AnnotationIgnored", format!("Ignored: {why}"));
        }
    }

    fn add_main(&mut self, ingress: &'a Ingress, options: &Options) {
        let about = &ingress.metadata;
        let hosts: BTreeSet<Host> = ingress.spec.rules.iter().map(|rule| host(&rule.host)).collect();
        self.add_certificates(ingress, &hosts);
        for host in &hosts {
            if let Some(root) = options.app_root.as_ref().filter(|_| options.refusals.is_empty()) {
                let path = PathMatch::Exact("/".to_owned());
                let action =
                    Action::Redirect(Redirect { status: 302, location: Some(root.clone()), ..Redirect::default() });
                self.claim(ingress, options, host, Rank::Exact(path.clone()), rule(about, options, path, action));
            }
        }
        for host_rule in &ingress.spec.rules {
            for path in host_rule.paths() {
                let (rank, matched, action) = match path_match(path, options) {
                    Ok((rank, matched)) => {
                        (rank, matched, self.action(about, options, &path.backend, options.rewrite.clone()))
                    }
                    Err(why) => {
                        let start = literal_start(&path.path);
                        self.warn(about, "RouteRefused", format!("Requests for {}... get 503: {why}", quoted(start)));
                        let matched = PathMatch::StartsWith(start.to_owned());
                        (Rank::Longest(Reverse(start.len()), matched.clone()), matched, REFUSED)
                    }
                };
                self.claim(ingress, options, &host(&host_rule.host), rank, rule(about, options, matched, action));
            }
        }
        let Some(backend) = &ingress.spec.default_backend else { return };
        let default = rule(about, options, PathMatch::default(), self.action(about, options, backend, None));
        // The first default backend serves all hosts, and a later one the hosts of its own Ingress.
        let taken = self.hosts.get(&Host::Any).is_some_and(|routes| routes.contains_key(&Rank::DefaultBackend));
        let hosts = if taken && !hosts.is_empty() { hosts } else { BTreeSet::from([Host::Any]) };
        for host in &hosts {
            self.claim(ingress, options, host, Rank::DefaultBackend, default.clone());
        }
    }

    /// Adds a route, unless an older Ingress has it.
    fn claim(&mut self, ingress: &'a Ingress, options: &Options, host: &Host, rank: Rank, rule: Rule) {
        let owner = &ingress.metadata;
        let routes = self.hosts.entry(host.clone()).or_default();
        if let Some(first) = routes.get(&rank).map(|route| route.owner) {
            let place = describe(host, &rank);
            let message =
                format!("{place} is served by Ingress {}/{}, which has it first", first.namespace, first.name);
            return self.warn(owner, "RouteConflict", message);
        }
        let has_tls = |tls: &objects::Tls| tls.hosts.is_empty() || tls.hosts.iter().any(|name| covers(name, host));
        let redirects_to_https =
            options.force_ssl_redirect || (options.ssl_redirect && ingress.spec.tls.iter().any(has_tls));
        routes.insert(rank, Route { owner, rules: vec![rule], has_canary: false, redirects_to_https });
    }

    fn add_certificates(&mut self, ingress: &'a Ingress, rule_hosts: &BTreeSet<Host>) {
        let about = &ingress.metadata;
        for tls in ingress.spec.tls.iter().filter(|tls| !tls.secret_name.is_empty()) {
            let certificate = match self.resolver.certificate(&about.namespace, &tls.secret_name) {
                Ok(certificate) => certificate,
                Err(why) => {
                    self.warn(about, "InvalidCertificate", format!("HTTPS uses a default certificate: {why}"));
                    continue;
                }
            };
            let hosts: Vec<Host> = match (tls.hosts.is_empty(), rule_hosts.is_empty()) {
                (false, _) => tls.hosts.iter().map(|name| host(name)).collect(),
                (true, false) => rule_hosts.iter().cloned().collect(),
                (true, true) => vec![Host::Any],
            };
            for host in hosts {
                let name = host_text(&host);
                let first = self.certificates.entry(host).or_insert_with(|| certificate.clone()).clone();
                if first != certificate {
                    let message = format!("Host {name} uses Secret {first}, which was named for it first");
                    self.warn(about, "CertificateConflict", message);
                }
            }
        }
    }

    fn action(
        &mut self,
        about: &'a Metadata,
        options: &Options,
        to: &objects::Backend,
        path: Option<PathChange>,
    ) -> Action {
        if !options.refusals.is_empty() {
            return REFUSED;
        }
        if let Some(redirect) = &options.redirect {
            return Action::Redirect(redirect.clone());
        }
        let Some(backend) = self.backend(about, options, to) else { return REFUSED };
        let set = options.forwarded_prefix.iter().map(|prefix| ("x-forwarded-prefix".to_owned(), prefix.clone()));
        Action::Forward(Box::new(Forward {
            backends: vec![backend],
            host: options.host.clone(),
            path,
            request_headers: HeaderChanges { set: set.collect(), ..HeaderChanges::default() },
            body_bytes_max: options.body_bytes_max,
            timeouts: options.timeouts,
        }))
    }

    fn backend(&mut self, about: &'a Metadata, options: &Options, backend: &objects::Backend) -> Option<Backend> {
        let target = match &backend.service {
            Some(objects::ServiceBackend { name, port }) => {
                let port = if port.name.is_empty() { Port::Number(port.number) } else { Port::Name(&port.name) };
                self.resolver.service(&about.namespace, name, port)
            }
            None => Err("a backend must be a Service; resource backends are not supported".to_owned()),
        };
        let target = target.map_err(|why| self.warn(about, "InvalidBackend", why)).ok()?;
        let protocol = options.protocol.unwrap_or(target.protocol);
        Some(Backend { weight: 1, service: Some(target.service), protocol, ..Backend::default() })
    }

    /// A canary changes the routes of the Ingress in its namespace that has the same host and path.
    fn add_canary(&mut self, ingress: &'a Ingress, options: &Options, canary: &Canary) {
        let about = &ingress.metadata;
        if !options.allow_sources.is_empty() || !options.deny_sources.is_empty() {
            let message = "This canary gets no requests: source ranges belong on the main Ingress".to_owned();
            return self.warn(about, "RouteRefused", message);
        }
        if ingress.spec.default_backend.is_some() {
            self.warn(about, "RouteConflict", "The default backend of a canary is not used".to_owned());
        }
        for host_rule in &ingress.spec.rules {
            let host = host(&host_rule.host);
            for path in host_rule.paths() {
                let Some(backend) = self.backend(about, options, &path.backend) else { continue };
                // The main Ingress decides whether the path is a regular expression.
                let as_regex = Options { use_regex: true, ..Options::default() };
                let ranks = [options, &Options::default(), &as_regex].map(|options| path_match(path, options).ok());
                let routes = self.hosts.get_mut(&host);
                let main = routes.and_then(|routes| {
                    let (rank, _) = ranks.into_iter().flatten().find(|(rank, _)| routes.contains_key(rank))?;
                    routes.get_mut(&rank).filter(|route| route.owner.namespace == about.namespace && !route.has_canary)
                });
                if let Some(main) = main {
                    main.has_canary = true;
                    main.rules = main.rules.iter().flat_map(|rule| with_canary(rule, canary, &backend)).collect();
                } else {
                    let message = format!(
                        "Path {} of host {} needs a main Ingress in this namespace that has no other canary",
                        quoted(&path.path),
                        host_text(&host)
                    );
                    self.warn(about, "RouteConflict", message);
                }
            }
        }
    }

    fn finish(self) -> (Configuration, Vec<Warning<'a>>) {
        let listener = |port: u16, tls: bool| {
            let hosts = self.hosts.iter().map(|(host, routes)| {
                let rules = routes.values().flat_map(|route| {
                    let redirected = !tls && route.redirects_to_https;
                    route.rules.iter().map(move |rule| if redirected { to_https(rule) } else { rule.clone() })
                });
                VirtualHost { host: host.clone(), rules: rules.collect(), fall_through: true }
            });
            Listener { port, tls, certificates: Vec::new(), hosts: hosts.collect() }
        };
        let (http, mut https) = (listener(HTTP_PORT, false), listener(HTTPS_PORT, true));
        https.certificates =
            self.certificates.into_iter().map(|(host, certificate)| ServerName { host, certificate }).collect();
        (self.resolver.finish(vec![http, https]), self.warnings)
    }
}

fn host(name: &str) -> Host {
    match name.strip_prefix("*.") {
        Some(domain) => Host::Label(domain.to_owned()),
        None if name.is_empty() => Host::Any,
        None => Host::Exact(name.to_owned()),
    }
}

fn host_text(host: &Host) -> String {
    match host {
        Host::Exact(name) => name.clone(),
        Host::Label(domain) | Host::Suffix(domain) => format!("*.{domain}"),
        Host::Any => "*".to_owned(),
    }
}

/// Whether a host of `spec.tls` includes the host of a rule.
fn covers(tls_host: &str, of_rule: &Host) -> bool {
    match (host(tls_host), of_rule) {
        (Host::Label(domain), Host::Exact(name)) => name.split_once('.').is_some_and(|(_, rest)| rest == domain),
        (pattern, _) => pattern == *of_rule,
    }
}

fn describe(host: &Host, rank: &Rank) -> String {
    match rank {
        Rank::DefaultBackend => format!("The default backend of host {}", host_text(host)),
        Rank::Exact(path) | Rank::Longest(_, path) => {
            let (PathMatch::Exact(text)
            | PathMatch::Prefix(text)
            | PathMatch::StartsWith(text)
            | PathMatch::Regex(text)) = path;
            format!("Path {} of host {}", quoted(if text.is_empty() { "/" } else { text }), host_text(host))
        }
    }
}

/// The text in front of the first special character of a regular expression.
fn literal_start(pattern: &str) -> &str {
    let end = pattern.find(['(', ')', '[', ']', '{', '}', '*', '+', '?', '|', '^', '$', '\\']);
    &pattern[..end.unwrap_or(pattern.len())]
}

fn path_match(path: &objects::Path, options: &Options) -> Result<(Rank, PathMatch), String> {
    let text = if path.path.is_empty() { "/" } else { path.path.as_str() };
    let has_template = matches!(options.rewrite, Some(PathChange::Template(_)));
    if path.path_type.as_deref() == Some("Exact") {
        let exact = PathMatch::Exact(text.to_owned());
        let matched =
            if has_template { PathMatch::Regex(checks::regex("^", &regex::escape(text), "$")?) } else { exact.clone() };
        return Ok((Rank::Exact(exact), matched));
    }
    let is_regex = options.use_regex || has_template || (options.rewrite.is_some() && literal_start(text) != text);
    let prefix = text.trim_end_matches('/');
    let (length, matched) = if is_regex {
        (if text == "/" { 0 } else { text.len() }, PathMatch::Regex(checks::regex("(?i)^", text, "")?))
    } else if path.path_type.as_deref() == Some("Prefix") || prefix.is_empty() {
        (prefix.len(), PathMatch::Prefix(prefix.to_owned()))
    } else {
        (text.len(), PathMatch::StartsWith(text.to_owned()))
    };
    Ok((Rank::Longest(Reverse(length), matched.clone()), matched))
}

fn rule(owner: &Metadata, options: &Options, path: PathMatch, action: Action) -> Rule {
    Rule {
        source: format!("Ingress/{}/{}", owner.namespace, owner.name),
        matches: Match { path, ..Match::default() },
        allow_sources: options.allow_sources.clone(),
        deny_sources: options.deny_sources.clone(),
        cors: options.cors.clone().map(Box::new),
        response_headers: HeaderChanges::default(),
        action,
    }
}

fn to_https(rule: &Rule) -> Rule {
    let redirect = Redirect { status: 308, scheme: Some("https".to_owned()), ..Redirect::default() };
    Rule { action: Action::Redirect(redirect), ..rule.clone() }
}

/// The rules that replace `main`: by header, by cookie, then by weight.
fn with_canary(main: &Rule, canary: &Canary, backend: &Backend) -> Vec<Rule> {
    let Action::Forward(forward) = &main.action else { return vec![main.clone()] };
    // Each condition, with the canary's share.
    let mut cases: Vec<(Option<(String, ValueMatch)>, u32)> = Vec::new();
    let choices = [("always", canary.total), ("never", 0)];
    if let Some(name) = &canary.header {
        let custom = canary.header_value.clone().map(ValueMatch::Exact);
        let values = match custom.or_else(|| canary.header_pattern.clone().map(ValueMatch::Regex)) {
            Some(value) => vec![(value, canary.total)],
            None => choices.map(|(word, share)| (ValueMatch::Exact(word.to_owned()), share)).to_vec(),
        };
        cases.extend(values.into_iter().map(|(value, share)| (Some((name.clone(), value)), share)));
    }
    if let Some(name) = &canary.cookie {
        for (word, share) in choices {
            let pattern = checks::regex("(?:^|;) *", &format!("{}={word}", regex::escape(name)), " *(?:;|$)");
            cases.extend(pattern.ok().map(|pattern| (Some(("cookie".to_owned(), ValueMatch::Regex(pattern))), share)));
        }
    }
    cases.push((None, canary.weight));
    let rule_for = |(condition, share): (Option<(String, ValueMatch)>, u32)| {
        let old = forward.backends.iter().map(|old| Backend { weight: canary.total - share, ..old.clone() });
        let backends = old.chain([Backend { weight: share, ..backend.clone() }]).filter(|backend| backend.weight > 0);
        let action = Action::Forward(Box::new(Forward { backends: backends.collect(), ..Forward::clone(forward) }));
        let mut rule = Rule { action, ..main.clone() };
        rule.matches.headers.extend(condition);
        rule
    };
    cases.into_iter().map(rule_for).collect()
}

#[cfg(test)]
mod tests;
