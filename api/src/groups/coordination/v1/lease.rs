//! `Lease`: a lock or heartbeat that its holder renews.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, coordination::v1::Lease},
};

use crate::groups::core::v1::pod_spec::check_not_negative;
use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "leases",
    columns: &[name_column(), column("Holder", "The holder of the lease."), age_column()],
    cells,
    create_on_update: true,
    unconditional_update: false,
    on_create: without_election,
    on_update: |lease, _| without_election(lease),
    check,
    ..Kind::BASE.for_type(&types::COORDINATION_V1_LEASE)
};

/// Elections that the control plane holds are a feature that is off: nobody would heed what a lease says of them.
fn without_election(lease: &mut Object) {
    let mut lease = Lease::edit(lease);
    lease.spec().strategy().unset();
    lease.spec().preferred_holder().unset();
}

fn cells(lease: &Object) -> Vec<Cell> {
    let holder = Lease::of(lease).spec().holder_identity().unwrap_or_default();
    vec![holder.into()]
}

fn check(lease: &Object, errors: &mut Errors) {
    let spec = Lease::of(lease).spec();
    let path = Path::SPEC;
    if let Some(seconds) = spec.lease_duration_seconds()
        && seconds <= 0
    {
        errors.invalid(&path.field("leaseDurationSeconds"), seconds, "must be greater than 0");
    }
    check_not_negative(spec.lease_transitions(), &path.field("leaseTransitions"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::created;

    #[test]
    fn nobody_coordinates_elections() {
        let lease = created(&KIND, "spec: {holderIdentity: a, strategy: OldestEmulationVersion, preferredHolder: b}");
        assert_eq!(lease.str_at("spec.holderIdentity"), "a");
        assert!(lease.at("spec.strategy").is_none() && lease.at("spec.preferredHolder").is_none());
    }
}
