//! Finds the expected number of pods from their controllers' scale.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::stored::OwnerReference;
use apimachinery::view::View as _;
use apimachinery::view::apiextensions::v1::CustomResourceDefinition;
use client::{Key, Resource};
use serde_json::Value;

use crate::framework::caches::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, DEPLOYMENTS, REPLICA_SETS, REPLICATION_CONTROLLERS, STATEFUL_SETS,
};
use crate::framework::caches::{Cached, Caches};
use crate::shared::pod_control::PodView;

/// Where built-in kinds say it, as a JSON pointer.
pub(super) const REPLICAS: &str = "/spec/replicas";

/// The sum over all that control one of these pods. Pods that nothing controls were asked for by nobody.
pub(super) fn of(caches: &Caches, namespace: &str, pods: &[PodView<'_>]) -> Result<i32, String> {
    let mut seen = BTreeSet::new();
    let mut scales = BTreeMap::new();
    for pod in pods {
        let mut owners = pod.object.header().owner_references.iter();
        let Some(owner) = owners.find(|owner| owner.controller).filter(|owner| seen.insert(&owner.uid)) else {
            continue;
        };
        let Some((uid, replicas)) = controller(caches, namespace, owner) else {
            return Err(format!("it is not known how many pods {} {} should have", owner.kind, owner.name));
        };
        scales.insert(uid, replicas);
    }
    Ok(scales.into_values().fold(0, i32::saturating_add))
}

/// Who decides how many pods an owner has, and on how many. Of the ReplicaSets of a Deployment that rolls, none does.
fn controller(caches: &Caches, namespace: &str, owner: &OwnerReference) -> Option<(Box<str>, i32)> {
    let (resource, field) = scaled(caches, owner)?;
    let entry = caches.get(&resource, &Key::new(namespace, &*owner.name))?;
    let header = entry.object.header();
    if header.uid != owner.uid {
        return None;
    }
    let is_deployment = |above: &&OwnerReference| above.controller && &*above.kind == "Deployment";
    let deployment = header.owner_references.iter().find(is_deployment).filter(|_| resource == REPLICA_SETS);
    let above = deployment.and_then(|deployment| controller(caches, namespace, deployment));
    above.or_else(|| Some((header.uid.clone(), replicas(&entry, &field)?)))
}

/// What the object itself asks for.
pub(super) fn replicas(entry: &Cached, field: &str) -> Option<i32> {
    let object: Value = entry.decode().ok()?;
    i32::try_from(object.pointer(field)?.as_i64()?).ok()
}

/// The resource of an owner, and where its objects say how many pods they want. `None`: it cannot be scaled.
fn scaled(caches: &Caches, owner: &OwnerReference) -> Option<(Resource, String)> {
    let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
    let resource = match (group, &*owner.kind) {
        ("", "ReplicationController") => REPLICATION_CONTROLLERS,
        ("apps" | "extensions", "Deployment") => DEPLOYMENTS,
        ("apps" | "extensions", "ReplicaSet") => REPLICA_SETS,
        ("apps", "StatefulSet") => STATEFUL_SETS,
        _ => return custom(caches, owner),
    };
    Some((resource, REPLICAS.to_owned()))
}

/// The same of a kind that users defined: its definition says where.
fn custom(caches: &Caches, owner: &OwnerReference) -> Option<(Resource, String)> {
    let resource = caches.resource_of(&owner.api_version, &owner.kind)?.resource;
    let name = format!("{}.{}", resource.plural, resource.group);
    let definition = caches.named(&CUSTOM_RESOURCE_DEFINITIONS, name)?;
    let definition: Value = definition.decode().ok()?;
    let versions = CustomResourceDefinition::of(&definition).spec().versions();
    let version = versions.iter().find(|version| version.name() == resource.version)?;
    let path = version.subresources().scale().spec_replicas_path();
    (!path.is_empty()).then(|| (resource, path.replace('.', "/")))
}
