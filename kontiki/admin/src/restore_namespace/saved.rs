//! Finds the backup that holds a namespace, and reads that namespace alone from it.

use std::{collections::BTreeSet, fs::File, io};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::text::printable;
use apimachinery::{
    codec::json::{VALUE_DEPTH, to_exact_value, to_value},
    view::metadata,
};
use apiserver::{DATA_KEYS, Reencryption};
use jiff::Timestamp;
use kontiki_backup::{
    archive::{self, Head, OpenError},
    key::RecoveryKey,
    location::{Access, Location, Storage},
};
use serde_json::Value;
use store::{View, mvccpb::KeyValue, snapshot::SnapshotSink, state_machine::StateMachine};

use super::object::{Object, RESTORED, RESTORING};
use crate::{restore::check_dates, volume_objects::annotation};

const ROOT: &str = "/registry/";
/// The resources whose objects may depend on a namespace that they are not in.
const REFERRERS: [&str; 6] = [
    "apiservices",
    "clusterrolebindings",
    "helmcharts",
    "mutatingwebhookconfigurations",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
];

/// A namespace as one backup has it.
pub(super) struct Saved {
    pub(super) file: Location,
    pub(super) made: Timestamp,
    /// The key of that cluster's volume backups.
    pub(super) key: RecoveryKey,
    pub(super) namespace: Value,
    /// The earlier namespaces of the name that this backup's history holds too.
    pub(super) predecessors: Vec<Value>,
    pub(super) objects: Vec<Object>,
    /// The objects elsewhere that name it.
    pub(super) referrers: Vec<Object>,
}

/// Where backups are, and the key that opens them.
pub(crate) struct Source {
    pub(crate) url: Location,
    pub(crate) access: Access,
    pub(crate) key: RecoveryKey,
}

/// Reads the backup that the URL names, or the one that an unfinished restore began with, or else the newest that holds the
/// namespace whole. With a UID, no other namespace of the name counts.
pub(super) async fn find(source: &Source, name: &str, uid: Option<&str>, unfinished: Option<&str>) -> Result<Saved> {
    let (location, named) = source.url.split();
    let reader = Reader { storage: location.open(&source.access)?, location, key: &source.key, name, uid };
    let absent = |file: &str| {
        let file = reader.location.join(file);
        format!("{file} does not hold the namespace {name}: give --from another")
    };
    match (named, unfinished) {
        (Some(file), _) => reader.read(&file).await?.with_context(|| absent(&file)),
        (None, Some(file)) => {
            let mut entries = reader.storage.list().await?.into_iter();
            ensure!(
                entries.any(|entry| entry.name.to_string() == file),
                "an unfinished restore began with {}, which is not in {}: give --from that backup or another",
                printable(file),
                reader.location
            );
            reader.read(file).await?.with_context(|| absent(file))
        }
        (None, None) => reader.newest().await,
    }
}

struct Reader<'a> {
    location: Location,
    storage: Storage,
    key: &'a RecoveryKey,
    name: &'a str,
    uid: Option<&'a str>,
}

impl Reader<'_> {
    /// If the backups hold two namespaces of the name, the later one may be an empty replacement. Then the user must choose.
    async fn newest(&self) -> Result<Saved> {
        let (name, location) = (self.name, &self.location);
        let listed = self.storage.list().await;
        let entries = listed.context("give --from another place, such as the directory `backups` of a master")?;
        ensure!(!entries.is_empty(), "there is no backup in {location}: give --from the masters' --backup-to");
        check_dates(location, &entries).context("give --from")?;
        let (mut locked, mut newest) = (BTreeSet::new(), None::<Saved>);
        for entry in entries.iter().rev().map(|entry| &entry.name) {
            if locked.contains(&entry.cluster_id) || newest.as_ref().is_some_and(|it| entry.time > it.began()) {
                continue;
            }
            match (self.read(&entry.to_string()).await, &newest) {
                (Err(error), _) if matches!(error.downcast_ref(), Some(OpenError::WrongKey)) => {
                    locked.insert(entry.cluster_id);
                }
                (Err(error), None) => bail!("{error:#}\n`kontiki backup list` shows the others, for --from."),
                (Ok(Some(saved)), None) => {
                    let origin = annotation(&saved.namespace, RESTORING);
                    ensure!(
                        origin.is_empty(),
                        "the newest backup with {name} holds an unfinished restore of it. Give --from one of these:\n  \
                         {}  (which that restore began with)\n  {}",
                        location.join(&printable(origin)),
                        saved.file
                    );
                    if self.uid.is_some() || !annotation(&saved.namespace, RESTORED).is_empty() {
                        return Ok(saved);
                    }
                    saved.require_only_one()?;
                    newest = Some(saved);
                }
                (Ok(Some(earlier)), Some(later)) if earlier.uid() != later.uid() => bail!(
                    "{name} was deleted, and was created again at {:.0}. Give --from one of these:\n  {}  (the deleted one)\n  \
                     {}  (the later one)",
                    later.began(),
                    earlier.file,
                    later.file
                ),
                (Err(error), Some(later)) => bail!(
                    "{error:#}\nThat backup may hold an earlier namespace {name}. For the one that was created at {:.0}, give \
                     --from {}",
                    later.began(),
                    later.file
                ),
                (Ok(_), _) => {}
            }
        }
        newest.with_context(|| match locked.is_empty() {
            true => format!("no backup in {location} holds a namespace {name}: check the name and --uid, or give --from. `kontiki volume trash` \
                 lists the volumes that can be recovered without a backup"),
            false => format!(
                "no backup in {location} that this key opens holds a namespace {name}, and some are encrypted to another key: \
                 give --recovery-key the file that `kontiki backup key` printed on that cluster"
            ),
        })
    }

    /// `None` if the backup lacks the namespace.
    async fn read(&self, file: &str) -> Result<Option<Saved>> {
        let (encrypted, file) = (self.storage.get(file).await?, self.location.join(file));
        let (key, name) = (self.key.clone(), self.name.to_owned());
        let uid = self.uid.map(str::to_owned);
        let read = move || {
            let (head, view) = excerpt(&encrypted, &key, &name).with_context(|| file.to_string())?;
            Saved::of(&head, &view, &name, uid.as_deref(), file)
        };
        tokio::task::spawn_blocking(read).await?
    }
}

struct Sink(SnapshotSink);

impl io::Write for Sink {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.push(piece).map(|()| piece.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks the whole backup, and keeps the rows that a restore of the namespace needs.
fn excerpt(encrypted: &File, key: &RecoveryKey, namespace: &str) -> Result<(Head, View)> {
    let namespace = namespace.to_owned();
    let is_wanted = move |key: &[u8]| {
        key.starts_with(DATA_KEYS.as_bytes()) || Place::of(key).is_some_and(|place| place.concerns(&namespace))
    };
    let mut sink = Sink(SnapshotSink::of_any_cluster().only(is_wanted));
    let head = archive::read(encrypted, key, &mut sink)?;
    let machine = StateMachine::new();
    machine.install(sink.0.finish().map_err(|damage| anyhow!("its state is unusable: {damage}"))?);
    Ok((head, machine.view()))
}

/// What the storage key of an object says.
#[derive(Debug, PartialEq)]
struct Place<'a> {
    group: &'a str,
    plural: &'a str,
    namespace: &'a str,
    name: &'a str,
}

impl<'a> Place<'a> {
    fn of(key: &'a [u8]) -> Option<Self> {
        let (first, rest) = str::from_utf8(key).ok()?.strip_prefix(ROOT)?.split_once('/')?;
        let (group, (plural, rest)) = match api::kind::lookup("", "v1", first) {
            Some(_) => ("", (first, rest)),
            None => (first, rest.split_once('/')?),
        };
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(Self { group, plural, namespace, name })
    }

    fn is_namespace(&self, name: &str) -> bool {
        (self.group, self.plural, self.name) == ("", "namespaces", name)
    }

    fn concerns(&self, namespace: &str) -> bool {
        let is_inside = self.namespace == namespace && (self.group, self.plural) != ("", "events");
        is_inside || self.is_namespace(namespace) || REFERRERS.contains(&self.plural)
    }
}

/// A namespace that a backup holds.
struct Whole {
    namespace: Value,
    /// The last revision before its deletion began.
    revision: i64,
}

/// The namespaces of a name, newest first. A backup has the store's history of a few minutes, so one that was made during a
/// deletion, or soon after it, still holds the namespace.
fn namespaces_named(view: &View, name: &str, decode: impl Fn(&KeyValue) -> Result<Value>) -> Result<Vec<Whole>> {
    let key = format!("{ROOT}namespaces/{name}");
    let mut found: Vec<Whole> = Vec::new();
    let mut revision = view.revision();
    for version in view.versions(key.as_bytes(), revision) {
        let namespace = (version.version > 0).then(|| decode(version)).transpose()?;
        if let Some(namespace) = namespace.filter(|it| !metadata(it).deletion_timestamp().is_set())
            && found.last().is_none_or(|later| metadata(&later.namespace).uid() != metadata(&namespace).uid())
        {
            found.push(Whole { namespace, revision });
        }
        revision = version.mod_revision - 1;
    }

    // Whoever deletes an unfinished restore wants to begin again.
    found.retain(|it| it.revision == view.revision() || annotation(&it.namespace, RESTORING).is_empty());
    Ok(found)
}

impl Saved {
    fn of(head: &Head, view: &View, name: &str, uid: Option<&str>, file: Location) -> Result<Option<Self>> {
        let rows =
            |prefix: &str, revision| view.prefix(prefix.as_bytes(), b"", usize::MAX, revision).map(|page| page.kvs);
        let keys_at = |revision| anyhow::Ok(Reencryption::new(&head.master_key, &rows(DATA_KEYS, revision)?)?);
        let decode = |keys: &Reencryption, row: &KeyValue, is_restored: bool| {
            let key = String::from_utf8_lossy(&row.key);
            let decode = || {
                let opened = keys.open(&key, &row.value)?;
                let text = apimachinery::stored::text(&opened)?;
                // The objects of others are only searched, and must not be able to prevent the restore.
                anyhow::Ok(if is_restored { to_exact_value(&text, VALUE_DEPTH)? } else { to_value(&text)? })
            };
            decode().with_context(|| format!("cannot read {} in {file}", printable(&key)))
        };

        let newest_keys = keys_at(view.revision())?;
        let all = namespaces_named(view, name, |row| decode(&newest_keys, row, true))?;
        let mut candidates = all.into_iter().filter(|it| uid.is_none_or(|uid| metadata(&it.namespace).uid() == uid));
        let Some(Whole { revision, .. }) = candidates.next() else { return Ok(None) };
        let predecessors = candidates.map(|it| it.namespace).collect();

        // A rotation may have replaced the keys since.
        let keys = keys_at(revision)?;
        let (mut namespace, mut objects, mut referrers) = (Value::Null, Vec::new(), Vec::new());
        for row in rows(ROOT, revision)? {
            let Some(place) = Place::of(&row.key) else { continue };
            let json = decode(&keys, &row, place.namespace == name || place.is_namespace(name))?;
            let object = Object { group: place.group.to_owned(), plural: place.plural.to_owned(), json };
            if place.is_namespace(name) {
                namespace = object.json;
            } else if place.namespace == name {
                objects.push(object);
            } else if object.names_namespace(name) {
                referrers.push(object);
            }
        }
        let (made, key) = (head.manifest.created, RecoveryKey::derive(&head.master_key)?);
        Ok(Some(Self { file, made, key, namespace, predecessors, objects, referrers }))
    }

    /// Fails with the choice, if the backup holds several namespaces of the name.
    fn require_only_one(&self) -> Result<()> {
        let describe = |namespace: &Value| {
            let created = metadata(namespace).creation_timestamp().as_time().unwrap_or(Timestamp::MIN);
            format!("\n  {}  (created at {created:.0})", printable(metadata(namespace).uid()))
        };
        ensure!(
            self.predecessors.is_empty(),
            "{} was deleted, and was created again. Give --uid one of these, of which the last is the latest:{}",
            metadata(&self.namespace).name(),
            self.predecessors.iter().rev().chain([&self.namespace]).map(describe).collect::<String>()
        );
        Ok(())
    }

    pub(super) fn uid(&self) -> &str {
        metadata(&self.namespace).uid()
    }

    /// When the namespace was created.
    pub(super) fn began(&self) -> Timestamp {
        metadata(&self.namespace).creation_timestamp().as_time().unwrap_or(Timestamp::MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_or_an_object_with_the_name_of_the_namespace_is_not_in_it() {
        let concerns = |key: &str| Place::of(key.as_bytes()).is_some_and(|place| place.concerns("deployments"));
        for key in ["secrets/deployments/a", "apps/deployments/deployments/a", "namespaces/deployments"] {
            assert!(concerns(&format!("{ROOT}{key}")), "{key}");
        }
        for key in ["apps/deployments/a/b", "nodes/deployments", "a.io/bs/deployments", "events/deployments/a"] {
            assert!(!concerns(&format!("{ROOT}{key}")), "{key}");
        }
    }
}
