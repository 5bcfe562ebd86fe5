//! The provisioner of local volumes (docs/decisions/0069). To the binder and the scheduler it is a CSI driver like any other.
//!
//! | key | work |
//! |---|---|
//! | a Node | all of its claims and volumes at once, so that no byte of its free space is promised twice |
//! | a pending claim | says why it can never be provisioned |
//! | a StorageClass, the CSIDriver | maintains the built-in classes |

mod capacity;
mod claims;
mod classes;
mod volumes;

use apimachinery::quantity::Quantity;
use client::Key;
use client::local_storage::{DELETE, DRIVER, REPORT, Report};
use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::{Value, json};

use crate::framework::caches::local_volumes::{TERM, node_of};
use crate::framework::caches::resources::{
    CSI_DRIVERS, CSI_STORAGE_CAPACITIES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES,
};
use crate::framework::caches::{Cached, Caches, mentions};
use crate::framework::plan::{Act, Action, Pace, Plan};
use crate::framework::{Context, Controller, Item, Occurrence, Watch};
use crate::meta::at_revision;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "local_storage",
    component: DRIVER,
    workers: 4,
    watches: &[
        Watch { resource: Some(NODES), keys: of_node },
        Watch { resource: Some(PERSISTENT_VOLUME_CLAIMS), keys: of_claim },
        Watch { resource: Some(PERSISTENT_VOLUMES), keys: of_volume },
        Watch { resource: Some(STORAGE_CLASSES), keys: of_class },
        Watch { resource: Some(CSI_DRIVERS), keys: of_driver },
        Watch { resource: Some(CSI_STORAGE_CAPACITIES), keys: of_capacity },
    ],
    reconcile: |context, item| match () {
        () if item.resource == NODES => reconcile_node(context, &item.key.name),
        () if item.resource == PERSISTENT_VOLUME_CLAIMS => claims::explain(context.caches, &item.key),
        () if item.resource == CSI_DRIVERS => classes::ensure_driver(context.caches),
        () if &*item.key.name == CREATE_CLASSES => classes::create(context.caches),
        () => classes::adjust(context.caches),
    },
};

/// The key for creating the built-in classes. No class can have this name.
const CREATE_CLASSES: &str = "*";

/// The work for one node.
struct NodePlan<'a> {
    caches: &'a Caches,
    name: &'a str,
    /// Null if the node does not exist.
    node: Value,
    report: Option<Report>,
    /// The bytes that no image has or has been promised.
    room: u64,
    /// The number of images, including those that the node has not created yet.
    images: usize,
    /// These do not depend on each other.
    acts: Vec<Act>,
    plan: Plan,
}

fn reconcile_node(context: &Context<'_>, name: &str) -> Plan {
    let caches = context.caches;
    let [volumes, claims] = [PERSISTENT_VOLUMES, PERSISTENT_VOLUME_CLAIMS]
        .map(|resource| Vec::from_iter(caches.of(&resource).by_term(&[TERM, name].concat()).iter().map(json_of)));
    let node = caches.get(&NODES, &Key::new("", name)).as_ref().map(json_of).unwrap_or_default();
    let report = report_of(&node);
    let (room, images) = report.as_ref().map_or((0, 0), |report| (report.available, report.images.len()));
    let mut work = NodePlan { caches, name, node, report, room, images, acts: Vec::new(), plan: Plan::default() };
    work.count_promises(&volumes);
    let to_delete = work.tend_volumes(&volumes, &context.now.strftime("%FT%TZ").to_string());
    for claim in &claims {
        work.provision(claim);
    }
    work.publish_capacity();
    if !work.node.is_null() && annotation(&work.node, DELETE) != to_delete {
        let list = (!to_delete.is_empty()).then_some(to_delete);
        let patch = json!({"metadata": {"annotations": {DELETE: list}}});
        work.acts.push(Action::Patch { resource: NODES, key: Key::new("", name), subresource: "", patch }.into());
    }
    work.plan.step(Pace::Together, work.acts);
    work.plan
}

fn json_of(entry: &Cached) -> Value {
    entry.decode().unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    text(&object["metadata"]["annotations"][name])
}

fn bytes(quantity: &Value) -> u64 {
    text(quantity).parse::<Quantity>().map_or(0, |quantity| quantity.value().unsigned_abs())
}

/// A size for a message.
fn size(bytes: u64) -> String {
    client::storage::size_text(i64::try_from(bytes).unwrap_or(i64::MAX))
}

fn is_block(object: &Value) -> bool {
    object["spec"]["volumeMode"] == "Block"
}

fn report_of(node: &Value) -> Option<Report> {
    serde_json::from_str(annotation(node, REPORT)).ok()
}

/// Events about an object refer to this.
fn about(object: &Value) -> ObjectReference {
    let field = |value: &Value| value.as_str().map(str::to_owned);
    let metadata = &object["metadata"];
    ObjectReference {
        api_version: field(&object["apiVersion"]),
        kind: field(&object["kind"]),
        name: field(&metadata["name"]),
        namespace: field(&metadata["namespace"]),
        uid: field(&metadata["uid"]),
        ..ObjectReference::default()
    }
}

/// Changes an object if it is still as it was read.
fn patch(resource: client::Resource, object: &Value, subresource: &'static str, patch: Value) -> Act {
    let metadata = &object["metadata"];
    let patch = at_revision(patch, metadata["resourceVersion"].as_str());
    Action::Patch { resource, key: crate::framework::plan::key_of(metadata), subresource, patch }.into()
}

fn delete(resource: client::Resource, object: &Value) -> Act {
    let metadata = &object["metadata"];
    let (key, uid) = (crate::framework::plan::key_of(metadata), text(&metadata["uid"]).to_owned());
    Action::Delete { resource, key, uid, grace_seconds: None, foreground: false }.into()
}

fn node_item(name: impl Into<std::sync::Arc<str>>) -> Item {
    Item::new(NODES, Key::new("", name))
}

/// The nodes whose agents report local storage.
fn reporting_nodes(caches: &Caches) -> impl Iterator<Item = Cached> + use<> {
    caches.of(&NODES).list().into_iter().filter(|node| mentions(node, REPORT))
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    let name = &occurrence.key.name;
    let [reported, reports] =
        [occurrence.before, occurrence.after].map(|node| node.is_some_and(|it| mentions(it, REPORT)));
    if reports && !reported {
        wake(Item::new(CSI_DRIVERS, Key::new("", DRIVER)));
        wake(Item::new(STORAGE_CLASSES, Key::new("", CREATE_CLASSES)));
    }
    if reported || reports || occurrence.caches.of(&PERSISTENT_VOLUMES).count_by_term(&[TERM, &**name].concat()) > 0 {
        wake(node_item(name.clone()));
    }
}

fn of_volume(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    for node in occurrence.both().filter_map(|entry| node_of(entry)) {
        wake(node_item(node));
    }
}

fn of_claim(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    of_volume(occurrence, wake);
    let claim = occurrence.after.or(occurrence.before).map(json_of).unwrap_or_default();
    match text(&claim["spec"]["volumeName"]) {
        "" => wake(Item::new(PERSISTENT_VOLUME_CLAIMS, occurrence.key.clone())),
        name => {
            let volume = occurrence.caches.get(&PERSISTENT_VOLUMES, &Key::new("", name));
            if let Some(node) = volume.and_then(|volume| node_of(&volume)) {
                wake(node_item(node));
            }
        }
    }
}

fn of_class(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    wake(Item::new(STORAGE_CLASSES, Key::new("", classes::DEFAULT)));
    if occurrence.both().any(|class| mentions(class, DRIVER)) {
        for node in reporting_nodes(occurrence.caches) {
            wake(node_item(&*node.object.header().name));
        }
    }
}

fn of_driver(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    if &*occurrence.key.name == DRIVER {
        wake(Item::new(CSI_DRIVERS, occurrence.key.clone()));
    }
}

fn of_capacity(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    for entry in occurrence.both().filter(|entry| capacity::is_ours(entry)) {
        for owner in &entry.object.header().owner_references {
            wake(node_item(&*owner.name));
        }
    }
}

#[cfg(test)]
mod tests;
