//! `MutatingAdmissionPolicy` v1beta1: a view of `admissionregistration.k8s.io/v1`.

use crate::groups::admissionregistration::v1::mutating_admission_policy as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::preview(&present::KIND, "v1beta1");
