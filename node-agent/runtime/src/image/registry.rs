//! Pulling an image: asks each endpoint in turn what its name stands for, and at each endpoint with each credential in turn.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::TryFutureExt;
use http::{Method, StatusCode};
use kontiki_api::image_reference::Reference;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    Config, Credential, Error, Image, Pulled, blocking,
    client::{Client, Connection, Failure},
    digest::Digest,
    fallback::SILENT,
    index::Grant,
    keyring::PullSecret,
    manifest::MANIFEST_MAX,
    progress::Progress,
    registries::{Endpoint, Login},
    retry::{Retries, Retry},
    serving::Serving,
    sources::{Resolved, verified},
    store::Store,
};

const DIGEST_HEADER: &str = "docker-content-digest";
/// How long the request for a name is repeated. It is short, since other nodes stand in only after it.
const NAME_PATIENCE: Duration = Duration::from_secs(6);
/// The request for a part is repeated for so many times the progress deadline since its last new byte.
const PART_PATIENCE: u32 = 4;

/// One pull.
pub(super) struct Pull<'a> {
    pub(super) store: &'a Arc<Store>,
    pub(super) config: &'a Config,
    pub(super) serving: &'a Serving,
    pub(super) reference: &'a Reference,
    /// Those that match the image, in the order in which they are tried.
    pub(super) secrets: &'a [PullSecret],
    /// Bounds the downloads of this registry's images.
    pub(super) permits: &'a Semaphore,
    /// The policy is `Always`.
    pub(super) is_always: bool,
    /// The image that the container ran before.
    pub(super) fallback: Option<Arc<Image>>,
    pub(super) report: &'a Report,
}

/// What has happened in a pull.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// Some endpoint has sent a response of any kind.
    pub(super) has_responded: Arc<AtomicBool>,
    /// Some endpoint has said what the name stands for.
    pub(super) is_resolved: AtomicBool,
    /// The last endpoint, which is the registry itself unless that is turned off, has refused.
    pub(super) is_refused: AtomicBool,
    /// Why the fallback is used, or an import although the pod has insisted on the registry.
    pub(super) registry_failure: Mutex<Option<String>>,
    /// What is known against the image's platform.
    pub(super) other_platform: Mutex<Option<String>>,
    pub(super) progress: Mutex<Progress>,
    /// The endpoint that is being tried is the last.
    is_at_last: AtomicBool,
    sources: Mutex<BTreeSet<String>>,
    warnings: Mutex<Vec<String>>,
    notes: Mutex<Vec<String>>,
}

impl Report {
    /// The node has so many more bytes of the layers.
    pub(super) fn gained(&self, bytes: u64) {
        let mut progress = self.progress.lock();
        progress.bytes = progress.bytes.saturating_add(bytes);
    }

    pub(super) fn lost(&self, bytes: u64) {
        let mut progress = self.progress.lock();
        progress.bytes = progress.bytes.saturating_sub(bytes);
    }

    pub(super) fn source(&self, source: String) {
        self.sources.lock().insert(source);
    }

    /// Something that the user is told in any case.
    pub(super) fn warn(&self, message: String) {
        tracing::warn!("{message}");
        self.warnings.lock().push(message);
    }

    /// Something that the user is told if the pull fails.
    pub(super) fn note(&self, message: String) {
        tracing::info!("{message}");
        self.notes.lock().push(message);
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Broken { message, .. } => message.into(),
            other => other.to_string().into(),
        }
    }
}

impl Pull<'_> {
    pub(super) async fn run(&self) -> Result<Pulled, Error> {
        let failed = |message| Error::Pull { image: self.reference.to_string(), message };
        let config = self.config.clone();
        let registries = blocking(move || Ok(config.registries())).await?.map_err(failed)?;
        let endpoints = registries.endpoints(self.reference, self.config.default_endpoint);
        let endpoints = endpoints.map_err(failed)?;
        let import = if self.reference.names_registry() { None } else { self.import_after_own().await };
        let result = match import {
            Some(import) => self.copy(import).await.map_err(|failure| failure.message),
            None => self.registry_or_nodes(endpoints).await,
        };
        let warnings = self.report.warnings.lock().clone();
        let (sources, notes) = (self.report.sources.lock().clone(), self.report.notes.lock().clone());
        let registry_failure = self.report.registry_failure.lock().take();
        let other_platform = self.report.other_platform.lock().take().filter(|_| registry_failure.is_none());
        match result {
            Ok(image) => {
                let (image, sources) = (Arc::new(image), Vec::from_iter(sources));
                Ok(Pulled { image, sources, warnings, registry_failure, other_platform })
            }
            Err(message) => Err(failed([vec![message], warnings, notes].concat().join("; "))),
        }
    }

    async fn registry_or_nodes(&self, endpoints: Vec<Endpoint>) -> Result<Image, String> {
        let has_provider = self.config.credential_providers.as_ref().is_some_and(|all| all.matches(self.reference));
        let has_credentials = has_provider || endpoints.iter().any(Endpoint::has_credentials);
        tokio::select! {
            result = self.try_endpoints(endpoints) => match result {
                Ok(image) => Ok(image),
                Err(failure) => self.without_registry(failure, has_credentials).await,
            },
            Some(image) = self.fallback_during_silence() => Ok(image),
            import = self.import_during_silence() => {
                self.stand_in(import, SILENT).await
            }
        }
    }

    async fn try_endpoints(&self, endpoints: Vec<Endpoint>) -> Result<Image, String> {
        let (count, mut messages) = (endpoints.len(), Vec::new());
        for (position, endpoint) in endpoints.into_iter().enumerate() {
            self.report.is_at_last.store(position + 1 == count, Ordering::Relaxed);
            let (origin, is_mirror) = (endpoint.url.origin().ascii_serialization(), endpoint.mirror_of.is_some());
            self.report.is_refused.store(false, Ordering::Relaxed);
            match self.try_endpoint(endpoint).await {
                Ok(image) => return Ok(image),
                Err(Failure { message, .. }) if count > 1 || is_mirror => {
                    tracing::info!(image = %self.reference, endpoint = origin, message, "a registry endpoint failed");
                    messages.push(format!("{origin}: {message}"));
                }
                Err(Failure { message, .. }) => messages.push(message),
            }
        }
        Err(messages.join("; "))
    }

    async fn try_endpoint(&self, endpoint: Endpoint) -> Result<Image, Failure> {
        let timeout = self.config.progress_deadline;
        let has_responded = Arc::clone(&self.report.has_responded);
        let connection = blocking(move || Ok(Connection::new(endpoint, timeout, has_responded))).await??;
        let mut refusal = None;
        for secret in self.secrets {
            let (username, password) = (secret.credential.username.clone(), secret.credential.password.clone());
            match self.try_login(&connection.client(Login::Password { username, password }), Some(secret)).await {
                Err(failure) if failure.is_refusal => refusal = refusal.or(Some(failure)),
                result => return result,
            }
        }
        for Credential { username, password, .. } in self.provided(&connection.endpoint).await {
            match self.try_login(&connection.client(Login::Password { username, password }), None).await {
                Err(failure) if failure.is_refusal => refusal = refusal.or(Some(failure)),
                result => return result,
            }
        }
        let result = self.try_login(&connection.client(connection.endpoint.login.clone()), None).await;
        // Why the pod's own secret was refused says more than that the node is refused too.
        result.map_err(|failure| refusal.filter(|_| failure.is_refusal).unwrap_or(failure))
    }

    /// The node's credentials from its plugins. They are the registry's, so no mirror gets them.
    async fn provided(&self, endpoint: &Endpoint) -> Vec<Credential> {
        let providers = self.config.credential_providers.as_ref().filter(|_| endpoint.mirror_of.is_none());
        let Some(providers) = providers else { return Vec::new() };
        let (credentials, failures) = providers.credentials(self.reference).await;
        for failure in failures {
            self.report.note(failure);
        }
        credentials
    }

    async fn try_login(&self, client: &Client<'_>, secret: Option<&PullSecret>) -> Result<Image, Failure> {
        // An unreachable registry fails at once: on a site without a way out, imports take its place.
        let resolve = || {
            self.resolve(client).map_err(|failure| match failure.retry {
                Retry::Unreachable => Failure { retry: Retry::Never, ..failure },
                _ => failure,
            })
        };
        let resolved = self.retries(NAME_PATIENCE).run(resolve).await;
        if resolved.as_ref().is_err_and(|failure| failure.is_refusal) {
            self.report.is_refused.store(true, Ordering::Relaxed);
        }
        let resolved = resolved?;
        self.report.is_resolved.store(true, Ordering::Relaxed);
        let repo_digest = format!("{}@{}", self.reference.repository(), resolved.digest);
        let grant = || match secret.filter(|_| client.was_challenged()) {
            Some(secret) => Grant::To(secret.fingerprints(&repo_digest)),
            None if client.has_used_credentials() => Grant::Node { is_verified: true },
            None => Grant::Everyone,
        };
        self.by_digest(resolved, Some(client), Vec::new(), grant).await
    }

    /// Nobody waits for an endpoint while there is another, or an image that the container can run meanwhile.
    fn retries(&self, patience: Duration) -> Retries<'_> {
        let is_patient = self.report.is_at_last.load(Ordering::Relaxed) && self.fallback.is_none();
        Retries::new(&self.report.progress, if is_patient { patience } else { Duration::ZERO })
    }

    /// For a manifest, a configuration or a layer.
    pub(super) fn retries_of_part(&self) -> Retries<'_> {
        self.retries(self.config.progress_deadline.saturating_mul(PART_PATIENCE))
    }

    /// Asks by HEAD, which registries do not count against their rate limits.
    async fn resolve(&self, client: &Client<'_>) -> Result<Resolved, Failure> {
        let pinned = self.reference.digest().map(str::parse::<Digest>).transpose()?;
        let path = format!("manifests/{}", self.reference.tag_or_digest());
        let response = client.request(Method::HEAD, &path, 0).await?;
        if !matches!(response.status(), StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED) {
            let response = client.successful(response).await?;
            let named = response.headers().get(DIGEST_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
            if let Some(digest) = pinned.clone().or(named) {
                return Ok(Resolved { digest, bytes: None });
            }
        }
        let bytes = client.body(client.fetch(Method::GET, &path).await?, MANIFEST_MAX).await?;
        let digest = pinned.unwrap_or_else(|| Digest::of(&bytes));
        Ok(Resolved { bytes: Some(verified(bytes, &digest)?), digest })
    }
}
