//! The ranges of Service addresses: the configured ones, then those that ServiceCIDRs add.

use api::{
    Node, Object,
    status::Status,
    validation::{Errors, Path},
};
use apimachinery::cidr::Cidr;

use crate::admission::{Change, Operation};
use crate::{error::Result, registry::storage::value_of};

const GROUP: &str = "networking.k8s.io";
const PLURAL: &str = "servicecidrs";

/// The ranges in the order in which they are filled. A ServiceCIDR that is being deleted gives out no addresses.
pub(in crate::admission) fn all(change: &Change<'_>) -> Result<Vec<Cidr>> {
    let mut ranges = change.config.service_cidrs.clone();
    for object in change.storage.lookup_all(GROUP, PLURAL, "")? {
        let json = value_of(&object)?;
        let texts = json["spec"]["cidrs"].as_array().filter(|_| !object.header().deleting).into_iter().flatten();
        for range in texts.filter_map(|text| text.as_str()?.parse().ok()) {
            if !ranges.contains(&range) && pod_range_in(change, range).is_none() {
                ranges.push(range);
            }
        }
    }
    Ok(ranges)
}

fn pod_range_in<'a>(change: &Change<'a>, range: Cidr) -> Option<&'a Cidr> {
    change.options.pod_cidrs.iter().find(|pods| pods.overlaps(range))
}

/// Refuses a ServiceCIDR whose Services would take the addresses of pods.
pub(in crate::admission) fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if !change.is(GROUP, PLURAL) || change.operation == Operation::Delete {
        return Ok(());
    }
    let known = change.old.map_or(0, |old| old.body.items_at("spec.cidrs").len());
    let mut errors = Errors::default();
    let spec = Path::Root.field("spec");
    let list = spec.field("cidrs");
    for (index, text) in object.body.items_at("spec.cidrs").iter().filter_map(Node::as_str).enumerate().skip(known) {
        let added = text.parse().ok().filter(|range| !change.config.service_cidrs.contains(range));
        if let Some(pods) = added.and_then(|range| pod_range_in(change, range)) {
            errors.invalid(&list.index(index), text, format!("overlaps the pod range {pods}: choose another range"));
        }
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(change.kind.grouped_kind(), object.name(), &errors).into())
}
