//! PodResizeValidator: refuses a resize that the pod's node could not grant even if it were empty.

use api::status::{Cause, Grouped, Status};
use apimachinery::{
    Object,
    quantity::Quantity,
    stored::Part,
    view::{
        View as _,
        core::v1::{NodeStatus, Pod},
    },
};

use super::Change;
use crate::{
    admission::quota::resource_list::{self, Side},
    error::Result,
    registry::storage::part_of,
};

pub(super) async fn admit(change: &Change<'_>, pod: &Object) -> Result<()> {
    if !change.is_part("pods", "resize") {
        return Ok(());
    }
    let name = Pod::of(pod).spec().node_name();
    if name.is_empty() || change.old.is_none_or(|old| old.generation() == pod.generation()) {
        return Ok(());
    }
    let refusal = |why: &str| Status::forbidden(Grouped::new("", "pods"), pod.name(), why);
    let node = change.find("", "nodes", "", name).await?.ok_or_else(|| refusal(&format!("node {name:?} not found")))?;
    let requests = resource_list::of_pod(pod, Side::Requests);
    let reported = part_of(&node, Part::Status, NodeStatus::TYPE)?;
    let allocatable = resource_list::amounts(NodeStatus::of(&reported).allocatable());
    let shortage = |resource: &str| {
        let [wanted, most] = [&requests, &allocatable].map(|all| all.get(resource).copied().unwrap_or_default());
        let number = |amount: Quantity| if resource == "cpu" { amount.milli_value() } else { amount.value() };
        (wanted > most).then(|| format!("{resource}, requested: {}, allocatable: {}", number(wanted), number(most)))
    };
    let shortages: Vec<String> = ["cpu", "memory"].into_iter().filter_map(shortage).collect();
    if shortages.is_empty() {
        return Ok(());
    }
    let mut status = refusal(&format!("node didn't have enough allocatable resources: {}", shortages.join("; ")));
    if let Some(details) = &mut status.details {
        // Autoscalers tell by this cause that they must evict the pod instead.
        details.causes.push(Cause { reason: "NodeCapacity".to_owned(), ..Cause::default() });
    }
    Err(status.into())
}
