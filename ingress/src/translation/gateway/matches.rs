//! Translates the matches of HTTPRoutes and GRPCRoutes, and ranks them.

use std::cmp::Reverse;

use apimachinery::view::View as _;
use serde_json::Value;

use super::objects::{Pair, RouteMatch};
use super::views::GrpcMethod;
use crate::route_table::{Match, PathMatch, ValueMatch};
use crate::translation::checks::{self, quoted};

const METHODS: &[&str] = &["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

/// The place of a match among those of a host, by the API's precedence. The smallest is tried first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    path: PathRank,
    has_no_method: bool,
    headers: Reverse<usize>,
    query: Reverse<usize>,
}

/// The API leaves the place of regular expressions open. After prefixes, a prefix `/` would hide them all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PathRank {
    Exact,
    Regex,
    Prefix(Reverse<usize>),
}

pub(super) fn translate(spec: &RouteMatch, is_grpc: bool) -> Result<(Rank, Match), String> {
    let (path_rank, path) = if is_grpc { grpc_path(&spec.method)? } else { http_path(spec.path.as_ref())? };
    let method = spec.method.as_str().filter(|_| !is_grpc);
    if let Some(unknown) = method.filter(|method| !METHODS.contains(method)) {
        return Err(format!("method {} is not supported", quoted(unknown)));
    }
    let headers = values(&spec.headers, checks::header_name)?;
    let query = values(&spec.query_params, |name| Ok(name.to_owned()))?;
    let rank = Rank {
        path: path_rank,
        has_no_method: method.is_none(),
        headers: Reverse(headers.len()),
        query: Reverse(query.len()),
    };
    Ok((rank, Match { path, method: method.map(str::to_owned), headers, query }))
}

/// The work to compile its regular expressions.
pub(super) fn steps(spec: &RouteMatch) -> usize {
    let pairs = spec.path.iter().chain(&spec.headers).chain(&spec.query_params);
    let values = pairs
        .filter(|pair| pair.r#type.as_deref() == Some("RegularExpression"))
        .filter_map(|pair| pair.value.as_deref());
    let grpc = GrpcMethod::of(&spec.method);
    let is_pattern = grpc.type_() == Some("RegularExpression") || grpc.service().is_none();
    let names = [grpc.service(), grpc.method()].into_iter().flatten().filter(|_| is_pattern);
    values.chain(names).map(checks::regex_steps).sum()
}

fn prefix(path: &str) -> (PathRank, PathMatch) {
    let prefix = path.trim_end_matches('/');
    (PathRank::Prefix(Reverse(prefix.len())), PathMatch::Prefix(prefix.to_owned()))
}

fn http_path(path: Option<&Pair>) -> Result<(PathRank, PathMatch), String> {
    let value = path.and_then(|path| path.value.as_deref()).unwrap_or("/");
    let literal = || -> Result<String, String> {
        let path = checks::path(value)?;
        if path.contains("//") || path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(format!("the path {} must not contain \"//\", \".\" or \"..\"", quoted(value)));
        }
        Ok(path)
    };
    match path.and_then(|path| path.r#type.as_deref()).unwrap_or("PathPrefix") {
        "Exact" => Ok((PathRank::Exact, PathMatch::Exact(literal()?))),
        "PathPrefix" => Ok(prefix(&literal()?)),
        "RegularExpression" => Ok((PathRank::Regex, PathMatch::Regex(checks::regex("^", value, "$")?))),
        other => Err(format!("path type {} is not supported", quoted(other))),
    }
}

/// A gRPC call is a request for `/SERVICE/METHOD`.
fn grpc_path(method: &Value) -> Result<(PathRank, PathMatch), String> {
    if method.is_null() {
        return Ok(prefix("/"));
    }
    let grpc = GrpcMethod::of(method);
    let [kind, service, method] =
        [grpc.type_(), grpc.service(), grpc.method()].map(|text| text.filter(|it| !it.is_empty()));
    let name = |name: &str| {
        let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'));
        if is_valid {
            Ok(name.trim_start_matches('.').to_owned())
        } else {
            Err(format!("{} is not a gRPC name", quoted(name)))
        }
    };
    match (kind.unwrap_or("Exact"), service, method) {
        (_, None, None) => Err("a method match needs a service or a method".to_owned()),
        ("Exact", Some(service), Some(method)) => {
            Ok((PathRank::Exact, PathMatch::Exact(format!("/{}/{}", name(service)?, name(method)?))))
        }
        ("Exact", Some(service), None) => Ok(prefix(&format!("/{}", name(service)?))),
        // Below every match on a service, and above no match at all.
        ("Exact", None, Some(method)) => {
            let pattern = checks::regex("^/[^/]+/", &regex::escape(&name(method)?), "$")?;
            Ok((PathRank::Prefix(Reverse(1)), PathMatch::Regex(pattern)))
        }
        ("RegularExpression", service, method) => {
            let part = |part: Option<&str>| {
                checks::regex("", part.map_or("[^/]+", |part| part.trim_start_matches('^').trim_end_matches('$')), "")
            };
            Ok((
                PathRank::Regex,
                PathMatch::Regex(checks::regex("^/", &format!("{}/{}", part(service)?, part(method)?), "$")?),
            ))
        }
        (other, ..) => Err(format!("method match type {} is not supported", quoted(other))),
    }
}

/// Of several conditions on one name, only the first counts.
fn values(pairs: &[Pair], name: fn(&str) -> Result<String, String>) -> Result<Vec<(String, ValueMatch)>, String> {
    let mut conditions: Vec<(String, ValueMatch)> = Vec::new();
    for pair in pairs {
        let (name, value) = (name(&pair.name)?, pair.value.as_deref().unwrap_or_default());
        let condition = match pair.r#type.as_deref().unwrap_or("Exact") {
            "Exact" => ValueMatch::Exact(value.to_owned()),
            "RegularExpression" => ValueMatch::Regex(checks::regex("^", value, "$")?),
            other => return Err(format!("match type {} is not supported", quoted(other))),
        };
        if conditions.iter().all(|(known, _)| *known != name) {
            conditions.push((name, condition));
        }
    }
    Ok(conditions)
}
