//! Why a certificate from the ACME CA is missing or is not renewed.
//!
//! The condition of its AcmeCertificate says why. An Ingress or a Gateway gets the very finding of that object as a cause, so the
//! overview shows it once. The annotation on the Ingress or Gateway adds only what no readable AcmeCertificate reports.

use ::ingress::acme::{ANNOTATION, FAILED, PENDING, REFUSED, RETRY, StatusLine};
use ::ingress::translation::does_not_exist;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kontiki_api::acme_certificate::{AcmeCertificateStatus, RequesterReference};
use kontiki_api::condition::{self, READY, Status};
use serde::Deserialize as _;

use super::{
    Cause, Finding, World,
    fields::annotation,
    object::{Generic, Object},
};
use crate::any_kind::{Subject, Type};

pub(super) static CERTIFICATES: Type = Type::new(kontiki_api::API_VERSION, "AcmeCertificate", "acmecertificates", true);

fn status(certificate: &Generic) -> AcmeCertificateStatus {
    AcmeCertificateStatus::deserialize(&certificate.status).unwrap_or_default()
}

/// The finding for one of the controller's reasons. There is none for a Secret that is left to somebody else.
fn of_reason(it: &Subject, reason: &str) -> Option<Finding> {
    match reason {
        PENDING => Some(Finding::in_progress(it, "waits for a certificate")),
        REFUSED => Some(Finding::new(it, Cause::Acme, "asks for a certificate that is not ordered")),
        FAILED => Some(Finding::new(it, Cause::Acme, "gets no certificate from the CA").fix(format!(
            "remove that cause; each host must lead here on port 80. A new value of the annotation {RETRY} on the \
             Ingress or Gateway tries again at once"
        ))),
        _ => None,
    }
}

/// Explains an AcmeCertificate.
pub(super) fn diagnose(it: &Subject, certificate: &Generic) -> Finding {
    let status = status(certificate);
    let Some(ready) = condition::find(&status.conditions, READY) else {
        return Finding::in_progress(it, "waits for the ACME controller");
    };
    let finding = of_reason(it, &ready.reason).unwrap_or_else(|| match ready.status {
        Status::True => Finding::healthy(it, "is issued"),
        Status::Unknown => Finding::healthy(it, "is not ordered or renewed"),
        Status::False => Finding::new(it, Cause::Acme, "is not ordered"),
    });
    let expiry = status.expiration_time.map(|time| format!("the certificate in the Secret is valid until {}", time.0));
    finding.detail(&ready.message).detail(expiry.unwrap_or_default())
}

/// Adds the findings about the certificates of an Ingress or a Gateway to `causes`. They replace the advice to create a Secret
/// that the controller is going to write.
pub(super) fn explain(world: &World, it: &Subject, metadata: &ObjectMeta, causes: &mut Vec<Finding>) {
    let own = RequesterReference::new(&it.r#type.kind, &it.name);
    let listed = annotation(metadata, ANNOTATION).and_then(|_| world.optional_objects(&CERTIFICATES, &it.namespace));
    let mut found = Vec::new();
    for object in listed.unwrap_or_default() {
        if let Object::Other(certificate) = object
            && status(certificate).requested_by.contains(&own)
        {
            let finding = diagnose(&object.subject(&CERTIFICATES), certificate);
            found.extend((!finding.is_healthy()).then(|| (Some(finding.object.name.clone()), finding)));
        }
    }
    let from_conditions = found.len();
    for line in metadata.annotations.iter().flat_map(StatusLine::all) {
        let Some(finding) = of_reason(it, line.reason) else { continue };
        let covers = |(secret, known): &(Option<String>, Finding)| {
            secret.as_deref() == line.secret && (known.needs_attention() || !finding.needs_attention())
        };
        if !found[..from_conditions].iter().any(covers) {
            found.push((line.secret.map(str::to_owned), finding.detail(line.message)));
        }
    }
    for secret in found.iter().filter_map(|(secret, _)| secret.as_ref()) {
        let missing = does_not_exist("Secret", &it.namespace, secret);
        causes.retain(|known| !known.details.iter().any(|detail| detail.ends_with(&missing)));
    }
    causes.extend(found.into_iter().map(|(_, finding)| finding));
}
