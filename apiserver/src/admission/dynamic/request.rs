//! A request that a policy or webhook may match, and the attributes that these see of it.

use std::{
    borrow::Cow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use api::{kind::Kind, status::Status};
use apimachinery::{Object, stored::StoredObject, view};
use serde_json::{Map, Value, json};

use super::hooks::Hooks;
use crate::{
    access::fields::{is_empty, user_info},
    admission::{Change, Operation},
    error::Result,
    request::{
        options::{DeleteOptions, Propagation},
        query::Query,
    },
};

/// The options of the operation.
#[derive(Clone, Copy)]
pub(crate) enum Options<'a> {
    /// Of a create, update or patch: its query.
    Write(&'a Query),
    /// Of a deletion.
    Delete(&'a DeleteOptions),
    /// A connection has none: its parameters are the object.
    Connect,
}

/// Whether an attempt to write has passed a read barrier. Until it has, its errors are not final: it is repeated.
pub(crate) struct Freshness {
    fresh: AtomicBool,
    /// The storage key that was read and its revision, 0 if absent.
    read: Option<(String, i64)>,
}

impl Freshness {
    /// `read` is the storage key from which the attempt started and its revision, 0 if absent.
    pub(crate) fn new(fresh: bool, read: Option<(String, i64)>) -> Self {
        Self { fresh: AtomicBool::new(fresh), read }
    }

    /// True if errors are final.
    pub(crate) fn is_fresh(&self) -> bool {
        self.fresh.load(Ordering::Relaxed)
    }
}

/// One attempt of a request. `change.old` has the kind of the request's body, such as Scale.
pub(crate) struct Request<'a> {
    pub change: Change<'a>,
    pub hooks: Arc<Hooks>,
    pub options: Options<'a>,
    pub freshness: &'a Freshness,
}

impl Request<'_> {
    /// Makes this attempt's errors final, so that no webhook is called twice because the local replica might lag. Fails
    /// if it did lag; the attempt is then repeated.
    pub(crate) async fn settle(&self) -> Result<()> {
        let (storage, freshness) = (self.change.storage, self.freshness);
        if freshness.is_fresh() {
            return Ok(());
        }
        storage.barrier().await?;
        if let Some((key, revision)) = &freshness.read
            && storage.view().get(key.as_bytes()).map_or(0, |row| row.mod_revision) != *revision
        {
            return Err(Status::modified(self.change.kind.resource(), self.change.name).into());
        }
        freshness.fresh.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether nothing will be stored.
    pub(crate) fn is_dry_run(&self) -> bool {
        match self.options {
            Options::Write(query) => query.is_dry_run(),
            Options::Delete(options) => options.dry_run,
            Options::Connect => false,
        }
    }

    /// As in Kubernetes, a request for a Namespace is in that namespace.
    pub(crate) fn namespace_name(&self) -> &str {
        let kind = self.change.kind;
        if kind.group.is_empty() && kind.plural == "namespaces" { self.change.name } else { self.change.namespace }
    }

    /// The request's namespace, if it has one. Absence is believed only after a barrier.
    pub(crate) async fn namespace(&self) -> Result<Option<Arc<StoredObject>>> {
        let name = self.namespace_name();
        if name.is_empty() {
            return Ok(None);
        }
        self.change.require_namespace(name).await.map(Some)
    }

    /// A 403 that names the object.
    pub(crate) fn forbidden(&self, object: Option<&Object>, why: &str) -> Status {
        let metadata = view::metadata(object);
        let names = [self.change.name, metadata.name(), metadata.generate_name()];
        let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown");
        Status::forbidden(self.change.kind.resource(), name, why)
    }

    /// The group, version and kind of the request's body when its resource has the version of `kind`.
    pub(crate) fn body_kind(&self, kind: &'static Kind) -> (&'static str, &'static str, &'static str) {
        match kind.subresource(self.change.subresource) {
            Some(own) if !own.version.is_empty() => (own.group, own.version, own.kind),
            Some(own) => (kind.group, kind.version, own.kind_in(kind)),
            None => (kind.group, kind.version, kind.kind),
        }
    }

    /// Converts the request's body or old object between two versions of its resource.
    pub(crate) async fn convert<'o>(
        &self,
        object: &'o Object,
        from: &'static Kind,
        to: &'static Kind,
    ) -> Result<Cow<'o, Object>> {
        // A Scale, for example, is the same in all versions.
        if std::ptr::eq(from, to) || *object.kind != *from.kind {
            return Ok(Cow::Borrowed(object));
        }
        let mut converted = match to.custom {
            Some(_) => self.change.conversions.convert(object.clone(), to).await?,
            None => to.from_stored(from.to_stored(object.clone())),
        };
        to.default(&mut converted);
        Ok(Cow::Owned(converted))
    }

    /// Makes the result of a mutation in the version of `kind` the request's object, with defaults.
    pub(crate) async fn accept(&self, mut mutated: Object, kind: &'static Kind) -> Result<Object> {
        set_defaults(&mut mutated, kind);
        if std::ptr::eq(kind, self.change.kind) {
            return Ok(mutated);
        }
        Ok(self.convert(&mutated, kind, self.change.kind).await?.into_owned())
    }

    /// The object and the old object in the version of `kind`.
    pub(crate) async fn objects<'o>(
        &'o self,
        object: Option<&'o Object>,
        kind: &'static Kind,
    ) -> Result<[Option<Cow<'o, Object>>; 2]> {
        let mut converted = [None, None];
        for (slot, object) in converted.iter_mut().zip([object, self.change.old]) {
            if let Some(object) = object {
                *slot = Some(self.convert(object, self.change.kind, kind).await?);
            }
        }
        Ok(converted)
    }

    /// The AdmissionRequest without `uid`, `object` and `oldObject`, for a hook that matched the version of `kind`.
    pub(crate) fn attributes(&self, kind: &'static Kind) -> Map<String, Value> {
        let change = &self.change;
        let of_body = |kind| {
            let (group, version, kind) = self.body_kind(kind);
            json!({"group": group, "version": version, "kind": kind})
        };
        let of_resource = |kind: &Kind| json!({"group": kind.group, "version": kind.version, "resource": kind.plural});
        let mut attributes = present([
            ("kind", of_body(kind)),
            ("resource", of_resource(kind)),
            ("subResource", json!(change.subresource)),
            ("requestKind", of_body(change.kind)),
            ("requestResource", of_resource(change.kind)),
            ("requestSubResource", json!(change.subresource)),
            ("name", json!(change.name)),
            ("namespace", json!(self.namespace_name())),
            ("operation", json!(change.operation.name())),
            ("dryRun", json!(self.is_dry_run())),
        ]);
        attributes.insert("userInfo".to_owned(), user_info(change.user));
        attributes.insert("options".to_owned(), self.options_json());
        attributes
    }

    fn options_json(&self) -> Value {
        let (kind, mut options) = match self.options {
            Options::Connect => return Value::Null,
            Options::Write(query) => {
                let named = ["fieldManager", "fieldValidation"].map(|key| (key, json!(query.text(key))));
                let kind = if self.change.operation == Operation::Create { "CreateOptions" } else { "UpdateOptions" };
                (kind, present(named))
            }
            Options::Delete(options) => ("DeleteOptions", delete_options(options)),
        };
        options.extend(present([
            ("kind", json!(kind)),
            ("apiVersion", json!("meta.k8s.io/v1")),
            ("dryRun", json!(self.is_dry_run().then_some(["All"]))),
        ]));
        Value::Object(options)
    }
}

/// Fills in the defaults of a request's body in the version of `kind`. A Scale, for example, has none.
pub(super) fn set_defaults(body: &mut Object, kind: &Kind) {
    if *body.kind == *kind.kind {
        kind.default(body);
    }
}

fn delete_options(options: &DeleteOptions) -> Map<String, Value> {
    let propagation = options.propagation.map(|propagation| match propagation {
        Propagation::Orphan => "Orphan",
        Propagation::Background => "Background",
        Propagation::Foreground => "Foreground",
    });
    let given = &options.preconditions;
    let preconditions = present([("uid", json!(given.uid)), ("resourceVersion", json!(given.resource_version))]);
    present([
        ("gracePeriodSeconds", json!(options.grace_period_seconds)),
        ("preconditions", Value::Object(preconditions)),
        ("propagationPolicy", json!(propagation)),
    ])
}

/// The fields that are not empty.
fn present(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Map<String, Value> {
    fields.into_iter().filter(|(_, value)| !is_empty(value)).map(|(key, value)| (key.to_owned(), value)).collect()
}
