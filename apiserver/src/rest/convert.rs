//! A request's reads and writes of custom resources whose CRD has a conversion webhook.
//!
//! The garbage collector, the namespace controller and the CRD finalizer need only metadata. Their requests never call the
//! webhook, so one that is broken or already uninstalled does not block them.

use std::sync::Arc;

use apimachinery::{Object, stored::StoredObject};
use bytes::Bytes;

use super::context::RequestContext;
use crate::{
    access::authorization::authorized::Authorized,
    error::Result,
    registry::{
        resource::Resource,
        storage::read::{Page, Selection},
    },
    remote::conversion::{self, Converter},
    request::{negotiation::Target, options::ListOptions, user::Fence},
    response::encode,
    server::Server,
};

/// True for a controller's deletion or patch of an object, which stays in the version that it is stored in.
fn keeps_version(request: &Authorized) -> bool {
    let info = request.info();
    matches!(info.verb(), "delete" | "patch")
        && info.subresource().is_empty()
        && request.extensions().get::<Fence>().is_some()
}

/// The resource that serves a request: the one in its URL, unless the request keeps the object's stored version.
pub(crate) fn resource(server: &Server, request: &Authorized, asked: Arc<Resource>) -> Result<Arc<Resource>> {
    let Some(converter) = server.conversions.of(asked.kind)?.filter(|_| keeps_version(request)) else {
        return Ok(asked);
    };
    match server.storage.view().get(asked.key(request.info().namespace(), request.info().name()).as_bytes()) {
        Some(row) => Ok(converter.version_of(&server.storage.text(&row)?)?.clone()),
        None => Ok(asked),
    }
}

impl RequestContext {
    /// The converter for a get, list or watch, if one is needed.
    pub(crate) fn converter_for_reading(&self) -> Result<Option<Arc<Converter>>> {
        let converter = self.server.conversions.of(self.resource.kind)?;
        let is_metadata = self.encoding.target == Target::PartialMetadata;
        Ok(converter.filter(|_| !is_metadata || self.extensions().get::<Fence>().is_none()))
    }

    /// Decodes a stored object in the request's version.
    pub(crate) async fn decode_stored(&self, json: &[u8], revision: i64) -> Result<Object> {
        match self.server.conversions.of(self.resource.kind)? {
            Some(converter) => Box::pin(converter.decode(json, revision, self.resource.kind)).await,
            None => encode::decode_text(&self.resource, json, revision),
        }
    }

    /// A stored object with the fields of the request's version.
    pub(crate) async fn converted(&self, stored: StoredObject) -> Result<StoredObject> {
        let Some(converter) = self.converter_for_reading()? else { return Ok(stored) };
        let mut converted = Box::pin(converter.convert_stored(vec![stored.clone()], self.resource.kind)).await?;
        Ok(converted.pop().unwrap_or(stored))
    }

    /// A page of the request's collection, in the request's version.
    pub(crate) async fn page(&self, options: &ListOptions, selection: &Selection) -> Result<Page> {
        let (server, resource) = (&self.server, &self.resource);
        let Some(converter) = self.converter_for_reading()? else {
            return server.list(resource, self.namespace(), options, selection).await;
        };
        let preselection = conversion::preselection(resource, selection);
        let page = server.list(resource, self.namespace(), options, &preselection).await?;
        Box::pin(converter.page(page, resource.kind, selection)).await
    }

    /// The bytes to store for an object. After a conversion, `object` is what a read of them would return.
    pub(crate) async fn stored_value(&self, object: &mut Object) -> Result<Bytes> {
        let kind = self.resource.kind;
        let Some(converter) = self.server.conversions.of(kind)? else { return Ok(encode::value(kind, object)) };
        if kind.stored_as.is_none() || keeps_version(self) {
            return Ok(apimachinery::stored::value(object));
        }
        let value =
            apimachinery::stored::value(&mut Box::pin(converter.convert(object.clone(), kind.storage())).await?);
        *object = Box::pin(converter.decode(&value[1..], 0, kind)).await?;
        Ok(value)
    }
}
