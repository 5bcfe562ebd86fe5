//! Which namespace has which host, and how that changes from one translation to the next.
//!
//! A translation first releases the claims that no Ingress uses any more, then records the new ones as waiting, gives each host
//! without a holder to its first claimant, and lets in the guests. A holder never loses a host that it still names.
//!
//! This assumes that the caller stores the result as HostClaims before it publishes the table, and passes them in the next time.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kontiki_api::condition::Time;
use kontiki_api::host_claim::{ClaimType, Claimant, HostClaim, Role, Subject};

use super::annotations::Options;
use super::{Ingress, host, host_text};
use crate::route_table::Host;

/// For so long a namespace keeps a name that it no longer uses, so that an Ingress can be deleted and created again.
const RELEASE_SECONDS: u64 = 10;
/// The bound on all claims together, in bytes of their names.
const RECORD_BYTES_MAX: usize = 1000 << 10;
/// What a claimant counts toward that, beside its type, host and namespace.
const CLAIMANT_BYTES: usize = 16;

/// The claimants of each host, in the order of their claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(pub(crate) BTreeMap<Subject, Vec<Claimant>>);

/// Which claims a table goes by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grants {
    /// Those that its translation returns.
    New,
    /// The same, as far as they are recorded already. Such a table can be published although a HostClaim is refused.
    Recorded,
}

impl Claims {
    /// The claims in those of these objects that have the right name.
    pub fn of_objects<'a>(objects: impl IntoIterator<Item = &'a HostClaim>) -> Self {
        let mut claims = Self::default();
        for object in objects.into_iter().filter(|object| object.is_well_named()) {
            let subject = object.subject();
            object.spec.claimants.iter().for_each(|claimant| claims.push(&subject, claimant.clone()));
        }
        claims
    }

    /// The objects that store them.
    pub fn objects(&self) -> impl Iterator<Item = HostClaim> {
        self.0.iter().map(|(subject, claimants)| HostClaim::of(subject, claimants.clone()))
    }

    /// Whether a namespace is about to lose a name that it no longer uses.
    pub fn has_releases(&self) -> bool {
        self.0.values().flatten().any(|claimant| claimant.unused_since.is_some())
    }

    /// Whether a namespace holds a host. `None` if it has no claim to it.
    pub fn holds(&self, host: &str, namespace: &str) -> Option<bool> {
        self.find(&Subject::host(host), namespace).map(|claimant| claimant.role == Role::Holder)
    }

    /// The first namespace that holds a host, or else the wildcard over it.
    pub fn holder(&self, host: &str) -> Option<&str> {
        let host = Subject::host(host);
        let mut claimants = self.of(&host).iter().chain(host.wildcard().map_or(&[][..], |wildcard| self.of(&wildcard)));
        claimants.find(|claimant| claimant.role == Role::Holder).map(|claimant| claimant.namespace.as_str())
    }

    fn of(&self, name: &Subject) -> &[Claimant] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    fn find(&self, name: &Subject, namespace: &str) -> Option<&Claimant> {
        self.of(name).iter().find(|claimant| claimant.namespace == namespace)
    }

    /// Adds a claimant, unless its namespace is one already.
    pub(crate) fn push(&mut self, name: &Subject, claimant: Claimant) {
        if self.find(name, &claimant.namespace).is_none() {
            self.0.entry(name.clone()).or_default().push(claimant);
        }
    }

    /// Takes back every right that `recorded` does not give. What has been withdrawn since stays withdrawn.
    pub(super) fn limit_to(&mut self, recorded: &Self) {
        for (name, claimants) in &mut self.0 {
            for claimant in claimants.iter_mut().filter(|claimant| claimant.role != Role::Waiting) {
                claimant.role = recorded.find(name, &claimant.namespace).map_or(Role::Waiting, |it| it.role);
            }
        }
    }

    /// Drops the claimants that no longer use their names. Guests take over from the last holder.
    fn release(&mut self, wanted: &[(Subject, &str)], now: Timestamp) {
        let present: BTreeSet<&str> = wanted.iter().map(|(_, namespace)| *namespace).collect();
        let wanted: BTreeSet<(&Subject, &str)> = wanted.iter().map(|(name, namespace)| (name, *namespace)).collect();
        for (name, claimants) in &mut self.0 {
            claimants.retain_mut(|Claimant { namespace, role, unused_since, .. }| {
                let is_used = wanted.contains(&(name, namespace.as_str()))
                    || (*role == Role::PermanentGuest && present.contains(namespace.as_str()));
                *unused_since = (!is_used).then(|| unused_since.unwrap_or(Time::in_seconds(now)));
                let lasts = matches!(role, Role::Holder | Role::PermanentGuest);
                // The clock of another leader may have been ahead.
                unused_since
                    .is_none_or(|since| lasts && now.as_second().abs_diff(since.0.as_second()) < RELEASE_SECONDS)
            });
            if claimants.iter().all(|claimant| claimant.role != Role::Holder) {
                claimants.retain(|claimant| wanted.contains(&(name, claimant.namespace.as_str())));
                for guest in claimants.iter_mut().filter(|claimant| claimant.role != Role::Waiting) {
                    guest.role = Role::Holder;
                }
            }
        }
        self.0.retain(|_, claimants| !claimants.is_empty());
    }

    /// Adds the new claims, as far as the record has room. If it has not, the namespaces with the most give way.
    fn extend(&mut self, wanted: &[(Subject, &str)]) {
        let recorded = std::mem::take(&mut self.0);
        let is_new = |(name, namespace): &&(Subject, &str)| {
            recorded.get(name).is_none_or(|all| all.iter().all(|claimant| claimant.namespace != *namespace))
        };
        let old = recorded.iter().flat_map(|(name, all)| all.iter().map(move |claimant| (name, claimant.clone())));
        let new = wanted.iter().filter(is_new).map(|(name, namespace)| (name, Claimant::new(namespace, Role::Waiting)));
        let all: Vec<(&Subject, Claimant)> = old.chain(new).collect();
        let bytes = |name: &Subject, claimant: &Claimant| {
            let type_ = match name.type_ {
                ClaimType::Host => "",
                ClaimType::Certificate => "certificate:",
                _ => "backend:",
            };
            type_.len() + name.host.len() + claimant.namespace.len() + CLAIMANT_BYTES
        };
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

/// The claim that the rules of a host need.
pub(crate) fn host_claim(host: &Host) -> Subject {
    Subject::host(&host_text(host))
}

/// The claim that a certificate for `host` needs. A wildcard certificate alone takes no host from anybody.
pub(crate) fn certificate_claim(host: &Host) -> Subject {
    let type_ = if matches!(host, Host::Exact(_)) { ClaimType::Host } else { ClaimType::Certificate };
    Subject::new(type_, &host_text(host))
}

/// The claim to the default backend of all hosts.
pub(crate) fn default_backend_claim() -> Subject {
    Subject::new(ClaimType::DefaultBackend, "*")
}

impl Ingress {
    /// What it claims.
    pub fn subjects(&self) -> BTreeSet<Subject> {
        let rules = self.spec.rules.iter().map(|rule| host_claim(&host(&rule.host)));
        let default = self.spec.default_backend.as_ref().map(|_| default_backend_claim());
        rules.chain(self.certified_hosts().iter().map(certificate_claim)).chain(default).collect()
    }
}

/// The claims of one translation, and what their holders share.
pub(super) struct Owners<'a> {
    pub(super) claims: Claims,
    /// By name: a namespace, and those that one of its Ingresses shares the name with.
    shares: BTreeMap<Subject, Vec<(&'a str, &'a BTreeSet<String>)>>,
}

impl<'a> Owners<'a> {
    /// The successor of `recorded` for these Ingresses.
    pub(super) fn settle(recorded: &Claims, ingresses: &'a [(&Ingress, Options)], now: Timestamp) -> Self {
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
            for name in ingress.subjects() {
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
    fn grant(&mut self, name: &Subject) {
        if self.holder(name).is_some() {
            return;
        }
        let wildcard = self.held_wildcard(name);
        let may_hold = |it: &Claimant| wildcard.as_ref().is_none_or(|wildcard| self.permits(wildcard, &it.namespace));
        if let Some(first) = self.claims.of(name).iter().position(may_hold) {
            self.claims.0.entry(name.clone()).or_default()[first].role = Role::Holder;
        }
    }

    /// Makes a claimant a guest, or ends that. Guests stay while a holder's Ingress is created again.
    fn invite(&mut self, name: &Subject, namespace: &str) {
        let is_shared = self.is_shared(name, namespace);
        let Some(claimants) = self.claims.0.get_mut(name) else { return };
        let is_away = claimants.iter().any(|it| it.role == Role::Holder && it.unused_since.is_some());
        let Some(claimant) = claimants.iter_mut().find(|it| it.namespace == namespace) else { return };
        claimant.role = match claimant.role {
            Role::Waiting if is_shared => Role::Guest,
            Role::Guest if !is_shared && !is_away => Role::Waiting,
            other => other,
        };
    }

    fn is_shared(&self, name: &Subject, namespace: &str) -> bool {
        let mut shares = self.shares.get(name).into_iter().flatten();
        shares.any(|(by, with)| (with.contains(namespace) || with.contains("*")) && self.holds(name, by))
    }

    /// The wildcard of a rule that includes a host, if a namespace holds it.
    fn held_wildcard(&self, name: &Subject) -> Option<Subject> {
        name.wildcard().filter(|wildcard| self.holder(wildcard).is_some())
    }

    pub(super) fn holders(&self, name: &Subject) -> impl Iterator<Item = &str> + use<'_> {
        let holders = self.claims.of(name).iter().filter(|claimant| claimant.role == Role::Holder);
        holders.map(|claimant| claimant.namespace.as_str())
    }

    pub(super) fn holder(&self, name: &Subject) -> Option<&str> {
        self.holders(name).next()
    }

    pub(super) fn holds(&self, name: &Subject, namespace: &str) -> bool {
        self.holders(name).any(|holder| holder == namespace)
    }

    /// Whether a namespace may serve requests for a name.
    pub(super) fn permits(&self, name: &Subject, namespace: &str) -> bool {
        self.claims.find(name, namespace).is_some_and(|claimant| claimant.role != Role::Waiting)
            || self.is_shared(name, namespace)
    }

    /// The hosts and wildcards that have a holder, with or without rules.
    pub(super) fn hosts(&self) -> impl Iterator<Item = Host> {
        let held = self.claims.0.keys().filter(|name| self.holder(name).is_some());
        held.filter(|name| name.host != "*").map(|name| host(&name.host))
    }

    /// The claim that decides who serves a host. Without rules, a wildcard is its certificate's.
    pub(super) fn claim_of(&self, host: &Host) -> Subject {
        Some(host_claim(host)).filter(|name| self.holder(name).is_some()).unwrap_or_else(|| certificate_claim(host))
    }

    /// Why a namespace may not serve a name.
    pub(super) fn refusal(&self, name: &Subject, namespace: &str) -> String {
        let wildcard = self.held_wildcard(name).filter(|wildcard| !self.permits(wildcard, namespace));
        let is_claimant = self.claims.find(name, namespace).is_some();
        let over = wildcard.as_ref().and_then(|wildcard| Some((wildcard, self.holder(wildcard)?)));
        let fact = match (name.host.as_str(), self.holder(name), over) {
            ("*", Some(holder), _) => format!("Rules without a host belong to namespace {holder}, which had one first"),
            (_, Some(holder), _) => format!("Host {name} belongs to namespace {holder}, which claimed it first"),
            (_, None, Some((wildcard, holder))) if is_claimant => {
                format!("Host {name} is part of {wildcard}, which belongs to namespace {holder}")
            }
            _ if is_claimant => return format!("Host {name} is not served until its HostClaim can be written"),
            _ => return format!("Host {name} is not served: namespace {namespace} has too many hosts; remove some"),
        };
        format!(
            "{fact}: use another host, or have {}: \"{namespace}\" added to that namespace's Ingress",
            super::annotations::SHARE
        )
    }
}
