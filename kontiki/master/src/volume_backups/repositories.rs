//! Opens the repositories of claims with this cluster's recovery key or one that was added, and lists their backups.

use std::{collections::HashMap, time::Duration};

use anyhow::{Context as _, Result, anyhow, ensure};
use futures_util::{StreamExt as _, stream};
use kontiki_api::{
    build,
    condition::Time,
    repository::{Catalog, Listed, Repository},
    snapshot::Snapshot,
};
use kontiki_backup::{
    key::RecoveryKey,
    location::{PermanentError, Storage, VOLUMES},
    restic::{self, Header, Key},
};
use kontiki_pki::records;
use parking_lot::Mutex;
use store::Store;
use tokio::time::{Instant, timeout_at};

/// The recovery keys of other clusters, by their SHA-256. Each is an age file for this cluster's own key.
const ADDED_KEYS: &str = "/kontiki/backups/keys/";
const ADDED_KEYS_MAX: usize = 16;
/// A cache that reaches this size starts again.
const CACHED_MAX: usize = 20_000;
/// Commands wait 30 s for a response.
const CATALOG_TIME: Duration = Duration::from_secs(20);
const READS_AT_ONCE: usize = 4;

pub(super) struct Repositories {
    store: Store,
    own: RecoveryKey,
    /// By repository.
    opened: Mutex<HashMap<String, Attempt>>,
    /// By ID, which fixes their content.
    snapshots: Mutex<HashMap<String, Snapshot>>,
}

/// What was tried on a repository, and the result.
struct Attempt {
    tried: (Header, Vec<String>),
    key: Option<Key>,
}

fn remember<T>(cache: &Mutex<HashMap<String, T>>, name: String, value: T) {
    let mut cache = cache.lock();
    if cache.len() >= CACHED_MAX {
        cache.clear();
    }
    cache.insert(name, value);
}

impl Repositories {
    pub(super) fn new(store: Store, own: RecoveryKey) -> Self {
        Self { store, own, opened: Mutex::default(), snapshots: Mutex::default() }
    }

    /// The password that this cluster gives a repository.
    pub(super) fn own_password(&self, name: &Repository) -> String {
        self.own.repository_password(&name.to_string())
    }

    fn added_keys(&self) -> Result<Vec<RecoveryKey>> {
        let rows = records::rows(&self.store.view(), ADDED_KEYS)?;
        let keys = rows.iter().map(|row| self.own.unseal(&row.value)).collect::<Result<_>>();
        keys.context("an added recovery key is unreadable: run `kontiki backup remove-keys`, and add it again")
    }

    pub(super) async fn add_key(&self, given: &RecoveryKey) -> Result<()> {
        self.store.read_index().await?;
        let (mut known, mut changes) = (self.added_keys()?, Vec::new());
        for key in given.each() {
            if known.iter().chain([&self.own]).all(|it| it.text() != key.text()) {
                let row = format!("{ADDED_KEYS}{}", restic::id_of(key.text().as_bytes()));
                changes.push(records::put(&row, key.seal(&self.own)?));
                known.push(key);
            }
        }
        let full =
            format!("a cluster keeps at most {ADDED_KEYS_MAX} added keys: run `kontiki backup remove-keys` first");
        ensure!(known.len() <= ADDED_KEYS_MAX, PermanentError::new(full));
        Ok(records::write(&self.store, changes).await?)
    }

    pub(super) async fn remove_keys(&self) -> Result<()> {
        let changes = vec![records::delete(records::all(ADDED_KEYS))];
        Ok(records::write(&self.store, changes).await?)
    }

    /// `None` if the repository has not been created.
    pub(super) async fn open(&self, storage: &Storage, name: &Repository) -> Result<Option<Key>> {
        let name = name.to_string();
        let repository = restic::Repository::new(storage, &name);
        let Some(header) = repository.header().await? else { return Ok(None) };
        let added = self.added_keys()?;
        let tried =
            (header, Vec::from_iter([&self.own].into_iter().chain(&added).map(|it| it.repository_password(&name))));
        let cached = self.opened.lock().get(&name).filter(|it| it.tried == tried).map(|it| it.key.clone());
        let key = match cached {
            Some(key) => key,
            None => {
                let key = repository.open(&tried.0, &tried.1).await?;
                remember(&self.opened, name.clone(), Attempt { tried, key: key.clone() });
                key
            }
        };
        key.map(Some).ok_or_else(|| {
            anyhow!(PermanentError::new(format!(
                "the backups of {name} were made by another cluster: give its recovery key to `kontiki backup add-key FILE`"
            )))
        })
    }

    /// Opens it for a backup. It then exists, and has a quick key for this cluster's own password.
    pub(super) async fn prepare(&self, storage: &Storage, name: &Repository) -> Result<Key> {
        let (repository, password) = (restic::Repository::new(storage, &name.to_string()), self.own_password(name));
        match self.open(storage, name).await? {
            Some(key) if key.quick_id().is_some() && key.password() == password => Ok(key),
            Some(key) => repository.add_quick_key(&key, &password).await,
            None => repository.create(&password).await,
        }
    }

    pub(super) async fn catalog(
        &self,
        storage: &Storage,
        namespace: Option<String>,
        claim: Option<String>,
    ) -> Result<Catalog> {
        let (deadline, mut names) = (Instant::now() + CATALOG_TIME, Vec::new());
        let is_one = namespace.is_some() && claim.is_some();
        let namespaces = if let Some(one) = namespace { vec![one] } else { storage.directories(VOLUMES).await? };
        for namespace in namespaces {
            let claims = match is_one {
                true => Vec::from_iter(claim.clone()),
                false => storage.directories(&format!("{VOLUMES}/{namespace}")).await?,
            };
            names.extend(claims.into_iter().map(|claim| Repository { namespace: namespace.clone(), claim }));
        }
        names.retain(|name| name.is_valid() && claim.as_ref().is_none_or(|claim| *claim == name.claim));
        names.sort_by_key(|name| (name.namespace.clone(), name.claim.clone()));
        let list = |repository: Repository| async move {
            let mut listed = build!(Listed { repository });
            match timeout_at(deadline, self.fill(storage, &mut listed)).await {
                Ok(Ok(false)) => return None,
                Ok(Ok(true)) => {}
                Ok(Err(error)) => listed.error = Some(format!("{error:#}")),
                Err(_) => listed.error = Some("it was not read in time: repeat the command".to_owned()),
            }
            listed.backups.sort_by_key(|snapshot| snapshot.time);
            // The fractions only decide the order: clients get whole seconds, as everywhere in the API.
            listed.backups.iter_mut().for_each(|snapshot| snapshot.time = Time::in_seconds(snapshot.time).0);
            Some(listed)
        };
        let items: Vec<_> = stream::iter(names).map(list).buffered(READS_AT_ONCE).collect().await;
        Ok(build!(Catalog { items: items.into_iter().flatten().collect() }))
    }

    /// Returns whether the repository exists. One damaged snapshot does not hide the others.
    async fn fill(&self, storage: &Storage, listed: &mut Listed) -> Result<bool> {
        let Some(key) = self.open(storage, &listed.repository).await? else { return Ok(false) };
        let repository = restic::Repository::new(storage, &listed.repository.to_string());
        let read = |id: String| self.snapshot(&repository, &key, id);
        let mut snapshots = stream::iter(repository.ids("snapshots").await?).map(read).buffered(READS_AT_ONCE);
        while let Some(snapshot) = snapshots.next().await {
            match snapshot {
                Err(error) if error.is::<PermanentError>() => listed.error = Some(format!("{error:#}")),
                snapshot => listed.backups.extend(snapshot?.filter(Snapshot::is_good)),
            }
        }
        Ok(true)
    }

    async fn snapshot(&self, repository: &restic::Repository<'_>, key: &Key, id: String) -> Result<Option<Snapshot>> {
        let cached = self.snapshots.lock().get(&id).cloned();
        if cached.is_some() {
            return Ok(cached);
        }
        let Some(json) = repository.snapshot(key, &id).await? else { return Ok(None) };
        let unknown = |error| PermanentError::new(format!("the snapshot {id} is not understood: {error}"));
        let mut snapshot: Snapshot = serde_json::from_slice(&json).map_err(unknown)?;
        snapshot.id.clone_from(&id);
        remember(&self.snapshots, id, snapshot.clone());
        Ok(Some(snapshot))
    }
}
