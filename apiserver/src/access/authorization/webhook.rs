//! Asks a webhook about a request, with a SubjectAccessReview.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use apimachinery::{
    selector::{FieldSelector, LabelSelector, Operator},
    view::{View as _, authorization::v1::SubjectAccessReviewSpec},
};
use futures_util::FutureExt as _;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Semaphore,
    task::block_in_place,
    time::timeout,
};

use super::Attributes;
use crate::{
    access::fields::without_empty,
    config::file::ConfigError,
    remote::service_dialer::{
        ServiceDialer,
        reviewer::{Outcome, ReviewVersion, ReviewWebhookOptions, Reviewer},
    },
    request::user::UserInfo,
};

const DURATION_BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// How many threads may wait for the webhook, and for how long.
const BLOCKED_MAX: usize = 64;
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(3);

type Labels = [(&'static str, &'static str); 2];

/// When the webhook is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookOrder {
    /// About what RBAC does not allow.
    AfterRbac,
    /// About every request, so that it can deny what RBAC allows.
    BeforeRbac,
}

/// A SubjectAccessReview's `status`.
#[derive(Deserialize)]
pub(super) struct Access {
    allowed: Option<bool>,
    denied: Option<bool>,
    reason: Option<String>,
}

impl Access {
    pub(super) fn is_denied(&self) -> bool {
        self.denied == Some(true)
    }

    pub(super) fn reason(&self) -> String {
        format!("{:.1024}", self.reason.as_deref().unwrap_or_default())
    }
}

impl Outcome for Access {
    const WEBHOOK: &'static str = "authorization";

    fn is_accepted(&self) -> bool {
        self.allowed == Some(true) && !self.is_denied()
    }
}

pub(crate) struct AccessWebhook {
    pub(super) order: WebhookOrder,
    reviewer: Arc<Reviewer<Access>>,
    version: ReviewVersion,
    blocked: Semaphore,
    /// A thread has waited in vain, and no call has succeeded since.
    is_stalled: Arc<AtomicBool>,
}

impl AccessWebhook {
    pub(crate) fn new(
        dialer: &ServiceDialer,
        options: &ReviewWebhookOptions,
        order: WebhookOrder,
        registry: &mut Registry,
    ) -> Result<Self, ConfigError> {
        let calls = Family::<Labels, Counter>::default();
        let durations = Family::<Labels, Histogram>::new_with_constructor(|| Histogram::new(DURATION_BUCKETS));
        let is_stalled = Arc::new(AtomicBool::new(false));
        let (counted, timed, stalled) = (calls.clone(), durations.clone(), is_stalled.clone());
        let observe = move |result: &'static str, took: Duration| {
            let labels = [("name", "default"), ("result", result)];
            counted.get_or_create(&labels).inc();
            timed.get_or_create(&labels).observe(took.as_secs_f64());
            if result == "success" {
                stalled.store(false, Relaxed);
            }
        };
        let reviewer = Reviewer::new(dialer, options, Box::new(observe))?;
        registry.register("apiserver_authorization_webhook_evaluations", "Calls of the authorization webhook", calls);
        let help = "Latency of the authorization webhook in seconds";
        registry.register("apiserver_authorization_webhook_duration_seconds", help, durations);
        Ok(Self { order, reviewer, version: options.version, blocked: Semaphore::new(BLOCKED_MAX), is_stalled })
    }

    /// `None` if the webhook failed.
    pub(super) async fn ask(&self, user: &UserInfo, request: &Attributes<'_>) -> Option<Arc<Access>> {
        self.reviewer.review(&review(self.version, user, request)).await
    }

    /// For code that cannot await, such as a CEL expression: runs `asking` on this thread, whose other tasks move to another.
    /// `None` if it may not wait or has waited in vain. The call goes on, and its result is remembered.
    pub(super) fn block_on<T>(&self, asking: impl Future<Output = T>) -> Option<T> {
        let mut asking = pin!(asking);
        if let Some(known) = asking.as_mut().now_or_never() {
            return Some(known);
        }
        let runtime = Handle::current();
        if self.is_stalled.load(Relaxed) || runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
            return None;
        }
        let _thread = self.blocked.try_acquire().ok()?;
        let result = block_in_place(|| runtime.block_on(async { timeout(BLOCKED_TIMEOUT, asking).await }));
        result.inspect_err(|_| self.is_stalled.store(true, Relaxed)).ok()
    }
}

fn review(version: ReviewVersion, user: &UserInfo, request: &Attributes<'_>) -> Value {
    let groups = if version == ReviewVersion::V1 { "groups" } else { "group" };
    let mut spec = json!({ "user": user.name, "uid": user.uid, "extra": user.extra });
    spec[groups] = json!(user.groups);
    let mut editor = SubjectAccessReviewSpec::edit(&mut spec);
    if request.is_resource {
        editor.resource_attributes().set_json(without_empty(json!({
            "namespace": request.namespace, "verb": request.verb, "group": request.group,
            "version": if request.version.is_empty() { "*" } else { request.version },
            "resource": request.resource, "subresource": request.subresource, "name": request.name,
            "fieldSelector": field_requirements(request.field_selector),
            "labelSelector": label_requirements(request.label_selector),
        })));
    } else {
        editor.non_resource_attributes().set_json(json!({ "path": request.path, "verb": request.verb }));
    }
    json!({
        "apiVersion": format!("authorization.k8s.io/{}", version.name()), "kind": "SubjectAccessReview",
        "metadata": {}, "spec": without_empty(spec),
    })
}

/// What cannot be read or expressed is left out, which asks for more access.
fn field_requirements(selector: &str) -> Value {
    let mut requirements = Vec::new();
    for term in FieldSelector::parse(selector).unwrap_or_default().terms() {
        let operator = if term.equal { "In" } else { "NotIn" };
        requirements.push(json!({ "key": term.field, "operator": operator, "values": [term.value] }));
    }
    without_empty(json!({ "requirements": requirements }))
}

fn label_requirements(selector: &str) -> Value {
    let mut requirements = Vec::new();
    for requirement in LabelSelector::parse(selector).iter().flat_map(LabelSelector::requirements) {
        let (operator, values): (&str, &[String]) = match &requirement.operator {
            Operator::In(values) => ("In", values.as_slice()),
            Operator::NotIn(values) => ("NotIn", values.as_slice()),
            Operator::Exists => ("Exists", &[]),
            Operator::DoesNotExist => ("DoesNotExist", &[]),
            Operator::GreaterThan(_) | Operator::LessThan(_) => continue,
        };
        requirements.push(without_empty(json!({ "key": requirement.key, "operator": operator, "values": values })));
    }
    without_empty(json!({ "requirements": requirements }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::info::RequestInfo;

    fn spec(version: ReviewVersion, uri: &str) -> Value {
        let info = RequestInfo::new(&http::Method::GET, &uri.parse().unwrap());
        review(version, &UserInfo::new("jane", ["dev"]), &Attributes::from(&info))["spec"].take()
    }

    #[test]
    fn the_versions_name_the_groups_differently() {
        let (groups, asked) = (json!(["dev", "system:authenticated"]), json!({ "path": "/metrics", "verb": "get" }));
        let expected = json!({ "user": "jane", "groups": groups, "nonResourceAttributes": asked });
        assert_eq!(spec(ReviewVersion::V1, "/metrics"), expected);
        let expected = json!({ "user": "jane", "group": groups, "nonResourceAttributes": asked });
        assert_eq!(spec(ReviewVersion::V1beta1, "/metrics"), expected);
    }

    #[test]
    fn selectors_are_told_only_where_they_narrow_the_request() {
        let asked = |uri: &str| spec(ReviewVersion::V1, uri)["resourceAttributes"].take();
        let expected = json!({
            "verb": "list", "version": "v1", "resource": "pods",
            "fieldSelector": { "requirements": [{ "key": "spec.nodeName", "operator": "NotIn", "values": ["n"] }] },
            "labelSelector": { "requirements": [
                { "key": "a", "operator": "In", "values": ["1"] }, { "key": "b", "operator": "Exists" },
            ] },
        });
        assert_eq!(asked("/api/v1/pods?labelSelector=a%3D1,b&fieldSelector=spec.nodeName!%3Dn"), expected);
        for uri in [
            "/api/v1/nodes/n?labelSelector=a",
            "/api/v1/watch/nodes/n?labelSelector=a",
            "/api/v1/watch/nodes?labelSelector=a",
            "/api/v1/nodes?labelSelector=(",
        ] {
            assert_eq!(asked(uri)["labelSelector"], Value::Null, "{uri}");
        }
    }
}
