//! Rejoins a master as a new member after it was removed or its data was corrupted.
//!
//! A member that was removed, or has lost acknowledged data, must not continue under its old ID. It joins as a new
//! member and copies the state from the others. After corruption it does so automatically, with its existing
//! certificates; after a removal, only with a token, from its flags or those of `kontiki install`.
//!
//! Its data may be the best remaining copy, so it is left untouched until a quorum has admitted the new member, however
//! long that takes.
//!
//! ```text
//! <dir>/started         the member whose data was here once: where it is missing, it is lost
//! <dir>/peers.json      where the other masters were last
//! <dir>/rejoining.json  the member that this master wants to be, and, once it is admitted, all that it needs to be it
//! <dir>/data.set-aside  the data of the member before; one is kept, unless it has writes in doubt (see `diverged`)
//! ```

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::back_off::BackOff;
use kontiki_access::{
    etcd, leaving,
    peers::{self, Peers},
};
use kontiki_host::files::{self, PathContext as _};
use kontiki_pki::{
    Pair,
    identity::Master,
    join::{
        MasterResponse,
        preview::{self, Roster},
        token::{self, Role, Token},
    },
    keys::Keys,
    random,
    records::{self, MASTERS},
    tie_breaker::Grant,
};
use serde::{Deserialize, Serialize};
use store::{RemovalReason, Store, env::RealDisk};
use tokio::time::Instant;

use crate::{args::ServerArgs, creation, origin::id_text};

const REJOINING: &str = "rejoining.json";
const SET_ASIDE: &str = "data.set-aside";
/// With the former member's ID, the name of data that is set aside and has the file [`IN_DOUBT`].
pub(crate) const DIVERGED: &str = "data.diverged-";
pub(crate) const IN_DOUBT: &str = "writes-in-doubt.txt";
const STARTED: &str = "started";
/// How often the addresses of the other masters are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The pause between two attempts to be admitted.
const PAUSE: BackOff = BackOff::millis(1000, 10_000);
/// How often a master that waits says so.
const SAY_EVERY: Duration = Duration::from_secs(60);
const WITH_TOKEN: &str = "get a token from `kontiki token create --role master` on another master, and run \
    `kontiki install server --join URL --token TOKEN` here, or give those flags to `kontiki server`. \
    A tie-breaker's token has `--role tie-breaker`";

/// What a master lost.
#[derive(Debug)]
pub(crate) enum Loss {
    /// Somebody removed it.
    Removed,
    /// Its cluster was replaced by another one.
    Succeeded(u64),
    /// Its state differs from the leader's.
    Differs,
    /// Its data cannot be read.
    Damaged(anyhow::Error),
}

impl From<RemovalReason> for Loss {
    fn from(reason: RemovalReason) -> Self {
        match reason {
            RemovalReason::Removed => Self::Removed,
            RemovalReason::Succeeded(by) => Self::Succeeded(by),
            RemovalReason::Corrupt => Self::Differs,
        }
    }
}

/// The URLs of the other masters' etcd ports, as last known. Before its first start, a master knows only their hosts.
pub fn other_stores(dir: &Path, master: &Master) -> Vec<String> {
    let known = Peers::load(dir).stores;
    if !known.is_empty() {
        return known;
    }
    let hosts = master.introduced.values().filter_map(|url| Some(url.rsplit_once(':')?.0));
    hosts.map(|host| format!("{host}:{}", master.ports.client)).collect()
}

/// The addresses of the other masters' API servers, as last known.
pub fn other_apis(dir: &Path) -> Vec<std::net::SocketAddr> {
    Peers::load(dir).apis.iter().filter_map(|url| url.strip_prefix("https://")?.parse().ok()).collect()
}

/// Notes that this member's data is there from now on.
pub(crate) fn remember_start(dir: &Path, master: &Master) -> Result<()> {
    let (path, id) = (dir.join(STARTED), started(master));
    if fs::read_to_string(&path).is_ok_and(|known| known == id) {
        return Ok(());
    }
    files::write_durably(&path, id.as_bytes(), 0o600)
}

/// What is known to be lost before the store starts.
pub(crate) fn known_loss(dir: &Path, master: &Master) -> Result<Option<Loss>> {
    let differs = Rejoining::load(dir)?.is_some_and(|begun| begun.differs && begun.former == master.member_id);
    if differs { Ok(Some(Loss::Differs)) } else { data_is_gone(dir, master) }
}

/// That the data is missing which this member once had. With an empty log in its place it would vote again where it has voted,
/// and deny what it has acknowledged.
fn data_is_gone(dir: &Path, master: &Master) -> Result<Option<Loss>> {
    let was_there = fs::read_to_string(dir.join(STARTED)).is_ok_and(|known| known == started(master));
    let data = dir.join("data");
    let log = data.join("wal");
    let has_log = store::has_log(&RealDisk, &data).cannot("read the directory", &log)?;
    let loss = || Loss::Damaged(anyhow::anyhow!("{} is gone", if data.exists() { log } else { data }.display()));
    Ok((was_there && !has_log).then(loss))
}

fn started(master: &Master) -> String {
    format!("{:016x}\n", master.member_id)
}

/// Keeps `peers.json` up to date: it is outside the data, so that it is there when the data is not. Forgets a rejoining
/// that has become needless.
pub(crate) async fn remember_peers(dir: PathBuf, master: Master, store: Store) -> Result<()> {
    let mut known = Peers::load(&dir);
    let mut was_to_leave = leaving::is_requested(&dir);
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let others = store.members().into_iter().filter(|member| member.id != master.member_id && !member.tie_breaker);
        let stores: Vec<String> = others.flat_map(|member| member.client_urls).collect();
        // Nobody is heard of where no quorum is: what was known is the better answer then.
        let Ok(rows) = store.range(records::all(MASTERS)).await else { continue };
        let Ok(apis) = master.other_api_urls(&rows.kvs) else { continue };
        // A quorum serves this member, so data that seemed damaged at an earlier start is not.
        if let Err(error) = give_up(&dir) {
            tracing::warn!(error = format!("{error:#}"), "cannot forget an earlier attempt to rejoin");
        }
        // Nor has a `kontiki leave` from before this start come to its end.
        if was_to_leave && store.members().iter().any(|member| member.id == master.member_id) {
            was_to_leave = leaving::forget(&dir).is_err();
        }

        let found = Peers { stores, apis };
        // Half of it is known while this master starts.
        let whole = !found.stores.is_empty() && !found.apis.is_empty();
        if whole && found != known {
            match files::write_json(&dir.join(peers::FILE), &found) {
                Ok(()) => known = found,
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot save the other masters' addresses"),
            }
        }
    }
}

/// A rejoining that is under way.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rejoining {
    /// The member that this master was.
    former: u64,
    /// Whether the former member's state can be read, and is wrong: no start goes on with it then. Damaged data is tried again
    /// at each start, since another version of the program may read it.
    differs: bool,
    /// The new member. Its id is drawn once, so that the same one is admitted again when the answer was lost.
    member: Master,
    /// The answer that admitted it: from here on the rejoining is finished after any crash.
    admission: Option<MasterResponse>,
}

impl Rejoining {
    fn load(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(REJOINING);
        let Some(text) = files::read_if_present(&path)? else { return Ok(None) };
        serde_json::from_slice(&text).map(Some).with_context(|| format!("{} is damaged: remove it", path.display()))
    }

    fn save(&self, dir: &Path) -> Result<()> {
        files::write_json(&dir.join(REJOINING), self)
    }

    /// Begins, or goes on with the member that was asked for before.
    fn begin(dir: &Path, former: &Master, differs: bool) -> Result<Self> {
        // At another address the group would take it for another member with the same id.
        let same = |begun: &Self| begun.former == former.member_id && begun.member.address == former.address;
        let member_id = match Self::load(dir)?.filter(same) {
            Some(begun) => begun.member.member_id,
            None => random::random_id()?,
        };
        let Master { settings, name, address, ports, .. } = former.clone();
        let mut member = Master::new(settings, member_id, name, address, ports, false);
        member.tie_breaker = former.tie_breaker;
        let begun = Self { former: former.member_id, differs, member, admission: None };
        begun.save(dir)?;
        Ok(begun)
    }

    /// Gets the new member admitted, and makes the directory its own.
    async fn complete(mut self, args: &ServerArgs, by_itself: bool) -> Result<()> {
        self.admission = Some(self.until_admitted(args, by_itself).await?);
        self.save(&args.dir)?;
        finish(&args.dir)
    }

    /// Asks until the cluster admits the new member; only once where somebody removed the old one, who can give another token.
    async fn until_admitted(&self, args: &ServerArgs, by_itself: bool) -> Result<MasterResponse> {
        let mut pause = PAUSE.first;
        let mut said: Option<Instant> = None;
        loop {
            let error = match self.ask(args, by_itself).await {
                Ok(admission) => return Ok(admission),
                Err(error) if !by_itself => {
                    return Err(error).context("this master was not admitted; its data is unchanged");
                }
                Err(error) => error,
            };
            if said.is_none_or(|at| at.elapsed() >= SAY_EVERY) {
                said = Some(Instant::now());
                let dir = args.dir.display();
                tracing::error!(
                    error = format!("{error:#}"),
                    "this master waits until a majority of the others admits it as a new member; its data is \
                     unchanged. Start the others; if too many are permanently lost or damaged as well, stop this \
                     one and inspect its data with `kontiki recover --dir {dir}`"
                );
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE.next(pause);
        }
    }

    /// Asks with a token that the others' stores take from this master, then with the one that was given.
    async fn ask(&self, args: &ServerArgs, by_itself: bool) -> Result<MasterResponse> {
        let mut failures = Vec::new();
        let peers = if by_itself { Peers::load(&args.dir) } else { Peers::default() };
        for store in &peers.stores {
            let asked = match token_through(&args.dir, &self.member, store).await {
                Ok(token) => self.ask_with(&args.dir, &reachable(&peers.apis).await, &token).await,
                Err(error) => Err(error),
            };
            match asked {
                Ok(admission) => return Ok(admission),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        if let (Some(url), Some(token)) = (&args.join, &args.token) {
            match self.ask_with(&args.dir, url, &token::from_flag(token)?).await {
                Ok(admission) => return Ok(admission),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        bail!("{}", failures.join("; "))
    }

    async fn ask_with(&self, dir: &Path, url: &str, token: &Token) -> Result<MasterResponse> {
        creation::ask_admission(dir, &self.member, url, token, Some(self.former)).await
    }
}

/// A token for one master, stored with this directory's certificate through another master's etcd port.
async fn token_through(dir: &Path, master: &Master, url: &str) -> Result<Token> {
    let (access, authority) = if master.tie_breaker {
        (etcd::Access::of_tie_breaker(dir)?, Grant::load(dir)?.api_authority)
    } else {
        let pki = dir.join("pki");
        let keys = Keys::load(&pki)?;
        let access = etcd::Access { authority: keys.store_bundle(), identity: Pair::load(&pki, "etcd-client")? };
        (access, keys.for_masters().cluster.cert.clone())
    };

    let (token, put) = Token::pinning(&authority, Role::of_master(master.tie_breaker), 1, 1)?;
    let stored = access.kv(url)?.txn(records::txn(Vec::new(), vec![put])).await;
    stored.with_context(|| format!("the master does not respond at {url}: is it running?"))?;
    Ok(token)
}

/// Joins as a new member, where this master may, and sets the data aside; says what to do where it may not.
pub(crate) async fn rejoin(args: &ServerArgs, master: &Master, loss: Loss) -> Result<Master> {
    let (by_itself, differs) = (matches!(loss, Loss::Differs | Loss::Damaged(_)), matches!(loss, Loss::Differs));
    match &loss {
        Loss::Removed => tracing::error!("this master was removed from its cluster"),
        Loss::Succeeded(by) => {
            tracing::error!(by = format!("{by:016x}"), "this master's cluster was replaced by a restore or a recovery");
        }
        Loss::Differs => tracing::error!("this master's state differs from the leader's"),
        Loss::Damaged(error) => tracing::error!(error = format!("{error:#}"), "this master's data is damaged"),
    }

    // Also without anybody to ask: the file tells `kontiki install` that this master needs a token.
    let begun = Rejoining::begin(&args.dir, master, differs);
    let has_token = args.join.is_some() && args.token.is_some();
    let has_peers = by_itself && !Peers::load(&args.dir).apis.is_empty();
    if !has_token && !has_peers {
        return Err(what_to_do(&args.dir, loss));
    }
    begun?.complete(args, by_itself).await?;
    Master::load(&args.dir)?.context("the new member's master.json is gone")
}

/// Whether this master needs its `--token`: it has found its place or its data lost, or the cluster at `--join` does not list it.
///
/// It may never notice the latter by itself, as when that cluster was restored at another address. The error is
/// [`preview::NoRoster`] if that cluster does not tell.
pub async fn must_rejoin(args: &ServerArgs, master: &Master) -> Result<bool> {
    let (Some(url), Some(token)) = (&args.join, &args.token) else { return Ok(false) };
    match Rejoining::load(&args.dir)? {
        // Its next start finishes that.
        Some(Rejoining { admission: Some(_), .. }) => Ok(false),
        Some(begun) if begun.former == master.member_id => Ok(true),
        _ => match preview::roster(url, &token::from_flag(token)?, Role::of_master(master.tie_breaker)).await? {
            Some(roster) => has_lost_place(master, &roster),
            None => Ok(false),
        },
    }
}

/// Fails for a cluster that only has the same keys, such as a restored copy: this master's own may still need it.
fn has_lost_place(master: &Master, roster: &Roster) -> Result<bool> {
    ensure!(
        roster.clusters.contains(&id_text(master.settings.cluster_id)),
        "the cluster at --join has this master's keys, but has not replaced its cluster. If that is a restored copy whose \
         original is gone for good, run `kontiki backup take-over` there. Otherwise only `kontiki uninstall --purge` lets \
         this machine join it"
    );
    Ok(!roster.members.contains(&master.member_id))
}

/// Joins as a new member with `--join` and `--token`, and sets the data aside.
pub(crate) async fn with_token(args: &ServerArgs, master: &Master) -> Result<()> {
    let differs = matches!(known_loss(&args.dir, master)?, Some(Loss::Differs));
    Rejoining::begin(&args.dir, master, differs)?.complete(args, false).await
}

/// Why a master that knows nobody to ask has stopped.
fn what_to_do(dir: &Path, loss: Loss) -> anyhow::Error {
    let dir = dir.display();
    match loss {
        Loss::Damaged(error) => error.context(format!(
            "the store did not start, and no other master is known. Keep {dir}: `kontiki recover --dir {dir}` \
             shows what can be read of it and starts a new cluster from that. If other masters have the data, {WITH_TOKEN}"
        )),
        Loss::Differs => anyhow::anyhow!(
            "this master's state differs from the leader's: to come back as a new member, {WITH_TOKEN}"
        ),
        Loss::Removed => anyhow::anyhow!(
            "this master was removed from its cluster and has stopped; to come back as a new member, {WITH_TOKEN}. \
             To be a worker instead, run `kontiki leave`"
        ),
        Loss::Succeeded(by) => anyhow::anyhow!(
            "this master's cluster was replaced by cluster {by:016x}; to become a member of that, {WITH_TOKEN}"
        ),
    }
}

/// Carries out a rejoining that was admitted; nothing to do where there is none. Each step may be cut short and done again.
pub(crate) fn finish(dir: &Path) -> Result<()> {
    let Some(Rejoining { former, member, admission: Some(admission), .. }) = Rejoining::load(dir)? else {
        return Ok(());
    };
    // Once the new member has its name here, the data is its own.
    if Master::load(dir)?.is_none_or(|named| named.member_id != member.member_id) {
        set_data_aside(dir, former)?;
    }
    let master = creation::accept(dir, member, admission)?;
    give_up(dir)?;
    tracing::info!(
        name = master.name,
        former = format!("{former:016x}"),
        member = format!("{:016x}", master.member_id),
        "rejoined as a new member; the old data is set aside"
    );
    Ok(())
}

/// Forgets a rejoining: it is done, or this master begins again with the data it has.
pub(crate) fn give_up(dir: &Path) -> Result<()> {
    files::remove_durably(&dir.join(REJOINING))
}

/// The data of the former member goes out of the way; of those that were set aside earlier, only diverged ones are kept.
fn set_data_aside(dir: &Path, former: u64) -> Result<()> {
    let data = dir.join("data");
    let aside = if data.join(IN_DOUBT).try_exists()? {
        dir.join(format!("{DIVERGED}{former:016x}"))
    } else {
        dir.join(SET_ASIDE)
    };
    if !data.exists() {
        return Ok(());
    }
    let moved = || -> std::io::Result<()> {
        if aside.exists() {
            tracing::warn!(dir = %aside.display(), "deleting the data that an earlier rejoin has set aside");
            fs::remove_dir_all(&aside)?;
        }
        fs::rename(&data, &aside)?;
        fs::File::open(dir)?.sync_all()
    };
    moved().with_context(|| format!("cannot move {} to {}", data.display(), aside.display()))
}

/// The first API server that takes a connection; joining itself retries the others.
async fn reachable(apis: &[String]) -> String {
    for api in apis {
        let address = api.trim_start_matches("https://");
        let connected = tokio::time::timeout(Duration::from_secs(1), tokio::net::TcpStream::connect(address)).await;
        if matches!(connected, Ok(Ok(_))) {
            return api.clone();
        }
    }
    apis.first().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;
    use kontiki_pki::{
        Authorities,
        join::{Credentials, SharedKeys},
        tie_breaker::{self, Holder},
    };

    /// A master's directory with data, and a rejoining that has begun.
    fn begun() -> (tempfile::TempDir, Rejoining) {
        let dir = tempfile::tempdir().unwrap();
        Master::sample().save(dir.path()).unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::write(dir.path().join("data/of"), "the former member").unwrap();
        let begun = Rejoining::begin(dir.path(), &Master::sample(), false).unwrap();
        (dir, begun)
    }

    fn admission() -> MasterResponse {
        MasterResponse {
            settings: Master::sample().settings,
            members: BTreeMap::from([(3, "https://10.0.0.3:2380".to_owned())]),
            credentials: Credentials::Keys(Box::new(SharedKeys {
                authorities: Authorities::generate(1).unwrap().pairs(),
                service_account_key: kontiki_pki::identity::service_account_key().unwrap(),
                master_key: [7; 32],
                rotation: kontiki_pki::keys::Rotation::default(),
            })),
        }
    }

    #[test]
    fn a_tie_breaker_rejoins_as_one_and_gets_no_keys() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let mut former = Master::sample();
        former.tie_breaker = true;
        let mut rejoining = Rejoining::begin(dir, &former, false).unwrap();

        let Master { settings, member_id, name, address, .. } = &rejoining.member;
        let holder = Holder { settings, member_id: *member_id, name, address: *address };
        let grant = Grant::issue(&Keys::sample(None), &holder, &tie_breaker::request(dir).unwrap(), None).unwrap();
        let credentials = Credentials::Certificates { grant: Box::new(grant.clone()) };
        rejoining.admission = Some(MasterResponse { credentials, ..admission() });
        rejoining.save(dir).unwrap();
        finish(dir).unwrap();

        assert!(Master::load(dir).unwrap().unwrap().tie_breaker);
        assert_eq!(Grant::load(dir).unwrap(), grant);
        assert!(!dir.join("master.key").exists());
    }

    #[test]
    fn nothing_is_touched_before_the_admission_and_the_same_member_is_asked_for_again() {
        let (dir, first) = begun();
        finish(dir.path()).unwrap();
        assert_eq!(Master::load(dir.path()).unwrap().unwrap().member_id, 2);
        assert!(dir.path().join("data/of").exists() && !dir.path().join(SET_ASIDE).exists());
        let again = Rejoining::begin(dir.path(), &Master::sample(), false).unwrap();
        assert_eq!(again.member.member_id, first.member.member_id);
        let mut moved = Master::sample();
        moved.address = [10, 0, 0, 9].into();
        let elsewhere = Rejoining::begin(dir.path(), &moved, false).unwrap();
        assert_ne!(elsewhere.member.member_id, first.member.member_id);
    }

    #[tokio::test]
    async fn a_master_that_has_stopped_for_lack_of_a_token_takes_the_next_one() {
        let (dir, master) = (tempfile::tempdir().unwrap(), Master::sample());
        let args = |flags: &str| {
            let line = ["server", "--dir", dir.path().to_str().unwrap()].into_iter().chain(flags.split_whitespace());
            let command = ServerArgs::augment_args(Command::new("server")).mut_args(|flag| flag.env(None::<&str>));
            ServerArgs::from_arg_matches(&command.get_matches_from(line)).unwrap()
        };
        let (without, with) = (args(""), args("--join=https://m1:6443 --token=unread"));

        for loss in [Loss::Removed, Loss::Succeeded(7), Loss::Differs, Loss::Damaged(anyhow::anyhow!("a bad log"))] {
            give_up(dir.path()).unwrap();
            let advice = rejoin(&without, &master, loss).await.unwrap_err().to_string();
            assert!(advice.contains("kontiki install server --join"), "{advice}");
            assert!(must_rejoin(&with, &master).await.unwrap());
            assert!(!must_rejoin(&without, &master).await.unwrap());
        }

        let mut admitted = Rejoining::begin(dir.path(), &master, false).unwrap();
        admitted.admission = Some(admission());
        admitted.save(dir.path()).unwrap();
        assert!(!must_rejoin(&with, &master).await.unwrap(), "the token may be used up");
    }

    #[test]
    fn a_sound_master_gives_its_data_up_only_for_its_own_cluster_or_a_successor() {
        let master = Master::sample();
        let (own, other) = (master.settings.cluster_id, master.settings.cluster_id + 1);
        let verdict = |clusters: &[u64], member: u64| {
            let clusters = clusters.iter().copied().map(id_text).collect();
            has_lost_place(&master, &Roster { clusters, members: vec![member] }).ok()
        };

        assert_eq!(verdict(&[own], master.member_id), Some(false));
        assert_eq!(verdict(&[own], 99), Some(true), "it was removed");
        assert_eq!(verdict(&[own, other], 99), Some(true), "its cluster was replaced");
        assert_eq!(verdict(&[other], 99), None, "a copy, or the cluster that it has replaced");
    }

    #[test]
    fn data_with_writes_in_doubt_outlasts_later_rejoins() {
        let (dir, _) = begun();
        let dir = dir.path();
        fs::write(dir.join("data").join(IN_DOUBT), "").unwrap();
        set_data_aside(dir, 2).unwrap();
        fs::create_dir(dir.join("data")).unwrap();
        set_data_aside(dir, 3).unwrap();
        assert!(dir.join("data.diverged-0000000000000002/of").exists() && dir.join(SET_ASIDE).exists());
    }

    #[test]
    fn a_state_known_to_be_wrong_is_not_started_again() {
        let (dir, _) = begun();
        assert!(known_loss(dir.path(), &Master::sample()).unwrap().is_none(), "damaged data is tried again");
        Rejoining::begin(dir.path(), &Master::sample(), true).unwrap();
        assert!(matches!(known_loss(dir.path(), &Master::sample()).unwrap(), Some(Loss::Differs)));
        give_up(dir.path()).unwrap();
        assert!(known_loss(dir.path(), &Master::sample()).unwrap().is_none());
    }

    #[test]
    fn a_log_that_is_gone_is_lost_and_one_that_cannot_be_looked_at_is_not() {
        let (dir, master) = (tempfile::tempdir().unwrap(), Master::sample());
        let (dir, log) = (dir.path(), dir.path().join("data/wal"));
        fs::create_dir_all(&log).unwrap();
        assert!(known_loss(dir, &master).unwrap().is_none(), "nothing was there");
        remember_start(dir, &master).unwrap();
        assert!(matches!(known_loss(dir, &master).unwrap(), Some(Loss::Damaged(_))), "an empty folder is no log");
        fs::write(log.join("1.wal"), "").unwrap();
        assert!(known_loss(dir, &master).unwrap().is_none());
        fs::remove_dir_all(&log).unwrap();
        assert!(matches!(known_loss(dir, &master).unwrap(), Some(Loss::Damaged(_))));
        std::os::unix::fs::symlink("wal", &log).unwrap();
        assert!(known_loss(dir, &master).unwrap_err().to_string().contains("data/wal"));
    }

    #[test]
    fn an_admission_is_carried_out_wherever_it_was_cut_short() {
        for steps in 0..3 {
            let (dir, mut rejoining) = begun();
            let dir = dir.path();
            let id = rejoining.member.member_id;
            rejoining.admission = Some(admission());
            rejoining.save(dir).unwrap();
            if steps > 0 {
                set_data_aside(dir, 2).unwrap();
            }
            if steps > 1 {
                creation::accept(dir, rejoining.member.clone(), admission()).unwrap();
                // The removal of the file was lost with the power, and the new member has data by now.
                fs::create_dir(dir.join("data")).unwrap();
            }
            finish(dir).unwrap();
            let master = Master::load(dir).unwrap().unwrap();
            assert_eq!((master.member_id, master.first, master.introduced.len()), (id, false, 1));
            assert_eq!(fs::read_to_string(dir.join(SET_ASIDE).join("of")).unwrap(), "the former member");
            assert_eq!(dir.join("data").exists(), steps > 1);
            assert!(!dir.join(REJOINING).exists());
        }
    }
}
