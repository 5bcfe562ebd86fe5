//! Server-side apply.

use apimachinery::{object::Object, schema::FieldDef, value::Struct};

use super::compare::compare;
use super::field_set::FieldSet;
use super::{
    Entry, Operation, UNOWNED_METADATA, Writer, entries_of, last_applied, merge, read, remove_entries, strip, update,
    write,
};
use crate::status::{Conflict, Status};

/// Owner of everything an object had before the first apply to it, where nobody was recorded.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// So many conflicts are reported, each with so much of its manager and its path.
const CONFLICTS_MAX: usize = 1000;
const CONFLICT_BYTES: usize = 1024;

/// The outcome of an apply.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The object to write, with its ownership.
    pub object: Object,
    /// Whether anything but timestamps differs from the live object.
    pub changed: bool,
}

/// Why a configuration was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The configuration itself has ownership in it.
    #[error("metadata.managedFields must be nil")]
    ManagedFields,
    /// A list of the configuration has an element twice.
    #[error("duplicate entries for key {0}")]
    Duplicate(String),
    /// Others own fields that the configuration changes.
    #[error("{}", Status::apply_conflicts(.0).message)]
    Conflicts(Vec<Conflict>),
}

/// Applies a configuration, which must have been decoded with its zeros kept.
///
/// Without `live` the object is created. The caller has checked name, namespace, uid and resourceVersion.
pub fn apply(writer: &Writer<'_>, force: bool, live: Option<&Object>, config: &Object) -> Result<Applied, ApplyError> {
    if entries_of(config).is_set() {
        return Err(ApplyError::ManagedFields);
    }
    let ty = config.body.ty();
    let mut owned = merge::paths(&config.body).map_err(ApplyError::Duplicate)?;
    strip(&mut owned, writer.ignored);

    let mut base = live.cloned().unwrap_or_else(|| Object::new(&config.api_version, &config.kind, ty));
    let mut entries = entries_before(writer, live, &mut base);
    let before = entries.clone();
    remove_entries(&mut base);

    let mut merged = base.body.clone();
    let last = set_owned(&mut entries, writer, owned.clone());
    // Before the merge: a struct that the configuration lists as empty is there, though it has lost all it had.
    prune(&mut merged, last, &entries);
    merge::merge(&mut merged, &relevant(config, writer, live.is_some()));
    // As decoding does, so that an unchanged object compares equal.
    merged.drop_zeros();

    let mut changes = compare(&base.body, &merged);
    for set in [&mut changes.added, &mut changes.modified, &mut changes.removed] {
        strip(set, writer.ignored);
    }
    let other = |entry: &Entry| !entry.continues(writer, Operation::Apply);
    if !force {
        // A null or a zero removes the value, which conflicts like any other change.
        let cleared = changes.removed.intersection(&owned);
        let wanted = changes.added.union(&changes.modified).union(&cleared);
        let check = |wanted: &FieldSet| conflicts(entries.iter().filter(|entry| other(entry)), wanted);
        check(&wanted).or_else(|_| check(&wanted.difference(&last_applied::untouched(writer, live))))?;
    }
    changes.take_from(entries.iter_mut().filter(|entry| other(entry)));
    entries.retain(|entry| !entry.fields.is_empty());

    let changed = live.is_none() || merged != base.body || !same_ownership(&before, &entries);
    if !changed && let Some(live) = live {
        return Ok(Applied { object: live.clone(), changed: false });
    }
    if let Some(entry) = entries.iter_mut().find(|entry| entry.continues(writer, Operation::Apply)) {
        entry.time = writer.now.into();
    }
    let mut object = Object { api_version: config.api_version.clone(), kind: config.kind.clone(), body: merged };
    write(&mut object, entries);
    Ok(Applied { object, changed: true })
}

/// Gives `new` the ownership entries of `old` if the two differ in nothing but the times of these entries. An apply that defaults
/// or admission undo, such as a null for a field with a default, then writes nothing.
pub fn keep_times_if_unchanged(new: &mut Object, old: &Object) {
    let is_metadata = |field: &FieldDef| field.name == "metadata";
    let (Some(metadata), Some(old_metadata)) = (new.metadata(), old.metadata()) else { return };
    let is_ownership = |field: &FieldDef| field.name == "managedFields";
    let is_unchanged = same_but(&new.body, &old.body, is_metadata)
        && same_but(metadata, old_metadata, is_ownership)
        && entries_of(new) != entries_of(old)
        && read(new).zip(read(old)).is_some_and(|(after, before)| same_ownership(&before, &after));
    if is_unchanged {
        crate::meta::copy(new, old, "managedFields");
    }
}

fn same_but(one: &Struct, other: &Struct, is_ignored: impl Fn(&FieldDef) -> bool) -> bool {
    let ones = one.iter().filter(|(field, _)| !is_ignored(field)).map(|(field, node)| (field.name, node));
    ones.eq(other.iter().filter(|(field, _)| !is_ignored(field)).map(|(field, node)| (field.name, node)))
}

/// The entries of the live object. Where it has none, all it has is recorded as set before the first apply.
fn entries_before(writer: &Writer<'_>, live: Option<&Object>, base: &mut Object) -> Vec<Entry> {
    let entries = live.and_then(read).unwrap_or_default();
    if live.is_none() || !entries.is_empty() {
        return entries;
    }
    remove_entries(base);
    let before = Writer { manager: BEFORE_FIRST_APPLY, subresource: "", ..*writer };
    update::update(&before, None, base);
    read(base).unwrap_or_default()
}

/// The configuration without what this endpoint ignores and what only the server sets.
fn relevant(config: &Object, writer: &Writer<'_>, exists: bool) -> Struct {
    let mut body = config.body.clone();
    // The kind decides what a new object keeps: a Node is created with its status.
    if exists {
        // Nobody owns metadata through such a status, but the kind decides how much of it is reset.
        for path in writer.ignored.iter().filter(|path| **path != "metadata") {
            body.remove(path);
        }
        for path in UNOWNED_METADATA {
            body.remove(path);
        }
    }
    body
}

/// Records what the applier owns from now on and returns what it owned before.
fn set_owned(entries: &mut Vec<Entry>, writer: &Writer<'_>, owned: FieldSet) -> FieldSet {
    match entries.iter_mut().find(|entry| entry.continues(writer, Operation::Apply)) {
        Some(entry) => {
            let last = entry.fields.clone();
            entry.set_fields(owned);
            entry.api_version = writer.api_version.into();
            last
        }
        None => {
            entries.push(Entry::new(writer, Operation::Apply, owned));
            FieldSet::default()
        }
    }
}

/// Removes what the applier owned before and nobody owns now, however the others came by theirs. What nobody ever
/// owned, such as a default, goes with the struct, element or entry that it is in.
fn prune(body: &mut Struct, last: FieldSet, entries: &[Entry]) {
    let ty = body.ty();
    let owned = FieldSet::union_of(&entries.iter().map(|entry| &entry.fields).collect::<Vec<_>>());
    let mut given_up = merge::with_structs(last, ty).difference(&merge::with_structs(owned, ty));
    // An object has metadata even when nobody owns anything in it.
    given_up.remove_member("metadata");
    merge::remove(body, &given_up);
}

fn conflicts<'e>(others: impl Iterator<Item = &'e Entry>, wanted: &FieldSet) -> Result<(), ApplyError> {
    let mut found = vec![];
    for entry in others {
        let common = entry.fields.intersection(wanted);
        if common.is_empty() {
            continue;
        }
        let manager = describe(entry);
        common.for_each_path(&mut |path| {
            if found.len() < CONFLICTS_MAX {
                let [manager, field] =
                    [&manager, path].map(|text| apimachinery::size::clip(text, CONFLICT_BYTES).to_owned());
                found.push(Conflict { manager, field });
            }
        });
    }
    if found.is_empty() { Ok(()) } else { Err(ApplyError::Conflicts(found)) }
}

fn describe(entry: &Entry) -> String {
    let mut text = format!("{:?}", entry.manager);
    if !entry.subresource.is_empty() {
        text.push_str(&format!(" with subresource {:?}", entry.subresource));
    }
    if entry.operation == Operation::Update {
        text.push_str(&format!(" using {}", entry.api_version));
    }
    text
}

/// Whether the same managers own the same fields, whenever that was.
fn same_ownership(before: &[Entry], after: &[Entry]) -> bool {
    fn key(entry: &Entry) -> (&str, Operation, &str) {
        (&entry.manager, entry.operation, &entry.subresource)
    }
    before.len() == after.len()
        && before.iter().all(|entry| after.iter().any(|other| key(other) == key(entry) && other.fields == entry.fields))
}
