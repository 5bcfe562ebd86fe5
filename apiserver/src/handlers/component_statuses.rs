//! `componentstatuses`: the health of the control plane's components, computed on request.

use api::status::Status;
use apimachinery::{
    Object,
    stored::StoredObject,
    view::{View as _, core::v1::ComponentStatus},
};
use axum::response::Response;
use http::StatusCode;

use crate::{
    error::Result,
    registry::storage::read::{About, Page, Selection},
    request::options::ListOptions,
    response::{
        encode::{self, Show},
        headers::respond,
    },
    rest::context::RequestContext,
};

/// The parts under upstream's names. Scheduler and controllers run in the master that leads: with a leader there are
/// both.
const COMPONENTS: [(&str, &str); 3] = [
    ("controller-manager", "no master leads"),
    ("etcd-0", "no leader of the store is known"),
    ("scheduler", "no master leads"),
];

pub(crate) fn get(context: &RequestContext) -> Result<Response> {
    let options = ListOptions::parse(context.query(), false)?;
    let show = Show::parse(&options.include_object, context.encoding)?;
    let (revision, objects) = all(context)?;
    let found = objects.into_iter().find(|object| *object.header().name == *context.name());
    let found = found.ok_or_else(|| context.not_found())?;
    let body = encode::one(&context.resource, &found, revision, context.encoding, show)?;
    Ok(respond(StatusCode::OK, context.encoding, body.into()))
}

pub(crate) async fn list(context: &RequestContext) -> Result<Response> {
    let options = ListOptions::parse(context.query(), false)?;
    let show = Show::parse(&options.include_object, context.encoding)?;
    let selection = Selection::parse(&context.resource, &options)?;
    let (revision, mut objects) = all(context)?;
    objects.retain(|object| selection.matches(object));
    let page = Page { about: About::last(revision), objects };
    let (body, _) = encode::list(&context.resource, page, context.encoding, show, false).await?;
    Ok(respond(StatusCode::OK, context.encoding, body))
}

/// All parts, with the revision that the local replica has.
fn all(context: &RequestContext) -> Result<(i64, Vec<StoredObject>)> {
    let storage = &context.server.storage;
    let revision = storage.view().revision();
    let healthy = storage.store().leadership().borrow().leader.is_some();
    let make = |(name, trouble): &(&str, &str)| -> Result<StoredObject> {
        let kind = context.resource.kind;
        let mut object = Object::new(&kind.api_version(), kind.kind, kind.ty);
        let mut component = ComponentStatus::edit(&mut object);
        component.metadata().name().set(*name);
        component.conditions().push_with(|condition| {
            condition.type_().set("Healthy");
            condition.status().set(if healthy { "True" } else { "False" });
            condition.message().set(if healthy { "ok" } else { *trouble });
        });
        Ok(StoredObject::parse(&apimachinery::stored::value(&mut object), revision, kind.field_paths)
            .map_err(Status::internal)?)
    };
    Ok((revision, COMPONENTS.iter().map(make).collect::<Result<_>>()?))
}
