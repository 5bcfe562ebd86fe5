//! Authentication: in-process callers, client certificates, bearer tokens and anonymous requests.
//!
//! Anonymous requests are subject to RBAC, which by default allows only health and version. An invalid token is
//! rejected, never treated as anonymous.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use api::status::{Reason, Status};
use apimachinery::{
    env::Env,
    stored::{Part, StoredObject},
    view::{View as _, core::v1::Secret},
};
use arc_swap::ArcSwapOption;
use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, header, request::Parts};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::{sync::watch, time::Instant};

use crate::{
    error::{Error, Result},
    registry::storage::Storage,
    registry::swept_map::SweptMap,
    request::{
        info::RequestInfo,
        user::{SERVICE_ACCOUNT_PREFIX, UserInfo},
    },
};

pub(crate) mod impersonation;
pub(crate) mod jwt;
pub(crate) mod peers;
pub(crate) mod service_account;
pub(crate) mod webhook;
mod websocket;
pub(crate) mod x509;

use jwt::{Issuers, Refusal};
use peers::{Peer, Peers};
use service_account::{Claims, KeyError, Reference, StoredClaims, TokenError, TokenKeys};
use webhook::TokenWebhook;

/// How long a verified token is believed without looking again.
const REMEMBERED: Duration = Duration::from_secs(10);
const MAX_REMEMBERED: usize = 8192;
/// How long after its end what a token is bound to still holds it, for clocks differ.
const AFTER_END: SignedDuration = SignedDuration::from_secs(60);
/// The name of callers without an identity.
pub(crate) const ANONYMOUS: &str = "system:anonymous";
/// The group of callers without an identity.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";

/// A token's holder and audiences.
#[derive(Debug, Clone)]
pub(crate) struct Verified {
    /// Who holds the token.
    pub user: Arc<UserInfo>,
    /// Whom the token is for.
    pub audiences: Vec<String>,
}

/// A request extension: the token that newer keys of its issuer, or the webhook, might verify.
#[derive(Clone)]
struct Unverified(String);

/// Finds out who calls.
pub(crate) struct Authenticator {
    pub(crate) peers: Peers,
    /// The CAs of client certificates (PEM), once they were set in place of the configured ones.
    pub(crate) authorities: watch::Sender<Option<String>>,
    /// The OIDC issuers, and what anonymous callers may ask.
    pub(crate) issuers: ArcSwapOption<Issuers>,
    pub(crate) webhook: OnceLock<TokenWebhook>,
    /// The second in which a refused token of an issuer was last logged.
    logged_at: AtomicI64,
    keys: Arc<TokenKeys>,
    audiences: Vec<String>,
    storage: Storage,
    env: Env,
    remembered: Mutex<SweptMap<[u8; 32], (Verified, Instant), MAX_REMEMBERED>>,
}

impl Authenticator {
    /// An authenticator for tokens of these keys that name one of these audiences.
    pub(crate) fn new(keys: Arc<TokenKeys>, audiences: Vec<String>, storage: Storage, env: Env) -> Self {
        let (peers, authorities) = (Peers::new(storage.store().clone()), watch::Sender::new(None));
        let (issuers, logged_at) = (ArcSwapOption::empty(), AtomicI64::new(0));
        Self {
            peers,
            authorities,
            issuers,
            webhook: OnceLock::new(),
            logged_at,
            keys,
            audiences,
            storage,
            env,
            remembered: Mutex::default(),
        }
    }

    /// Uses other service account keys, and forgets the tokens that the former ones verified.
    pub(crate) fn set_token_keys(&self, pkcs8: &[Vec<u8>]) -> Result<(), KeyError> {
        self.keys.replace(pkcs8)?;
        self.remembered.lock().clear();
        Ok(())
    }

    /// Uses another configuration, and forgets the tokens that the former one verified.
    pub(crate) fn set_issuers(&self, issuers: Issuers) {
        self.issuers.store(Some(Arc::new(issuers.started())));
        self.remembered.lock().clear();
    }

    /// The caller, if that is known without waiting. After a 401, [`Self::retry`] may still find it.
    fn authenticate(&self, info: &RequestInfo, parts: &mut Parts) -> Result<Arc<UserInfo>> {
        // Taken out whoever calls: a connection to an agent passes on what is left.
        let offered = websocket::take_token(&mut parts.headers);
        // A revoked client has to find a ready master, to be told by it.
        if let Some(peer) = parts.extensions.get::<Arc<Peer>>().filter(|_| !is_health(info)) {
            self.peers.check(peer).map_err(|refusal| {
                let status = Status::failure(Reason::Unauthorized, refusal.message);
                if refusal.dismisses_node {
                    status.with_cause(kontiki_api::status_cause::NODE_DISMISSED)
                } else {
                    status
                }
            })?;
        }
        if let Some(user) = parts.extensions.get::<Arc<UserInfo>>() {
            return Ok(user.clone());
        }
        if let Some(unreadable) = parts.extensions.get::<x509::UnreadableSubject>() {
            return Err(Status::failure(Reason::Unauthorized, unreadable.to_string()).into());
        }
        let token = match bearer(&parts.headers)? {
            Some(token) => Some(token.to_owned()),
            None => offered?,
        };
        let Some(token) = token else {
            if !is_health(info) && self.issuers.load().as_ref().is_some_and(|it| !it.allows_anonymous(info.path())) {
                return Err(Status::unauthorized().into());
            }
            let groups = vec![UNAUTHENTICATED.to_owned()];
            return Ok(Arc::new(UserInfo { name: ANONYMOUS.into(), groups, ..UserInfo::default() }));
        };
        match self.verify(&token, &self.audiences) {
            Ok(verified) => Ok(verified.user),
            Err(error) if self.may_verify_later(&error) => {
                parts.extensions.insert(Unverified(token));
                Err(Status::unauthorized().into())
            }
            Err(error) => Err(self.refuse(&error)),
        }
    }

    fn may_verify_later(&self, error: &TokenError) -> bool {
        match error {
            TokenError::Issuer(refusal) => refusal.awaits.is_some(),
            TokenError::Foreign => self.webhook.get().is_some(),
            _ => false,
        }
    }

    /// For a request that [`Self::authenticate`] refused with `error`: waits for the issuer's new keys or the webhook, if they may help.
    async fn retry(&self, parts: &mut Parts, error: Error) -> Result<Arc<UserInfo>> {
        let Some(Unverified(token)) = parts.extensions.remove() else { return Err(error) };
        self.review(&token, &self.audiences).await.map(|verified| verified.user).map_err(|error| self.refuse(&error))
    }

    /// The caller of a request, or 401.
    pub(crate) async fn identify(&self, info: &RequestInfo, parts: &mut Parts) -> Result<Arc<UserInfo>> {
        match self.authenticate(info, parts) {
            Err(error) => Box::pin(self.retry(parts, error)).await,
            user => user,
        }
    }

    /// As [`Self::verify`], but waits for an issuer's new keys or for the webhook. That never sees a token of a known issuer.
    pub(crate) async fn review(&self, token: &str, audiences: &[String]) -> Result<Verified, TokenError> {
        match (self.verify(token, audiences), self.webhook.get()) {
            (Err(TokenError::Issuer(Refusal { awaits: Some(keys), .. })), _) => {
                keys.refreshed().await;
                self.verify(token, audiences)
            }
            (Err(TokenError::Foreign), Some(webhook)) => webhook.verify(token, audiences, &self.audiences).await,
            (result, _) => result,
        }
    }

    /// The caller is not told why. The administrator is, at most once a second.
    fn refuse(&self, error: &TokenError) -> Error {
        let now = self.env.now().as_second();
        if matches!(error, TokenError::Issuer(_)) && self.logged_at.swap(now, Ordering::Relaxed) != now {
            tracing::warn!(%error, "refused an OIDC token");
        } else if matches!(error, TokenError::Webhook(_)) {
            tracing::debug!("the webhook did not accept a bearer token");
        } else {
            tracing::debug!(%error, "bearer token refused");
        }
        Status::unauthorized().into()
    }

    /// The audiences this server itself answers to.
    pub(crate) fn audiences(&self) -> &[String] {
        &self.audiences
    }

    /// The holder of a token for one of `audiences`.
    fn verify(&self, token: &str, audiences: &[String]) -> Result<Verified, TokenError> {
        let id: [u8; 32] = digest(&SHA256, token.as_bytes()).as_ref().try_into().map_err(|_| TokenError::Foreign)?;
        let now = Instant::now();
        let known = self.remembered.lock().get(&id).filter(|(_, until)| *until > now).cloned();
        let verified = match known {
            Some((verified, _)) => verified,
            None => {
                let (verified, lasts) = self.verify_uncached(token)?;
                self.remembered.lock().insert(id, (verified.clone(), now + lasts), |_, (_, until)| *until > now);
                verified
            }
        };
        if !verified.audiences.iter().any(|audience| audiences.contains(audience)) {
            return Err(TokenError::Audience(audiences.to_vec()));
        }
        Ok(verified)
    }

    /// With the time for which the result may be remembered.
    fn verify_uncached(&self, token: &str) -> Result<(Verified, Duration), TokenError> {
        let now = self.env.now();
        let seconds = now.as_duration().as_secs_f64();
        if let Some(result) = self.issuers.load().as_ref().and_then(|issuers| issuers.verify(token, seconds)) {
            let (user, left) = result.map_err(TokenError::Issuer)?;
            let lasts = Duration::try_from_secs_f64(left).map_or(REMEMBERED, |left| left.min(REMEMBERED));
            // As in Kubernetes, such a token is for this server, whatever its own audience is.
            return Ok((Verified { user: Arc::new(user), audiences: self.audiences.clone() }, lasts));
        }
        let verified = match self.keys.verify(token, now.as_second()) {
            // Not requested, but held by a secret perhaps.
            Err(TokenError::Foreign) => self.resolve_stored(token)?,
            claims => self.resolve(claims?)?,
        };
        Ok((verified, REMEMBERED))
    }

    /// Looks whether the account and what the token is bound to still exist.
    fn resolve(&self, claims: Claims) -> Result<Verified, TokenError> {
        let private = &claims.kubernetes;
        let account = &private.serviceaccount;
        let expected = format!("{SERVICE_ACCOUNT_PREFIX}{}:{}", private.namespace, account.name);
        if claims.sub != expected {
            return Err(TokenError::Foreign);
        }
        self.exists("serviceaccounts", &private.namespace, account)?;
        let mut user = UserInfo::service_account(&private.namespace, &account.name, &account.uid);
        let mut tell = |key: &str, value: &str| {
            user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
        };
        tell("credential-id", &format!("JTI={}", claims.jti));
        if let Some(pod) = &private.pod {
            self.exists("pods", &private.namespace, pod)?;
            tell("pod-name", &pod.name);
            tell("pod-uid", &pod.uid);
        }
        if let Some(secret) = &private.secret {
            self.exists("secrets", &private.namespace, secret)?;
        }
        if let Some(node) = &private.node {
            // A token bound to a pod ends with the pod, which the node's end brings about.
            if private.pod.is_none() {
                self.exists("nodes", "", node)?;
            }
            tell("node-name", &node.name);
            if !node.uid.is_empty() {
                tell("node-uid", &node.uid);
            }
        }
        Ok(Verified { user: Arc::new(user), audiences: claims.aud })
    }

    /// A token that a secret holds ends with the secret, with the account, and when the secret holds another one. It is for this
    /// server.
    fn resolve_stored(&self, token: &str) -> Result<Verified, TokenError> {
        let StoredClaims { namespace, secret, account, uid, .. } = self.keys.verify_stored(token)?;
        let found = self.storage.local_json("", "secrets", &namespace, &secret);
        let held = found.as_ref().map(Secret::of).filter(|secret| !secret.metadata().deletion_timestamp().is_set());
        if held.is_none_or(|secret| secret.data().get("token") != Some(&STANDARD.encode(token))) {
            return Err(TokenError::Unbound(format!("secrets {namespace}/{secret}")));
        }
        let account = Reference { name: account, uid };
        self.exists("serviceaccounts", &namespace, &account)?;
        let user = UserInfo::service_account(&namespace, &account.name, &account.uid);
        Ok(Verified { user: Arc::new(user), audiences: self.audiences.clone() })
    }

    /// Looks for what a token depends on.
    fn exists(&self, plural: &str, namespace: &str, reference: &Reference) -> Result<(), TokenError> {
        let found = self.storage.local("", plural, namespace, &reference.name);
        let now = self.env.now();
        if found.is_some_and(|object| *object.header().uid == *reference.uid && !is_over(&object, now)) {
            return Ok(());
        }
        Err(TokenError::Unbound(format!("{plural} {namespace}/{}", reference.name)))
    }
}

/// True when an object should have been gone for a while.
fn is_over(object: &StoredObject, now: Timestamp) -> bool {
    let end = apimachinery::codec::json::to_value(object.part(Part::DeletionTimestamp)).unwrap_or_default();
    let end: Option<Timestamp> = end.as_str().and_then(|end| end.parse().ok());
    end.is_some_and(|end| end.checked_add(AFTER_END).is_ok_and(|end| end < now))
}

/// The token of the `Authorization` header. As in Kubernetes, a header of another scheme is no credential.
fn bearer(headers: &HeaderMap) -> Result<Option<&str>> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let value = std::str::from_utf8(value.as_bytes()).map_err(|_| Status::unauthorized())?;
    let credential = value.trim().split_once(' ');
    Ok(credential.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token))
}

/// The paths that answer everybody, whatever roles there are: probes must not depend on them.
pub(crate) fn is_health(info: &RequestInfo) -> bool {
    !info.is_resource() && matches!(info.path(), "/healthz" | "/livez" | "/readyz")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_health_endpoints_need_no_role() {
        for (path, open) in [("/readyz", true), ("/livez", true), ("/healthz", true), ("/metrics", false), {
            ("/api/v1/namespaces/a/pods/healthz", false)
        }] {
            let info = RequestInfo::new(&http::Method::GET, &path.parse().unwrap());
            assert_eq!(is_health(&info), open, "{path}");
        }
    }

    #[test]
    fn the_scheme_of_a_token_is_read_in_any_case() {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, http::HeaderValue::from_static("bearer abc"));
        assert_eq!(bearer(&headers).unwrap(), Some("abc"));
        headers.insert(header::AUTHORIZATION, http::HeaderValue::from_static("Basic abc"));
        assert_eq!(bearer(&headers).unwrap(), None);
    }
}
