//! A member with the real sled and the real log loses power again and again. Each time it starts from the torn files of the cut
//! before, and must have everything that it acknowledged. The simulation cannot show this, because sled has threads of its own.
//!
//! `KONTIKI_SLOW=1` makes many more cuts. `KONTIKI_SEED` chooses other writes and cuts; the timing differs in every run.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use store::{
    Config, Limits, Proposal, Start, StartError, Store, Tls, TlsError,
    env::{BoxError, Disk, Env, Network, PeerChannel, RealDisk, Serving, Threads, Traffic},
    etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest},
};
use tempfile::TempDir;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::disk::{Cut, FailingDisk, Step};
use crate::cluster::{Cluster, until};

mod disk;

const KEYS: u8 = 200;
const VALUE_BYTES_MAX: usize = 32 << 10;
/// Every so many revisions, all but as many are compacted.
const HISTORY: i64 = 100;
/// Checkpoints follow the clock, so faster writes would only cost CPU time.
const PERIOD: Duration = Duration::from_millis(8);
const TIMEOUT: Duration = Duration::from_secs(120);
/// The steps during which the power fails in turn, each with a bound on how many of them complete first.
const MOMENTS: [(Step, u32); 6] = [
    (Step::SledSync, 4),
    (Step::LogFlush, 100),
    (Step::SledWrite, 8),
    (Step::FolderFlush, 8),
    (Step::SledSync, 2),
    (Step::OtherFlush, 2),
];

/// The network of a member without peers or clients.
struct Alone;

impl Network for Alone {
    fn channel(&self, _: u64, url: &str, _: Traffic) -> Result<PeerChannel, BoxError> {
        Err(format!("nobody is at {url}").into())
    }

    fn serve(&self, serving: Serving) -> Result<BoxFuture<'static, ()>, StartError> {
        Ok(Box::pin(serving.shutdown.cancelled_owned()))
    }

    fn replace_certificate(&self, _: &Tls) -> Result<(), TlsError> {
        Ok(())
    }
}

/// A member's directory, and what it must hold.
struct Machine {
    config: Config,
    dir: TempDir,
    random: StdRng,
    /// Values are parts of this.
    noise: Bytes,
    /// The key that each revision from 2 on has set or deleted.
    changes: Vec<(u8, Option<Bytes>)>,
    acknowledged: i64,
    /// How often sled's files could not be used.
    set_aside: usize,
}

impl Machine {
    /// A member that has some keys and a checkpoint, and is off.
    async fn new() -> Self {
        let seed = std::env::var("KONTIKI_SEED").map_or(1, |seed| seed.parse().expect("KONTIKI_SEED is a number"));
        let (dir, mut random) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
        let limits = Limits {
            checkpoint_bytes: 16 << 10,
            log_bytes_max: 1 << 20,
            log_bytes_keep: 16 << 10,
            segment_bytes_first: 128 << 10,
            segment_bytes_max: 256 << 10,
            ..Limits::default()
        };
        let config = Config { limits, ..Cluster::new().config(1, Start::Init, &dir) };
        let noise = (0..2 * VALUE_BYTES_MAX).map(|_| random.random::<u8>()).collect();
        let mut machine = Self { config, dir, random, noise, changes: Vec::new(), acknowledged: 1, set_aside: 0 };
        let store = machine.boot(Arc::new(RealDisk)).await.unwrap();
        for _ in 0..KEYS {
            machine.acknowledged = machine.write(&store).await;
        }
        store.shutdown().await;
        machine.config.start = Start::Restart;
        machine
    }

    /// Starts the member, and compares its keys with the changes up to its revision.
    async fn boot(&mut self, disk: Arc<dyn Disk>) -> Result<Store, String> {
        let (network, random) = (Arc::new(Alone), Arc::new(rand::random::<u64>));
        let env = Env { disk, network, random, threads: Threads::System, hold: None, injected_bug: None };
        let started = timeout(TIMEOUT, Store::start_in(self.config.clone(), env)).await.expect("the start hangs");
        let store = started.map_err(|error| format!("it does not start: {error}"))?;
        until(async || store.read_index().await.is_ok()).await;
        let (view, acknowledged) = (store.view(), self.acknowledged);
        if view.revision() < acknowledged {
            store.halt().await;
            return Err(format!("it has revision {}, and had acknowledged {acknowledged}", view.revision()));
        }
        self.changes.truncate(view.revision() as usize - 1);
        for key in 0..KEYS {
            assert!(view.get(&[b'k', key]).map(|found| found.value) == self.value(key), "key {key} is wrong");
        }
        Ok(store)
    }

    fn value(&self, key: u8) -> Option<Bytes> {
        self.changes.iter().rfind(|(changed, _)| *changed == key).and_then(|(_, value)| value.clone())
    }

    /// Makes one change, and returns its revision.
    async fn write(&mut self, store: &Store) -> i64 {
        let number = self.random.random_range(0..KEYS);
        let (key, proposal) = (Bytes::from(vec![b'k', number]), Proposal { timeout: TIMEOUT, ..Proposal::default() });
        let header = if self.value(number).is_some() && self.random.random_bool(0.2) {
            self.changes.push((number, None));
            store.delete_range(DeleteRangeRequest { key, ..Default::default() }, proposal).await.unwrap().header
        } else {
            // Small values share a row of sled, and large ones take several.
            let most = if self.random.random() { 500 } else { VALUE_BYTES_MAX };
            let (from, length) = (self.random.random_range(0..VALUE_BYTES_MAX), self.random.random_range(1..most));
            let value = self.noise.slice(from..from + length);
            self.changes.push((number, Some(value.clone())));
            store.put(PutRequest { key, value, ..Default::default() }, proposal).await.unwrap().header
        };
        let revision = header.unwrap().revision;
        assert_eq!(revision as usize, self.changes.len() + 1);
        if revision % HISTORY == 0 && revision > HISTORY {
            store.compact(CompactionRequest { revision: revision - HISTORY, physical: false }).await.unwrap();
        }
        revision
    }

    /// Boots, writes until the power fails, and keeps only what the disk then holds. The power may fail during the boot.
    async fn run_until(&mut self, cut: Cut) -> Result<(), String> {
        let next = tempfile::tempdir().unwrap();
        let (image, random) = (next.path().join("store"), StdRng::seed_from_u64(self.random.random()));
        let disk = FailingDisk::new(&self.config.dir, &image, cut, random);
        let store = self.boot(Arc::new(disk.clone())).await?;
        let (deadline, mut pace) = (Instant::now() + TIMEOUT, interval(PERIOD));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // What a client has read must stay, too.
        let mut revision = store.view().revision();
        while disk.has_power() {
            assert!(Instant::now() < deadline, "the member never came to {cut:?}");
            self.acknowledged = revision;
            pace.tick().await;
            revision = self.write(&store).await;
        }
        timeout(TIMEOUT, store.halt()).await.expect("the member hangs");
        self.set_aside += usize::from(self.config.dir.join("state.damaged").exists());
        RealDisk.remove_folder(&image.join("state.damaged")).unwrap();
        self.config.dir = image;
        drop(std::mem::replace(&mut self.dir, next));
        Ok(())
    }
}

/// Cuts the power at each of the moments, once or many times. Returns the number of cuts, and how many of them spoilt the checkpoint.
async fn survive(missing: Option<Step>) -> (usize, usize) {
    let cuts = MOMENTS.len() * if std::env::var_os("KONTIKI_SLOW").is_some() { 50 } else { 1 };
    let mut machine = Machine::new().await;
    for (during, bound) in MOMENTS.into_iter().cycle().take(cuts) {
        let cut = Cut { during, after: machine.random.random_range(0..bound), missing };
        machine.run_until(cut).await.unwrap();
        eprintln!("{cut:?} at revision {}; {} checkpoints set aside", machine.acknowledged, machine.set_aside);
    }
    machine.boot(Arc::new(RealDisk)).await.unwrap().halt().await;
    (cuts, machine.set_aside)
}

#[tokio::test]
async fn everything_acknowledged_survives() {
    let (cuts, set_aside) = survive(None).await;
    // About one cut in five spoils it, so a few cuts say nothing.
    assert!(cuts == MOMENTS.len() || set_aside < cuts / 2, "sled seldom recovered, so mostly the log was tested");
}

/// The snapshot file and the log hold everything, so it is enough that damage to sled's files is noticed.
#[tokio::test]
async fn everything_acknowledged_survives_even_if_sled_flushes_nothing() {
    survive(Some(Step::SledSync)).await;
}

#[tokio::test]
async fn a_missing_flush_of_the_log_is_found() {
    let mut machine = Machine::new().await;
    // Unflushed writes may survive a cut by luck.
    for _ in 0..30 {
        let cut = Cut { during: Step::LogFlush, after: 20, missing: Some(Step::LogFlush) };
        if let Err(loss) = machine.run_until(cut).await {
            return eprintln!("{loss}");
        }
    }
    panic!("nothing was lost without flushes");
}
