//! Carries out deletions, and asks the store whether an object is absent.

use apimachinery::env::InjectedBug;
use apimachinery::percent;
use apimachinery::view;
use client::{Key, Resource};
use futures_util::stream::{self, StreamExt};
use http::Method;
use serde_json::{Value, json};

use super::{CONCURRENT_REQUESTS, Failed, METADATA, METADATA_LIST, get_metadata, gone_is_fine, visit_page, write};
use crate::framework::caches::resources::{EVENTS, NAMESPACES};
use crate::framework::plan::{DeletePrecondition, Deletion, Observed};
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
    let bugs = [InjectedBug::TakeUnservedForEmpty, InjectedBug::SeekOwnerWithoutNamespace];
    if bugs.into_iter().any(|bug| acting.env.has(bug))
        && matches!(&response, Err(kube::Error::Api(status)) if status.code == 404)
    {
        return Ok(None);
    }

    let found = gone_is_fine(response)?;
    Ok(found.filter(|found| uid.is_none_or(|uid| view::metadata(found).uid() == uid)))
}

/// Succeeds if the object is deleted or already gone. Fails with a conflict if the precondition does not hold.
pub(in crate::runtime) async fn one(acting: &Acting, deletion: &Deletion) -> Result<(), Failed> {
    let Deletion { resource, observed, reason, .. } = deletion;
    let path = object_path(resource, &observed.key, "");
    let is_hasty = acting.env.has(InjectedBug::DeleteAnyRevision);
    let mut resource_version = (!is_hasty).then(|| observed.resource_version.clone());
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
        let still_holds =
            deletion.precondition == DeletePrecondition::Ownership && observed.has_same_ownership(&current);
        if !still_holds || attempts == ATTEMPTS {
            return Err(conflict.into());
        }
        resource_version = Some(current.resource_version);
    }
}

/// Deletes a page of what a resource has in the terminating namespace with this name and UID.
///
/// That is the first page on which a deletion succeeds, so objects that are held or refused do not shield the others.
pub(super) async fn contents(acting: &Acting, resource: &Resource, namespace: &str, uid: &str) -> Result<(), Failed> {
    let first = format!("{}?limit={PAGE}", resource.path(namespace));
    let mut path = first.clone();
    let mut outcomes = Vec::new();
    loop {
        let mut deletions = Vec::new();
        let token = visit_page(&acting.client, &path, METADATA_LIST, |item| {
            if !view::metadata(&item).deletion_timestamp().is_set() {
                let deletion = Deletion::new(resource.clone(), &item, "its namespace is being deleted");
                deletions.push(deletion.while_owned_as_observed());
            }
        })
        .await?;

        // A stale cache can still show the namespace when a new one has its name. The list may then be of the new one.
        if !deletions.is_empty() && read(acting, &NAMESPACES, &Key::new("", namespace), Some(uid)).await?.is_none() {
            return Err(Failed::unconfirmed(format!("namespace {namespace} is gone")));
        }

        let requests = stream::iter(deletions).map(|deletion| async move { one(acting, &deletion).await });
        outcomes.extend(requests.buffer_unordered(CONCURRENT_REQUESTS).collect::<Vec<_>>().await);

        let is_throttled = outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|it| it.retry_after.is_some()));
        match token.filter(|_| !is_throttled && outcomes.iter().all(Result::is_err)) {
            Some(token) => path = format!("{first}&continue={}", percent::encode(&token)),
            None => return outcomes.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use client::EventRecorder;
    use kube::client::Body;
    use parking_lot::Mutex;

    use super::*;
    use crate::framework::caches::resources::PODS;
    use crate::framework::plan::{Action, Plan, PlannedRequest, Precondition};
    use crate::runtime::apply_plan::apply_plan;

    /// Applies the requests in turn against a server that sends these responses. A `code` in a response is its status.
    /// Returns each request's method with the revision that it requires, and then the reason of the plan's failure.
    async fn exchange(planned: Vec<PlannedRequest>, responses: &[Value]) -> String {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (log, mut responses) = (requests.clone(), Vec::from(responses).into_iter());
        let server = tower::service_fn(move |request: http::Request<Body>| {
            let (log, response) = (log.clone(), responses.next().unwrap());
            async move {
                let (parts, body) = request.into_parts();
                let options: Value = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                let revision = options["preconditions"]["resourceVersion"].as_str().unwrap_or_default();
                log.lock().push(format!("{}{revision}", parts.method));
                let code = u16::try_from(response["code"].as_u64().unwrap_or(200)).unwrap();
                let body = Body::from(response.to_string().into_bytes());
                Ok::<_, Infallible>(http::Response::builder().status(code).body(body).unwrap())
            }
        });
        let mut plan = Plan::default();
        planned.into_iter().for_each(|request| plan.request(request));

        let acting = Acting::with_client(kube::Client::new(server, "default"));
        let applied = apply_plan(&acting, &EventRecorder::new("test", "host").0, plan, None).await;
        let mut lines = requests.lock().clone();
        lines.extend(applied.failures.iter().map(|failure| failure.reason.clone()));
        lines.join(" ")
    }

    fn pod(uid: &str, revision: u8, owner: &str) -> Value {
        let revision = revision.to_string();
        json!({"metadata": {"name": "p", "uid": uid, "resourceVersion": revision, "ownerReferences": [{"uid": owner}]}})
    }

    fn deletion() -> Deletion {
        Deletion::new(PODS, &pod("p1", 5, "r1"), "of a test")
    }

    fn not_found(name: &str) -> Value {
        json!({"code": 404, "reason": "NotFound", "details": {"name": name}})
    }

    #[tokio::test]
    async fn a_change_cancels_a_deletion_unless_only_ownership_counts() {
        let lenient = || deletion().while_owned_as_observed();
        for (deletion, current, expected) in [
            (deletion(), pod("p1", 6, "r1"), "DELETE5 GET Conflict"),
            (deletion(), pod("p2", 6, "r1"), "DELETE5 GET"),
            (lenient(), pod("p1", 6, "r1"), "DELETE5 GET DELETE6"),
            (lenient(), pod("p1", 6, "r2"), "DELETE5 GET Conflict"),
        ] {
            let responses = [json!({"code": 409, "reason": "Conflict"}), current, json!({})];
            assert_eq!(exchange(vec![deletion.into()], &responses).await, expected);
        }
    }

    #[tokio::test]
    async fn a_plans_own_patch_does_not_cancel_its_deletion() {
        let patch = Action::Patch { resource: PODS, key: Key::new("", "p"), subresource: "status", patch: json!({}) };
        let responses = [pod("p1", 6, "r1"), json!({})];
        assert_eq!(exchange(vec![patch.into(), deletion().into()], &responses).await, "PATCH DELETE6");
    }

    #[tokio::test]
    async fn a_path_that_is_not_served_says_nothing_of_an_object() {
        let key = || Key::new("", "owner");
        for (response, expected) in [(not_found("owner"), "GET DELETE5"), (not_found(""), "GET NotFound")] {
            let absent = Action::Confirm(Precondition::Absent { resource: PODS, key: key(), uid: None });
            assert_eq!(exchange(vec![absent.into(), deletion().into()], &[response, json!({})]).await, expected);
        }
        let patch = Action::Patch { resource: PODS, key: key(), subresource: "", patch: json!({}) };
        assert_eq!(exchange(vec![patch.into()], &[not_found("")]).await, "PATCH NotFound");
    }

    #[tokio::test]
    async fn a_page_of_refused_objects_does_not_shield_the_next() {
        let page = json!({"metadata": {"continue": "more"}, "items": [pod("p1", 5, "r1")]});
        let namespace = json!({"metadata": {"uid": "n1"}});
        let denial = json!({"code": 400, "message": "a webhook says no"});
        let responses = [page.clone(), namespace.clone(), denial, page, namespace, json!({})];
        let all = Action::DeleteAll { resource: PODS, namespace: "a".to_owned(), uid: "n1".to_owned() };
        assert_eq!(exchange(vec![all.into()], &responses).await, "GET GET DELETE5 GET GET DELETE5 Forbidden");
    }

    #[tokio::test]
    async fn a_namesake_stands_in_neither_for_a_terminating_namespace_nor_for_an_owner() {
        for (uid, emptied, confirmed) in
            [("old", "GET GET DELETE5", "GET"), ("new", "GET GET Unconfirmed", "GET Unconfirmed")]
        {
            let current = json!({"metadata": {"uid": uid}});
            let all = Action::DeleteAll { resource: PODS, namespace: "a".to_owned(), uid: "old".to_owned() };
            let responses = [json!({"metadata": {}, "items": [pod("p1", 5, "r1")]}), current.clone(), json!({})];
            assert_eq!(exchange(vec![all.into()], &responses).await, emptied);

            let alive = Precondition::Alive { resource: PODS, key: Key::new("a", "owner"), uid: "old".to_owned() };
            assert_eq!(exchange(vec![Action::Confirm(alive).into()], &[current]).await, confirmed);
        }
    }
}
