//! Gets what a node lacks of an image whose digest is known: each part from other nodes, or else from the registry.

use std::{fs::File, path::PathBuf, sync::Arc};

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http::Method;
use kontiki_api::image_sharing::{Kind, Peer};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{
    Error, Image, blocking,
    client::{Client, Failure},
    config::{CONFIG_MAX, Configuration},
    digest::Digest,
    download::Download,
    index::{Grant, Index},
    manifest::{self, DEPTH_MAX, Descriptor, Document, MANIFEST_MAX, Manifest},
    neighbours::{LAYER_MAX, Neighbours, Part},
    registry::Pull,
    store::{Pins, Temporary, chains},
    unfinished::Attempt,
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
    attempt: &'a Attempt,
    pins: Mutex<Vec<Pins>>,
}

/// A verified layer that is yet to be unpacked.
enum Packed {
    Shared(Temporary),
    /// It stays for the next attempt if this one ends first.
    Downloaded(PathBuf),
}

/// The manifest for this node, and the way to it.
struct Chosen {
    manifest: Manifest,
    /// The indexes that were read, and the manifest.
    path: Vec<Digest>,
    /// An index lists it for this node's platform.
    is_listed: bool,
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
        let attempt = self.store.unfinished.attempt(&repo_digest).await;
        let (store, name) = (Arc::clone(self.store), repo_digest.clone());
        if let Some((configuration, _pins)) = blocking(move || store.pin_pulled(&name)).await? {
            return self.commit(&attempt, configuration, Some((repo_digest, grant())), |_| {}).await;
        }
        // Before the claim: a leader that waited for a permit could wait for its own followers.
        let _permit = self.permits.acquire().await.map_err(|error| error.to_string())?;
        let sources = Sources::new(self, &attempt, &resolved.digest, client, holders).await?;
        let Chosen { manifest, path, is_listed } = sources.manifest(resolved).await?;
        let configuration = sources.configuration(&manifest.config.digest).await?;
        // As in containerd, an index has the last word, and an image without one runs whatever architecture it names.
        match configuration.platform.check() {
            Err(_) if is_listed => {}
            Err(why) if path.len() > 1 || !configuration.platform.is_linux() => return Err(why.into()),
            checked => *self.report.other_platform.lock() = checked.err(),
        }
        if manifest.layers.len() != configuration.layers.len() {
            return Err("the manifest and the configuration name different numbers of layers".to_owned().into());
        }
        sources.layers(&manifest.layers, &configuration).await?;
        let key = repo_digest.clone();
        let record = move |index: &mut Index| drop(index.manifests.insert(key, path));
        self.commit(&attempt, configuration, Some((repo_digest, grant())), record).await
    }

    /// An image that was imported on another node at `time`.
    pub(super) async fn by_id(&self, id: &Digest, time: i64, holders: Vec<Peer>) -> Result<Image, Failure> {
        let attempt = self.store.unfinished.attempt(&format!("{} {id}", self.reference.repository())).await;
        let _permit = self.permits.acquire().await.map_err(|error| error.to_string())?;
        let sources = Sources::new(self, &attempt, id, None, holders).await?;
        let configuration = sources.configuration(id).await?;
        configuration.platform.check()?;
        sources.layers(&[], &configuration).await?;
        let name = self.reference.to_string();
        let record = move |index: &mut Index| {
            index.copied.insert(name, time);
        };
        self.commit(&attempt, configuration, None, record).await
    }

    async fn commit(
        &self,
        attempt: &Attempt,
        configuration: Configuration,
        pulled: Option<(String, Grant)>,
        record: impl FnOnce(&mut Index) + Send + 'static,
    ) -> Result<Image, Failure> {
        let (store, name) = (Arc::clone(self.store), self.reference.to_string());
        let commit = move || {
            store.commit_and(&name, &configuration, pulled, record)?;
            store.get(&name)?.ok_or_else(|| Error::broken(&name, "it disappeared after the pull"))
        };
        let image = blocking(commit).await?;
        attempt.finish().await;
        Ok(image)
    }
}

impl<'a> Sources<'a> {
    async fn new(
        pull: &'a Pull<'a>,
        attempt: &'a Attempt,
        image: &Digest,
        client: Option<&'a Client<'a>>,
        holders: Vec<Peer>,
    ) -> Result<Self, Error> {
        let neighbours = pull.config.peers.as_ref().map(|peers| Neighbours::new(peers.as_ref(), pull, image, holders));
        attempt.begin().await.map_err(Error::store(format!("adding {image}")))?;
        Ok(Self { pull, client, neighbours, attempt, pins: Mutex::default() })
    }

    async fn manifest(&self, resolved: Resolved) -> Result<Chosen, Failure> {
        let (Resolved { mut digest, mut bytes }, mut path, mut is_listed) = (resolved, Vec::new(), false);
        for _ in 0..DEPTH_MAX {
            let bytes = match bytes.take() {
                Some(bytes) => bytes,
                None => self.small("manifests", &digest, MANIFEST_MAX).await?,
            };
            let document = Document::parse(&bytes)?;
            self.keep(&digest, bytes).await?;
            path.push(digest);
            match document {
                Document::Manifest(manifest) => return Ok(Chosen { manifest, path, is_listed }),
                Document::Index(entries) => {
                    let entry = manifest::for_this_node(&entries)?;
                    (digest, is_listed) = (entry.digest.clone(), entry.platform.is_some());
                }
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
            neighbours.underway.share(Kind::Layer, chains(&configuration.layers));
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
            neighbours.underway.share(Kind::Blob, vec![digest.clone()]);
        }
        self.attempt.keep_blob(&digest, &bytes).await.map_err(Error::store(format!("adding {digest}")))?;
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
        if let Some(bytes) = self.attempt.blob(digest).await {
            return Ok(bytes);
        }
        let part = Part { kind: Kind::Blob, name: digest.clone(), digest: digest.clone(), limit: limit as u64 };
        if let Some(file) = self.shared(&part).await {
            return Ok(tokio::fs::read(file.path()).await.map_err(Error::store(digest.to_string()))?);
        }
        let (client, path) = (self.registry(digest)?, format!("{kind}/{digest}"));
        let fetch = || async { client.body(client.fetch(Method::GET, &path).await?, limit).await };
        verified(self.pull.retries_of_part().run(fetch).await?, digest)
    }

    /// Downloads the missing layers, and unpacks each as soon as those below it are unpacked. An imported image has no
    /// `descriptors`.
    async fn layers(&self, descriptors: &[Descriptor], config: &Configuration) -> Result<(), Failure> {
        let (chains, store) = (chains(&config.layers), self.pull.store);
        self.attempt.keep_snapshots(&chains).await.map_err(Error::store(format!("adding {}", config.id)))?;
        let (present, missing): (Vec<_>, Vec<_>) = (0..chains.len()).partition(|number| store.has(&chains[*number]));
        let size = descriptors.iter().fold(0_u64, |sum, layer| sum.saturating_add(layer.size));
        {
            let mut progress = self.pull.report.progress.lock();
            (progress.bytes, progress.size, progress.unpacked, progress.layers) =
                (0, size, present.len(), chains.len());
        }
        for layer in present.iter().filter_map(|number| descriptors.get(*number)) {
            self.pull.report.gained(layer.size);
        }
        if let Some(neighbours) = &self.neighbours {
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
            while let Some((number, packed)) = downloaded.recv().await {
                let (store, layers, chain) =
                    (Arc::clone(store), config.layers[..=number].to_vec(), chains[number].clone());
                let unpack = move || {
                    let file = match packed {
                        Packed::Shared(file) => file,
                        Packed::Downloaded(path) => Temporary(path),
                    };
                    let result = File::open(file.path()).and_then(|packed| store.unpack(packed, &layers));
                    // An attempt that was given up may have unpacked the file meanwhile, and removed it.
                    Ok(result.or_else(|error| if store.has(&chain) { Ok(()) } else { Err(error) }))
                };
                let digest = descriptors.get(number).map_or(&config.layers[number], |layer: &Descriptor| &layer.digest);
                blocking(unpack).await?.map_err(|error| format!("cannot unpack layer {digest}: {error}"))?;
                self.pull.report.progress.lock().unpacked += 1;
            }
            Ok::<_, Failure>(())
        };
        // The layers before one that does not arrive are still unpacked.
        tokio::try_join!(download.map(Ok), unpack)?.0
    }

    async fn layer(
        &self,
        number: usize,
        chain: &Digest,
        diff: &Digest,
        descriptor: Option<&Descriptor>,
    ) -> Result<(usize, Packed), Failure> {
        // A node compresses quickly, so less well than the image's author may have.
        let limit = descriptor.map_or(LAYER_MAX, |layer| layer.size.saturating_mul(8).clamp(16 << 20, LAYER_MAX));
        let part = Part { kind: Kind::Layer, name: chain.clone(), digest: diff.clone(), limit };
        if let Some(file) = self.shared(&part).await {
            self.pull.report.gained(descriptor.map_or(0, |layer| layer.size));
            return Ok((number, Packed::Shared(file)));
        }
        let layer = descriptor.ok_or_else(|| format!("no other node has sent {diff}"))?;
        let (client, path) = (self.registry(&layer.digest)?, self.attempt.layer(number));
        let download = Download { client, layer, report: self.pull.report, neighbours: self.neighbours.as_ref() };
        download.to(&path, self.pull.retries_of_part()).await?;
        Ok((number, Packed::Downloaded(path)))
    }
}

pub(super) fn verified(bytes: Vec<u8>, digest: &Digest) -> Result<Vec<u8>, Failure> {
    match Digest::of(&bytes) {
        found if found == *digest => Ok(bytes),
        found => Err(format!("digest mismatch: the registry sent {found} for {digest}").into()),
    }
}
