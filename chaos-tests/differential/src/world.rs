//! The objects that every case finds on both servers: namespaces, roles, a node with its pods, quotas and classes.

use std::{collections::BTreeMap, sync::LazyLock};

use serde_json::{Value, json};

use crate::{
    case::{Body, Step, uid_placeholder},
    catalog::{self, items, text},
    error::Result,
    roles,
    server::{Pace, Server},
    users::{self, ADMINISTRATOR},
};

const CLUSTER_ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const QUOTA: &str = "/api/v1/namespaces/limited/resourcequotas/quota";

/// The objects of `world.yaml`, in the order of their creation.
pub(crate) static OBJECTS: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let objects = serde_saphyr::from_multiple(include_str!("../data/world.yaml")).expect("world.yaml is YAML");
    in_each_namespace(objects)
});

/// Copies each object into all the namespaces that it lists, and writes each one's name in place of `<namespace>`.
fn in_each_namespace(objects: Vec<Value>) -> Vec<Value> {
    let mut copies = Vec::new();
    for object in objects {
        for namespace in text(&object["metadata"]["namespace"]).split(',') {
            let mut copy = with_namespace(&object, namespace);
            if !namespace.is_empty() {
                copy["metadata"]["namespace"] = namespace.into();
            }
            copies.push(copy);
        }
    }
    copies
}

pub(crate) fn with_namespace(value: &Value, namespace: &str) -> Value {
    serde_json::from_str(&value.to_string().replace("<namespace>", namespace)).expect("only a text has changed")
}

/// The world on one server.
pub(crate) struct World {
    /// Each object's path, and its state before the first case.
    objects: BTreeMap<String, Option<Value>>,
}

impl World {
    pub(crate) fn create(server: &mut Server) -> Result<Self> {
        aggregate_roles(server)?;

        let mut resources = Vec::new();
        let mut paths = Vec::new();
        for object in OBJECTS.iter() {
            paths.push(create(server, &mut resources, object)?);
        }
        for object in in_each_namespace(roles::roles_and_bindings(&resources)) {
            paths.push(create(server, &mut resources, &object)?);
        }

        // Authorizers learn of bindings and pods through watches. These are the last ones of each.
        for (user, path) in [
            ("tenant-only-subresources", "/api/v1/namespaces/limited/resourcequotas/quota/status"),
            (users::NODE, "/api/v1/namespaces/open/secrets/mounted"),
        ] {
            server
                .wait_until(path, |server| Ok(server.send(&Step::new(user, "GET", path), Pace::Fast)?.is_success()))?;
        }

        let mut objects = BTreeMap::new();
        for path in paths {
            let state = state_of(server, &path)?;
            server.world.extend(state.clone());
            objects.insert(path, state);
        }
        Ok(Self { objects })
    }

    /// The paths of the objects that have changed since the last call. No case should change any.
    pub(crate) fn changed_objects(&mut self, server: &mut Server) -> Result<Vec<String>> {
        let mut changed = Vec::new();
        for (path, before) in &mut self.objects {
            let now = state_of(server, path)?;
            if now != *before {
                changed.push(path.clone());
                *before = now;
            }
        }
        Ok(changed)
    }
}

fn state_of(server: &mut Server, path: &str) -> Result<Option<Value>> {
    Ok(server.get(path)?.map(|object| crate::normalize::normalize(object, &server.uids)))
}

/// Creates an object with its status, and returns its path.
fn create(server: &mut Server, resources: &mut Vec<catalog::Resource>, object: &Value) -> Result<String> {
    let namespace = text(&object["metadata"]["namespace"]);
    let name = text(&object["metadata"]["name"]);

    // A custom resource appears in discovery a moment after its definition.
    let mut collection = String::new();
    server.wait_until(text(&object["kind"]), |server| {
        match resources.iter().find(|resource| resource.kind.matches(object)) {
            Some(resource) => collection = resource.collection(namespace),
            None => *resources = catalog::discover(server)?,
        }
        Ok(!collection.is_empty())
    })?;

    // Admission learns of namespaces and classes through watches too.
    let request = Step::new(ADMINISTRATOR, "POST", &collection).with_body(Body::Object(object.clone()));
    let dry_run = Step { dry_run: true, ..request.clone() };
    server.wait_until(&collection, |server| Ok(!matches!(server.send(&dry_run, Pace::Fast)?.code, 403 | 404)))?;

    let created = server.require(&request)?;
    let placeholder = uid_placeholder(text(&object["kind"]), namespace, name);
    server.uids.insert(placeholder, text(&created["metadata"]["uid"]).to_owned());

    let path = format!("{collection}/{name}");
    if object["status"].is_object() {
        patch_status(server, &path, &object["status"])?;
    }
    Ok(path)
}

fn patch_status(server: &mut Server, path: &str, status: &Value) -> Result<()> {
    let patch = Body::MergePatch(json!({ "status": status }));
    server.require(&Step::new(ADMINISTRATOR, "PATCH", &format!("{path}/status")).with_body(patch)).map(drop)
}

/// Does the work of the controller that gives `admin`, `edit` and `view` their rules.
fn aggregate_roles(server: &mut Server) -> Result<()> {
    for role in ["view", "edit", "admin"] {
        let mut list = Step::new(ADMINISTRATOR, "GET", CLUSTER_ROLES);
        list.query.push(format!("labelSelector=rbac.authorization.k8s.io/aggregate-to-{role}=true"));
        let parts = server.require(&list)?;

        let rules = Vec::from_iter(items(&parts["items"]).iter().flat_map(|part| items(&part["rules"])));
        let patch = Body::MergePatch(json!({ "rules": rules }));
        server.require(&Step::new(ADMINISTRATOR, "PATCH", &format!("{CLUSTER_ROLES}/{role}")).with_body(patch))?;
    }
    Ok(())
}

/// Does the work of the controller that frees what deleted objects were charged.
pub(crate) fn reset_quota(server: &mut Server) -> Result<()> {
    let quota = OBJECTS.iter().find(|object| object["metadata"]["name"] == "quota").expect("the world has a quota");
    let hard = quota["spec"]["hard"].as_object().expect("the quota has limits");
    let used = serde_json::Map::from_iter(hard.keys().map(|name| (name.clone(), json!("0"))));
    patch_status(server, QUOTA, &json!({ "hard": hard, "used": used }))
}
