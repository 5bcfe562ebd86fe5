//! The object that a request acts on. Its storage key, its admission and its memory budget all come from this value.
//!
//! The resource and the namespace are always the authorized ones. So is the name, except in the three cases below.

use api::status::Status;
use apimachinery::{Object, stored::StoredObject};

use super::context::{Live, RequestContext};
use crate::{
    admission::{Change, Operation},
    error::{Error, Result},
    registry::memory::Write,
    request::annotations::Annotations,
};

#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    context: &'a RequestContext,
    name: &'a str,
}

impl RequestContext {
    /// The object that the request names. That of a subresource is its parent, such as the pod of a binding.
    pub(crate) fn target(&self) -> Target<'_> {
        Target { context: self, name: self.name() }
    }

    /// The object that a POST to a collection creates, with a name from its body, from `generateName` or from admission.
    pub(crate) fn new_object<'a>(&'a self, name: &'a str) -> Result<Target<'a>> {
        self.other(name, self.verb() == "create" && self.name().is_empty())
    }

    /// One of the objects that a `deletecollection` has selected.
    pub(crate) fn member<'a>(&'a self, object: &'a StoredObject) -> Result<Target<'a>> {
        let header = object.header();
        self.other(&header.name, self.verb() == "deletecollection" && *header.namespace == *self.namespace())
    }

    /// The object of a proxy, whose name in the path may have a scheme before it and a port after it.
    pub(crate) fn proxied<'a>(&'a self, name: &'a str) -> Result<Target<'a>> {
        self.other(name, self.info().subresource() == "proxy" && self.name().split(':').any(|part| part == name))
    }

    fn other<'a>(&'a self, name: &'a str, is_authorized: bool) -> Result<Target<'a>> {
        if !is_authorized {
            return Err(Status::internal(format!("the request is not authorized for the object {name:?}")).into());
        }
        Ok(Target { context: self, name })
    }
}

impl<'a> Target<'a> {
    pub(crate) fn context(self) -> &'a RequestContext {
        self.context
    }

    pub(crate) fn name(self) -> &'a str {
        self.name
    }

    pub(crate) fn key(self) -> String {
        self.context.resource.key(self.context.namespace(), self.name)
    }

    pub(crate) fn not_found(self) -> Error {
        Status::not_found(self.context.resource.kind.resource(), self.name).into()
    }

    /// The object as the local replica has it, not decoded.
    pub(crate) fn stored(self) -> Result<Option<StoredObject>> {
        let storage = &self.context.server.storage;
        storage.get_in(&storage.view(), &self.context.resource, self.context.namespace(), self.name)
    }

    /// The object's present state; the latest one when `fresh`.
    pub(crate) async fn load(self, fresh: bool) -> Result<Option<Live>> {
        let storage = &self.context.server.storage;
        if fresh {
            storage.barrier().await?;
        }

        let Some(row) = storage.view().get(self.key().as_bytes()) else { return Ok(None) };
        let json = storage.text(&row)?;
        let object = self.context.decode_stored(&json, row.mod_revision).await?;
        Ok(Some(Live { object, revision: row.mod_revision, json }))
    }

    /// The object's latest state, or 404.
    pub(crate) async fn latest(self) -> Result<Live> {
        self.load(true).await?.ok_or_else(|| self.not_found())
    }

    /// A write of the object, as the memory budget sees it.
    pub(crate) fn write(self) -> Write<'a> {
        let context = self.context;
        Write {
            user: context.user(),
            is_control_plane: context.fence().is_some(),
            resource: &context.resource,
            subresource: context.info().subresource(),
            namespace: context.namespace(),
            name: self.name,
        }
    }

    /// The circumstances of a change, for admission.
    pub(crate) fn change(self, operation: Operation, old: Option<&'a Object>) -> Change<'a> {
        let context = self.context;
        let server = &context.server;
        Change {
            storage: &server.storage,
            config: &server.config,
            authorizer: &server.authorizer,
            keys: &server.keys,
            webhooks: &server.webhooks,
            policy_metrics: &server.policy_metrics,
            conversions: &server.conversions,
            user: context.user(),
            kind: context.resource.kind,
            subresource: context.info().subresource(),
            namespace: context.namespace(),
            name: self.name,
            authorized_name: context.name(),
            operation,
            old,
            warnings: &context.warnings,
            annotations: Annotations::of(context.extensions()),
        }
    }
}
