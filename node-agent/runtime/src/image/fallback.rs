//! Finds an image by its name on other nodes, when its registry does not say what the name stands for.
//!
//! | the registry | `IfNotPresent` | `Always` |
//! |---|---|---|
//! | cannot be reached | a pulled image that the pod may use, else an imported one | an imported one with the tag `latest` |
//! | refuses | an imported one | the same |
//!
//! No import stands in for a name that a node has pulled, except on a node with an archive of that `latest`. Such a node asks only a
//! registry that the name spells out, and under `Always` takes a later import from another node. A container that restarts while its
//! registry cannot be reached gets the image that it ran, before any of these.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::{Duration, UNIX_EPOCH},
};

use kontiki_api::{
    image_reference::Reference,
    image_sharing::{Answer, FINGERPRINTS_MAX, Offer, Peer, Question, Survey},
};
use tokio::time::{Instant, sleep};

use super::{
    Config, Error, Image, Images, archive, blocking,
    client::Failure,
    digest::Digest,
    index::{Grant, Index},
    registry::Pull,
    sources::Resolved,
};

/// An imported image is used if no endpoint has sent any response for this long.
const SILENCE: Duration = Duration::from_secs(3);
/// The same for a registry that is expected to have the name: it has served it before, or the pod insists on it.
const LONG_SILENCE: Duration = Duration::from_secs(10);
pub(super) const SILENT: &str = "the registry does not respond";
/// How long to wait for a node that is importing an archive.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);
/// An import whose time is further ahead of this node's clock ranks below all others.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

type Answers = Vec<(Peer, Answer)>;

/// The newest import of a name.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Import {
    id: Digest,
    time: i64,
    /// Empty if this node has it already.
    holders: Vec<Peer>,
}

/// An image that other nodes have pulled, and that the pod may use.
struct Pulled {
    digest: Digest,
    grant: Grant,
    holders: Vec<Peer>,
}

/// The archive that has this name, if its tag is `latest` and the node's image is an import.
pub(super) fn archive_of_latest(index: &Index, reference: &Reference) -> Option<PathBuf> {
    let name = reference.to_string();
    let is_import = index.images.get(&name).is_some_and(|entry| entry.repo_digest.is_none());
    index.archive_of(&name).filter(|_| is_import && reference.is_latest()).map(|(_, path)| path.clone())
}

impl Images {
    /// This node's import of a name that the archive at `path` has, unless another node has a later one.
    pub(super) async fn last_import(&self, reference: &Reference, path: PathBuf) -> Result<Option<Arc<Image>>, Error> {
        let name = reference.to_string();
        let answers = ask_after_imports(&self.inner.config, reference).await;
        let last = newest(&answers, &self.inner.store.index().answer(&name));
        match last {
            Some(import) if !import.holders.is_empty() => return Ok(None),
            Some(_) => {}
            // The import that took this archive's place is withdrawn.
            None => {
                let only = name.clone();
                self.importing(move |inner| archive::import(&inner.store, &path, Some(&only))).await?;
            }
        }
        self.get(&name).await
    }
}

impl Pull<'_> {
    /// An archive's word for a digest cannot be verified.
    fn takes_imports(&self) -> bool {
        self.reference.digest().is_none() && (!self.is_always || self.reference.is_latest())
    }

    fn insists_on_registry(&self) -> bool {
        self.is_always && self.reference.names_registry()
    }

    /// The last import, if this node has an archive of this `latest`.
    pub(super) async fn import_after_own(&self) -> Option<Import> {
        archive_of_latest(&self.store.index(), self.reference).filter(|_| self.takes_imports())?;
        let answers = ask_after_imports(self.config, self.reference).await;
        newest(&answers, &self.own())
    }

    fn use_fallback(&self, failure: &str) -> Option<Image> {
        let image = self.fallback.as_deref()?;
        *self.report.registry_failure.lock() = Some(failure.to_owned());
        Some(Image { reference: self.reference.to_string(), ..image.clone() })
    }

    pub(super) async fn fallback_during_silence(&self) -> Option<Image> {
        sleep(LONG_SILENCE).await;
        let is_silent = !self.report.has_responded.load(Ordering::Relaxed);
        if is_silent { self.use_fallback(SILENT) } else { None }
    }

    /// Returns only while the registry is silent.
    pub(super) async fn import_during_silence(&self) -> Import {
        let is_silent = || !self.report.has_responded.load(Ordering::Relaxed);
        if self.takes_imports() {
            sleep(if self.insists_on_registry() { LONG_SILENCE } else { SILENCE }).await;
            if is_silent() {
                let answers = ask_after_imports(self.config, self.reference).await;
                if let Some(import) =
                    newest(&answers, &self.own()).filter(|_| !self.bars_imports(&answers) && is_silent())
                {
                    return import;
                }
            }
        }
        std::future::pending().await
    }

    /// `failure` is what the registry's endpoints have said. `has_credentials`: the node has its own for one of them.
    pub(super) async fn without_registry(&self, failure: String, has_credentials: bool) -> Result<Image, String> {
        let is_down = !self.report.is_refused.load(Ordering::Relaxed);
        if is_down && let Some(image) = self.use_fallback(&failure) {
            return Ok(image);
        }
        let takes_pulled = self.config.peers.is_some() && is_down && !self.is_always;
        if self.report.is_resolved.load(Ordering::Relaxed) || !(takes_pulled || self.takes_imports()) {
            return Err(failure);
        }
        let mut answers = ask(self.config, self.reference, Vec::new()).await;
        let pulled = if takes_pulled { self.admitted(&answers, has_credentials).await } else { None };
        if let Some(Pulled { digest, grant, holders }) = pulled {
            tracing::info!(image = %self.reference, failure, "the registry is down: using the image of other nodes");
            let copied = self.by_digest(Resolved { digest, bytes: None }, None, holders, move || grant).await;
            return copied.map_err(|copying| format!("{failure}; {}", copying.message));
        }
        if !self.takes_imports() {
            return Err(failure);
        }
        if is_importing(&answers) {
            answers = ask_after_imports(self.config, self.reference).await;
        }
        match newest(&answers, &self.own()) {
            Some(_) if self.bars_imports(&answers) => Err(format!(
                "{failure}; an import of it is not used, since a node has pulled this name: import it under another tag"
            )),
            Some(import) => self.stand_in(import, &failure).await,
            None => Err(failure),
        }
    }

    /// Uses an import in place of a registry that has failed.
    pub(super) async fn stand_in(&self, import: Import, failure: &str) -> Result<Image, String> {
        let image = self.copy(import).await.map_err(|copying| format!("{failure}; {}", copying.message))?;
        if self.insists_on_registry() {
            *self.report.registry_failure.lock() = Some(failure.to_owned());
        }
        Ok(image)
    }

    pub(super) async fn copy(&self, Import { id, time, holders }: Import) -> Result<Image, Failure> {
        if !holders.is_empty() {
            return self.by_id(&id, time, holders).await;
        }
        let (store, name) = (self.store.clone(), self.reference.to_string());
        Ok(blocking(move || store.get(&name)?.ok_or_else(|| Error::broken(&name, "it disappeared from the node")))
            .await?)
    }

    /// What this node has. With a copy, containers restart while no master responds.
    fn own(&self) -> Answer {
        self.store.index().answer(&self.reference.to_string())
    }

    /// An image that was pulled may still be in the registry, which then has the last word. But an archive on this node is newer than
    /// its own last pull, which would have replaced the import.
    fn bars_imports(&self, answers: &Answers) -> bool {
        let is_pulled = self.own().has_pulled || answers.iter().any(|(_, answer)| answer.has_pulled);
        is_pulled && archive_of_latest(&self.store.index(), self.reference).is_none()
    }

    /// Asks the holders of private images again, with what shows the pod's secrets to the master.
    async fn admitted(&self, answers: &Answers, has_credentials: bool) -> Option<Pulled> {
        let mut private = BTreeSet::new();
        for (_, answer) in answers {
            if let Some(Offer::Pulled { digest, is_private: true, .. }) = &answer.offer {
                private.insert(digest);
            }
        }
        let mut fingerprints = Vec::new();
        for digest in &private {
            let repo_digest = format!("{}@{digest}", self.reference.repository());
            for secret in self.secrets {
                fingerprints.extend(secret.fingerprints(&repo_digest).into_iter().map(String::from));
            }
        }
        fingerprints.truncate(FINGERPRINTS_MAX);
        let pinned = self.reference.digest();
        let pulled = match fingerprints.is_empty() {
            true => commonest(answers, pinned, has_credentials),
            false => commonest(&ask(self.config, self.reference, fingerprints).await, pinned, has_credentials),
        };
        if pulled.is_none() && !private.is_empty() {
            let note = "other nodes have it, but only for pods with a pull secret that it was pulled with or, if it was \
                        pulled with a node's credentials, for nodes that have some in registries.yaml or from a \
                        credential provider";
            self.report.note(note.to_owned());
        }
        pulled
    }
}

async fn ask_after_imports(config: &Config, reference: &Reference) -> Answers {
    let deadline = Instant::now() + IMPORT_TIMEOUT;
    loop {
        let answers = ask(config, reference, Vec::new()).await;
        if !is_importing(&answers) || Instant::now() > deadline {
            return answers;
        }
        sleep(PAUSE).await;
    }
}

async fn ask(config: &Config, reference: &Reference, fingerprints: Vec<String>) -> Answers {
    let Some(peers) = &config.peers else { return Vec::new() };
    let (question, repository) = (Question::Name(reference.to_string()), reference.repository());
    let survey = Survey { question, repository, skip: Vec::new(), claim: None, fingerprints };
    match peers.survey(&survey).await {
        Ok(findings) => findings.answers,
        Err(error) => {
            tracing::debug!(image = %reference, error, "cannot ask the other nodes");
            Vec::new()
        }
    }
}

fn is_importing(answers: &Answers) -> bool {
    answers.iter().any(|(_, answer)| answer.is_importing)
}

/// Of the images that the pod may use, the one that most nodes have. `pinned` is the digest in its name.
fn commonest(answers: &Answers, pinned: Option<&str>, has_credentials: bool) -> Option<Pulled> {
    let offers = answers.iter().filter_map(|(peer, answer)| match &answer.offer {
        Some(Offer::Pulled { digest, is_private, is_for_nodes }) if pinned.is_none_or(|pinned| pinned == digest) => {
            let shown: Vec<Digest> = answer.fingerprints.iter().filter_map(|one| one.parse().ok()).collect();
            let is_admitted = !is_private || !shown.is_empty() || (*is_for_nodes && has_credentials);
            Some((digest.parse::<Digest>().ok()?, *is_private, peer, shown, is_admitted))
        }
        _ => None,
    });
    let offers: Vec<_> = offers.collect();
    let admitted = offers.iter().filter(|(.., is_admitted)| *is_admitted);
    let count = |digest: &Digest| offers.iter().filter(|(other, ..)| other == digest).count();
    let digest = admitted.map(|(digest, ..)| digest).max_by_key(|digest| (count(digest), *digest))?.clone();
    let (mut holders, mut fingerprints, mut is_public) = (Vec::new(), BTreeSet::<Digest>::new(), false);
    for (_, is_private, peer, shown, _) in offers.into_iter().filter(|(other, ..)| *other == digest) {
        holders.push(peer.clone());
        fingerprints.extend(shown);
        is_public |= !is_private;
    }
    let grant = match (is_public, fingerprints.is_empty()) {
        (true, _) => Grant::Everyone,
        (false, true) => Grant::Node { is_verified: false },
        (false, false) => Grant::To(Vec::from_iter(fingerprints)),
    };
    Some(Pulled { digest, grant, holders })
}

/// Copies stand in for an importing node that is gone, and not for one that has withdrawn its import.
fn newest(answers: &Answers, own: &Answer) -> Option<Import> {
    let all: Vec<&Answer> = answers.iter().map(|(_, answer)| answer).chain([own]).collect();
    let is_withdrawn = all.iter().any(|answer| answer.is_withdrawn);
    let limit = i64::try_from((UNIX_EPOCH.elapsed().unwrap_or_default() + CLOCK_SKEW).as_nanos()).unwrap_or(i64::MAX);
    let imports = all.iter().filter_map(|answer| match &answer.offer {
        Some(Offer::Imported { id, time, is_copy }) if !(*is_copy && is_withdrawn) => {
            Some((*time <= limit, *time, id.parse::<Digest>().ok()?))
        }
        _ => None,
    });
    let (_, time, id) = imports.max()?;
    let wanted = id.to_string();
    let has = |answer: &Answer| matches!(&answer.offer, Some(Offer::Imported { id, .. }) if *id == wanted);
    let holders = answers.iter().filter(|(_, answer)| has(answer) && !has(own)).map(|(peer, _)| peer.clone()).collect();
    Some(Import { id, time, holders })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(mark: &str) -> String {
        Digest::of(mark.as_bytes()).to_string()
    }

    fn answer(node: &str, offer: Offer, shown: &[&str]) -> (Peer, Answer) {
        let fingerprints = shown.iter().copied().map(digest).collect();
        (
            Peer { name: node.to_owned(), ..Peer::default() },
            Answer { offer: Some(offer), fingerprints, ..Answer::default() },
        )
    }

    fn imported(node: &str, mark: &str, time: i64, is_copy: bool) -> (Peer, Answer) {
        answer(node, Offer::Imported { id: digest(mark), time, is_copy }, &[])
    }

    fn names(holders: &[Peer]) -> String {
        holders.iter().map(|peer| peer.name.as_str()).collect()
    }

    #[test]
    fn the_commonest_image_that_the_pod_may_use_is_chosen() {
        let pulled = |mark: &str, is_private| Offer::Pulled { digest: digest(mark), is_private, is_for_nodes: false };
        let mut answers = vec![
            answer("a", pulled("rare", false), &[]),
            answer("b", pulled("common", true), &[]),
            answer("c", pulled("common", true), &[]),
        ];
        assert_eq!(names(&commonest(&answers, None, true).unwrap().holders), "a");
        assert!(commonest(&answers, Some(&digest("common")), true).is_none());
        answers[2] = answer("c", pulled("common", true), &["secret"]);
        let chosen = commonest(&answers, None, false).unwrap();
        assert_eq!(names(&chosen.holders), "bc");
        assert!(matches!(chosen.grant, Grant::To(shown) if shown == [Digest::of(b"secret")]));
        assert_eq!(names(&commonest(&answers, Some(&digest("rare")), false).unwrap().holders), "a");
    }

    #[test]
    fn the_newest_import_is_chosen_and_may_be_the_own_copy() {
        let answers =
            vec![imported("a", "old", 1, false), imported("b", "new", 3, false), imported("c", "new", 2, true)];
        let own = |time: i64| imported("", "own", time, true).1;
        let kept = |time: i64| Some(Import { id: Digest::of(b"own"), time, holders: Vec::new() });
        assert_eq!(names(&newest(&answers, &own(2)).unwrap().holders), "bc");
        assert_eq!(newest(&answers, &own(4)), kept(4));
        assert_eq!(newest(&Vec::new(), &own(0)), kept(0));
    }

    #[test]
    fn an_import_from_the_future_is_used_only_while_there_is_no_other() {
        let (future, present) = (imported("a", "future", i64::MAX, false), imported("b", "present", 1, false));
        assert_eq!(names(&newest(&vec![future.clone()], &Answer::default()).unwrap().holders), "a");
        assert_eq!(names(&newest(&vec![future.clone(), present], &future.1).unwrap().holders), "b");
    }
}
