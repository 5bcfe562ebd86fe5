//! Draws cases from a seed: who sends which requests about which object.

use std::sync::LazyLock;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

pub(crate) use self::oddities::{add_oddity, add_path_oddity};
use self::values::Values;
use crate::{
    case::{Body, Case, Edit, SUBJECT, Step},
    catalog::{Catalog, Kind, Resource, Subresource, text},
    roles,
    users::{self, ADMINISTRATOR, OTHER_NAMESPACE, TENANT_NAMESPACES},
    world,
};

mod oddities;
mod patches;
mod values;

/// Valid objects to start from. A kind without one starts from its schema.
static SAMPLES: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let files = [
        include_str!("../../../apiserver/tests/api/beside_kubernetes/objects.yaml"),
        include_str!("../data/samples.yaml"),
    ];
    files
        .into_iter()
        .flat_map(|file| serde_saphyr::from_multiple::<Value>(file).expect("the samples are YAML"))
        .collect()
});

/// Most guards are about these resources, so they are drawn so many times more often than others.
const WEIGHTS: [(&str, usize); 11] = [
    ("pods", 18),
    ("nodes", 4),
    ("secrets", 4),
    ("namespaces", 4),
    ("persistentvolumeclaims", 4),
    ("serviceaccounts", 3),
    ("services", 3),
    ("rolebindings", 2),
    ("roles", 2),
    ("certificatesigningrequests", 2),
    ("selfsubjectreviews", 2),
];

/// The name of such an object follows from its content, so it keeps that of its sample.
const FIXED_NAMES: [&str; 3] = ["APIService", "CustomResourceDefinition", "IPAddress"];

/// A subresource is mostly about the field at this path.
const FOCUS: [(&str, &[&str]); 5] = [
    ("status", &["status"]),
    ("approval", &["status"]),
    ("finalize", &["spec"]),
    ("ephemeralcontainers", &["spec", "ephemeralContainers"]),
    ("resize", &["spec", "containers", "0", "resources"]),
];

/// A seed that is short enough to be typed.
pub fn fresh_seed() -> u64 {
    rand::random::<u32>().into()
}

pub(crate) fn pick<'a, T>(random: &mut StdRng, choices: &'a [T]) -> &'a T {
    choices.choose(random).expect("there is something to choose from")
}

pub(crate) struct Generator<'a> {
    random: StdRng,
    catalog: &'a Catalog,
    /// Each resource as many times as its weight says.
    resources: Vec<&'a Resource>,
    tenants: Vec<String>,
    specialists: Vec<String>,
}

/// The object that a request is about.
struct Target<'a> {
    resource: &'a Resource,
    namespace: String,
    object: Value,
}

impl Target<'_> {
    fn collection(&self) -> String {
        self.resource.collection(&self.namespace)
    }

    fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    fn path(&self) -> String {
        format!("{}/{}", self.collection(), self.name())
    }
}

impl<'a> Generator<'a> {
    pub(crate) fn new(catalog: &'a Catalog, seed: u64) -> Self {
        let weight = |plural: &str| WEIGHTS.iter().find(|(name, _)| *name == plural).map_or(1, |(_, weight)| *weight);
        let resources = catalog.resources.iter().flat_map(|it| std::iter::repeat_n(it, weight(&it.plural))).collect();
        Self {
            random: StdRng::seed_from_u64(seed),
            catalog,
            resources,
            tenants: roles::tenants(),
            specialists: roles::specialists(),
        }
    }

    /// Draws a case about any resource.
    pub(crate) fn case(&mut self) -> Case {
        let resource = *pick(&mut self.random, &self.resources);
        self.case_about(resource)
    }

    /// Draws a case in which an object is created, and then read, changed and deleted.
    pub(crate) fn case_about(&mut self, resource: &'a Resource) -> Case {
        let subject = self.subject(resource);
        let main_user = self.capable_user(&subject);

        // Several users try to create variants of the object, before the administrator creates it if they have failed.
        let mut steps = Vec::new();
        for _ in 0..self.random.random_range(0..6) {
            let mut step = self.create(&subject);
            step.dry_run = self.random.random_bool(0.85);
            steps.push(self.sent_by(step, &main_user));
        }
        let create = Step::new(ADMINISTRATOR, "POST", &subject.collection());
        steps.push(create.with_body(Body::Object(subject.object.clone())));
        if subject.object["status"].is_object() {
            let patch = Body::MergePatch(json!({ "status": subject.object["status"] }));
            steps.push(Step::new(ADMINISTRATOR, "PATCH", &format!("{}/status", subject.path())).with_body(patch));
        }

        let is_stored = resource.verbs.iter().any(|verb| verb == "get");
        for _ in 0..if is_stored { self.random.random_range(6..24) } else { 2 } {
            let neighbour = self.neighbour(resource).filter(|_| self.random.random_bool(0.2));
            let mut step = self.request(neighbour.as_ref().unwrap_or(&subject));
            step.dry_run |= step.is_write() && neighbour.is_some();
            steps.push(self.sent_by(step, &main_user));
        }
        Case { subject: subject.path(), steps }
    }

    fn subject(&mut self, resource: &'a Resource) -> Target<'a> {
        let sample = self.sample(&resource.kind);
        let own_namespace = text(&sample["metadata"]["namespace"]).to_owned();
        let namespace = if !resource.is_namespaced() {
            ""
        } else if own_namespace.starts_with("kube-")
            || TENANT_NAMESPACES.contains(&own_namespace.as_str()) && self.random.random_bool(0.5)
        {
            &own_namespace
        } else if self.random.random_bool(0.15) {
            OTHER_NAMESPACE
        } else {
            pick(&mut self.random, &TENANT_NAMESPACES)
        };

        let mut object = world::with_namespace(&sample, namespace);
        if resource.is_namespaced() {
            object["metadata"]["namespace"] = namespace.into();
        }
        // A review must have no name.
        let is_review = resource.kind.kind.ends_with("Review");
        if !is_review && !FIXED_NAMES.contains(&resource.kind.kind.as_str()) {
            object["metadata"]["name"] = SUBJECT.into();
        }
        Target { resource, namespace: namespace.to_owned(), object }
    }

    /// Without a sample in this version, one of another version is the next best.
    fn sample(&mut self, kind: &Kind) -> Value {
        let mut samples = Vec::from_iter(SAMPLES.iter().filter(|sample| sample["kind"] == *kind.kind));
        if samples.iter().any(|sample| kind.matches(sample)) {
            samples.retain(|sample| kind.matches(sample));
        }

        let schema = self.catalog.schema(kind);
        let mut object = match samples.choose(&mut self.random) {
            Some(sample) => (*sample).clone(),
            None => self.values().value(schema, "", 0),
        };
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.kind.as_str().into();
        if samples.is_empty() {
            object["metadata"] = json!({});
        }
        object
    }

    /// Draws an object of the world that belongs to the resource.
    fn neighbour(&mut self, resource: &'a Resource) -> Option<Target<'a>> {
        let objects = Vec::from_iter(world::OBJECTS.iter().filter(|object| resource.kind.matches(object)));
        let object = (*objects.choose(&mut self.random)?).clone();
        Some(Target { resource, namespace: text(&object["metadata"]["namespace"]).to_owned(), object })
    }

    /// Draws a user who has a chance of being authorized, so that the guards behind the authorizer get most requests.
    fn capable_user(&mut self, subject: &Target<'_>) -> String {
        let description = subject.object.to_string();
        let is_for_nodes = description.to_lowercase().contains("node") || subject.resource.plural == "serviceaccounts";
        if is_for_nodes && self.random.random_bool(0.3) {
            let names_world_node = description.contains("node-1") || subject.resource.plural == "serviceaccounts";
            return if names_world_node { users::NODE } else { users::SUBJECT_NODE }.to_owned();
        }
        if TENANT_NAMESPACES.contains(&subject.namespace.as_str()) && self.random.random_bool(0.5) {
            return (*pick(
                &mut self.random,
                &["tenant-cluster-admin", "tenant-admin", "tenant-edit", "tenant-special-verbs", users::ROBOT],
            ))
            .to_owned();
        }
        (*pick(&mut self.random, &[users::WRITER, "cluster-special-verbs", ADMINISTRATOR])).to_owned()
    }

    /// Gives the request its sender, and sometimes an oddity.
    fn sent_by(&mut self, mut step: Step, main_user: &str) -> Step {
        let random = &mut self.random;
        step.user = match random.random_range(0..100) {
            0..62 => main_user,
            62..72 => pick(random, &self.tenants),
            72..87 => pick(random, &self.specialists),
            87..92 => users::NODE,
            92..95 => pick(
                random,
                &[
                    users::ANONYMOUS,
                    users::NOBODY,
                    "system:kube-scheduler",
                    "system:kube-controller-manager",
                    "system:kube-proxy",
                ],
            ),
            _ => {
                oddities::impersonate(random, &mut step);
                pick(random, &[users::IMPERSONATOR, users::IMPERSONATOR, ADMINISTRATOR, "tenant-edit"])
            }
        }
        .to_owned();

        // Kontiki revokes a node's certificates when its Node is deleted, as this one is after each case.
        if step.user == users::SUBJECT_NODE {
            ADMINISTRATOR.clone_into(&mut step.user);
            step.headers.push(("Impersonate-User".to_owned(), users::SUBJECT_NODE.to_owned()));
            step.headers.push(("Impersonate-Group".to_owned(), "system:nodes".to_owned()));
        }
        while random.random_bool(0.2) {
            add_oddity(random, &mut step);
        }
        step
    }

    /// Draws a request without a sender.
    fn request(&mut self, target: &Target<'a>) -> Step {
        if let Some(subresource) = target.resource.subresources.choose(&mut self.random)
            && self.random.random_bool(if target.resource.subresources.len() > 1 { 0.45 } else { 0.3 })
        {
            return self.subresource_request(target, subresource);
        }

        match self.random.random_range(0..100) {
            0..14 => Step::new("", "GET", &target.path()),
            14..22 => self.collection_request(target, "GET"),
            22..24 => {
                let mut step = self.collection_request(target, "GET");
                step.query.push("watch=true".to_owned());
                step
            }
            24..27 => Step { dry_run: true, ..self.collection_request(target, "DELETE") },
            27..35 => self.delete(target),
            35..37 => {
                let paths = Vec::from_iter(self.catalog.paths.iter().filter(|path| !path.starts_with("/openapi/v2")));
                Step::new("", "GET", pick(&mut self.random, &paths).as_str())
            }
            _ => self.change(&target.path(), &target.resource.kind, &target.object, &[]),
        }
    }

    fn create(&mut self, target: &Target<'a>) -> Step {
        let object = self.variant(&target.resource.kind, &target.object);
        if self.random.random_bool(0.85) {
            return Step::new("", "POST", &target.collection()).with_body(Body::Object(object));
        }

        // Some kinds can be created by an update, and all by a server-side apply.
        if self.random.random_bool(0.4) {
            return Step::new("", "PUT", &target.path()).with_body(Body::Object(object));
        }
        with_patch(Step::new("", "PATCH", &target.path()), Body::Apply(object))
    }

    fn collection_request(&mut self, target: &Target<'a>, method: &str) -> Step {
        let namespace = if self.random.random_bool(0.25) { "" } else { &target.namespace };
        let mut step = Step::new("", method, &target.resource.collection(namespace));
        match self.random.random_range(0..10) {
            0..4 => step.query.push(format!("fieldSelector=metadata.name%3D{}", target.name())),
            4 if target.object["spec"]["nodeName"].is_string() => {
                step.query.push("fieldSelector=spec.nodeName%3Dnode-1".to_owned())
            }
            _ => {}
        }
        step
    }

    fn delete(&mut self, target: &Target<'a>) -> Step {
        let mut step = Step::new("", "DELETE", &target.path());
        step.dry_run = self.random.random_bool(0.5);
        if self.random.random_bool(0.4) {
            let kind = Kind { group: String::new(), version: "v1".to_owned(), kind: "DeleteOptions".to_owned() };
            step.body =
                Some(Body::Object(self.variant(&kind, &json!({ "apiVersion": "v1", "kind": "DeleteOptions" }))));
        }
        step
    }

    fn subresource_request(&mut self, target: &Target<'a>, subresource: &Subresource) -> Step {
        let path = format!("{}/{}", target.path(), subresource.name);
        let verb = pick(&mut self.random, &subresource.verbs).as_str();

        // Streams and proxies have options in place of a body. No node responds, so only the authorizer's verdict counts.
        if subresource.kind.kind.ends_with("Options") {
            return Step::new("", if verb == "get" { "GET" } else { "POST" }, &path);
        }
        if verb == "get" && (subresource.verbs.len() == 1 || self.random.random_bool(0.4)) {
            return Step::new("", "GET", &path);
        }
        if subresource.kind == target.resource.kind {
            let focus =
                FOCUS.iter().find(|(name, _)| *name == subresource.name).filter(|_| self.random.random_bool(0.65));
            return self.change(&path, &subresource.kind, &target.object, focus.map_or(&[], |(_, focus)| focus));
        }

        let mut body = world::with_namespace(&self.sample(&subresource.kind), &target.namespace);
        body["metadata"]["name"] = target.name().into();
        if verb == "create" {
            return Step::new("", "POST", &path).with_body(Body::Object(self.variant(&subresource.kind, &body)));
        }
        self.change(&path, &subresource.kind, &body, &[])
    }

    /// Draws an update or a patch that changes one field.
    fn change(&mut self, path: &str, kind: &Kind, object: &Value, focus: &[&str]) -> Step {
        let edit = self.edit(kind, object, focus);
        let mut step = if self.random.random_bool(0.3) {
            // Several subresources show the whole object, but cannot be read.
            let is_readable = !path.ends_with("/finalize");
            let from = if is_readable { path } else { path.trim_end_matches("/finalize") };
            Step::new("", "PUT", path).with_body(Body::Update { from: from.to_owned(), edits: vec![edit] })
        } else {
            with_patch(Step::new("", "PATCH", path), patches::patch(&mut self.random, object, &edit))
        };
        step.dry_run = self.random.random_bool(0.1);
        step
    }

    /// The object with up to two edits.
    fn variant(&mut self, kind: &Kind, object: &Value) -> Value {
        let mut variant = object.clone();
        for _ in 0..*pick(&mut self.random, &[0, 1, 1, 1, 1, 2]) {
            self.edit(kind, &variant, &[]).apply(&mut variant);
        }
        variant
    }

    fn edit(&mut self, kind: &Kind, object: &Value, focus: &[&str]) -> Edit {
        let focus: &[&str] = match self.random.random_range(0..20) {
            _ if !focus.is_empty() || object.get("metadata").is_none() => focus,
            0..4 => &["metadata", "annotations"],
            4..6 => &["metadata", "labels"],
            6..14 if object.get("spec").is_some() => &["spec"],
            _ => &[],
        };
        let schema = self.catalog.schema(kind);
        let mut edit = self.values().edit(schema, object, focus);
        edit.value = world::with_namespace(&edit.value, text(&object["metadata"]["namespace"]));

        // Managed fields are not compared, so a difference in them would only show in some later apply.
        if edit.path.iter().any(|name| name == "managedFields") {
            return self.edit(kind, object, &[]);
        }
        edit
    }

    fn values(&mut self) -> Values<'_> {
        Values { random: &mut self.random, catalog: self.catalog }
    }
}

fn with_patch(mut step: Step, patch: Body) -> Step {
    if matches!(patch, Body::Apply(_)) {
        step.query = vec!["fieldManager=applier".to_owned(), "force=true".to_owned()];
    }
    step.with_body(patch)
}
