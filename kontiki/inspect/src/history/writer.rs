//! Who wrote a version, and when: from what `metadata.managedFields` says before and after.

use apimachinery::view::{Any, List, Unstructured, View as _, meta::v1::ManagedFieldsEntry as Entry};
use serde_json::Value;

use super::response::Version;

/// What is known of one write.
pub(super) struct Writer {
    pub(super) manager: Option<String>,
    pub(super) operation: Option<String>,
    pub(super) subresource: Option<String>,
    pub(super) time: Option<String>,
}

pub(super) fn of(version: Version<'_>, previous: Option<Version<'_>>) -> Writer {
    let new = version.object();
    let observed = version.observed_time();
    let entry = match previous {
        // The newest entry may be older than this version, so it is credited only if the times agree.
        None if version.type_() == "modified" => newest(entries(new)).filter(|entry| is_near(entry.time(), observed)),
        _ => responsible(previous.unwrap_or_default().object(), new),
    };
    let [manager, operation, subresource, time] =
        signature(entry.unwrap_or_default()).map(|value| (!value.is_empty()).then(|| value.to_owned()));
    let fallback = if version.type_() == "created" { new.metadata().creation_timestamp() } else { observed };
    Writer { manager, operation, subresource, time: time.or_else(|| fallback.as_str().map(str::to_owned)) }
}

/// Who wrote, how and when.
fn signature(entry: Entry<'_>) -> [&str; 4] {
    [entry.manager(), entry.operation(), entry.subresource(), entry.time().text()]
}

fn is_near(one: Any<'_>, other: Any<'_>) -> bool {
    one.as_time().zip(other.as_time()).is_some_and(|(one, other)| (one.as_second() - other.as_second()).abs() <= 2)
}

fn entries(object: Unstructured<'_>) -> impl Iterator<Item = Entry<'_>> {
    object.metadata().managed_fields().iter()
}

fn newest<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Option<Entry<'a>> {
    entries.max_by_key(|entry| entry.time().text())
}

/// The writer's entry gets the time of the write. Times have whole seconds, so a second write in one second shows only in
/// who owns the fields that changed. A write that only removes fields leaves no trace.
fn responsible<'a>(old: Unstructured<'a>, new: Unstructured<'a>) -> Option<Entry<'a>> {
    let is_renewed = |entry: &Entry<'_>| entries(old).all(|before| signature(before) != signature(*entry));
    let latest = newest(entries(old)).map_or("", |entry| entry.time().text());
    let is_owner = |entry: &Entry<'_>| {
        entry.time().as_str().is_none_or(|time| time >= latest) && owns_change(entry.fields_v1(), *old, *new)
    };
    newest(entries(new).filter(is_renewed)).or_else(|| newest(entries(new).filter(is_owner)))
}

/// Whether a set in the FieldsV1 format has a field that differs.
fn owns_change(fields: Any<'_>, old: Any<'_>, new: Any<'_>) -> bool {
    fields.members().any(|(element, children)| {
        let (old, new) = (child(old, element), child(new, element));
        old != new && (children.members().next().is_none() || owns_change(children, old, new))
    })
}

fn child<'a>(value: Any<'a>, element: &str) -> Any<'a> {
    let mut items = List::<Any<'a>>::of(value).iter();
    let decode = |json| serde_json::from_str::<Value>(json).unwrap_or_default();
    let found = match element.split_once(':') {
        Some(("f", field)) => Some(value.member(field)),
        Some(("k", keys)) => {
            let keys = decode(keys);
            items.find(|item| Any::from(&keys).members().all(|(key, it)| item.member(key) == it))
        }
        Some(("v", member)) => {
            let member = decode(member);
            items.find(|item| item.as_json() == Some(&member))
        }
        _ => None,
    };
    found.unwrap_or_default()
}
