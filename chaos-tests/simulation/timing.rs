//! Timeouts fit the machine: slow networks and disks, in simulated time.

use std::time::Duration;

use proto::etcdserverpb::{PutRequest, RangeRequest};
use store::{Proposal, Store};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, Crash, LIMITS, Settings},
    network::Place,
    rng::Rng,
    run::{in_simulated_time, within},
    seeds::show_logs,
};

const MEMBERS: [Place; 3] = [1, 2, 3];
const SEEDS: u64 = 2;
/// The election timeout of 200 ms, the 40 ms until the second in order stands, the timer's tick of 10 ms, and 20 ms of messages and
/// flushes. The first in order is refused if the leader's last heartbeat reached only the other follower.
const LAN_FAILOVER: Duration = Duration::from_millis(270);

pub(crate) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A network and disks, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Conditions {
    round_trip: u64,
    /// Added to each message at random, at most.
    jitter: u64,
    flush: u64,
}

impl Conditions {
    fn apply(self, cluster: &Cluster) {
        cluster.net.set_latency(ms(self.round_trip) / 2, ms(self.jitter));
        cluster.places().into_iter().for_each(|member| cluster.disk(member).slow_down(ms(self.flush)));
    }

    /// The longest round trip and flush. Each way has its own jitter.
    fn delay(self) -> Duration {
        ms(self.round_trip + 2 * self.jitter + self.flush)
    }
}

const SLOW: [Conditions; 6] = [
    Conditions { round_trip: 60, jitter: 0, flush: 0 },
    Conditions { round_trip: 150, jitter: 0, flush: 0 },
    Conditions { round_trip: 300, jitter: 0, flush: 0 },
    Conditions { round_trip: 150, jitter: 150, flush: 0 },
    Conditions { round_trip: 0, jitter: 0, flush: 400 },
    Conditions { round_trip: 150, jitter: 50, flush: 150 },
];

/// Runs a scenario on three voters, once for each seed.
fn scenario(what: impl std::fmt::Debug, run: impl AsyncFn(&Cluster, &Rng) -> Result<(), String>) {
    show_logs();
    for seed in 1..=SEEDS {
        let story = async {
            let rng = Rng::new(seed);
            let cluster =
                Cluster::create(&rng, Settings { members: 3, limits: LIMITS, injected_bug: None, tenant: None }).await;
            let _closing = cluster.net.closing();
            serves(&cluster, Duration::from_secs(5)).await?;
            run(&cluster, &rng).await
        };
        in_simulated_time(seed, false, story).unwrap_or_else(|error| panic!("{what:?}, seed {seed}: {error}"));
    }
}

pub(crate) fn member(cluster: &Cluster, member: Place) -> Store {
    cluster.member(member).expect("it runs")
}

pub(crate) fn running(cluster: &Cluster) -> Vec<Store> {
    cluster.places().into_iter().filter_map(|place| cluster.member(place)).collect()
}

pub(crate) fn leader(cluster: &Cluster) -> Result<Place, String> {
    cluster.leader().ok_or_else(|| "nobody leads".to_owned())
}

pub(crate) fn term(cluster: &Cluster) -> u64 {
    running(cluster).iter().map(|store| store.status().term).max().unwrap_or_default()
}

async fn put(store: &Store) -> Result<(), String> {
    let put = PutRequest { key: "k".into(), ..PutRequest::default() };
    store.put(put, Proposal::default()).await.map(drop).map_err(|error| format!("a write fails: {error}"))
}

async fn write_and_read(store: &Store) -> Result<(), String> {
    put(store).await?;
    let read = store.range(RangeRequest { key: "k".into(), ..RangeRequest::default() }).await;
    read.map(drop).map_err(|error| format!("a read fails: {error}"))
}

/// Waits until every running member serves writes and reads.
pub(crate) async fn serves(cluster: &Cluster, limit: Duration) -> Result<(), String> {
    within(limit, ms(100), async || {
        for store in running(cluster) {
            write_and_read(&store).await?;
        }
        Ok(())
    })
    .await
}

/// For half a minute, busy and idle in turns: no election, no failed request, no member that loses the quorum or misses a voter.
async fn stays_up(cluster: &Cluster) -> Result<(), String> {
    let (before, end) = (term(cluster), Instant::now() + Duration::from_secs(30));
    let mut quorums: Vec<_> = running(cluster).iter().map(Store::quorum).collect();
    if !quorums.iter_mut().all(|quorum| *quorum.borrow_and_update()) {
        return Err("a member has no quorum".into());
    }
    while Instant::now() < end {
        for store in running(cluster) {
            write_and_read(&store).await?;
            if !store.quorum_status().unreachable.is_empty() {
                return Err(store.quorum_status().to_string());
            }
        }
        sleep(Duration::from_secs(3)).await;
    }
    if quorums.iter().any(|quorum| quorum.has_changed().unwrap_or(true)) {
        return Err("a member lost the quorum".into());
    }
    if term(cluster) == before { Ok(()) } else { Err(format!("term {before} became {}", term(cluster))) }
}

/// Takes the leader down, and returns the time until a write succeeds.
async fn failover(cluster: &Cluster, how: Crash) -> Result<Duration, String> {
    let (victim, crashed) = (leader(cluster)?, Instant::now());
    cluster.crash(victim, how);
    let survivor = &running(cluster)[0];
    within(Duration::from_secs(30), ms(1), async || put(survivor).await).await?;
    let gap = crashed.elapsed();
    cluster.bring_back(victim).await;
    Ok(gap)
}

pub(crate) fn at_most(what: &str, took: Duration, limit: Duration) -> Result<(), String> {
    if took <= limit { Ok(()) } else { Err(format!("{what} took {took:?}, more than {limit:?}")) }
}

#[test]
fn three_members_start_stay_up_and_fail_over_on_slow_networks_and_disks() {
    for conditions in SLOW {
        scenario(conditions, async |cluster, _| {
            let before = term(cluster);
            MEMBERS.into_iter().for_each(|place| cluster.crash(place, Crash::Process));
            conditions.apply(cluster);
            for place in MEMBERS {
                cluster.bring_back(place).await;
            }
            serves(cluster, Duration::from_secs(20)).await?;
            if term(cluster) > before + 2 {
                return Err(format!("the first election took {} terms", term(cluster) - before));
            }
            stays_up(cluster).await?;
            let gap = failover(cluster, Crash::Power).await?;
            println!("{conditions:?}: a write succeeded {gap:?} after the leader lost power");
            at_most("a failover", gap, conditions.delay() * 20)
        });
    }
}

#[test]
fn members_join_and_leadership_is_transferred_on_slow_networks_and_disks() {
    for conditions in SLOW {
        scenario(conditions, async |cluster, _| {
            conditions.apply(cluster);
            serves(cluster, Duration::from_secs(20)).await?;
            cluster.grow().await;
            cluster.grow().await;
            let five_vote = async || {
                let voters = member(cluster, leader(cluster)?).quorum_status().voters;
                if voters == 5 { Ok(()) } else { Err(format!("{voters} voters")) }
            };
            within(Duration::from_secs(30), ms(100), five_vote).await?;
            serves(cluster, Duration::from_secs(20)).await?;

            let former = leader(cluster)?;
            member(cluster, former).resign().await;
            if leader(cluster)? == former { Err("leadership was not transferred".into()) } else { Ok(()) }
        });
    }
}

#[test]
fn timeouts_grow_with_the_latency_and_return_to_those_of_a_lan() {
    scenario("LAN, 300 ms, LAN", async |cluster, _| {
        let lan_failovers = async || {
            for how in [Crash::Process, Crash::Power] {
                sleep(Duration::from_secs(5)).await;
                at_most("a failover on a LAN", failover(cluster, how).await?, LAN_FAILOVER)?;
            }
            serves(cluster, Duration::from_secs(5)).await
        };
        lan_failovers().await?;

        sleep(Duration::from_secs(5)).await;
        let before = term(cluster);
        Conditions { round_trip: 300, ..Conditions::default() }.apply(cluster);
        serves(cluster, Duration::from_secs(5)).await?;
        stays_up(cluster).await?;
        if term(cluster) != before {
            return Err("the change of latency caused an election".into());
        }

        Conditions::default().apply(cluster);
        lan_failovers().await
    });
}

/// Writes through `through` all the time, while `meanwhile` runs.
async fn under_load<T>(through: &Store, meanwhile: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let load = async {
        loop {
            put(through).await?;
            sleep(ms(40)).await;
        }
    };
    tokio::select! {
        biased;
        failed = load => failed,
        done = meanwhile => done,
    }
}

#[test]
fn leadership_stays_on_a_busy_machine_with_one_disk() {
    scenario("a shared disk", async |cluster, rng| {
        let before = term(cluster);
        let disturb = async {
            for _ in 0..15 {
                sleep(rng.millis(500..1500)).await;
                // All members wait for the disk, each for a different time.
                for place in MEMBERS {
                    cluster.disk(place).slow_down(rng.millis(150..500));
                }
                sleep(ms(100)).await;
                MEMBERS.into_iter().for_each(|place| cluster.disk(place).repair());
                sleep(ms(500)).await;
                cluster.pause(*rng.pick(&MEMBERS), rng.millis(20..140)).await;
            }
            Ok(())
        };
        under_load(&member(cluster, 2), disturb).await?;
        if term(cluster) == before { Ok(()) } else { Err(format!("term {before} became {}", term(cluster))) }
    });
}

#[test]
fn leadership_leaves_a_slow_disk_for_the_fast_one_and_stays_there() {
    for flush in [400, 3000] {
        scenario(flush, async |cluster, _| {
            let former = leader(cluster)?;
            let (fast, slow) = (1 + former % 3, 1 + (former + 1) % 3);
            let before = term(cluster);
            cluster.disk(slow).slow_down(ms(120));
            let moved = async || if cluster.leader() == Some(fast) { Ok(()) } else { Err("it has not moved".into()) };
            let observe = async {
                sleep(Duration::from_secs(3)).await;
                cluster.disk(former).slow_down(ms(flush));
                within(Duration::from_secs(2), ms(10), moved).await?;
                sleep(Duration::from_secs(10)).await;
                Ok(())
            };
            under_load(&member(cluster, fast), observe).await?;
            if term(cluster) == before + 1 { Ok(()) } else { Err(format!("term {before} became {}", term(cluster))) }
        });
    }
}

#[test]
fn a_member_without_a_quorum_names_the_voters_that_it_misses() {
    scenario("two of three are gone", async |cluster, _| {
        let survivor = member(cluster, 1);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(survivor.quorum_status().to_string(), "3 of 3 voters reachable, 2 needed");
        cluster.crash(2, Crash::Process);
        sleep(Duration::from_secs(10)).await;
        cluster.crash(3, Crash::Power);
        sleep(ms(710)).await;
        assert_eq!(
            survivor.quorum_status().to_string().replace("11 s", "10 s"),
            "1 of 3 voters reachable, 2 needed; unreachable: m2 (https://m2:2380, for 10 s), m3 (https://m3:2380, for 1 s)"
        );
        cluster.bring_back(2).await;
        cluster.bring_back(3).await;
        let all_back =
            async || survivor.quorum_status().unreachable.first().map_or(Ok(()), |it| Err(format!("{it:?}")));
        within(Duration::from_secs(3), ms(100), all_back).await
    });
}

#[test]
fn timeouts_return_to_those_of_a_fast_disk_on_an_idle_cluster() {
    scenario("slow disks, then fast and idle", async |cluster, _| {
        Conditions { flush: 400, ..Conditions::default() }.apply(cluster);
        for _ in 0..10 {
            serves(cluster, Duration::from_secs(10)).await?;
        }
        Conditions::default().apply(cluster);
        sleep(Duration::from_secs(20)).await;
        at_most("a failover after a slow spell", failover(cluster, Crash::Power).await?, LAN_FAILOVER)
    });
}
