//! Images: references, the on-disk store, pulls and imports.
//!
//! An image is named by its reference (`docker.io/library/nginx:1.27`) and identified by its config digest. An image
//! returned by [`Images`] is complete, verified and unpacked, and stays so until [`Images::collect`] is called without
//! it. A pull that fails, or whose agent ends, is continued by the next. Nothing is mounted here: the runtime stacks
//! [`Image::layers`] itself.
//!
//! Images come from the program itself (the demo and its own executable), archives in a directory (`docker save` or OCI
//! layout; plain, gzip or zstd), registries, and other nodes ([`peers`]). Layers are verified while they are unpacked.
//! The compressed form is not kept: a node that sends a layer puts its tar stream together again.

mod archive;
mod attributes;
mod claims;
mod client;
mod collection;
mod config;
mod demo;
mod digest;
mod download;
mod error;
mod fallback;
mod importer;
mod index;
mod inventory;
mod keyring;
mod manifest;
mod neighbours;
pub mod peers;
mod platform;
pub mod program;
mod progress;
mod providers;
mod read_ahead;
mod recipe;
mod registries;
mod registry;
mod retry;
mod room;
mod serving;
mod sources;
mod stack;
mod store;
mod tar_reader;
mod tls;
mod unfinished;
mod unpack;
pub mod volumes;

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

pub use error::Error;
use importer::Importer;
pub use inventory::{Inventory, Listed};
pub use keyring::PullSecret;
use kontiki_api::image_reference::Reference;
pub use platform::architecture;
pub use progress::Progress;
pub use providers::CredentialProviders;
use registries::Registries;
pub use registries::{check_registries, decode_auth};
use registry::Report;
use store::Store;

/// An image that is ready to run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// The normalized reference it was asked for by.
    pub reference: String,
    /// Digest of its configuration (`sha256:...`).
    pub id: String,
    /// `repository@sha256:...` of its manifest, when it came from a registry.
    pub repo_digest: Option<String>,
    /// Bytes of its unpacked files.
    pub size: u64,
    /// How its author meant it to run.
    pub config: ImageConfig,
    /// Directories of its unpacked layers, lowest first.
    pub layers: Vec<PathBuf>,
}

/// The part of an image's configuration that matters at start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// Program and first arguments.
    pub entrypoint: Vec<String>,
    /// Default arguments, or program and arguments when there is no entrypoint.
    pub cmd: Vec<String>,
    /// `NAME=value` lines.
    pub env: Vec<String>,
    /// Working directory; empty is `/`.
    pub working_dir: String,
    /// `user[:group]`, names or numbers; empty is root.
    pub user: String,
    /// Signal that asks it to stop, for example `SIGQUIT`; `None` is `SIGTERM`.
    pub stop_signal: Option<String>,
}

/// When to look for an image outside the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullPolicy {
    /// Each time.
    Always,
    /// Only when the node does not have it.
    IfNotPresent,
    /// Never.
    Never,
}

/// A name and password for one registry, from a pull secret.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credential {
    /// Registry host, with port if any (`registry.example:5000`, `https://index.docker.io/v1/`).
    pub registry: String,
    /// User name.
    pub username: String,
    /// Password or token.
    pub password: String,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential")
            .field("registry", &self.registry)
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

/// Where images are kept and come from.
#[derive(Debug, Clone)]
pub struct Config {
    /// The store's directory.
    pub dir: PathBuf,
    /// A directory with archives to import.
    pub archives: Option<PathBuf>,
    /// How many images are pulled from one registry at the same time.
    pub parallel_pulls: usize,
    /// A file in the form of k3s' `registries.yaml`; it is read at every pull.
    pub registries_file: Option<PathBuf>,
    /// Whether it is an error that the file is missing.
    pub registries_file_required: bool,
    /// Whether a registry itself is asked when its mirrors fail.
    pub default_endpoint: bool,
    /// How long a registry may stall before the request is repeated. A part may take four times as long to advance.
    pub progress_deadline: Duration,
    /// Whether an image that was pulled with a secret is only for those who have one that gives access.
    pub verify_credentials: bool,
    /// The way to other nodes. Without it, no image is shared.
    pub peers: Option<Arc<dyn peers::Peers>>,
    /// Plugins that give the node credentials of its own.
    pub credential_providers: Option<Arc<CredentialProviders>>,
}

impl Config {
    /// A store in `dir` that asks each registry itself, for one image at a time.
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            archives: None,
            parallel_pulls: 1,
            registries_file: None,
            registries_file_required: false,
            default_endpoint: true,
            progress_deadline: Duration::from_secs(30),
            verify_credentials: true,
            peers: None,
            credential_providers: None,
        }
    }

    fn registries(&self) -> Result<Registries, String> {
        let read = |path: &PathBuf| Registries::read(path, self.registries_file_required);
        self.registries_file.as_ref().map_or_else(|| Ok(Registries::default()), read)
    }
}

/// An image that was asked for.
#[derive(Debug, Clone)]
pub struct Ensured {
    /// The image.
    pub image: Arc<Image>,
    /// How long the pull took, if there was one.
    pub pulled: Option<Duration>,
}

/// An image that was pulled.
#[derive(Debug, Clone)]
pub struct Pulled {
    /// The image.
    pub image: Arc<Image>,
    /// `the registry` and `node NAME`, for those that sent a part of it.
    pub sources: Vec<String>,
    /// Which nodes sent something wrong.
    pub warnings: Vec<String>,
    /// Why the image is the fallback of [`Images::begin_pull`], or an import in place of the registry that `Always` has asked.
    pub registry_failure: Option<String>,
    /// What its configuration says, if that names another architecture and no index lists it for this one.
    pub other_platform: Option<String>,
}

/// A pull under way. It ends when all who wait for it have dropped theirs.
#[derive(Debug)]
pub struct Pulling {
    images: Images,
    result: Shared<PullFuture>,
    report: Arc<Report>,
}

impl Pulling {
    /// Carries the pull on to its end.
    pub async fn finish(&self) -> Result<Pulled, Error> {
        let pulled = self.result.clone().await?;
        Ok(Pulled { image: self.images.asked(pulled.image), ..pulled })
    }

    /// How far it has come.
    pub fn progress(&self) -> Progress {
        self.report.progress.lock().clone()
    }
}

type PullFuture = BoxFuture<'static, Result<Pulled, Error>>;
/// A pull ends when nobody waits for it any more.
type Pull = (WeakShared<PullFuture>, Arc<Report>);
/// The reference, the matching secrets, whether the policy is `Always`, and the fallback's digest.
type PullKey = (String, Vec<PullSecret>, bool, Option<String>);

/// The images of this node; clones are the same store.
#[derive(Debug, Clone)]
pub struct Images {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    config: Config,
    store: Arc<Store>,
    importer: Importer,
    program: program::Program,
    serving: serving::Serving,
    /// By registry, so that one that stalls holds up no other.
    permits: Mutex<HashMap<String, Weak<Semaphore>>>,
    /// Pulls under way: whoever wants the same image with the same credentials waits for the same one.
    pulls: Mutex<HashMap<PullKey, Pull>>,
    uses: Mutex<collection::Uses>,
    /// One import at a time.
    imports: Arc<tokio::sync::Mutex<()>>,
}

impl Images {
    /// Opens the store, removes leftovers, adds the demo image and imports archives. An archive that cannot be imported
    /// is reported in the log and left. A faulty registry configuration is an error.
    pub async fn open(config: Config) -> Result<Self, Error> {
        let open = move || {
            let checked = config.registries().and_then(|registries| registries.check_files());
            checked.map_err(|message| Error::Store { what: "registries".to_owned(), message })?;
            let store = Store::open(&config.dir)?;
            demo::add(&store)?;
            let archives = config.archives.as_ref().and_then(|path| std::path::absolute(path).ok());
            if let Err(error) = store.change(|index| index.archive_directory.clone_from(&archives)) {
                tracing::warn!(%error, "cannot record the directory of archives");
            }
            let importer = Importer::new(archives);
            importer.update(&store, None)?;
            let (program, serving, permits, pulls, uses, imports) = Default::default();
            Ok(Inner { config, store, importer, program, serving, permits, pulls, uses, imports })
        };
        Ok(Self { inner: Arc::new(blocking(open).await?) })
    }

    /// Gets the image onto this node as the policy says.
    pub async fn ensure(&self, name: &str, policy: PullPolicy, credentials: &[Credential]) -> Result<Ensured, Error> {
        let secrets: Vec<_> = credentials.iter().map(|one| PullSecret { uid: None, credential: one.clone() }).collect();
        match self.usable(name, policy, &secrets).await? {
            Some(image) => Ok(Ensured { image, pulled: None }),
            None => {
                let begin = Instant::now();
                let Pulled { image, .. } = self.pull(name, policy, &secrets).await?;
                Ok(Ensured { image, pulled: Some(begin.elapsed()) })
            }
        }
    }

    /// The image, if the policy and the secrets allow its use without asking a registry. `None` means: pull it.
    pub async fn usable(
        &self,
        name: &str,
        policy: PullPolicy,
        secrets: &[PullSecret],
    ) -> Result<Option<Arc<Image>>, Error> {
        let reference = Reference::parse(name)?;
        let image = self.get(name).await?;
        let index = self.inner.store.index();
        if policy == PullPolicy::Always
            && self.is_shared()
            && let Some(path) = fallback::archive_of_latest(&index, &reference)
        {
            // Also if a registry is to be asked: the import stands in for one that fails.
            let import = self.last_import(&reference, path).await?;
            return Ok(import.filter(|_| !reference.names_registry()));
        }
        let is_usable = |image: &Arc<Image>| match (&image.repo_digest, policy) {
            (Some(_), PullPolicy::Always) => false,
            // Always is the API's default for `latest`, so there only the name says that the user wants a registry.
            (None, PullPolicy::Always) => {
                let is_archived = index.archives.values().any(|archive| archive.references.contains(&image.reference));
                is_built_in(&image.reference) || (reference.is_latest() && is_archived && !reference.names_registry())
            }
            (None, _) => true,
            (Some(repo_digest), _) => {
                let secrets = keyring::matching(&reference, secrets);
                let fingerprints: Vec<_> = secrets.iter().flat_map(|secret| secret.fingerprints(repo_digest)).collect();
                !self.inner.config.verify_credentials || index.admits(repo_digest, &fingerprints)
            }
        };
        match image.filter(is_usable) {
            None if policy == PullPolicy::Never => Err(Error::NeverPull(name.to_owned())),
            image => Ok(image),
        }
    }

    /// Asks the registry which image the name stands for, and downloads what the node lacks of it. The policy says
    /// whether other nodes may stand in for a registry that does not tell.
    pub async fn pull(&self, name: &str, policy: PullPolicy, secrets: &[PullSecret]) -> Result<Pulled, Error> {
        self.begin_pull(name, policy, secrets, None)?.finish().await
    }

    /// Starts a pull that can be watched. It ends with `fallback` if the registry fails without refusing the name or the secrets.
    pub fn begin_pull(
        &self,
        name: &str,
        policy: PullPolicy,
        secrets: &[PullSecret],
        fallback: Option<Arc<Image>>,
    ) -> Result<Pulling, Error> {
        let fallback_digest = fallback.as_ref().map(|image| image.repo_digest.as_ref().unwrap_or(&image.id).clone());
        let (reference, is_always) = (Reference::parse(name)?, policy == PullPolicy::Always);
        let key = (reference.to_string(), keyring::matching(&reference, secrets), is_always, fallback_digest);
        let mut pulls = self.inner.pulls.lock();
        pulls.retain(|_, (pull, _)| pull.upgrade().is_some_and(|pull| pull.peek().is_none()));
        let running = pulls.get(&key).and_then(|(pull, report)| Some((pull.upgrade()?, Arc::clone(report))));
        let (result, report) = running.unwrap_or_else(|| {
            let (inner, secrets, report) = (Arc::clone(&self.inner), key.1.clone(), Arc::<Report>::default());
            let own = Arc::clone(&report);
            let pull =
                async move { inner.pull(&reference, &secrets, is_always, fallback, &own).await }.boxed().shared();
            pulls.extend(pull.downgrade().map(|weak| (key, (weak, Arc::clone(&report)))));
            (pull, report)
        });
        Ok(Pulling { images: self.clone(), result, report })
    }

    /// The image, if it is on this node or in the directory of archives.
    pub async fn get(&self, name: &str) -> Result<Option<Arc<Image>>, Error> {
        let reference = Reference::parse(name)?.to_string();
        let (inner, wanted) = (Arc::clone(&self.inner), reference.clone());
        let current = blocking(move || {
            if wanted == program::REFERENCE {
                return Ok(inner.program.current(&inner.store)?.map(Some));
            }
            let is_behind = !demo::is_demo(&wanted) && inner.importer.is_behind(&inner.store, &wanted);
            if is_behind { Ok(None) } else { inner.store.get(&wanted).map(Some) }
        });
        let image = match current.await? {
            Some(image) => image,
            None if reference == program::REFERENCE => self.importing(|inner| inner.program.add(&inner.store)).await?,
            None => {
                self.importing(move |inner| {
                    inner.importer.update(&inner.store, Some(&reference))?;
                    inner.store.get(&reference)
                })
                .await?
            }
        };
        Ok(image.map(|image| self.asked(Arc::new(image))))
    }

    /// The paths of the `VOLUME`s of the image with this id, in either of its forms.
    pub async fn declared_volumes(&self, id: &str) -> Result<Vec<String>, Error> {
        let (store, id) = (Arc::clone(&self.inner.store), id.to_owned());
        blocking(move || {
            let index = store.index();
            let entry = index.entries().find(|entry| entry.is_known_as(|name| name == id));
            let entry = entry.ok_or_else(|| Error::broken(&id, "it disappeared from the node"))?;
            Ok(store.configuration(&id, &entry.id)?.volumes)
        })
        .await
    }

    /// Why an archive in the directory was not imported, if one was not.
    pub fn import_failure(&self) -> Option<Error> {
        self.inner.importer.failure()
    }

    fn asked(&self, image: Arc<Image>) -> Arc<Image> {
        self.inner.uses.lock().ask(&image.id);
        image
    }

    /// All images, one per reference.
    pub fn list(&self) -> Vec<Arc<Image>> {
        let store = &self.inner.store;
        // One that is removed meanwhile, or cannot be read, is not there.
        store.index().images.keys().filter_map(|reference| store.get(reference).ok().flatten()).map(Arc::new).collect()
    }

    /// Imports an archive, whichever directory it lies in.
    pub async fn import(&self, archive: &Path) -> Result<Vec<Arc<Image>>, Error> {
        let path = archive.to_owned();
        self.importing(move |inner| {
            let references = archive::import(&inner.store, &path, None)?;
            let images = references.iter().filter_map(|reference| inner.store.get(reference).transpose());
            images.map(|image| image.map(Arc::new)).collect()
        })
        .await
    }

    /// Runs `work` while no other import runs, also if the caller stops waiting for it.
    async fn importing<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (inner, turn) = (Arc::clone(&self.inner), Arc::clone(&self.inner.imports).lock_owned().await);
        blocking(move || {
            let _turn = turn;
            work(&inner)
        })
        .await
    }
}

impl Inner {
    async fn pull(
        &self,
        reference: &Reference,
        secrets: &[PullSecret],
        is_always: bool,
        fallback: Option<Arc<Image>>,
        report: &Report,
    ) -> Result<Pulled, Error> {
        let registry = reference.registry();
        let permits = {
            let mut all = self.permits.lock();
            all.retain(|_, permits| permits.strong_count() > 0);
            all.get(registry).and_then(Weak::upgrade).unwrap_or_else(|| {
                let permits = Arc::new(Semaphore::new(self.config.parallel_pulls.max(1)));
                all.insert(registry.to_owned(), Arc::downgrade(&permits));
                permits
            })
        };
        let store = &self.store;
        let config = &self.config;
        let serving = &self.serving;
        let permits = &*permits;
        registry::Pull { store, config, serving, reference, secrets, permits, is_always, fallback, report }.run().await
    }
}

/// Whether the agent makes this image itself.
fn is_built_in(reference: &str) -> bool {
    demo::is_demo(reference) || reference == program::REFERENCE
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    // Boxed, so that tokio's task code is compiled for each type of result, and not for each caller.
    let work: Box<dyn FnOnce() -> _ + Send> = Box::new(work);
    let failed = |error: tokio::task::JoinError| Error::Store { what: "a task".to_owned(), message: error.to_string() };
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}
