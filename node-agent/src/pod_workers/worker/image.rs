//! The images that a container needs: its own, and those that it mounts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, ImageVolumeSource, Pod, VolumeMount};
use kontiki_api::image_reference::Reference;
use node_agent_runtime::image::{Error, Image, PullPolicy, PullSecret, Pulled, Pulling, volumes};
use node_agent_runtime::runtime::{ContainerSpec, Mount};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Worker;
use super::sandbox::chain;
use crate::base::files::blocking;
use crate::pod::worker_state::Failure;
use crate::pod::{any_container, environment, plan, runs, spec_of};

/// Between two tries that ask no registry.
const LOCAL_RETRY: SignedDuration = SignedDuration::from_secs(10);
/// A pull's Events about its progress come after this, and then four times as far apart up to the second. A pod has only
/// one Event in five minutes after its first 25, and `Pulled` and `Started` must not be dropped.
const PROGRESS_GAPS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// After this, the worker looks after the rest of the pod while a pull goes on.
const PULL_WAIT: Duration = super::REPLACEMENT_GAP;
/// The longest that a registry's `Retry-After` keeps a pod in back-off.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(900);

/// Why there is no image.
struct Missing {
    error: Error,
    /// What the registry has asked for.
    retry_after: Duration,
}

impl From<Error> for Missing {
    fn from(error: Error) -> Self {
        Self { error, retry_after: Duration::ZERO }
    }
}

/// A pull that goes on while the worker does other things. Dropping it gives it up.
pub(super) struct Pull {
    pub(super) reference: String,
    /// Cancelled before the worker is woken.
    ended: CancellationToken,
    /// Returns also how long it took.
    task: AbortOnDropHandle<Result<(Pulled, Duration), Missing>>,
}

impl Pull {
    pub(super) fn is_running(&self) -> bool {
        !self.ended.is_cancelled()
    }
}

impl Worker {
    /// The unpacked image, with the `imageID` of the pod's status as its id. `None` when the pod was told to stop or has
    /// changed meanwhile, or the pull takes long. It then goes on in `pulls`, where a later call finds it.
    pub(super) async fn image(&mut self, pod: &Pod, container: &Container) -> Option<Result<Arc<Image>, Failure>> {
        let (name, reference) = (&container.name, container.image.as_deref().unwrap_or_default());
        let policy = pull_policy(container.image_pull_policy.as_deref(), reference);
        let mut pull = self.pulls.remove(name).filter(|pull| pull.reference == reference);
        let result = self.obtain(pod, name, (reference, policy), &mut pull, PULL_WAIT).await;
        self.pulls.extend(pull.filter(|_| result.is_none()).map(|pull| (name.clone(), pull)));
        result
    }

    /// An image for the container `name`, with the Events about it. It waits at most `patience` for a pull.
    async fn obtain(
        &mut self,
        pod: &Pod,
        name: &str,
        (reference, policy): (&str, PullPolicy),
        pull: &mut Option<Pull>,
        patience: Duration,
    ) -> Option<Result<Arc<Image>, Failure>> {
        let mut desired = self.desired.clone();
        let terms_of = |pod: &Pod| {
            let image = any_container(pod, name).and_then(|container| container.image);
            (image, spec_of(pod).active_deadline_seconds)
        };
        let terms = terms_of(pod);
        let stop = desired.wait_for(|desired| desired.is_stopping() || terms_of(&desired.pod) != terms);
        let left = plan::active_deadline(pod, &self.status).map(|deadline| deadline.duration_since(self.clock.now()));
        if left.is_some_and(|left| !left.is_positive()) {
            return None;
        }
        let result = tokio::select! {
            result = self.ensure(pod, name, (reference, policy), pull, patience) => result.transpose()?,
            _ = stop => return None,
            () = tokio::time::sleep(left.unwrap_or_default().unsigned_abs()), if left.is_some() => return None,
        };
        let (image, message) = match result {
            Ok(ensured) => ensured,
            Err(missing) => return Some(Err(self.image_failed(name, reference, &missing))),
        };
        self.memory.pulls.reset(reference);
        self.events.tell_of(name, "Pulled", message);
        Some(Ok(match image.repo_digest.clone() {
            Some(id) => Arc::new(Image { id, ..Image::clone(&image) }),
            None => image,
        }))
    }

    /// The image, and the message of the Event `Pulled`; `None` while `pull` goes on.
    async fn ensure(
        &self,
        pod: &Pod,
        name: &str,
        (reference, policy): (&str, PullPolicy),
        pull: &mut Option<Pull>,
        patience: Duration,
    ) -> Result<Option<(Arc<Image>, String)>, Missing> {
        let images = &self.context.images;
        let present = |image| Ok(Some((image, format!("Container image \"{reference}\" already present on machine"))));
        let pull = match pull {
            Some(pull) => pull,
            None => {
                let secrets = self.pull_secrets(pod).await;
                // Containers restart also while no master answers: the pod has shown its secrets for this image before.
                if secrets.api_failed
                    && policy != PullPolicy::Always
                    && let Some(image) = images.get(reference).await?.filter(|image| self.has_run(image))
                {
                    return present(image);
                }
                if let Some(image) = images.usable(reference, policy, &secrets.found).await? {
                    return present(image);
                }
                self.events.tell_of(name, "Pulling", format!("Pulling image \"{reference}\""));
                let last = self.last_image(name, reference, &secrets.found).await;
                pull.insert(self.follow(name, reference, images.begin_pull(reference, policy, &secrets.found, last)?))
            }
        };
        let Ok(ended) = tokio::time::timeout(patience, &mut pull.task).await else { return Ok(None) };
        let ended = ended.map_err(|error| Error::Pull { image: reference.to_owned(), message: error.to_string() })?;
        let (Pulled { image, sources, warnings, registry_failure, other_platform, .. }, time) = ended?;
        if let Some(why) = other_platform {
            let message = format!("Image \"{reference}\" may fail with \"exec format error\": {why}");
            self.events.warn_of(name, "OtherPlatform", message);
        }
        for warning in warnings {
            self.events.warn_of(name, "WrongImageContent", format!("Pulling image \"{reference}\": {warning}"));
        }
        if let Some(why) = registry_failure {
            let instead = match &image.repo_digest {
                Some(digest) => format!("Restarting from {digest}"),
                None => format!("Using the imported image {}", image.id),
            };
            let message = format!("{instead}, since \"{reference}\" cannot be pulled: {why}");
            self.events.warn_of(name, "RegistryUnavailable", message);
            return present(image);
        }
        let size = image.size;
        let source = if sources.is_empty() { "this node".to_owned() } else { sources.join(", ") };
        let pulled = format!("Successfully pulled image \"{reference}\" in {time:.3?}. Image size: {size} bytes.");
        Ok(Some((image, format!("{pulled} Source: {source}."))))
    }

    /// Carries a pull on, with Events about its progress. They begin later for a pod that has been in back-off.
    fn follow(&self, name: &str, reference: &str, pulling: Pulling) -> Pull {
        let mut gap = self.memory.pulls.delay(reference).unsigned_abs().max(PROGRESS_GAPS.0);
        let (name, image, events, wake) =
            (name.to_owned(), reference.to_owned(), self.events.clone(), self.wake.clone());
        let ended = CancellationToken::new();
        let (began, end) = (Instant::now(), ended.clone().drop_guard());
        let task = tokio::spawn(FutureExt::boxed(async move {
            let mut finish = std::pin::pin!(pulling.finish());
            let result = loop {
                if let Ok(result) = tokio::time::timeout(gap, &mut finish).await {
                    break result.map_err(|error| Missing { error, retry_after: pulling.progress().retry_after });
                }
                events.tell_of(&name, "PullProgress", format!("Image \"{image}\": {}", pulling.progress()));
                gap = (gap * 4).min(PROGRESS_GAPS.1);
            };
            drop(end);
            wake.notify_one();
            result.map(|pulled| (pulled, began.elapsed()))
        }));
        Pull { reference: reference.to_owned(), ended, task: AbortOnDropHandle::new(task) }
    }

    /// The pulled image that the container last ran under this reference. The status remembers it through a reboot.
    async fn last_image(&self, name: &str, reference: &str, secrets: &[PullSecret]) -> Option<Arc<Image>> {
        let (images, reference) = (&self.context.images, Reference::parse(reference).ok()?);
        let last = runs::reported(&self.status, name).filter(|last| last.image == reference.to_string())?;
        if !last.image_id.contains('@') {
            return None;
        }
        match images.get(&last.image_id).await.ok()?? {
            image if self.has_run(&image) => Some(image),
            // Others can write a status, so it proves no access to a private image.
            _ => images.usable(&last.image_id, PullPolicy::IfNotPresent, secrets).await.ok()?,
        }
    }

    fn has_run(&self, image: &Image) -> bool {
        let mut records = self.context.runtime.pod(&self.uid).into_iter().flat_map(|sandbox| sandbox.containers);
        records.any(|record| Some(&record.image_id) == image.repo_digest.as_ref())
    }

    fn image_failed(&mut self, name: &str, reference: &str, Missing { error, retry_after }: &Missing) -> Failure {
        let (event, message) = match error {
            Error::InvalidName(_) => ("InspectFailed", chain(error)),
            Error::NeverPull(_) => (
                "ErrImageNeverPull",
                format!("Container image \"{reference}\" is not present with pull policy of Never"),
            ),
            _ => ("Failed", chain(error)),
        };
        let archive = self.context.images.import_failure().filter(|_| event != "InspectFailed");
        let archive = archive.map_or_default(|it| format!("; an archive on this node was not imported: {it}"));
        // The error's own text begins with "failed to pull image".
        let cause = if let Error::Pull { message: cause, .. } = error { cause } else { &message };
        let (cause, message) = (format!("{cause}{archive}"), format!("{message}{archive}"));
        let failure = if event == "Failed" {
            self.events.warn_of(name, event, format!("Failed to pull image \"{reference}\": {cause}"));
            let waiting = ("ImagePullBackOff".to_owned(), format!("Back-off pulling image \"{reference}\": {cause}"));
            let asked = SignedDuration::try_from(RETRY_AFTER_MAX.min(*retry_after)).unwrap_or_default();
            let delay = self.memory.pulls.fail(reference).max(asked);
            Failure { waiting: Some(Box::new(waiting)), ..self.retry(error.reason(), message, delay) }
        } else {
            self.events.warn_of(name, event, message.clone());
            self.retry(error.reason(), message, LOCAL_RETRY)
        };
        self.events.warn_of(name, "Failed", format!("Error: {}", error.reason()));
        failure
    }

    /// The mounts that `spec` needs besides its own: volumes of type `image`, and the image's `VOLUME`s.
    pub(super) async fn image_mounts(
        &mut self,
        pod: &Pod,
        container: &Container,
        spec: &ContainerSpec,
    ) -> Result<Vec<Mount>, Failure> {
        let (name, mut mounts) = (&container.name, Vec::new());
        for mount in container.volume_mounts.iter().flatten() {
            let volume = crate::volumes::declared(pod).iter().find(|volume| volume.name == mount.name);
            let Some(source) = volume.and_then(|volume| volume.image.as_ref()) else { continue };
            let tree = self.image_volume(pod, name, &mount.name, source).await?;
            let source = mounted_part(&tree, mount, &spec.env)
                .map_err(|why| self.mount_failed(name, format!("cannot mount image volume {:?}: {why}", mount.name)))?;
            mounts.push(Mount::new(source, volumes::absolute(Path::new(&mount.mount_path)), true));
        }
        let declared = self.context.images.declared_volumes(&spec.image.id).await;
        let declared = declared.map_err(|error| self.mount_failed(name, chain(&error)))?;
        if !declared.is_empty() {
            let mounted: Vec<_> = spec.mounts.iter().chain(&mounts).map(|mount| mount.target.clone()).collect();
            let dir = self.context.config.pod_dir(&self.uid).join(volumes::DECLARED_DIR).join(name);
            let image = Arc::clone(&spec.image);
            let copies = blocking(move || volumes::copy_declared(&image.layers, &declared, &mounted, &dir)).await;
            let copies =
                copies.map_err(|error| self.mount_failed(name, format!("cannot copy from the image: {error}")))?;
            mounts.extend(copies.into_iter().map(|(source, target)| Mount::new(source, target, false)));
        }
        Ok(mounts)
    }

    /// The directory of an `image` volume. It is made once, so that it stays the same for all of the pod's life.
    async fn image_volume(
        &mut self,
        pod: &Pod,
        container: &str,
        volume: &str,
        source: &ImageVolumeSource,
    ) -> Result<PathBuf, Failure> {
        let tree = volumes::tree_path(&self.context.config.pod_dir(&self.uid), volume);
        if tree.is_dir() {
            return Ok(tree);
        }
        let reference = source.reference.as_deref().unwrap_or_default();
        let policy = pull_policy(source.pull_policy.as_deref(), reference);
        let Some(image) = self.obtain(pod, container, (reference, policy), &mut None, Duration::MAX).await else {
            return Err(self.retry("ContainerCreating", String::new(), SignedDuration::ZERO));
        };
        let (image, to) = (image?, tree.clone());
        let linked = blocking(move || volumes::link_tree(&image, &to)).await;
        linked
            .map_err(|error| self.mount_failed(container, format!("cannot create image volume {volume:?}: {error}")))?;
        Ok(tree)
    }

    fn mount_failed(&self, container: &str, message: String) -> Failure {
        self.events.warn_of(container, "Failed", format!("Error: {message}"));
        self.retry("CreateContainerError", message, LOCAL_RETRY)
    }
}

/// What a mount's `subPath` or `subPathExpr` selects of an image volume.
fn mounted_part(tree: &Path, mount: &VolumeMount, variables: &[(String, String)]) -> Result<PathBuf, String> {
    let mut part = mount.sub_path.clone().unwrap_or_default();
    if let Some(expression) = mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) {
        part = environment::sub_path(expression, variables).map_err(|error| format!("subPathExpr: {error}"))?;
    }
    volumes::sub_path(tree, &part).map_err(|error| format!("subPath {part:?}: {error}"))
}

/// The API fills the policy in; for objects that passed it by, the rule is the same: `latest` is always looked up.
fn pull_policy(given: Option<&str>, reference: &str) -> PullPolicy {
    let tag = reference.rsplit('/').next().and_then(|last| last.split_once(':')).map(|(_, tag)| tag);
    let is_latest = !reference.contains('@') && tag.is_none_or(|tag| tag == "latest");
    match given {
        Some("Always") => PullPolicy::Always,
        Some("Never") => PullPolicy::Never,
        Some("IfNotPresent") => PullPolicy::IfNotPresent,
        _ if is_latest => PullPolicy::Always,
        _ => PullPolicy::IfNotPresent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_follows_the_tag_when_none_is_given() {
        for (given, image, expected) in [
            (None, "nginx", PullPolicy::Always),
            (None, "nginx:latest", PullPolicy::Always),
            (None, "registry:5000/nginx", PullPolicy::Always),
            (None, "registry:5000/nginx:1.27", PullPolicy::IfNotPresent),
            (None, "nginx@sha256:00", PullPolicy::IfNotPresent),
            (Some("Never"), "nginx", PullPolicy::Never),
        ] {
            assert_eq!(pull_policy(given, image), expected, "{given:?} {image}");
        }
    }
}
