//! Authenticates bearer tokens with TokenReviews, and caches the results.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::TokenReview;
use kube::api::PostParams;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Identity;

/// As in the kubelet.
const VALID_FOR: Duration = Duration::from_secs(120);
const INVALID_FOR: Duration = Duration::from_secs(10);
const TOKEN_BYTES_MAX: usize = 16 * 1024;
const CACHED_MAX: usize = 1024;
/// Anybody who reaches the port can cause a review.
const CONCURRENT_REVIEWS: usize = 4;

/// When a result expires, and whose token it is.
type Cached = (Instant, Option<Identity>);

pub(super) struct Tokens {
    client: kube::Client,
    /// By the token's SHA-256 hash.
    cache: Mutex<BTreeMap<[u8; 32], Cached>>,
    reviews: Semaphore,
}

impl Tokens {
    pub(super) fn new(client: kube::Client) -> Self {
        Self { client, cache: Mutex::default(), reviews: Semaphore::new(CONCURRENT_REVIEWS) }
    }

    /// `None` for a token that the API server does not accept.
    pub(super) async fn authenticate(&self, token: &str) -> Result<Option<Identity>, kube::Error> {
        if token.is_empty() || token.len() > TOKEN_BYTES_MAX {
            return Ok(None);
        }
        let hash: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        let cached = self.cache.lock().get(&hash).cloned();
        if let Some((_, identity)) = cached.filter(|(expires, _)| *expires > Instant::now()) {
            return Ok(identity);
        }
        let _permit = self.reviews.acquire().await;
        let identity = self.review(token).await?;
        let now = Instant::now();
        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX {
            // Invalid tokens never displace valid ones.
            cache.retain(|_, (expires, identity)| *expires > now && identity.is_some());
        }
        if cache.len() < CACHED_MAX {
            cache.insert(hash, (now + if identity.is_some() { VALID_FOR } else { INVALID_FOR }, identity.clone()));
        }
        Ok(identity)
    }

    async fn review(&self, token: &str) -> Result<Option<Identity>, kube::Error> {
        let review = serde_json::from_value(serde_json::json!({ "spec": { "token": token } }));
        let review: TokenReview = review.map_err(kube::Error::SerdeError)?;
        let reviews: kube::Api<TokenReview> = kube::Api::all(self.client.clone());
        let status = reviews.create(&PostParams::default(), &review).await?.status;
        let user = status.filter(|status| status.authenticated == Some(true)).and_then(|status| status.user);
        Ok(user.and_then(|user| Some(Identity { user: user.username?, groups: user.groups.unwrap_or_default() })))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http_body_util::BodyExt;
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn results_are_cached_until_they_expire_and_invalid_tokens_displace_none() {
        let asked = Arc::new(AtomicUsize::new(0));
        let counter = asked.clone();
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            counter.fetch_add(1, Ordering::Relaxed);
            async move {
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let mut review: Value = serde_json::from_slice(&body).unwrap();
                review["status"] =
                    json!({ "authenticated": review["spec"]["token"] == "good", "user": { "username": "p" } });
                Ok::<_, std::io::Error>(http::Response::new(kube::client::Body::from(review.to_string().into_bytes())))
            }
        });
        let tokens = Tokens::new(kube::Client::new(service, "default"));
        assert_eq!(tokens.authenticate("good").await.unwrap().unwrap().user, "p");
        assert_eq!(tokens.authenticate(&"x".repeat(TOKEN_BYTES_MAX + 1)).await.unwrap(), None);
        for number in 0..=CACHED_MAX {
            assert_eq!(tokens.authenticate(&number.to_string()).await.unwrap(), None);
        }
        assert!(tokens.authenticate("good").await.unwrap().is_some());
        assert!(tokens.cache.lock().len() <= CACHED_MAX);
        assert_eq!(asked.load(Ordering::Relaxed), CACHED_MAX + 2);
        tokio::time::advance(VALID_FOR).await;
        assert!(tokens.authenticate("good").await.unwrap().is_some());
        assert_eq!(asked.load(Ordering::Relaxed), CACHED_MAX + 3);
    }
}
