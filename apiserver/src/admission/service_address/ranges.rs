//! The ranges of Service addresses: the configured ones, then those that ServiceCIDRs add.

use apimachinery::{
    Object,
    cidr::Cidr,
    stored::Part,
    validation::{Errors, Path},
    view::{
        View as _,
        networking::v1::{ServiceCIDR, ServiceCIDRSpec},
    },
};

use crate::admission::{Change, Operation};
use crate::{error::Result, registry::storage::part_of};

const GROUP: &str = "networking.k8s.io";
const PLURAL: &str = "servicecidrs";

/// The ranges in the order in which they are filled. A ServiceCIDR that is being deleted gives out no addresses.
pub(in crate::admission) fn all(change: &Change<'_>) -> Result<Vec<Cidr>> {
    let mut ranges = change.config.service_cidrs.clone();
    for stored in change.storage.lookup_all(GROUP, PLURAL, "")?.iter().filter(|it| !it.header().deleting) {
        let spec = part_of(stored, Part::Spec, ServiceCIDRSpec::TYPE)?;
        for range in ServiceCIDRSpec::of(&spec).cidrs().iter().filter_map(|text| text.parse().ok()) {
            if !ranges.contains(&range) && pod_range_in(change, range).is_none() {
                ranges.push(range);
            }
        }
    }
    Ok(ranges)
}

fn pod_range_in<'a>(change: &Change<'a>, range: Cidr) -> Option<&'a Cidr> {
    change.config.admission.pod_cidrs.iter().find(|pods| pods.overlaps(range))
}

/// Refuses a ServiceCIDR whose Services would take the addresses of pods.
pub(in crate::admission) fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if !change.is(GROUP, PLURAL) || change.operation == Operation::Delete {
        return Ok(());
    }
    let known = ServiceCIDR::like(change.old).spec().cidrs().len();
    let mut errors = Errors::default();
    let spec = Path::SPEC;
    let list = spec.field("cidrs");
    for (index, text) in ServiceCIDR::like(object).spec().cidrs().iter().enumerate().skip(known) {
        let added = text.parse().ok().filter(|range| !change.config.service_cidrs.contains(range));
        if let Some(pods) = added.and_then(|range| pod_range_in(change, range)) {
            errors.invalid(&list.index(index), text, format!("overlaps the pod range {pods}: choose another range"));
        }
    }
    change.refuse_invalid(object, &errors)
}
