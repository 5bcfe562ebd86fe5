//! Why an Ingress or a Gateway lacks a certificate from the ACME CA: the status that the controller has written on it.

use ::ingress::acme::{FAILED, PENDING, REFUSED, RETRY, STATUS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{Cause, Finding, fields::annotation};
use crate::any_kind::Subject;

/// Adds what the controller says to `causes`, in place of the advice to create a Secret that it is going to write.
pub(super) fn explain(it: &Subject, metadata: &ObjectMeta, causes: &mut Vec<Finding>) {
    for (reason, message) in
        annotation(metadata, STATUS).unwrap_or_default().lines().filter_map(|it| it.split_once(": "))
    {
        let finding = match reason {
            PENDING => Finding::new(it, Cause::InProgress, "waits for a certificate"),
            REFUSED => Finding::new(it, Cause::Acme, "asks for a certificate that is not ordered"),
            FAILED => Finding::new(it, Cause::Acme, "gets no certificate from the CA").fix(format!(
                "remove that cause; each host must lead here on port 80. A new value of the annotation {RETRY} tries again at once"
            )),
            _ => continue,
        };
        if let Some((secret, _)) = message.strip_prefix("Secret ").and_then(|rest| rest.split_once(": ")) {
            let missing = format!("Secret {}/{secret} does not exist", it.namespace);
            causes.retain(|known| !known.details.iter().any(|detail| detail.ends_with(&missing)));
        }
        causes.push(finding.detail(message));
    }
}
