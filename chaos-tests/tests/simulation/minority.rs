//! A story that random faults tell too seldom: a leader of five is cut off together with a follower that goes on asking it.

use std::time::Duration;

use proto::etcdserverpb::{PutRequest, RangeRequest};
use store::{Proposal, world::Planted};

use crate::{
    chance::Chance,
    cluster::{Cluster, LIMITS, Settings},
    run::{in_simulated_time, within},
};

/// How many keys the follower finds after the majority has written the only one; `None` when it does not answer.
fn read_by_the_follower(planted: Option<Planted>) -> Option<i64> {
    let story = async {
        let cluster =
            Cluster::create(&Chance::new(1), Settings { members: 5, limits: LIMITS, planted, tenant: None }).await;
        let _closing = cluster.net.closing();
        let member = |place| cluster.member(place).expect("it runs");
        let (places, pause) = (cluster.places(), Duration::from_millis(100));
        within(Duration::from_secs(30), pause, async || {
            let votes = |place: &u64| !member(*place).status().learner && !member(*place).status().voters_changing;
            if places.iter().all(votes) { Ok(()) } else { Err("not all of them vote".to_owned()) }
        })
        .await?;
        let leader = cluster.leader().ok_or("nobody leads")?;
        let others: Vec<_> = places.iter().copied().filter(|place| *place != leader).collect();
        let (follower, majority) = (others[0], &others[1..]);
        for (inside, outside) in majority.iter().flat_map(|outside| [(leader, *outside), (follower, *outside)]) {
            cluster.net.cut(inside, outside);
            cluster.net.cut(outside, inside);
        }
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        member(majority[0]).put(put, Proposal::default()).await.map_err(|error| error.to_string())?;
        let read = member(follower).range(RangeRequest { key: "k".into(), ..RangeRequest::default() }).await;
        Ok(read.ok().map(|read| read.count))
    };
    in_simulated_time(1, false, story).expect("the story goes as it is told")
}

#[test]
fn two_of_five_serve_no_read() {
    assert_eq!(read_by_the_follower(None), None);
    assert_eq!(read_by_the_follower(Some(Planted::TwoAreAQuorum)), Some(0), "the story shows the bug");
}
