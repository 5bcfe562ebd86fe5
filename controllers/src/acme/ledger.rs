//! The ledger of a namespace: the statuses of its AcmeCertificates, and the rules for limits and back-off.
//!
//! An order changes the status of one certificate only, so recording it takes one write. The limits count the orders of all
//! certificates in the namespace. A certificate therefore stays while its orders count, even if nothing asks for it any more.
//!
//! Plain numbers for times are seconds of Unix time.

use std::collections::BTreeMap;

use client::Key;
use jiff::Timestamp;
use kontiki_api::acme_certificate::{
    AcmeCertificate, AcmeCertificateSpec, AcmeCertificateStatus, Attempt, Issued, Order,
};
use kontiki_api::condition::Time;
use kube::ResourceExt as _;

use super::Purpose;
use super::secret::Leaf;
use crate::framework::caches::Caches;
use crate::framework::caches::resources::ACME_CERTIFICATES;
use crate::ingress::manifests::MANAGED_BY_LABEL;
use crate::shared::wall_clock;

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

/// The keys of both maps are the names of Secrets.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    namespace: String,
    /// What should be stored.
    pub(crate) statuses: BTreeMap<String, AcmeCertificateStatus>,
    /// What is stored.
    pub(crate) objects: BTreeMap<String, AcmeCertificate>,
}

/// A write that brings the stored objects closer to a ledger.
pub(crate) enum Write {
    /// Stores the status, and first creates the object if it has no revision.
    Status(Box<AcmeCertificate>),
    /// Deletes an AcmeCertificate if it still has this revision.
    Delete(Key, Option<String>),
}

pub(crate) fn time(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap_or(Timestamp::MAX))
}

pub(super) fn second(time: Time) -> i64 {
    time.0.as_second()
}

/// The AcmeCertificate of a Secret as the controller creates it, without a status.
pub(crate) fn new_certificate(namespace: &str, secret: &str) -> AcmeCertificate {
    let mut new = AcmeCertificate::new(secret, AcmeCertificateSpec::default());
    new.metadata.namespace = Some(namespace.to_owned());
    new.labels_mut().insert(MANAGED_BY_LABEL.to_owned(), "kontiki".to_owned());
    new
}

impl Ledger {
    pub(super) fn read(caches: &Caches, namespace: &str) -> Result<Self, String> {
        let mut statuses = BTreeMap::new();
        let mut objects = BTreeMap::new();
        for entry in caches.of(&ACME_CERTIFICATES).in_namespace(namespace) {
            let name = entry.object.header().name.to_string();
            let object: AcmeCertificate = entry.decode().map_err(|error| {
                format!("AcmeCertificate {name} cannot be read ({error}): have an administrator delete it")
            })?;
            statuses.insert(name.clone(), object.status.clone().unwrap_or_default());
            objects.insert(name, object);
        }
        Ok(Self { namespace: namespace.to_owned(), statuses, objects })
    }

    /// Forgets the orders that no limit counts any more, and all that concerns another CA than the one at `directory`.
    pub(super) fn prune(&mut self, directory: Option<&str>, now: i64) {
        for status in self.statuses.values_mut() {
            if let Some(directory) = directory.filter(|directory| *directory != status.directory) {
                (status.issued, status.attempt, status.orders) = (None, None, Vec::new());
                directory.clone_into(&mut status.directory);
            }
            let period = |order: &Order| if order.counts_weekly { WEEK } else { ORDERS_PERIOD };
            // Neither the back-off nor the limits wait for an order that a wrong clock has dated.
            for order in status.orders.iter_mut().filter(|order| wall_clock::is_ahead(order.time.0, time(now).0)) {
                (order.time, status.attempt) = (time(now), None);
            }
            status.orders.retain(|order| second(order.time) + period(order) > now);
        }
    }

    /// The AcmeCertificate of a Secret as it should be stored.
    pub(crate) fn object(&self, secret: &str) -> AcmeCertificate {
        let stored = self.objects.get(secret).cloned();
        let mut object = stored.unwrap_or_else(|| new_certificate(&self.namespace, secret));
        object.status = self.statuses.get(secret).cloned();
        object
    }

    /// Whether somebody other than the controller has created the AcmeCertificate.
    pub(super) fn is_foreign(&self, secret: &str) -> bool {
        self.objects.get(secret).is_some_and(|it| it.labels().get(MANAGED_BY_LABEL).is_none_or(|by| by != "kontiki"))
    }

    /// What is left to write. Creations come last, since a quota may refuse them again and again.
    pub(super) fn writes(&self) -> Vec<Write> {
        let mut writes = Vec::new();
        let store = |secret: &String| Write::Status(Box::new(self.object(secret)));
        for (secret, object) in &self.objects {
            match self.statuses.get(secret) {
                Some(status) if object.status.as_ref() != Some(status) => writes.push(store(secret)),
                None if object.metadata.deletion_timestamp.is_none() => {
                    let key = Key::new(self.namespace.as_str(), secret.as_str());
                    writes.push(Write::Delete(key, object.resource_version()));
                }
                _ => {}
            }
        }
        writes.extend(self.statuses.keys().filter(|secret| !self.objects.contains_key(*secret)).map(store));
        writes
    }

    pub(super) fn status_mut(&mut self, secret: &str) -> &mut AcmeCertificateStatus {
        self.statuses.entry(secret.to_owned()).or_default()
    }

    pub(crate) fn issued(&self, secret: &str) -> Option<&Issued> {
        self.statuses.get(secret)?.issued.as_ref()
    }

    /// The hosts that the CA has found at this namespace's proxies, for as long as their certificates last.
    pub(super) fn proven(&self, now: i64) -> impl Iterator<Item = &str> {
        let issued = self.statuses.values().filter_map(|status| status.issued.as_ref());
        let valid = issued.filter(move |issued| second(issued.expiration_time) > now);
        valid.flat_map(|issued| issued.hosts.iter().map(String::as_str))
    }

    pub(super) fn attempt(&self, secret: &str, input_hash: u32) -> Option<&Attempt> {
        self.statuses.get(secret)?.attempt.as_ref().filter(|attempt| attempt.input_hash == input_hash)
    }

    fn orders(&self) -> impl Iterator<Item = &Order> {
        self.statuses.values().flat_map(|status| &status.orders)
    }

    pub(super) fn last_order(&self) -> Option<Time> {
        self.orders().map(|order| order.time).max()
    }

    /// Until when the namespace may make no such order, and the limit that it has reached.
    pub(super) fn limit(&self, purpose: Purpose, weekly: u16, now: i64) -> Option<(i64, String)> {
        let until = |counts: fn(&&Order) -> bool, most: usize, period: i64| {
            let mut ends = Vec::from_iter(self.orders().filter(counts).map(|order| second(order.time) + period));
            ends.sort_unstable();
            ends.get(ends.len().checked_sub(most)?).copied().filter(|end| *end > now)
        };
        let (weekly, orders) = (usize::from(weekly), ORDERS_MAX.max(usize::from(weekly)));
        if let Some(until) = until(|order| order.counts_weekly, weekly, WEEK).filter(|_| purpose == Purpose::New) {
            return Some((until, format!("had its {weekly} new certificates of a week (--acme-weekly-limit)")));
        }
        until(|_| true, orders, ORDERS_PERIOD).map(|until| (until, format!("made {orders} orders in three hours")))
    }

    pub(crate) fn begin(&mut self, secret: &str, purpose: Purpose, input_hash: u32, now: i64) {
        let failures = self.attempt(secret, input_hash).map_or(0, |attempt| attempt.failures).saturating_add(1);
        let status = self.status_mut(secret);
        status.orders.push(Order::new(time(now), purpose == Purpose::New));
        let attempt = status.attempt.insert(Attempt::default());
        (attempt.input_hash, attempt.failures, attempt.retry_time) = (input_hash, failures, time(now + INTERRUPTED));
    }

    /// Takes the open order out of the weekly limit, because it has certainly brought no certificate.
    pub(crate) fn refund(&mut self, secret: &str) {
        if let Some(order) = self.status_mut(secret).orders.last_mut() {
            order.counts_weekly = false;
        }
    }

    pub(crate) fn issue(&mut self, secret: &str, leaf: Leaf, now: i64) {
        let issued = self.status_mut(secret).issued.insert(Issued::default());
        (issued.hosts, issued.id, issued.expiration_time) = (leaf.hosts, leaf.id, time(leaf.expires));
        (issued.renewal_time, issued.renewal_info_time) = (time(leaf.renew_at), time(now + ADVICE_PERIOD));
    }

    pub(crate) fn succeed(&mut self, secret: &str) {
        self.status_mut(secret).attempt = None;
    }

    /// `asked` is the wait in seconds that the CA has asked for.
    pub(crate) fn fail(&mut self, secret: &str, error: &str, asked: i64, now: i64) {
        let Some(attempt) = &mut self.status_mut(secret).attempt else { return };
        let back_off = (BACK_OFF_FIRST << attempt.failures.saturating_sub(1).min(16)).min(BACK_OFF_MAX);
        attempt.retry_time = time(now + back_off.max(asked.min(WEEK)));
        attempt.error = Some(error.chars().take(ERROR_CHARACTERS_MAX).collect());
    }

    /// The CA's advice can only bring a renewal forward.
    pub(crate) fn advise(&mut self, secret: &str, renew_at: Option<i64>, ask_at: i64) {
        if let Some(issued) = &mut self.status_mut(secret).issued {
            issued.renewal_time = issued.renewal_time.min(time(renew_at.unwrap_or(i64::MAX)));
            issued.renewal_info_time = time(ask_at);
        }
    }
}
