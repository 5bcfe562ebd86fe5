//! The result of a reconcile: all writes with their names, numbers and reasons. The runtime only executes it.
//!
//! A plan says which writes depend on which, so that a refused write stops only those:
//!
//! | to say | write |
//! |---|---|
//! | B needs A | `plan.request(a); plan.request(b)` |
//! | A and B need the steps before, but not each other; what follows needs both | `plan.together([a, b])` |
//! | A needs the steps before, and nothing needs A | `plan.branch(a)` |
//! | A needs nothing, and nothing needs A | `plan.independent(a)` |
//!
//! A and B may be whole plans. A status that tells of a write needs that write. Any other status is independent, and reports only
//! what the caches and the last plan's [failures](super::Failures) show.
//!
//! Tests compare a plan's text form.

use std::time::Duration;

use apimachinery::stored::StoredObject;
use apimachinery::view::{self, Any, View as _};
use client::event_recorder::{Event, Severity};
use client::{Key, Resource};
use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::Value;

use super::Verb;
use crate::meta::{self, Object, at_revision};

mod burst;
mod deletion;
pub(crate) mod merge_diff;
#[cfg(test)]
mod testing;

pub(crate) use burst::Burst;
pub use deletion::{DeletePrecondition, Deletion, Observed, Propagation};

/// A decision. The default is: nothing to do.
#[derive(Debug, Default)]
pub struct Plan {
    /// They run in this order.
    pub steps: Vec<Step>,
    /// The Events to record, whatever the steps do.
    pub events: Vec<Event>,
    /// Look again after this time, though nothing changes.
    pub wake_after: Option<Duration>,
}

/// A part of a plan.
#[derive(Debug)]
pub struct Step {
    /// What it does.
    pub work: Work,
    /// How it is tied to the other steps of its list.
    pub dependence: Dependence,
}

/// How a step is tied to the other steps of its list. A list has succeeded if its links have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependence {
    /// It needs the links before it, and the links and branches after it need it.
    Link,
    /// It needs the links before it, and nothing needs it.
    Branch,
    /// It runs in any case, and nothing needs it.
    Independent,
}

/// What a step does.
#[derive(Debug)]
pub enum Work {
    /// One request.
    Request(Box<PlannedRequest>),
    /// Lists of steps that do not depend on each other. The step has succeeded if all of them have.
    Parts(Vec<Vec<Step>>, Concurrency),
}

/// How many parts of a step run at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concurrency {
    /// As many as the runtime allows.
    Together,
    /// One, then two, then four: when the first pod of a thousand is refused, the other 999 are not tried.
    SlowStart,
}

/// One request, and the Events to record about its outcome.
#[derive(Debug)]
pub struct PlannedRequest {
    /// The request.
    pub action: Action,
    /// Recorded when it succeeded.
    pub on_success: Option<Event>,
    /// Recorded when it failed, with the reason appended.
    pub on_failure: Option<Event>,
}

/// A request.
#[derive(Debug)]
pub enum Action {
    /// Create an object.
    Create {
        /// Of which resource.
        resource: Resource,
        /// The whole object; namespace and name are in its metadata.
        body: Value,
    },
    /// Change an object by a JSON merge patch. A `metadata.resourceVersion` in it is a condition.
    Patch {
        /// Of which resource.
        resource: Resource,
        /// Which one.
        key: Key,
        /// `status`, or empty.
        subresource: &'static str,
        /// The patch.
        patch: Value,
    },
    /// Replace a subresource.
    Put {
        /// Of which resource.
        resource: Resource,
        /// Which one.
        key: Key,
        /// Such as `finalize`.
        subresource: &'static str,
        /// The whole object.
        body: Value,
    },
    /// Delete one object, if it is still as it was seen.
    Delete(Deletion),
    /// Delete whatever a resource has in a terminating namespace.
    DeleteAll {
        /// Of which resource.
        resource: Resource,
        /// Where.
        namespace: String,
        /// The namespace's UID.
        uid: String,
    },
    /// Look at the store itself, where a stale cache must not decide. A precondition that does not hold fails as a write does.
    Confirm(Precondition),
}

impl Action {
    /// What it does, and to which resource. A precondition is no write, and has neither.
    pub(crate) fn write(&self) -> Option<(Verb, &Resource)> {
        match self {
            Self::Create { resource, .. } => Some((Verb::Create, resource)),
            Self::Patch { resource, subresource: "status", .. } => Some((Verb::UpdateStatus, resource)),
            Self::Patch { resource, .. } | Self::Put { resource, .. } => Some((Verb::Update, resource)),
            Self::Delete(Deletion { resource, .. }) | Self::DeleteAll { resource, .. } => {
                Some((Verb::Delete, resource))
            }
            Self::Confirm(_) => None,
        }
    }

    /// Creates an object.
    pub(crate) fn create<T: Object>(object: &T) -> Self {
        Self::Create { resource: T::resource(), body: merge_diff::json(object) }
    }

    /// Confirms with the API server that an object does not exist. With `uid`, another one may have its name.
    pub(crate) fn confirm_absent(resource: Resource, key: Key, uid: Option<String>) -> Self {
        Self::Confirm(Precondition::Absent { resource, key, uid })
    }

    /// A merge patch of an object.
    pub(crate) fn patch(resource: Resource, key: Key, patch: Value) -> Self {
        Self::Patch { resource, key, subresource: "", patch }
    }

    /// A merge patch of an object's `status`.
    pub(crate) fn patch_status(resource: Resource, key: Key, patch: Value) -> Self {
        Self::Patch { resource, key, subresource: "status", patch }
    }

    /// A merge patch that applies only while the object is unchanged.
    pub(crate) fn update<T: Object>(object: &T, patch: Value) -> Self {
        let metadata = object.meta();
        Self::patch(T::resource(), meta::key(metadata), at_revision(patch, metadata.resource_version.as_deref()))
    }

    /// A merge patch of `status` that applies only while the object is unchanged.
    pub(crate) fn update_status<T: Object>(object: &T, patch: Value) -> Self {
        let metadata = object.meta();
        Self::patch_status(T::resource(), meta::key(metadata), at_revision(patch, metadata.resource_version.as_deref()))
    }

    /// A merge patch that applies only while the object has the revision that a cache holds.
    pub(crate) fn update_cached(resource: Resource, object: &StoredObject, patch: Value) -> Self {
        Self::patch(resource, Key::of(object), at_revision(patch, Some(&object.revision().to_string())))
    }
}

/// What the store must hold now for the steps that need it to run.
#[derive(Debug)]
pub enum Precondition {
    /// A namespace has no object of a resource.
    Empty {
        /// Of which resource.
        resource: Resource,
        /// Where.
        namespace: String,
    },
    /// An object is gone: the API says that there is none of this name, or it is another one. No other response confirms it.
    Absent {
        /// Of which resource.
        resource: Resource,
        /// Which one.
        key: Key,
        /// Its identity; `None`: whichever has the name.
        uid: Option<String>,
    },
    /// An object exists, and is not being deleted.
    Alive {
        /// Of which resource.
        resource: Resource,
        /// Which one.
        key: Key,
        /// Its identity.
        uid: String,
    },
    /// No object names an owner.
    NoDependents {
        /// The owner's UID.
        uid: String,
    },
    /// No other object of a cluster-scoped resource has one of these values in a field that is a list of strings.
    Unclaimed {
        /// Of which resource.
        resource: Resource,
        /// The one that claims.
        by: Key,
        /// A JSON pointer.
        field: &'static str,
        /// What is claimed.
        values: Vec<String>,
    },
    /// No object of a resource uses another object: none in its namespace, or none at all if it has no namespace.
    Unused {
        /// The one that may be used.
        key: Key,
        /// Of which resource its users are.
        by: Resource,
        /// Whether an object uses the one of that key.
        uses: fn(&Value, &Key) -> bool,
    },
}

impl Plan {
    /// A plan of one step, whose parts run at the same time.
    pub(crate) fn of(parts: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let mut plan = Self::default();
        plan.together(parts);
        plan
    }

    /// Does nothing but look again after this time.
    pub(crate) fn wait(duration: Duration) -> Self {
        Self { wake_after: Some(duration), ..Self::default() }
    }

    /// Adds a request that needs the steps before it.
    pub(crate) fn request(&mut self, request: impl Into<PlannedRequest>) {
        let work = Work::Request(Box::new(request.into()));
        self.steps.push(Step { work, dependence: Dependence::Link });
    }

    /// Adds requests or plans that need the steps before them, but not each other. They run at the same time.
    pub(crate) fn together(&mut self, parts: impl IntoIterator<Item = impl Into<Self>>) {
        self.add(Dependence::Link, Concurrency::Together, parts);
    }

    /// The same, but they run by [`Concurrency::SlowStart`].
    pub(crate) fn slow_start(&mut self, parts: impl IntoIterator<Item = impl Into<Self>>) {
        self.add(Dependence::Link, Concurrency::SlowStart, parts);
    }

    /// Adds a request or a plan that needs the steps before it, and whose failure stops no step after it.
    pub(crate) fn branch(&mut self, part: impl Into<Self>) {
        self.add(Dependence::Branch, Concurrency::Together, [part]);
    }

    /// Adds a request or a plan that runs even if the steps before it fail, and whose failure stops no step after it.
    pub(crate) fn independent(&mut self, part: impl Into<Self>) {
        self.add(Dependence::Independent, Concurrency::Together, [part]);
    }

    /// Takes over the parts' Events and times to wake. Adds no step if they have no request.
    fn add(
        &mut self,
        dependence: Dependence,
        concurrency: Concurrency,
        parts: impl IntoIterator<Item = impl Into<Self>>,
    ) {
        let mut lists = Vec::new();
        for part in parts {
            let Self { steps, events, wake_after } = part.into();
            self.events.extend(events);
            if let Some(after) = wake_after {
                self.wake(after);
            }
            if !steps.is_empty() {
                lists.push(steps);
            }
        }

        if !lists.is_empty() {
            self.steps.push(Step { work: Work::Parts(lists, concurrency), dependence });
        }
    }

    /// Records a warning Event, whatever the steps do.
    pub(crate) fn warn(&mut self, about: &ObjectReference, reason: &str, message: impl Into<String>) {
        self.events.push(warning(about, reason, message));
    }

    /// Wakes at the earlier of two times.
    pub(crate) fn wake(&mut self, after: Duration) {
        self.wake_after = Some(self.wake_after.map_or(after, |before| before.min(after)));
    }
}

impl<T: Into<PlannedRequest>> From<T> for Plan {
    fn from(request: T) -> Self {
        let mut plan = Self::default();
        plan.request(request);
        plan
    }
}

impl From<Action> for PlannedRequest {
    fn from(action: Action) -> Self {
        Self { action, on_success: None, on_failure: None }
    }
}

impl PlannedRequest {
    pub(crate) fn say(mut self, event: Event) -> Self {
        self.on_success = Some(event);
        self
    }

    pub(crate) fn complain(mut self, event: Event) -> Self {
        self.on_failure = Some(event);
        self
    }
}

pub(crate) fn normal(about: &ObjectReference, reason: &str, message: impl Into<String>) -> Event {
    Event { about: about.clone(), severity: Severity::Normal, reason: reason.to_owned(), message: message.into() }
}

pub(crate) fn warning(about: &ObjectReference, reason: &str, message: impl Into<String>) -> Event {
    Event::warning(about.clone(), reason, message.into())
}

/// The key that an object's metadata or a reference gives.
pub(crate) fn key_of<'a>(metadata: impl Into<Any<'a>>) -> Key {
    let metadata = view::meta::v1::ObjectMeta::like(metadata);
    Key::new(metadata.namespace(), metadata.name())
}
