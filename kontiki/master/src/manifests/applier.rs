//! One round: delete what nobody lists any more, record what this master lists, and apply it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use client::manifests::{Directory, Object, Problem};
use ring::hmac;
use store::Store;

use super::{
    claims::{Claim, Index, Key, Ledger, Members},
    pruner::{KEPT, Outcome, Pruner},
    requests::{Applied, Requests, Version},
};

/// So many claims fit into one row.
const OBJECTS_MAX: usize = 3000;
/// How long a round spends on deletions, and on objects that have failed before. A webhook may hold up each of them.
const BUDGET: Duration = Duration::from_secs(10);

/// What a round has to say.
#[derive(Default)]
pub(super) struct Report {
    /// All that is wrong now.
    pub(super) problems: Vec<Problem>,
    /// What it has done: the file, and the reason and message of an Event.
    pub(super) news: Vec<(String, &'static str, String)>,
}

/// The last attempt to apply one content of an object.
struct Attempt {
    digest: String,
    at: Instant,
    result: Result<Version, String>,
}

/// What one master remembers between rounds. Losing it only delays or prevents deletions.
pub(super) struct Applier {
    id: u64,
    root: PathBuf,
    store: Store,
    client: kube::Client,
    digest_key: hmac::Key,
    grace: Duration,
    attempts: BTreeMap<Key, Attempt>,
    /// Since when an object has been missing from the files.
    missing: BTreeMap<Key, Instant>,
    /// The UIDs of objects that have just left the files. The last round may have created them after it wrote their claims.
    departed: BTreeMap<Key, String>,
    /// The UIDs of objects that are known to be created by a master. They are kept here until this master's row has them.
    created: BTreeSet<String>,
}

/// What the steps of a round share.
struct Round<'a> {
    directory: &'a Directory,
    members: &'a Members,
    requests: Requests,
    pruner: Pruner,
    report: &'a mut Report,
}

impl Round<'_> {
    fn name(&self, member: u64) -> &str {
        self.members.get(&member).map_or("a master that has left", String::as_str)
    }
}

impl Applier {
    pub(super) fn new(
        id: u64,
        root: PathBuf,
        store: Store,
        client: kube::Client,
        master_key: &[u8],
        grace: Duration,
    ) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, master_key), b"kontiki manifests");
        let digest_key = hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref());
        let (attempts, missing, departed) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { id, root, store, client, digest_key, grace, attempts, missing, departed, created: BTreeSet::new() }
    }

    /// It fails only if the claims cannot be read or written.
    pub(super) async fn round(&mut self, directory: &Directory, members: &Members, report: &mut Report) -> Result<()> {
        let (mut claims, objects, troubled) = self.list(directory, &mut report.problems);
        let ledger = Ledger::read(&self.store, self.id, members).await?;
        ledger.rank(&mut claims);
        self.created.extend(ledger.created());
        for claim in &mut claims {
            claim.created = self.created.contains(&claim.uid);
        }

        let requests = Requests::new(self.client.clone());
        let mut round = Round { directory, members, requests, pruner: Pruner::default(), report };
        let kept = self.prune(&mut round, &ledger, &claims, &troubled).await;
        claims.extend(kept);
        ledger.write(&self.store, &claims).await?;
        self.departed.clear();
        self.created.clear();

        let listed: Vec<(&Claim, &Object)> = claims.iter().zip(objects).collect();
        self.apply(&mut round, &ledger.index(&claims), listed).await;
        Ok(())
    }

    /// A claim for each object of the files, the objects in the same order, and the files that do not work in full.
    fn list<'a>(
        &mut self,
        directory: &'a Directory,
        problems: &mut Vec<Problem>,
    ) -> (Vec<Claim>, Vec<&'a Object>, BTreeSet<&'a str>) {
        let (mut claims, mut objects, mut troubled) = (Vec::new(), Vec::new(), BTreeSet::new());
        let mut places: BTreeMap<Key, (&str, &Object)> = BTreeMap::new();
        for (file, content) in directory.files() {
            let (before, mut has_failed) = (problems.len(), false);
            problems.extend(content.problem.clone());
            for object in &content.objects {
                let problem = |message: String| Problem::new(file, Some(object.line), message);
                if claims.len() == OBJECTS_MAX {
                    problems.push(problem(format!("a master applies at most {OBJECTS_MAX} objects: remove some")));
                    break;
                }
                let mut claim = self.claim(file, object);
                if let Some((first, Object { line, json, .. })) = places.get(&claim.key) {
                    // Several files often begin with the same Namespace.
                    if *json != object.json {
                        let key = &claim.key;
                        problems
                            .push(problem(format!("{key} differs in {first}:{line}: make them equal, or remove one")));
                    }
                    continue;
                }
                places.insert(claim.key.clone(), (file.as_str(), object));
                match self.attempts.get(&claim.key).map(|attempt| &attempt.result) {
                    Some(Ok(version)) => claim.uid.clone_from(&version.uid),
                    Some(Err(_)) => has_failed = true,
                    None => {}
                }
                claims.push(claim);
                objects.push(object);
            }
            if has_failed || problems.len() > before {
                troubled.insert(file.as_str());
            }
        }
        let gone = self.attempts.extract_if(.., |key, _| !places.contains_key(key));
        self.departed.extend(gone.filter_map(|(key, attempt)| Some((key, attempt.result.ok()?.uid))));
        (claims, objects, troubled)
    }

    fn claim(&self, file: &str, object: &Object) -> Claim {
        let (group, version) = object.api_version.split_once('/').unwrap_or(("", object.api_version.as_str()));
        let Object { kind, namespace, name, .. } = object;
        Claim {
            key: Key::new(group, kind, namespace, name),
            version: version.to_owned(),
            file: file.to_owned(),
            digest: STANDARD_NO_PAD.encode(&hmac::sign(&self.digest_key, &object.json).as_ref()[..12]),
            rank: 0,
            uid: String::new(),
            prune: object.prune.unwrap_or_else(|| !KEPT.contains(&(group, kind.as_str()))),
            forced: object.prune == Some(true),
            created: false,
        }
    }

    /// Settles the claims to objects that have left the files. Returns the claims that are kept for a later round.
    async fn prune(
        &mut self,
        round: &mut Round<'_>,
        ledger: &Ledger<'_>,
        listed: &[Claim],
        troubled: &BTreeSet<&str>,
    ) -> Vec<Claim> {
        let (directory, began, index) = (round.directory, Instant::now(), ledger.index(listed));
        let keys: BTreeSet<&Key> = listed.iter().map(|claim| &claim.key).collect();
        let (before, mut kept) = (std::mem::take(&mut self.missing), Vec::new());
        for claim in ledger.own() {
            let Claim { key, file, .. } = claim;
            if keys.contains(key) || directory.is_skipped(file) {
                continue;
            }
            let uid = self.departed.get(key).unwrap_or(&claim.uid).clone();
            let claim = &Claim { created: self.created.contains(&uid), uid, ..claim.clone() };
            if let Some(problem) = self.missing_directory(directory, file).await {
                round.report.problems.push(problem);
                kept.push(claim.clone());
                continue;
            }
            // A typing error can make an object look like another, or like none.
            let may_have = |other: &&str| *other == file.as_str() || directory.files()[*other].may_have(&key.name);
            if directory.is_changing() || troubled.iter().any(may_have) {
                kept.push(claim.clone());
                continue;
            }
            let since = before.get(key).copied();
            let is_due = since.is_some_and(|since| since.elapsed() >= self.grace) && began.elapsed() < BUDGET;
            // Also for a claim that goes, in case the row cannot be written.
            self.missing.insert(key.clone(), since.unwrap_or(began));
            if !is_due || !self.let_go(round, &index, claim).await {
                kept.push(claim.clone());
            }
        }
        kept
    }

    /// A file that is gone with its whole directory may only lack its mount.
    async fn missing_directory(&self, directory: &Directory, file: &str) -> Option<Problem> {
        if directory.is_lost() {
            let message =
                "the directory is missing or empty, so its objects stay: to delete them, put any manifest there";
            return Some(Problem::new("", None, message));
        }
        let parents = Path::new(file).ancestors().skip(1).filter_map(Path::to_str);
        let parents: Vec<&str> = parents.filter(|parent| !parent.is_empty()).collect();
        for parent in parents {
            if let Ok(mut entries) = tokio::fs::read_dir(self.root.join(parent)).await
                && !matches!(entries.next_entry().await, Ok(Some(_)))
            {
                let message = "the directory is empty, so its objects stay: to delete them, remove it";
                return Some(Problem::new(parent, None, message));
            }
        }
        None
    }

    /// Deletes the object unless it is to stay. Returns whether the claim can go.
    async fn let_go(&self, round: &mut Round<'_>, index: &Index<'_>, claim: &Claim) -> bool {
        let Claim { key, file, .. } = claim;
        let members = round.members;
        let (reason, message) = match index.winner_among(claim, |id| members.contains_key(&id)) {
            Some((member, _)) if member == self.id => return true,
            Some((member, other)) => {
                ("ManifestKept", format!("{key} stays, because {} lists it in {}", round.name(member), other.file))
            }
            None if claim.uid.is_empty() => return true,
            None => match round.pruner.prune(&mut round.requests, claim).await {
                Ok(Outcome::Deleted(Version { uid, revision })) => {
                    let object = format!("{key} (UID {uid}, revision {revision})");
                    ("ManifestPruned", format!("deleted {object}, because no master lists it"))
                }
                Ok(Outcome::Kept(why)) => ("ManifestKept", format!("{key} stays, because {why}: delete it yourself")),
                Ok(Outcome::Gone) => return true,
                Ok(Outcome::Changed) => return false,
                Err(failure) => {
                    let message = format!("cannot delete {key}: {}", failure.message);
                    round.report.problems.push(Problem::new(file, None, message));
                    return false;
                }
            },
        };
        round.report.news.push((file.clone(), reason, message));
        true
    }

    async fn apply(&mut self, round: &mut Round<'_>, index: &Index<'_>, mut listed: Vec<(&Claim, &Object)>) {
        listed.sort_by_key(|(claim, _)| (self.failed_at(claim), stage(&claim.key)));
        let (mut applied, mut retrying_since) = (BTreeMap::<&str, usize>::new(), None::<Instant>);
        for (claim, object) in listed {
            let Claim { key, file, digest, .. } = claim;
            if let Some((member, other)) = index.winner(claim).filter(|(_, other)| other.digest != *digest) {
                self.attempts.remove(key);
                let fix = if round.members.contains_key(&member) {
                    "make them equal, remove one, or edit this one"
                } else {
                    "to apply this one, edit the object in it"
                };
                let place = format!("{} on {}", other.file, round.name(member));
                let message = format!("{key} differs in {place}, which is in force: {fix}");
                round.report.problems.push(Problem::new(file, Some(object.line), message));
                continue;
            }
            let has_failed = self.failed_at(claim).is_some();
            if !has_failed || retrying_since.get_or_insert_with(Instant::now).elapsed() < BUDGET {
                let last = self.attempts.remove(key).filter(|last| last.digest == *digest);
                let last = last.and_then(|last| last.result.ok());
                let is_new = last.is_none();
                let result = round.requests.apply(claim, &object.json, last).await;
                if let Ok(Applied { version, has_created: true }) = &result {
                    self.created.insert(version.uid.clone());
                }
                let result = result.map(|applied| applied.version).map_err(|failure| failure.message);
                if is_new && result.is_ok() {
                    *applied.entry(file.as_str()).or_default() += 1;
                }
                self.attempts.insert(key.clone(), Attempt { digest: digest.clone(), at: Instant::now(), result });
            }
            if let Some(Err(why)) = self.attempts.get(key).map(|attempt| &attempt.result) {
                round.report.problems.push(Problem::new(file, Some(object.line), format!("{key}: {why}")));
            }
        }
        for (file, count) in applied {
            round.report.news.push((file.to_owned(), "ManifestApplied", format!("applied {count} of its objects")));
        }
    }

    fn failed_at(&self, claim: &Claim) -> Option<Instant> {
        let attempt = self.attempts.get(&claim.key)?;
        (attempt.digest == claim.digest && attempt.result.is_err()).then_some(attempt.at)
    }
}

/// What others need comes first. A webhook comes after its server, which it might otherwise keep from being created. A chart
/// comes after its HelmChartConfig, since Helm starts at once with the values that there are.
fn stage(key: &Key) -> u8 {
    match key.kind.as_str() {
        "Namespace" | "CustomResourceDefinition" => 0,
        "HelmChart" | "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => 2,
        _ => 1,
    }
}
