//! A server block, and the order in which its plugins see a query: `rewrite`, `template`, `hosts`, the cluster, `forward`.

use std::net::SocketAddr;
use std::sync::Arc;

use regex::bytes::Regex;

use crate::hosts::{Data, Hosts};

/// How long the main block keeps a response, as in k3s.
const CACHE_SECONDS: u32 = 30;
/// No name is longer, and a rewrite stops at one that is.
pub(crate) const NAME_MAX: usize = 254;
pub(crate) const SERVER_FAILURE: u16 = 2;

/// Where a query goes.
#[derive(Debug, PartialEq)]
pub struct Route {
    /// The name that is looked up in its place.
    pub rewritten: Option<String>,
    /// The response, if the configuration has it.
    pub answer: Option<Answer>,
    /// Otherwise: whether the names of Services and nodes count.
    pub is_in_cluster: bool,
    /// Whom to ask after that. Without anybody, the query fails.
    pub forward: Option<Arc<Forward>>,
    /// How long their response may be kept, in seconds.
    pub cache_seconds: u32,
}

/// A response of `hosts` or `template`.
#[derive(Debug, Default, PartialEq)]
pub struct Answer {
    /// The RCODE.
    pub code: u16,
    /// The TTL and data of each record.
    pub records: Vec<(u32, Data)>,
}

/// Other servers, and how they are asked.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct Forward {
    /// Their addresses.
    pub servers: Vec<SocketAddr>,
    /// Whether the node's own resolvers follow them.
    pub has_node_resolvers: bool,
    /// Whether the first is preferred again soon after it has failed.
    pub is_sequential: bool,
    /// Whether they are asked by TCP alone.
    pub is_tcp: bool,
    /// Whether they get the names of some zones, and not all that are left.
    pub is_for_zones: bool,
}

impl Forward {
    /// The node's resolvers and no others.
    pub fn to_node_resolvers() -> Self {
        Self { has_node_resolvers: true, ..Self::default() }
    }
}

#[derive(Debug)]
pub(crate) struct Block {
    /// Empty for the main block.
    pub(crate) zones: Vec<String>,
    pub(crate) rewrites: Vec<Rewrite>,
    pub(crate) templates: Vec<Template>,
    pub(crate) hosts: Vec<HostsPlugin>,
    pub(crate) is_in_cluster: bool,
    pub(crate) forwards: Vec<ForwardPlugin>,
    /// For what no `forward` takes.
    pub(crate) last_resort: Option<Arc<Forward>>,
    pub(crate) cache_seconds: u32,
}

#[derive(Debug)]
pub(crate) struct Rewrite {
    pub(crate) from: Pattern,
    pub(crate) to: String,
    pub(crate) is_last: bool,
}

#[derive(Debug)]
pub(crate) enum Pattern {
    Exact(String),
    Prefix(String),
    Suffix(String),
    Substring(String),
    Regex(Regex),
}

/// The zones that a plugin answers for, and those in which a name that it does not know goes on to the next.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// Empty for all of the block.
    pub(crate) zones: Vec<String>,
    pub(crate) fallthrough: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Template {
    pub(crate) scope: Scope,
    pub(crate) kind: String,
    pub(crate) patterns: Vec<Regex>,
    pub(crate) answer: Answer,
}

#[derive(Debug, Default)]
pub(crate) struct HostsPlugin {
    pub(crate) scope: Scope,
    pub(crate) hosts: Hosts,
    pub(crate) ttl: u32,
}

#[derive(Debug)]
pub(crate) struct ForwardPlugin {
    pub(crate) zone: String,
    pub(crate) except: Vec<String>,
    /// `None` if its queries were to be encrypted. They fail.
    pub(crate) forward: Option<Arc<Forward>>,
}

impl Default for Block {
    /// The main block.
    fn default() -> Self {
        let last_resort = Some(Arc::new(Forward::to_node_resolvers()));
        Self { is_in_cluster: true, last_resort, cache_seconds: CACHE_SECONDS, ..Self::of_zones(Vec::new()) }
    }
}

impl Block {
    pub(crate) fn of_zones(zones: Vec<String>) -> Self {
        Self {
            zones,
            rewrites: Vec::new(),
            templates: Vec::new(),
            hosts: Vec::new(),
            is_in_cluster: false,
            forwards: Vec::new(),
            last_resort: None,
            cache_seconds: 0,
        }
    }

    pub(crate) fn route(&self, asked: &str, kind: &str) -> Route {
        let mut rewritten: Option<String> = None;
        for rule in &self.rewrites {
            let Some(new) = rule.apply(rewritten.as_deref().unwrap_or(asked)) else { continue };
            if rewritten.insert(new).len() > NAME_MAX || rule.is_last {
                break;
            }
        }
        let name = rewritten.as_deref().unwrap_or(asked);
        let answer = self.templates.iter().find_map(|template| template.answer(name, kind));
        let answer = answer.or_else(|| self.hosts.iter().find_map(|hosts| hosts.answer(name, kind)));
        let takes = |plugin: &&ForwardPlugin| is_in(name, &plugin.zone) && !is_in_any(name, &plugin.except);
        let forward = self.forwards.iter().find(takes).map_or(&self.last_resort, |plugin| &plugin.forward);
        Route {
            answer,
            is_in_cluster: self.is_in_cluster || rewritten.is_some(),
            forward: forward.clone(),
            cache_seconds: self.cache_seconds,
            rewritten,
        }
    }
}

impl ForwardPlugin {
    /// Whether it takes every name of `zone`.
    pub(crate) fn takes_all_of(&self, zone: &str) -> bool {
        is_in(zone, &self.zone) && !self.except.iter().any(|excepted| overlap(zone, excepted))
    }
}

impl Rewrite {
    fn apply(&self, name: &str) -> Option<String> {
        let to = &self.to;
        match &self.from {
            Pattern::Exact(from) => (name == from).then(|| to.clone()),
            Pattern::Prefix(from) => name.strip_prefix(from).map(|rest| format!("{to}{rest}")),
            Pattern::Suffix(from) => name.strip_suffix(from).map(|rest| format!("{rest}{to}")),
            Pattern::Substring(from) => name.contains(from).then(|| name.replace(from, to)),
            Pattern::Regex(from) => {
                let groups = from.captures(name.as_bytes())?;
                let fill = |piece: &str| {
                    let (number, rest) = piece.split_once('}')?;
                    let group = groups.get(number.parse().ok()?).map_or(&[][..], |group| group.as_bytes());
                    Some(format!("{}{rest}", String::from_utf8_lossy(group)))
                };
                Some(to.split('{').map(|piece| fill(piece).unwrap_or_else(|| piece.to_owned())).collect())
            }
        }
    }
}

impl Scope {
    fn covers(&self, name: &str) -> bool {
        self.zones.is_empty() || is_in_any(name, &self.zones)
    }

    /// As in CoreDNS, a plugin that has no SOA record fails rather than deny a name.
    fn miss(&self, name: &str) -> Option<Answer> {
        (!is_in_any(name, &self.fallthrough)).then(|| Answer { code: SERVER_FAILURE, records: Vec::new() })
    }
}

impl Template {
    fn answer(&self, name: &str, kind: &str) -> Option<Answer> {
        if !self.scope.covers(name) || (self.kind != "ANY" && kind != "ANY" && self.kind != kind) {
            return None;
        }
        if !self.patterns.is_empty() && !self.patterns.iter().any(|pattern| pattern.is_match(name.as_bytes())) {
            return self.scope.miss(name);
        }
        let records = self.answer.records.iter().filter(|(_, data)| data.answers(kind));
        Some(Answer { code: self.answer.code, records: records.cloned().collect() })
    }
}

impl HostsPlugin {
    fn answer(&self, name: &str, kind: &str) -> Option<Answer> {
        match self.hosts.find(name, kind) {
            Some(found) if self.scope.covers(name) || kind == "PTR" => {
                Some(Answer { code: 0, records: found.into_iter().map(|data| (self.ttl, data)).collect() })
            }
            None if self.scope.covers(name) && kind != "PTR" => self.scope.miss(name),
            _ => None,
        }
    }
}

pub(crate) fn is_in(name: &str, zone: &str) -> bool {
    zone == "." || name.strip_suffix(zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

pub(crate) fn is_in_any(name: &str, zones: &[String]) -> bool {
    zones.iter().any(|zone| is_in(name, zone))
}

pub(crate) fn overlap(zone: &str, other: &str) -> bool {
    is_in(zone, other) || is_in(other, zone)
}

/// The name itself, and then each zone that it is in, except the root.
pub(crate) fn zones_of(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once(name).chain(name.match_indices('.').map(|(at, _)| &name[at + 1..]))
}
