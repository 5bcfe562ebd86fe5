//! An issuer's public keys: found by OpenID Connect discovery, fetched again when a token needs it, kept while the issuer is down.

use std::{sync::Arc, time::Duration};

use apimachinery::view::{Any, View as _};
use arc_swap::ArcSwapOption;
use serde_json::Value;
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

use super::{
    config::Issuer,
    token::{Key, Signature},
};
use crate::remote::service_dialer::{Tls, tls};

const MAX_DOCUMENT: usize = 1 << 20;
const MAX_KEYS: usize = 100;
const FETCH_TIME: Duration = Duration::from_secs(10);
/// However many tokens name an unknown key, the issuer is asked at most once in this time.
const PAUSE: Duration = Duration::from_secs(1);
/// A key that the issuer has withdrawn is accepted for at most this long.
const REFRESH: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(10);
/// How long a request waits for new keys, and how many may.
const WAIT: Duration = Duration::from_secs(5);
const MAX_WAITING: usize = 256;

apimachinery::view! {
    struct Discovery, DiscoveryMut {
        "issuer" issuer: &'a str,
        "jwks_uri" jwks_uri: Option<&'a str>,
    }

    struct WebKeySet, WebKeySetMut {
        "keys" keys: Any<'a>,
    }
}

pub(crate) struct KeySet {
    /// The issuer's URL, the discovery URL and the CAs.
    source: [String; 3],
    http: reqwest::Client,
    keys: ArcSwapOption<Vec<Key>>,
    /// Why the last fetch failed.
    error: ArcSwapOption<String>,
    /// Counts the wishes for new keys.
    wanted: watch::Sender<u64>,
    /// The last wish before the last fetch that has ended.
    served: watch::Sender<u64>,
    waiting: Semaphore,
}

impl std::fmt::Debug for KeySet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("KeySet").field(&self.source[0]).finish()
    }
}

impl PartialEq for KeySet {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for KeySet {}

impl KeySet {
    /// Without keys until [`Self::keep_current`] runs.
    pub(super) fn new(issuer: &Issuer) -> Result<Arc<Self>, String> {
        let trust = Tls { ca_bundle: issuer.certificate_authority.clone().into(), skip_verify: false, identity: None };
        let connector = tls::connector(&trust).map_err(|error| format!("certificateAuthority: {error}"))?;
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(rustls::ClientConfig::clone(connector.config()))
            .https_only(true)
            .pool_max_idle_per_host(0)
            .user_agent("kontiki-apiserver")
            .timeout(FETCH_TIME);
        let source = source(issuer);
        if ["localhost", "127.0.0.1", "[::1]"].contains(&host(&source[1]).as_str()) {
            builder = builder.no_proxy();
        }
        Ok(Arc::new(Self {
            source,
            http: builder.build().map_err(|error| describe(&error))?,
            keys: ArcSwapOption::empty(),
            error: ArcSwapOption::empty(),
            wanted: watch::Sender::new(0),
            served: watch::Sender::new(0),
            waiting: Semaphore::new(MAX_WAITING),
        }))
    }

    pub(super) fn is_of(&self, issuer: &Issuer) -> bool {
        self.source == source(issuer)
    }

    /// If no key verifies the signature, this asks for the keys again.
    pub(super) fn verify(&self, signature: &Signature<'_>) -> Result<(), String> {
        if self.keys.load().iter().flat_map(|keys| keys.iter()).any(|key| key.verifies(signature)) {
            return Ok(());
        }
        self.wanted.send_modify(|wishes| *wishes += 1);
        Err(match self.error.load_full() {
            Some(error) => format!("no known key verifies the signature, and the keys cannot be fetched: {error}"),
            None => "no key of the issuer verifies the signature".to_owned(),
        })
    }

    /// Waits for the fetch that a failed [`Self::verify`] has asked for, for a bounded time.
    pub(crate) async fn refreshed(&self) {
        let Ok(_turn) = self.waiting.try_acquire() else { return };
        let (wish, mut served) = (*self.wanted.borrow(), self.served.subscribe());
        drop(timeout(WAIT, served.wait_for(|served| *served >= wish)).await);
    }

    /// Never returns.
    pub(super) async fn keep_current(&self) {
        let (issuer, mut wanted) = (self.source[0].as_str(), self.wanted.subscribe());
        loop {
            let wish = *wanted.borrow_and_update();
            let error = self.fetch().await.map(|keys| self.keys.store(Some(Arc::new(keys)))).err().map(Arc::new);
            match (&error, self.error.swap(error.clone())) {
                (Some(error), former) if former.as_ref() != Some(error) => {
                    tracing::warn!(issuer, %error, "cannot fetch the keys of an OIDC issuer; known keys stay valid");
                }
                (None, Some(_)) => tracing::info!(issuer, "the OIDC issuer responds again"),
                _ => {}
            }
            self.served.send_replace(wish);
            sleep(PAUSE).await;
            drop(timeout(if error.is_some() { RETRY } else { REFRESH }, wanted.changed()).await);
        }
    }

    async fn fetch(&self) -> Result<Vec<Key>, String> {
        let [issuer, discovery_url, _] = &self.source;
        let discovery = self.get(discovery_url).await?;
        let discovery = Discovery::of(&discovery);
        let named = discovery.issuer();
        if named != issuer {
            return Err(format!("{discovery_url} names the issuer \"{named:.256}\": configure exactly that URL"));
        }
        let url = discovery.jwks_uri().ok_or_else(|| format!("{discovery_url} has no jwks_uri"))?;
        let document = self.get(url).await?;
        let keys = WebKeySet::of(&document).keys().as_json().and_then(Value::as_array);
        let keys = keys.ok_or_else(|| format!("{url:.256} is not a JSON Web Key Set"))?;
        Ok(keys.iter().filter_map(Key::read).take(MAX_KEYS).collect())
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let response = self.http.get(url).send().await.and_then(reqwest::Response::error_for_status);
        let (mut response, mut body) = (response.map_err(|error| describe(&error))?, Vec::new());
        while let Some(piece) = response.chunk().await.map_err(|error| describe(&error))? {
            body.extend_from_slice(&piece);
            if body.len() > MAX_DOCUMENT {
                return Err(format!("{url:.256} is larger than 1 MiB"));
            }
        }
        serde_json::from_slice(&body).map_err(|error| format!("{url:.256} is not JSON: {error}"))
    }
}

fn source(issuer: &Issuer) -> [String; 3] {
    let discovery_url = match issuer.discovery_url.as_str() {
        "" => format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/')),
        url => url.to_owned(),
    };
    [issuer.url.clone(), discovery_url, issuer.certificate_authority.clone()]
}

fn host(url: &str) -> String {
    reqwest::Url::parse(url).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
}

/// The error with its causes.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let text = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    match tls_provider::is_untrusted(error) {
        true => format!("{text}; give the issuer's CA in --oidc-ca-file or certificateAuthority"),
        false => text,
    }
}
