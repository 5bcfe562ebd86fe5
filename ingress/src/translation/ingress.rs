//! Translates the Ingresses of the built-in classes to the tables of their proxies.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use apimachinery::collect::CollectMap as _;
use jiff::Timestamp;

use self::annotations::{Authentication, Canary, Options};
use self::certificates::Offer;
pub use self::claims::{Claims, Grants};
use self::claims::{Owners, default_backend_claim, host_claim};
use self::fall_through::Rest;
use self::https_redirect::HttpsRedirect;
pub use self::objects::Ingress;
use super::budget::{self, Budget, REGEX_BYTES};
use super::checks::{self, quoted};
use super::resolver::{Port, Resolver};
use super::{Cluster, Configuration, Metadata, RULE_BYTES};
use crate::route_table::{
    Action, Backend, Forward, HeaderChanges, Host, Listener, Match, PathChange, PathMatch, Redirect, Rule, ValueMatch,
    VirtualHost,
};

mod acme;
mod annotations;
mod bounds;
mod certificates;
pub(crate) mod claims;
mod fall_through;
pub(super) mod foreign;
mod guards;
mod https_redirect;
mod objects;

/// The proxy's port for HTTP.
pub const HTTP_PORT: u16 = 80;
/// The proxy's port for HTTPS.
pub const HTTPS_PORT: u16 = 443;
/// A canary makes at most so many rules of one.
const CANARY_RULES_MAX: usize = 5;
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

/// The result of a translation.
#[derive(Debug)]
pub struct Translation<'a> {
    /// What the proxy serves.
    pub configuration: Configuration,
    /// What the owners of the Ingresses should fix.
    pub warnings: Vec<Warning<'a>>,
    /// The input of the next translation. With [`Grants::New`], it must be stored before the table is published.
    pub claims: Claims,
}

/// Translates `ingresses` with the claims of the last translation.
pub fn translate<'a>(
    ingresses: &'a [Ingress],
    cluster: &dyn Cluster,
    recorded: &Claims,
    now: Timestamp,
) -> Translation<'a> {
    translate_some(ingresses, &|_| true, cluster, recorded, Grants::New, now)
}

/// The same for a proxy that serves only some of them. The others add to the claims, but no route, endpoint or key to the table.
pub fn translate_some<'a>(
    ingresses: &'a [Ingress],
    is_served: &dyn Fn(&Ingress) -> bool,
    cluster: &dyn Cluster,
    recorded: &Claims,
    grants: Grants,
    now: Timestamp,
) -> Translation<'a> {
    let all = bounds::with_options(ingresses);
    let mut owners = Owners::settle(recorded, &all, now);
    let claims = owners.claims.clone();
    if grants == Grants::Recorded {
        owners.claims.limit_to(recorded);
    }

    let served: Vec<_> = all.iter().filter(|(ingress, _)| is_served(ingress)).collect();
    let build = |budget: &mut Budget| {
        // A host without rules must not be left to the rules of other namespaces.
        let held = owners.hosts().filter(|_| !served.is_empty());
        let mut builder = Builder {
            resolver: Resolver::new(cluster),
            owners: &owners,
            budget,
            hosts: held.map(|host| (host, BTreeMap::new())).collect_map(),
            incomplete: BTreeMap::new(),
            offers: BTreeMap::new(),
            secured: BTreeMap::new(),
            warnings: Vec::new(),
        };
        for (ingress, options) in &served {
            builder.add_or_set_aside(ingress, options);
        }
        builder.finish()
    };
    let (configuration, warnings) = budget::fit(build, |(configuration, _)| configuration);
    Translation { configuration, warnings, claims }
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
    /// What the rules count toward a namespace's share of the table.
    bytes: usize,
    has_canary: bool,
    https_redirect: HttpsRedirect,
    /// Becomes the rules' guards when all routes are known.
    authentication: Option<Rc<Authentication>>,
    /// With TLS passthrough, the one rule of the host for HTTPS.
    tunnel: Option<Rule>,
}

impl<'a> Route<'a> {
    fn new(owner: &'a Metadata, rule: Rule, annotation_bytes: usize) -> Self {
        let regex = if matches!(rule.matches.path, PathMatch::Regex(_)) { REGEX_BYTES } else { 0 };
        // Both listeners have it.
        let bytes = 2 * (RULE_BYTES + annotation_bytes + rule.source.len() + path_text(&rule.matches.path).len());
        Self {
            owner,
            rules: vec![rule],
            bytes: bytes + regex,
            has_canary: false,
            https_redirect: HttpsRedirect::Never,
            authentication: None,
            tunnel: None,
        }
    }
}

type Hosts<'a> = BTreeMap<Host, BTreeMap<Rank, Route<'a>>>;

struct Builder<'a, 'c> {
    resolver: Resolver<'c>,
    owners: &'c Owners<'c>,
    budget: &'c mut Budget,
    hosts: Hosts<'a>,
    /// The hosts at which a namespace has a route that exceeds its share, each with such an Ingress.
    incomplete: BTreeMap<(Host, &'a str), &'a Metadata>,
    /// At most one of each namespace, the oldest first.
    offers: BTreeMap<Host, Vec<Offer<'a>>>,
    /// The namespaces that serve each host with an Ingress that has it in `spec.tls`.
    secured: BTreeMap<Host, BTreeSet<&'a str>>,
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

    /// Whether the namespace of an Ingress holds a host, or is its guest. Warns if not.
    fn may_serve(&mut self, about: &'a Metadata, host: &Host) -> bool {
        let name = host_claim(host);
        let is_permitted = self.owners.permits(&name, &about.namespace);
        if !is_permitted {
            self.warn(about, "HostConflict", self.owners.refusal(&name, &about.namespace));
        }
        is_permitted
    }

    fn add_main(&mut self, ingress: &'a Ingress, options: &Options) {
        let about = &ingress.metadata;
        let mut hosts: BTreeSet<Host> = ingress.spec.rules.iter().map(|rule| host(&rule.host)).collect();
        hosts.retain(|host| self.may_serve(about, host));
        self.offer_certificates(ingress);
        self.note_secured(ingress, &hosts);
        for host in &hosts {
            if let Some(root) = options.app_root.as_ref().filter(|_| options.refusals.is_empty())
                && self.affords_rule(about, options, host, None)
            {
                let path = PathMatch::Exact("/".to_owned());
                let action =
                    Action::Redirect(Redirect { status: 302, location: Some(root.clone()), ..Redirect::default() });
                self.claim(ingress, options, host, Rank::Exact(path.clone()), rule(about, options, path, action));
            }
        }
        for host_rule in &ingress.spec.rules {
            let host = host(&host_rule.host);
            for path in host_rule.paths().iter().filter(|_| hosts.contains(&host)) {
                if !self.affords_rule(about, options, &host, is_regex(&path.path, options).then_some(&path.path)) {
                    break;
                }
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
                self.claim(ingress, options, &host, rank, rule(about, options, matched, action));
            }
        }
        if let Some(backend) = &ingress.spec.default_backend {
            let default = rule(about, options, PathMatch::default(), self.action(about, options, backend, None));
            self.add_default(ingress, options, &hosts, &default);
        }
    }

    /// The first default backend is that of all hosts, and a later one that of the hosts of its own Ingress.
    fn add_default(&mut self, ingress: &'a Ingress, options: &Options, hosts: &BTreeSet<Host>, default: &Rule) {
        let about = &ingress.metadata;
        let first = self.hosts.get(&Host::Any).and_then(|routes| routes.get(&Rank::DefaultBackend));
        let first = first.map(|route| route.owner);
        if first.is_none() && self.owners.holds(&default_backend_claim(), &about.namespace) {
            return self.claim(ingress, options, &Host::Any, Rank::DefaultBackend, default.clone());
        }
        for host in hosts.iter().filter(|host| **host != Host::Any) {
            if self.affords_rule(about, options, host, None) {
                self.claim(ingress, options, host, Rank::DefaultBackend, default.clone());
            }
        }
        if ingress.spec.rules.is_empty() || hosts.contains(&Host::Any) {
            let message = match first {
                Some(first) => conflict(&Host::Any, &Rank::DefaultBackend, first),
                None => "The default backend of host * belongs to another namespace, which had one first".to_owned(),
            };
            self.warn(about, "RouteConflict", message);
        }
    }

    /// Adds a route, unless an older Ingress has it. A host's holder comes before its guests, whatever their age.
    fn claim(&mut self, ingress: &'a Ingress, options: &Options, host: &Host, rank: Rank, rule: Rule) {
        let owner = &ingress.metadata;
        let first = self.hosts.get(host).and_then(|routes| routes.get(&rank)).map(|route| route.owner);
        let holds = |it: &Metadata| self.owners.holds(&host_claim(host), &it.namespace);
        if let Some(first) = first.filter(|first| holds(first) || !holds(owner)) {
            return self.warn(owner, "RouteConflict", conflict(host, &rank, first));
        }
        let mut route = Route::new(owner, rule, options.bytes);
        if !self.budget.charge(&owner.namespace, route.bytes) {
            return self.leave_out(owner, host);
        }
        if let Some(guest) = first {
            self.warn(guest, "RouteConflict", conflict(host, &rank, owner));
        }
        route.https_redirect = HttpsRedirect::of(options, &rank);
        route.authentication = options.authentication.clone().filter(|_| options.refusals.is_empty());
        if options.passthrough {
            self.pass_through(host, &mut route);
        }
        self.hosts.entry(host.clone()).or_default().insert(rank, route);
    }

    /// Notes that a route does not fit. Its namespace's wider routes would get its requests, so they go too.
    fn leave_out(&mut self, about: &'a Metadata, host: &Host) {
        self.incomplete.entry((host.clone(), &about.namespace)).or_insert(about);
        let why = self.budget.refusal(&about.namespace);
        self.warn(about, "TableFull", format!("Requests for host {} get 503: {why}", host_text(host)));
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
            mirrors: Vec::new(),
            host: options.host.clone(),
            path,
            request_headers: HeaderChanges { set: set.collect(), ..HeaderChanges::default() },
            body_bytes_max: options.body_bytes_max,
            timeouts: options.timeouts,
        }))
    }

    fn backend(&mut self, about: &'a Metadata, options: &Options, backend: &objects::Backend) -> Option<Backend> {
        if self.budget.is_spent(&about.namespace) {
            return None;
        }
        let target = match &backend.service {
            Some(objects::ServiceBackend { name, port }) => {
                let port = if port.name.is_empty() { Port::Number(port.number) } else { Port::Name(&port.name) };
                self.resolver.service(&about.namespace, name, port)
            }
            None => Err("a backend must be a Service; resource backends are not supported".to_owned()),
        };
        // If the endpoints exceed the share, so does their route.
        self.budget.pay(&about.namespace, self.resolver.take_cost());
        let target = target.map_err(|why| self.warn(about, "InvalidBackend", why)).ok()?;
        if let Some(ignored) = target.ignored {
            self.warn(about, "AnnotationIgnored", format!("Ignored: {ignored}"));
        }
        let protocol = options.protocol.or(target.scheme).unwrap_or(target.protocol);
        Some(Backend { weight: 1, service: Some(target.service), protocol, ..Backend::default() })
    }

    /// A canary changes the routes of the Ingress in its namespace that has the same host and path.
    fn add_canary(&mut self, ingress: &'a Ingress, options: &Options, canary: &Canary) {
        let about = &ingress.metadata;
        let has_ranges = !options.allow_sources.is_empty() || !options.deny_sources.is_empty();
        if has_ranges || options.authentication.is_some() || options.passthrough {
            let why = "source ranges, authentication and passthrough belong on the main Ingress";
            return self.warn(about, "RouteRefused", format!("This canary gets no requests: {why}"));
        }
        if ingress.spec.default_backend.is_some() {
            self.warn(about, "RouteConflict", "The default backend of a canary is not used".to_owned());
        }
        for host_rule in &ingress.spec.rules {
            let host = host(&host_rule.host);
            for path in host_rule.paths() {
                self.budget.work(&about.namespace, checks::regex_steps(&path.path));
                let Some(backend) = self.backend(about, options, &path.backend) else { continue };
                // The main Ingress decides whether the path is a regular expression.
                let as_regex = Options { use_regex: true, ..Options::default() };
                let ranks = [options, &Options::default(), &as_regex].map(|options| path_match(path, options).ok());
                let routes = self.hosts.get_mut(&host);
                let main = routes.and_then(|routes| {
                    let (rank, _) = ranks.into_iter().flatten().find(|(rank, _)| routes.contains_key(rank))?;
                    let free = routes.get_mut(&rank).filter(|route| !route.has_canary && route.tunnel.is_none());
                    free.filter(|route| route.owner.namespace == about.namespace)
                });
                if let Some(main) = main {
                    let bytes = CANARY_RULES_MAX * (main.bytes + 2 * options.bytes);
                    if !self.budget.charge(&about.namespace, bytes) {
                        break;
                    }
                    (main.has_canary, main.bytes) = (true, bytes);
                    main.rules = main.rules.iter().flat_map(|rule| with_canary(rule, canary, &backend)).collect();
                } else {
                    let message = format!(
                        "Path {} of host {} needs a main Ingress in this namespace that has no other canary, and no passthrough",
                        quoted(&path.path),
                        host_text(&host)
                    );
                    self.warn(about, "RouteConflict", message);
                }
            }
        }
        if self.budget.is_spent(&about.namespace) {
            let message = format!("This canary may get no requests: {}", self.budget.refusal(&about.namespace));
            self.warn(about, "TableFull", message);
        }
    }

    fn finish(mut self) -> (Configuration, Vec<Warning<'a>>) {
        for ((host, namespace), about) in std::mem::take(&mut self.incomplete) {
            let routes = self.hosts.entry(host).or_default();
            routes.retain(|_, route| route.owner.namespace != namespace);
            let refusal = rule(about, &Options::default(), PathMatch::default(), REFUSED);
            routes.entry(Rank::DefaultBackend).or_insert_with(|| Route::new(about, refusal, 0));
        }
        let certificates = self.server_names();
        let mut all = std::mem::take(&mut self.hosts);
        self.settle_redirects(&mut all);
        self.add_guards(&mut all);
        let rests = fall_through::rests(&all, &mut self);
        let listener = |port: u16, tls: bool| {
            let hosts = all.iter().map(|(host, routes)| {
                if let Some(tunnel) = routes.values().find_map(|route| route.tunnel.clone()).filter(|_| tls) {
                    return VirtualHost { host: host.clone(), rules: vec![tunnel], fall_through: false };
                }
                let (copies, fall_through) = match &rests[host] {
                    Rest::All => (&[][..], true),
                    Rest::Only(copies) => (copies.as_slice(), false),
                };
                let rules = routes.values().chain(copies.iter().copied()).flat_map(|route| {
                    // A refusal stays one, so that it also covers other spellings of its path.
                    let redirects = !tls && route.https_redirect == HttpsRedirect::Always;
                    let is_redirected = move |rule: &Rule| redirects && rule.action != REFUSED;
                    route.rules.iter().map(move |rule| if is_redirected(rule) { to_https(rule) } else { rule.clone() })
                });
                VirtualHost { host: host.clone(), rules: rules.collect(), fall_through }
            });
            Listener { port, tls, hosts: hosts.collect(), ..Listener::default() }
        };
        let listeners = vec![listener(HTTP_PORT, false), Listener { certificates, ..listener(HTTPS_PORT, true) }];
        (self.resolver.finish(listeners), self.warnings)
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

/// The wildcard that includes a host, or that it is.
pub(crate) fn wildcard_over(host: &Host) -> Option<Host> {
    match host {
        Host::Exact(name) => name.split_once('.').map(|(_, domain)| Host::Label(domain.to_owned())),
        Host::Label(_) => Some(host.clone()),
        Host::Suffix(_) | Host::Any => None,
    }
}

fn path_text(path: &PathMatch) -> &str {
    let (PathMatch::Exact(text) | PathMatch::Prefix(text) | PathMatch::StartsWith(text) | PathMatch::Regex(text)) =
        path;
    text
}

/// What the loser of a route is told.
fn conflict(host: &Host, rank: &Rank, winner: &Metadata) -> String {
    let place = match rank {
        Rank::DefaultBackend => "The default backend".to_owned(),
        Rank::Exact(path) | Rank::Longest(_, path) => {
            format!("Path {}", quoted(Some(path_text(path)).filter(|text| !text.is_empty()).unwrap_or("/")))
        }
    };
    let Metadata { namespace, name, .. } = winner;
    format!("{place} of host {} is served by Ingress {namespace}/{name}, which has it first", host_text(host))
}

/// The text in front of the first special character of a regular expression.
fn literal_start(pattern: &str) -> &str {
    let end = pattern.find(['(', ')', '[', ']', '{', '}', '*', '+', '?', '|', '^', '$', '\\']);
    &pattern[..end.unwrap_or(pattern.len())]
}

fn is_regex(path: &str, options: &Options) -> bool {
    let has_template = matches!(options.rewrite, Some(PathChange::Template(_)));
    options.use_regex || has_template || (options.rewrite.is_some() && literal_start(path) != path)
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

    let prefix = text.trim_end_matches('/');
    let (length, matched) = if is_regex(text, options) {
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
        action,
        ..Rule::default()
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
