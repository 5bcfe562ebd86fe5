//! Reads the annotation `kontiki.io/acme-status` of an Ingress or a Gateway.
//!
//! It is all there is for a user who may not read AcmeCertificates, and for a refusal that concerns no particular Secret.

use ::ingress::acme::STATUS;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// One line of the annotation.
pub(super) struct Line<'a> {
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
    /// The name of the Secret that the message begins with.
    pub(super) secret: Option<&'a str>,
}

pub(super) fn lines(metadata: &ObjectMeta) -> impl Iterator<Item = Line<'_>> {
    let text = metadata.annotations.as_ref().and_then(|all| all.get(STATUS));
    text.into_iter().flat_map(|text| text.lines()).filter_map(|line| {
        let (reason, message) = line.split_once(": ")?;
        let secret = message.strip_prefix("Secret ").and_then(|rest| rest.split_once(": ")).map(|(name, _)| name);
        Some(Line { reason, message, secret })
    })
}
