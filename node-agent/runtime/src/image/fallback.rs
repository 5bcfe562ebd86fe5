//! Finds an image by its name on other nodes, when its registry does not say what the name stands for.
//!
//! | the registry | `IfNotPresent` | `Always` |
//! |---|---|---|
//! | cannot be reached | a pulled image that the pod may use, else an imported one | an imported one with the tag `latest` |
//! | refuses | an imported one | the same |

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    Error, Image, blocking,
    client::Failure,
    digest::Digest,
    index::Grant,
    peers::{Answer, FINGERPRINTS_MAX, Offer, Peer, Question, Survey},
    registry::Pull,
    sources::Resolved,
};

/// An imported image is used if no endpoint has sent any response for this long.
const SILENCE: Duration = Duration::from_secs(3);
/// How long to wait for a node that is importing an archive.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);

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

impl Pull<'_> {
    /// An archive's word for a digest cannot be verified.
    fn takes_imports(&self) -> bool {
        self.settings.peers.is_some()
            && self.reference.digest().is_none()
            && (!self.is_always || self.reference.is_latest())
    }

    /// Returns only while the registry is silent.
    pub(super) async fn import_during_silence(&self) -> Import {
        let is_silent = || !self.report.has_responded.load(Ordering::Relaxed);
        if self.takes_imports() {
            sleep(SILENCE).await;
            if is_silent() {
                let answers = self.ask_after_imports().await;
                // An image that was pulled may still be in the registry, which then has the last word.
                let is_pulled = answers.iter().any(|(_, answer)| matches!(answer.offer, Some(Offer::Pulled { .. })));
                if let Some(import) = newest(&answers, self.own_copy()).filter(|_| !is_pulled && is_silent()) {
                    return import;
                }
            }
        }
        std::future::pending().await
    }

    /// `failure` is what the registry's endpoints have said.
    pub(super) async fn without_registry(&self, failure: String) -> Result<Image, String> {
        let is_down = !self.report.is_refused.load(Ordering::Relaxed);
        let takes_pulled = self.settings.peers.is_some() && is_down && !self.is_always;
        if self.report.is_resolved.load(Ordering::Relaxed) || !(takes_pulled || self.takes_imports()) {
            return Err(failure);
        }
        let mut answers = self.ask(Vec::new()).await;
        let pulled = if takes_pulled { self.admitted(&answers).await } else { None };
        if let Some(Pulled { digest, grant, holders }) = pulled {
            tracing::info!(image = %self.reference, failure, "the registry is down: using the image of other nodes");
            let copied = self.by_digest(Resolved { digest, bytes: None }, None, holders, move || grant).await;
            return copied.map_err(|copying| format!("{failure}; {}", copying.message));
        }
        if !self.takes_imports() {
            return Err(failure);
        }
        if is_importing(&answers) {
            answers = self.ask_after_imports().await;
        }
        match newest(&answers, self.own_copy()) {
            Some(import) => self.copy(import).await.map_err(|copying| format!("{failure}; {}", copying.message)),
            None => Err(failure),
        }
    }

    pub(super) async fn copy(&self, Import { id, time, holders }: Import) -> Result<Image, Failure> {
        if !holders.is_empty() {
            return self.by_id(&id, time, holders).await;
        }
        let (store, name) = (self.store.clone(), self.reference.to_string());
        Ok(blocking(move || store.get(&name)?.ok_or_else(|| Error::broken(&name, "it disappeared from the node")))
            .await?)
    }

    /// What this node has copied earlier. With it, containers restart while no master responds.
    fn own_copy(&self) -> Option<Import> {
        let (index, name) = (self.store.index(), self.reference.to_string());
        Some(Import { id: index.images.get(&name)?.id.clone(), time: *index.copied.get(&name)?, holders: Vec::new() })
    }

    /// Asks the holders of private images again, with what shows the pod's secrets to the master.
    async fn admitted(&self, answers: &Answers) -> Option<Pulled> {
        let mut private = BTreeSet::new();
        for (_, answer) in answers {
            if let Some(Offer::Pulled { digest, is_private: true }) = &answer.offer {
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
        let pulled = match fingerprints.is_empty() {
            true => commonest(answers, self.reference.digest()),
            false => commonest(&self.ask(fingerprints).await, self.reference.digest()),
        };
        if pulled.is_none() && !private.is_empty() {
            self.report
                .note("other nodes have it, but only for pods with a pull secret that it was pulled with".into());
        }
        pulled
    }

    async fn ask_after_imports(&self) -> Answers {
        let deadline = Instant::now() + IMPORT_TIMEOUT;
        loop {
            let answers = self.ask(Vec::new()).await;
            if !is_importing(&answers) || Instant::now() > deadline {
                return answers;
            }
            sleep(PAUSE).await;
        }
    }

    async fn ask(&self, fingerprints: Vec<String>) -> Answers {
        let Some(peers) = &self.settings.peers else { return Vec::new() };
        let (question, repository) = (Question::Name(self.reference.to_string()), self.reference.repository());
        let survey = Survey { question, repository, skip: Vec::new(), claim: None, fingerprints };
        match peers.survey(&survey).await {
            Ok(findings) => findings.answers,
            Err(error) => {
                tracing::debug!(image = %self.reference, error, "cannot ask the other nodes");
                Vec::new()
            }
        }
    }
}

fn is_importing(answers: &Answers) -> bool {
    answers.iter().any(|(_, answer)| answer.is_importing)
}

/// Of the images that the pod may use, the one that most nodes have. `pinned` is the digest in its name.
fn commonest(answers: &Answers, pinned: Option<&str>) -> Option<Pulled> {
    let offers = answers.iter().filter_map(|(peer, answer)| match &answer.offer {
        Some(Offer::Pulled { digest, is_private }) if pinned.is_none_or(|pinned| pinned == digest) => {
            Some((digest.parse::<Digest>().ok()?, *is_private, peer, &answer.fingerprints))
        }
        _ => None,
    });
    let offers: Vec<_> = offers.collect();
    let admitted = offers.iter().filter(|(_, is_private, _, shown)| !is_private || !shown.is_empty());
    let count = |digest: &Digest| offers.iter().filter(|(other, ..)| other == digest).count();
    let digest = admitted.map(|(digest, ..)| digest).max_by_key(|digest| (count(digest), *digest))?.clone();
    let (mut holders, mut fingerprints, mut is_public) = (Vec::new(), BTreeSet::new(), false);
    for (_, is_private, peer, shown) in offers.into_iter().filter(|(other, ..)| *other == digest) {
        holders.push(peer.clone());
        fingerprints.extend(shown.iter().filter_map(|one| one.parse::<Digest>().ok()));
        is_public |= !is_private;
    }
    let grant = if is_public { Grant::Everyone } else { Grant::To(Vec::from_iter(fingerprints)) };
    Some(Pulled { digest, grant, holders })
}

fn newest(answers: &Answers, own: Option<Import>) -> Option<Import> {
    let offers = answers.iter().filter_map(|(peer, answer)| match &answer.offer {
        Some(Offer::Imported { id, time }) => Some((*time, id.parse::<Digest>().ok()?, peer)),
        _ => None,
    });
    let offers: Vec<_> = offers.collect();
    let Some((time, id)) = offers.iter().map(|(time, id, _)| (*time, id.clone())).max() else { return own };
    let holders = offers.iter().filter(|(_, other, _)| *other == id).map(|(.., peer)| Peer::clone(peer)).collect();
    own.filter(|own| own.time >= time).or(Some(Import { id, time, holders }))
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
            Peer { name: node.to_owned(), address: None },
            Answer { offer: Some(offer), fingerprints, ..Answer::default() },
        )
    }

    fn names(holders: &[Peer]) -> String {
        holders.iter().map(|peer| peer.name.as_str()).collect()
    }

    #[test]
    fn the_commonest_image_that_the_pod_may_use_is_chosen() {
        let pulled = |mark: &str, is_private| Offer::Pulled { digest: digest(mark), is_private };
        let mut answers = vec![
            answer("a", pulled("rare", false), &[]),
            answer("b", pulled("common", true), &[]),
            answer("c", pulled("common", true), &[]),
        ];
        assert_eq!(names(&commonest(&answers, None).unwrap().holders), "a");
        assert!(commonest(&answers, Some(&digest("common"))).is_none());
        answers[2] = answer("c", pulled("common", true), &["secret"]);
        let chosen = commonest(&answers, None).unwrap();
        assert_eq!(names(&chosen.holders), "bc");
        assert!(matches!(chosen.grant, Grant::To(shown) if shown == [Digest::of(b"secret")]));
        assert_eq!(names(&commonest(&answers, Some(&digest("rare"))).unwrap().holders), "a");
    }

    #[test]
    fn the_newest_import_is_chosen_and_may_be_the_own_copy() {
        let imported = |node: &str, mark: &str, time| answer(node, Offer::Imported { id: digest(mark), time }, &[]);
        let answers = vec![imported("a", "old", 1), imported("b", "new", 3), imported("c", "new", 2)];
        let own = |time| Some(Import { id: Digest::of(b"own"), time, holders: Vec::new() });
        assert_eq!(names(&newest(&answers, own(2)).unwrap().holders), "bc");
        assert_eq!(newest(&answers, own(3)), own(3));
        assert_eq!(newest(&Vec::new(), own(0)), own(0));
    }
}
