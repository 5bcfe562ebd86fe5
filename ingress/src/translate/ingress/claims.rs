//! Which namespace has which host: the record of claims, and its step from one translation to the next.
//!
//! The record is text with a line for each name, and its claimants in the order of their claims:
//!
//! ```text
//! shop.test shop +blog ?late      held by shop, shared with blog; late waits
//! old.test shop@1767225600        the last Ingress of shop that named it went at this time
//! certificate:*.test ops =shop    shop was served by it before there was a record, and goes on
//! ```
//!
//! The API server reads it for its warnings, in `apiserver/src/admission/ingress_hosts.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::annotations::Options;
use super::{Ingress, host, host_text, wildcard_over};
use crate::table::{Host, Table};

/// The name of the claim to the default backend of all hosts.
pub(super) const DEFAULT_BACKEND: &str = "backend:*";
/// For so long a namespace keeps a name that it no longer uses, so that an Ingress can be deleted and created again.
const RELEASE_SECONDS: u64 = 10;
/// A ConfigMap holds 1 MiB.
const RECORD_BYTES_MAX: usize = 1000 << 10;
/// The most that a claimant adds to the record, beside the two names.
const CLAIMANT_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Holder,
    /// A holder shares the name with it.
    Guest,
    /// A guest without an annotation, from a table that had no record.
    Kept,
    Waiting,
}

const MARKS: [(Standing, &str); 4] =
    [(Standing::Guest, "+"), (Standing::Kept, "="), (Standing::Waiting, "?"), (Standing::Holder, "")];

#[derive(Clone, Debug, PartialEq, Eq)]
struct Claimant {
    namespace: String,
    standing: Standing,
    /// When it stopped using the name, in seconds of Unix time.
    left: Option<i64>,
}

impl Claimant {
    fn parse(word: &str) -> Option<Self> {
        let (standing, rest) = MARKS.into_iter().find_map(|(it, mark)| Some((it, word.strip_prefix(mark)?)))?;
        let (namespace, left) = rest.split_once('@').map_or((rest, None), |(name, time)| (name, time.parse().ok()));
        Some(Self { namespace: namespace.to_owned(), standing, left })
    }
}

/// The record of which namespace claimed which host first. Its text form is what the controller stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(BTreeMap<String, Vec<Claimant>>);

impl fmt::Display for Claims {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, claimants) in &self.0 {
            formatter.write_str(name)?;
            for Claimant { namespace, standing, left } in claimants {
                let mark = MARKS.into_iter().find(|(it, _)| it == standing).map_or("", |(_, mark)| mark);
                write!(formatter, " {mark}{namespace}")?;
                left.map_or(Ok(()), |time| write!(formatter, "@{time}"))?;
            }
            formatter.write_str("\n")?;
        }
        Ok(())
    }
}

impl Claims {
    /// Reads the text form, which an administrator may have edited.
    pub fn parse(text: &str) -> Self {
        let mut claims = Self::default();
        for mut words in text.lines().map(str::split_whitespace) {
            let Some(name) = words.next() else { continue };
            words.filter_map(Claimant::parse).for_each(|claimant| claims.push(name, claimant));
        }
        claims
    }

    /// The claims under which a table that was published without a record goes on as it is.
    pub fn of_table(table: &Table) -> Self {
        let mut claims = Self::default();
        let Some(listener) = table.listeners.iter().find(|listener| listener.tls) else { return claims };
        let mut served: BTreeMap<&Host, BTreeSet<&str>> = BTreeMap::new();
        for virtual_host in &listener.hosts {
            let host = &virtual_host.host;
            for namespace in virtual_host.rules.iter().filter_map(|rule| rule.source.split('/').nth(1)) {
                served.entry(host).or_default().insert(namespace);
                claims.add(&host_text(host), namespace, Standing::Holder);
                if *host == Host::Any {
                    claims.add(DEFAULT_BACKEND, namespace, Standing::Holder);
                }
            }
        }
        let mut certified = BTreeSet::new();
        for name in &listener.certificates {
            let Some((namespace, _)) = name.certificate.split_once('/') else { continue };
            let claim = certificate_claim(&name.host);
            claims.add(&claim, namespace, Standing::Holder);
            certified.insert(&name.host);
            if name.host != Host::Any && !served.contains_key(&name.host) {
                let wider = wildcard_over(&name.host).into_iter().chain([Host::Any]);
                for user in wider.filter_map(|host| served.get(&host)).flatten() {
                    claims.add(&claim, user, Standing::Kept);
                }
            }
        }
        for (host, users) in &served {
            let Some(wildcard) = wildcard_over(host).filter(|wildcard| certified.contains(wildcard)) else { continue };
            if wildcard == **host || !certified.contains(*host) {
                users.iter().for_each(|user| claims.add(&certificate_claim(&wildcard), user, Standing::Kept));
            }
        }
        claims
    }

    /// Every namespace holds what its Ingresses name. For a table without a record that cannot be read.
    pub fn of_all(ingresses: &[Ingress]) -> Self {
        let mut claims = Self::default();
        for ingress in ingresses {
            names(ingress).iter().for_each(|name| claims.add(name, &ingress.metadata.namespace, Standing::Holder));
        }
        claims
    }

    /// Whether a namespace is about to lose a name that it no longer uses.
    pub fn has_releases(&self) -> bool {
        self.0.values().flatten().any(|claimant| claimant.left.is_some())
    }

    /// Whether a namespace holds a host. `None` if it has no claim to it.
    pub fn holds(&self, host: &str, namespace: &str) -> Option<bool> {
        self.find(host, namespace).map(|claimant| claimant.standing == Standing::Holder)
    }

    /// The first namespace that holds a host, or else the wildcard over it.
    pub fn holder(&self, host: &str) -> Option<&str> {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}")).unwrap_or_default();
        let mut claimants = self.of(host).iter().chain(self.of(&wildcard));
        claimants.find(|claimant| claimant.standing == Standing::Holder).map(|claimant| claimant.namespace.as_str())
    }

    fn of(&self, name: &str) -> &[Claimant] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    fn find(&self, name: &str, namespace: &str) -> Option<&Claimant> {
        self.of(name).iter().find(|claimant| claimant.namespace == namespace)
    }

    fn add(&mut self, name: &str, namespace: &str, standing: Standing) {
        self.push(name, Claimant { namespace: namespace.to_owned(), standing, left: None });
    }

    fn push(&mut self, name: &str, claimant: Claimant) {
        if self.find(name, &claimant.namespace).is_none() {
            self.0.entry(name.to_owned()).or_default().push(claimant);
        }
    }

    /// Drops the claimants that no longer use their names. Guests take over from the last holder.
    fn release(&mut self, wanted: &[(String, &str)], now: i64) {
        let present: BTreeSet<&str> = wanted.iter().map(|(_, namespace)| *namespace).collect();
        let wanted: BTreeSet<(&str, &str)> =
            wanted.iter().map(|(name, namespace)| (name.as_str(), *namespace)).collect();
        for (name, claimants) in &mut self.0 {
            claimants.retain_mut(|Claimant { namespace, standing, left }| {
                let is_used = wanted.contains(&(name.as_str(), namespace.as_str()))
                    || (*standing == Standing::Kept && present.contains(namespace.as_str()));
                *left = (!is_used).then(|| left.unwrap_or(now));
                // The clock of another leader may have been ahead.
                let lasts = matches!(standing, Standing::Holder | Standing::Kept);
                left.is_none_or(|left| lasts && now.abs_diff(left) < RELEASE_SECONDS)
            });
            if claimants.iter().all(|claimant| claimant.standing != Standing::Holder) {
                claimants.retain(|claimant| wanted.contains(&(name.as_str(), claimant.namespace.as_str())));
                for guest in claimants.iter_mut().filter(|claimant| claimant.standing != Standing::Waiting) {
                    guest.standing = Standing::Holder;
                }
            }
        }
        self.0.retain(|_, claimants| !claimants.is_empty());
    }

    /// Adds the new claims, as far as the record has room. If it has not, the namespaces with the most give way.
    fn extend(&mut self, wanted: &[(String, &str)]) {
        let recorded = std::mem::take(&mut self.0);
        let is_new = |(name, namespace): &&(String, &str)| {
            recorded.get(name).is_none_or(|all| all.iter().all(|claimant| claimant.namespace != *namespace))
        };
        let waiting =
            |namespace: &str| Claimant { namespace: namespace.to_owned(), standing: Standing::Waiting, left: None };
        let old = recorded.iter().flat_map(|(name, all)| all.iter().map(move |claimant| (name, claimant.clone())));
        let new = wanted.iter().filter(is_new).map(|(name, namespace)| (name, waiting(namespace)));
        let all: Vec<(&String, Claimant)> = old.chain(new).collect();
        let bytes = |name: &str, claimant: &Claimant| name.len() + claimant.namespace.len() + CLAIMANT_BYTES;
        let mut spent: BTreeMap<String, usize> = BTreeMap::new();
        for (name, claimant) in &all {
            *spent.entry(claimant.namespace.clone()).or_default() += bytes(name, claimant);
        }
        let share = fair_share(std::mem::take(&mut spent).into_values().collect(), RECORD_BYTES_MAX);
        for (name, claimant) in all {
            let spent = spent.entry(claimant.namespace.clone()).or_default();
            *spent += bytes(name, &claimant);
            if *spent <= share {
                self.push(name, claimant);
            }
        }
    }
}

/// The largest limit for each of `demands` under which their sum is within `capacity`.
fn fair_share(mut demands: Vec<usize>, mut capacity: usize) -> usize {
    demands.sort_unstable();
    for (index, demand) in demands.iter().enumerate() {
        let share = capacity / (demands.len() - index);
        if *demand > share {
            return share;
        }
        capacity -= demand;
    }
    usize::MAX
}

/// The name of the claim that a certificate for `host` needs. A wildcard certificate alone takes no host from anybody.
pub(super) fn certificate_claim(host: &Host) -> String {
    match host {
        Host::Exact(name) => name.clone(),
        _ => format!("certificate:{}", host_text(host)),
    }
}

/// The names that an Ingress claims.
fn names(ingress: &Ingress) -> BTreeSet<String> {
    let rules = ingress.spec.rules.iter().map(|rule| host_text(&host(&rule.host)));
    let certified = ingress.certified_hosts();
    let default = ingress.spec.default_backend.as_ref().map(|_| DEFAULT_BACKEND.to_owned());
    rules.chain(certified.iter().map(certificate_claim)).chain(default).collect()
}

/// The claims of one translation, and what their holders share.
pub(super) struct Owners<'a> {
    pub(super) claims: Claims,
    /// By name: a namespace, and those that one of its Ingresses shares the name with.
    shares: BTreeMap<String, Vec<(&'a str, &'a BTreeSet<String>)>>,
}

impl<'a> Owners<'a> {
    /// The successor of `recorded` for these Ingresses, at `now` in seconds of Unix time.
    pub(super) fn settle(recorded: &Claims, ingresses: &'a [(&Ingress, Options)], now: i64) -> Self {
        let mut owners = Self { claims: recorded.clone(), shares: BTreeMap::new() };
        // This orders only the claims since the last record. The creation of an edited Ingress says nothing about them.
        let mut in_order: Vec<&(&Ingress, Options)> = ingresses.iter().collect();
        in_order.sort_by_cached_key(|&&(Ingress { metadata, .. }, _)| {
            let revision = metadata.resource_version.as_deref().and_then(|text| text.parse::<u64>().ok());
            let created = (metadata.generation <= 1).then_some(metadata.creation_timestamp.as_deref());
            (created.is_none(), created, revision, metadata.seniority())
        });
        let (mut wanted, mut seen) = (Vec::new(), BTreeSet::new());
        // A canary only joins routes that its namespace has.
        for (ingress, options) in in_order.into_iter().filter(|(_, options)| options.canary.is_none()) {
            let namespace = ingress.metadata.namespace.as_str();
            for name in names(ingress) {
                if !options.shares.is_empty() {
                    owners.shares.entry(name.clone()).or_default().push((namespace, &options.shares));
                }
                wanted.extend(seen.insert((name.clone(), namespace)).then_some((name, namespace)));
            }
        }
        owners.claims.release(&wanted, now);
        owners.claims.extend(&wanted);
        wanted.iter().for_each(|(name, _)| owners.grant(name));
        wanted.iter().for_each(|(name, namespace)| owners.invite(name, namespace));
        owners
    }

    /// Gives a name without a holder to its first claimant that another namespace's wildcard does not exclude.
    fn grant(&mut self, name: &str) {
        if self.holder(name).is_some() {
            return;
        }
        let wildcard = self.held_wildcard(name);
        let may_hold = |it: &Claimant| wildcard.as_ref().is_none_or(|wildcard| self.permits(wildcard, &it.namespace));
        if let Some(first) = self.claims.of(name).iter().position(may_hold) {
            self.claims.0.entry(name.to_owned()).or_default()[first].standing = Standing::Holder;
        }
    }

    /// Makes a claimant a guest, or ends that. Guests stay while a holder's Ingress is created again.
    fn invite(&mut self, name: &str, namespace: &str) {
        let is_shared = self.is_shared(name, namespace);
        let Some(claimants) = self.claims.0.get_mut(name) else { return };
        let is_away = claimants.iter().any(|it| it.standing == Standing::Holder && it.left.is_some());
        let Some(claimant) = claimants.iter_mut().find(|it| it.namespace == namespace) else { return };
        claimant.standing = match claimant.standing {
            Standing::Waiting if is_shared => Standing::Guest,
            Standing::Guest if !is_shared && !is_away => Standing::Waiting,
            other => other,
        };
    }

    fn is_shared(&self, name: &str, namespace: &str) -> bool {
        let mut shares = self.shares.get(name).into_iter().flatten();
        shares.any(|(by, with)| (with.contains(namespace) || with.contains("*")) && self.holds(name, by))
    }

    /// The wildcard of a rule that includes a host, if a namespace holds it.
    fn held_wildcard(&self, name: &str) -> Option<String> {
        let (_, domain) = name.split_once('.').filter(|_| !name.contains('*'))?;
        Some(format!("*.{domain}")).filter(|wildcard| self.holder(wildcard).is_some())
    }

    pub(super) fn holders(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let holders = self.claims.of(name).iter().filter(|claimant| claimant.standing == Standing::Holder);
        holders.map(|claimant| claimant.namespace.as_str())
    }

    pub(super) fn holder(&self, name: &str) -> Option<&str> {
        self.holders(name).next()
    }

    pub(super) fn holds(&self, name: &str, namespace: &str) -> bool {
        self.holders(name).any(|holder| holder == namespace)
    }

    /// Whether a namespace may serve requests for a name.
    pub(super) fn permits(&self, name: &str, namespace: &str) -> bool {
        self.claims.find(name, namespace).is_some_and(|claimant| claimant.standing != Standing::Waiting)
            || self.is_shared(name, namespace)
    }

    /// The hosts and wildcards that have a holder, with or without rules.
    pub(super) fn hosts(&self) -> impl Iterator<Item = Host> {
        let held = self.claims.0.keys().filter(|name| self.holder(name).is_some());
        let names = held.map(|name| name.strip_prefix("certificate:").unwrap_or(name));
        names.filter(|name| !name.ends_with('*')).map(host)
    }

    /// The name of the claim that decides who serves a host. Without rules, a wildcard is its certificate's.
    pub(super) fn claim_of(&self, host: &Host) -> String {
        Some(host_text(host)).filter(|name| self.holder(name).is_some()).unwrap_or_else(|| certificate_claim(host))
    }

    /// Why a namespace may not serve a name.
    pub(super) fn refusal(&self, name: &str, namespace: &str) -> String {
        let wildcard = self.held_wildcard(name);
        let over = wildcard.as_deref().and_then(|wildcard| Some((wildcard, self.holder(wildcard)?)));
        let fact = match (name, self.holder(name), over) {
            ("*", Some(holder), _) => format!("Rules without a host belong to namespace {holder}, which had one first"),
            (_, Some(holder), _) => format!("Host {name} belongs to namespace {holder}, which claimed it first"),
            (_, None, Some((wildcard, holder))) if self.claims.find(name, namespace).is_some() => {
                format!("Host {name} is part of {wildcard}, which belongs to namespace {holder}")
            }
            _ => return format!("Host {name} is not served: namespace {namespace} has too many hosts; remove some"),
        };
        format!(
            "{fact}: use another host, or have {}: \"{namespace}\" added to that namespace's Ingress",
            super::annotations::SHARE
        )
    }
}
