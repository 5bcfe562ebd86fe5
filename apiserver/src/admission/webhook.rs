//! One call of an admission webhook. Which webhooks are called, and in what order, is in [`super::dynamic`].

use std::sync::OnceLock;

use api::{kind::Kind, patch, status::Status};
use apimachinery::{Object, view::admissionregistration::v1::MutatingWebhook};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::dynamic::request::Request;
use crate::{
    error::{Error, Result},
    registry::random,
    remote::service_dialer::{ServiceDialer, webhook::WebhookClient},
};

mod review;

use review::Verdict;

const DURATION_BUCKETS: [f64; 8] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];

/// What a webhook is asked about.
pub(crate) struct Invocation<'a> {
    pub request: &'a Request<'a>,
    /// The version of the resource that the webhook's rule names.
    pub kind: &'static Kind,
    /// The object in that version; `None` for a deletion.
    pub object: Option<&'a Object>,
    /// The old object in that version.
    pub old: Option<&'a Object>,
    /// 1 when a mutating webhook is reinvoked.
    pub round: u8,
    /// The webhook's index in the keys of audit annotations.
    pub index: usize,
}

impl Invocation<'_> {
    fn annotate(&self, prefix: &str, value: impl FnOnce() -> String) {
        let key = || format!("{prefix}.webhook.admission.k8s.io/round_{}_index_{}", self.round, self.index);
        self.request.change.annotations.add(|| (key(), value()));
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    name: String,
    r#type: &'static str,
    operation: &'static str,
    rejected: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Counted {
    #[prometheus(flatten)]
    labels: Labels,
    code: u16,
}

/// What all admission webhooks of a server share.
pub(crate) struct Webhooks {
    dialer: ServiceDialer,
    requests: Family<Counted, Counter>,
    durations: Family<Labels, Histogram>,
}

impl Webhooks {
    /// Registers the metrics.
    pub(crate) fn new(dialer: ServiceDialer, registry: &mut Registry) -> Self {
        let requests = Family::<Counted, Counter>::default();
        let durations = Family::<Labels, Histogram>::new_with_constructor(|| Histogram::new(DURATION_BUCKETS));
        let help = "Calls of admission webhooks; the code is 503 if the call failed";
        registry.register("apiserver_admission_webhook_request", help, requests.clone());
        let help = "Latency of admission webhooks in seconds";
        registry.register("apiserver_admission_webhook_admission_duration_seconds", help, durations.clone());
        Self { dialer, requests, durations }
    }
}

/// One webhook of a configuration.
pub(crate) struct Webhook {
    configuration: String,
    name: String,
    client_config: Value,
    client: OnceLock<WebhookClient>,
    /// The version of AdmissionReview.
    protocol: &'static str,
    timeout_seconds: u64,
    ignore_failures: bool,
    supports_dry_run: bool,
}

impl Webhook {
    pub(crate) fn new(configuration: &str, webhook: MutatingWebhook<'_>) -> Self {
        let client_config = webhook.client_config().to_json();
        let mut accepted = webhook.admission_review_versions().iter();
        let protocol = accepted.find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| *known == version));
        Self {
            configuration: configuration.to_owned(),
            name: webhook.name().to_owned(),
            client_config,
            client: OnceLock::new(),
            protocol: protocol.unwrap_or("v1"),
            timeout_seconds: webhook.timeout_seconds().map_or(10, i64::unsigned_abs),
            ignore_failures: webhook.failure_policy() == Some("Ignore"),
            supports_dry_run: matches!(webhook.side_effects(), Some("None" | "NoneOnDryRun")),
        }
    }

    /// Calls a mutating webhook, and returns the patched object if there is a patch.
    pub(crate) async fn mutate(&self, invocation: &Invocation<'_>) -> Result<Option<Object>> {
        let result = match self.call(invocation, true).await {
            Ok(Some(patch)) => self.apply(invocation, &patch).map(Some),
            other => other.map(|_| None),
        };
        invocation.annotate("mutation", || {
            let mutated = matches!(&result, Ok(Some(patched)) if Some(patched) != invocation.object);
            format!(
                r#"{{"configuration":{},"webhook":{},"mutated":{mutated}}}"#,
                json!(self.configuration),
                json!(self.name)
            )
        });
        result
    }

    /// Calls a validating webhook.
    pub(crate) async fn validate(&self, invocation: &Invocation<'_>) -> Result<()> {
        self.call(invocation, false).await.map(drop)
    }

    /// Calls the webhook and applies the failure policy. Returns the patch, if there is one.
    async fn call(&self, invocation: &Invocation<'_>, mutating: bool) -> Result<Option<Vec<u8>>> {
        let change = &invocation.request.change;
        if !self.supports_dry_run && invocation.request.is_dry_run() {
            return Err(
                Status::bad_request(format!("admission webhook {:?} does not support dry run", self.name)).into()
            );
        }
        let start = Instant::now();
        let (code, result) = match self.review(invocation, mutating).await {
            Ok(Verdict { denial, patch, warnings, annotations }) => {
                for (key, value) in annotations {
                    change.annotations.add(|| (format!("{}/{key}", self.name), value));
                }
                warnings.into_iter().for_each(|warning| change.warnings.add(warning));
                match denial {
                    Some(status) => (status.code.min(600), Err(Error(status))),
                    None => (200, Ok(patch)),
                }
            }
            Err(reason) if self.ignore_failures => {
                tracing::warn!(webhook = self.name, reason, "an admission webhook failed and is ignored");
                let prefix = if mutating { "failed-open.mutation" } else { "failed-open.validating" };
                invocation.annotate(prefix, || self.name.clone());
                (503, Ok(None))
            }
            Err(reason) => {
                (503, Err(Status::internal(format!("failed calling webhook {:?}: {reason}", self.name)).into()))
            }
        };
        let labels = Labels {
            name: self.name.clone(),
            r#type: if mutating { "admit" } else { "validating" },
            operation: change.operation.name(),
            rejected: if result.is_err() { "true" } else { "false" },
        };
        change.webhooks.durations.get_or_create(&labels).observe(start.elapsed().as_secs_f64());
        change.webhooks.requests.get_or_create(&Counted { labels, code }).inc();
        result
    }

    /// An error is one to which the failure policy applies.
    async fn review(&self, invocation: &Invocation<'_>, mutating: bool) -> Result<Verdict, String> {
        let change = &invocation.request.change;
        let client = self.client.get_or_init(|| change.webhooks.dialer.webhook(&self.client_config));
        let uid = random::uuid(&change.config.env);
        let request = review::request(self.protocol, &uid, invocation);
        let response = client.post(request.into(), self.timeout_seconds).await;
        let response = response.map_err(|error| format!("failed to call webhook: {error}"))?;
        review::verdict(&review::Sent { protocol: self.protocol, uid: &uid, webhook: &self.name, mutating }, &response)
    }

    /// As in Kubernetes, a patch that does not apply fails the request whatever the failure policy is.
    fn apply(&self, invocation: &Invocation<'_>, patch: &[u8]) -> Result<Object> {
        let failed = |problem: &dyn std::fmt::Display| {
            Error::from(Status::internal(format!("admission webhook {:?} {problem}", self.name)))
        };
        let Some(object) = invocation.object else {
            return Err(failed(&"attempted to modify the object, which is not supported for this operation"));
        };
        let patched = patch::json_patch(object, patch);
        let patched = patched
            .map_err(|error| failed(&format!("returned a patch that does not apply: {:.1024}", error.to_string())))?;
        if (&patched.object.api_version, &patched.object.kind) != (&object.api_version, &object.kind) {
            return Err(failed(&"returned a patch that changes apiVersion or kind"));
        }
        invocation.annotate("patch", || {
            let (configuration, webhook) = (json!(self.configuration), json!(self.name));
            let patch = String::from_utf8_lossy(patch);
            format!(
                r#"{{"configuration":{configuration},"webhook":{webhook},"patch":{patch},"patchType":"JSONPatch"}}"#
            )
        });
        Ok(patched.object)
    }
}
