//! Metrics for alerts on the claims whose backups fail, and on the certificates that the ACME CA does not issue.
//!
//! Each master follows the objects in its own replica, so all report the same, whichever leads. They read the state that
//! `kontiki why` reads. A series ends with its object, so there are never more than objects that ask for a backup or a certificate.

use std::{collections::BTreeMap, fmt, pin::pin, sync::Arc};

use anyhow::{Context as _, Result};
use api::stored::StoredObject;
use apiserver::{ApiServer, SourceEvent};
use client::volume_backup::{Repository, STATE, State};
use futures_util::StreamExt as _;
use ingress::acme;
use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

/// A gauge's name and help text.
type Gauge = (&'static str, &'static str);

const BACKUP_FAILING: Gauge = ("kontiki_volume_backup_failing", "1 while the backups of a claim fail");
const BACKUP_TIME: Gauge =
    ("kontiki_volume_backup_last_success_timestamp_seconds", "The time of a claim's newest backup; 0 if it has none");
const CERTIFICATE_FAILING: Gauge =
    ("kontiki_acme_certificate_failing", "1 while a certificate of an Ingress or a Gateway is not issued or renewed");

#[derive(Debug, PartialEq)]
struct Sample {
    gauge: Gauge,
    labels: Vec<(&'static str, String)>,
    value: i64,
}

/// By the namespace and name of their object.
type ByObject = BTreeMap<(String, String), Vec<Sample>>;

/// The samples of each kind.
#[derive(Clone, Debug, Default)]
struct Samples(Arc<Mutex<BTreeMap<&'static str, ByObject>>>);

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.0.lock();
        for gauge @ (name, help) in [BACKUP_FAILING, BACKUP_TIME, CERTIFICATE_FAILING] {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for sample in all.values().flat_map(BTreeMap::values).flatten().filter(|sample| sample.gauge == gauge) {
                ConstGauge::new(sample.value).encode(metric.encode_family(&sample.labels)?)?;
            }
        }
        Ok(())
    }
}

/// Runs until told to end.
pub(crate) async fn run(api: ApiServer, stop: CancellationToken) -> Result<()> {
    let samples = Samples::default();
    api.add_metrics(|registry| registry.register_collector(Box::new(samples.clone())));
    let follow = async |kind, group, plural| {
        let mut events = pin!(api.local_source(group, "v1", plural).with_context(|| format!("{plural} are unknown"))?);
        while let Some(event) = events.next().await {
            samples.apply(kind, &event);
        }
        anyhow::Ok(())
    };
    let work = async {
        tokio::try_join!(
            follow("PersistentVolume", "", "persistentvolumes"),
            follow("Ingress", "networking.k8s.io", "ingresses"),
            follow("Gateway", ingress::translate::gateway::GROUP, "gateways"),
        )?;
        // The sources end when the API shuts down, and a task that ends by itself stops the master.
        std::future::pending().await
    };
    stop.run_until_cancelled(work).await.unwrap_or(Ok(()))
}

impl Samples {
    fn apply(&self, kind: &'static str, event: &SourceEvent) {
        let key = |object: &StoredObject| (object.header().namespace.to_string(), object.header().name.to_string());
        let entry = |object: &Arc<StoredObject>| Some((key(object), read(kind, object)?));
        let (gone, new) = match event {
            SourceEvent::Reset(objects, _) => (None, Vec::from_iter(objects.iter().filter_map(entry))),
            SourceEvent::Applied(object) => (Some(key(object)), Vec::from_iter(entry(object))),
            SourceEvent::Deleted(object, _) => (Some(key(object)), Vec::new()),
        };
        let mut all = self.0.lock();
        let of_kind = all.entry(kind).or_default();
        match gone {
            Some(key) => drop(of_kind.remove(&key)),
            None => of_kind.clear(),
        }
        of_kind.extend(new);
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    claim_ref: ObjectReference,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
}

/// `None` for an object that asks for neither.
fn read(kind: &'static str, stored: &StoredObject) -> Option<Vec<Sample>> {
    let Object { metadata: Metadata { annotations }, spec, status } = serde_json::from_slice(stored.json()).ok()?;
    if kind != "PersistentVolume" {
        annotations.get(acme::ANNOTATION).filter(|value| *value != "false")?;
        let mut lines = annotations.get(acme::STATUS).into_iter().flat_map(|status| status.lines());
        let is_failing = lines.any(|line| [acme::FAILED, acme::REFUSED].iter().any(|reason| line.starts_with(reason)));
        let (namespace, name) = (stored.header().namespace.to_string(), stored.header().name.to_string());
        let labels = vec![("kind", kind.to_owned()), ("namespace", namespace), ("name", name)];
        return Some(vec![Sample { gauge: CERTIFICATE_FAILING, labels, value: is_failing.into() }]);
    }
    // A retained volume still names its former claim, which may have another volume by now.
    let state = State::parse(annotations.get(STATE).filter(|_| status.phase == "Bound")?);
    let claim = Repository { namespace: spec.claim_ref.namespace?, claim: spec.claim_ref.name? };
    let Repository { namespace, claim } = Some(claim).filter(Repository::is_valid)?;
    let labels = vec![("namespace", namespace), ("persistentvolumeclaim", claim)];
    let newest = state.backups.last().map_or(0, |backup| backup.time.as_second());
    Some(vec![
        Sample { gauge: BACKUP_FAILING, labels: labels.clone(), value: state.error.is_some().into() },
        Sample { gauge: BACKUP_TIME, labels, value: newest },
    ])
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};
    use serde_json::{Value, json};

    use super::*;

    fn stored(object: &Value) -> Arc<StoredObject> {
        Arc::new(StoredObject::from_json(object.to_string().into(), 1, &[]).unwrap())
    }

    fn series(samples: &Samples) -> Vec<String> {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(samples.clone()));
        encode(&mut text, &registry).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn a_claim_has_its_series_for_as_long_as_its_volume_is_bound() {
        let volume = |phase: &str| {
            let state = json!({"error": "full", "backups": [{"id": "a", "time": "1970-01-01T00:01:00Z"}]});
            stored(&json!({
                "metadata": {"name": "disk", "annotations": {STATE: state.to_string()}},
                "spec": {"claimRef": {"namespace": "shop", "name": "data"}}, "status": {"phase": phase},
            }))
        };
        let samples = Samples::default();
        samples.apply("PersistentVolume", &SourceEvent::Reset(vec![volume("Bound")], 1));
        let labels = r#"{namespace="shop",persistentvolumeclaim="data"}"#;
        assert_eq!(
            series(&samples),
            [format!("{}{labels} 1", BACKUP_FAILING.0), format!("{}{labels} 60", BACKUP_TIME.0)]
        );
        samples.apply("PersistentVolume", &SourceEvent::Applied(volume("Released")));
        assert_eq!(series(&samples), [""; 0]);
    }

    #[test]
    fn a_certificate_fails_when_the_ca_refuses_it_and_not_while_it_is_pending() {
        let ingress = |reason: &str| {
            let annotations = json!({acme::ANNOTATION: "true", acme::STATUS: format!("{reason}: Secret tls: why")});
            stored(&json!({"metadata": {"namespace": "shop", "name": "web", "annotations": annotations}}))
        };
        let samples = Samples::default();
        for (reason, value) in [(acme::PENDING, 0), (acme::FAILED, 1)] {
            samples.apply("Ingress", &SourceEvent::Applied(ingress(reason)));
            let expected =
                format!(r#"{}{{kind="Ingress",namespace="shop",name="web"}} {value}"#, CERTIFICATE_FAILING.0);
            assert_eq!(series(&samples), [expected]);
        }
        samples.apply("Gateway", &SourceEvent::Reset(Vec::new(), 2));
        assert_eq!(series(&samples).len(), 1);
        samples.apply("Ingress", &SourceEvent::Deleted(ingress(acme::FAILED), 3));
        assert_eq!(series(&samples), [""; 0]);
    }
}
