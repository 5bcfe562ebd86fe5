//! Field management: maintains `metadata.managedFields` on every write.
//!
//! [`update`] handles create, update and plain patches: the writer takes ownership of what it changed. [`apply`] is
//! server-side apply: the writer owns what it lists, removes what it stopped listing unless another manager owns it,
//! and gets a conflict when it changes another manager's field. Lists and maps are atomic, sets or keyed, as the schema
//! says. Entries of other API versions are left unchanged.

use apimachinery::{
    codec::json,
    object::Object,
    value::{Node, Struct},
    view::{self, List, Unstructured, View as _, meta::v1::ManagedFieldsEntry},
};

mod apply;
mod compare;
mod field_set;
mod last_applied;
mod merge;
mod mutation;
mod open;
mod path_element;
mod update;

pub use apply::{Applied, ApplyError, apply, keep_times_if_unchanged};
pub use field_set::{Error as FieldsV1Error, FieldSet};
pub use last_applied::renew_last_applied;
pub use mutation::merge_configuration;
pub use path_element::{PathElement, Scalar};
pub use update::update;

/// Fields of the metadata that nobody owns.
const UNOWNED_METADATA: [&str; 8] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.creationTimestamp",
    "metadata.selfLink",
    "metadata.uid",
    "metadata.generation",
    "metadata.managedFields",
    "metadata.resourceVersion",
];

/// How a manager came by its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// By server-side apply.
    Apply,
    /// By any other write.
    Update,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }
}

/// Who writes, and what of the object the write cannot change.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The field manager.
    pub manager: &'a str,
    /// The API version written to, as in `apps/v1`.
    pub api_version: &'a str,
    /// The subresource written to; empty for the object itself.
    pub subresource: &'a str,
    /// The current time, RFC 3339 in seconds.
    pub now: &'a str,
    /// Dotted paths that this endpoint ignores, such as `status` for the object itself.
    pub ignored: &'a [&'a str],
}

/// One manager's part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    manager: Box<str>,
    operation: Operation,
    api_version: Box<str>,
    subresource: Box<str>,
    time: Box<str>,
    fields: FieldSet,
    /// The text that `fields` was read from, for as long as it is unchanged.
    text: Option<Box<str>>,
}

impl Entry {
    fn new(writer: &Writer<'_>, operation: Operation, fields: FieldSet) -> Self {
        Self {
            manager: writer.manager.into(),
            operation,
            api_version: writer.api_version.into(),
            subresource: writer.subresource.into(),
            time: writer.now.into(),
            fields,
            text: None,
        }
    }

    /// Whether the entry is the one that `writer` continues. An applier keeps its entry across API versions.
    fn continues(&self, writer: &Writer<'_>, operation: Operation) -> bool {
        *self.manager == *writer.manager
            && self.operation == operation
            && *self.subresource == *writer.subresource
            && (operation == Operation::Apply || *self.api_version == *writer.api_version)
    }

    fn set_fields(&mut self, fields: FieldSet) {
        if self.fields != fields {
            self.fields = fields;
            self.text = None;
        }
    }

    /// Gives up the paths of a set.
    fn give_up(&mut self, lost: &FieldSet) {
        if self.fields.meets(lost) {
            self.set_fields(self.fields.difference(lost));
        }
    }

    /// Takes over the paths of a set.
    fn take_over(&mut self, taken: &FieldSet) {
        if !self.fields.contains(taken) {
            self.set_fields(self.fields.union(taken));
        }
    }

    /// What entries are sorted by.
    fn place(&self) -> (Operation, &str, &str, &str, &str) {
        (self.operation, &self.time, &self.manager, &self.api_version, &self.subresource)
    }
}

fn entries_of(object: &Object) -> List<'_, ManagedFieldsEntry<'_>> {
    view::metadata(object).managed_fields()
}

fn remove_entries(object: &mut Object) {
    Unstructured::edit(object).metadata().managed_fields().unset();
}

/// Reads the entries; `None` if one of them cannot be read.
fn read(object: &Object) -> Option<Vec<Entry>> {
    entries_of(object).iter().map(read_entry).collect()
}

fn read_entry(entry: ManagedFieldsEntry<'_>) -> Option<Entry> {
    let operation = match entry.operation() {
        "Apply" => Operation::Apply,
        "Update" => Operation::Update,
        _ => return None,
    };
    let text = entry.fields_v1().as_node().and_then(Node::as_raw).unwrap_or("{}");
    Some(Entry {
        manager: entry.manager().into(),
        operation,
        api_version: entry.api_version().into(),
        subresource: entry.subresource().into(),
        time: entry.time().text().into(),
        fields: FieldSet::parse(text).ok()?,
        text: Some(text.into()),
    })
}

/// Whether the caller asked to forget all ownership: a single empty entry.
fn is_reset(object: &Object) -> bool {
    let entries = entries_of(object).as_node().map_or(&[][..], Node::items);
    matches!(entries, [Node::Struct(entry)] if entry.is_empty())
}

/// Writes the entries in upstream's order: appliers first, then by time, manager, version and subresource.
fn write(object: &mut Object, mut entries: Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    entries.sort_by(|a, b| a.place().cmp(&b.place()));
    if entries.is_empty() {
        return remove_entries(object);
    }
    let entries: Vec<Struct> = entries.into_iter().map(write_entry).collect();
    Unstructured::edit(object).metadata().managed_fields().set(entries);
}

fn write_entry(entry: Entry) -> Struct {
    let text = entry.text.unwrap_or_else(|| json::compact(&entry.fields.to_json()));
    let mut node = Struct::new(ManagedFieldsEntry::TYPE);
    let mut written = ManagedFieldsEntry::edit(&mut node);
    written.manager().set(entry.manager);
    written.operation().set(entry.operation.name());
    written.api_version().set(entry.api_version);
    if !entry.time.is_empty() {
        written.time().set(entry.time);
    }
    written.fields_type().set("FieldsV1");
    written.fields_v1().set(Node::Raw(text));
    if !entry.subresource.is_empty() {
        written.subresource().set(entry.subresource);
    }
    node
}

/// Takes out of a set what nobody owns and what the endpoint ignores.
fn strip(set: &mut FieldSet, ignored: &[&str]) {
    set.remove_member("metadata");
    for path in UNOWNED_METADATA.iter().chain(ignored) {
        set.remove_tree(path);
    }
}

#[cfg(test)]
mod tests;
