//! Selects the webhooks of a request and calls them: mutating ones in order, validating ones concurrently.

use api::{groups::admissionregistration::expressions::Compiler, kind::Kind};
use apimachinery::{Object, view::admissionregistration::v1::MutatingWebhook};
use futures_util::future::join_all;

use super::{
    evaluation::{Conditions, Inputs, paced},
    hooks::{GROUP, RESOURCES},
    matcher::Matcher,
    reinvocation::Reinvocation,
    request::Request,
};
use crate::{
    admission::webhook::{Invocation, Webhook},
    error::Result,
};

/// One webhook of a configuration, with what decides when it is called.
pub(super) struct Hook {
    pub(super) matcher: Matcher,
    conditions: Conditions,
    /// `failurePolicy: Fail`.
    fails_closed: bool,
    reinvoke: bool,
    webhook: Webhook,
}

impl Hook {
    pub(super) fn new(configuration: &str, webhook: MutatingWebhook<'_>) -> Self {
        Self {
            matcher: Matcher::of_webhook(webhook),
            conditions: Conditions::new(&Compiler::new(false), webhook.match_conditions()),
            fails_closed: webhook.failure_policy() != Some("Ignore"),
            reinvoke: webhook.reinvocation_policy() == Some("IfNeeded"),
            webhook: Webhook::new(configuration, webhook),
        }
    }

    /// If the webhook is to be called: the version of the resource that it wants.
    async fn matches(&self, request: &Request<'_>, object: Option<&Object>) -> Result<Option<&'static Kind>> {
        let matched = self.matcher.matches(request, object).await?;
        let Some(kind) = matched.filter(|_| !self.conditions.is_empty()) else { return Ok(matched) };
        let [new, old] = request.objects(object, kind).await?;
        let (new, old) = (new.as_deref(), old.as_deref());
        let inputs = Inputs { request, kind, object: new, old, params: None, namespace: None, variables: None };
        match paced(|| self.conditions.hold(inputs)).await {
            Ok(true) => Ok(Some(kind)),
            Err(failure) if self.fails_closed => Err(request.forbidden(object, &failure.message).into()),
            Ok(false) | Err(_) => Ok(None),
        }
    }
}

/// No webhook sees the configuration of admission, so a broken one can always be removed.
fn is_exempt(request: &Request<'_>) -> bool {
    request.change.kind.group == GROUP && RESOURCES.contains(&request.change.kind.plural)
}

/// Runs one round of mutating webhooks. Returns whether any of them changed the object.
pub(super) async fn mutate(
    request: &Request<'_>,
    mut object: Option<&mut Object>,
    state: &mut Reinvocation<usize>,
) -> Result<bool> {
    if is_exempt(request) {
        return Ok(false);
    }
    let (round, mut changed) = (state.begin(object.as_deref()), false);
    for (index, hook) in request.hooks.mutating_webhooks.iter().enumerate() {
        if !state.is_due(&index) {
            continue;
        }
        let Some(kind) = hook.matches(request, object.as_deref()).await? else { continue };
        request.settle().await?;
        let patched = {
            let [new, old] = request.objects(object.as_deref(), kind).await?;
            let invocation = Invocation { request, kind, object: new.as_deref(), old: old.as_deref(), round, index };
            hook.webhook.mutate(&invocation).await?.filter(|patched| Some(patched) != new.as_deref())
        };
        state.record(index, patched.is_some(), hook.reinvoke);
        if let (Some(patched), Some(object)) = (patched, object.as_deref_mut()) {
            *object = request.accept(patched, kind).await?;
            changed = true;
        }
    }
    state.end(object.as_deref());
    Ok(changed)
}

/// Calls the validating webhooks. Of several errors, that of the first webhook is returned.
pub(super) async fn validate(request: &Request<'_>, object: Option<&Object>) -> Result<()> {
    if is_exempt(request) {
        return Ok(());
    }
    let mut matched = Vec::new();
    for hook in &request.hooks.validating_webhooks {
        if let Some(kind) = hook.matches(request, object).await? {
            matched.push(call(request, &hook.webhook, kind, object, matched.len()));
        }
    }
    if !matched.is_empty() {
        request.settle().await?;
    }
    join_all(matched).await.into_iter().collect()
}

async fn call(
    request: &Request<'_>,
    webhook: &Webhook,
    kind: &'static Kind,
    object: Option<&Object>,
    index: usize,
) -> Result<()> {
    let [new, old] = request.objects(object, kind).await?;
    let invocation = Invocation { request, kind, object: new.as_deref(), old: old.as_deref(), round: 0, index };
    webhook.validate(&invocation).await
}
