//! `ResourceClaim` v1beta1: a view of `resource.k8s.io/v1`, where requests are nested one level deeper.

use apimachinery::{
    schema::types,
    value::Struct,
    view::{
        View as _,
        resource::{v1, v1beta1::ResourceClaim},
    },
};

use super::requests;
use crate::groups::resource::v1::resource_claim as present;
use crate::strategy::{Conversion, Kind};

/// The kind.
pub static KIND: Kind = Kind {
    ty: &types::RESOURCE_V1BETA1_RESOURCE_CLAIM,
    conversion: Some(Conversion { to_stored, from_stored }),
    defaults: |claim| requests::defaults(&mut ResourceClaim::edit(claim).spec()),
    // Everything is checked as it is stored, so the paths in errors are those of the present version.
    check_create: |claim, errors| (present::KIND.check_create)(&KIND.to_stored(claim.clone()), errors),
    ..Kind::preview(&present::KIND, "v1beta1")
};

fn to_stored(served: Struct) -> Struct {
    let from = ResourceClaim::of(&served);
    let mut stored = Struct::new(v1::ResourceClaim::TYPE);
    let mut to = v1::ResourceClaim::edit(&mut stored);
    to.metadata().copy_from(*from.metadata());
    to.status().copy_from(*from.status());
    requests::to_stored(from.spec(), &mut to.spec());
    stored
}

fn from_stored(stored: Struct) -> Struct {
    let from = v1::ResourceClaim::of(&stored);
    let mut served = Struct::new(ResourceClaim::TYPE);
    let mut to = ResourceClaim::edit(&mut served);
    to.metadata().copy_from(*from.metadata());
    to.status().copy_from(*from.status());
    requests::from_stored(from.spec(), &mut to.spec());
    served
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{created, errors};

    const MANIFEST: &str = "
spec:
  devices:
    constraints: [{requests: [gpu], matchAttribute: a.b/model}]
    config: [{opaque: {driver: a.b, parameters: {x: 1}}}]
    requests:
    - {name: gpu, deviceClassName: gpus, selectors: [{cel: {expression: 'true'}}], adminAccess: false}
    - {name: all, deviceClassName: nics, allocationMode: All}
    - {name: some, firstAvailable: [{name: big, deviceClassName: big, count: 2, capacity: {requests: {memory: 1Gi}}}]}
";

    #[test]
    fn requests_are_stored_one_level_deeper_and_come_back_the_same() {
        let served = created(&KIND, MANIFEST);
        let stored = KIND.to_stored(served.clone());
        assert_eq!(&*stored.api_version, "resource.k8s.io/v1");
        let request = |index: usize| stored.at(&format!("spec.devices.requests.{index}")).unwrap();
        assert_eq!(request(0).str_at("exactly.deviceClassName"), "gpus");
        assert_eq!(
            (request(0).str_at("exactly.allocationMode"), request(0).i64_at("exactly.count")),
            ("ExactCount", Some(1))
        );
        assert_eq!((request(1).str_at("exactly.allocationMode"), request(1).i64_at("exactly.count")), ("All", None));
        assert!(request(2).get("exactly").is_none());
        assert_eq!(request(2).str_at("firstAvailable.0.allocationMode"), "ExactCount");
        assert_eq!(KIND.from_stored(stored).body, served.body);
    }

    #[test]
    fn mistakes_are_told_as_the_present_version_tells_them() {
        assert_eq!(errors(&KIND, MANIFEST), Vec::<String>::new());
        assert_eq!(
            errors(&KIND, "spec: {devices: {requests: [{name: a}]}}"),
            ["spec.devices.requests[0].exactly.deviceClassName: Required value"]
        );
    }
}
