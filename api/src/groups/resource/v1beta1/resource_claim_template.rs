//! `ResourceClaimTemplate` v1beta1: a view of `resource.k8s.io/v1`, where requests are nested one level deeper.

use apimachinery::{
    schema::types,
    value::Struct,
    view::{
        View as _,
        resource::{v1, v1beta1::ResourceClaimTemplate},
    },
};

use super::requests;
use crate::groups::resource::v1::resource_claim_template as present;
use crate::strategy::{Conversion, Kind};

/// The kind.
pub static KIND: Kind = Kind {
    ty: &types::RESOURCE_V1BETA1_RESOURCE_CLAIM_TEMPLATE,
    conversion: Some(Conversion { to_stored, from_stored }),
    defaults: |template| requests::defaults(&mut ResourceClaimTemplate::edit(template).spec().spec()),
    // Everything is checked as it is stored, so the paths in errors are those of the present version.
    check_create: |template, errors| (present::KIND.check_create)(&KIND.to_stored(template.clone()), errors),
    ..Kind::preview(&present::KIND, "v1beta1")
};

fn to_stored(served: Struct) -> Struct {
    let from = ResourceClaimTemplate::of(&served);
    let mut stored = Struct::new(v1::ResourceClaimTemplate::TYPE);
    let mut to = v1::ResourceClaimTemplate::edit(&mut stored);
    to.metadata().copy_from(*from.metadata());
    to.spec().metadata().copy_from(*from.spec().metadata());
    requests::to_stored(from.spec().spec(), &mut to.spec().spec());
    stored
}

fn from_stored(stored: Struct) -> Struct {
    let from = v1::ResourceClaimTemplate::of(&stored);
    let mut served = Struct::new(ResourceClaimTemplate::TYPE);
    let mut to = ResourceClaimTemplate::edit(&mut served);
    to.metadata().copy_from(*from.metadata());
    to.spec().metadata().copy_from(*from.spec().metadata());
    requests::from_stored(from.spec().spec(), &mut to.spec().spec());
    served
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{created, errors};

    #[test]
    fn a_template_is_stored_as_the_claims_it_makes_are() {
        let manifest =
            "spec: {metadata: {labels: {a: b}}, spec: {devices: {requests: [{name: gpu, deviceClassName: gpus}]}}}";
        let served = created(&KIND, manifest);
        let stored = KIND.to_stored(served.clone());
        assert_eq!(stored.str_at("spec.spec.devices.requests.0.exactly.deviceClassName"), "gpus");
        assert_eq!(stored.str_at("spec.metadata.labels.a"), "b");
        assert_eq!(KIND.from_stored(stored).body, served.body);
        assert_eq!(
            errors(&KIND, &manifest.replace("gpus", "G")),
            [format!(
                "spec.spec.devices.requests[0].exactly.deviceClassName: Invalid value: \"G\": {}",
                apimachinery::names::dns1123_subdomain("G")[0]
            )]
        );
    }
}
