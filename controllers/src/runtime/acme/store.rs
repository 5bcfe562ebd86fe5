//! Writes ledgers to the API. Every write names the revision that it has read, so none overwrites a newer one.

use std::time::Duration;

use client::{Key, Resource};
use http::Method;
use kontiki_api::acme_certificate::AcmeCertificate;
use kube::ResourceExt as _;
use kube::api::{Api, PostParams};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;

use crate::acme::ledger::{Ledger, Write};
use crate::framework::Failure;
use crate::framework::caches::resources::ACME_CERTIFICATES;
use crate::migration::ACME;
use crate::runtime::apply_plan::request;
use crate::runtime::worker::log_span;
use crate::runtime::{Acting, object_path};

/// The longest wait for a write to reach the caches.
const CACHE_TIMEOUT: Duration = Duration::from_secs(10);
const CACHE_POLL: Duration = Duration::from_millis(20);

pub(super) fn unwritten(kind: &str, key: &Key, error: kube::Error) -> String {
    format!("{kind} {key} cannot be written: {}", Failure::from(error).message)
}

/// Stores what the ledger says about one Secret, and waits until the next survey will see it.
pub(super) async fn save(acting: &Acting, ledger: &mut Ledger, secret: &Key) -> Result<(), String> {
    let written = write_status(acting, ledger.object(&secret.name)).await;
    let written = written.map_err(|error| unwritten("AcmeCertificate", secret, error))?;
    let revision = written.resource_version();
    ledger.objects.insert(secret.name.to_string(), written);

    // An order that the next survey does not see would not count toward the limits.
    let is_seen = await_cache(acting, &ACME_CERTIFICATES, revision.as_deref()).await;
    is_seen.then_some(()).ok_or_else(|| "the leader's cache of AcmeCertificates lags behind".to_owned())
}

/// Makes the writes of a survey, except to the AcmeCertificates that tasks are writing. A later survey repeats what fails.
pub(super) async fn apply(acting: &Acting, writes: Vec<Write>, is_busy: impl Fn(&Key) -> bool) {
    let mut last_revision = None;
    for write in writes {
        let key = match &write {
            Write::Status(object) => Key::new(object.namespace().unwrap_or_default(), object.name_any()),
            Write::Delete(key, _) => key.clone(),
        };
        if is_busy(&key) {
            continue;
        }

        let span = log_span(ACME, &ACME_CERTIFICATES, &key);
        let outcome = match write {
            Write::Status(object) => write_status(acting, *object)
                .instrument(span.clone())
                .await
                .map(|it| last_revision = it.resource_version()),
            Write::Delete(_, revision) => {
                delete(acting, &ACME_CERTIFICATES, &key, revision).instrument(span.clone()).await
            }
        };

        let _entered = span.enter();
        match outcome {
            Ok(()) => {}
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            Err(error) => tracing::warn!(%error, "the state of an ACME certificate cannot be written"),
        }
    }
    await_cache(acting, &ACME_CERTIFICATES, last_revision.as_deref()).await;
}

async fn write_status(acting: &Acting, mut object: AcmeCertificate) -> Result<AcmeCertificate, kube::Error> {
    let api = Api::<AcmeCertificate>::namespaced(acting.client.clone(), &object.namespace().unwrap_or_default());
    if object.metadata.resource_version.is_none() {
        // A creation drops the status.
        object.metadata = api.create(&PostParams::default(), &object).await?.metadata;
    }
    api.replace_status(&object.name_any(), &PostParams::default(), &object).await
}

async fn delete(acting: &Acting, resource: &Resource, key: &Key, revision: Option<String>) -> Result<(), kube::Error> {
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"resourceVersion": revision}});
    request(&acting.client, Method::DELETE, &object_path(resource, key, ""), Some(&options)).await?;
    tracing::info!(%resource, object = %key, ?revision, because = "no certificate needs this state", "deleted");
    Ok(())
}

/// Returns whether the cache has reached the revision in time.
pub(super) async fn await_cache(acting: &Acting, resource: &Resource, revision: Option<&str>) -> bool {
    let revision: i64 = revision.and_then(|text| text.parse().ok()).unwrap_or(0);
    let (cache, began) = (acting.caches.of(resource), Instant::now());
    while cache.revision() < revision && began.elapsed() < CACHE_TIMEOUT {
        sleep(CACHE_POLL).await;
    }
    cache.revision() >= revision
}
