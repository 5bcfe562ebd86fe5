//! Gets what a node lacks of an image whose digest is known: each part from other nodes, or else from the registry.

use std::{fs::File, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;
use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt, sync::mpsc};

use super::{
    Error, Image, blocking,
    client::{Client, Failure},
    config::{CONFIG_MAX, Configuration},
    digest::Digest,
    index::{Grant, Index},
    manifest::{self, DEPTH_MAX, Descriptor, Document, MANIFEST_MAX, Manifest},
    neighbours::{LAYER_MAX, Neighbours, Part},
    peers::{Kind, Peer},
    registry::Pull,
    room::Room,
    store::{Pins, Temporary, chains},
};

/// Downloads of one image from its registry at the same time.
const LAYERS_AT_ONCE: usize = 3;

/// What a reference stands for.
pub(super) struct Resolved {
    pub(super) digest: Digest,
    /// The manifest, if it had to be fetched to learn the digest.
    pub(super) bytes: Option<Vec<u8>>,
}

/// Where the parts of one image come from.
struct Sources<'a> {
    pull: &'a Pull<'a>,
    /// `None` if the registry is of no use.
    client: Option<&'a Client<'a>>,
    neighbours: Option<Neighbours<'a>>,
    pins: Mutex<Vec<Pins>>,
}

impl Pull<'_> {
    /// An image of a registry. Either the registry's `client` is given, or `holders`. `grant` is called after the last
    /// request.
    pub(super) async fn by_digest(
        &self,
        resolved: Resolved,
        client: Option<&Client<'_>>,
        holders: Vec<Peer>,
        grant: impl FnOnce() -> Grant + Send,
    ) -> Result<Image, Failure> {
        let repo_digest = format!("{}@{}", self.reference.repository(), resolved.digest);
        let (store, name) = (Arc::clone(self.store), repo_digest.clone());
        if let Some((configuration, _pins)) = blocking(move || store.pin_pulled(&name)).await? {
            return self.commit(configuration, Some((repo_digest, grant())), |_| {}).await;
        }
        // Before the claim: a leader that waited for a permit could wait for its own followers.
        let _permit = self.permits.acquire().await.map_err(|error| error.to_string())?;
        let sources = Sources::new(self, &resolved.digest, client, holders);
        let (manifest, manifests) = sources.manifest(resolved).await?;
        let configuration = sources.configuration(&manifest.config.digest).await?;
        if manifest.layers.len() != configuration.layers.len() {
            return Err("the manifest and the configuration name different numbers of layers".to_owned().into());
        }
        sources.layers(&manifest.layers, &configuration).await?;
        let key = repo_digest.clone();
        let record = move |index: &mut Index| drop(index.manifests.insert(key, manifests));
        self.commit(configuration, Some((repo_digest, grant())), record).await
    }

    /// An image that was imported on another node at `time`.
    pub(super) async fn by_id(&self, id: &Digest, time: i64, holders: Vec<Peer>) -> Result<Image, Failure> {
        let _permit = self.permits.acquire().await.map_err(|error| error.to_string())?;
        let sources = Sources::new(self, id, None, holders);
        let configuration = sources.configuration(id).await?;
        sources.layers(&[], &configuration).await?;
        let name = self.reference.to_string();
        let record = move |index: &mut Index| {
            index.copied.insert(name, time);
        };
        self.commit(configuration, None, record).await
    }

    async fn commit(
        &self,
        configuration: Configuration,
        pulled: Option<(String, Grant)>,
        record: impl FnOnce(&mut Index) + Send + 'static,
    ) -> Result<Image, Failure> {
        let (store, name) = (Arc::clone(self.store), self.reference.to_string());
        let commit = move || {
            store.commit_and(&name, &configuration, pulled, record)?;
            store.get(&name)?.ok_or_else(|| Error::broken(&name, "it disappeared after the pull"))
        };
        Ok(blocking(commit).await?)
    }
}

impl<'a> Sources<'a> {
    fn new(pull: &'a Pull<'a>, image: &Digest, client: Option<&'a Client<'a>>, holders: Vec<Peer>) -> Self {
        let neighbours =
            pull.settings.peers.as_ref().map(|peers| Neighbours::new(peers.as_ref(), pull, image, holders));
        Self { pull, client, neighbours, pins: Mutex::default() }
    }

    /// The manifest for this node, through indexes of platforms, and the digests of all that were read.
    async fn manifest(&self, resolved: Resolved) -> Result<(Manifest, Vec<Digest>), Failure> {
        let (Resolved { mut digest, mut bytes }, mut read) = (resolved, Vec::new());
        for _ in 0..DEPTH_MAX {
            let bytes = match bytes.take() {
                Some(bytes) => bytes,
                None => self.small("manifests", &digest, MANIFEST_MAX).await?,
            };
            let document = Document::parse(&bytes)?;
            self.keep(&digest, bytes).await?;
            read.push(digest);
            match document {
                Document::Manifest(manifest) => return Ok((manifest, read)),
                Document::Index(entries) => digest = manifest::for_this_node(&entries)?.digest.clone(),
            }
        }
        Err("its indexes are nested too deeply".to_owned().into())
    }

    async fn configuration(&self, id: &Digest) -> Result<Configuration, Failure> {
        let bytes = self.small("blobs", id, CONFIG_MAX).await?;
        let configuration = Configuration::parse(&self.pull.reference.to_string(), bytes)?;
        let pins = self.pull.store.pin(&configuration);
        self.pins.lock().push(pins);
        if let Some(neighbours) = &self.neighbours {
            neighbours.share(Kind::Layer, chains(&configuration.layers));
        }
        self.keep(id, configuration.bytes.clone()).await?;
        Ok(configuration)
    }

    /// Stores a blob at once: other nodes may be waiting for it.
    async fn keep(&self, digest: &Digest, bytes: Vec<u8>) -> Result<(), Error> {
        let (store, digest) = (Arc::clone(self.pull.store), digest.clone());
        let pins = store.pin_part(&digest);
        self.pins.lock().push(pins);
        if let Some(neighbours) = &self.neighbours {
            neighbours.share(Kind::Blob, vec![digest.clone()]);
        }
        blocking(move || store.put_blob(&digest, &bytes).map_err(Error::store(format!("adding {digest}")))).await
    }

    async fn shared(&self, part: &Part) -> Option<Temporary> {
        self.neighbours.as_ref()?.fetch(part).await
    }

    fn registry(&self, digest: &Digest) -> Result<&'a Client<'a>, Failure> {
        let client = self.client.ok_or_else(|| format!("no other node has sent {digest}"))?;
        self.pull.report.source("the registry".to_owned());
        Ok(client)
    }

    /// A manifest or blob that fits in memory.
    async fn small(&self, kind: &str, digest: &Digest, limit: usize) -> Result<Vec<u8>, Failure> {
        let part = Part { kind: Kind::Blob, name: digest.clone(), digest: digest.clone(), limit: limit as u64 };
        if let Some(file) = self.shared(&part).await {
            return Ok(tokio::fs::read(file.path()).await.map_err(Error::store(digest.to_string()))?);
        }
        let client = self.registry(digest)?;
        let response = client.fetch(Method::GET, &format!("{kind}/{digest}")).await?;
        verified(client.body(response, limit).await?, digest)
    }

    /// Downloads the missing layers, and unpacks each as soon as those below it are unpacked. An imported image has no
    /// `descriptors`.
    async fn layers(&self, descriptors: &[Descriptor], config: &Configuration) -> Result<(), Failure> {
        let (chains, store) = (chains(&config.layers), self.pull.store);
        let missing: Vec<usize> = (0..chains.len()).filter(|number| !store.has(&chains[*number])).collect();
        if let Some(neighbours) = &self.neighbours {
            let size = descriptors.iter().fold(0_u64, |sum, layer| sum.saturating_add(layer.size));
            let layers: Vec<Digest> = missing.iter().map(|number| chains[*number].clone()).collect();
            neighbours.announce(layers, size).await;
        }
        let job = |number: usize| self.layer(number, &chains[number], &config.layers[number], descriptors.get(number));
        let jobs: Vec<_> = missing.into_iter().map(job).collect();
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
                let (store, layers) = (Arc::clone(store), config.layers[..=number].to_vec());
                let unpack = move || Ok(File::open(file.path()).and_then(|packed| store.unpack(packed, &layers)));
                let digest = descriptors.get(number).map_or(&config.layers[number], |layer: &Descriptor| &layer.digest);
                blocking(unpack).await?.map_err(|error| format!("cannot unpack layer {digest}: {error}"))?;
            }
            Ok::<_, Failure>(())
        };
        tokio::try_join!(download, unpack).map(drop)
    }

    async fn layer(
        &self,
        number: usize,
        chain: &Digest,
        diff: &Digest,
        descriptor: Option<&Descriptor>,
    ) -> Result<(usize, Temporary), Failure> {
        // A node compresses quickly, so less well than the image's author may have.
        let limit = descriptor.map_or(LAYER_MAX, |layer| layer.size.saturating_mul(8).clamp(16 << 20, LAYER_MAX));
        let part = Part { kind: Kind::Layer, name: chain.clone(), digest: diff.clone(), limit };
        let shared = self.shared(&part).await;
        let file = match (shared, descriptor) {
            (Some(file), _) => file,
            (None, Some(layer)) => self.download(layer).await?,
            (None, None) => return Err(format!("no other node has sent {diff}").into()),
        };
        Ok((number, file))
    }

    async fn download(&self, layer: &Descriptor) -> Result<Temporary, Failure> {
        let client = self.registry(&layer.digest)?;
        let at =
            |failure: Failure| Failure { message: format!("layer {}: {}", layer.digest, failure.message), ..failure };
        let unwritable = |error: std::io::Error| format!("cannot store layer {}: {error}", layer.digest);
        let mut response = client.fetch(Method::GET, &format!("blobs/{}", layer.digest)).await.map_err(at)?;
        let temporary = self.pull.store.temporary();
        let mut file = tokio::fs::File::from_std(File::create(temporary.path()).map_err(unwritable)?);
        let room = Room::at(temporary.path());
        let (mut hash, mut length) = (ring::digest::Context::new(&ring::digest::SHA256), 0);
        while let Some(chunk) = client.chunk(&mut response).await.map_err(at)? {
            length += chunk.len() as u64;
            if length > layer.size {
                return Err(at(format!("it is longer than the {} bytes in the manifest", layer.size).into()));
            }
            if let Some(neighbours) = &self.neighbours {
                neighbours.received(chunk.len());
            }
            hash.update(&chunk);
            room.take(chunk.len() as u64).map_err(unwritable)?;
            file.write_all(&chunk).await.map_err(unwritable)?;
        }
        file.flush().await.map_err(unwritable)?;
        match Digest::finished(hash.finish()) {
            found if found == layer.digest => Ok(temporary),
            found => Err(at(format!("digest mismatch: the registry sent {found}").into())),
        }
    }
}

pub(super) fn verified(bytes: Vec<u8>, digest: &Digest) -> Result<Vec<u8>, Failure> {
    match Digest::of(&bytes) {
        found if found == *digest => Ok(bytes),
        found => Err(format!("digest mismatch: the registry sent {found} for {digest}").into()),
    }
}
