//! Field descriptions and required fields, which the package in `apiserver/descriptions` extracts from `k8s-openapi`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::{Map, Value};

const DATA: &str = include_str!("../../../descriptions/descriptions.json");

#[derive(Deserialize)]
struct Descriptions {
    types: BTreeMap<String, Description>,
}

/// What is said of a type.
#[derive(Deserialize)]
pub(super) struct Description {
    description: Option<Value>,
    fields: Map<String, Value>,
    #[serde(default)]
    required: Vec<Value>,
}

static ALL: LazyLock<Descriptions> = LazyLock::new(|| serde_json::from_str(DATA).expect("a test reads this file"));

impl Description {
    /// What is said of the definition with this full name.
    pub(super) fn of(definition: &str) -> Option<&'static Self> {
        ALL.types.get(definition)
    }

    /// What the type is.
    pub(super) fn text(&self) -> Option<&Value> {
        self.description.as_ref()
    }

    /// What a field is.
    pub(super) fn field(&self, name: &str) -> Option<&Value> {
        self.fields.get(name)
    }

    /// The fields that must be given, if there are any. An object's `metadata` is none of them: `k8s-openapi` has it
    /// always there, and Kubernetes asks for a name where one is needed.
    pub(super) fn required(&self) -> Option<Value> {
        let names: Vec<Value> = self.required.iter().filter(|name| *name != "metadata").cloned().collect();
        (!names.is_empty()).then(|| names.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_has_its_descriptions_and_required_fields() {
        let container = Description::of("io.k8s.api.core.v1.Container").unwrap();
        assert!(container.text().is_some() && container.field("image").is_some());
        assert_eq!(container.required(), Some(serde_json::json!(["name"])));
    }
}
