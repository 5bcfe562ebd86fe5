//! What users, the ACME controller and the proxies agree on: annotations, status lines, and the path of a challenge.

use std::collections::BTreeMap;

/// With the value `true`, an Ingress or a Gateway gets its certificates from the cluster's ACME CA.
pub const ANNOTATION: &str = "kontiki.io/acme";
/// A new value ends the wait after a failed order.
pub const RETRY: &str = "kontiki.io/acme-retry";
/// Written by the controller: a line `REASON: MESSAGE` for everything that is not settled.
pub const STATUS: &str = "kontiki.io/acme-status";
/// The reason while a certificate is on its way.
pub const PENDING: &str = "CertificatePending";
/// The reason for a Secret that somebody else manages.
pub const SKIPPED: &str = "CertificateSkipped";
/// The reason for what the CA is not asked for.
pub const REFUSED: &str = "CertificateRefused";
/// The reason after a failed order.
pub const FAILED: &str = "CertificateFailed";
/// The most hosts that are looked at in one namespace, whether or not they are permitted. A certificate without any counts as one.
pub const NAMES_MAX: usize = 2000;
/// Followed by a token, where a proxy responds to an HTTP-01 challenge. Its admin port does too.
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
const CERT_MANAGER: [&str; 3] = ["cert-manager.io/cluster-issuer", "cert-manager.io/issuer", "kubernetes.io/tls-acme"];

/// A certificate that an object names. Nothing in it has been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedCertificate {
    /// The namespace of its Secret.
    pub namespace: String,
    /// The name of its Secret.
    pub secret: String,
    /// The names that it is for.
    pub hosts: Vec<String>,
}

/// A line of the annotation [`STATUS`]: `REASON: MESSAGE`, or `REASON: Secret NAME: MESSAGE`. That form is stored and must not change.
#[derive(Debug, PartialEq, Eq)]
pub struct StatusLine<'a> {
    /// A reason such as [`FAILED`].
    pub reason: &'a str,
    /// All that follows the reason, for users.
    pub message: &'a str,
    /// The name of the Secret that the line is about.
    pub secret: Option<&'a str>,
}

impl<'a> StatusLine<'a> {
    /// Writes a line. The message must have no line break.
    pub fn format(reason: &str, message: &str) -> String {
        format!("{reason}: {message}")
    }

    /// Writes the message of a line that is about one Secret.
    pub fn about_secret(secret: &str, message: &str) -> String {
        format!("Secret {secret}: {message}")
    }

    /// Reads the lines from an object's annotations.
    pub fn all(annotations: &'a BTreeMap<String, String>) -> impl Iterator<Item = Self> {
        annotations.get(STATUS).into_iter().flat_map(|text| text.lines()).filter_map(|line| {
            let (reason, message) = line.split_once(": ")?;
            let secret = message.strip_prefix("Secret ").and_then(|rest| rest.split_once(": ")).map(|(name, _)| name);
            Some(Self { reason, message, secret })
        })
    }
}

/// Whether these annotations ask for certificates, or why they cannot be followed.
pub fn is_requested(annotations: &BTreeMap<String, String>) -> Result<bool, String> {
    let rival = CERT_MANAGER.into_iter().find(|key| annotations.get(*key).is_some_and(|value| value != "false"));
    match (annotations.get(ANNOTATION).map(|value| value.trim()), rival) {
        (None | Some("false"), _) => Ok(false),
        (Some("true"), None) => Ok(true),
        (Some("true"), Some(key)) => {
            Err(format!("the annotation {key} leaves its certificates to cert-manager: remove that or {ANNOTATION}"))
        }
        (Some(_), _) => Err(format!("the annotation {ANNOTATION} must be \"true\" or \"false\"")),
    }
}

/// The token that the response to a challenge begins with.
pub fn token(response: &str) -> &str {
    response.split('.').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_lines_keep_their_released_form() {
        let message = StatusLine::about_secret("shop", "the CA refuses: no route");
        let text = [StatusLine::format(FAILED, &message), StatusLine::format(REFUSED, "too many: 9")].join("\n");
        assert_eq!(text, "CertificateFailed: Secret shop: the CA refuses: no route\nCertificateRefused: too many: 9");

        let annotations = BTreeMap::from([(STATUS.to_owned(), text)]);
        let expected = [
            StatusLine { reason: FAILED, message: &message, secret: Some("shop") },
            StatusLine { reason: REFUSED, message: "too many: 9", secret: None },
        ];
        assert_eq!(Vec::from_iter(StatusLine::all(&annotations)), expected);
    }
}
