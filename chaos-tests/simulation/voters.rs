//! The voters follow the members' health: losses, returns, flapping and cold starts, with the default times.

mod flapping;
mod tie_breaker;
mod zones;

use std::{collections::BTreeSet, time::Duration};

use proto::etcdserverpb::PutRequest;
use store::{Proposal, Store, Timing};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, Crash, LIMITS, Settings, Sickness},
    network::Place,
    rng::Rng,
    run::{hashes, in_simulated_time, within},
    seeds::{Choice, Seeds, run_all},
    timing::{leader, member, ms, running, serves},
};

const SEEDS: Seeds = Seeds { quick: 1, slow: 20 };
/// The 30 s after which a voter is lost, and the time to notice its silence.
const LOST: Duration = Duration::from_secs(35);
/// The wait of a member that has returned for the first time, and the time to notice that.
const RETURNED: Duration = Duration::from_secs(65);
const SOON: Duration = Duration::from_secs(5);

/// Runs a scenario on so many members, once for each seed.
fn scenario(members: u64, run: impl AsyncFn(&Cluster, &Rng) -> Result<(), String> + Sync) {
    scenario_with(members, Timing::default(), run);
}

fn scenario_with(members: u64, timing: Timing, run: impl AsyncFn(&Cluster, &Rng) -> Result<(), String> + Sync) {
    let (_, failure) = run_all(Choice::of_the_environment(SEEDS, &[]).seeds(), |seed| {
        let story = async {
            let rng = Rng::new(seed);
            let settings = Settings { members, limits: LIMITS, injected_bug: None, tenant: None };
            let cluster = Cluster::create_with(&rng, settings, timing).await;
            let _closing = cluster.net.closing();
            serves(&cluster, SOON).await?;
            run(&cluster, &rng).await?;
            cluster.failures().pop().map_or(Ok(()), Err)
        };
        in_simulated_time(seed, false, story)
    });
    assert_eq!(failure, None, "{members} members");
}

fn voters_of(store: &Store) -> BTreeSet<Place> {
    store.members().iter().filter(|member| !member.learner).map(|member| member.id).collect()
}

/// The voters, as the leader has them.
fn voters(cluster: &Cluster) -> Result<BTreeSet<Place>, String> {
    Ok(voters_of(&member(cluster, leader(cluster)?)))
}

/// A running voter other than the leader.
fn follower(cluster: &Cluster) -> Result<Place, String> {
    let leader = leader(cluster)?;
    let follows = |place: &Place| *place != leader && cluster.member(*place).is_some();
    voters(cluster)?.into_iter().find(follows).ok_or_else(|| "nobody follows".to_owned())
}

/// Waits until every running member has voters of which this holds, and returns how long that took.
async fn until_voters(
    cluster: &Cluster,
    limit: Duration,
    holds: impl Fn(&BTreeSet<Place>) -> bool,
) -> Result<Duration, String> {
    let started = Instant::now();
    let is_done = |store: &Store| !store.status().voters_changing && holds(&voters_of(store));
    let check = async || match running(cluster).iter().find(|store| !is_done(store)) {
        Some(store) => Err(format!("after {limit:?}, the voters are {:?}", voters_of(store))),
        None => Ok(()),
    };
    within(limit, ms(250), check).await?;
    Ok(started.elapsed())
}

async fn put(store: &Store, key: &str) -> Result<(), String> {
    let put = PutRequest { key: key.to_owned().into(), value: vec![0; 1000].into(), ..PutRequest::default() };
    store.put(put, Proposal::default()).await.map(drop).map_err(|error| format!("writing {key} fails: {error}"))
}

/// Writes once a second, through each running member in turn. No write may fail.
async fn keep_writing(cluster: &Cluster, time: Duration) -> Result<(), String> {
    let end = Instant::now() + time;
    for store in running(cluster).iter().cycle().take_while(|_| Instant::now() < end) {
        put(store, "k").await?;
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Cuts the power of so many voters, one after the other, and writes a key after each. Returns those keys.
async fn lose_voters(cluster: &Cluster, rng: &Rng, losses: usize) -> Result<Vec<String>, String> {
    let mut keys = Vec::new();
    for loss in 1..=losses {
        let victim = if rng.one_in(2) { leader(cluster)? } else { follower(cluster)? };
        cluster.crash(victim, Crash::Power);
        let key = format!("after loss {loss}");
        put(&running(cluster)[0], &key).await?;
        keys.push(key);
        keep_writing(cluster, LOST).await?;
    }
    Ok(keys)
}

/// Starts the members that are down, in a random order.
async fn bring_all_back(cluster: &Cluster, rng: &Rng) {
    let mut down: Vec<Place> = cluster.places().into_iter().filter(|place| cluster.member(*place).is_none()).collect();
    while !down.is_empty() {
        cluster.bring_back(down.swap_remove(rng.below(down.len()))).await;
        sleep(rng.millis(0..4000)).await;
    }
}

/// Waits until as many members vote as at first, and checks that all are members with these keys and the same state.
async fn is_restored(cluster: &Cluster, keys: &[String]) -> Result<(), String> {
    let places = cluster.places();
    let has_first_layout = |voters: &BTreeSet<Place>| voters.len() == store::voters_among(places.len());
    until_voters(cluster, RETURNED, has_first_layout).await?;
    all_have(cluster, keys).await
}

/// Checks that all members serve, and have these keys and the same state.
async fn all_have(cluster: &Cluster, keys: &[String]) -> Result<(), String> {
    serves(cluster, SOON).await?;

    for store in cluster.places().iter().map(|place| member(cluster, *place)) {
        if let Some(key) = keys.iter().find(|key| store.view().get(key.as_bytes()).is_none()) {
            return Err(format!("{key} is lost"));
        }
    }
    let agree = async || {
        let states = BTreeSet::from_iter(hashes(cluster).await?.into_values());
        if states.len() == 1 { Ok(()) } else { Err(format!("the states differ: {states:?}")) }
    };
    within(SOON, ms(100), agree).await
}

fn survives_and_recovers(members: u64, losses: usize) {
    scenario(members, async |cluster, rng| {
        let places = cluster.places();
        let keys = lose_voters(cluster, rng, losses).await?;
        if rng.one_in(2) {
            places.iter().for_each(|place| cluster.crash(*place, Crash::Power));
        }

        bring_all_back(cluster, rng).await;
        is_restored(cluster, &keys).await?;
        assert_eq!(member(cluster, leader(cluster)?).members().len(), places.len(), "nobody is removed");
        Ok(())
    });
}

#[test]
fn four_members_survive_two_losses() {
    survives_and_recovers(4, 2);
}

#[test]
fn five_members_survive_three_losses() {
    survives_and_recovers(5, 3);
}

#[test]
fn seven_members_survive_five_losses() {
    survives_and_recovers(7, 5);
}

#[test]
fn members_that_were_demoted_while_away_form_no_second_quorum() {
    scenario(5, async |cluster, rng| {
        let keys = lose_voters(cluster, rng, 2).await?;
        let current = voters(cluster)?;
        assert_eq!(current.len(), 3);
        let witness = *rng.pick(&Vec::from_iter(current.iter().copied()));
        current.iter().for_each(|place| cluster.crash(*place, Crash::Power));

        // These are three of the five voters that the demoted ones remember.
        for place in cluster.places().into_iter().filter(|place| *place == witness || !current.contains(place)) {
            cluster.bring_back(place).await;
        }
        for store in running(cluster) {
            assert!(put(&store, "by a minority").await.is_err());
            assert_eq!(cluster.leader(), None);
        }
        let mut remembered = Vec::from_iter(running(cluster).iter().map(|store| voters_of(store).len()));
        remembered.sort_unstable();
        assert_eq!(remembered, [3, 5, 5], "the voters that each of them knows");

        bring_all_back(cluster, rng).await;
        is_restored(cluster, &keys).await
    });
}

#[test]
fn a_member_that_returns_waits_a_minute_and_twice_as_long_the_next_time() {
    scenario(5, async |cluster, _| {
        let flapping = [4, 5];
        for wait in [60, 120].map(Duration::from_secs) {
            flapping.iter().for_each(|place| cluster.crash(*place, Crash::Process));
            let demoted_after = until_voters(cluster, LOST, |voters| voters.len() == 3).await?;
            assert!(demoted_after >= Duration::from_secs(30), "demoted after {demoted_after:?}");

            sleep(SOON).await;
            for place in flapping {
                cluster.bring_back(place).await;
            }
            // An election restarts no wait.
            sleep(wait / 2).await;
            let successor = follower(cluster)?;
            member(cluster, successor).move_leader(successor).await.map_err(|error| error.to_string())?;
            let waited = wait / 2 + until_voters(cluster, wait / 2 + SOON, |voters| voters.len() == 5).await?;
            assert!(waited >= wait - Duration::from_secs(1), "promoted after {waited:?}");
        }
        Ok(())
    });
}

#[test]
fn a_silent_spare_holds_back_no_log_compaction() {
    scenario(4, async |cluster, rng| {
        let keys = lose_voters(cluster, rng, 1).await?;
        let leader = member(cluster, leader(cluster)?);
        for _ in 0..3 * LIMITS.log_bytes_max / 1000 {
            put(&leader, "k").await?;
        }

        let is_compacted = async || match leader.status().log_bytes {
            bytes if bytes <= LIMITS.log_bytes_max => Ok(()),
            bytes => Err(format!("the log has {bytes} bytes")),
        };
        within(SOON, ms(100), is_compacted).await?;
        bring_all_back(cluster, rng).await;
        is_restored(cluster, &keys).await
    });
}

#[test]
fn an_impaired_voter_swaps_with_the_spare() {
    scenario(4, async |cluster, _| {
        let sick = follower(cluster)?;
        cluster.sicken(sick, Sickness::HOURS_AHEAD);
        let swapped = |voters: &BTreeSet<Place>| voters.len() == 3 && !voters.contains(&sick);
        let took = until_voters(cluster, LOST, swapped).await?;
        assert!(took >= Duration::from_secs(30), "swapped after {took:?}");
        Ok(())
    });
}

#[test]
fn two_members_both_vote_and_their_leader_can_leave() {
    scenario(2, async |cluster, _| {
        // Neither writes alone, however long the other is away.
        let away = follower(cluster)?;
        cluster.crash(away, Crash::Power);
        sleep(LOST).await;
        assert!(put(&running(cluster)[0], "alone").await.is_err());
        cluster.bring_back(away).await;
        serves(cluster, SOON).await?;

        let leaving = leader(cluster)?;
        let staying = follower(cluster)?;
        member(cluster, leaving).member_remove(leaving).await.map_err(|error| error.to_string())?;
        cluster.crash(leaving, Crash::Power);
        put(&member(cluster, staying), "alone").await
    });
}

#[test]
fn a_removal_just_after_another_voters_loss_is_refused() {
    scenario(3, async |cluster, _| {
        let store = member(cluster, leader(cluster)?);
        cluster.crash(follower(cluster)?, Crash::Power);

        assert_eq!(store.member_remove(follower(cluster)?).await, Err(store::Error::NotEnoughStartedMembers));
        put(&store, "after").await
    });
}
