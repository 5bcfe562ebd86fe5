//! RuntimeClass: adds the class's overhead and scheduling constraints to a pod.

use apimachinery::{
    Object,
    view::{
        Any, Entries, View as _,
        core::v1::Pod,
        node::v1::{RuntimeClass, Scheduling},
    },
};

use super::Change;
use crate::{
    admission::quota::resource_list,
    error::{Error, Result},
    registry::storage::object_of,
};

const GROUP: &str = "node.k8s.io";

pub(super) async fn admit(change: &Change<'_>, pod: &mut Object) -> Result<()> {
    if !change.creates("", "pods") {
        return Ok(());
    }
    let name = Pod::of(&*pod).spec().runtime_class_name().unwrap_or_default();
    if name.is_empty() || change.storage.resources().get(GROUP, "runtimeclasses").is_none() {
        return set_overhead(pod, Entries::default()).map_err(|why| refuse(change, pod, &why));
    }
    let class = change.find(GROUP, "runtimeclasses", "", name).await?;
    let class = class.ok_or_else(|| refuse(change, pod, &format!("RuntimeClass \"{name}\" not found")))?;
    let class = object_of(&class, RuntimeClass::TYPE)?;
    let class = RuntimeClass::of(&class);
    set_overhead(pod, class.overhead().pod_fixed()).map_err(|why| refuse(change, pod, &why))?;
    set_place(pod, class.scheduling()).map_err(|why| refuse(change, pod, &why))
}

/// What the class costs is the class's word alone.
fn set_overhead(pod: &mut Object, fixed: Entries<'_, Any<'_>>) -> Result<(), String> {
    let own = resource_list::amounts(Pod::of(&*pod).spec().overhead());
    let overhead = resource_list::amounts(fixed);
    if overhead.is_empty() {
        if own.is_empty() {
            return Ok(());
        }
        return Err("Pod Overhead set without corresponding RuntimeClass defined Overhead".into());
    }
    if !own.is_empty() && own != overhead {
        return Err("Pod's Overhead doesn't match RuntimeClass's defined Overhead".into());
    }
    Pod::edit(pod).spec().overhead().set(resource_list::node(&overhead));
    Ok(())
}

fn set_place(pod: &mut Object, scheduling: Scheduling<'_>) -> Result<(), String> {
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    for (key, value) in scheduling.node_selector().iter() {
        if let Some(own) = spec.view().node_selector().get(key).filter(|own| *own != value) {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {own}"
            ));
        }
        spec.node_selector().insert(key, value);
    }
    for toleration in scheduling.tolerations() {
        if spec.view().tolerations().iter().all(|own| own != toleration) {
            spec.tolerations().push_with(|added| added.copy_from(*toleration));
        }
    }
    Ok(())
}

fn refuse(change: &Change<'_>, pod: &Object, why: &str) -> Error {
    change.forbidden(pod.name(), &format!("pod rejected: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_carries_what_its_class_costs_and_goes_where_it_runs() {
        let mut pod = Object::of("v1", "Pod").unwrap();
        assert_eq!(set_overhead(&mut pod, Entries::default()), Ok(()));
        assert_eq!(set_overhead(&mut pod, Entries::of(&json!({ "cpu": "100m" }))), Ok(()));
        assert_eq!(pod.str_at("spec.overhead.cpu"), "100m");
        assert!(set_overhead(&mut pod, Entries::of(&json!({ "cpu": "200m" }))).is_err());
        assert!(set_overhead(&mut pod, Entries::default()).is_err());
        let set_place = |pod: &mut Object, scheduling: &serde_json::Value| {
            let decoded = apimachinery::codec::json::decode(
                Scheduling::TYPE,
                scheduling.to_string().as_bytes(),
                apimachinery::codec::json::Options::LENIENT,
            );
            set_place(pod, Scheduling::of(&decoded.unwrap().object))
        };
        let scheduling = json!({ "nodeSelector": { "a": "b" }, "tolerations": [{ "key": "x", "operator": "Exists" }] });
        assert_eq!(set_place(&mut pod, &scheduling), Ok(()));
        assert_eq!(set_place(&mut pod, &scheduling), Ok(()));
        assert_eq!(pod.str_at("spec.nodeSelector.a"), "b");
        assert_eq!(pod.body.items_at("spec.tolerations").len(), 1);
        assert!(set_place(&mut pod, &json!({ "nodeSelector": { "a": "c" } })).unwrap_err().starts_with("conflict: "));
    }
}
