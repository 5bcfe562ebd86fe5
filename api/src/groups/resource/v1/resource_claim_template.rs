//! `ResourceClaimTemplate`: the template of a claim that is created for each pod.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, resource::v1::ResourceClaimTemplate},
};

use super::device_claim;
use crate::groups::immutable;
use crate::meta::check_claim_metadata;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "resourceclaimtemplates",
    defaults: |template| device_claim::defaults(&mut ResourceClaimTemplate::edit(template).spec().spec()),
    check_create,
    check_update: immutable::check_spec,
    ..Kind::BASE.for_type(&types::RESOURCE_V1_RESOURCE_CLAIM_TEMPLATE)
};

fn check_create(template: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let template = ResourceClaimTemplate::of(template).spec();
    check_claim_metadata(template.metadata(), &path.field("metadata"), errors);
    device_claim::check(template.spec(), &path.field("spec"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created};

    #[test]
    fn a_template_is_checked_as_the_claims_it_makes() {
        check_all(&[
            (&KIND, "spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: c}}]}}}", &[]),
            (
                &KIND,
                "spec: {metadata: {name: x, labels: {'a b': x}}, spec: {devices: {requests: [{name: a}]}}}",
                &[
                    &format!(
                        "spec.metadata.labels: Invalid value: \"a b\": {}",
                        apimachinery::names::qualified_name("a b")[0]
                    ),
                    "spec.metadata.name: Forbidden: cannot be set",
                    "spec.spec.devices.requests[0]: Required value: exactly one of `exactly` or `firstAvailable` is required",
                ],
            ),
        ]);
        let made = created(&KIND, "spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: c}}]}}}");
        assert_eq!(made.str_at("spec.spec.devices.requests.0.exactly.allocationMode"), "ExactCount");
    }
}
