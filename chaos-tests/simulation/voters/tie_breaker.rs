//! A tie-breaker completes a quorum, and leads only until another voter has its log.

use store::Error;

use super::{
    zones::{FAR_AWAY, ZONES, lose},
    *,
};
use crate::timing::at_most;

const LEADS_MAX: Duration = Duration::from_secs(2);

/// Adds a distant tie-breaker, and waits until it votes.
pub(super) async fn add_tie_breaker(cluster: &Cluster) -> Result<Place, String> {
    cluster.add_tie_breaker().await;
    let place = cluster.places().len() as Place;
    cluster.sicken(place, FAR_AWAY);

    let count = store::voters_among(cluster.places().len());
    until_voters(cluster, LOST, |voters| voters.len() == count && voters.contains(&place)).await?;
    Ok(place)
}

/// Runs the steps, and returns the longest time for which the tie-breaker has led meanwhile. That must be within the limit.
async fn watching(
    cluster: &Cluster,
    tie_breaker: Place,
    steps: impl Future<Output = Result<(), String>>,
) -> Result<Duration, String> {
    let mut longest = Duration::ZERO;
    let watch = async {
        let mut last_without = Instant::now();
        loop {
            sleep(ms(10)).await;
            if cluster.leader() == Some(tie_breaker) {
                longest = longest.max(last_without.elapsed());
            } else {
                last_without = Instant::now();
            }
        }
    };
    tokio::select! {
        biased;
        ended = steps => ended?,
        () = watch => {}
    }

    at_most("the tie-breaker's leadership", longest, LEADS_MAX)?;
    Ok(longest)
}

#[test]
fn a_tie_breaker_that_alone_has_the_newest_entries_passes_them_on() {
    scenario(2, async |cluster, _| {
        let tie_breaker = add_tie_breaker(cluster).await?;
        let first = leader(cluster)?;
        let second = 3 - first;
        let keys = Vec::from_iter((0..200).map(|number| format!("without the second {number}")));

        // So many writes purge the log, and the second member needs a snapshot.
        cluster.crash(second, Crash::Power);
        for key in &keys {
            put(&member(cluster, first), key).await?;
        }
        cluster.crash(first, Crash::Power);

        let steps = async {
            cluster.bring_back(second).await;
            running_ones_have(cluster, &keys).await?;
            keep_writing(cluster, SOON).await
        };
        assert!(!watching(cluster, tie_breaker, steps).await?.is_zero(), "nobody else could be elected");
        assert_eq!(leader(cluster)?, second);
        Ok(())
    });
}

/// Checks that the running members serve, and have these keys.
async fn running_ones_have(cluster: &Cluster, keys: &[String]) -> Result<(), String> {
    serves(cluster, SOON).await?;
    let is_missing = |key: &&String| running(cluster).iter().any(|store| store.view().get(key.as_bytes()).is_none());
    keys.iter().find(is_missing).map_or(Ok(()), |key| Err(format!("{key} is lost")))
}

#[test]
fn two_zones_and_a_tie_breaker_survive_any_zone_and_then_one_more_member() {
    for zone in ZONES {
        scenario(4, async |cluster, rng| {
            let tie_breaker = add_tie_breaker(cluster).await?;
            cluster.set_zones("aabbc");
            keep_writing(cluster, SOON).await?;

            let keys = ["after the zone", "after one more"].map(str::to_owned);
            let steps = async {
                lose(cluster, &cluster.in_zone(zone), &keys[0]).await?;
                keep_writing(cluster, LOST).await?;
                lose(cluster, &[leader(cluster)?], &keys[1]).await?;

                bring_all_back(cluster, rng).await;
                is_restored(cluster, &keys).await
            };
            watching(cluster, tie_breaker, steps).await.map(drop)
        });
    }
}

#[test]
fn a_leader_can_leave_while_the_other_voter_that_could_lead_is_down() {
    scenario(2, async |cluster, _| {
        let tie_breaker = add_tie_breaker(cluster).await?;
        let leaving = leader(cluster)?;
        cluster.grow().await;
        keep_writing(cluster, SOON).await?;
        cluster.crash(3 - leaving, Crash::Power);
        keep_writing(cluster, SOON).await?;

        let store = member(cluster, tie_breaker);
        store.member_remove(leaving).await.map_err(|error| error.to_string())?;
        put(&store, "k").await
    });
}

#[test]
fn a_tie_breaker_is_not_handed_leadership_and_is_never_left_alone() {
    scenario(2, async |cluster, _| {
        let tie_breaker = add_tie_breaker(cluster).await?;
        let first = leader(cluster)?;
        let second = 3 - first;
        let store = member(cluster, tie_breaker);

        let steps = async {
            assert!(matches!(store.move_leader(tie_breaker).await, Err(Error::BadLeaderTransferee)));
            store.member_remove(first).await.map_err(|error| error.to_string())?;
            assert_eq!(leader(cluster)?, second);

            let refusal = store.member_remove(second).await.expect_err("it is the last that serves");
            assert!(refusal.to_string().contains("only the tie-breaker"), "{refusal}");
            put(&store, "k").await
        };
        assert_eq!(watching(cluster, tie_breaker, steps).await?, Duration::ZERO);
        Ok(())
    });
}
