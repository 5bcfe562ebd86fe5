//! Carries out deletions, and asks the store whether an object is absent.

use apimachinery::env::Defect;
use apimachinery::view;
use client::{Key, Resource};
use futures_util::stream::{self, StreamExt};
use http::Method;
use serde_json::{Value, json};

use super::{CONCURRENT_ACTS, Failed, METADATA, METADATA_LIST, get_metadata, gone_is_fine, visit_page, write};
use crate::framework::caches::resources::{EVENTS, NAMESPACES};
use crate::framework::plan::{Deletion, Observed, Precondition};
use crate::runtime::{Acting, object_path};

/// A list page of a deletion of everything.
const PAGE: usize = 500;
/// How often a deletion is sent while the object changes in ways that do not matter.
const ATTEMPTS: usize = 4;

/// The metadata of an object as the store has it now. `None`: the store has no object of this name and UID.
pub(super) async fn read(
    acting: &Acting,
    resource: &Resource,
    key: &Key,
    uid: Option<&str>,
) -> Result<Option<Value>, Failed> {
    let response = get_metadata(&acting.client, &object_path(resource, key, ""), METADATA).await;
    let planted = [Defect::TakeUnservedForEmpty, Defect::SeekOwnerWithoutNamespace];
    if planted.into_iter().any(|defect| acting.surroundings.has_defect(defect))
        && matches!(&response, Err(kube::Error::Api(status)) if status.code == 404)
    {
        return Ok(None);
    }

    let found = gone_is_fine(response)?;
    Ok(found.filter(|found| uid.is_none_or(|uid| view::metadata(found).uid() == uid)))
}

/// Succeeds if the object is deleted or already gone. Fails with a conflict if the precondition does not hold.
pub(super) async fn one(acting: &Acting, deletion: &Deletion) -> Result<(), Failed> {
    let Deletion { resource, observed, reason, .. } = deletion;
    let path = object_path(resource, &observed.key, "");
    let is_hasty = acting.surroundings.has_defect(Defect::DeleteAnyRevision);
    let mut resource_version = Some(observed.resource_version.clone()).filter(|_| !is_hasty);
    let mut attempts = 0;

    loop {
        attempts += 1;
        let options = json!({
            "kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": deletion.propagation,
            "gracePeriodSeconds": deletion.grace_seconds,
            "preconditions": {"uid": observed.uid, "resourceVersion": resource_version},
        });
        let conflict = match gone_is_fine(write(&acting.client, Method::DELETE, &path, &options).await) {
            Ok(Some(_)) if *resource != EVENTS => {
                let revision = resource_version.unwrap_or_default();
                tracing::info!(%resource, object = %observed.key, %revision, because = %reason, "deleted");
                return Ok(());
            }
            Ok(_) => return Ok(()),
            Err(kube::Error::Api(status)) if status.code == 409 => kube::Error::Api(status),
            Err(error) => return Err(error.into()),
        };

        let Some(current) = read(acting, resource, &observed.key, Some(&observed.uid)).await? else { return Ok(()) };
        let current = Observed::from(&current);
        let still_holds = deletion.precondition == Precondition::Ownership && observed.has_same_ownership(&current);
        if !still_holds || attempts == ATTEMPTS {
            return Err(conflict.into());
        }
        resource_version = Some(current.resource_version);
    }
}

/// Deletes a page of what a resource has in the terminating namespace with this name and UID.
pub(super) async fn contents(acting: &Acting, resource: &Resource, namespace: &str, uid: &str) -> Result<(), Failed> {
    let mut deletions = Vec::new();
    visit_page(&acting.client, &format!("{}?limit={PAGE}", resource.path(namespace)), METADATA_LIST, |item| {
        if !view::metadata(&item).deletion_timestamp().is_set() {
            let deletion = Deletion::new(resource.clone(), &item, "its namespace is being deleted");
            deletions.push(deletion.while_owned_as_observed());
        }
    })
    .await?;
    if deletions.is_empty() {
        return Ok(());
    }

    // A stale cache can still show the namespace when a new one has its name. The list may then be of the new one.
    if read(acting, &NAMESPACES, &Key::new("", namespace), Some(uid)).await?.is_none() {
        return Err(Failed::unconfirmed(format!("namespace {namespace} is gone")));
    }

    let requests = stream::iter(deletions).map(|deletion| async move { one(acting, &deletion).await });
    let outcomes: Vec<Result<(), Failed>> = requests.buffer_unordered(CONCURRENT_ACTS).collect().await;
    outcomes.into_iter().collect()
}
