//! A group version's item in aggregated discovery, derived from the entries of its APIResourceList.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{catalog::Catalog, entries, listing::Origin, resource_metrics};

/// Typed, so that a server's mistake cannot make the whole discovery document unreadable.
#[derive(Default, Deserialize)]
struct ResourceList {
    resources: Option<Vec<Resource>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Resource {
    name: String,
    singular_name: String,
    namespaced: bool,
    group: String,
    version: String,
    kind: String,
    verbs: Option<Vec<String>>,
    short_names: Option<Vec<String>>,
    categories: Option<Vec<String>>,
}

/// The item of one group version, wherever it is served.
pub(super) fn version(catalog: &Catalog, group: &str, version: &str, origin: Origin<'_>) -> Value {
    let convert = |own: Vec<Value>| {
        let listed: Vec<Resource> = serde_json::from_value(own.into()).unwrap_or_default();
        nest(group, version, &listed)
    };
    let resources: Vec<Value> = match origin {
        // Each kind is converted alone, so that a custom resource cannot replace a built-in one of the same name.
        Origin::Catalog => catalog.in_version(group, version).into_iter().map(entries).flat_map(convert).collect(),
        Origin::ResourceMetrics => convert(resource_metrics::entries()),
        Origin::Remote(remote) => {
            let list: ResourceList = serde_json::from_slice(&remote.resources).unwrap_or_default();
            nest(group, version, &list.resources.unwrap_or_default())
        }
    };

    let is_stale = matches!(origin, Origin::Remote(remote) if !remote.is_current);
    let freshness = if is_stale { "Stale" } else { "Current" };
    json!({ "version": version, "resources": resources, "freshness": freshness })
}

/// The resources in the order of their names, each with its subresources.
fn nest(group: &str, version: &str, listed: &[Resource]) -> Vec<Value> {
    let response_kind = |resource: &Resource| match resource.version.as_str() {
        "" => json!({ "group": group, "version": version, "kind": resource.kind }),
        version => json!({ "group": resource.group, "version": version, "kind": resource.kind }),
    };

    let mut resources: BTreeMap<&str, Value> = BTreeMap::new();
    for resource in listed.iter().filter(|resource| !resource.name.contains('/')) {
        let mut value = json!({
            "resource": resource.name, "responseKind": response_kind(resource), "scope": resource.scope(),
            "singularResource": resource.singular_name, "verbs": resource.verbs(),
        });
        for (field, names) in [("shortNames", &resource.short_names), ("categories", &resource.categories)] {
            if let Some(names) = names {
                value[field] = json!(names);
            }
        }
        resources.insert(&resource.name, value);
    }
    for resource in listed {
        let Some((parent, name)) = resource.name.split_once('/') else { continue };
        // Metrics adapters list only subresources. Clients skip a parent without a kind.
        let parent = resources.entry(parent).or_insert_with(|| {
            json!({
                "resource": parent, "responseKind": { "group": "", "version": "", "kind": "" },
                "scope": resource.scope(), "singularResource": "", "verbs": [],
            })
        });
        let value = json!({ "subresource": name, "responseKind": response_kind(resource), "verbs": resource.verbs() });
        match &mut parent["subresources"] {
            Value::Array(subresources) => subresources.push(value),
            absent => *absent = json!([value]),
        }
    }
    resources.into_values().collect()
}

impl Resource {
    fn scope(&self) -> &'static str {
        if self.namespaced { "Namespaced" } else { "Cluster" }
    }

    fn verbs(&self) -> &[String] {
        self.verbs.as_deref().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::remote::Remote;

    fn resources(document: &'static str) -> Value {
        let remote =
            Remote { group: "g".into(), version: "v1".into(), resources: document.into(), ..Remote::default() };
        version(&Catalog::default(), "g", "v1", Origin::Remote(&remote))["resources"].clone()
    }

    #[test]
    fn a_subresource_without_a_parent_gets_one() {
        let found = resources(r#"{"resources":[{"name":"pods/load","namespaced":true,"kind":"List","verbs":null}]}"#);
        let subresource = json!({ "subresource": "load", "responseKind": { "group": "g", "version": "v1", "kind": "List" }, "verbs": [] });
        assert_eq!((&found[0]["resource"], &found[0]["scope"]), (&json!("pods"), &json!("Namespaced")));
        assert_eq!(found[0]["subresources"], json!([subresource]));
    }

    #[test]
    fn a_malformed_document_lists_nothing() {
        for document in ["", "ok", r#"{"status":"healthy"}"#, r#"{"resources":[{"name":7}]}"#] {
            assert_eq!(resources(document), json!([]), "{document}");
        }
    }
}
