//! The steps of every create and update: field management, mutating admission, validation, validating admission, quota,
//! compare-and-swap. Verbs describe a change, and only this file defines the order of the steps.

use api::{managed_fields, status::Status};
use apimachinery::{Object, env::InjectedBug};
use bytes::Bytes;

use crate::{
    admission::{self, Change, Operation, resource_quota},
    error::{Error, Result},
    registry::memory::{Pending, Write},
    registry::{
        allocator,
        storage::{Commit, Committed, Expected, ParentPrecondition},
    },
    request::options::WriteOptions,
    response::encode::Raw,
    rest::{field_manager, heartbeat, prepare},
};

use super::{
    context::{Live, RequestContext, Written},
    target::Target,
};

mod dynamic;

use dynamic::Dynamic;
pub(crate) use dynamic::{Projection, Subject};

/// How often a write starts again because what it needs beside its object was taken or changed.
const ATTEMPTS: u32 = 6;

/// What a verb wants an object to become.
pub(crate) struct Draft {
    /// The object as the client would have it, defaults included.
    pub(crate) object: Object,
    /// True when field ownership is settled already, as server-side apply does.
    pub(crate) owned: bool,
    /// The revision the client saw; `None` when it did not say.
    pub(crate) revision: Option<i64>,
}

/// Makes a draft from the present state; called again when another write came first.
pub(crate) type Drafter<'a> = &'a (dyn Fn(Option<&Live>) -> Result<Draft> + Sync);

/// Whether the object has to be there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It must not.
    Absent,
    /// It must.
    Present,
    /// Either way.
    Either,
}

/// How one attempt to write ended.
pub(crate) enum Attempt<T> {
    Done(T),
    /// The object is not what it was taken for. Only the request's time bounds how often: each time somebody else got on.
    Stale,
    /// Another write took its name, or changed what it needs.
    Overtaken(Error),
    /// The store gave an error, and may have written all the same: what is tried again now could be refused for what it has done
    /// itself, or, under a name made for it, be there twice.
    Unknown(Error),
}

/// [`write_as`] for a request whose body is the object.
pub(crate) async fn write(
    target: Target<'_>,
    presence: Presence,
    options: &WriteOptions,
    draft: Drafter<'_>,
) -> Result<Written> {
    write_as(target, presence, options, draft, Subject::Object).await
}

/// Writes what `draft` makes of the present state. Starts from what the local replica has; whatever that leads to, be it
/// a conflict, a refusal or nothing to do, is believed only after a barrier.
pub(crate) async fn write_as(
    target: Target<'_>,
    presence: Presence,
    options: &WriteOptions,
    draft: Drafter<'_>,
    subject: Subject<'_>,
) -> Result<Written> {
    let context = target.context();
    let (mut fresh, mut round) = (false, 1);
    loop {
        let live = match presence {
            Presence::Absent if fresh => context.server.storage.barrier().await.map(|_| None)?,
            Presence::Absent => None,
            Presence::Present | Presence::Either => target.load(fresh).await?,
        };
        let permitted = match (&live, presence) {
            (None, Presence::Present) => Err(target.not_found()),
            // An update or apply that finds nothing creates, which is a right of its own.
            (None, Presence::Either) => context.authorize_also("create").await,
            _ => Ok(()),
        };
        let attempt = match permitted {
            Ok(()) => attempt(target, live, options, draft, subject, &mut fresh).await,
            Err(error) => Err(error),
        };
        match attempt {
            Ok(Attempt::Done(written)) if !written.created && context.env().has(InjectedBug::RefuseWhatIsDone) => {
                return Err(Status::modified(context.resource.kind.resource(), target.name()).into());
            }
            Ok(Attempt::Done(written)) => return Ok(written),
            // A name that is taken stays taken. An address that was picked and is taken by now is picked again.
            Ok(Attempt::Overtaken(error))
                if round >= ATTEMPTS || (presence == Presence::Absent && is_taken(&error)) =>
            {
                return Err(error);
            }
            Ok(Attempt::Overtaken(_)) => (fresh, round) = (true, round + 1),
            Ok(Attempt::Stale) => fresh = true,
            Ok(Attempt::Unknown(error)) => return Err(error),
            Err(error) if fresh => return Err(error),
            Err(_) => fresh = true,
        }
    }
}

/// The refusal of a name that is taken. It says so if the name will soon be free.
fn already_exists(target: Target<'_>) -> Error {
    let mut status = Status::already_exists(target.context().resource.kind.resource(), target.name());
    if target.stored().is_ok_and(|holder| holder.is_some_and(|holder| holder.header().deleting)) {
        status.message.insert_str(0, "object is being deleted: ");
    }
    status.into()
}

fn is_taken(error: &Error) -> bool {
    error.0.reason == Some(api::status::Reason::AlreadyExists)
}

/// The namespace and the CRD of something new. Asked before admission looks at it: what that finds has to hold when the object
/// is written.
async fn parent_preconditions(
    context: &RequestContext,
    old: Option<&Object>,
) -> Result<[Option<ParentPrecondition>; 2]> {
    let kind = context.resource.kind;
    if old.is_some() {
        return Ok([None, None]);
    }
    let namespace = if kind.is_namespaced() {
        context.server.storage.namespace_precondition(context.namespace()).await?
    } else {
        None
    };
    let has_definition = kind.custom.is_some() && !kontiki_api::is_built_in(kind.group, kind.plural);
    Ok([namespace, has_definition.then(|| definition(context)).transpose()?])
}

/// The CRD of a custom resource, unless its deletion has begun: an object created after that would outlive it.
fn definition(context: &RequestContext) -> Result<ParentPrecondition> {
    let storage = &context.server.storage;
    let kind = context.resource.kind;
    let name = format!("{}.{}", kind.plural, kind.group);
    let definitions = storage.resources().get("apiextensions.k8s.io", "customresourcedefinitions");
    let definitions = definitions.ok_or_else(|| context.not_found())?;
    let key = definitions.key("", &name);
    let row = storage.view().get(key.as_bytes()).ok_or_else(|| context.not_found())?;
    // A CRD is large, and is decoded only while the registry has not seen this revision.
    let is_deleting = match context.server.custom.definitions().get(&name) {
        Some(known) if known.resource_version().parse::<i64>() == Ok(row.mod_revision) => known.is_deleting(),
        _ => storage.decode(&definitions, &row)?.header().deleting,
    };
    if is_deleting {
        let why = "create not allowed while custom resource definition is terminating";
        return Err(Status::forbidden(kind.resource(), context.name(), why).into());
    }
    Ok(ParentPrecondition { key, revision: row.mod_revision })
}

/// What the server sets between mutating admission and validation.
fn prepare_admitted(context: &RequestContext, name: &str, object: &mut Object, old: Option<&Object>, is_applied: bool) {
    prepare::distinct_owners(context, object, " after mutating admission happens");
    let Some(old) = old else { return prepare::create(context, name, object) };
    prepare::update(context, object, old);
    if is_applied {
        managed_fields::keep_times_if_unchanged(object, old);
    }
}

async fn attempt(
    target: Target<'_>,
    live: Option<Live>,
    options: &WriteOptions,
    draft: Drafter<'_>,
    subject: Subject<'_>,
    fresh: &mut bool,
) -> Result<Attempt<Written>> {
    let context = target.context();
    let kind = context.resource.kind;
    if live.is_none() && kind.custom.is_none() && !kind.verbs.contains(&"create") {
        return Err(Status::method_not_allowed().into());
    }
    let Draft { mut object, owned, revision } = draft(live.as_ref())?;
    let overwrites = context.env().has(InjectedBug::OverwriteOthers);
    if live.as_ref().is_some_and(|live| revision.is_some_and(|revision| revision != live.revision)) && !overwrites {
        return Err(Status::modified(kind.resource(), target.name()).into());
    }
    let old = live.as_ref().map(|live| &live.object);
    api::limits::check(kind.storage().grouped_kind(), &object, old).map_err(Error)?;
    prepare::distinct_owners(context, &mut object, "");
    // Ownership counts what the client sent, before the server adds anything of its own.
    if !owned {
        field_manager::update(context, live.as_ref(), &mut object, options);
    }
    let operation = if old.is_some() { Operation::Update } else { Operation::Create };
    let change = target.change(operation, old);
    let parents = parent_preconditions(context, old).await?;
    admission::mutate(&change, &mut object).await?;
    let dynamic = Dynamic::select(context, &change, subject).await?;
    let renamed = match &dynamic {
        Some(dynamic) => Box::pin(dynamic.mutate(&change, &mut object, fresh)).await?,
        None => None,
    };
    let target = renamed.as_deref().map_or(Ok(target), |name| context.new_object(name))?;
    let change = Change { name: target.name(), ..change };
    admission::complete(&change, &mut object).await?;
    let is_copy = old.is_none() && context.verb() == "create" && !matches!(object.resource_version(), "" | "0");
    prepare_admitted(context, target.name(), &mut object, old, owned);
    prepare::validate(context, &object, old)?;
    if context.info().subresource().is_empty() {
        kind.advise(&object, old).into_iter().for_each(|warning| context.warn(warning));
    }
    admission::validate(&change, &object).await?;
    if let Some(dynamic) = &dynamic {
        Box::pin(dynamic.validate(&change, &object, fresh)).await?;
    }
    // As in Kubernetes this comes last: mutating admission may remove the version, and a denial takes precedence.
    // There it is the storage that refuses, which a dry run does not reach.
    if is_copy && !options.dry_run {
        return Err(Status::bad_request("resourceVersion should not be set on objects to be created").into());
    }
    commit(target, &change, live.as_ref(), object, parents, options, *fresh).await
}

/// The result of an update that has made no new revision.
fn at_revision(mut object: Object, stored: &Bytes, revision: i64) -> Attempt<Written> {
    object.set_resource_version(revision);
    Attempt::Done(Written { object, created: false, raw: Raw::of(stored, revision) })
}

/// Fits a write into the memory budget. `old` and `new` are the object's sizes; a write that removes it is never refused.
fn budget<'a>(
    context: &'a RequestContext,
    write: &Write<'_>,
    old: Option<usize>,
    new: Option<usize>,
    options: &WriteOptions,
) -> Result<Pending<'a>> {
    let memory = &context.server.memory;
    new.map_or(Ok(()), |_| memory.throttle(write))?;
    let pending = memory.admit(context.server.storage.store(), write, old, new.unwrap_or(0))?;
    if let Some(old) = old.filter(|_| !options.dry_run) {
        memory.replace(write, old);
    }
    Ok(pending)
}

/// Books quota for an admitted object and commits it.
async fn commit(
    target: Target<'_>,
    change: &Change<'_>,
    live: Option<&Live>,
    mut object: Object,
    parents: [Option<ParentPrecondition>; 2],
    options: &WriteOptions,
    fresh: bool,
) -> Result<Attempt<Written>> {
    let context = target.context();
    let kind = context.resource.kind;
    let old = change.old;
    // A conversion webhook is called before the quota's lock is taken, and only once if it fails.
    let stored = match context.stored_value(&mut object).await {
        Ok(stored) => stored,
        Err(error) => return Ok(Attempt::Unknown(error)),
    };
    let json = stored.slice(1..);
    let (write, old_bytes) = (target.write(), live.map(|live| live.json.len()));
    let growth = write.refusable_growth(old_bytes, json.len());
    let charges = resource_quota::charge(change, &context.server.quota_locks, &object, growth).await?;
    if let Some(live) = live
        && live.json == json
    {
        // Nothing changes: nothing is written. A replica that lags must not say so.
        return Ok(if fresh { at_revision(object, &stored, live.revision) } else { Attempt::Stale });
    }
    let gone = old.is_some() && prepare::is_released(context, &object);
    let (claim, release) = allocator::difference(kind, old, (!gone).then_some(&object));
    let key = target.key();
    if let Some(live) = live.filter(|live| heartbeat::is_heartbeat(context, options, &live.object, &object)) {
        match Box::pin(context.server.storage.defer(&key, live.revision, stored.clone())).await {
            Ok(true) => return Ok(at_revision(object, &stored, live.revision)),
            Ok(false) => {}
            Err(error) => return Ok(Attempt::Unknown(error)),
        }
    }
    let _pending = budget(context, &write, old_bytes, (!gone).then_some(json.len()), options)?;
    let commit = Commit {
        resource: &context.resource,
        key: &key,
        expected: live.map_or(Expected::Absent, |live| Expected::Revision(live.revision)),
        value: (!gone).then_some(&stored),
        claim: &claim,
        release: &release,
        extra_writes: &charges.sums,
        parents,
        fence: context.fence(),
    };
    match context.server.storage.commit_or_rehearse(commit, options.dry_run).await {
        Ok(Committed::Done(revision)) => {
            if !options.dry_run {
                context.server.admission.wait_for_effect(kind.group, kind.plural, revision).await;
            }
            object.set_resource_version(revision);
            Ok(Attempt::Done(Written { object, created: live.is_none(), raw: Raw::of(&stored, revision) }))
        }
        Ok(Committed::Claimed) => {
            Ok(Attempt::Overtaken(allocator::taken(kind, &object, &claim, &context.server.storage)))
        }
        // The lock's next holder sees what this one has booked.
        Ok(Committed::Outdated) => Ok(Attempt::Overtaken(Status::modified(kind.resource(), target.name()).into())),
        Ok(Committed::Changed) if live.is_none() => Ok(Attempt::Overtaken(already_exists(target))),
        Ok(Committed::Changed) => Ok(Attempt::Stale),
        Err(error) => Ok(Attempt::Unknown(error)),
    }
}
