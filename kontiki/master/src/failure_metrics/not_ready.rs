//! One gauge for all kinds of `kontiki.io/v1`, so that one alert covers them. Only an object that reports a failure has a series.

use anyhow::Result;
use apimachinery::stored::StoredObject;
use apiserver::ApiServer;
use kontiki_api::condition::{self, Condition};
use serde::Deserialize;

use super::{Gauge, Summaries, encode_gauge, on_scrape};

const FAILING: Gauge = ("kontiki_object_failing", "1 for each object of kontiki.io whose condition Ready is False");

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
    let by_resource = kontiki_api::PLURALS.map(|plural| (plural, Summaries::new(reason)));
    let scraped = by_resource.clone();
    on_scrape(api, move |mut encoder| {
        let mut series = Vec::new();
        for (resource, reasons) in &scraped {
            for ((namespace, name), reason) in reasons.by_object.lock().iter() {
                let labels = [("resource", *resource), ("namespace", namespace), ("name", name), ("reason", reason)];
                series.push((labels.map(|(label, value)| (label, value.to_owned())).to_vec(), 1));
            }
        }
        encode_gauge(&mut encoder, FAILING, series)
    });

    let followers = by_resource.iter().map(|(plural, reasons)| reasons.follow(api, kontiki_api::GROUP, plural));
    futures_util::future::try_join_all(followers).await.map(drop)
}
