//! The ACME state of a namespace: from JSON of format 8 in a ConfigMap to the statuses of AcmeCertificates.
//!
//! The file does not say which Secret an order was for, and the limits count the orders of a whole namespace, so all of them go to
//! the first Secret that it names.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_api::acme_certificate::{self as typed, AcmeCertificate, AcmeCertificateStatus, Order};
use serde::Deserialize;
use serde_json::json;

use super::{Remaining, SYSTEM};
use crate::acme::ledger::{new_certificate, time};
use crate::framework::caches::resources::{ACME_CERTIFICATES, CONFIG_MAPS, NAMESPACES};
use crate::framework::caches::{Cached, Caches, decode};
use crate::framework::plan::{Action, Deletion, PlannedRequest};

const FORMAT: u32 = 8;
const PREFIX: &str = "kontiki-acme-";
const FILE: &str = "ledger.json";
/// The AcmeCertificate that takes the orders of a file which names no Secret.
const EARLIER_ORDERS: &str = "earlier-orders";

/// The keys are the names of Secrets.
type Statuses = BTreeMap<String, AcmeCertificateStatus>;

/// All its times are in seconds of Unix time.
#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    format: u32,
    directory: String,
    /// When each order of the last three hours began.
    orders: Vec<i64>,
    /// When each order began that counts toward the weekly limit.
    charges: Vec<i64>,
    issued: BTreeMap<String, Issued>,
    attempts: BTreeMap<String, Attempt>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Issued {
    hosts: BTreeSet<String>,
    id: String,
    renew_at: i64,
    ask_at: i64,
    expires: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attempt {
    digest: u32,
    failures: u32,
    retry_at: i64,
    error: Option<String>,
}

impl File {
    fn into_statuses(mut self) -> Statuses {
        let mut all = Statuses::new();
        for (secret, old) in self.issued {
            let new = all.entry(secret).or_default().issued.insert(typed::Issued::default());
            (new.hosts, new.id, new.expiration_time) = (old.hosts, old.id, time(old.expires));
            (new.renewal_time, new.renewal_info_time) = (time(old.renew_at), time(old.ask_at));
        }
        for (secret, old) in self.attempts {
            let new = all.entry(secret).or_default().attempt.insert(typed::Attempt::default());
            (new.input_hash, new.failures) = (old.digest, old.failures);
            (new.retry_time, new.error) = (time(old.retry_at), old.error);
        }
        let first = all.keys().next().map_or(EARLIER_ORDERS, String::as_str).to_owned();
        let orders = &mut all.entry(first).or_default().orders;
        for began in self.charges {
            // A recent order is in both lists.
            if let Some(index) = self.orders.iter().position(|other| *other == began) {
                self.orders.remove(index);
            }
            orders.push(Order::new(time(began), true));
        }
        orders.extend(self.orders.into_iter().map(|began| Order::new(time(began), false)));
        orders.sort();
        all.values_mut().for_each(|status| status.directory.clone_from(&self.directory));
        all
    }
}

/// The namespaces that still have an old ledger.
pub(crate) fn namespaces(caches: &Caches) -> Vec<String> {
    config_maps(caches).filter(|(_, entry)| read(entry).is_some()).map(|(namespace, _)| namespace).collect()
}

/// The hosts that have a certificate by an old ledger.
pub(crate) fn certified_hosts(caches: &Caches) -> BTreeSet<String> {
    let files = config_maps(caches).filter_map(|(_, entry)| read(&entry));
    files.flat_map(|file| file.issued.into_values()).flat_map(|issued| issued.hosts).collect()
}

pub(super) fn remaining(caches: &Caches) -> Remaining {
    let mut remaining = Remaining::default();
    for (namespace, entry) in config_maps(caches) {
        let Some(file) = read(&entry) else {
            let key = Key::of(&entry.object);
            tracing::warn!(config_map = %key, "this is no ledger of ACME orders that can be migrated, so it is ignored");
            continue;
        };

        // Nothing can be created in a namespace that is being deleted.
        let mut writes = Vec::new();
        if caches.named(&NAMESPACES, namespace.as_str()).is_some_and(|it| !it.object.header().deleting) {
            for (secret, status) in file.into_statuses() {
                writes.extend(copy_status(caches, &namespace, &secret, &status));
            }
        }

        // The removal does not wait for other namespaces, whose writes may be refused for a long time.
        if writes.is_empty() {
            writes.push(Deletion::new(CONFIG_MAPS, &*entry.object, "it has become AcmeCertificates").into());
        }
        remaining.copies.extend(writes);
    }
    remaining
}

/// The ConfigMaps with the name of a ledger that are not being deleted, each with the namespace that it is for.
fn config_maps(caches: &Caches) -> impl Iterator<Item = (String, Cached)> {
    let named = caches.of(&CONFIG_MAPS).with_name_prefix(SYSTEM, PREFIX);
    named.into_iter().filter(|entry| !entry.object.header().deleting).filter_map(|entry| {
        let namespace = Key::of(&entry.object).name.strip_prefix(PREFIX)?.to_owned();
        Some((namespace, entry))
    })
}

fn read(entry: &Cached) -> Option<File> {
    let text = decode::<ConfigMap>(entry)?.data?.remove(FILE)?;
    serde_json::from_str::<File>(&text).ok().filter(|file| file.format == FORMAT)
}

/// The next write that gives a Secret an AcmeCertificate with this status. A status that it has already is newer.
fn copy_status(
    caches: &Caches,
    namespace: &str,
    secret: &str,
    status: &AcmeCertificateStatus,
) -> Option<PlannedRequest> {
    let key = Key::new(namespace, secret);
    let Some(entry) = caches.get(&ACME_CERTIFICATES, &key) else {
        return Some(Action::create(&new_certificate(namespace, secret)).into());
    };

    let stored = decode::<AcmeCertificate>(&entry).filter(|stored| stored.status.is_none())?;
    Some(Action::update_status(&stored, json!({"status": status})).into())
}
