//! The built-in signers and the approver of CertificateSigningRequests. They run on the leader, here because they need the CA's key.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use apimachinery::{
    stored::StoredObject,
    view::{View as _, authorization::v1::SubjectAccessReview, certificates::v1::CertificateSigningRequest as Csr},
};
use apiserver::SourceEvent;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use client::Identity;
use futures_util::StreamExt as _;
use http::{Method, header};
use kontiki_pki::Requested;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::{components, join::JoinService};

mod issue;
mod rules;

use issue::Refusal;
use rules::Signer;

const GROUP: &str = "certificates.k8s.io";
const PLURAL: &str = "certificatesigningrequests";
/// The account that kube-controller-manager's signers have.
const IDENTITY: Identity =
    Identity { user: "system:serviceaccount:kube-system:certificate-controller", component: "certificate-controller" };
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Signs whenever this master leads. No certificate is valid for longer than `longest`.
pub(crate) async fn run(service: Arc<JoinService>, longest: Duration, stop: CancellationToken) -> Result<()> {
    let service = &*service;
    let lead = |fence| async move {
        Signers { service, client: components::in_process(&service.api, &IDENTITY, Some(fence)), longest }.keep().await;
        std::future::pending::<()>().await;
    };
    service.api.while_leading(&stop, lead).await;
    ensure!(stop.is_cancelled(), "the store has stopped");
    Ok(())
}

struct Signers<'a> {
    service: &'a JoinService,
    client: kube::Client,
    longest: Duration,
}

/// A request that has to be looked at.
struct Due {
    object: Arc<StoredObject>,
    at: Instant,
    pause: Duration,
}

impl Signers<'_> {
    async fn keep(&self) {
        let Some(items) = self.service.api.local_source(GROUP, "v1", PLURAL, Vec::new()) else { return };
        let events = items.filter_map(|item| std::future::ready(item.into_event()));
        let (mut events, mut queue) = (pin!(events), BTreeMap::<String, Due>::new());
        let due = |object: Arc<StoredObject>| {
            (object.header().name.to_string(), Due { object, at: Instant::now(), pause: FIRST_PAUSE })
        };
        loop {
            let next = queue.values().map(|due| due.at).min().unwrap_or_else(|| Instant::now() + LONGEST_PAUSE);
            match timeout_at(next, events.next()).await {
                Ok(None) => return,
                Ok(Some(SourceEvent::Reset(objects, _))) => queue = objects.into_iter().map(due).collect(),
                Ok(Some(SourceEvent::Applied(object))) => queue.extend([due(object)]),
                Ok(Some(SourceEvent::Deleted(object, _))) => drop(queue.remove(&*object.header().name)),
                Err(_) => {}
            }
            let now = Instant::now();
            let names: Vec<String> =
                queue.iter().filter(|(_, due)| due.at <= now).map(|(name, _)| name.clone()).collect();
            for name in names {
                let Some(Due { object, pause, .. }) = queue.remove(&name) else { continue };
                let is_done = self.handle(&object).await.unwrap_or_else(|error| {
                    // The first attempts may meet a change of leader, or roles that are not written yet.
                    if pause > 16 * FIRST_PAUSE {
                        tracing::warn!(name, error = format!("{error:#}"), "cannot handle a signing request yet");
                    }
                    false
                });
                if !is_done {
                    queue.insert(name, Due { object, at: Instant::now() + pause, pause: LONGEST_PAUSE.min(2 * pause) });
                }
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// False if the request has to be looked at again, even without a change.
    async fn handle(&self, object: &StoredObject) -> Result<bool> {
        let mut json: Value = client::decode::decode(&object.json_with_revision())?;
        let csr = Csr::of(&json);
        let Some(signer) = Signer::named(csr.spec().signer_name()) else {
            return Ok(true);
        };
        let is_issued = !csr.status().certificate().is_empty();
        if is_issued || has_condition(csr, "Denied") || has_condition(csr, "Failed") {
            return Ok(true);
        }
        if !has_condition(csr, "Approved") {
            return if signer == Signer::KubeletClient { self.approve(csr).await } else { Ok(true) };
        }
        let (name, issued) = (&*object.header().name, issue::issue(self.service, signer, csr, self.longest).await);
        match issued {
            Ok(pem) => Csr::edit(&mut json).status().certificate().set(STANDARD.encode(pem)),
            Err(Refusal::Invalid(message)) => add_condition(&mut json, "Failed", "SignerValidationFailure", &message),
            Err(Refusal::Retry(error)) => return Err(error),
        }
        self.send(
            Method::PUT,
            &format!("/apis/{GROUP}/v1/{PLURAL}/{}/status", apimachinery::percent::encode(name)),
            &json,
        )
        .await?;
        let requester = Csr::of(&json).spec().username();
        let issued = !has_condition(Csr::of(&json), "Failed");
        tracing::info!(name, requester, issued, "handled a signing request");
        Ok(true)
    }

    /// Approves a kubelet's client certificate if RBAC says so. No role says so by default.
    async fn approve(&self, csr: Csr<'_>) -> Result<bool> {
        let spec = csr.spec();
        let usages = spec.usages().to_vec();
        let valid = parse(csr).ok().filter(|request| Signer::KubeletClient.check(request, &usages).is_ok());
        let Some(request) = valid else { return Ok(true) };
        let is_own = spec.username() == request.common_name;
        for (subresource, whose) in [("selfnodeclient", "self kubelet"), ("nodeclient", "kubelet")] {
            if subresource == "selfnodeclient" && !is_own {
                continue;
            }
            let review = json!({ "spec": {
                "user": spec.username(), "uid": spec.uid(), "groups": spec.groups().to_json(), "extra": spec.extra().to_json(),
                "resourceAttributes": { "verb": "create", "group": GROUP, "resource": PLURAL, "subresource": subresource },
            }});
            let review = self.send(Method::POST, "/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await?;
            if SubjectAccessReview::of(&review).status().allowed() {
                let message = format!("Auto approving {whose} client certificate after SubjectAccessReview.");
                let mut approved = csr.to_json();
                add_condition(&mut approved, "Approved", "AutoApproved", &message);
                let name = apimachinery::percent::encode(csr.metadata().name());
                self.send(Method::PUT, &format!("/apis/{GROUP}/v1/{PLURAL}/{name}/approval"), &approved).await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let request =
            http::Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
        let request = request.body(serde_json::to_vec(body)?)?;
        Ok(serde_json::from_str(&self.client.request_text(request).await?)?)
    }
}

fn parse(csr: Csr<'_>) -> Result<Requested, String> {
    let pem = STANDARD.decode(csr.spec().request()).unwrap_or_default();
    Requested::read(&pem).map_err(|error| format!("{error:.512}"))
}

fn has_condition(csr: Csr<'_>, kind: &str) -> bool {
    csr.status().conditions().iter().any(|condition| condition.type_() == kind)
}

fn add_condition(csr: &mut Value, kind: &str, reason: &str, message: &str) {
    let condition = json!({ "type": kind, "status": "True", "reason": reason, "message": message });
    Csr::edit(csr).status().conditions().push_json(condition);
}
