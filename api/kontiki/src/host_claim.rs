//! Which namespace may serve which host through the proxy that all Ingresses share.
//!
//! The Ingress controller writes a [`HostClaim`] before it publishes a route for the host, and reads the claims back for its next
//! decision. So the spec is the record, and an administrator can edit it. The status only describes the spec.
//!
//! The name of a claim follows from its [`Subject`], so that two claims to one subject cannot both count.

use std::fmt::{self, Write as _};

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, Time};

const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
/// The length of the hash that ends a name, in hexadecimal digits.
const HASH_DIGITS: usize = 20;

/// What is claimed, and by which namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "HostClaim")]
#[kube(status = "HostClaimStatus", derive = "PartialEq", derive = "Default")]
#[kube(
    doc = "HostClaim records which namespaces may serve a host with Ingresses. Edit it to give the host to another namespace."
)]
#[kube(selectable = ".spec.host")]
#[kube(printcolumn(name = "Type", type_ = "string", json_path = ".spec.type"))]
#[kube(printcolumn(name = "Host", type_ = "string", json_path = ".spec.host"))]
#[kube(printcolumn(name = "Holder", type_ = "string", json_path = ".spec.claimants[?(@.role==\"Holder\")].namespace"))]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
#[serde(rename_all = "camelCase")]
pub struct HostClaimSpec {
    /// Host is the right to have rules for the host, and a certificate unless it is a wildcard. Certificate is the right to the
    /// certificate of a wildcard. DefaultBackend is the right to the default backend of all hosts.
    #[serde(rename = "type")]
    pub type_: ClaimType,
    /// A host name, a wildcard such as *.example.com, or * for what names no host.
    pub host: String,
    /// The namespaces, in the order of their claims. One that has no Ingress for the host is removed within 10 seconds.
    #[serde(default)]
    pub claimants: Vec<Claimant>,
}

/// The right that is claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "a comment on a variant would turn the schema's enum into a oneOf")]
pub enum ClaimType {
    #[default]
    Host,
    Certificate,
    DefaultBackend,
}

/// A namespace that claims the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Claimant {
    /// The name of the namespace.
    #[schemars(regex(pattern = "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"))]
    pub namespace: String,
    /// A Holder owns the host. A Guest is served while a holder shares the host by an annotation, and a PermanentGuest without
    /// that. One that is Waiting is not served, and gets the host when the others have left.
    pub role: Role,
    /// When its last Ingress stopped naming the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unused_since: Option<Time>,
}

/// What a claimant may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "a comment on a variant would turn the schema's enum into a oneOf")]
pub enum Role {
    Holder,
    Guest,
    PermanentGuest,
    Waiting,
}

/// Whether the claim counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HostClaimStatus {
    /// Ready is False if the controller ignores the claim. A namespace that waits is no failure.
    #[serde(default)]
    pub conditions: Vec<Condition>,
}

/// What one claim is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The right.
    pub type_: ClaimType,
    /// A host name, a wildcard, or `*`.
    pub host: String,
}

impl Claimant {
    /// A claimant that uses the host.
    pub fn new(namespace: &str, role: Role) -> Self {
        Self { namespace: namespace.to_owned(), role, unused_since: None }
    }
}

impl Subject {
    /// A right to a host.
    pub fn new(type_: ClaimType, host: &str) -> Self {
        Self { type_, host: host.to_owned() }
    }

    /// The right to have rules for a host.
    pub fn host(host: &str) -> Self {
        Self::new(ClaimType::Host, host)
    }

    /// The right to have rules for the wildcard that includes this host.
    pub fn wildcard(&self) -> Option<Self> {
        let (_, domain) = self.host.split_once('.').filter(|_| !self.host.contains('*'))?;
        Some(Self::host(&format!("*.{domain}")))
    }

    /// The name of the claim. It is the host itself if that is a plain name. Any other name ends with a hash, so no tenant can
    /// choose a host that takes the name of another claim.
    pub fn object_name(&self) -> String {
        let is_plain = |label: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            !label.is_empty() && label.bytes().all(is_allowed) && !label.starts_with('-') && !label.ends_with('-')
        };
        let is_hash = |label: &str| label.len() == HASH_DIGITS && label.bytes().all(|byte| byte.is_ascii_hexdigit());
        let labels = || self.host.split('.');
        let is_name = self.host.len() <= NAME_BYTES_MAX && labels().all(is_plain);
        if self.type_ == ClaimType::Host && is_name && !labels().next_back().is_some_and(is_hash) {
            return self.host.clone();
        }
        let prefix = match self.type_ {
            ClaimType::Host => "hosts",
            ClaimType::Certificate => "certificate",
            ClaimType::DefaultBackend => "default-backend",
        };
        let mut name = format!("{prefix}.");
        for label in labels().filter(|label| is_plain(label) && label.len() <= LABEL_BYTES_MAX) {
            if name.len() + label.len() + 1 + HASH_DIGITS <= NAME_BYTES_MAX {
                name.extend([label, "."]);
            }
        }
        let hash = ring::digest::digest(&ring::digest::SHA256, format!("{prefix} {}", self.host).as_bytes());
        for byte in &hash.as_ref()[..HASH_DIGITS / 2] {
            write!(name, "{byte:02x}").expect("a string takes any text");
        }
        name
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.host)
    }
}

impl HostClaim {
    /// The claim of these namespaces, under its proper name.
    pub fn of(subject: &Subject, claimants: Vec<Claimant>) -> Self {
        Self::new(&subject.object_name(), HostClaimSpec { type_: subject.type_, host: subject.host.clone(), claimants })
    }

    /// What it is about.
    pub fn subject(&self) -> Subject {
        Subject::new(self.spec.type_, &self.spec.host)
    }

    /// Whether it has the name of its subject. Otherwise it does not count.
    pub fn is_well_named(&self) -> bool {
        self.metadata.name == Some(self.subject().object_name())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_subject_has_a_valid_name_of_its_own() {
        assert_eq!(Subject::host("shop.test").object_name(), "shop.test");
        let wildcard = Subject::host("*.test").object_name();
        assert!(wildcard.starts_with("hosts.test."), "{wildcard}");
        let long = |last: &str| format!("*.{}{last}", "abcdefghi.".repeat(25));
        let hosts = ["*", "*.test", "test", "Odd_Name..test", "", &wildcard, &long("a"), &long("b")];
        let mut names = BTreeSet::new();
        for type_ in [ClaimType::Host, ClaimType::Certificate, ClaimType::DefaultBackend] {
            for name in hosts.map(|host| Subject::new(type_, host).object_name()) {
                assert!(
                    name.len() <= NAME_BYTES_MAX && !name.contains(['*', '_', 'O']) && !name.contains(".."),
                    "{name}"
                );
                assert!(names.insert(name));
            }
        }
    }
}
