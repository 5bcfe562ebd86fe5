//! `PodCertificateRequest` v1beta1: a view of `certificates.k8s.io/v1`.

use crate::groups::certificates::v1::pod_certificate_request as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::preview(&present::KIND, "v1beta1");
