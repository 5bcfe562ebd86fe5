//! The gauges for ACME certificates.
//!
//! Each AcmeCertificate has its series. An Ingress or a Gateway has one too, for the failures that no AcmeCertificate reports.

use std::fmt;

use anyhow::Result;
use apimachinery::stored::StoredObject;
use apiserver::ApiServer;
use kontiki_api::{acme_certificate::AcmeCertificate, condition};
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

use super::{Gauge, Summaries, acme_status::Failures, encode_gauge};

const FAILING: Gauge = ("kontiki_acme_certificate_failing", "1 while a certificate is not issued or renewed");
const EXPIRATION: Gauge =
    ("kontiki_acme_certificate_expiration_timestamp_seconds", "When the certificate of an AcmeCertificate expires");

#[derive(Clone, Debug)]
struct Certificate {
    is_failing: bool,
    expires: Option<i64>,
}

impl Certificate {
    fn read(stored: &StoredObject) -> Option<Self> {
        let status = client::decode::decode::<AcmeCertificate>(stored.json()).ok()?.status?;
        let expires = status.expiration_time.map(|time| time.0.as_second());
        Some(Self { is_failing: condition::failure(&status.conditions).is_some(), expires })
    }
}

#[derive(Clone, Debug)]
struct Gauges {
    certificates: Summaries<Certificate>,
    ingresses: Summaries<Failures>,
    gateways: Summaries<Failures>,
}

impl Gauges {
    fn new() -> Self {
        let (ingresses, gateways) = (Summaries::new(Failures::read), Summaries::new(Failures::read));
        Self { certificates: Summaries::new(Certificate::read), ingresses, gateways }
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let labels = |kind: &str, (namespace, name): &(String, String)| {
            vec![("kind", kind.to_owned()), ("namespace", namespace.clone()), ("name", name.clone())]
        };
        let (mut failing, mut expirations) = (Vec::new(), Vec::new());
        let certificates = self.certificates.by_object.lock();
        for (key, certificate) in certificates.iter() {
            failing.push((labels("AcmeCertificate", key), certificate.is_failing.into()));
            expirations.extend(certificate.expires.map(|second| (labels("AcmeCertificate", key), second)));
        }
        for (kind, requesters) in [("Ingress", &self.ingresses), ("Gateway", &self.gateways)] {
            for (key, failures) in requesters.by_object.lock().iter() {
                let is_reported = |secret: &str| {
                    certificates.get(&(key.0.clone(), secret.to_owned())).is_some_and(|it| it.is_failing)
                };
                failing.push((labels(kind, key), failures.any_unless(is_reported).into()));
            }
        }
        encode_gauge(&mut encoder, FAILING, failing)?;
        encode_gauge(&mut encoder, EXPIRATION, expirations)
    }
}

/// Registers the gauges, and keeps them up to date until the API shuts down.
pub(super) async fn run(api: &ApiServer) -> Result<()> {
    let gauges = Gauges::new();
    api.add_metrics(|registry| registry.register_collector(Box::new(gauges.clone())));
    tokio::try_join!(
        gauges.certificates.follow(api, kontiki_api::GROUP, "acmecertificates"),
        gauges.ingresses.follow(api, "networking.k8s.io", "ingresses"),
        gauges.gateways.follow(api, ingress::translation::gateway::GROUP, "gateways"),
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use apiserver::SourceEvent;
    use ingress::acme::{ANNOTATION, FAILED, PENDING, STATUS};
    use serde_json::json;

    use super::*;
    use crate::failure_metrics::tests::{series, stored};

    fn ingress(status: &str) -> Arc<StoredObject> {
        let annotations = json!({ANNOTATION: "true", STATUS: status});
        stored(&json!({"metadata": {"namespace": "shop", "name": "web", "annotations": annotations}}))
    }

    fn line(gauge: Gauge, kind: &str, name: &str, value: i64) -> String {
        format!(r#"{}{{kind="{kind}",namespace="shop",name="{name}"}} {value}"#, gauge.0)
    }

    #[test]
    fn without_an_acme_certificate_the_annotation_tells_of_a_failure() {
        let gauges = Gauges::new();
        for (reason, value) in [(PENDING, 0), (FAILED, 1)] {
            gauges.ingresses.apply(&SourceEvent::Applied(ingress(&format!("{reason}: Secret tls: why"))));
            assert_eq!(series(&gauges), [line(FAILING, "Ingress", "web", value)]);
        }
        gauges.ingresses.apply(&SourceEvent::Deleted(ingress(""), 3));
        assert_eq!(series(&gauges), [""; 0]);
    }

    #[test]
    fn a_failed_renewal_is_counted_once_and_by_its_condition() {
        let (gauges, time) = (Gauges::new(), "1970-01-01T00:01:00Z");
        let ready =
            json!({"type": "Ready", "status": "False", "reason": FAILED, "message": "", "lastTransitionTime": time});
        let status = json!({"conditions": [ready], "expirationTime": time});
        let certificate = json!({"metadata": {"namespace": "shop", "name": "tls"}, "spec": {}, "status": status});
        gauges.certificates.apply(&SourceEvent::Reset(vec![stored(&certificate)], 1));
        for (message, value) in [("Secret tls: why", 0), ("no CA is configured", 1)] {
            gauges.ingresses.apply(&SourceEvent::Applied(ingress(&format!("{FAILED}: {message}"))));
            let expected = [
                line(FAILING, "AcmeCertificate", "tls", 1),
                line(FAILING, "Ingress", "web", value),
                line(EXPIRATION, "AcmeCertificate", "tls", 60),
            ];
            assert_eq!(series(&gauges), expected);
        }
    }
}
