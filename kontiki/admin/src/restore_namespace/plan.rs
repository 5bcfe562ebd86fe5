//! Compares a saved namespace with the cluster, and decides all that a restore does. It has no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use apimachinery::text::printable;
use apimachinery::view::{
    Any, List, Unstructured, View as _,
    apps::v1::Deployment,
    batch::v1::{CronJob, Job},
    metadata,
    rbac::v1::RoleBinding,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kontiki_api::{
    build,
    volume_backup::annotation::RESTORED_FROM,
    volume_restore::{Mode, RestoredClaim, VolumeRestore, VolumeRestoreSpec},
};
use kontiki_host::text::align;
use serde_json::{Value, json};

use super::{
    claims::{Data, Obstacle, Storage, is_from_restore, is_volume_of, origin_text, restore_of, size_for, when},
    object::{CLAIMS, Names, Object, RESTORED, mentions, segment},
    saved::Saved,
};
use crate::{
    volume::{inventory::exact_size, trash},
    volume_objects::{Claim, Volume, annotation, capacity_of, origin_of},
};

/// The fields that name a class, and the API group and resource of each.
const CLASSES: [(&str, &str, &str); 5] = [
    ("gatewayClassName", "gateway.networking.k8s.io", "gatewayclasses"),
    ("ingressClassName", "networking.k8s.io", "ingressclasses"),
    ("priorityClassName", "scheduling.k8s.io", "priorityclasses"),
    ("runtimeClassName", "node.k8s.io", "runtimeclasses"),
    ("storageClassName", "storage.k8s.io", "storageclasses"),
];

/// What the user has asked for.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) names: Names<'a>,
    pub(super) merges: bool,
    pub(super) empty: &'a [String],
    pub(super) excluded: &'a [String],
}

/// What the cluster has.
pub(super) struct Live {
    pub(super) namespace: Option<Value>,
    /// The objects in that namespace, by the path of their resource and their name. A resource that is not served has no entry.
    pub(super) objects: BTreeMap<String, BTreeMap<String, Value>>,
    /// The paths of the saved namespace's [`needs`] and referrers that do not exist.
    pub(super) absent: BTreeSet<String>,
    pub(super) storage: Storage,
}

pub(super) enum Action {
    Create(Value),
    /// It exists, as this.
    Leave(Value),
    /// The cluster does not serve its kind.
    Postpone,
}

pub(super) struct Step<'a> {
    pub(super) object: &'a Object,
    pub(super) action: Action,
    /// Only for a claim that is to be created, or that an earlier run has created and that still waits for its backup.
    pub(super) data: Option<Data>,
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) steps: Vec<Step<'a>>,
    /// How many objects of each resource are left out, by the reason.
    omitted: BTreeMap<&'static str, BTreeMap<String, usize>>,
    pub(super) notes: Vec<String>,
    /// Whether a note names a volume's backup that is not restored.
    pub(super) is_partial: bool,
    /// Whether an obstacle will pass by itself, once a node has put a volume into its trash.
    pub(super) is_early: bool,
    /// With any of these, nothing is changed.
    pub(super) obstacles: Vec<String>,
}

impl Request<'_> {
    pub(super) fn reason_to_omit(&self, object: &Object) -> Option<&'static str> {
        let is_excluded = self.excluded.iter().any(|pattern| object.matches(pattern));
        if is_excluded { Some("--exclude names them") } else { object.reason_to_omit(self.names) }
    }
}

/// The path and the title of each class and ClusterRole that an object names.
pub(super) fn needs(object: &Object) -> BTreeMap<String, String> {
    fn walk<'a>(value: Any<'a>, found: &mut Vec<(&'static str, &'static str, &'a str)>) {
        found.extend(CLASSES.iter().map(|(field, group, plural)| (*group, *plural, value.member(field).text())));
        found.retain(|(_, _, name)| !name.is_empty());
        let fields = value.members().map(|(_, value)| value);
        fields.chain(List::<Any<'_>>::of(value)).for_each(|value| walk(value, found));
    }
    let mut found = Vec::new();
    // In a custom resource, such a field may mean anything.
    if object.group == "gateway.networking.k8s.io" || api::kind::KINDS.iter().any(|kind| kind.group == object.group) {
        walk(Unstructured::of(&object.json).spec(), &mut found);
        let role = RoleBinding::like(&object.json).role_ref();
        if role.kind() == "ClusterRole" {
            found.push(("rbac.authorization.k8s.io", "clusterroles", role.name()));
        }
    }
    let entry =
        |(group, plural, name)| (format!("/apis/{group}/v1/{plural}/{}", segment(name)), format!("{plural}/{name}"));
    found.into_iter().map(entry).collect()
}

pub(super) fn referrer_path(object: &Object) -> String {
    object.path(metadata(&object.json).namespace())
}

impl Step<'_> {
    /// What a VolumeRestore must say, if this is a claim that starts from a backup.
    pub(super) fn restored_claim(&self) -> Option<RestoredClaim> {
        let Some(Data::Backup(backup)) = &self.data else { return None };
        Some(build!(RestoredClaim { name: self.object.name().to_owned(), backup: Some(backup.summary().id) }))
    }
}

/// A request to fill claims. It goes with the namespace, so that no later one inherits it.
fn fill_request(
    name: Option<&str>,
    claims: Vec<RestoredClaim>,
    names: Names<'_>,
    namespace_uid: &str,
) -> VolumeRestore {
    let (namespace, source_namespace) = (names.target.to_owned(), Some(names.source.to_owned()));
    let spec = build!(VolumeRestoreSpec { namespace, source_namespace, claims, mode: Mode::Fill });
    // A repeated command finds its own request again.
    let mut hasher = DefaultHasher::new();
    (namespace_uid, json!(spec).to_string()).hash(&mut hasher);
    let derived = format!("{}-{:012x}", names.target, hasher.finish() >> 16);
    let mut restore = VolumeRestore::new(name.unwrap_or(&derived), spec);
    restore.metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Namespace".to_owned(),
        name: names.target.to_owned(),
        uid: namespace_uid.to_owned(),
        ..OwnerReference::default()
    }]);
    restore
}

impl<'a> Plan<'a> {
    pub(super) fn new(saved: &'a Saved, live: &Live, request: Request<'_>) -> Self {
        let mut plan = Self::default();
        plan.check_request(saved, live, request);
        let mut objects: Vec<&Object> = saved.objects.iter().collect();
        objects.sort_by_cached_key(|object| object.rank());
        let mut lost = Vec::new();
        for object in objects {
            if let Some(reason) = request.reason_to_omit(object) {
                *plan.omitted.entry(reason).or_default().entry(object.plural.clone()).or_default() += 1;
                continue;
            }
            let action = match live.objects.get(&object.collection(request.names.target)) {
                None => Action::Postpone,
                Some(present) => present
                    .get(object.name())
                    .cloned()
                    .map_or_else(|| Action::Create(object.body(request.names)), Action::Leave),
            };
            let mut step = Step { object, action, data: None };
            if object.is(CLAIMS) && !plan.supply(&mut step, &live.storage, request) {
                lost.push(object.name());
            }
            plan.steps.push(step);
        }
        if !lost.is_empty() {
            plan.obstacles.push(format!("to create these claims without their data, give --empty {}", lost.join(",")));
        }
        plan.note_objects(live, request.names);
        plan.note_surroundings(saved, live, request.names);
        plan.note_trash(saved, &live.storage, request.names);
        plan
    }

    /// Refuses a backup that was chosen for a claim which would not get it.
    pub(super) fn require_filling(&mut self, claims: &[&str]) {
        for claim in claims {
            if !self.steps.iter().filter_map(Step::restored_claim).any(|filled| filled.name == *claim) {
                self.obstacles.push(format!("the claim {claim} is not to be filled: remove it from --backup"));
            }
        }
    }

    fn check_request(&mut self, saved: &Saved, live: &Live, request: Request<'_>) {
        let target = request.names.target;
        match &live.namespace {
            Some(present) if metadata(present).deletion_timestamp().is_set() => {
                self.obstacles.push(format!("the namespace {target} is still being deleted: wait for that, or give --as"));
            }
            Some(present) if request.merges || metadata(present).uid() == saved.uid() => {}
            Some(present) if annotation(present, RESTORED) != saved.uid() => self.obstacles.push(format!(
                "another namespace has the name {target}: give --as a free name, or --merge to add what that one lacks. Its users \
                 could then read the restored Secrets and volumes"
            )),
            Some(_) | None => {}
        }
        let has = |pattern: &str| saved.objects.iter().any(|object| object.matches(pattern));
        for claim in request.empty.iter().filter(|claim| !has(&format!("{CLAIMS}/{claim}"))) {
            self.obstacles.push(format!("the backup has no claim {claim}: remove it from --empty"));
        }
        for pattern in request.excluded.iter().filter(|pattern| !has(pattern)) {
            self.obstacles
                .push(format!("the backup has no {pattern}: give --exclude a resource as --dry-run shows it"));
        }
    }

    /// Gives a claim's step its data. False if there is none to be had.
    fn supply(&mut self, step: &mut Step<'_>, storage: &Storage, request: Request<'_>) -> bool {
        let claim = Claim::of(&step.object.json);
        let name = step.object.name();
        let mut body = match &mut step.action {
            Action::Create(body) => Claim::edit(body),
            Action::Leave(present) => {
                step.data = self.check_present(claim, Claim::of(&*present), storage, request);
                return true;
            }
            Action::Postpone => return true,
        };
        let is_unwanted = request.empty.iter().any(|it| it == name);
        match if is_unwanted { Ok(Data::Empty) } else { storage.data_for(claim, request.names) } {
            Ok(data) => {
                match &data {
                    Data::Backup(backup) => {
                        body.spec().resources().requests().entry("storage").set_json(size_for(claim, backup));
                        body.metadata().annotations().insert(RESTORED_FROM, origin_text(backup));
                        self.obstacles.extend(storage.free_volume_for(body.view()).map(|volume| format!(
                            "the claim {name} could be bound to the free volume {volume} instead of getting its backup: reserve \
                             that volume for another claim with spec.claimRef"
                        )));
                    }
                    Data::Volume(volume) => {
                        let volume = Volume::of(volume);
                        body.spec().volume_name().set(volume.metadata().name());
                        body.spec().resources().requests().entry("storage").copy_from(capacity_of(volume));
                    }
                    Data::Trash(trashed) => {
                        body.spec().volume_name().set(trashed.volume.name.as_str());
                        body.spec()
                            .resources()
                            .requests()
                            .entry("storage")
                            .set_json(exact_size(trashed.volume.capacity));
                    }
                    Data::Unused => body.spec().selector().copy_from(claim.spec().selector().into()),
                    Data::Empty => {}
                }
                step.data = Some(data);
            }
            Err(Obstacle::Class(class)) => self.obstacles.push(format!(
                "the claim {name} needs a StorageClass {class} of {}: create it",
                kontiki_api::local_storage::DRIVER
            )),
            Err(Obstacle::NotYetInTrash(node)) => {
                self.is_early = true;
                self.obstacles.push(format!(
                    "node {node} has yet to put the volume of the claim {name} into its trash: see `kubectl describe node {node}`, \
                     or give --backup {name}=ID"
                ));
            }
            Err(Obstacle::NoData(why)) => {
                self.obstacles.push(format!("the data of the claim {name} cannot be restored: {why}"));
                return false;
            }
        }
        true
    }

    /// Returns the backup for which an existing claim still waits. One that lacks the saved data is an obstacle, because the
    /// restored workloads would start on it.
    fn check_present(
        &mut self,
        claim: Claim<'_>,
        present: Claim<'_>,
        storage: &Storage,
        request: Request<'_>,
    ) -> Option<Data> {
        let name = claim.metadata().name();
        let names = request.names;
        let is_bound = present.status().phase() == "Bound";
        let is_ours = is_from_restore(present) && origin_of(present).is_some();
        let is_unwanted = request.empty.iter().any(|it| it == name);
        let start_again = "delete first the workload that uses it, which might create an empty one, and then the claim";
        let is_replaceable = is_bound && !names.differ() && storage.trashed_volume_of(claim).is_none();
        let replace = storage.backup_of(claim).filter(|_| is_replaceable).map(|backup| {
            let command = format!("kontiki volume restore -n {} {name} --backup {}", names.target, backup.summary().id);
            format!("for the backup of {}, run `{command}`", when(backup.time))
        });
        let problem = if present.metadata().deletion_timestamp().is_set() {
            "is being deleted: delete the workload that uses it, which might create an empty one".to_owned()
        } else if is_ours && !is_bound {
            match (storage.backup_named_by(present.into(), claim).or(storage.backup_of(claim)), &storage.catalog) {
                _ if is_unwanted => format!("waits for a backup: for --empty, {start_again}"),
                (Some(backup), _) => return Some(Data::Backup(backup.clone())),
                (None, Err(error)) => format!("waits for a backup, and its backups cannot be listed: {error}"),
                (None, Ok(_)) => {
                    format!("waits for a backup, and has none: see `kontiki volume backups -n {}`", names.source)
                }
            }
        } else if is_ours || is_unwanted || storage.data_for(claim, names) == Ok(Data::Unused) {
            return None;
        } else if present.metadata().uid() == claim.metadata().uid() || storage.has_data_of(present, claim) {
            self.notes.extend(replace.map(|fix| format!("the claim {name} exists, and keeps its data: {fix}")));
            return None;
        } else {
            let fix = replace.as_deref().unwrap_or(start_again);
            format!("exists without the saved data: {fix}. To keep it as it is, give --exclude {CLAIMS}/{name}")
        };
        self.obstacles.push(format!("the claim {name} {problem}"));
        None
    }

    fn note_objects(&mut self, live: &Live, Names { source, target }: Names<'_>) {
        let (mut unserved, mut missing, mut stale) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
        for Step { object, action, .. } in &self.steps {
            let title = object.title();
            let body = match action {
                Action::Create(body) => body,
                Action::Postpone => {
                    unserved.insert(format!("{} in {}", object.resource(), object.api_version()));
                    continue;
                }
                Action::Leave(_) => continue,
            };
            for (_, need) in needs(object).into_iter().filter(|(path, _)| live.absent.contains(path)) {
                missing.entry(need).or_insert_with(|| title.clone());
            }
            if source != target && mentions(body, source) {
                stale.push(title.clone());
            }
            let resume = format!(r#"To run it: kubectl -n {target} patch {title} -p '{{"spec":{{"suspend":false}}}}'"#);
            if object.is("jobs.batch") && Job::of(&object.json).spec().suspend() != Some(true) {
                self.notes
                    .push(format!("{title} was running and may have finished since, so it is suspended. {resume}"));
            } else if object.is("cronjobs.batch")
                && source != target
                && CronJob::of(&object.json).spec().suspend() != Some(true)
            {
                self.notes.push(format!("{title} would repeat the original's work, so it is suspended. {resume}"));
            } else if object.is("deployments.apps") && Deployment::of(body).spec().paused() {
                self.notes.push(format!(
                    "{title} is paused, and has no pods until: kubectl -n {target} rollout resume {title}"
                ));
            }
        }
        self.notes.extend(unserved.into_iter().map(|resource| {
            format!(
                "the cluster does not serve {resource}: install its CustomResourceDefinition, and repeat this command"
            )
        }));
        self.notes.extend(missing.into_iter().map(|(need, user)| format!("{user} needs {need}: create that")));
        if !stale.is_empty() {
            self.notes.push(format!("these still refer to the namespace {source}: {}", stale.join(", ")));
        }
    }

    fn note_surroundings(&mut self, saved: &Saved, live: &Live, names: Names<'_>) {
        let Names { source, target } = names;
        for referrer in &saved.referrers {
            let (title, home) = (referrer.title(), metadata(&referrer.json).namespace());
            let title = if home.is_empty() { title } else { format!("{title} in {home}") };
            if live.absent.contains(&referrer_path(referrer)) {
                self.notes.push(format!("{title} referred to {source} and is gone: apply its manifest again"));
            } else if names.differ() {
                self.notes.push(format!("{title} refers to {source}: add {target} to it if the copy needs that"));
            }
        }
        let is_known = |uid: &str| saved.objects.iter().any(|object| object.is(CLAIMS) && object.uid() == uid);
        for listed in live.storage.repositories() {
            if let Some(error) = listed.error.as_ref().filter(|_| !listed.backups.is_empty()) {
                self.is_partial = true;
                self.notes.push(format!("{} may have a newer backup that cannot be read: {error}", listed.repository));
            }
            let own = listed.backups.iter().rfind(|backup| backup.namespace_uid() == Some(saved.uid()));
            if let Some(backup) = own.filter(|backup| backup.time > saved.made && !is_known(&backup.hostname)) {
                let (claim, id) = (&listed.repository.claim, backup.summary().id);
                self.is_partial = true;
                self.notes.push(format!(
                    "a claim {claim} was created after the objects were saved, and its backup {id} is not restored: once the claim \
                     is bound, run `kontiki volume restore -n {source} {claim} --backup {id}`"
                ));
            }
        }
    }

    /// Names the volumes in the trash that hold data of the namespace, and that the plan leaves there.
    fn note_trash(&mut self, saved: &Saved, storage: &Storage, Names { source, target }: Names<'_>) {
        for trashed in trash::of(&storage.nodes) {
            let volume = &trashed.volume;
            let Some(claim) = volume.claim.strip_prefix(&format!("{source}/")) else { continue };
            let is_taken = |step: &Step<'_>| matches!(&step.data, Some(Data::Trash(taken)) if **taken == trashed);
            let is_saved = saved.objects.iter().any(|it| it.is(CLAIMS) && is_volume_of(&trashed, Claim::of(&it.json)));
            if (is_saved || volume.time.0 >= saved.began()) && !self.steps.iter().any(is_taken) {
                self.notes.push(format!(
                    "a volume of the claim {claim}, deleted {}, stays in the trash. To use it, first run `kontiki volume recover {} \
                     --claim {target}/{claim}`",
                    when(volume.time.0),
                    volume.name
                ));
            }
        }
    }

    /// The request for the new claims that start from backups.
    pub(super) fn volume_restore(&self, names: Names<'_>, namespace_uid: &str) -> Option<VolumeRestore> {
        let new = self.steps.iter().filter(|step| matches!(step.action, Action::Create(_)));
        let claims = Vec::from_iter(new.filter_map(Step::restored_claim));
        (!claims.is_empty()).then(|| fill_request(None, claims, names, namespace_uid))
    }

    /// The requests for which the claims of earlier runs wait. A claim's data source cannot change, so these keep their names.
    pub(super) fn earlier_restores(&self, names: Names<'_>, namespace_uid: &str) -> Vec<VolumeRestore> {
        let mut waiting = BTreeMap::<_, Vec<_>>::new();
        for step in &self.steps {
            if let (Action::Leave(present), Some(claim)) = (&step.action, step.restored_claim()) {
                waiting.entry(restore_of(Claim::of(present))).or_default().push(claim);
            }
        }
        waiting.into_iter().map(|(name, claims)| fill_request(name, claims, names, namespace_uid)).collect()
    }

    pub(super) fn describe(&self) -> String {
        let mut groups: Vec<(&str, String, Vec<&str>)> = Vec::new();
        for Step { object, action, .. } in &self.steps {
            let verb = match action {
                Action::Create(_) => "create",
                Action::Leave(_) => "exists",
                Action::Postpone => "not served",
            };
            let resource = object.resource();
            match groups.iter_mut().find(|group| group.0 == verb && group.1 == resource) {
                Some(group) => group.2.push(object.name()),
                None => groups.push((verb, resource, vec![object.name()])),
            }
        }
        let row =
            |(verb, resource, names): (&str, String, Vec<&str>)| vec![verb.to_owned(), resource, names.join(", ")];
        let mut lines = vec![align(&Vec::from_iter(groups.into_iter().map(row))).trim_end().to_owned()];
        let mut add = |line: String| lines.push(printable(&line));
        for (reason, counts) in &self.omitted {
            let counts = Vec::from_iter(counts.iter().map(|(plural, count)| format!("{plural} ({count})")));
            add(format!("Left out: {}: {reason}.", counts.join(", ")));
        }
        for (step, data) in self.steps.iter().filter_map(|step| Some((step, step.data.as_ref()?))) {
            add(format!("Data of the claim {}: {}.", step.object.name(), data.describe()));
        }
        self.notes.iter().for_each(|note| add(format!("note: {note}")));
        lines.join("\n")
    }
}
