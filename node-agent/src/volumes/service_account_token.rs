//! Tokens of service accounts, bound to the pod, requested from the API and renewed before they expire.

use std::collections::BTreeMap;

use apimachinery::clock;
use jiff::SignedDuration;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount, ServiceAccountTokenProjection};
use kube::Api;
use kube::api::PostParams;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

use super::VolumeError;
use crate::pod::spec_of;

const DEFAULT_SECONDS: i64 = 3600;
const LONGEST_USE: Duration = Duration::from_hours(24);
/// A token whose date is further from this node's clock is replaced at each refresh of its volume, until the clocks agree.
const SKEW_MAX: Duration = Duration::from_mins(5);

/// The tokens in use on this node.
pub(super) struct Tokens {
    client: kube::Client,
    known: Mutex<BTreeMap<Key, Token>>,
}

/// Pod uid, volume, path in the volume.
type Key = (String, String, String);

#[derive(Clone)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) expires: jiff::Timestamp,
    renew_at: Instant,
    received: Instant,
    lifetime: SignedDuration,
}

impl Token {
    /// Whether the master that issued it had another time than this node has now. Masters with the right time may refuse it.
    fn is_misdated(&self) -> bool {
        let age_by_date = self.lifetime.saturating_sub(self.expires.duration_since(clock::now()));
        let age = SignedDuration::try_from(self.received.elapsed()).unwrap_or_default();
        age_by_date.saturating_sub(age).unsigned_abs() > SKEW_MAX
    }
}

impl Tokens {
    pub(super) fn new(client: kube::Client) -> Self {
        Self { client, known: Mutex::default() }
    }

    /// The token for one path of one volume; a new one when the known one has lived four fifths of its time.
    pub(super) async fn token(
        &self,
        pod: &Pod,
        volume: &str,
        source: &ServiceAccountTokenProjection,
    ) -> Result<String, VolumeError> {
        let key = (crate::pod::uid(pod).to_owned(), volume.to_owned(), source.path.clone());
        let now = Instant::now();
        let known = self.known.lock().get(&key).cloned();
        if let Some(token) = known.as_ref().filter(|token| token.renew_at > now && !token.is_misdated()) {
            return Ok(token.text.clone());
        }
        match (request(&self.client, pod, source.audience.as_deref(), source.expiration_seconds).await, known) {
            (Ok(token), _) => {
                let text = token.text.clone();
                self.known.lock().insert(key, token);
                Ok(text)
            }
            // While the API is away the old one may still be good.
            (Err(_), Some(token)) => Ok(token.text),
            (Err(error), None) => Err(error),
        }
    }

    pub(super) fn forget(&self, uid: &str) {
        self.known.lock().retain(|(of, _, _), _| of != uid);
    }
}

/// A new token that is bound to the pod.
pub(super) async fn request(
    client: &kube::Client,
    pod: &Pod,
    audience: Option<&str>,
    seconds: Option<i64>,
) -> Result<Token, VolumeError> {
    let account = spec_of(pod).service_account_name.as_deref().unwrap_or("default");
    let asked = seconds.unwrap_or(DEFAULT_SECONDS);
    let request = TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: audience.filter(|audience| !audience.is_empty()).map(|audience| vec![audience.to_owned()]),
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: pod.metadata.name.clone(),
                uid: pod.metadata.uid.clone(),
            }),
            expiration_seconds: Some(asked),
            ..TokenRequestSpec::default()
        }),
        ..TokenRequest::default()
    };
    let api: Api<ServiceAccount> = Api::namespaced(client.clone(), crate::pod::namespace(pod));
    let what = || format!("a token of service account \"{account}\"");
    let answer = api
        .create_token_request(account, &PostParams::default(), &request)
        .await
        .map_err(|cause| VolumeError::Api { what: what(), cause })?;
    let granted = answer.spec.and_then(|spec| spec.expiration_seconds).unwrap_or(asked);
    let status = answer.status.unwrap_or_default();
    match (status.token, status.expiration_timestamp) {
        (Some(text), Some(expires)) => {
            let left = expires.0.duration_since(clock::now());
            let (received, lifetime) = (Instant::now(), SignedDuration::from_secs(granted));
            Ok(Token { text, expires: expires.0, renew_at: received + renew_after(granted, left), received, lifetime })
        }
        _ => Err(VolumeError::Unmet(format!("the API gave no {}", what()))),
    }
}

/// How long a token is used that was granted for so many seconds and has so long left by this node's clock, which may be behind
/// that of the master: four fifths of the shorter.
fn renew_after(granted: i64, left: SignedDuration) -> Duration {
    let lifetime = Duration::try_from(left.min(SignedDuration::from_secs(granted))).unwrap_or_default();
    (lifetime * 4 / 5).min(LONGEST_USE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_renewed_in_time() {
        let after = |granted, left| renew_after(granted, SignedDuration::from_secs(left)).as_secs();
        assert_eq!(after(3600, 3600), 2880);
        assert_eq!(after(10 * 86_400, 10 * 86_400), 86_400);
        // This node is behind by an hour, or ahead by one.
        assert_eq!(after(3600, 7200), 2880);
        assert_eq!(after(3600, 0), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_of_a_master_with_a_wrong_clock_is_replaced() {
        let mut hours_ahead = [2, -2, 0].into_iter();
        let master = tower::service_fn(move |_: http::Request<kube::client::Body>| {
            let ahead = hours_ahead.next().unwrap();
            let expires = clock::now() + SignedDuration::from_hours(ahead + 1);
            let body = serde_json::json!({"status": {"token": ahead.to_string(), "expirationTimestamp": expires}});
            let response = http::Response::new(kube::client::Body::from(body.to_string().into_bytes()));
            std::future::ready(Ok::<_, std::convert::Infallible>(response))
        });
        let tokens = Tokens::new(kube::Client::new(master, "a"));
        let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": {"namespace": "a", "uid": "u"}})).unwrap();
        for expected in ["2", "-2", "0", "0"] {
            assert_eq!(tokens.token(&pod, "v", &ServiceAccountTokenProjection::default()).await.unwrap(), expected);
        }
    }
}
