//! Asks a webhook about the bearer tokens that neither this cluster nor a configured OIDC issuer has issued.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use apimachinery::collect::CollectMap as _;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use serde::Deserialize;
use serde_json::json;

use super::{ANONYMOUS, UNAUTHENTICATED, Verified, service_account::TokenError};
use crate::{
    config::file::ConfigError,
    remote::service_dialer::{
        ServiceDialer,
        reviewer::{Outcome, ReviewVersion, ReviewWebhookOptions, Reviewer},
    },
    request::user::{AUTHENTICATED, UserInfo, is_reserved},
};

pub(crate) struct TokenWebhook {
    reviewer: Arc<Reviewer<Reviewed>>,
    version: ReviewVersion,
}

/// A TokenReview's `status`. Go writes `null` for empty lists.
#[derive(Deserialize)]
struct TokenStatus {
    authenticated: Option<bool>,
    user: Option<User>,
    audiences: Option<Vec<String>>,
    error: Option<String>,
}

#[derive(Deserialize, Default)]
struct User {
    username: Option<String>,
    uid: Option<String>,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Option<Vec<String>>>>,
}

/// The token's holder, or why it has none.
#[derive(Deserialize)]
#[serde(from = "TokenStatus")]
struct Reviewed(Result<Verified, String>);

impl Outcome for Reviewed {
    const WEBHOOK: &'static str = "authentication";

    fn is_accepted(&self) -> bool {
        self.0.is_ok()
    }
}

impl From<TokenStatus> for Reviewed {
    fn from(status: TokenStatus) -> Self {
        if status.authenticated != Some(true) {
            let error = status.error.filter(|error| !error.is_empty());
            return Self(Err(error.unwrap_or_else(|| TokenError::Foreign.to_string())));
        }
        let User { username, uid, groups, extra } = status.user.unwrap_or_default();
        let extra = extra.into_iter().flatten().map(|(key, values)| (key, values.unwrap_or_default())).collect_map();
        let (name, uid, groups) = (username.unwrap_or_default(), uid.unwrap_or_default(), groups.unwrap_or_default());
        if name.is_empty() || is_reserved(&name) {
            return Self(Err(format!("the webhook gives the user name {name:?}, which is empty or reserved")));
        }
        let mut user = UserInfo { name, uid, groups, extra };
        if user.name != ANONYMOUS && !user.in_group(AUTHENTICATED) && !user.in_group(UNAUTHENTICATED) {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        Self(Ok(Verified { user: Arc::new(user), audiences: status.audiences.unwrap_or_default() }))
    }
}

impl TokenWebhook {
    pub(crate) fn new(
        dialer: &ServiceDialer,
        options: &ReviewWebhookOptions,
        registry: &mut Registry,
    ) -> Result<Self, ConfigError> {
        let fetches = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let counted = fetches.clone();
        let observe = move |result: &'static str, _: Duration| {
            counted.get_or_create(&[("status", if result == "success" { "ok" } else { "error" })]).inc();
        };
        let reviewer = Reviewer::new(dialer, options, Box::new(observe))?;
        registry.register("authentication_token_cache_fetch", "Calls of the authentication webhook", fetches);
        Ok(Self { reviewer, version: options.version })
    }

    /// The holder of a token for one of the `wanted` audiences. If the webhook names none, the token is for this server's `own`.
    pub(super) async fn verify(&self, token: &str, wanted: &[String], own: &[String]) -> Result<Verified, TokenError> {
        if token.is_empty() {
            return Err(TokenError::Foreign);
        }
        let review = json!({
            "apiVersion": format!("authentication.k8s.io/{}", self.version.name()), "kind": "TokenReview",
            "metadata": {}, "spec": { "token": token, "audiences": wanted },
        });
        let reviewed = self.reviewer.review(&review).await;
        let failed = || TokenError::Webhook("the authentication webhook failed; the master's log says why".to_owned());
        let mut verified = reviewed.ok_or_else(failed)?.0.clone().map_err(TokenError::Webhook)?;
        if verified.audiences.is_empty() {
            verified.audiences = own.to_vec();
        }
        if !verified.audiences.iter().any(|audience| wanted.contains(audience)) {
            return Err(TokenError::Audience(wanted.to_vec()));
        }
        Ok(verified)
    }
}
