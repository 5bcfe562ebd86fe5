//! DELETE: immediately, gracefully, or when the last finalizer is removed.

use api::status::Status;
use apimachinery::{
    Object,
    codec::{json, protobuf},
    schema::types,
    view::{self, Unstructured, View as _, meta::v1::ObjectMeta},
};
use axum::{body::Body, response::Response};
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};

use crate::{
    admission::{
        self, Operation,
        dynamic::request::{Freshness, Options, Request},
    },
    error::{Error, Result, status_response},
    registry::{
        allocator,
        storage::{Commit, Committed, Expected},
    },
    request::{
        body,
        negotiation::{self, MediaType},
        options::{DeleteOptions, Preconditions, Propagation},
    },
    rest::{
        context::{Live, RequestContext},
        prepare,
        target::Target,
        write::Attempt,
    },
};

/// What a deletion did.
pub(crate) enum Deleted {
    /// The object is gone.
    Gone(Object),
    /// The object is still there, and is to go.
    Pending(Object),
}

pub(super) async fn delete(context: &RequestContext, body: Body) -> Result<Response> {
    let options = options(context, body).await?;
    match one(context.target(), &options).await? {
        Deleted::Pending(object) => Ok(context.answer(StatusCode::OK, object)),
        Deleted::Gone(object) if context.resource.kind.returns_deleted => Ok(context.answer(StatusCode::OK, object)),
        Deleted::Gone(object) => {
            let kind = context.resource.kind;
            Ok(status_response(&Status::deleted(kind.resource(), object.name(), object.uid())))
        }
    }
}

/// The options of a deletion, from the body if there is one.
pub(crate) async fn options(context: &RequestContext, body: Body) -> Result<DeleteOptions> {
    let bytes = body::read(body).await?;
    if bytes.is_empty() {
        return DeleteOptions::parse(context.query(), None);
    }
    let media = negotiation::body_media(context.headers());
    let media = media.ok_or_else(|| Status::unsupported_media_type(&body::ACCEPTED))?;
    DeleteOptions::parse(context.query(), Some(&decode_options(&bytes, media)?))
}

fn decode_options(bytes: &[u8], media: MediaType) -> Result<serde_json::Value> {
    let ty = &types::META_V1_DELETE_OPTIONS;
    let given = match media {
        MediaType::Json => {
            body::check_size(bytes)?;
            json::decode_merging(ty, bytes, json::Options::LENIENT).map_err(unreadable)?.object
        }
        MediaType::Yaml => json::decode(ty, &body::yaml(bytes)?, json::Options::LENIENT).map_err(unreadable)?.object,
        MediaType::Protobuf => protobuf::decode(bytes).map_err(unreadable)?,
    };

    // Every group may have options of its own, by the same name. Anything else was meant for something else.
    let Object { kind, api_version, .. } = &given;
    if !matches!(&**kind, "" | "DeleteOptions") {
        let message = format!("{kind} in version \"{api_version}\" cannot be handled as DeleteOptions");
        return Err(Status::bad_request(message).into());
    }
    Ok(Unstructured::of(&given).to_json())
}

fn unreadable(error: impl std::fmt::Display) -> Error {
    Status::bad_request(format!("DeleteOptions: {error}")).into()
}

/// Deletes one object; starts again from the latest state when what the local replica has does not hold.
pub(crate) async fn one(target: Target<'_>, options: &DeleteOptions) -> Result<Deleted> {
    let kind = target.context().resource.kind;
    if let Some(why) = (kind.undeletable)(target.name()) {
        return Err(Status::forbidden(kind.resource(), target.name(), why).into());
    }
    let mut fresh = false;
    loop {
        let attempt = match target.load(fresh).await? {
            Some(live) => attempt(target, live, options, &mut fresh).await,
            None => Err(target.not_found()),
        };
        match attempt {
            Ok(Attempt::Done(deleted)) => return Ok(deleted),
            Ok(Attempt::Stale) => fresh = true,
            Ok(Attempt::Overtaken(error) | Attempt::Unknown(error)) => return Err(error),
            Err(error) if fresh => return Err(error),
            Err(_) => fresh = true,
        }
    }
}

async fn attempt(
    target: Target<'_>,
    live: Live,
    options: &DeleteOptions,
    fresh: &mut bool,
) -> Result<Attempt<Deleted>> {
    let context = target.context();
    let kind = context.resource.kind;
    check(context, &live, &options.preconditions)?;
    let change = target.change(Operation::Delete, Some(&live.object));
    admission::delete(&change).await?;
    // An eviction has been admitted as the creation of an Eviction.
    if context.subresource.is_none()
        && let Some(hooks) = context.hooks(&change).await?
    {
        let freshness = &Freshness::new(*fresh, Some((target.key(), live.revision)));
        let admitted =
            Box::pin(Request { change, hooks, options: Options::Delete(options), freshness }.admit(None)).await;
        *fresh = freshness.is_fresh();
        admitted?;
    }
    let mut object = live.object.clone();
    mark(context, &mut object, options);
    let gone = prepare::is_released(context, &object);
    let value = if gone { bytes::Bytes::new() } else { context.stored_value(&mut object).await? };
    if !gone && live.json == value.slice(1..) {
        // A replica that lags may show one that is on its way out, where another has its name by now.
        if !*fresh {
            return Ok(Attempt::Stale);
        }
        object.set_resource_version(live.revision);
        return Ok(Attempt::Done(Deleted::Pending(object)));
    }
    let (claim, release) = allocator::difference(kind, Some(&live.object), (!gone).then_some(&object));
    let key = target.key();
    let commit = Commit {
        resource: &context.resource,
        key: &key,
        expected: Expected::Revision(live.revision),
        value: (!gone).then_some(&value),
        claim: &claim,
        release: &release,
        extra_writes: &[],
        parents: [None, None],
        fence: context.fence(),
    };
    Ok(match context.server.storage.commit_or_rehearse(commit, options.dry_run).await {
        Ok(Committed::Done(revision)) => {
            if !options.dry_run {
                count_churn(target, &live);
                context.server.admission.wait_for_effect(kind.group, kind.plural, revision).await;
            }
            // What goes at once never was an object that is to go.
            if gone && kind.grace.is_none() && !live.object.is_deleting() {
                object = live.object;
            }
            object.set_resource_version(revision);
            Attempt::Done(if gone { Deleted::Gone(object) } else { Deleted::Pending(object) })
        }
        Ok(Committed::Changed) => Attempt::Stale,
        Ok(Committed::Claimed | Committed::Outdated) => {
            Attempt::Overtaken(Status::modified(kind.resource(), target.name()).into())
        }
        Err(error) => Attempt::Unknown(error),
    })
}

/// Marks an object as one that is to go: when, and what has to happen before.
fn mark(context: &RequestContext, object: &mut Object, options: &DeleteOptions) {
    let kind = context.resource.kind;
    set_finalizers(object, kind.orphan_by_default, options.propagation);
    let grace = kind.grace_seconds(object, options.grace_period_seconds).max(0);
    if object.is_deleting() {
        // A deletion that has begun can only be hurried, and only by who names a time.
        if options.grace_period_seconds.is_some() {
            hurry(object, grace, context.env().now());
        }
        return;
    }
    set_end(object, context.env().now(), grace);
    let generation = object.generation();
    if generation > 0 {
        ObjectMeta::edit(object.metadata_mut()).generation().set(generation + 1);
    }
    (kind.on_delete)(object);
    if let Some((note, now)) = options.note {
        note(object, now);
    }
}

/// Shortens the time an object has to end, which began when it was first deleted.
fn hurry(object: &mut Object, grace: i64, now: Timestamp) {
    let metadata = view::metadata(&*object);
    let before = metadata.deletion_grace_period_seconds().unwrap_or_default();
    let end = metadata.deletion_timestamp().as_time();
    let began = end.and_then(|end| end.checked_sub(SignedDuration::from_secs(before)).ok());
    if grace < before {
        set_end(object, began.unwrap_or(now), grace);
    }
}

fn set_end(object: &mut Object, began: Timestamp, grace: i64) {
    let end = began.checked_add(SignedDuration::from_secs(grace)).unwrap_or(Timestamp::MAX);
    ObjectMeta::edit(object.metadata_mut()).deletion_timestamp().set(apimachinery::time::format(end));
    ObjectMeta::edit(object.metadata_mut()).deletion_grace_period_seconds().set(grace);
}

/// Orphaning and foreground deletion are the garbage collector's work, which a finalizer waits for.
fn set_finalizers(object: &mut Object, orphan_by_default: bool, propagation: Option<Propagation>) {
    let wanted = match propagation {
        Some(Propagation::Orphan) => Some("orphan"),
        Some(Propagation::Foreground) => Some("foregroundDeletion"),
        Some(Propagation::Background) => None,
        None if object.finalizers().any(|name| matches!(name, "orphan" | "foregroundDeletion")) => return,
        None => orphan_by_default.then_some("orphan"),
    };
    let mut finalizers: Vec<String> = object
        .finalizers()
        .filter(|name| !matches!(*name, "orphan" | "foregroundDeletion"))
        .map(str::to_owned)
        .collect();
    finalizers.extend(wanted.map(str::to_owned));
    if finalizers.is_empty() {
        ObjectMeta::edit(object.metadata_mut()).finalizers().unset();
    } else {
        ObjectMeta::edit(object.metadata_mut()).finalizers().set(finalizers);
    }
}

fn check(context: &RequestContext, live: &Live, preconditions: &Preconditions) -> Result<()> {
    let kind = context.resource.kind.grouped_kind();
    let name = live.object.name();
    if let Some(uid) = &preconditions.uid
        && uid != live.object.uid()
    {
        return Err(Status::uid_mismatch(kind, name, uid, live.object.uid()).into());
    }
    if let Some(revision) = &preconditions.resource_version
        && *revision != live.revision.to_string()
    {
        return Err(Error::from(Status::revision_mismatch(kind, name, revision, &live.revision.to_string())));
    }
    Ok(())
}

/// Counts the deletion of a young object against the memory budget: it is a part of a loop, and not of a clean-up.
fn count_churn(target: Target<'_>, live: &Live) {
    let context = target.context();
    let created = view::metadata(&live.object).creation_timestamp().as_time();
    if created.is_some_and(|created| context.env().now().duration_since(created).as_secs() < 60) {
        context.server.memory.replace(&target.write(), live.json.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_preconditions_all_count() {
        let text = br#"{"preconditions":{"uid":"a"},"preconditions":{"resourceVersion":""},"gracePeriodSeconds":0}"#;
        let expected =
            serde_json::json!({ "preconditions": { "uid": "a", "resourceVersion": "" }, "gracePeriodSeconds": 0 });
        assert_eq!(decode_options(text, MediaType::Json).unwrap(), expected);
    }

    #[test]
    fn the_policy_decides_which_finalizer_waits() {
        let cases = [
            (vec![], false, None, vec![]),
            (vec![], true, None, vec!["orphan"]),
            (vec!["a/b"], false, Some(Propagation::Foreground), vec!["a/b", "foregroundDeletion"]),
            (vec!["orphan"], true, Some(Propagation::Background), vec![]),
            (vec!["foregroundDeletion"], false, None, vec!["foregroundDeletion"]),
            (vec!["foregroundDeletion"], false, Some(Propagation::Orphan), vec!["orphan"]),
        ];
        for (before, by_default, propagation, after) in cases {
            let mut object = Object::of("v1", "ConfigMap").unwrap();
            object.set("metadata.finalizers", before);
            set_finalizers(&mut object, by_default, propagation);
            assert_eq!(object.finalizers().collect::<Vec<_>>(), after);
        }
    }
}
