//! Translates the rules of one route, whichever listeners it is attached to.

use super::Scope;
use super::conditions::Fault;
use super::filters::{self, Filters, Place};
use super::matches::{self, Rank};
use super::objects::{ObjectRef, Route, RouteMatch, RouteRule, RuleTimeouts};
use crate::route_table::{Action, Backend, Forward, Match, Mirror, PathMatch, Protocol, Rule, Timeouts, ValueMatch};
use crate::translation::budget::{REGEX_BYTES, RULE_STEPS};
use crate::translation::checks::quoted;
use crate::translation::resolver::Port;
use crate::translation::{OBJECT_BYTES_MAX, RULE_BYTES};

const WEIGHT_MAX: u32 = 1_000_000;
/// How long a connection of a TCPRoute or a TLSRoute may be idle.
const STREAM_IDLE_MILLISECONDS: u64 = 3_600_000;
const TOO_LARGE: &str = "the rules, repeated for each match, hostname and listener, exceed 4 MiB: split the route";

#[derive(Default)]
pub(super) struct Rules {
    /// In the order of the route. Those of an invalid rule respond with 500.
    pub(super) ranked: Vec<(Rank, Rule)>,
    /// Why rules are invalid, one text for each.
    pub(super) invalid: Vec<String>,
    pub(super) valid: usize,
    /// The first reference that could not be resolved.
    pub(super) unresolved: Option<Fault>,
    /// The size of one copy of the matches and the valid rules.
    bytes: usize,
}

impl Rules {
    /// What so many copies count toward their namespace's share of the table.
    pub(super) fn charge(&self, copies: usize) -> usize {
        let regexes = self.ranked.iter().map(|(_, Rule { matches, .. })| {
            let values = matches.headers.iter().chain(&matches.query);
            let of_values = values.filter(|(_, value)| matches!(value, ValueMatch::Regex(_))).count();
            of_values + usize::from(matches!(matches.path, PathMatch::Regex(_)))
        });
        (self.bytes + (self.ranked.len() + 1) * RULE_BYTES) * copies + regexes.sum::<usize>() * REGEX_BYTES
    }
}

/// The work to translate a route, beside reading what it refers to.
pub(super) fn steps(route: &Route) -> usize {
    let of_rule = |rule: &RouteRule| {
        (1 + rule.matches.len() + rule.backend_refs.len()) * RULE_STEPS
            + rule.matches.iter().map(matches::steps).sum::<usize>()
    };
    route.spec.rules.iter().map(of_rule).sum()
}

/// `copies` is the number of hosts that get the rules.
pub(super) fn translate(route: &Route, copies: usize, scope: &mut Scope<'_>) -> Rules {
    let mut rules = Rules::default();
    let (default_rule, default_match) = ([RouteRule::default()], [RouteMatch::default()]);
    let specs = if route.spec.rules.is_empty() { default_rule.as_slice() } else { route.spec.rules.as_slice() };
    let source = format!("{}/{}/{}", route.kind, route.metadata.namespace, route.metadata.name);
    let mut budget = OBJECT_BYTES_MAX / copies.max(1);
    for (index, spec) in specs.iter().enumerate() {
        if route.is_stream() && index > 0 {
            rules.invalid.push(format!("spec.rules[{index}]: a {} can have only one rule", route.kind));
            continue;
        }
        let conditions = if spec.matches.is_empty() { default_match.as_slice() } else { spec.matches.as_slice() };
        let (mut usable, mut fault) = (Vec::new(), None);
        for condition in conditions {
            match matches::translate(condition, route.is_grpc()) {
                Ok(ranked) => usable.push(ranked),
                Err(why) => fault = fault.or(Some(why)),
            }
        }
        let template = template(route, spec, &usable, scope, &mut rules.unresolved);
        let template = template.and_then(|rule| fault.map_or(Ok(rule), Err)).and_then(|rule| {
            let bytes = json_bytes(&rule).saturating_mul(usable.len());
            budget = budget.checked_sub(bytes).ok_or(TOO_LARGE)?;
            Ok(rule)
        });
        let template = match template {
            Ok(rule) => {
                rules.valid += 1;
                rule
            }
            Err(why) => {
                rules.invalid.push(format!("spec.rules[{index}]: {why}"));
                Rule { action: Action::Respond(500), ..Rule::default() }
            }
        };
        for (rank, matches) in usable {
            let rule = Rule { source: source.clone(), matches, ..template.clone() };
            let Some(left) = budget.checked_sub(serde_json::to_vec(&rule.matches).map_or(0, |json| json.len())) else {
                return too_large(source, rules.unresolved);
            };
            budget = left;
            rules.ranked.push((rank, rule));
        }
    }
    Rules { bytes: OBJECT_BYTES_MAX / copies.max(1) - budget, ..rules }
}

fn json_bytes(rule: &Rule) -> usize {
    serde_json::to_vec(rule).map_or(0, |json| json.len())
}

/// A route whose matches alone are too large responds with 500 to whatever no other route takes.
fn too_large(source: String, unresolved: Option<Fault>) -> Rules {
    let everything = matches::translate(&RouteMatch::default(), false).ok();
    let refusal = everything.map(|(rank, matches)| (rank, Rule { source, matches, ..Rule::default() }));
    Rules { ranked: refusal.into_iter().collect(), invalid: vec![TOO_LARGE.to_owned()], valid: 0, unresolved, bytes: 0 }
}

/// The rule without its match.
fn template(
    route: &Route,
    spec: &RouteRule,
    conditions: &[(Rank, Match)],
    scope: &mut Scope<'_>,
    unresolved: &mut Option<Fault>,
) -> Result<Rule, String> {
    let backends: Vec<_> = spec.backend_refs.iter().map(|to| backend(route, to, scope, unresolved)).collect();
    let backends = backends.into_iter().collect::<Result<Vec<_>, _>>()?;
    let filters = Filters::read(&spec.filters, if route.is_grpc() { Place::GrpcRule } else { Place::HttpRule })?;
    let mut mirrors = Vec::new();
    for (to, fraction) in filters::mirrors(&spec.filters)? {
        match resolve(route, to, scope) {
            Ok(backend) => mirrors.push(Mirror { backend, fraction }),
            Err(fault) => *unresolved = unresolved.take().or(Some(fault)),
        }
    }
    if spec.backend_refs.is_empty() && !mirrors.is_empty() {
        return Err("a rule with a RequestMirror filter needs backendRefs".to_owned());
    }
    for (name, value) in [("retry", &spec.retry), ("sessionPersistence", &spec.session_persistence)] {
        if !value.is_null() {
            return Err(format!("{name} is not supported"));
        }
    }
    if filters.replaces_prefix()
        && conditions.iter().any(|(_, condition)| !matches!(condition.path, PathMatch::Prefix(_)))
    {
        return Err("ReplacePrefixMatch needs matches of the type PathPrefix".to_owned());
    }
    let timeouts = if route.is_stream() {
        Timeouts { idle: Some(STREAM_IDLE_MILLISECONDS), ..Timeouts::default() }
    } else {
        timeouts(&spec.timeouts, route.is_grpc())?
    };
    let Filters { request_headers, response_headers, redirect, host, path, cors } = filters;
    let backends: Vec<Backend> = backends.into_iter().filter(|backend| backend.weight > 0).collect();
    let action = match redirect {
        Some(_) if !spec.backend_refs.is_empty() => {
            return Err("a rule with a RequestRedirect filter cannot have backendRefs".to_owned());
        }
        Some(redirect) => Action::Redirect(redirect),
        None if backends.is_empty() => Action::Respond(500),
        None => Action::Forward(Box::new(Forward {
            backends,
            mirrors,
            host,
            path,
            request_headers,
            body_bytes_max: None,
            timeouts,
        })),
    };
    Ok(Rule { cors: cors.map(Box::new), response_headers, action, ..Rule::default() })
}

/// A backend that cannot be resolved keeps its share of the requests, which get 500.
fn backend(
    route: &Route,
    to: &ObjectRef,
    scope: &mut Scope<'_>,
    unresolved: &mut Option<Fault>,
) -> Result<Backend, String> {
    let target = resolve(route, to, scope).unwrap_or_else(|fault| {
        unresolved.get_or_insert(fault);
        Backend::default()
    });
    let weight = u32::try_from(to.weight.unwrap_or(1)).ok().filter(|weight| *weight <= WEIGHT_MAX);
    let weight = weight.ok_or("a weight must be between 0 and 1000000")?;
    let Filters { request_headers, response_headers, .. } = Filters::read(&to.filters, Place::Backend)?;
    Ok(Backend { weight, request_headers, response_headers, ..target })
}

fn resolve(route: &Route, to: &ObjectRef, scope: &mut Scope<'_>) -> Result<Backend, Fault> {
    if !to.is("", "Service") {
        let message = format!("backend {} is not a Service of the core group", quoted(&to.name));
        return Err(Fault::new("InvalidKind", message));
    }
    let service = to.to("Service", &route.metadata);
    scope.permit(&route.kind, &route.metadata.namespace, &service)?;
    let portless = || format!("the reference to Service {}/{} needs a port", service.namespace, service.name);
    let port = to.port.ok_or_else(|| Fault::new("BackendNotFound", portless()))?;
    let port = if route.kind == "UDPRoute" { Port::Udp(port) } else { Port::Number(port) };
    let target = scope.resolver.service(&service.namespace, &service.name, port);
    let target = target.map_err(|why| Fault::new("BackendNotFound", why))?;
    let tls = scope.policies.tls(&service, &target.port_name, &mut scope.resolver)?;
    let is_http2 = route.is_grpc() || target.protocol == Protocol::Http2;
    let protocol = match (is_http2, tls.is_some() || target.protocol == Protocol::Http1Tls) {
        _ if route.is_stream() => Protocol::default(),
        (false, false) => Protocol::Http1,
        (false, true) => Protocol::Http1Tls,
        (true, false) => Protocol::Http2,
        (true, true) => Protocol::Http2Tls,
    };
    Ok(Backend { service: Some(target.service), protocol, tls, ..Backend::default() })
}

/// A request that reached a backend is not sent again, so both timeouts bound the same exchange. A gRPC stream may
/// be silent for as long as it likes.
fn timeouts(spec: &RuleTimeouts, is_grpc: bool) -> Result<Timeouts, String> {
    let given = [&spec.request, &spec.backend_request].into_iter().flatten().map(|text| {
        milliseconds(text).ok_or_else(|| format!("timeout {} is not a duration such as 1m30s", quoted(text)))
    });
    let given = given.collect::<Result<Vec<u64>, _>>()?;
    let request = given.iter().copied().filter(|limit| *limit > 0).min();
    Ok(Timeouts { connect: None, idle: (is_grpc || !given.is_empty()).then_some(0), request })
}

fn milliseconds(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text, 0_u64);
    loop {
        let (digits, unit) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let units = [("ms", 1_u64), ("s", 1000), ("m", 60_000), ("h", 3_600_000)];
        let (after, factor) = units.into_iter().find_map(|(name, factor)| Some((unit.strip_prefix(name)?, factor)))?;
        total = total.checked_add(u64::from(digits.parse::<u32>().ok()?) * factor)?;
        if after.is_empty() {
            return Some(total);
        }
        rest = after;
    }
}
