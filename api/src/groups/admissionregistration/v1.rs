//! Version 1 of the group.

pub mod mutating_admission_policy;
pub mod mutating_admission_policy_binding;
pub mod mutating_webhook_configuration;
pub mod validating_admission_policy;
pub mod validating_admission_policy_binding;
pub mod validating_webhook_configuration;

mod binding;
pub(crate) mod client_config;
mod match_resources;
mod policy;
mod webhook;

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
};

/// Kubernetes keeps this suffix for the policies and webhooks that an API server loads from files.
fn check_not_static(object: &Object, errors: &mut Errors) {
    if object.name().ends_with(".static.k8s.io") {
        let detail = "names ending with \".static.k8s.io\" are reserved for static manifests";
        errors.invalid(&Path::METADATA.field("name"), object.name(), detail);
    }
}
