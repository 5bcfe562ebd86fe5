//! Reads the annotation `kontiki.io/acme-status`, which also has the failures that concern no AcmeCertificate.

use apimachinery::stored::StoredObject;
use ingress::acme::{ANNOTATION, FAILED, REFUSED, StatusLine};
use ingress::translation::Metadata;
use serde::Deserialize;

/// The failures that the annotation of an Ingress or a Gateway lists, each with the Secret that it concerns, if any.
#[derive(Clone, Debug)]
pub(super) struct Failures(Vec<Option<String>>);

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

impl Failures {
    /// Returns `None` for an object that asks for no certificate.
    pub(super) fn read(stored: &StoredObject) -> Option<Self> {
        let annotations = serde_json::from_slice::<Object>(stored.json()).ok()?.metadata.annotations;
        annotations.get(ANNOTATION).filter(|value| *value != "false")?;
        let failures = StatusLine::all(&annotations).filter(|line| [FAILED, REFUSED].contains(&line.reason));
        let secrets = failures.map(|line| line.secret.map(str::to_owned)).collect();
        Some(Self(secrets))
    }

    /// Whether there is a failure beside those of the Secrets that are reported elsewhere.
    pub(super) fn any_unless(&self, is_reported: impl Fn(&str) -> bool) -> bool {
        self.0.iter().any(|secret| !secret.as_deref().is_some_and(&is_reported))
    }
}
