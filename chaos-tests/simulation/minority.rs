//! Scenarios that random faults rarely produce: a leader that has lost its majority without knowing it.

use std::{pin::pin, time::Duration};

use proto::etcdserverpb::{PutRequest, RangeRequest};
use store::{Proposal, Status, Store, env::InjectedBug};
use tokio::time::timeout;

use crate::{
    cluster::{Cluster, Crash, LIMITS, Settings},
    network::Place,
    rng::Rng,
    run::{in_simulated_time, within},
};

/// Longer than a message and a flush take together, and shorter than anybody's timeout.
const MOMENT: Duration = Duration::from_millis(30);

/// A cluster in which everybody votes and knows what is committed, its leader, and the others.
pub(crate) async fn settled(
    rng: &Rng,
    members: u64,
    injected_bug: Option<InjectedBug>,
) -> Result<(Cluster, Place, Vec<Place>), String> {
    let cluster = Cluster::create(rng, Settings { members, limits: LIMITS, injected_bug, tenant: None }).await;
    let (places, pause) = (cluster.places(), Duration::from_millis(100));
    within(Duration::from_secs(30), pause, async || {
        let mut statuses = places.iter().map(|place| cluster.member(*place).expect("it runs").status());
        let all_vote = statuses.all(|status| !status.learner && !status.voters_changing);
        if all_vote { Ok(()) } else { Err("not all of them vote".to_owned()) }
    })
    .await?;
    let leader = cluster.leader().ok_or("nobody leads")?;
    put(cluster.member(leader).expect("it runs"), "first").await?;
    until_all_keep_up(&cluster, leader, |status| status.applied_index).await?;
    let others = places.into_iter().filter(|place| *place != leader).collect();
    Ok((cluster, leader, others))
}

/// Returns when every member has come as far as the leader.
async fn until_all_keep_up(cluster: &Cluster, leader: Place, progress: fn(Status) -> u64) -> Result<(), String> {
    let of = |place| progress(cluster.member(place).expect("it runs").status());
    within(Duration::from_secs(5), Duration::from_millis(1), async || {
        let behind = cluster.places().into_iter().find(|place| of(*place) < of(leader));
        behind.map_or(Ok(()), |place| Err(format!("{place} is behind")))
    })
    .await
}

async fn put(member: Store, key: &'static str) -> Result<(), String> {
    let put = PutRequest { key: key.into(), ..PutRequest::default() };
    member.put(put, Proposal::default()).await.map(drop).map_err(|error| error.to_string())
}

/// How many keys of that name the member finds; `None` when it does not answer.
async fn count(member: Store, key: &'static str) -> Option<i64> {
    let read = member.range(RangeRequest { key: key.into(), ..RangeRequest::default() }).await;
    read.ok().map(|read| read.count)
}

/// What a follower finds of the majority's key, when it is cut off together with a leader of five.
fn read_by_the_follower(injected_bug: Option<InjectedBug>) -> Option<i64> {
    let story = async {
        let (cluster, leader, others) = settled(&Rng::new(1), 5, injected_bug).await?;
        let _closing = cluster.net.closing();
        let member = |place| cluster.member(place).expect("it runs");
        let (follower, majority) = (others[0], &others[1..]);
        for (inside, outside) in majority.iter().flat_map(|outside| [(leader, *outside), (follower, *outside)]) {
            cluster.net.cut(inside, outside);
            cluster.net.cut(outside, inside);
        }
        put(member(majority[0]), "k").await?;
        Ok(count(member(follower), "k").await)
    };
    in_simulated_time(1, false, story).expect("the story goes as it is told")
}

#[test]
fn two_of_five_serve_no_read() {
    assert_eq!(read_by_the_follower(None), None);
    assert_eq!(read_by_the_follower(Some(InjectedBug::TwoAreAQuorum)), Some(0), "the story shows the bug");
}

/// What a deposed leader finds of its successor's key, when the answers to its last entries arrive during the read.
fn read_while_late_answers_come() -> Option<i64> {
    let story = async {
        let (cluster, leader, followers) = settled(&Rng::new(1), 3, None).await?;
        let _closing = cluster.net.closing();
        let member = |place| cluster.member(place).expect("it runs");
        followers.iter().for_each(|follower| cluster.net.cut(*follower, leader));
        let mut last_write = tokio::spawn(put(member(leader), "last"));
        assert!(timeout(MOMENT, &mut last_write).await.is_err(), "no answer reaches the leader");
        until_all_keep_up(&cluster, leader, |status| status.last_index).await?;
        followers.iter().for_each(|follower| cluster.net.cut(leader, *follower));
        put(member(followers[0]), "k").await?;

        // The first answer commits the last write, and the second comes when the notice of that has been made.
        let mut read = tokio::spawn(count(member(leader), "k"));
        assert!(timeout(MOMENT, &mut read).await.is_err(), "nobody has confirmed the leader");
        cluster.net.let_answers_pass(followers[0], leader);
        last_write.await.expect("it does not panic")?;
        cluster.net.let_answers_pass(followers[1], leader);
        Ok(read.await.expect("it does not panic"))
    };
    in_simulated_time(1, false, story).expect("the story goes as it is told")
}

#[test]
fn late_answers_confirm_no_read() {
    assert_eq!(read_while_late_answers_come(), None);
}

/// Whether a new leader begins to remove its predecessor while it can send heartbeats, but no entries.
fn changes_before_its_first_commit() -> bool {
    let story = async {
        let (cluster, old_leader, _) = settled(&Rng::new(1), 3, None).await?;
        let _closing = cluster.net.closing();
        cluster.net.refuse_entries();
        cluster.crash(old_leader, Crash::Process);
        let elected = async || cluster.leader().map(drop).ok_or_else(|| "nobody leads".to_owned());
        within(Duration::from_secs(5), MOMENT, elected).await?;
        let leader = cluster.leader().and_then(|place| cluster.member(place)).ok_or("nobody leads")?;

        let mut removal = pin!(leader.member_remove(old_leader));
        assert!(timeout(Duration::from_secs(1), &mut removal).await.is_err(), "nothing can be committed");
        let has_begun = leader.status().voters_changing;

        cluster.net.heal();
        removal.await.map_err(|error| error.to_string())?;
        Ok(has_begun)
    };
    in_simulated_time(1, false, story).expect("the story goes as it is told")
}

#[test]
fn a_new_leader_commits_an_entry_before_it_changes_the_voters() {
    assert!(!changes_before_its_first_commit());
}

#[test]
fn a_follower_that_has_stopped_applying_acknowledges_no_deferred_put() {
    let story = async {
        let (cluster, leader, followers) = settled(&Rng::new(1), 3, None).await?;
        let _closing = cluster.net.closing();
        let (member, lagging) = (|place| cluster.member(place).expect("it runs"), followers[0]);
        let revision = member(leader).view().get(b"first").ok_or("the key is missing")?.mod_revision;
        let defer = async |place| member(place).put_deferred("first".into(), revision, "later".into()).await;
        assert_eq!(defer(lagging).await, Ok(true));
        // Only the stream of entries to this follower has to begin again.
        cluster.net.refuse_entries();
        cluster.net.break_between(leader, lagging);
        put(member(leader), "revocation").await?;
        assert_eq!((defer(leader).await, defer(followers[1]).await), (Ok(true), Ok(true)));
        assert!(defer(lagging).await.is_err(), "it has not applied the revocation");
        Ok(())
    };
    in_simulated_time(1, false, story).expect("the story goes as it is told");
}
