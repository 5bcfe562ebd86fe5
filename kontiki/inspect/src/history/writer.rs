//! Who wrote a version, and when: from what `metadata.managedFields` says before and after.

use serde_json::Value;

use crate::any_kind::{items, text};

/// What is known of one write.
pub(super) struct Writer {
    pub(super) manager: Option<String>,
    pub(super) operation: Option<String>,
    pub(super) subresource: Option<String>,
    pub(super) time: Option<String>,
}

pub(super) fn of(version: &Value, previous: Option<&Value>) -> Writer {
    let (new, old) = (&version["object"], previous.map_or(&Value::Null, |previous| &previous["object"]));
    let observed = &version["observedTime"];
    let entry = match previous {
        // The newest entry may be older than this version, so it is credited only if the times agree.
        None if version["type"] == "modified" => {
            newest(entries(new).iter()).filter(|entry| is_near(&entry["time"], observed))
        }
        _ => responsible(old, new),
    };
    let field = |name: &str| Some(text(&entry?[name]).to_owned()).filter(|value| !value.is_empty());
    let created = Some(&new["metadata"]["creationTimestamp"]).filter(|_| version["type"] == "created");
    let time = field("time").or_else(|| created.unwrap_or(observed).as_str().map(str::to_owned));
    Writer { manager: field("manager"), operation: field("operation"), subresource: field("subresource"), time }
}

fn is_near(one: &Value, other: &Value) -> bool {
    let times = api::time::parse(text(one)).zip(api::time::parse(text(other)));
    times.is_some_and(|(one, other)| (one.as_second() - other.as_second()).abs() <= 2)
}

fn entries(object: &Value) -> &[Value] {
    items(&object["metadata"]["managedFields"])
}

fn newest<'a>(entries: impl Iterator<Item = &'a Value>) -> Option<&'a Value> {
    entries.max_by_key(|entry| text(&entry["time"]))
}

/// The writer's entry gets the time of the write. Times have whole seconds, so a second write in one second shows only in
/// who owns the fields that changed. A write that only removes fields leaves no trace.
fn responsible<'a>(old: &Value, new: &'a Value) -> Option<&'a Value> {
    let is_renewed = |entry: &&Value| {
        let is_same =
            |before: &Value| ["manager", "operation", "subresource", "time"].iter().all(|it| before[it] == entry[it]);
        !entries(old).iter().any(is_same)
    };
    let latest = newest(entries(old).iter()).map_or("", |entry| text(&entry["time"]));
    let is_owner = |entry: &&Value| {
        entry["time"].as_str().is_none_or(|time| time >= latest) && owns_change(&entry["fieldsV1"], old, new)
    };
    newest(entries(new).iter().filter(is_renewed)).or_else(|| newest(entries(new).iter().filter(is_owner)))
}

/// Whether a set in the FieldsV1 format has a field that differs.
fn owns_change(fields: &Value, old: &Value, new: &Value) -> bool {
    fields.as_object().into_iter().flatten().any(|(element, children)| {
        let (old, new) = (child(old, element), child(new, element));
        old != new && (children.as_object().is_none_or(serde_json::Map::is_empty) || owns_change(children, old, new))
    })
}

fn child<'a>(value: &'a Value, element: &str) -> &'a Value {
    let decode = |json| serde_json::from_str::<Value>(json).unwrap_or_default();
    let found = match element.split_once(':') {
        Some(("f", field)) => value.get(field),
        Some(("k", keys)) => {
            let keys = decode(keys);
            items(value).iter().find(|item| keys.as_object().into_iter().flatten().all(|(key, it)| item[key] == *it))
        }
        Some(("v", member)) => {
            let member = decode(member);
            items(value).iter().find(|item| **item == member)
        }
        _ => None,
    };
    found.unwrap_or(&Value::Null)
}
