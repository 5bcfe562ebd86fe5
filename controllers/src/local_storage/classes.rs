//! The built-in classes and the CSIDriver object.
//!
//! They are created when a node first reports local storage, and again if they are deleted.

use std::time::Duration;

use apimachinery::facts::class::{DEFAULT_STORAGE_CLASS as IS_DEFAULT, is_default_storage_class};
use apimachinery::view::storage::v1::StorageClass;
use apimachinery::view::{self, View as _};
use client::built_in::Component;
use client::storage::WAIT_FOR_FIRST_CONSUMER;
use kontiki_api::local_storage::{DIRECTORY, DRIVER, IMAGE, PREFILL, TRASH, TYPE, WRAP};
use serde_json::{Value, json};

use super::{annotation, delete, json_of, reporting_nodes};
use crate::framework::Context;
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CSI_DRIVERS, STORAGE_CLASSES};
use crate::framework::plan::{Action, Plan, PlannedRequest};
use crate::shared::storage_objects::annotate;

pub(super) const DEFAULT: &str = "local";
/// The name of k3s' class, which also has plain directories.
pub(super) const DIRECTORIES: &str = "local-path";
/// A deleted class stays away for so long, so that an administrator can replace it without racing the controller.
const RESTORE_AFTER: Duration = Duration::from_secs(10);
/// On the built-in default class, while another class is the default.
const YIELDED: &str = "local.kontiki.io/yielded-default";
/// The label of the classes that this controller has created.
const BUILT_IN: &str = "local.kontiki.io/built-in";

/// The type of a class's volumes. The error says why the class cannot be used.
pub(super) fn volume_type(class: &Value) -> Result<&str, String> {
    let class = StorageClass::of(class);
    let name = class.metadata().name();
    if class.volume_binding_mode() != Some(WAIT_FOR_FIRST_CONSUMER) {
        return Err(format!("the class {name} must have the volumeBindingMode {WAIT_FOR_FIRST_CONSUMER}"));
    }
    for (key, value) in class.parameters().iter() {
        if !matches!(
            (key, value),
            (TYPE, IMAGE | DIRECTORY)
                | (TRASH | WRAP | PREFILL, "true" | "false")
                | ("csi.storage.k8s.io/fstype", "ext4")
        ) {
            return Err(format!(
                "the class {name} has the unknown parameter {key}={value}: use {TYPE}={IMAGE} or {DIRECTORY}, and true or false for {TRASH}, {WRAP} and {PREFILL}"
            ));
        }
    }
    if class.parameters().get(TYPE) == Some(DIRECTORY)
        && let Some(key) = [WRAP, PREFILL].into_iter().find(|key| class.parameters().get(key).is_some())
    {
        return Err(format!("the class {name} has directories instead of images: remove the parameter {key}"));
    }
    Ok(class.parameters().get(TYPE).unwrap_or(IMAGE))
}

/// The classes of this provisioner, also those of users.
pub(super) fn ours(caches: &Caches) -> Vec<Value> {
    let all = caches.of(&STORAGE_CLASSES).list();
    all.iter().map(json_of).filter(|class| StorageClass::of(class).provisioner() == DRIVER).collect()
}

fn is_wanted(caches: &Caches) -> bool {
    !caches.is_disabled(Component::LocalStorage) && !reporting_nodes(caches).is_empty()
}

fn is_default(class: &Value) -> bool {
    is_default_storage_class(|key| view::metadata(class).annotations().get(key))
}

fn has_other_default(caches: &Caches) -> bool {
    let classes = caches.of(&STORAGE_CLASSES).list();
    classes.iter().any(|class| &*class.object.header().name != DEFAULT && is_default(&json_of(class)))
}

fn default_marks(yields: bool) -> Value {
    json!({IS_DEFAULT: ((!yields).to_string()), YIELDED: (yields.then_some("true"))})
}

/// Without the CSIDriver, volumes would wait to be attached. It stays when local storage is disabled, for the existing ones.
pub(super) fn ensure_driver(caches: &Caches) -> Plan {
    let mut plan = Plan::default();
    if caches.named(&CSI_DRIVERS, DRIVER).is_none() && is_wanted(caches) {
        let body = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": DRIVER},
            "spec": {
                "attachRequired": false, "storageCapacity": true, "fsGroupPolicy": "File", "volumeLifecycleModes": ["Persistent"],
            },
        });
        plan.request(Action::Create { resource: CSI_DRIVERS, body });
    }
    plan
}

/// As [`create`], once no class has been deleted for [`RESTORE_AFTER`].
pub(super) fn restore(context: &Context<'_>) -> Plan {
    let due = context.caches.of(&STORAGE_CLASSES).last_deletion().map(|deleted| deleted + RESTORE_AFTER);
    match due.filter(|due| *due > context.instant) {
        Some(due) => Plan::wait(due - context.instant),
        None => create(context.caches),
    }
}

/// Creates the built-in classes that are missing.
pub(super) fn create(caches: &Caches) -> Plan {
    let mut requests = Vec::new();
    let classes = [
        (DEFAULT, IMAGE, "Volumes on the pod's node, whose size is reserved and enforced."),
        (DIRECTORIES, DIRECTORY, "Directories on the pod's node. Their size is neither reserved nor enforced."),
    ];
    for (name, kind, description) in classes {
        if caches.named(&STORAGE_CLASSES, name).is_some() || !is_wanted(caches) {
            continue;
        }
        let mut annotations = json!({"kubernetes.io/description": description});
        if name == DEFAULT {
            let yields = has_other_default(caches);
            annotations[IS_DEFAULT] = (!yields).to_string().into();
            if yields {
                annotations[YIELDED] = "true".into();
            }
        }
        let body = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": name, "labels": {BUILT_IN: "true"}, "annotations": annotations},
            "provisioner": DRIVER, "parameters": {TYPE: kind}, "reclaimPolicy": "Delete",
            "volumeBindingMode": WAIT_FOR_FIRST_CONSUMER, "allowVolumeExpansion": true,
        });
        requests.push(Action::Create { resource: STORAGE_CLASSES, body });
    }
    Plan::of(requests)
}

/// Removes the built-in classes if they are disabled, and lets a user's default class win for as long as there is one.
pub(super) fn adjust(caches: &Caches) -> Plan {
    let mut requests: Vec<PlannedRequest> = Vec::new();
    for class in ours(caches).iter().filter(|&class| view::metadata(class).labels().get(BUILT_IN) == Some("true")) {
        if caches.is_disabled(Component::LocalStorage) {
            requests.push(delete(STORAGE_CLASSES, class, "--disable names local-storage"));
        } else if view::metadata(class).name() == DEFAULT {
            let yields = has_other_default(caches);
            let is_due =
                if yields { annotation(class, IS_DEFAULT) == "true" } else { !annotation(class, YIELDED).is_empty() };
            if is_due {
                requests.push(annotate(STORAGE_CLASSES, class, &default_marks(yields)));
            }
        }
    }
    Plan::of(requests)
}
