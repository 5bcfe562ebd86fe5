//! Opens a backup, or a snapshot with its keys, checks all of it, and makes the directory of a new master from it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::IpAddr,
    os::fd::AsRawFd as _,
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::{View as _, core::v1::ConfigMap};
use kontiki_access::{output::counted, store_report};
use kontiki_backup::{
    archive::{self, Head, Manifest},
    key::RecoveryKey,
    location::{Access, Location},
    name::Entry,
};
use kontiki_config::Config;
use kontiki_host::{
    files::{self, PathContext as _},
    text::age,
};
use kontiki_master::MasterArgs;
use kontiki_pki::{
    identity::{Master, Settings},
    keys, master_key, random, records,
};
use store::{
    Member, View,
    mvccpb::KeyValue,
    restore::{self, Contents, SeedMember},
};

pub(crate) mod cron_jobs;
mod rows;
mod volumes;

/// The directory for the files that a backup's flags name.
pub const FILES_DIR: &str = "restored";
/// What a restore without `--take-over` says.
pub const COPY_NOTE: &str = "This cluster is a copy: it refuses the original's nodes, its CronJobs are suspended, and it makes no \
                             backups at the original's --backup-to. If the original is gone for good, run `kontiki backup take-over`.";
/// The saved settings that name addresses which the original may still hold.
const SHARED_ADDRESSES: [&str; 2] = ["api-vip", "load-balancer-pool"];
/// A backup that is dated further ahead may be older than others.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);
/// Where a cluster says which authority its pods are to trust. Only administrators write in that namespace.
const ROOT_CA_KEY: &[u8] = b"/registry/configmaps/kube-system/kube-root-ca.crt";
/// The EndpointSlice from which nodes and clients learn the masters' addresses.
const MASTERS_SLICE_KEY: &[u8] = b"/registry/discovery.k8s.io/endpointslices/default/kubernetes";

/// A file in a new master's directory, from before its data is written until it has its identity. The restore keeps it locked.
const RESTORING: &str = "restoring";

fn lock_marker(dir: &Path) -> Result<File> {
    let marker = File::create(dir.join(RESTORING)).cannot("write in", dir)?;
    marker.try_lock().with_context(|| format!("another restore is writing {}: wait until it ends", dir.display()))?;
    Ok(marker)
}

/// Removes the data of a restore that was killed, and refuses a directory that holds any other part of a master.
pub fn prepare_dir(dir: &Path) -> Result<()> {
    if dir.join(RESTORING).exists() {
        let _marker = lock_marker(dir)?;
        let data = dir.join("data");
        if data.exists() && !dir.join("master.json").try_exists()? {
            fs::remove_dir_all(&data).cannot("remove", &data)?;
        }
        files::remove_durably(&dir.join(RESTORING))?;
    }
    kontiki_master::ensure_empty(dir)
}

/// Reads and checks a whole snapshot.
pub(crate) async fn inspect(file: &Path) -> Result<(View, Contents)> {
    ensure!(!archive::is_backup(file), "{} is an encrypted backup: use `kontiki backup verify`", file.display());
    let file = file.to_path_buf();
    Ok(tokio::task::spawn_blocking(move || restore::inspect(&file)).await??)
}

/// Refuses what only `--restore` of `kontiki install server` takes, before the keys get the blame.
fn check_is_file(file: &Path) -> Result<()> {
    ensure!(
        !file.to_string_lossy().starts_with("s3://"),
        "this command restores a file, not a bucket: download the backup that `kontiki backup list URL` shows, or use \
         `kontiki install server --restore URL`"
    );
    let found = fs::metadata(file).cannot("read", file)?;
    ensure!(!found.is_dir(), "{} is a directory: name the backup or the snapshot in it", file.display());
    Ok(())
}

/// The lines that say what a state holds.
pub(crate) fn describe(contents: &Contents) -> String {
    let Contents { owner, position, revision, compacted, keys, past, leases, bytes, hash, members, .. } = contents;
    let writer = members.iter().find(|member| member.id == owner.member_id).map_or("a former member", |m| &m.name);
    let mut names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    format!(
        "cluster    {cluster:016x}, written by {writer} ({member:016x})\n\
         revision   {revision}, compacted below {compacted}\n\
         log        term {term}, index {index}\n\
         holds      {keys}, {past}, {leases}; {bytes} bytes\n\
         hash       {hash:032x}\n\
         members    {names}",
        keys = counted(keys, "key"),
        past = counted(past, "older version"),
        leases = counted(leases, "lease"),
        cluster = owner.cluster_id,
        member = owner.member_id,
        term = position.term,
        index = position.index,
        names = names.join(", "),
    )
}

/// The keys of a cluster.
struct Keys {
    settings: Settings,
    shared: keys::Keys,
    master_key: [u8; 32],
}

impl Keys {
    fn load(dir: &Path) -> Result<Self> {
        let load = || -> Result<Self> {
            let master = Master::load(dir)?.with_context(|| format!("there is no master.json in {}", dir.display()))?;
            let shared = keys::Keys::load(&dir.join("pki"))?;
            Ok(Self { settings: master.settings, shared, master_key: master_key::read(dir)? })
        };
        load().context(
            "a restore needs the cluster's keys, which no snapshot holds: name with --keys-from the directory of \
             one of its masters, or a copy of master.json, master.key and pki/ from there",
        )
    }

    /// Keys of another cluster would make a cluster whose nodes and Secrets are lost.
    fn check(&self, view: &View, contents: &Contents) -> Result<()> {
        let (ours, theirs) = (&self.settings, contents.owner.cluster_id);
        ensure!(
            ours.cluster_id == theirs || ours.predecessors.contains(&theirs) || self.are_trusted_in(view),
            "the backup is of cluster {theirs:016x}, the keys are of cluster {:016x}: name the directory of one \
             of its masters",
            ours.cluster_id
        );
        let unopened = kontiki_master::data_keys::unopened(&self.master_key, view);
        if let Some(name) = unopened.context("the encryption keys of Secrets cannot be read from the backup")? {
            bail!(
                "this master.key does not open {name} of the backup, so its Secrets would be lost: name the folder of a master \
                 with the master key of that time"
            );
        }
        Ok(())
    }

    /// A restore or a recovery since the keys were saved has given the cluster an id that they do not know, and left its authority.
    fn are_trusted_in(&self, view: &View) -> bool {
        let published = view.get(ROOT_CA_KEY).and_then(|row| {
            let json = row.value.strip_prefix(&[apimachinery::stored::FORMAT_JSON])?;
            apimachinery::codec::json::to_value(json).ok()
        });
        published.is_some_and(|map| {
            ConfigMap::of(&map)
                .data()
                .get("ca.crt")
                .is_some_and(|it| it.contains(&self.shared.authorities.cluster.cert))
        })
    }
}

/// A state, and keys that are known to fit it.
pub struct Saved {
    keys: Keys,
    view: View,
    contents: Contents,
    takes_over: bool,
}

impl Saved {
    /// Whether the restored cluster is the successor of the saved one. By default it is a copy, which leaves that one's backups and nodes alone.
    pub fn set_takes_over(&mut self, takes_over: bool) {
        self.takes_over = takes_over;
    }

    /// What [`Self::set_takes_over`] was given.
    pub fn takes_over(&self) -> bool {
        self.takes_over
    }

    /// A snapshot with the keys in a master's directory, or a backup with its recovery key.
    pub(crate) async fn read(file: &Path, keys_from: &Path) -> Result<Self> {
        check_is_file(file)?;
        if archive::is_backup(file) {
            let key = RecoveryKey::read(keys_from)?;
            return Ok(Backup::fetch(&Location::of_directory(file), &Access::default(), key).await?.saved);
        }
        let keys = Keys::load(keys_from)?;
        Self::new(keys, inspect(file).await?)
    }

    fn new(mut keys: Keys, (view, contents): (View, Contents)) -> Result<Self> {
        // Keys that were rotated after they were copied are in the state, under the same master key.
        let rotated = view.get(keys::ROW.as_bytes()).map(|row| keys.shared.newer(&row.value, &keys.master_key));
        if let Some(Ok(Some(newer))) = &rotated {
            keys.shared = newer.clone();
        }
        keys.check(&view, &contents)?;
        rotated.transpose()?;
        Ok(Self { keys, view, contents, takes_over: false })
    }

    /// The saved cluster's CA, PEM.
    pub fn authority(&self) -> &str {
        &self.keys.shared.authorities.cluster.cert
    }

    /// The settings of the saved cluster.
    pub fn cluster_settings(&self) -> &Settings {
        &self.keys.settings
    }

    /// Whether a node without a master had this name. A restored master takes over the Node of its own name.
    pub fn has_worker(&self, name: &str) -> bool {
        self.view.get(format!("{}{name}", records::NODE_OBJECTS).as_bytes()).is_some()
            && self.contents.members.iter().all(|member| member.name != name)
    }

    /// The saved master at this address whose peers would stop if they found a restored cluster there.
    pub fn replicated_master_at(&self, address: IpAddr) -> Option<&str> {
        replicated_master_at(&self.contents.members, address)
    }

    /// Makes the directory of the only master of a new cluster. `skip` is as `--skip-revisions`.
    pub async fn plant(
        &self,
        dir: &Path,
        args: &MasterArgs,
        skip: Option<i64>,
        say: &mut dyn FnMut(&str),
    ) -> Result<Master> {
        let Self { keys, view, contents, takes_over } = self;
        prepare_dir(dir)?;
        let mut settings = keys.settings.succeeded(random::random_id()?);
        if !settings.predecessors.contains(&contents.owner.cluster_id) {
            settings.predecessors.push(contents.owner.cluster_id);
        }
        let master = kontiki_master::describe(args, settings, random::random_id()?, true)?;
        let data = dir.join("data");
        let seed_member = seed_member(&master);
        let skip =
            skip.unwrap_or_else(|| restore::revisions_to_skip(contents.revision, apimachinery::clock::system_time()));
        let (key, origin) = kontiki_master::origin_row(view, &master.settings, *takes_over)?;
        files::private_folder(dir)?;
        let _marker = lock_marker(dir)?;
        File::open(dir)?.sync_all()?;
        // Not on another thread: a caller that is interrupted removes the directory next.
        let made = tokio::task::block_in_place(|| {
            let row = Some((key.as_bytes(), &origin[..]));
            let revise =
                |row: &KeyValue| volumes::without_attached(row).or_else(|| cron_jobs::revise(row, *takes_over));
            let planted = restore::plant_with_row(&data, view, &seed_member, skip, &revise, row, &locates_masters)?;
            kontiki_master::save(dir, &master, &keys.shared, &keys.master_key).map(|()| planted)
        });
        // So that the same command works once the reason is gone. The reason is worth telling, not what could not be removed.
        let planted = made.inspect_err(|_| drop(fs::remove_dir_all(&data)));
        let unmarked = files::remove_durably(&dir.join(RESTORING));
        let planted = planted?;
        unmarked?;
        say(&format!(
            "Restored {} keys from revision {}. The new cluster {:016x} continues at revision {}, and refuses the masters of the \
             former cluster {:016x}.",
            contents.keys, contents.revision, planted.owner.cluster_id, planted.revision, contents.owner.cluster_id
        ));
        if !takes_over {
            say(COPY_NOTE);
        }
        if self.has_worker(&master.name) {
            say(&format!(
                "warning: {} is the name of a worker. Unless this machine is that worker, its agent would take over the Node and \
                 its pods.",
                master.name
            ));
        }
        Ok(master)
    }
}

/// Whether a row says where the saved masters are. They may still run, and would accept the restored cluster's nodes, whose CA
/// is theirs. The new master writes such rows for itself.
fn locates_masters(key: &[u8]) -> bool {
    key.starts_with(records::MASTERS.as_bytes()) || key == MASTERS_SLICE_KEY
}

fn replicated_master_at(members: &[Member], address: IpAddr) -> Option<&str> {
    let is_there = |url: &String| store_report::host(url).parse() == Ok(address);
    let member = members.iter().find(|member| member.peer_urls.iter().any(is_there))?;
    (members.len() > 1).then_some(member.name.as_str())
}

/// The store's member of a master.
pub(crate) fn seed_member(master: &Master) -> SeedMember {
    SeedMember {
        cluster_id: master.settings.cluster_id,
        member_id: master.member_id,
        name: master.name.clone(),
        peer_url: master.url(master.ports.peer),
        client_url: master.url(master.ports.client),
    }
}

/// A backup that has been decrypted and checked.
pub struct Backup {
    /// Its state and keys.
    pub saved: Saved,
    /// Whether it was opened with the key that `kontiki backup key` prints.
    pub has_cluster_key: bool,
    manifest: Manifest,
    file: Location,
    bytes: u64,
}

impl Backup {
    /// Opens the backup that `url` names, or the newest in it. It never falls back to an older one by itself.
    pub async fn fetch(url: &Location, access: &Access, key: RecoveryKey) -> Result<Self> {
        let (location, named) = url.split();
        let storage = location.open(access)?;
        if let Some(name) = named {
            return Self::open(storage.get(&name).await?, url.clone(), key).await;
        }
        let mut entries = storage.list().await?;
        let predecessors_of = |name: String| {
            let (storage, file, key) = (&storage, location.join(&name), key.clone());
            async move { Ok(Self::open(storage.get(&name).await?, file, key).await?.manifest.settings.predecessors) }
        };
        put_successor_last(&mut entries, predecessors_of).await;
        let nothing = || format!("there is no backup in {location}: give the URL that the masters had as --backup-to");
        let (newest, older) = entries.split_last().with_context(nothing)?;
        let url_of = |entry: &Entry| location.join(&entry.name.to_string());
        let opened = Self::open(storage.get(&newest.name.to_string()).await?, url_of(newest), key).await;
        let predecessors = opened.as_ref().ok().map(|backup| &backup.manifest.settings.predecessors[..]);
        let rivals = rivals(newest, older, predecessors.unwrap_or_default());
        let listed =
            |entries: &[&Entry]| entries.iter().map(|entry| format!("\n  {}", url_of(entry))).collect::<String>();
        match opened {
            Ok(_) if let Err(error) = check_dates(&location, &entries) => Err(error),
            Ok(backup) if rivals.is_empty() => Ok(backup),
            Ok(_) => bail!(
                "{location} holds the backups of several clusters: name the one to use, or move the others' files away. \
                 The newest of each are:{}",
                listed(&[&[newest][..], &rivals[..]].concat())
            ),
            Err(error) => {
                let previous = older.iter().rev().find(|entry| entry.name.cluster_id == newest.name.cluster_id);
                let others: Vec<&Entry> = previous.into_iter().chain(rivals).collect();
                ensure!(others.is_empty(), "{error:#}\nTo try an older one, name it:{}", listed(&others));
                Err(error)
            }
        }
    }

    async fn open(encrypted: File, file: Location, key: RecoveryKey) -> Result<Self> {
        let open = move || {
            let mut snapshot = tempfile::tempfile().context("cannot create a temporary file: set TMPDIR")?;
            let read = archive::read(&encrypted, &key, &mut snapshot).map_err(|error| anyhow!("{file} {error}"));
            let Head { manifest, keys, master_key } = read?;
            // The file has no name, so that nothing decrypted outlives this process.
            let state = restore::inspect(Path::new(&format!("/proc/self/fd/{}", snapshot.as_raw_fd())));
            let state = state.with_context(|| format!("the state in {file} is unusable; use an older backup"))?;
            let saved = Saved::new(Keys { settings: manifest.settings.clone(), shared: keys, master_key }, state)?;
            let has_cluster_key = key.text().contains(&RecoveryKey::derive(&master_key)?.text());
            Ok(Self { saved, has_cluster_key, manifest, file, bytes: encrypted.metadata()?.len() })
        };
        tokio::task::spawn_blocking(open).await?
    }

    /// What becomes of the data of each local volume, as lines of text. The backups of volumes are looked for beside this one.
    pub async fn volumes(&self, access: &Access) -> Option<String> {
        volumes::describe(&self.saved.view, self.file.split().0.open(access).ok().as_ref()).await
    }

    /// The file, and when it was made.
    pub fn origin(&self) -> String {
        format!("{}, made {}", self.file, self.made())
    }

    fn made(&self) -> String {
        let created = self.manifest.created;
        match u64::try_from(apimachinery::clock::now().duration_since(created).as_secs()) {
            Ok(seconds) => format!("{created:.0} ({} ago)", age(seconds)),
            Err(_) => format!("{created:.0} (in the future: check this machine's clock)"),
        }
    }

    /// What it holds, as text.
    pub(crate) fn describe(&self) -> String {
        let flags: Vec<&str> = self.manifest.flags.keys().map(String::as_str).collect();
        format!(
            "{}: {} bytes, whole and undamaged; its keys open its Secrets\nmade       {} by Kontiki {}\n{}\nsettings   {}",
            self.file,
            self.bytes,
            self.made(),
            printable(&self.manifest.version),
            describe(&self.saved.contents),
            if flags.is_empty() { "the defaults".to_owned() } else { printable(&flags.join(", ")) },
        )
    }

    fn leaves_out(&self, setting: &str) -> bool {
        !self.saved.takes_over && SHARED_ADDRESSES.contains(&setting)
    }

    /// Says which saved flags a copy does not get, if there are any.
    pub fn left_out(&self) -> Option<String> {
        let left_out = self.manifest.flags.iter().filter(|(key, _)| self.leaves_out(key));
        let flags = Vec::from_iter(left_out.map(|(key, values)| format!("--{key} {}", values.join(","))));
        let flags = printable(&flags.join(" "));
        (!flags.is_empty())
            .then(|| format!("A copy takes no address of the original. If it takes over, give its masters {flags}"))
    }

    /// The saved flags that are wanted. The files that they name are written to `dir`, unless they are still in their place.
    pub fn settings(&self, dir: &Path, mut is_wanted: impl FnMut(&str) -> bool) -> Result<Config> {
        let mut settings = self.manifest.flags.clone();
        settings.retain(|key, _| !self.leaves_out(key));
        // A key becomes a file's name.
        let is_plain = |key: &str| key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
        settings.retain(|key, _| is_plain(key) && is_wanted(key));
        for (key, values) in &mut settings {
            let Some(text) = self.manifest.files.get(key) else { continue };
            let is_intact = |path: &String| {
                let is_file = fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() == text.len() as u64);
                is_file && Path::new(path).is_absolute() && fs::read_to_string(path).is_ok_and(|it| it == *text)
            };
            if !values.iter().any(is_intact) {
                files::private_folder(dir)?;
                files::write_durably(&dir.join(key), text.as_bytes(), 0o600)?;
                *values = vec![std::path::absolute(dir.join(key))?.display().to_string()];
            }
        }
        Ok(Config(settings))
    }
}

/// Fails if the dates of these sorted backups cannot tell which is the newest.
pub(crate) fn check_dates(location: &Location, entries: &[Entry]) -> Result<()> {
    let limit = apimachinery::clock::now() + CLOCK_SKEW_MAX;
    let (past, future) = entries.split_at(entries.partition_point(|entry| entry.name.time <= limit));
    let Some((future, past)) = future.last().zip(past.last()) else { return Ok(()) };
    bail!(
        "the last backup is dated in the future, so a clock is or was wrong: set the clock, delete the backups with wrong dates, \
         or name the one to use, for example\n  {}\n  {}",
        location.join(&future.name.to_string()),
        location.join(&past.name.to_string())
    )
}

/// Names are dated to the second, so the last backup of a cluster can be listed after the first of its successor.
async fn put_successor_last<F>(entries: &mut [Entry], predecessors_of: impl Fn(String) -> F)
where
    F: Future<Output = Result<Vec<u64>>>,
{
    let Some(last) = entries.len().checked_sub(1) else { return };
    for at in (0..last).rev() {
        let (other, newest) = (&entries[at].name, &entries[last].name);
        let is_tie = other.time == newest.time && other.cluster_id != newest.cluster_id;
        // One that does not open stays a rival, and the user is asked to choose.
        if is_tie && predecessors_of(other.to_string()).await.is_ok_and(|ids| ids.contains(&newest.cluster_id)) {
            entries.swap(at, last);
        }
    }
}

/// The newest backup of each other cluster in a location, except those that had ended before this one succeeded them.
fn rivals<'a>(newest: &Entry, older: &'a [Entry], predecessors: &[u64]) -> Vec<&'a Entry> {
    let own = newest.name.cluster_id;
    let began = older.iter().find(|entry| entry.name.cluster_id == own).unwrap_or(newest).name.time;
    let mut last: BTreeMap<u64, &Entry> = older.iter().map(|entry| (entry.name.cluster_id, entry)).collect();
    last.retain(|id, entry| *id != own && !(predecessors.contains(id) && entry.name.time <= began));
    last.into_values().collect()
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kontiki_backup::name::Name;

    use super::*;

    /// The rivals when clusters made backups in this order, and cluster 2 was restored from cluster 1.
    fn rivals_of(clusters: &[u64]) -> Vec<u64> {
        let entry = |(second, id): (i64, &u64)| Entry {
            name: Name::new(Timestamp::from_second(second).unwrap(), *id, "m1"),
            bytes: 1,
        };
        let entries: Vec<Entry> = (0..).zip(clusters).map(entry).collect();
        let (newest, older) = entries.split_last().unwrap();
        let predecessors: &[u64] = if newest.name.cluster_id == 2 { &[1] } else { &[] };
        rivals(newest, older, predecessors).iter().map(|entry| entry.name.cluster_id).collect()
    }

    #[test]
    fn a_masters_address_matters_only_if_it_has_peers() {
        let members = [(1, "10.0.0.1"), (2, "[fd00::2]")].map(|(id, host)| Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("https://{host}:2380")],
            client_urls: Vec::new(),
            learner: false,
            tie_breaker: false,
        });
        for (count, address, name) in
            [(2, "10.0.0.1", Some("m1")), (2, "fd00::2", Some("m2")), (2, "10.0.0.3", None), (1, "10.0.0.1", None)]
        {
            assert_eq!(replicated_master_at(&members[..count], address.parse().unwrap()), name);
        }
    }

    #[test]
    fn only_the_data_of_a_killed_restore_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, data) = (dir.path(), dir.path().join("data"));
        fs::create_dir(&data).unwrap();
        assert!(prepare_dir(dir).is_err() && data.exists(), "no restore has written it");
        let marker = lock_marker(dir).unwrap();
        assert!(prepare_dir(dir).is_err() && data.exists(), "the restore still runs");
        drop(marker);
        assert!(prepare_dir(dir).is_ok() && !data.exists());

        fs::create_dir(&data).unwrap();
        fs::write(dir.join("master.json"), "").unwrap();
        drop(lock_marker(dir).unwrap());
        assert!(prepare_dir(dir).is_err() && data.exists(), "the master is complete");
    }

    #[tokio::test]
    async fn a_successor_is_newer_than_its_predecessor_within_one_second() {
        for (second, predecessor, newest) in [(5, 2, 1), (4, 2, 2), (5, 3, 2)] {
            let entry =
                |second, id| Entry { name: Name::new(Timestamp::from_second(second).unwrap(), id, "m1"), bytes: 1 };
            let mut entries = [entry(second, 1), entry(5, 2)];
            put_successor_last(&mut entries, |_| async move { Ok(vec![predecessor]) }).await;
            assert_eq!(entries[1].name.cluster_id, newest, "at second {second}, as the successor of {predecessor}");
        }
    }

    #[test]
    fn the_newest_backup_is_taken_only_if_no_other_cluster_may_be_meant() {
        assert!(rivals_of(&[1, 1]).is_empty() && rivals_of(&[1, 1, 2, 2]).is_empty());
        assert_eq!(rivals_of(&[1, 2, 1, 2]), [1], "the original has lived on beside its copy");
        assert_eq!(rivals_of(&[1, 2, 1]), [2]);
        assert_eq!(rivals_of(&[3, 1, 2]), [3]);
    }
}
