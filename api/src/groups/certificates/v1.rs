//! Version 1 of the group.

pub mod certificate_signing_request;
pub mod cluster_trust_bundle;
pub mod pod_certificate_request;

pub(crate) mod pem;
pub(crate) mod signer_name;
