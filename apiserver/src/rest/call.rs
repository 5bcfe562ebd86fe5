//! An authorized request for a resource, with everything that its handler needs.

use std::sync::Arc;

use api::{
    Object,
    env::{Planted, Surroundings},
    kind::Subresource,
    status::Status,
};
use axum::response::Response;
use bytes::Bytes;
use http::{StatusCode, request::Parts};

use crate::{
    access::authorization::Attributes,
    admission::{Change, Operation, dynamic::hooks::Hooks},
    error::{Error, Result},
    registry::resource::Resource,
    request::{
        info::RequestInfo,
        negotiation::Encoding,
        user::{API_SERVER, Fence, UserInfo},
    },
    response::{
        encode::{self, Raw, Show},
        headers,
        warnings::Warnings,
    },
    server::Server,
};

/// A request on its way.
pub(crate) struct Call {
    pub(crate) server: Arc<Server>,
    pub(crate) info: RequestInfo,
    pub(crate) parts: Parts,
    pub(crate) user: Arc<UserInfo>,
    pub(crate) resource: Arc<Resource>,
    pub(crate) subresource: Option<&'static Subresource>,
    pub(crate) encoding: Encoding,
    pub(crate) warnings: Warnings,
}

impl Call {
    /// The query's text.
    pub(crate) fn query(&self) -> &str {
        self.parts.uri.query().unwrap_or_default()
    }

    /// The namespace of the objects; empty for cluster-scoped ones, whatever the URL says.
    pub(crate) fn namespace(&self) -> &str {
        if self.resource.kind.is_namespaced() { &self.info.namespace } else { "" }
    }

    /// A write of this request, as the memory budget sees it.
    pub(crate) fn write_of<'a>(&'a self, namespace: &'a str, name: &'a str) -> crate::registry::memory::Write<'a> {
        let (user, resource, subresource) = (&*self.user, &*self.resource, self.info.subresource.as_str());
        crate::registry::memory::Write {
            user,
            is_control_plane: self.fence().is_some(),
            resource,
            subresource,
            namespace,
            name,
        }
    }

    /// Tells the client something beside the answer.
    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.warnings.add(text);
    }

    pub(crate) fn not_found(&self) -> Error {
        Status::not_found(self.resource.kind.resource(), &self.info.name).into()
    }

    /// The object's present state; the latest one when `fresh`.
    pub(crate) async fn load(&self, name: &str, fresh: bool) -> Result<Option<Live>> {
        self.load_in(self.namespace(), name, fresh).await
    }

    /// The same of an object in another namespace.
    pub(crate) async fn load_in(&self, namespace: &str, name: &str, fresh: bool) -> Result<Option<Live>> {
        let storage = &self.server.storage;
        if fresh {
            storage.barrier().await?;
        }
        let Some(row) = storage.view().get(self.resource.key(namespace, name).as_bytes()) else {
            return Ok(None);
        };
        let (json, revision) = (storage.text(&row)?, row.mod_revision);
        Ok(Some(Live { object: self.decode_stored(&json, revision).await?, revision, json }))
    }

    /// An object as the answer.
    pub(crate) fn answer(&self, code: StatusCode, object: Object) -> Response {
        let body = encode::object_as(&self.resource, object, self.encoding, Show::default());
        headers::whole(code, self.encoding, body, &self.parts.headers)
    }

    /// What a write left as the answer: the very bytes that are stored, where that is the form that was asked for.
    pub(crate) fn answer_written(&self, code: StatusCode, written: Written) -> Response {
        match written.raw.and_then(|raw| encode::copy(&self.resource, &raw, self.encoding)) {
            Some(body) => headers::whole(code, self.encoding, body, &self.parts.headers),
            None => self.answer(code, written.object),
        }
    }

    /// The circumstances of a change, for admission.
    pub(crate) fn change<'a>(&'a self, name: &'a str, operation: Operation, old: Option<&'a Object>) -> Change<'a> {
        Change {
            storage: &self.server.storage,
            config: &self.server.config,
            options: self.server.admission_options(),
            authorizer: &self.server.authorizer,
            keys: &self.server.keys,
            webhooks: &self.server.webhooks,
            policy_metrics: &self.server.policy_metrics,
            conversions: &self.server.conversions,
            user: &self.user,
            kind: self.resource.kind,
            subresource: &self.info.subresource,
            namespace: self.namespace(),
            name,
            operation,
            old,
            warnings: &self.warnings,
            annotations: crate::request::annotations::Annotations::of(&self.parts.extensions),
        }
    }

    /// The policies and webhooks, if any of them may match the change. The API server's own writes are exempt: a broken hook
    /// must not keep a master from becoming ready, or a CRD from being deleted. So are a node's writes of its Lease: a hook that
    /// hangs for a few seconds would make every node NotReady, and end the fenced pods.
    pub(crate) async fn hooks(&self, change: &Change<'_>) -> Result<Option<Arc<Hooks>>> {
        let is_own = self.user.name == API_SERVER && self.parts.extensions.get::<Fence>().is_some();
        if is_own || (super::heartbeat::concerns_node_leases(self) && self.user.node_name() == Some(change.name)) {
            return Ok(None);
        }
        self.server.admission.select(change).await
    }

    /// Refuses a caller who may do what the method says, but not this.
    pub(crate) async fn authorize_also(&self, verb: &str) -> Result<()> {
        let attributes = Attributes { verb, ..Attributes::from(&self.info) };
        let verdict = self.server.authorizer.decide(&self.user, &attributes).await;
        if verdict.allowed {
            return Ok(());
        }
        Err(verdict.refusal(forbidden(&self.user, &self.info, &attributes)))
    }

    /// The time of day and chance.
    pub(crate) fn surroundings(&self) -> &Surroundings {
        &self.server.config.surroundings
    }

    pub(crate) fn fence(&self) -> Option<Fence> {
        let fence = self.parts.extensions.get::<Fence>().copied();
        fence.filter(|_| !self.surroundings().has(Planted::ActUnfenced))
    }
}

/// An object as it is in the store.
pub(crate) struct Live {
    pub(crate) object: Object,
    pub(crate) revision: i64,
    pub(crate) json: Bytes,
}

/// A write that was made.
pub(crate) struct Written {
    pub(crate) object: Object,
    pub(crate) created: bool,
    /// The object as it is stored, with its revision.
    pub(super) raw: Option<Raw>,
}

/// The refusal of a caller who may not do this.
pub(crate) fn forbidden(user: &UserInfo, info: &RequestInfo, attributes: &Attributes<'_>) -> Status {
    let resource = api::status::Grouped::new(&info.group, &info.resource);
    let name = if info.is_resource { info.name.as_str() } else { "" };
    Status::forbidden(resource, name, &attributes.refusal(user))
}
