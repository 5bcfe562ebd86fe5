//! Presents a create or update to policies and webhooks, and checks what they have made of the object.

use std::sync::Arc;

use api::status::Status;
use apimachinery::{
    Object,
    view::{self, View as _, meta::v1::ObjectMeta},
};

use crate::{
    admission::{
        Change,
        dynamic::{
            hooks::Hooks,
            request::{Freshness, Options, Request},
        },
    },
    error::{Error, Result},
    registry::random,
    rest::context::RequestContext,
};

/// The body of a subresource that shows a part of the stored object as another kind.
pub(crate) trait Projection: Sync {
    /// The body that stands for `object`.
    fn project(&self, object: &Object) -> Object;
    /// Puts a changed body back.
    fn merge(&self, body: &Object, object: &mut Object) -> Result<()>;
}

/// What policies and webhooks see of a write.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// The object.
    Object,
    /// The object, which has a generated name. As in Kubernetes, mutating hooks see it without.
    Unnamed,
    /// A projection of the object.
    Projected(&'a dyn Projection),
    /// Nothing: they have admitted the request's own body already.
    Admitted,
}

/// One attempt of a write that a policy or webhook may match.
pub(super) struct Dynamic<'a> {
    context: &'a RequestContext,
    hooks: Arc<Hooks>,
    subject: Subject<'a>,
    /// The name that the client gave the object; empty if none.
    name: &'a str,
}

impl<'a> Dynamic<'a> {
    pub(super) async fn select(
        context: &'a RequestContext,
        change: &Change<'a>,
        subject: Subject<'a>,
    ) -> Result<Option<Self>> {
        if matches!(subject, Subject::Admitted) {
            return Ok(None);
        }
        let name = if matches!(subject, Subject::Unnamed) { "" } else { change.name };
        Ok(context.hooks(change).await?.map(|hooks| Self { context, hooks, subject, name }))
    }

    fn freshness(&self, change: &Change<'_>, fresh: bool) -> Freshness {
        let revision = change.old.map_or(0, |old| old.resource_version().parse().unwrap_or_default());
        // A POST has read nothing.
        let has_read = !fresh && self.context.verb() != "create";
        Freshness::new(fresh, has_read.then(|| (self.context.target().key(), revision)))
    }

    fn request<'r>(&'r self, change: Change<'r>, freshness: &'r Freshness) -> Request<'r> {
        Request { change, hooks: self.hooks.clone(), options: Options::Write(self.context.query()), freshness }
    }

    /// Runs the mutating steps. Returns the object's name if they have given a new object another one.
    pub(super) async fn mutate(
        &self,
        change: &Change<'_>,
        object: &mut Object,
        fresh: &mut bool,
    ) -> Result<Option<String>> {
        let freshness = self.freshness(change, *fresh);
        let result = self.mutate_subject(change, object, &freshness).await;
        *fresh = freshness.is_fresh();
        result?;
        if !object.namespace().is_empty() && !change.namespace.is_empty() && object.namespace() != change.namespace {
            let message = "the namespace of the provided object does not match the namespace sent on the request";
            return Err(Status::bad_request(message).into());
        }
        api::limits::check(change.kind.storage().grouped_kind(), object, change.old).map_err(Error)?;
        if change.namespace.is_empty() {
            ObjectMeta::edit(object.metadata_mut()).namespace().unset();
        }
        if object.name().is_empty() || object.name() == change.name {
            return Ok(None);
        }
        if self.context.verb() != "create" {
            let (own, url) = (object.name(), change.name);
            let message = format!("the name of the object ({own}) does not match the name on the URL ({url})");
            return Err(Status::bad_request(message).into());
        }
        Ok(Some(object.name().to_owned()))
    }

    async fn mutate_subject(&self, change: &Change<'_>, object: &mut Object, freshness: &Freshness) -> Result<()> {
        match self.subject {
            Subject::Projected(projection) => {
                let (mut body, old) = (projection.project(object), change.old.map(|old| projection.project(old)));
                self.request(Change { old: old.as_ref(), ..*change }, freshness).mutate(Some(&mut body), false).await?;
                projection.merge(&body, object)
            }
            Subject::Unnamed => {
                ObjectMeta::edit(object.metadata_mut()).name().unset();
                self.request(Change { name: "", ..*change }, freshness).mutate(Some(&mut *object), true).await?;
                if object.name().is_empty() {
                    let name = random::name(self.context.env(), view::metadata(&*object).generate_name());
                    ObjectMeta::edit(object.metadata_mut()).name().set(name);
                }
                Ok(())
            }
            Subject::Object | Subject::Admitted => self.request(*change, freshness).mutate(Some(object), true).await,
        }
    }

    /// Runs the validating steps.
    pub(super) async fn validate(&self, change: &Change<'_>, object: &Object, fresh: &mut bool) -> Result<()> {
        let freshness = self.freshness(change, *fresh);
        let result = if let Subject::Projected(projection) = self.subject {
            let (body, old) = (projection.project(object), change.old.map(|old| projection.project(old)));
            self.request(Change { old: old.as_ref(), ..*change }, &freshness).validate(Some(&body)).await
        } else {
            // As in Kubernetes, `request.name` stays the client's when a hook renames the object.
            let name = if self.name.is_empty() { change.name } else { self.name };
            self.request(Change { name, ..*change }, &freshness).validate(Some(object)).await
        };
        *fresh = freshness.is_fresh();
        result
    }
}
