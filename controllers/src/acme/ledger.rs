//! The ledger of a namespace: its recent orders, its certificates and their failures.
//!
//! It is a ConfigMap in `kube-system`, so it outlasts a leader and no tenant can reset it. An order is entered before the CA
//! hears of it. Times are in seconds of Unix time.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Purpose;
use super::secret::Leaf;
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CONFIG_MAPS, NAMESPACES};
use crate::ingress::manifests::MANAGED_BY_LABEL;

/// Where the ledgers and the account are.
pub(crate) const SYSTEM: &str = "kube-system";
const FORMAT: u32 = 8;
const FILE: &str = "ledger.json";
pub(crate) const HOUR: i64 = 3600;
const WEEK: i64 = 7 * 24 * HOUR;
/// A tenth of what Let's Encrypt allows an account in this period.
const ORDERS_MAX: usize = 30;
const ORDERS_PERIOD: i64 = 3 * HOUR;
/// The wait after an order whose leader went away.
const INTERRUPTED: i64 = 60;
/// It doubles, which makes four attempts in the first hour. Let's Encrypt allows a host five failures in an hour.
const BACK_OFF_FIRST: i64 = 300;
const BACK_OFF_MAX: i64 = 6 * HOUR;
/// How often the CA is asked when to renew, unless it says otherwise.
pub(crate) const ADVICE_PERIOD: i64 = 6 * HOUR;
const ERROR_CHARACTERS_MAX: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ledger {
    format: u32,
    /// With another CA, it begins again.
    directory: String,
    /// When each recent order began.
    orders: Vec<i64>,
    /// The same for those that count toward the weekly limit.
    charges: Vec<i64>,
    /// By the name of the Secret, the last certificate that the CA issued.
    issued: BTreeMap<String, Issued>,
    /// By the name of the Secret, an order that is open or has failed.
    attempts: BTreeMap<String, Attempt>,
    /// Of the ConfigMap, if it exists.
    #[serde(skip)]
    pub(crate) revision: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Issued {
    pub(crate) hosts: BTreeSet<String>,
    /// See [`Leaf::id`].
    pub(crate) id: String,
    pub(crate) renew_at: i64,
    /// When to ask the CA whether it wants an earlier renewal.
    pub(crate) ask_at: i64,
    pub(super) expires: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Attempt {
    digest: u32,
    /// An open order counts already.
    pub(crate) failures: u32,
    pub(crate) retry_at: i64,
    /// `None` while it is open.
    pub(crate) error: Option<String>,
}

pub(crate) fn key(namespace: &str) -> Key {
    Key::new(SYSTEM, format!("kontiki-acme-{namespace}"))
}

impl Ledger {
    pub(crate) fn read(caches: &Caches, namespace: &str, directory: &str) -> Result<Self, String> {
        let key = key(namespace);
        let new = Self { format: FORMAT, directory: directory.to_owned(), ..Self::default() };
        let Some(stored) = caches.typed::<Value>(&CONFIG_MAPS, &key) else { return Ok(new) };
        let parsed = serde_json::from_str::<Self>(stored["data"][FILE].as_str().unwrap_or_default());
        let ledger = parsed.ok().filter(|ledger| ledger.format == FORMAT).ok_or_else(|| {
            format!("ConfigMap {key} is damaged or from a later release: have an administrator delete it")
        })?;
        let revision = stored["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        let current = if ledger.directory == directory { ledger } else { new };
        Ok(Self { revision, ..current })
    }

    /// Its ConfigMap, which goes with the namespace.
    pub(crate) fn config_map(&self, caches: &Caches, namespace: &str) -> Value {
        let owner = caches.get(&NAMESPACES, &Key::new("", namespace)).map(|entry| {
            json!({"apiVersion": "v1", "kind": "Namespace", "name": namespace, "uid": &*entry.object.header().uid})
        });
        let mut metadata = json!({
            "namespace": SYSTEM, "name": &*key(namespace).name, "labels": {MANAGED_BY_LABEL: "kontiki"},
            "ownerReferences": owner.as_slice(),
        });
        if let Some(revision) = &self.revision {
            metadata["resourceVersion"] = revision.as_str().into();
        }
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {FILE: json!(self).to_string()}})
    }

    /// Forgets the orders that no limit counts any more, and the Secrets that nobody asks for.
    pub(super) fn prune(&mut self, is_wanted: impl Fn(&str) -> bool, now: i64) {
        self.orders.retain(|began| began.saturating_add(ORDERS_PERIOD) > now);
        self.charges.retain(|began| began.saturating_add(WEEK) > now);
        self.issued.retain(|name, _| is_wanted(name));
        self.attempts.retain(|name, _| is_wanted(name));
    }

    pub(crate) fn issued(&self, secret: &str) -> Option<&Issued> {
        self.issued.get(secret)
    }

    /// The hosts that the CA has found at this namespace's proxies, for as long as their certificates last.
    pub(super) fn proven(&self, now: i64) -> impl Iterator<Item = &str> {
        let valid = self.issued.values().filter(move |issued| issued.expires > now);
        valid.flat_map(|issued| issued.hosts.iter().map(String::as_str))
    }

    pub(super) fn attempt(&self, secret: &str, digest: u32) -> Option<&Attempt> {
        self.attempts.get(secret).filter(|attempt| attempt.digest == digest)
    }

    pub(super) fn last_order(&self) -> Option<i64> {
        self.orders.last().copied()
    }

    /// Until when a pruned ledger allows no such order, and what the namespace has reached.
    pub(super) fn limit(&self, purpose: Purpose, weekly: u16) -> Option<(i64, String)> {
        let until = |times: &[i64], most: usize, period: i64| {
            times.get(times.len().checked_sub(most)?).map(|began| began.saturating_add(period))
        };
        let (weekly, orders) = (usize::from(weekly), ORDERS_MAX.max(usize::from(weekly)));
        if let Some(until) = until(&self.charges, weekly, WEEK).filter(|_| purpose == Purpose::New) {
            return Some((until, format!("had its {weekly} new certificates of a week (--acme-weekly-limit)")));
        }
        until(&self.orders, orders, ORDERS_PERIOD).map(|until| (until, format!("made {orders} orders in three hours")))
    }

    pub(crate) fn begin(&mut self, secret: &str, purpose: Purpose, digest: u32, now: i64) {
        let failures = self.attempt(secret, digest).map_or(0, |attempt| attempt.failures).saturating_add(1);
        self.attempts.insert(secret.to_owned(), Attempt { digest, failures, retry_at: now + INTERRUPTED, error: None });
        self.orders.push(now);
        self.charges.extend((purpose == Purpose::New).then_some(now));
    }

    /// The open order has certainly brought no certificate.
    pub(crate) fn refund(&mut self, purpose: Purpose) {
        if purpose == Purpose::New {
            self.charges.pop();
        }
    }

    pub(crate) fn issue(&mut self, secret: &str, leaf: Leaf, now: i64) {
        let Leaf { hosts, renew_at, expires, id } = leaf;
        self.issued.insert(secret.to_owned(), Issued { hosts, id, renew_at, ask_at: now + ADVICE_PERIOD, expires });
    }

    pub(crate) fn succeed(&mut self, secret: &str) {
        self.attempts.remove(secret);
    }

    /// `asked` is the wait in seconds that the CA has asked for.
    pub(crate) fn fail(&mut self, secret: &str, error: &str, asked: i64, now: i64) {
        let Some(attempt) = self.attempts.get_mut(secret) else { return };
        let back_off = (BACK_OFF_FIRST << attempt.failures.saturating_sub(1).min(16)).min(BACK_OFF_MAX);
        attempt.retry_at = now + back_off.max(asked.min(WEEK));
        attempt.error = Some(error.chars().take(ERROR_CHARACTERS_MAX).collect());
    }

    /// The CA's advice can only bring a renewal forward.
    pub(crate) fn advise(&mut self, secret: &str, renew_at: Option<i64>, ask_at: i64) {
        if let Some(issued) = self.issued.get_mut(secret) {
            issued.renew_at = issued.renew_at.min(renew_at.unwrap_or(i64::MAX));
            issued.ask_at = ask_at;
        }
    }
}
