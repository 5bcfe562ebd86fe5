//! The voters are spread over zones, and the leader stays near a quorum.

use store::Transition;

use super::*;
use crate::{
    network::Flaw,
    timing::{at_most, term},
};

pub(super) const ZONES: [char; 3] = ['a', 'b', 'c'];
pub(super) const FAR_AWAY: Sickness = Sickness::Links(Flaw::Distant { round_trip: Duration::from_millis(40) });

pub(super) fn survives_any_zone(cluster: &Cluster, voters: &BTreeSet<Place>) -> bool {
    let in_zone = |zone| cluster.in_zone(zone).iter().filter(|place| voters.contains(place)).count();
    ZONES.into_iter().all(|zone| 2 * in_zone(zone) < voters.len())
}

/// Cuts the power of these members, and checks that a write succeeds within a second.
pub(super) async fn lose(cluster: &Cluster, places: &[Place], key: &str) -> Result<(), String> {
    let began = Instant::now();
    places.iter().for_each(|place| cluster.crash(*place, Crash::Power));
    put(&running(cluster)[0], key).await?;
    at_most("the next write", began.elapsed(), Duration::from_secs(1))
}

#[test]
fn five_voters_shrink_to_three_if_one_zone_has_three_of_them() {
    scenario(5, async |cluster, _| {
        let mut changes = member(cluster, leader(cluster)?).role_changes();
        cluster.set_zones("aaabc");
        until_voters(cluster, SOON, |voters| survives_any_zone(cluster, voters)).await?;

        let demotions = std::iter::from_fn(|| changes.try_recv().ok()).map(|it| (it.transition, it.reason));
        assert_eq!(Vec::from_iter(demotions), [(Transition::Demoted, "any one zone may then fail"); 2]);
        lose(cluster, &cluster.in_zone('a'), "k").await
    });
}

#[test]
fn two_zones_and_a_distant_member_survive_any_zone_and_then_one_more_member() {
    for zone in ZONES {
        scenario(5, async |cluster, rng| {
            cluster.set_zones("aabbc");
            cluster.sicken(5, FAR_AWAY);
            keep_writing(cluster, SOON).await?;

            let keys = ["after the zone", "after one more"].map(str::to_owned);
            lose(cluster, &cluster.in_zone(zone), &keys[0]).await?;
            keep_writing(cluster, LOST).await?;
            let survivors = Vec::from_iter(cluster.places().into_iter().filter(|it| cluster.member(*it).is_some()));
            lose(cluster, &[*rng.pick(&survivors)], &keys[1]).await?;

            bring_all_back(cluster, rng).await;
            is_restored(cluster, &keys).await
        });
    }
}

#[test]
fn a_distant_voter_does_not_keep_leadership() {
    scenario(3, async |cluster, _| {
        // It is the first in the order of IDs.
        cluster.sicken(1, FAR_AWAY);
        let term_before = term(cluster);
        keep_writing(cluster, Duration::from_secs(25)).await?;
        assert_eq!(leader(cluster)?, 1, "it is not yet sure that it is far");
        keep_writing(cluster, Duration::from_secs(15)).await?;
        assert_eq!((term(cluster), leader(cluster)? == 1), (term_before + 1, false), "it has handed over");

        member(cluster, leader(cluster)?).resign().await;
        let successor = leader(cluster)?;
        assert_ne!(successor, 1, "after a graceful stop");
        let resigned = 5 - successor;
        cluster.crash(resigned, Crash::Process);
        cluster.bring_back(resigned).await;
        keep_writing(cluster, SOON).await?;

        lose(cluster, &[successor], "k").await?;
        cluster.bring_back(successor).await;
        // The distant voter can win this election: it heard the leader last, and so refuses the first pre-vote.
        keep_writing(cluster, LOST + SOON).await?;
        assert_ne!(leader(cluster)?, 1, "after a crash");
        Ok(())
    });
}

#[test]
fn a_distant_leader_that_was_chosen_by_hand_stays() {
    scenario(3, async |cluster, _| {
        cluster.sicken(3, FAR_AWAY);
        member(cluster, 1).move_leader(3).await.map_err(|error| error.to_string())?;
        keep_writing(cluster, LOST + SOON).await?;
        assert_eq!(leader(cluster)?, 3);
        Ok(())
    });
}

/// Members, zones and the whole cluster go down and return at random, for times around those that change a role.
#[test]
fn no_acknowledged_write_is_lost_while_zones_flap() {
    scenario(6, async |cluster, rng| {
        let layout: &&str = rng.pick(&["aabbcc", "aaabbc", "aaaabc", "abcabc", "cbaaaa"]);
        cluster.set_zones(layout);
        let mut keys = Vec::new();
        for step in 0..6 {
            let places = match rng.below(6) {
                0 => cluster.places(),
                1 | 2 => cluster.in_zone(*rng.pick(&ZONES)),
                _ => vec![*rng.pick(&cluster.places())],
            };
            for place in places {
                match cluster.member(place) {
                    Some(_) => cluster.crash(place, Crash::Power),
                    None => cluster.bring_back(place).await,
                }
            }

            sleep(*rng.pick(&[ms(500), SOON, Duration::from_secs(32)])).await;
            for (at, store) in running(cluster).iter().enumerate().filter(|(_, store)| store.has_quorum()) {
                let key = format!("{step} through {at}");
                keys.extend(put(store, &key).await.is_ok().then_some(key));
            }
        }

        bring_all_back(cluster, rng).await;
        until_voters(cluster, 8 * RETURNED, |voters| survives_any_zone(cluster, voters)).await?;
        all_have(cluster, &keys).await
    });
}
