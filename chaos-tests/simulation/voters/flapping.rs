//! Members flap, zones lose power or are cut off, and all start cold, while every member writes.

use std::cell::RefCell;

use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::{
    tie_breaker::add_tie_breaker,
    zones::{ZONES, survives_any_zone},
    *,
};
use crate::{
    run::{Leaders, observe},
    truth::Truth,
};

/// The zones of four members and, last, of the tie-breaker.
const LAYOUTS: [&str; 3] = ["aabbc", "aaabc", "abcab"];
/// A fault comes upon an election, upon a member that is only missed, or upon changed voters.
const PAUSES: [Duration; 3] = [Duration::from_millis(150), Duration::from_secs(1), Duration::from_secs(4)];
const WRITE_EVERY_MS: std::ops::Range<u64> = 200..1000;

#[derive(Clone, Copy)]
enum Fault {
    /// The same member goes down, or returns.
    Flap,
    ZoneLosesPower,
    /// It lasts until the next one, or the cold start.
    ZoneIsCutOff,
    /// All lose power, and most return.
    ColdStart,
}

/// Every seed has all of these, in an order of its own.
const FAULTS: [Fault; 7] = {
    use Fault::*;
    [Flap, Flap, Flap, ZoneLosesPower, ZoneIsCutOff, ZoneIsCutOff, ColdStart]
};

/// Roles change within seconds, since a run costs as much CPU time as it has heartbeats.
fn hasty() -> Timing {
    Timing { voter_lost: Duration::from_secs(1), spare_returned: Duration::from_secs(1), ..Timing::default() }
}

fn shuffled<T>(rng: &Rng, mut items: Vec<T>) -> Vec<T> {
    items.sort_by_cached_key(|_| rng.bits());
    items
}

async fn inject_all(cluster: &Cluster, rng: &Rng) {
    let flapping = *rng.pick(&cluster.places());
    for fault in shuffled(rng, FAULTS.to_vec()) {
        let zone = cluster.in_zone(*rng.pick(&ZONES));
        match fault {
            Fault::Flap if cluster.member(flapping).is_some() => cluster.crash(flapping, Crash::Power),
            Fault::Flap => cluster.bring_back(flapping).await,
            Fault::ZoneLosesPower => zone.iter().for_each(|place| cluster.crash(*place, Crash::Power)),
            Fault::ZoneIsCutOff => cut_off(cluster, &zone),
            Fault::ColdStart => start_cold(cluster, rng).await,
        }
        sleep(*rng.pick(&PAUSES)).await;
    }
}

fn cut_off(cluster: &Cluster, zone: &[Place]) {
    cluster.net.heal();
    for outside in cluster.places().into_iter().filter(|place| !zone.contains(place)) {
        for inside in zone {
            cluster.net.cut(*inside, outside);
            cluster.net.cut(outside, *inside);
        }
    }
}

async fn start_cold(cluster: &Cluster, rng: &Rng) {
    cluster.places().into_iter().for_each(|place| cluster.crash(place, Crash::Power));
    for place in shuffled(rng, cluster.places()).into_iter().skip(rng.below(3)) {
        cluster.bring_back(place).await;
        sleep(rng.millis(0..300)).await;
    }
}

/// Writes new keys through one member whenever it runs, and records those that are acknowledged. It never returns.
async fn write_through(cluster: &Cluster, place: Place, rng: Rng, acknowledged: &RefCell<Vec<String>>) {
    for number in 0..u64::MAX {
        let key = format!("k{place}-{number}");
        if let Some(store) = cluster.member(place)
            && put(&store, &key).await.is_ok()
        {
            acknowledged.borrow_mut().push(key);
        }
        sleep(rng.millis(WRITE_EVERY_MS)).await;
    }
}

/// Two quorums would elect two leaders for a term, or commit different writes at one revision.
fn has_one_quorum(truth: &Truth, leaders: &Leaders) -> Result<(), String> {
    if let Some((term, leaders)) = leaders.lock().iter().find(|(_, leaders)| leaders.len() > 1) {
        return Err(format!("the members {leaders:?} all led in term {term}"));
    }
    truth.contradictions().pop().map_or(Ok(()), Err)
}

#[test]
fn zones_flapping_and_cold_starts_lose_no_write_and_form_no_second_quorum() {
    scenario_with(4, hasty(), async |cluster, rng| {
        add_tie_breaker(cluster).await?;
        let layout: &&str = rng.pick(&LAYOUTS);
        cluster.set_zones(layout);

        let truth = Truth::default();
        let leaders = Leaders::default();
        let stop = CancellationToken::new();
        let _stop_observing = stop.clone().drop_guard();
        tokio::spawn(observe(cluster.clone(), ("k", "l"), truth.clone(), leaders.clone(), stop));

        let acknowledged = RefCell::default();
        let writers =
            cluster.places().into_iter().map(|place| write_through(cluster, place, rng.fork(), &acknowledged));
        let faults_and_repair = async {
            inject_all(cluster, rng).await;
            cluster.net.heal();
            for place in shuffled(rng, cluster.places()) {
                cluster.bring_back(place).await;
            }
            serves(cluster, LOST).await?;
            until_voters(cluster, RETURNED, |voters| survives_any_zone(cluster, voters)).await
        };
        let repaired = tokio::select! {
            biased;
            repaired = faults_and_repair => repaired,
            _ = join_all(writers) => Err("the writers have ended".to_owned()),
        };

        has_one_quorum(&truth, &leaders)?;
        repaired?;
        let keys = acknowledged.take();
        if keys.is_empty() {
            return Err("no write was acknowledged".to_owned());
        }
        all_have(cluster, &keys).await?;
        has_one_quorum(&truth, &leaders)
    });
}
