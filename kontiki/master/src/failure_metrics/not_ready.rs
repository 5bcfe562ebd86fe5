//! One gauge for all kinds of `kontiki.io/v1`, so that one alert covers them. Only an object that reports a failure has a series.

use std::fmt;

use anyhow::Result;
use apimachinery::stored::StoredObject;
use apiserver::ApiServer;
use kontiki_api::condition::{self, Condition};
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};
use serde::Deserialize;

use super::{Gauge, Summaries, encode_gauge};

const FAILING: Gauge = ("kontiki_object_failing", "1 for each object of kontiki.io whose condition Ready is False");

/// For each resource, the reasons of its failing objects.
#[derive(Clone, Debug)]
struct Failing(Vec<(&'static str, Summaries<String>)>);

impl Collector for Failing {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut series = Vec::new();
        for (resource, reasons) in &self.0 {
            for ((namespace, name), reason) in reasons.by_object.lock().iter() {
                let labels = [("resource", *resource), ("namespace", namespace), ("name", name), ("reason", reason)];
                series.push((labels.map(|(label, value)| (label, value.to_owned())).to_vec(), 1));
            }
        }
        encode_gauge(&mut encoder, FAILING, series)
    }
}

#[derive(Deserialize)]
struct Object {
    status: Status,
}

#[derive(Deserialize)]
struct Status {
    conditions: Vec<Condition>,
}

/// A node writes its own reason, so only its letters become a label.
fn reason(stored: &StoredObject) -> Option<String> {
    let object: Object = serde_json::from_slice(stored.json()).ok()?;
    Some(
        condition::failure(&object.status.conditions)?
            .reason
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(64)
            .collect(),
    )
}

/// Registers the gauge, and keeps it up to date until the API shuts down.
pub(super) async fn run(api: &ApiServer) -> Result<()> {
    let failing = Failing(kontiki_api::PLURALS.map(|plural| (plural, Summaries::new(reason))).to_vec());
    api.add_metrics(|registry| registry.register_collector(Box::new(failing.clone())));
    let followers = failing.0.iter().map(|(plural, reasons)| reasons.follow(api, kontiki_api::GROUP, plural));
    futures_util::future::try_join_all(followers).await.map(drop)
}
