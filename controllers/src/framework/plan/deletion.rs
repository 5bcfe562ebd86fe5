//! The deletion of one object. It has a reason, and applies only to the object as the controller saw it.

use std::borrow::Cow;

use apimachinery::stored::StoredObject;
use apimachinery::view;
use client::{Key, Resource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::{Action, PlannedRequest, key_of};
use crate::meta::{self, Object, Strings};

/// See the module's documentation.
#[derive(Debug)]
pub struct Deletion {
    /// Of which resource.
    pub resource: Resource,
    /// The object as it was when its deletion was decided.
    pub observed: Observed,
    /// Why it is deleted, for the log. It continues "because".
    pub reason: Cow<'static, str>,
    /// What must not have changed since then.
    pub precondition: DeletePrecondition,
    /// Seconds of grace; `None` is the object's own.
    pub grace_seconds: Option<i64>,
    /// What becomes of its dependents.
    pub propagation: Propagation,
}

/// One revision of an object.
#[derive(Debug)]
pub struct Observed {
    /// Its namespace and name.
    pub key: Key,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    labels: Strings,
    /// The UIDs of its owners.
    owners: Vec<String>,
}

/// Which changes of an object cancel its deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletePrecondition {
    /// Any change.
    Revision,
    /// A change of its labels or owners.
    Ownership,
}

/// A propagation policy. The variants have the API's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Propagation {
    /// The dependents are deleted afterwards.
    Background,
    /// The dependents are deleted first.
    Foreground,
    /// The dependents stay.
    Orphan,
}

impl Deletion {
    /// Deletes this revision of the object, with its own grace period. Its dependents follow in the background.
    pub(crate) fn new(resource: Resource, object: impl Into<Observed>, reason: impl Into<Cow<'static, str>>) -> Self {
        Self {
            resource,
            observed: object.into(),
            reason: reason.into(),
            precondition: DeletePrecondition::Revision,
            grace_seconds: None,
            propagation: Propagation::Background,
        }
    }

    /// Like [`Self::new`], for a typed object.
    pub(crate) fn of<T: Object>(object: &T, reason: impl Into<Cow<'static, str>>) -> Self {
        Self::new(T::resource(), object.meta(), reason)
    }

    /// For a running pod or Job. Its status can change faster than a cache follows, which must not keep it alive.
    pub(crate) fn while_owned_as_observed(self) -> Self {
        Self { precondition: DeletePrecondition::Ownership, ..self }
    }

    pub(crate) fn with_grace_seconds(self, grace_seconds: Option<i64>) -> Self {
        Self { grace_seconds, ..self }
    }

    pub(crate) fn with_propagation(self, propagation: Propagation) -> Self {
        Self { propagation, ..self }
    }
}

impl Observed {
    /// Whether the same controllers own and select both revisions.
    pub(crate) fn has_same_ownership(&self, other: &Self) -> bool {
        self.labels == other.labels && self.owners == other.owners
    }
}

impl From<&StoredObject> for Observed {
    fn from(object: &StoredObject) -> Self {
        let header = object.header();
        Self {
            key: Key::of(object),
            uid: header.uid.to_string(),
            resource_version: object.revision().to_string(),
            labels: header.labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            owners: header.owner_references.iter().map(|owner| owner.uid.to_string()).collect(),
        }
    }
}

impl From<&ObjectMeta> for Observed {
    fn from(metadata: &ObjectMeta) -> Self {
        Self {
            key: meta::key(metadata),
            uid: metadata.uid.clone().unwrap_or_default(),
            resource_version: metadata.resource_version.clone().unwrap_or_default(),
            labels: metadata.labels.clone().unwrap_or_default(),
            owners: metadata.owner_references.iter().flatten().map(|owner| owner.uid.clone()).collect(),
        }
    }
}

impl From<&Value> for Observed {
    fn from(object: &Value) -> Self {
        let metadata = view::metadata(object);
        Self {
            key: key_of(metadata),
            uid: metadata.uid().to_owned(),
            resource_version: metadata.resource_version().to_owned(),
            labels: metadata.labels().iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            owners: metadata.owner_references().iter().map(|owner| owner.uid().to_owned()).collect(),
        }
    }
}

impl From<Deletion> for PlannedRequest {
    fn from(deletion: Deletion) -> Self {
        Action::Delete(deletion).into()
    }
}
