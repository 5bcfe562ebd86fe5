//! A scenario that random faults rarely produce: all machines lose power just as a write is acknowledged.

use std::time::Duration;

use proto::etcdserverpb::{PutRequest, RangeRequest};
use store::{Proposal, env::InjectedBug};

use crate::{
    cluster::{Cluster, Crash, LIMITS, Settings},
    rng::Rng,
    run::{in_simulated_time, within},
};

/// Longer than the messages of a write take.
const FLUSH: Duration = Duration::from_millis(30);
/// The seed decides what is left of the bytes that were not flushed.
const SEEDS: u64 = 10;

/// Whether the write is there when the power is back.
fn survives(seed: u64, injected_bug: Option<InjectedBug>) -> bool {
    let story = async {
        let settings = Settings { members: 3, limits: LIMITS, injected_bug, tenant: None };
        let cluster = Cluster::create(&Rng::new(seed), settings).await;
        let _closing = cluster.net.closing();
        let (member, places) = (|| cluster.member(1).expect("it runs"), cluster.places());
        places.iter().for_each(|place| cluster.disk(*place).slow_down(FLUSH));
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        member().put(put, Proposal::default()).await.map_err(|error| error.to_string())?;
        places.iter().for_each(|place| cluster.crash(*place, Crash::Power));
        for place in places {
            cluster.bring_back(place).await;
        }
        let mut found = 0;
        within(Duration::from_secs(30), Duration::from_millis(100), async || {
            let read = member().range(RangeRequest { key: "k".into(), ..RangeRequest::default() }).await;
            read.map(|read| found = read.count).map_err(|error| error.to_string())
        })
        .await?;
        Ok(found == 1)
    };
    in_simulated_time(seed, injected_bug.is_some(), story).expect("the scenario runs as written")
}

#[test]
fn what_is_acknowledged_survives_a_blackout_at_that_moment() {
    assert!((1..=SEEDS).all(|seed| survives(seed, None)));
    assert!(
        !(1..=SEEDS).all(|seed| survives(seed, Some(InjectedBug::AcknowledgeBeforeFlush))),
        "the story shows the bug"
    );
}
