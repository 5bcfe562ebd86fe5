//! The ConfigMap in `kube-system` in which 0.2.0 keeps the ACME state of one namespace, as JSON of format 8.
//!
//! It is converted to and from the statuses of AcmeCertificates. It does not say which Secret an order was for, and the limits
//! count the orders of a whole namespace, so all of them go to the first Secret that it names.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kontiki_api::acme_certificate::{self as typed, AcmeCertificateStatus, Order};
use kontiki_api::condition::Time;
use serde::{Deserialize, Serialize};

use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CONFIG_MAPS, NAMESPACES};

const FORMAT: u32 = 8;
const SYSTEM: &str = "kube-system";
const PREFIX: &str = "kontiki-acme-";
const FILE: &str = "ledger.json";
/// The AcmeCertificate that takes the orders of a file which names no Secret.
const EARLIER_ORDERS: &str = "earlier-orders";

/// The keys are the names of Secrets.
type Statuses = BTreeMap<String, AcmeCertificateStatus>;

/// All its times are in seconds of Unix time.
#[derive(Default, Serialize, Deserialize)]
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

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Issued {
    hosts: BTreeSet<String>,
    id: String,
    renew_at: i64,
    ask_at: i64,
    expires: i64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attempt {
    digest: u32,
    failures: u32,
    retry_at: i64,
    error: Option<String>,
}

fn time(second: i64) -> Time {
    Time(jiff::Timestamp::from_second(second).unwrap_or(jiff::Timestamp::MAX))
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

    /// Of a certificate that may have no host, only the orders are kept, which bounds the size of the file.
    fn of(statuses: &Statuses) -> Self {
        let mut file = Self { format: FORMAT, ..Self::default() };
        let mut orders = Vec::from_iter(statuses.values().flat_map(|status| &status.orders));
        orders.sort();
        for order in orders {
            file.orders.push(order.time.0.as_second());
            file.charges.extend(order.counts_weekly.then_some(order.time.0.as_second()));
        }
        for (secret, status) in statuses.iter().filter(|(_, status)| !status.hosts.is_empty()) {
            file.directory.clone_from(&status.directory);
            if let Some(new) = status.issued.clone() {
                let [renew_at, ask_at, expires] =
                    [new.renewal_time, new.renewal_info_time, new.expiration_time].map(|time| time.0.as_second());
                file.issued.insert(secret.clone(), Issued { hosts: new.hosts, id: new.id, renew_at, ask_at, expires });
            }
            if let Some(new) = status.attempt.clone() {
                let (digest, retry_at) = (new.input_hash, new.retry_time.0.as_second());
                let old = Attempt { digest, failures: new.failures, retry_at, error: new.error };
                file.attempts.insert(secret.clone(), old);
            }
        }
        file
    }
}

/// The key of a namespace's ConfigMap.
pub(crate) fn key(namespace: &str) -> Key {
    Key::new(SYSTEM, format!("{PREFIX}{namespace}"))
}

/// The namespace that a ConfigMap with this key would be about.
pub(crate) fn namespace_of(key: &Key) -> Option<&str> {
    key.name.strip_prefix(PREFIX).filter(|_| &*key.namespace == SYSTEM)
}

/// The namespaces that have a ConfigMap.
pub(crate) fn namespaces(caches: &Caches) -> Vec<String> {
    let all = caches.of(&CONFIG_MAPS).with_name_prefix(SYSTEM, PREFIX);
    all.iter().filter_map(|entry| namespace_of(&Key::of(&entry.object)).map(str::to_owned)).collect()
}

/// What a namespace's ConfigMap holds, and its revision if it exists.
pub(crate) fn read(caches: &Caches, namespace: &str) -> Result<(Statuses, Option<String>), String> {
    let key = key(namespace);
    let Some(stored) = caches.typed::<ConfigMap>(&CONFIG_MAPS, &key) else { return Ok(Default::default()) };
    let text = stored.data.unwrap_or_default().remove(FILE).unwrap_or_default();
    let file = serde_json::from_str::<File>(&text).ok().filter(|file| file.format == FORMAT);
    let damaged = || format!("ConfigMap {key} is damaged or from a later release: have an administrator delete it");
    Ok((file.ok_or_else(damaged)?.into_statuses(), stored.metadata.resource_version))
}

/// The ConfigMap that replaces the one at `revision`. Its owner is the namespace, so it is deleted with that.
pub(crate) fn config_map(caches: &Caches, namespace: &str, statuses: &Statuses, revision: Option<String>) -> ConfigMap {
    let owner = caches.get(&NAMESPACES, &Key::new("", namespace)).map(|entry| OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Namespace".to_owned(),
        name: namespace.to_owned(),
        uid: entry.object.header().uid.to_string(),
        ..OwnerReference::default()
    });
    let metadata = ObjectMeta {
        namespace: Some(SYSTEM.to_owned()),
        name: Some(key(namespace).name.to_string()),
        labels: Some([("app.kubernetes.io/managed-by".to_owned(), "kontiki".to_owned())].into()),
        owner_references: owner.map(|owner| vec![owner]),
        resource_version: revision,
        ..ObjectMeta::default()
    };
    let text = serde_json::json!(File::of(statuses)).to_string();
    ConfigMap { metadata, data: Some([(FILE.to_owned(), text)].into()), ..ConfigMap::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use testing::fixtures::{Release, assert_kept};

    use super::*;

    fn converted_and_back(written: &Value) -> Value {
        let mut statuses = File::deserialize(written).unwrap().into_statuses();
        statuses.values_mut().for_each(|status| status.hosts.push("shop.test".to_owned()));
        json!(File::of(&statuses))
    }

    #[test]
    fn a_ledger_of_format_8_is_read_and_written_unchanged() {
        let written = serde_json::from_str(include_str!("../../../testing/fixtures/format-8/ledger.json")).unwrap();
        assert_eq!(converted_and_back(&written), written);
    }

    #[test]
    fn a_released_ledger_is_read_whole() {
        for release in Release::WITH_NUMBERED_FORMATS {
            let written = release.json("ledger.json");
            assert_kept(&written, &converted_and_back(&written));
        }
    }
}
