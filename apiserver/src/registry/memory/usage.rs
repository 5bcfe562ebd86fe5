//! The bytes that each namespace has in the store, counted from keys and sizes alone.

use std::{collections::BTreeMap, fmt, time::Duration};

use store::{Record, View};

use crate::registry::resource::ROOT;

pub(super) const EVENTS: &str = "/registry/events/";
pub(super) const QUOTAS: &str = "/registry/resourcequotas/";
/// What indexes and caches take for an object, beyond what the store counts.
const OVERHEAD: u64 = 512;
/// Growth stops counting as recent over about this time.
const RECENT: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Namespace,
    /// A namespace's Events count apart, so that a flood of them does not stop its work.
    Events,
    /// One resource without namespaces.
    Cluster,
    /// Keys that are no objects.
    Other,
}

const SCOPES: [Scope; 4] = [Scope::Namespace, Scope::Events, Scope::Cluster, Scope::Other];

/// What a key is counted against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Account<'a>(Scope, &'a str);

impl<'a> Account<'a> {
    /// Reads `/registry/[group/]plural/[namespace/]name`.
    pub(super) fn of(key: &'a [u8]) -> Self {
        let key = std::str::from_utf8(key).unwrap_or_default();
        let mut parts = key.strip_prefix(ROOT).unwrap_or_default().split('/').peekable();
        parts.next_if(|first| first.contains('.') || matches!(*first, "apps" | "autoscaling" | "batch" | "policy"));
        match (parts.next(), parts.next(), parts.next()) {
            (_, Some(namespace), Some(_)) if key.starts_with(EVENTS) => Self(Scope::Events, namespace),
            (_, Some(namespace), Some(_)) => Self(Scope::Namespace, namespace),
            (Some(plural), Some(_), None) => Self(Scope::Cluster, plural),
            _ => Self(Scope::Other, ""),
        }
    }

    /// Whether the cluster's own components live in it.
    pub(super) fn is_system(self) -> bool {
        matches!(self, Self(Scope::Namespace, "kube-system" | "kube-node-lease"))
    }

    /// How much it may have grown recently, while so much is free. Alone it gets four fifths of the room, and Events a third.
    pub(super) fn allowance(self, free: u64) -> u64 {
        if self.0 == Scope::Events { free / 2 } else { free * 4 }
    }
}

impl fmt::Display for Account<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(Scope::Namespace, name) => write!(f, "objects in namespace {name}"),
            Self(Scope::Events, name) => write!(f, "Events in namespace {name}"),
            Self(Scope::Cluster, plural) => f.write_str(plural),
            Self(Scope::Other, _) => f.write_str("keys outside the Kubernetes API"),
        }
    }
}

/// What an account holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) bytes: u64,
    /// The part of it that came recently.
    pub(super) recent: u64,
}

/// The live keys at one revision.
#[derive(Default)]
pub(super) struct Usage {
    revision: Option<i64>,
    total: u64,
    /// By [`Scope`] and name.
    accounts: [BTreeMap<Box<str>, Held>; 4],
    /// The time that has not been applied to recent growth yet.
    unaged: Duration,
}

/// At least [`Usage::total`].
pub(super) fn upper_bound(view: &View) -> u64 {
    view.bytes() + view.keys() as u64 * OVERHEAD
}

fn cost(record: &Record) -> u64 {
    if record.tombstone { 0 } else { record.size() + OVERHEAD }
}

impl Usage {
    /// Advances to the view. Returns how many bytes became history meanwhile, as far as that is still known.
    pub(super) fn follow(&mut self, view: &View) -> u64 {
        let last = self.revision.replace(view.revision());
        let Some(events) = last.and_then(|last| view.events_after(last)) else {
            self.recount(view);
            return 0;
        };
        let mut replaced = 0;
        for event in events {
            let before = event.previous.as_deref().map_or(0, cost);
            self.change(event.key(), before, cost(&event.record));
            replaced += before.saturating_sub(OVERHEAD);
        }
        replaced
    }

    fn recount(&mut self, view: &View) {
        let before = std::mem::take(&mut self.accounts);
        self.total = 0;
        view.live().for_each(|record| self.change(&record.kv.key, 0, cost(record)));
        for (accounts, before) in self.accounts.iter_mut().zip(before) {
            for (name, held) in accounts {
                held.recent = held.bytes.saturating_sub(before.get(name).map_or(0, |was| was.bytes - was.recent));
            }
        }
    }

    fn change(&mut self, key: &[u8], before: u64, after: u64) {
        if before == after {
            return;
        }
        let changed = |bytes: u64| (bytes + after).saturating_sub(before);
        self.total = changed(self.total);
        let Account(scope, name) = Account::of(key);
        let accounts = &mut self.accounts[scope as usize];
        match accounts.get_mut(name) {
            Some(held) if changed(held.bytes) == 0 => _ = accounts.remove(name),
            Some(held) => *held = Held { bytes: changed(held.bytes), recent: changed(held.recent) },
            None => _ = accounts.insert(name.into(), Held { bytes: after, recent: after }),
        }
    }

    /// Lets recent growth fade.
    pub(super) fn age(&mut self, passed: Duration) {
        const STEPS: u32 = 60;
        self.unaged += passed;
        while let Some(rest) = self.unaged.checked_sub(RECENT / STEPS) {
            self.unaged = rest;
            let all = self.accounts.iter_mut().flat_map(BTreeMap::values_mut);
            all.for_each(|held| held.recent -= held.recent / u64::from(STEPS));
        }
    }

    pub(super) fn cap_recent(&mut self, bytes: u64) {
        self.accounts.iter_mut().flat_map(BTreeMap::values_mut).for_each(|held| held.recent = held.recent.min(bytes));
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// The bytes of old versions in the view that was last followed.
    pub(super) fn history(&self, view: &View) -> u64 {
        upper_bound(view).saturating_sub(self.total)
    }

    pub(super) fn of(&self, Account(scope, name): Account<'_>) -> Held {
        self.accounts[scope as usize].get(name).copied().unwrap_or_default()
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = (Account<'_>, Held)> {
        let scopes = SCOPES.into_iter().zip(&self.accounts);
        scopes.flat_map(|(scope, all)| all.iter().map(move |(name, held)| (Account(scope, name), *held)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::resource::Resource;

    #[test]
    fn the_key_of_every_kind_tells_its_account() {
        for kind in api::kind::KINDS.iter().filter(|kind| kind.stored) {
            let key = Resource::new(kind, true).key(if kind.is_namespaced() { "apps" } else { "" }, "a.b");
            let expected = match kind.plural {
                "events" => Account(Scope::Events, "apps"),
                _ if kind.is_namespaced() => Account(Scope::Namespace, "apps"),
                _ => Account(Scope::Cluster, kind.storage().plural),
            };
            assert_eq!(Account::of(key.as_bytes()), expected, "{key}");
        }
        assert_eq!(Account::of(b"/kontiki/masters/1").0, Scope::Other);
    }

    #[test]
    fn a_large_old_namespace_has_grown_less_than_a_small_new_one() {
        let (old, new) = (b"/registry/pods/old/a", b"/registry/pods/new/a");
        let mut usage = Usage::default();
        usage.change(old, 0, 60_000);
        usage.age(3 * RECENT);
        usage.change(new, 0, 10_000);
        let held = usage.of(Account::of(old));
        assert!(held.bytes == 60_000 && held.recent < usage.of(Account::of(new)).recent);
        usage.change(old, 60_000, 0);
        assert_eq!((usage.total(), usage.accounts().count()), (10_000, 1));
    }
}
