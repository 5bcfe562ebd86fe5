//! Ownership after a create, an update or a plain patch.

use apimachinery::{
    object::Object,
    value::Struct,
    view::{Unstructured, View as _},
};

use super::compare::compare;
use super::{Entry, FieldSet, Operation, Writer, entries_of, is_reset, read, strip, write};

/// More managers by update than this are merged into one, oldest first, so that ownership stays bounded.
const UPDATE_MANAGERS_MAX: usize = 10;
/// The manager that the oldest are merged into.
const ANCIENT: &str = "ancient-changes";

/// Brings `metadata.managedFields` of `new` up to date after `writer` turned `live` into it.
///
/// Entries in `new` are taken where they can be read and the write is to the object itself, so that clients may edit
/// them; a single empty entry forgets them all.
pub fn update(writer: &Writer<'_>, live: Option<&Object>, new: &mut Object) {
    let empty = Struct::new(new.body.ty());
    let mut changes = compare(live.map_or(&empty, |live| &live.body), &new.body);
    for set in [&mut changes.added, &mut changes.modified, &mut changes.removed] {
        strip(set, writer.ignored);
    }
    if let Some(live) = live
        && changes.are_none()
        && keeps_ownership(writer, live, new)
    {
        return;
    }
    let mut entries = current(writer, live, new);
    // Whose fields nobody owned has no owners until somebody applies.
    if live.is_some() && entries.is_empty() {
        return write(new, entries);
    }
    let own = entries.iter().position(|entry| entry.continues(writer, Operation::Update));
    changes.take_from(entries.iter_mut().enumerate().filter_map(|(at, entry)| (Some(at) != own).then_some(entry)));
    let takes = !changes.added.is_empty() || !changes.modified.is_empty();
    match own.map(|at| &mut entries[at]) {
        Some(entry) => {
            entry.give_up(&changes.removed);
            entry.take_over(&changes.added);
            entry.take_over(&changes.modified);
            if takes {
                entry.time = writer.now.into();
            }
        }
        None if takes => entries.push(Entry::new(writer, Operation::Update, changes.added.union(&changes.modified))),
        None => {}
    }
    entries.retain(|entry| !entry.fields.is_empty());
    cap(&mut entries);
    write(new, entries);
}

/// Whether a write without changes leaves ownership as it is; then it is copied unread.
fn keeps_ownership(writer: &Writer<'_>, live: &Object, new: &mut Object) -> bool {
    let owners = entries_of(live);
    let given = entries_of(new);
    if given == owners {
        return true;
    }
    if given.is_set() && writer.subresource.is_empty() {
        return false;
    }
    Unstructured::edit(new).metadata().managed_fields().copy_from(*owners);
    true
}

/// The entries to start from.
fn current(writer: &Writer<'_>, live: Option<&Object>, new: &Object) -> Vec<Entry> {
    let of_live = || live.and_then(read).unwrap_or_default();
    if !writer.subresource.is_empty() {
        return of_live();
    }
    if is_reset(new) {
        return vec![];
    }
    read(new).filter(|entries| !entries.is_empty()).unwrap_or_else(of_live)
}

/// Merges the oldest managers by update into one per API version until few enough are left.
fn cap(entries: &mut Vec<Entry>) {
    let updates = |entries: &[Entry]| entries.iter().filter(|entry| entry.operation == Operation::Update).count();
    if updates(entries) <= UPDATE_MANAGERS_MAX {
        return;
    }
    entries.sort_by(|a, b| (a.operation, &a.time, &a.manager).cmp(&(b.operation, &b.time, &b.manager)));
    let mut surplus = updates(entries) - UPDATE_MANAGERS_MAX;
    // The entries that stay, each with those that are merged into it.
    let mut buckets: Vec<(Entry, Vec<Entry>)> = vec![];
    for entry in entries.drain(..) {
        let is_older = |older: &Entry| older.operation == Operation::Update && older.api_version == entry.api_version;
        match buckets.iter().position(|(older, _)| is_older(older)) {
            Some(older) if surplus > 0 && entry.operation == Operation::Update => {
                surplus -= 1;
                buckets[older].1.push(entry);
            }
            _ => buckets.push((entry, vec![])),
        }
    }
    for (mut bucket, merged) in buckets {
        if let Some(last) = merged.last() {
            let sets: Vec<&FieldSet> = merged.iter().chain([&bucket]).map(|entry| &entry.fields).collect();
            let fields = FieldSet::union_of(&sets);
            bucket.set_fields(fields);
            bucket.manager = ANCIENT.into();
            bucket.subresource = Box::default();
            bucket.time.clone_from(&last.time);
        }
        entries.push(bucket);
    }
}
