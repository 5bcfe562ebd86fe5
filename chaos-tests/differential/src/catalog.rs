//! The resources and schemas of a server, from its discovery and OpenAPI documents.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::{case::Step, error::Result, server::Server, users};

const AGGREGATED_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Kind {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
}

impl Kind {
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Whether the object has this `apiVersion` and `kind`.
    pub(crate) fn matches(&self, object: &Value) -> bool {
        object["kind"] == *self.kind && object["apiVersion"] == *self.api_version()
    }

    /// The path below which its group's resources are.
    pub(crate) fn root(&self) -> String {
        format!("/{}/{}", if self.group.is_empty() { "api" } else { "apis" }, self.api_version())
    }

    /// Discovery leaves out a group and version that equal those of the list.
    fn within(mut self, group: &str, version: &str) -> Self {
        if self.version.is_empty() {
            group.clone_into(&mut self.group);
            version.clone_into(&mut self.version);
        }
        self
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Resource {
    #[serde(rename = "resource")]
    pub(crate) plural: String,
    #[serde(rename = "responseKind")]
    pub(crate) kind: Kind,
    scope: String,
    pub(crate) verbs: Vec<String>,
    #[serde(default)]
    pub(crate) subresources: Vec<Subresource>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Subresource {
    #[serde(rename = "subresource")]
    pub(crate) name: String,
    #[serde(rename = "responseKind")]
    pub(crate) kind: Kind,
    pub(crate) verbs: Vec<String>,
}

impl Resource {
    pub(crate) fn is_namespaced(&self) -> bool {
        self.scope == "Namespaced"
    }

    /// The path of its collection. A cluster-wide resource ignores the namespace.
    pub(crate) fn collection(&self, namespace: &str) -> String {
        if self.is_namespaced() && !namespace.is_empty() {
            format!("{}/namespaces/{namespace}/{}", self.kind.root(), self.plural)
        } else {
            format!("{}/{}", self.kind.root(), self.plural)
        }
    }
}

/// The items of a JSON list; anything else has none.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The text of a JSON string; anything else is empty.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn discover(server: &mut Server) -> Result<Vec<Resource>> {
    let mut resources = Vec::new();
    for root in ["/api", "/apis"] {
        let mut request = Step::new(users::ADMINISTRATOR, "GET", root);
        request.headers.push(("Accept".to_owned(), AGGREGATED_DISCOVERY.to_owned()));
        let document = server.require(&request)?;

        for group in items(&document["items"]) {
            for version in items(&group["versions"]).iter().filter(|it| !text(&it["version"]).contains("alpha")) {
                let complete = |kind: Kind| kind.within(text(&group["metadata"]["name"]), text(&version["version"]));
                for resource in items(&version["resources"]) {
                    let mut resource = Resource::deserialize(resource).expect("discovery has the published form");
                    resource.kind = complete(resource.kind);
                    for subresource in &mut resource.subresources {
                        subresource.kind = complete(subresource.kind.clone());
                    }
                    resources.push(resource);
                }
            }
        }
    }

    // The same seed must give the same requests, in whichever order the server lists its resources.
    resources.sort_by(|a, b| a.kind.cmp(&b.kind));
    Ok(resources)
}

/// What the generator draws from.
pub(crate) struct Catalog {
    pub(crate) resources: Vec<Resource>,
    /// The paths that are no resources.
    pub(crate) paths: Vec<String>,
    schemas: BTreeMap<String, Value>,
    kinds: BTreeMap<Kind, String>,
}

impl Catalog {
    pub(crate) fn read(server: &mut Server) -> Result<Self> {
        let resources = discover(server)?;
        let index = server.require(&Step::new(users::ADMINISTRATOR, "GET", "/"))?;
        let paths = items(&index["paths"]).iter().map(|path| text(path).to_owned());
        let paths = paths.filter(|path| !path.contains("alpha")).collect();
        let mut catalog = Self { resources, paths, schemas: BTreeMap::new(), kinds: BTreeMap::new() };

        let roots = BTreeSet::from_iter(catalog.resources.iter().map(|resource| resource.kind.root()));
        for root in roots {
            let mut document = server.get(&format!("/openapi/v3{root}"))?.unwrap_or_default();
            let Value::Object(schemas) = document["components"]["schemas"].take() else { continue };
            for (name, schema) in schemas {
                let kinds = items(&schema["x-kubernetes-group-version-kind"]).iter();
                catalog.kinds.extend(kinds.flat_map(Kind::deserialize).map(|kind| (kind, name.clone())));
                catalog.schemas.insert(name, schema);
            }
        }
        Ok(catalog)
    }

    /// The schema of a kind, or null if the server publishes none.
    pub(crate) fn schema(&self, kind: &Kind) -> &Value {
        self.kinds.get(kind).and_then(|name| self.schemas.get(name)).unwrap_or(&Value::Null)
    }

    /// Follows a reference. Also returns the last word of the referenced type's name, such as `Quantity`.
    pub(crate) fn resolve<'a>(&'a self, schema: &'a Value) -> (&'a Value, &'a str) {
        let reference = schema["$ref"].as_str().or(schema["allOf"][0]["$ref"].as_str());
        let Some(name) = reference.and_then(|reference| reference.rsplit('/').next()) else { return (schema, "") };
        (self.schemas.get(name).unwrap_or(&Value::Null), name.rsplit('.').next().unwrap_or(name))
    }
}
