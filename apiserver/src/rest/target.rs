//! The object that a call acts on. Its storage key, its admission and its memory budget all come from this value.
//!
//! The resource and the namespace are always the authorized ones. So is the name, except in the three cases below.

use api::{Object, status::Status, stored::StoredObject};

use super::call::{Call, Live};
use crate::{
    admission::{Change, Operation},
    error::{Error, Result},
    registry::memory::Write,
    request::annotations::Annotations,
};

#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    call: &'a Call,
    name: &'a str,
}

impl Call {
    /// The object that the request names. That of a subresource is its parent, such as the pod of a binding.
    pub(crate) fn target(&self) -> Target<'_> {
        Target { call: self, name: self.name() }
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
        Ok(Target { call: self, name })
    }
}

impl<'a> Target<'a> {
    pub(crate) fn call(self) -> &'a Call {
        self.call
    }

    pub(crate) fn name(self) -> &'a str {
        self.name
    }

    pub(crate) fn key(self) -> String {
        self.call.resource.key(self.call.namespace(), self.name)
    }

    pub(crate) fn not_found(self) -> Error {
        Status::not_found(self.call.resource.kind.resource(), self.name).into()
    }

    /// The object as the local replica has it, not decoded.
    pub(crate) fn stored(self) -> Result<Option<StoredObject>> {
        let storage = &self.call.server.storage;
        storage.get_in(&storage.view(), &self.call.resource, self.call.namespace(), self.name)
    }

    /// The object's present state; the latest one when `fresh`.
    pub(crate) async fn load(self, fresh: bool) -> Result<Option<Live>> {
        let storage = &self.call.server.storage;
        if fresh {
            storage.barrier().await?;
        }

        let Some(row) = storage.view().get(self.key().as_bytes()) else { return Ok(None) };
        let json = storage.text(&row)?;
        let object = self.call.decode_stored(&json, row.mod_revision).await?;
        Ok(Some(Live { object, revision: row.mod_revision, json }))
    }

    /// The object's latest state, or 404.
    pub(crate) async fn latest(self) -> Result<Live> {
        self.load(true).await?.ok_or_else(|| self.not_found())
    }

    /// A write of the object, as the memory budget sees it.
    pub(crate) fn write(self) -> Write<'a> {
        let call = self.call;
        Write {
            user: call.user(),
            is_control_plane: call.fence().is_some(),
            resource: &call.resource,
            subresource: call.info().subresource(),
            namespace: call.namespace(),
            name: self.name,
        }
    }

    /// The circumstances of a change, for admission.
    pub(crate) fn change(self, operation: Operation, old: Option<&'a Object>) -> Change<'a> {
        let call = self.call;
        let server = &call.server;
        Change {
            storage: &server.storage,
            config: &server.config,
            options: server.admission_options(),
            authorizer: &server.authorizer,
            keys: &server.keys,
            webhooks: &server.webhooks,
            policy_metrics: &server.policy_metrics,
            conversions: &server.conversions,
            user: call.user(),
            kind: call.resource.kind,
            subresource: call.info().subresource(),
            namespace: call.namespace(),
            name: self.name,
            authorized_name: call.name(),
            operation,
            old,
            warnings: &call.warnings,
            annotations: Annotations::of(call.extensions()),
        }
    }
}
