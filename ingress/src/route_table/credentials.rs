//! What a route table refers to but does not hold, because it is secret or large and changes seldom.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The keys, certificates and passwords of one proxy. Its debug form shows none of them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// By the `NAMESPACE/NAME` of their Secret.
    pub(crate) certificates: BTreeMap<String, Certificate>,
    /// CA certificates in PEM, by the `NAMESPACE/NAME` of their ConfigMap.
    pub(crate) authorities: BTreeMap<String, String>,
    /// Files in the format of htpasswd, by the `NAMESPACE/NAME` of their Secret. `/map` follows if it has a key for each user.
    pub(crate) users: BTreeMap<String, String>,
    /// The responses to ACME's HTTP-01 challenges, by token.
    pub(crate) challenges: BTreeMap<String, String>,
}

/// A certificate chain and its private key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// PEM, the leaf first.
    pub chain: String,
    /// PEM.
    pub key: String,
}

impl Credentials {
    /// These certificates, and nothing else.
    pub fn of_certificates(certificates: BTreeMap<String, Certificate>) -> Self {
        Self { certificates, ..Self::default() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Certificate").finish_non_exhaustive()
    }
}
