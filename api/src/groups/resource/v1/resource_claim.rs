//! `ResourceClaim`: a request for devices. Its spec is immutable, and so is an allocation.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{
        List, View as _,
        resource::v1::{ResourceClaim, ResourceClaimConsumerReference},
    },
};

use super::{allocation, device_claim};
use crate::groups::immutable;
use crate::meta::check_immutable;
use crate::strategy::{Kind, Subresource};
use crate::table::{Cell, age_column, column, name_column};

const CONSUMERS_MAX: usize = 256;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "resourceclaims",
    subresources: &[Subresource::STATUS],
    columns: &[name_column(), column("State", "Whether devices are allocated and reserved."), age_column()],
    cells,
    defaults: |claim| device_claim::defaults(&mut ResourceClaim::edit(claim).spec()),
    check_create: |claim, errors| device_claim::check(ResourceClaim::of(claim).spec(), &Path::SPEC, errors),
    check_update: immutable::check_spec,
    on_status_update: allocation::drop_released,
    check_status_update,
    ..Kind::BASE.for_type(&types::RESOURCE_V1_RESOURCE_CLAIM)
};

fn consumers(claim: &Object) -> List<'_, ResourceClaimConsumerReference<'_>> {
    ResourceClaim::like(claim).status().reserved_for()
}

fn cells(claim: &Object) -> Vec<Cell> {
    let mut states: Vec<&str> = Vec::new();
    if claim.is_deleting() {
        states.push("deleted");
    }
    if !ResourceClaim::like(claim).status().allocation().is_set() {
        if states.is_empty() {
            states.push("pending");
        }
    } else {
        states.push("allocated");
        if !consumers(claim).is_empty() {
            states.push("reserved");
        }
    }
    vec![states.join(",").into()]
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    let (list, now) = (path.field("reservedFor"), consumers(new));
    errors.check_count(&list, now.len(), CONSUMERS_MAX);
    for (index, consumer) in now.iter().take(CONSUMERS_MAX).enumerate() {
        let path = list.index(index);
        errors.check_not_empty(&path.field("resource"), consumer.resource());
        errors.check_not_empty(&path.field("name"), consumer.name());
        errors.check_not_empty(&path.field("uid"), consumer.uid());
        if now.iter().take(index).any(|before| before.uid() == consumer.uid()) {
            errors.duplicate(&path, consumer.uid());
        }
    }
    let allocation = ResourceClaim::like(new).status().allocation().present();
    if !now.is_empty() && allocation.is_none() {
        errors.forbidden(&list, "may not be specified when `allocated` is not set");
    } else if new.is_deleting() && now.iter().any(|consumer| !consumers(old).iter().any(|known| known == consumer)) {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        errors.forbidden(&list, detail);
    }
    allocation::check_device_statuses(new, old, errors);

    let path = path.field("allocation");
    match (allocation, ResourceClaim::like(old).status().allocation().present()) {
        (Some(now), Some(before)) => check_immutable(now.as_node(), before.as_node(), &path, errors),
        (Some(now), None) => allocation::check(ResourceClaim::like(new).spec(), now, &path, errors),
        (None, _) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row, update_errors, written};

    const WHOLE: &str = "spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpus}}]}}";

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, WHOLE, &[]),
            (
                &KIND,
                "spec: {devices: {requests: [{name: a}, {name: a, exactly: {allocationMode: All, count: 2}}]}}",
                &[
                    "spec.devices.requests[0]: Required value: exactly one of `exactly` or `firstAvailable` is required",
                    "spec.devices.requests[1].exactly.deviceClassName: Required value",
                    "spec.devices.requests[1].exactly.count: Invalid value: 2: must not be specified when allocationMode is 'All'",
                    "spec.devices.requests[1]: Duplicate value: \"a\"",
                ],
            ),
            (
                &KIND,
                "spec: {devices: {requests: [{name: a, firstAvailable: [{name: x, deviceClassName: c}]}], constraints: [{requests: [a/x, b], matchAttribute: a.b/model}, {}]}}",
                &[
                    "spec.devices.constraints[0].requests[1]: Invalid value: \"b\": must be the name of a request in the claim or the name of a request and a subrequest separated by '/'",
                    "spec.devices.constraints[1]: Required value: exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set",
                ],
            ),
        ]);
        let told = update_errors(&KIND, WHOLE, &WHOLE.replace("gpus", "cpus"));
        assert!(told[0].starts_with("spec: Invalid value: {") && told[0].ends_with("field is immutable"));
        let made = created(&KIND, WHOLE);
        assert_eq!(made.body.i64_at("spec.devices.requests.0.exactly.count"), Some(1));
    }

    #[test]
    fn devices_are_given_once_and_only_then_used() {
        let with = |status: &str| {
            let mut object = created(&KIND, WHOLE);
            let status = written(&KIND, &format!("status: {status}"));
            crate::strategy::copy_field(&mut object.body, &status.body, "status");
            object
        };
        let told = |new: &Object, old: &Object| -> Vec<String> {
            KIND.validate_status_update(new, old).iter().map(ToString::to_string).collect()
        };
        let given = |device: &str| {
            format!(
                "{{allocation: {{devices: {{results: [{{request: gpu, driver: a.b, pool: p, device: {device}}}]}}}}}}"
            )
        };
        let (pending, one) = (with("{}"), with(&given("d1")));
        assert_eq!(told(&one, &pending), Vec::<String>::new());
        assert!(told(&with(&given("d2")), &one)[0].ends_with("field is immutable"));
        assert_eq!(
            told(&with("{reservedFor: [{resource: pods, name: p, uid: u}]}"), &pending),
            ["status.reservedFor: Forbidden: may not be specified when `allocated` is not set"]
        );
        assert_eq!(row(&KIND, WHOLE), "web | pending | <unknown>");
        let used = "status: {allocation: {}, reservedFor: [{resource: pods, name: p, uid: u}]}";
        assert_eq!(row(&KIND, used), "web | allocated,reserved | <unknown>");
    }
}
