//! The state of the certificates that Ingresses and Gateways get from an ACME CA: one [`AcmeCertificate`] for each Secret.
//!
//! Users ask with an annotation, so the kind has no settings. The controller creates the objects and keeps in their status all
//! that must outlast a leader. The limits of a namespace count the orders of its AcmeCertificates, so tenants may only read them.

use std::collections::BTreeSet;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{Condition, Time};

/// It is empty. The hosts come from the Ingresses and Gateways that have the annotation kontiki.io/acme.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(group = "kontiki.io", version = "v1", kind = "AcmeCertificate", namespaced)]
#[kube(category = "kontiki", status = "AcmeCertificateStatus", derive = "PartialEq", derive = "Default")]
#[kube(
    doc = "AcmeCertificate reports on the certificate in the Secret of the same name. The ACME controller writes it."
)]
#[kube(printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"))]
#[kube(printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"))]
#[kube(printcolumn(name = "Hosts", type_ = "string", json_path = ".status.hosts"))]
#[kube(printcolumn(name = "Expires", type_ = "string", json_path = ".status.expirationTime"))]
#[kube(printcolumn(name = "Renewal", type_ = "string", json_path = ".status.renewalTime"))]
#[kube(printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"))]
pub struct AcmeCertificateSpec {}

/// The state of the certificate and of its orders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcmeCertificateStatus {
    /// Ready is False after an order has failed or was refused, even while an earlier certificate is valid.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The objects in this namespace that ask for the certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requested_by: Vec<RequesterReference>,
    /// The hosts that they ask for and may have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// When the certificate in the Secret expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<Time>,
    /// When the certificate in the Secret is due for renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal_time: Option<Time>,
    /// The URL of the CA's directory. With another CA, issued, attempt and orders begin again.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// The last certificate that the CA has issued, whatever the Secret holds now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issued: Option<Issued>,
    /// The order that is open or has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Attempt>,
    /// The orders that still count toward the limits of the namespace, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub orders: Vec<Order>,
}

/// An object that asks for a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequesterReference {
    /// Ingress or Gateway.
    pub kind: String,
    /// The name of the object.
    pub name: String,
}

impl RequesterReference {
    /// The reference to the object of this kind and name.
    pub fn new(kind: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned() }
    }
}

/// A certificate that the CA has issued.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Issued {
    /// The hosts that it is valid for.
    #[schemars(with = "Vec<String>")]
    pub hosts: BTreeSet<String>,
    /// Its identifier for ACME Renewal Information (RFC 9773). It is empty if the certificate has none.
    #[serde(default)]
    pub id: String,
    /// When it expires.
    pub expiration_time: Time,
    /// When it is due for renewal. That is after two thirds of its lifetime, or earlier if the CA advises so.
    pub renewal_time: Time,
    /// When the CA is next asked whether it advises an earlier renewal.
    pub renewal_info_time: Time,
}

/// An order that is open or has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// A hash of the hosts, the CA's settings and the retry annotations. The attempt is disregarded once they change.
    pub input_hash: u32,
    /// How many orders in a row have failed. An open order counts already.
    pub failures: u32,
    /// No further order is made before this time.
    pub retry_time: Time,
    /// Why the order has failed. It is absent while the order is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// An order that was made at the CA.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// When it began.
    pub time: Time,
    /// Whether it counts toward the weekly limit. A renewal does not, nor does an order that failed its challenges.
    #[serde(default)]
    pub counts_weekly: bool,
}

impl Order {
    /// An order that began at `time`.
    pub fn new(time: Time, counts_weekly: bool) -> Self {
        Self { time, counts_weekly }
    }
}
