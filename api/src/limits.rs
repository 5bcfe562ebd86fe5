//! The limits on an object that is written: its [size](apimachinery::size), its depth, and the lengths of its lists.
//!
//! Validation compares the items of many lists with each other, so lists are short unless [`LONG`] says otherwise. Add a list there
//! only if the work on it grows no faster than its length. Lists in custom resources are limited by size alone.

use apimachinery::{
    Node, Object, Struct,
    codec::json,
    schema::{FieldDef, FieldKind, Type},
    size::Size,
    validation::{Errors, Path},
};

use crate::status::{Grouped, Reason, Status};

/// The items of one list, or of one map of resources.
pub const ITEMS_MAX: usize = 1000;
/// The items of all lists of an object that are not in [`LONG`].
pub const ALL_ITEMS_MAX: usize = 10_000;
const ANY: usize = usize::MAX;
/// The lists and maps around a value. The JSON decoder reads no more.
const DEPTH_MAX: usize = 200;

/// Lists with a limit of their own: the type, the field (empty for all of them) and the limit.
const LONG: &[(&str, &str, usize)] = &[
    ("JSONSchemaProps", "x-kubernetes-list-map-keys", 32),
    ("JSONSchemaProps", "", ANY),
    ("CustomResourceDefinitionSpec", "versions", 100),
    ("CustomResourceDefinitionVersion", "additionalPrinterColumns", 64),
    ("Container", "args", ANY),
    ("Container", "command", ANY),
    ("Container", "env", ANY),
    ("Container", "ports", 10_000),
    ("ExecAction", "command", ANY),
    ("ServiceSpec", "ports", 10_000),
    ("ServiceSpec", "loadBalancerSourceRanges", ANY),
    ("ServiceAccount", "secrets", ANY),
    ("EndpointSubset", "ports", 10_000),
    ("EndpointSubset", "addresses", ANY),
    ("EndpointSubset", "notReadyAddresses", ANY),
    ("EndpointSlice", "ports", ANY),
    ("Endpoint", "addresses", ANY),
    ("ContainerImage", "names", ANY),
    ("NodeSelectorRequirement", "values", ANY),
    ("LabelSelectorRequirement", "values", ANY),
    ("IngressSpec", "", ANY),
    ("IngressTLS", "", ANY),
    ("HTTPIngressRuleValue", "", ANY),
    ("NetworkPolicySpec", "", ANY),
    ("NetworkPolicyIngressRule", "", ANY),
    ("NetworkPolicyEgressRule", "", ANY),
    ("IPBlock", "", ANY),
    ("Role", "", ANY),
    ("ClusterRole", "", ANY),
    ("PolicyRule", "", ANY),
    ("RoleBinding", "", ANY),
    ("ClusterRoleBinding", "", ANY),
];
/// Below this many values no list can be too long.
const SHORTEST_LIMIT: usize = 32;

/// Refuses an object that passes a limit, unless `old` passed it as far: what was stored before stays changeable.
pub fn check(kind: Grouped<'_>, object: &Object, old: Option<&Object>) -> Result<(), Box<Status>> {
    let size_of = |object: &Object| {
        let mut size = Size::default();
        size.add_fields(&object.body);
        size
    };
    let size = size_of(object);
    let checked = size.check().or_else(|error| size.check_growth(size_of(old.ok_or(error)?)));
    checked.map_err(|error| too_large(&error))?;
    if let Err(error) = check_readable(object)
        && old.is_none_or(|old| check_readable(old).is_ok())
    {
        let fix = format!("nest at most {DEPTH_MAX} levels, and keep numbers in the range of a float");
        return Err(Status::bad_request(format!("{error}: {fix}")).into());
    }
    if size.values <= SHORTEST_LIMIT {
        return Ok(());
    }
    let lists = Lists::of(object);
    if lists.excess == 0 || old.is_some_and(|old| Lists::of(old).excess >= lists.excess) {
        return Ok(());
    }
    if lists.errors.is_empty() {
        return Err(too_large(&format!("the limit is {ALL_ITEMS_MAX} items in all lists of one object")).into());
    }
    Err(Status::invalid(kind, object.name(), &lists.errors).into())
}

/// The decoder passes over free-form JSON, and defaults are added after it, so it cannot ensure that an object can be read again.
fn check_readable(object: &Object) -> Result<(), json::Error> {
    // The field manager limits `managedFields`, which lie deeper than the fields that they name.
    let mut fields = object.body.iter().filter(|(field, _)| field.name != "metadata");
    // The map of the fields that a custom resource's schema does not name is no level in JSON.
    fields.try_for_each(|(field, value)| check_levels(value, DEPTH_MAX - usize::from(!field.is_rest())))
}

fn check_levels(value: &Node, levels: usize) -> Result<(), json::Error> {
    let inner = |value: &Node| check_levels(value, levels.checked_sub(1).ok_or(json::Error::TooDeep)?);
    match value {
        Node::Raw(text) => json::to_exact_value(text.as_bytes(), levels).map(drop),
        Node::Struct(fields) => fields.iter().try_for_each(|(_, value)| inner(value)),
        Node::Map(map) => map.iter().try_for_each(|(_, value)| inner(value)),
        Node::List(items) => items.iter().try_for_each(inner),
        _ => Ok(()),
    }
}

/// The refusal of a body or an object that passes a limit.
pub fn too_large(limit: &dyn std::fmt::Display) -> Status {
    Status::failure(Reason::RequestEntityTooLarge, format!("Request entity too large: {limit}"))
}

#[derive(Default)]
struct Lists {
    items: usize,
    /// How many items are over a limit.
    excess: usize,
    errors: Errors,
}

impl Lists {
    fn of(object: &Object) -> Self {
        let mut lists = Self::default();
        lists.visit_fields(&object.body, &Path::Root);
        lists.excess += lists.items.saturating_sub(ALL_ITEMS_MAX);
        lists
    }

    fn visit_fields(&mut self, fields: &Struct, path: &Path<'_>) {
        for (field, value) in fields.iter().filter(|(field, _)| !field.is_rest()) {
            match (&field.kind, value) {
                (FieldKind::Open(_), _) => continue,
                (_, Node::List(items)) => self.count(fields.ty(), field, items.len(), &path.field(field.name)),
                (FieldKind::Map(FieldKind::Quantity), Node::Map(map)) => {
                    self.count(fields.ty(), field, map.len(), &path.field(field.name));
                }
                _ => {}
            }
            self.visit(value, &path.field(field.name));
        }
    }

    fn visit(&mut self, value: &Node, path: &Path<'_>) {
        match value {
            Node::Struct(fields) => self.visit_fields(fields, path),
            Node::List(items) => items.iter().enumerate().for_each(|(at, item)| self.visit(item, &path.index(at))),
            Node::Map(map) => map.iter().for_each(|(key, value)| self.visit(value, &path.key(key))),
            _ => {}
        }
    }

    fn count(&mut self, ty: Type, field: &FieldDef, items: usize, path: &Path<'_>) {
        let own = LONG.iter().find(|(name, list, _)| *name == ty.name && (list.is_empty() || *list == field.name));
        if own.is_none() {
            self.items += items;
        }
        let limit = own.map_or(ITEMS_MAX, |(.., limit)| *limit);
        if items > limit {
            self.excess += items - limit;
            self.errors.too_many(path, items, limit);
        }
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::codec::json::Options;

    use super::*;

    fn pod(spec: &str) -> Object {
        let ty = apimachinery::schema::object_type("", "v1", "Pod").unwrap();
        json::decode(ty, format!(r#"{{"spec": {{{spec}}}}}"#).as_bytes(), Options::CHECKED).unwrap().object
    }

    fn list(name: &str, item: &str, count: usize) -> String {
        format!(r#""{name}": [{}]"#, vec![item; count].join(","))
    }

    #[test]
    fn long_lists_are_refused_by_name_unless_they_were_stored_so() {
        let told = |new: &str, old: Option<&str>| {
            check(Grouped::new("", "Pod"), &pod(new), old.map(pod).as_ref()).err().map(|status| status.message)
        };
        let volumes = |count| list("volumes", r#"{"name": "a"}"#, count);
        assert_eq!(told(&volumes(1000), None), None);
        assert!(
            told(&volumes(1001), None).unwrap().ends_with("spec.volumes: Too many: 1001: must have at most 1000 items")
        );
        assert_eq!(told(&volumes(1500), Some(&volumes(1500))), None);
        assert!(told(&volumes(1501), Some(&volumes(1500))).is_some());
        let containers = |field| list("containers", &format!("{{{}}}", list(field, r#"{"name": "a"}"#, 1000)), 11);
        assert_eq!(told(&containers("env"), None), None);
        assert!(told(&containers("volumeMounts"), None).unwrap().contains("10000 items in all lists"));
    }
}
