//! Pulling an image: each endpoint in turn, and at each endpoint each credential in turn.

use std::{fs::File, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, StatusCode};
use tokio::{
    io::AsyncWriteExt,
    sync::{Semaphore, mpsc},
};

use super::{
    Error, Image, Settings, blocking,
    client::{Client, Connection, Failure},
    config::{CONFIG_MAX, Configuration},
    digest::Digest,
    index::Grant,
    keyring::PullSecret,
    manifest::{self, DEPTH_MAX, Descriptor, Document, MANIFEST_MAX, Manifest},
    reference::Reference,
    registries::{Endpoint, Login},
    store::{Store, Temporary, chains},
};

/// Downloads of one image at the same time.
const LAYERS_AT_ONCE: usize = 3;
const DIGEST_HEADER: &str = "docker-content-digest";

/// One pull.
pub(super) struct Pull<'a> {
    pub(super) store: &'a Arc<Store>,
    pub(super) settings: &'a Settings,
    pub(super) reference: &'a Reference,
    /// Those that match the image, in the order in which they are tried.
    pub(super) secrets: &'a [PullSecret],
    /// Bounds the downloads from this registry.
    pub(super) permits: &'a Semaphore,
    /// The registry speaks plain HTTP.
    pub(super) plain: bool,
}

/// What a reference stands for at an endpoint.
struct Resolved {
    digest: Digest,
    /// The manifest, if it had to be fetched to learn the digest.
    bytes: Option<Vec<u8>>,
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
    pub(super) async fn run(&self) -> Result<Image, Error> {
        let failed = |message| Error::Pull { image: self.reference.to_string(), message };
        let settings = self.settings.clone();
        let registries = blocking(move || Ok(settings.registries())).await?.map_err(failed)?;
        let endpoints = registries.endpoints(self.reference, self.plain, self.settings.default_endpoint);
        let endpoints = endpoints.map_err(failed)?;
        let (several, mut messages) = (endpoints.len() > 1, Vec::new());
        for endpoint in endpoints {
            let (origin, is_mirror) = (endpoint.url.origin().ascii_serialization(), endpoint.mirror_of.is_some());
            match self.try_endpoint(endpoint).await {
                Ok(image) => return Ok(image),
                Err(Failure { message, .. }) if several || is_mirror => {
                    tracing::info!(image = %self.reference, endpoint = origin, message, "a registry endpoint failed");
                    messages.push(format!("{origin}: {message}"));
                }
                Err(Failure { message, .. }) => messages.push(message),
            }
        }
        Err(failed(messages.join("; ")))
    }

    async fn try_endpoint(&self, endpoint: Endpoint) -> Result<Image, Failure> {
        let timeout = self.settings.progress_deadline;
        let connection = blocking(move || Ok(Connection::new(endpoint, timeout))).await??;
        let mut refusal = None;
        for secret in self.secrets {
            let (username, password) = (secret.credential.username.clone(), secret.credential.password.clone());
            match self.try_login(&connection.client(Login::Password { username, password }), Some(secret)).await {
                Err(failure) if failure.is_refusal => refusal = refusal.or(Some(failure)),
                result => return result,
            }
        }
        let result = self.try_login(&connection.client(connection.endpoint.login.clone()), None).await;
        // Why the pod's own secret was refused says more than that the node is refused too.
        result.map_err(|failure| refusal.filter(|_| failure.is_refusal).unwrap_or(failure))
    }

    async fn try_login(&self, client: &Client<'_>, secret: Option<&PullSecret>) -> Result<Image, Failure> {
        let resolved = self.resolve(client).await?;
        let repo_digest = format!("{}@{}", self.reference.repository(), resolved.digest);
        let (store, name) = (Arc::clone(self.store), repo_digest.clone());
        let (configuration, _pins, _permit) = match blocking(move || store.pin_pulled(&name)).await? {
            Some((configuration, pins)) => (configuration, pins, None),
            None => {
                let permit = self.permits.acquire().await.map_err(|error| error.to_string())?;
                let manifest = manifest(client, resolved).await?;
                let bytes = small(client, "blobs", &manifest.config.digest, CONFIG_MAX).await?;
                let configuration = Configuration::parse(&self.reference.to_string(), bytes)?;
                let pins = self.store.pin(&configuration);
                self.layers(client, &manifest, &configuration).await?;
                (configuration, pins, Some(permit))
            }
        };
        let grant = match secret.filter(|_| client.was_challenged()) {
            Some(secret) => Grant::To(secret.fingerprints(&repo_digest)),
            None => Grant::Everyone,
        };
        let (store, name) = (Arc::clone(self.store), self.reference.to_string());
        let commit = move || {
            store.commit(&name, &configuration, Some((repo_digest, grant)))?;
            store.get(&name)?.ok_or_else(|| Error::broken(&name, "it disappeared after the pull"))
        };
        Ok(blocking(commit).await?)
    }

    /// Asks by HEAD, which registries do not count against their rate limits.
    async fn resolve(&self, client: &Client<'_>) -> Result<Resolved, Failure> {
        let pinned = self.reference.digest().map(str::parse::<Digest>).transpose()?;
        let path = format!("manifests/{}", self.reference.tag_or_digest());
        let response = client.request(Method::HEAD, &path).await?;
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

    /// Downloads the missing layers side by side, and unpacks each as soon as those below it are unpacked.
    async fn layers(&self, client: &Client<'_>, manifest: &Manifest, config: &Configuration) -> Result<(), Failure> {
        if manifest.layers.len() != config.layers.len() {
            return Err("the manifest and the configuration name different numbers of layers".to_owned().into());
        }
        let chains = chains(&config.layers);
        let missing = (0..chains.len()).filter(|number| !self.store.has(&chains[*number]));
        let jobs: Vec<_> = missing.map(|number| self.download(client, number, &manifest.layers[number])).collect();
        let (sender, mut downloaded) = mpsc::channel(chains.len());
        let download = async move {
            let mut downloads = stream::iter(jobs).buffered(LAYERS_AT_ONCE);
            while let Some(layer) = downloads.try_next().await? {
                sender.send(layer).await.map_err(|error| error.to_string())?;
            }
            Ok::<_, Failure>(())
        };
        let unpack = async {
            while let Some((number, file)) = downloaded.recv().await {
                let (store, layers) = (Arc::clone(self.store), config.layers[..=number].to_vec());
                let unpack = move || Ok(File::open(file.path()).and_then(|packed| store.unpack(packed, &layers)));
                let digest = &manifest.layers[number].digest;
                blocking(unpack).await?.map_err(|error| format!("cannot unpack layer {digest}: {error}"))?;
            }
            Ok::<_, Failure>(())
        };
        tokio::try_join!(download, unpack).map(drop)
    }

    async fn download(
        &self,
        client: &Client<'_>,
        number: usize,
        layer: &Descriptor,
    ) -> Result<(usize, Temporary), Failure> {
        let at =
            |failure: Failure| Failure { message: format!("layer {}: {}", layer.digest, failure.message), ..failure };
        let unwritable = |error: std::io::Error| format!("cannot store layer {}: {error}", layer.digest);
        let mut response = client.fetch(Method::GET, &format!("blobs/{}", layer.digest)).await.map_err(at)?;
        let temporary = self.store.temporary();
        let mut file = tokio::fs::File::from_std(File::create(temporary.path()).map_err(unwritable)?);
        let (mut hash, mut length) = (ring::digest::Context::new(&ring::digest::SHA256), 0);
        while let Some(chunk) = client.chunk(&mut response).await.map_err(at)? {
            length += chunk.len() as u64;
            if length > layer.size {
                return Err(at(format!("it is longer than the {} bytes in the manifest", layer.size).into()));
            }
            hash.update(&chunk);
            file.write_all(&chunk).await.map_err(unwritable)?;
        }
        file.flush().await.map_err(unwritable)?;
        match Digest::finished(hash.finish()) {
            found if found == layer.digest => Ok((number, temporary)),
            found => Err(at(format!("digest mismatch: the registry sent {found}").into())),
        }
    }
}

/// The manifest for this node, through indexes of platforms.
async fn manifest(client: &Client<'_>, resolved: Resolved) -> Result<Manifest, Failure> {
    let Resolved { mut digest, mut bytes } = resolved;
    for _ in 0..DEPTH_MAX {
        let bytes = match bytes.take() {
            Some(bytes) => bytes,
            None => small(client, "manifests", &digest, MANIFEST_MAX).await?,
        };
        match Document::parse(&bytes)? {
            Document::Manifest(manifest) => return Ok(manifest),
            Document::Index(entries) => digest = manifest::for_this_node(&entries)?.digest.clone(),
        }
    }
    Err("its indexes are nested too deeply".to_owned().into())
}

/// A manifest or blob that fits in memory.
async fn small(client: &Client<'_>, kind: &str, digest: &Digest, limit: usize) -> Result<Vec<u8>, Failure> {
    let response = client.fetch(Method::GET, &format!("{kind}/{digest}")).await?;
    verified(client.body(response, limit).await?, digest)
}

fn verified(bytes: Vec<u8>, digest: &Digest) -> Result<Vec<u8>, Failure> {
    match Digest::of(&bytes) {
        found if found == *digest => Ok(bytes),
        found => Err(format!("digest mismatch: the registry sent {found} for {digest}").into()),
    }
}
