//! Rolled-back and cloned disks, which give a cluster two histories.
//!
//! While one member is down, the other two acknowledge writes. One of these returns from an older copy of its disk, and goes on with
//! the member that was down. Raft cannot save those writes. But no two ready members may disagree, and the member with the minority's
//! history must leave with its state intact and name its writes. The seed chooses the terms, leaders and lengths of both histories.

use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::PutRequest;
use store::{Proposal, RemovalReason, View, env::InjectedBug};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{Cluster, Crash},
    minority::settled,
    network::Place,
    rng::Rng,
    run::{in_simulated_time, within},
    seeds::{Choice, Seeds, run_all},
};

/// The quick seeds have each pair of `transfers` and `copy_leads`, and each value of the other choices. 72 have all combinations.
const SEEDS: Seeds = Seeds { quick: 6, slow: 288 };
const AGREE: &str = "no two ready members disagree";
const LIMIT: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(10);
/// By then a member that is alone knows that it has no quorum.
const ISOLATION: Duration = Duration::from_millis(1500);
/// So many writes make the leader purge its log, so that it has to send a snapshot.
const BEYOND_THE_LOG: usize = 100;

#[derive(Clone, Copy, Debug)]
struct Story {
    /// Changes of leader in the first history. With none, the second has a later term; with one, the same; with two, an earlier one.
    transfers: usize,
    /// The rolled-back member leads the second history. After one transfer, both histories then have the same log IDs and leader.
    copy_leads: bool,
    /// Writes in the second history. The first has eight.
    writes: usize,
    /// The member that holds the first history is cut off, and not restarted.
    is_cut_off: bool,
    /// The copy was a clone, and the original returns in its place. Then the first history has the majority again.
    is_clone: bool,
}

impl Story {
    fn of(seed: u64) -> Self {
        let n = usize::try_from(seed % 72).expect("it is small");
        Self {
            transfers: n % 3,
            copy_leads: n % 2 == 1,
            writes: [3, 12, BEYOND_THE_LOG][((n % 6).div_ceil(2) + n / 6) % 3],
            is_cut_off: (n % 6 >= 4) != (n % 36 >= 18),
            is_clone: (n % 6 == 2) != (n >= 36),
        }
    }
}

/// Has so many keys acknowledged through a member.
async fn write(cluster: &Cluster, through: Place, prefix: &str, count: usize) -> Result<Vec<Bytes>, String> {
    let store = cluster.member(through).ok_or("the member is down")?;
    let keys: Vec<Bytes> = (0..count).map(|n| format!("{prefix}{n}").into()).collect();
    for key in &keys {
        let put = PutRequest { key: key.clone(), value: vec![0; 4096].into(), ..PutRequest::default() };
        let attempt =
            async || store.put(put.clone(), Proposal::default()).await.map(drop).map_err(|error| error.to_string());
        within(LIMIT, LOOK, attempt).await?;
    }
    Ok(keys)
}

/// Returns the first disagreement. A member that waits for a snapshot has nothing to compare yet, so there a member counts as ready
/// only with a linearizable read.
async fn disagreement(cluster: &Cluster, needs_a_read: bool) -> String {
    loop {
        let mut ready: Vec<(Place, View)> = Vec::new();
        for place in cluster.places() {
            let Some(store) = cluster.member(place) else { continue };
            let reads = !needs_a_read || matches!(timeout(LOOK * 2, store.read_index()).await, Ok(Ok(_)));
            if reads && store.has_quorum() && store.check_sound().is_ok() {
                ready.push((place, store.view()));
            }
        }
        for ((a, ours), (b, theirs)) in ready.iter().flat_map(|one| ready.iter().map(move |other| (one, other))) {
            if ours.get(b"old0").is_some() && theirs.get(b"old0").is_none() && theirs.get(b"new0").is_some() {
                return format!("{AGREE}: {a} serves the first history, and {b} the second");
            }
        }
        sleep(LOOK).await;
    }
}

/// The member leaves with its own history, names the writes that only it has, and is replaced. Nobody else stops.
async fn leaves(cluster: &Cluster, member: Place, lost: &[Bytes], is_exact: bool) -> Result<(), String> {
    let store = cluster.member(member).ok_or("the member is down")?;
    let before = store.view().hash();
    timeout(LIMIT, store.stopped()).await.map_err(|_| format!("{member} does not leave: {:?}", cluster.failures()))?;
    let writes = store.writes_in_doubt().ok_or("it names no writes")?;
    if store.removal_reason() != Some(RemovalReason::Corrupt) || store.view().hash() != before {
        return Err(format!("{member} has not left with its state intact"));
    }
    let has_all = lost.iter().all(|key| writes.keys.contains_key(key));
    let has_only_those = writes.is_complete && writes.keys.len() == lost.len();
    if writes.is_complete && !has_all || is_exact && !has_only_those {
        return Err(format!("{lost:?} are lost, and it names {writes:?}"));
    }
    cluster.replace(member);
    within(LIMIT, LOOK, async || cluster.is_whole().then_some(()).ok_or("it is not replaced".to_owned())).await?;
    for place in cluster.places() {
        write(cluster, place, "after", 1).await?;
    }
    let stopped = cluster.failures();
    if stopped.len() == 1 { Ok(()) } else { Err(format!("only {member} stops: {stopped:?}")) }
}

async fn simulate(seed: u64, story: Story, injected_bug: Option<InjectedBug>) -> Result<(), String> {
    let (cluster, holder, others) = settled(&Rng::new(seed), 3, injected_bug).await?;
    let _closing = cluster.net.closing();
    let (copied, absent) = (others[0], others[1]);
    // Of the copy and the absent member, the one with the longer log will lead.
    let mut copy = cluster.disk(copied).copy();
    write(&cluster, absent, "shared", 2).await?;
    cluster.crash(absent, Crash::Process);
    if story.copy_leads {
        write(&cluster, copied, "shared", 2).await?;
        copy = cluster.disk(copied).copy();
    }
    for successor in [copied, holder].into_iter().take(story.transfers) {
        let store = cluster.member(holder).ok_or("the member is down")?;
        store.move_leader(successor).await.map_err(|error| error.to_string())?;
    }
    let old = write(&cluster, holder, "old", 8).await?;
    cluster.crash(copied, Crash::Process);
    if story.is_cut_off {
        cluster.net.sever(holder);
    } else {
        cluster.crash(holder, Crash::Power);
    }
    sleep(ISOLATION).await;

    let original = cluster.swap_disk(copied, copy);
    cluster.bring_back(copied).await;
    cluster.bring_back(absent).await;
    let new = write(&cluster, absent, "new", story.writes).await?;
    sleep(ISOLATION).await;
    if story.is_clone {
        cluster.crash(copied, Crash::Process);
        sleep(ISOLATION).await;
        cluster.swap_disk(copied, original);
        cluster.bring_back(copied).await;
    }
    cluster.net.let_back(holder);
    cluster.bring_back(holder).await;
    let (minority, lost) = if story.is_clone { (absent, new) } else { (holder, old) };
    let is_purged = story.writes == BEYOND_THE_LOG;
    tokio::select! {
        biased;
        violation = disagreement(&cluster, is_purged) => Err(violation),
        left = leaves(&cluster, minority, &lost, !is_purged && !story.is_clone) => left,
    }
}

fn run(seed: u64, injected_bug: Option<InjectedBug>) -> Result<(), String> {
    let story = Story::of(seed);
    in_simulated_time(seed, injected_bug.is_some(), simulate(seed, story, injected_bug))
        .map_err(|what| format!("{what}; {story:?}"))
}

#[test]
fn ready_members_agree_after_a_rollback_under_every_seed() {
    let (_, failure) = run_all(Choice::of_the_environment(SEEDS, &[]).seeds(), |seed| run(seed, None));
    assert_eq!(failure, None, "KONTIKI_SEED repeats a seed");
}

#[test]
fn without_the_guard_ready_members_disagree() {
    // Any planted bug turns the guard off. This one concerns leases, and there are none here.
    let violation =
        (1..=20).find_map(|seed| run(seed, Some(InjectedBug::ExpireUnfenced)).err()).expect("a seed shows it");
    assert!(violation.starts_with(AGREE), "{violation}");
}
