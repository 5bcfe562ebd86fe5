//! Membership changes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use proto::etcdserverpb::{
    MemberAddRequest, MemberRemoveRequest, SnapshotRequest, cluster_client::ClusterClient,
    maintenance_client::MaintenanceClient,
};
use store::{Config, Error, Limits, RemovalReason, Start, Store};
use testing::free_address;

use crate::cluster::{Cluster, Node, get, put, put_within, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_second_member_serves_while_it_waits_for_a_third() {
    let mut cluster = Cluster::new();
    cluster.init_with_learner().await;
    until(async || cluster.store(2).members().len() == 2).await;
    cluster.until_equal().await;
    cluster.until_voters(1).await;
    assert_eq!(get(cluster.store(2), "init").await.unwrap().as_deref(), Some("1"), "a learner reads");
    put(cluster.store(2), "from", "learner").await.unwrap();
    cluster.join(3).await;
    cluster.until_voters(3).await;
    for id in 1..=3 {
        put(cluster.store(id), &format!("by{id}"), "x").await.unwrap();
        for reader in 1..=3 {
            assert_eq!(get(cluster.store(reader), &format!("by{id}")).await.unwrap().as_deref(), Some("x"));
        }
    }
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_by_hand_ends_the_wait_but_gives_no_needless_vote() {
    let mut cluster = Cluster::new();
    cluster.init_with_learner().await;
    until(async || cluster.store(2).member_promote(2).await.is_ok()).await;
    cluster.until_voters(2).await;

    cluster.join(3).await;
    cluster.until_voters(3).await;
    cluster.join(4).await;
    until(async || cluster.store(1).member_promote(4).await == Err(Error::VoteNotNeeded)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_is_promoted_by_hand_takes_another_one_with_it() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    cluster.join(2).await;
    cluster.join(3).await;
    // On a busy machine the leader may have come first.
    until(async || matches!(cluster.store(1).member_promote(3).await, Ok(()) | Err(Error::MemberNotLearner))).await;
    assert!(cluster.store(1).members().iter().all(|member| !member.learner));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_answers_a_change_of_the_members_with_what_it_has_made_of_them() {
    let mut cluster = Cluster::new();
    cluster.init_with_learner().await;
    let mut client = ClusterClient::new(cluster.channel(2).await);
    // The only voter commits without it, so each answer races with the news.
    for port in 1..20 {
        let peer_urls = vec![format!("https://127.0.0.1:{port}")];
        let added = client.member_add(MemberAddRequest { peer_urls, is_learner: true }).await.unwrap().into_inner();
        let member = added.member.unwrap();
        assert!(added.members.contains(&member), "{:?}", added.members);
        let removed = client.member_remove(MemberRemoveRequest { id: member.id }).await.unwrap().into_inner();
        assert_eq!(removed.members.len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_lists_its_own_change_of_the_members_as_soon_as_the_call_returns() {
    let mut cluster = Cluster::new();
    cluster.init_with_learner().await;
    let learner = cluster.store(2);

    // The only voter commits without the learner, so each response races with the replication.
    for id in 10..40 {
        let urls = vec![format!("https://127.0.0.1:{id}")];
        learner.member_add(id, format!("m{id}"), urls.clone(), urls).await.unwrap();
        assert_eq!(learner.members().len(), 3);
        learner.member_remove(id).await.unwrap();
        assert_eq!(learner.members().len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_on_request_and_members_leave() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let next = 1 + leader % 3;
    let asked = 1 + next % 3;
    cluster.store(asked).move_leader(next).await.unwrap();
    assert_eq!(cluster.leader().await, next);
    assert_eq!(cluster.store(asked).move_leader(99).await, Err(Error::BadLeaderTransferee));
    cluster.store(asked).member_remove(leader).await.unwrap();
    cluster.kill(leader).await;
    put(cluster.store(next), "after", "removal").await.unwrap();
    assert_eq!(cluster.store(asked).member_remove(leader).await, Err(Error::MemberNotFound));
    assert_eq!(cluster.store(asked).members().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_not_given_to_a_member_that_is_gone() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let (gone, asked) = (1 + leader % 3, 1 + (1 + leader % 3) % 3);
    cluster.kill(gone).await;
    assert_eq!(cluster.store(asked).move_leader(gone).await, Err(Error::BadLeaderTransferee));
    put(cluster.store(asked), "goes", "on").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_repeated_is_not_done_before_it_is_committed() {
    const SOON: Duration = Duration::from_secs(1);
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for other in &others {
        cluster.kill(*other).await;
    }
    // Nobody else has it in the log, and nobody will before the others are back.
    for _ in 0..2 {
        let urls = || vec!["https://127.0.0.1:1".to_owned()];
        let added = cluster.store(leader).member_add(9, "nine".to_owned(), urls(), urls());
        assert!(tokio::time::timeout(SOON, added).await.is_err(), "it was said to be done");
    }
    for other in others {
        cluster.restart(other).await;
    }
    until(async || cluster.running().all(|store| store.members().len() == 4)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_is_repeated_is_not_denied_before_it_is_committed() {
    const SOON: Duration = Duration::from_secs(1);
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let urls = || vec!["https://127.0.0.1:1".to_owned()];
    cluster.store(leader).member_add(9, "nine".to_owned(), urls(), urls()).await.unwrap();
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for other in &others {
        cluster.kill(*other).await;
    }
    for _ in 0..2 {
        let removed = cluster.store(leader).member_remove(9);
        assert!(tokio::time::timeout(SOON, removed).await.is_err(), "it was said that there is no such member");
    }
    for other in others {
        cluster.restart(other).await;
    }
    until(async || cluster.running().all(|store| store.members().len() == 3)).await;
    let gone = cluster.store(leader).member_remove(9).await;
    assert!(matches!(gone, Err(Error::MemberNotFound)), "{gone:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_fell_behind_the_log_gets_a_snapshot() {
    let mut cluster = Cluster::new();
    cluster.limits =
        Limits { checkpoint_bytes: 1 << 20, log_bytes_max: 256 << 10, log_bytes_keep: 32 << 10, ..Limits::default() };
    cluster.init().await;
    cluster.join(2).await;
    cluster.join(3).await;
    cluster.until_voters(3).await;
    let leader = cluster.leader().await;
    let behind = 1 + leader % 3;
    cluster.kill(behind).await;
    let value = "v".repeat(4000);
    for i in 0..200 {
        put(cluster.store(leader), &format!("k{}", i % 20), &value).await.unwrap();
    }
    // Less than was written since: what the other one lacks is gone.
    until(async || cluster.store(leader).status().log_bytes < 700_000).await;
    cluster.restart(behind).await;
    cluster.until_equal().await;
    put(cluster.store(behind), "back", "again").await.unwrap();
    // What came as a snapshot is there after the next crash, too.
    cluster.kill(behind).await;
    cluster.restart(behind).await;
    cluster.until_equal().await;
    assert_eq!(get(cluster.store(behind), "k7").await.unwrap(), Some(value));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_start_again_in_any_order_and_from_new_addresses() {
    let mut cluster = Cluster::three().await;
    put(cluster.store(1), "before", "the stop").await.unwrap();
    for id in [1, 2, 3] {
        cluster.kill(id).await;
    }
    cluster.restart(3).await;
    cluster.restart(1).await;
    assert_eq!(get(cluster.store(3), "before").await.unwrap().as_deref(), Some("the stop"));
    cluster.move_to_new_addresses(2);
    cluster.restart(2).await;
    let url = cluster.nodes[&2].config.peer_url.clone();
    let known = |store: &store::Store| store.members().iter().any(|member| member.peer_urls == [url.clone()]);
    until(async || cluster.running().all(known)).await;
    cluster.until_equal().await;
    put(cluster.store(2), "after", "the move").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_moved_while_nobody_led_is_found() {
    let mut cluster = Cluster::three().await;
    let (moved, stays, gone) = (1, 2, 3);
    cluster.kill(moved).await;
    put(cluster.store(stays), "before", "the move").await.unwrap();
    for id in [stays, gone] {
        cluster.kill(id).await;
    }
    cluster.move_to_new_addresses(moved);
    for id in [moved, stays] {
        cluster.restart(id).await;
    }
    // Only the one that stays can be elected, as it has more of the log: it has to reach the one that has moved.
    until(async || put(cluster.store(stays), "after", "the move").await.is_ok()).await;
    let url = cluster.nodes[&moved].config.peer_url.clone();
    let known = |store: &Store| store.members().iter().any(|member| member.peer_urls == [url.clone()]);
    until(async || cluster.running().all(known)).await;
    cluster.until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_have_all_moved_are_told_where_the_others_are() {
    let mut cluster = Cluster::three().await;
    put(cluster.store(1), "before", "the move").await.unwrap();
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        cluster.move_to_new_addresses(id);
        cluster.restart(id).await;
    }
    let lost = put_within(cluster.store(1), "during", "the move", Duration::from_secs(1)).await;
    assert!(lost.is_err(), "each knows only where the others were");
    let address = |node: &Node| (node.config.name.clone(), node.config.peer_url.clone());
    let addresses: BTreeMap<_, _> = cluster.nodes.values().map(address).collect();
    for store in cluster.running() {
        store.look_for(addresses.clone());
    }
    until(async || put(cluster.store(1), "after", "the move").await.is_ok()).await;
    let knows = |store: &Store| store.members().iter().all(|m| m.peer_urls == [addresses[&m.name].clone()]);
    until(async || cluster.running().all(knows)).await;
    cluster.until_equal().await;
    assert_eq!(get(cluster.store(2), "before").await.unwrap().as_deref(), Some("the move"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_added_at_a_wrong_address_is_found() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let leader = cluster.nodes[&1].config.clone();
    let elsewhere = format!("https://{}", free_address());
    cluster.store(1).member_add(2, "m2".into(), vec![elsewhere], vec![]).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let config =
        Config { introduced: [(leader.member_id, leader.peer_url)].into(), ..cluster.config(2, Start::Join, &dir) };
    let url = config.peer_url.clone();
    let store = Store::start(config).await.unwrap();
    let knows = |store: &Store| store.members().iter().any(|member| member.peer_urls == [url.clone()]);
    until(async || knows(&store) && knows(cluster.store(1))).await;
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_removed_before_it_was_told_of_anything_stops() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let leader = cluster.nodes[&1].config.clone();
    let dir = tempfile::tempdir().unwrap();
    // Nobody listens where the leader looks for it, and where it says that it is.
    let elsewhere = format!("https://{}", free_address());
    let config = Config {
        introduced: [(leader.member_id, leader.peer_url)].into(),
        peer_url: elsewhere.clone(),
        ..cluster.config(2, Start::Join, &dir)
    };
    cluster.store(1).member_add(2, "m2".into(), vec![elsewhere], vec![]).await.unwrap();
    let store = Store::start(config).await.unwrap();
    let early = tokio::time::timeout(Duration::from_secs(4), store.stopped()).await;
    assert!(early.is_err(), "as long as it belongs to the cluster it waits");
    assert_eq!(store.members(), []);
    cluster.store(1).member_remove(2).await.unwrap();
    tokio::time::timeout(Duration::from_secs(10), store.stopped()).await.unwrap();
    assert_eq!(store.removal_reason(), Some(RemovalReason::Removed));
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_else_gets_in() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    // A member whose certificate names another than the one that was added is not talked to.
    let other = Cluster::new();
    cluster.start_node(2, Start::Join, other.authority.member(2)).await;
    let config = cluster.nodes[&2].config.clone();
    cluster.store(1).member_add(2, config.name, vec![config.peer_url], vec![config.client_url]).await.unwrap();
    cluster.start_node(3, Start::Join, cluster.authority.member(3)).await;
    let config = cluster.nodes[&3].config.clone();
    // Number 3 answers where number 4 is expected.
    cluster.store(1).member_add(4, config.name, vec![config.peer_url], vec![config.client_url]).await.unwrap();
    for _ in 0..20 {
        put(cluster.store(1), "k", "v").await.unwrap();
    }
    assert_eq!(cluster.store(2).members(), []);
    assert_eq!(cluster.store(3).members(), []);
    // The members' port is not for clients.
    let client = cluster.authority.client("test");
    assert!(cluster.authority.connects(&client, cluster.nodes[&1].config.client_listen).await);
    assert!(!cluster.authority.connects(&client, cluster.nodes[&1].config.peer_listen).await);
    let stranger = cluster.authority.issue("kontiki://00000000000000ff/client/test");
    assert!(!cluster.authority.connects(&stranger, cluster.nodes[&1].config.client_listen).await);
    // A certificate that was signed by hand, as for any etcd, is a client's.
    let by_hand = cluster.authority.issue("https://backup.example/");
    assert!(cluster.authority.connects(&by_hand, cluster.nodes[&1].config.client_listen).await);
    assert!(!cluster.authority.connects(&by_hand, cluster.nodes[&1].config.peer_listen).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_learns_of_it_and_stops() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let (gone, absent) = (1 + leader % 3, 1 + (1 + leader % 3) % 3);
    cluster.store(leader).member_remove(gone).await.unwrap();
    tokio::time::timeout(Duration::from_secs(30), cluster.store(gone).stopped()).await.unwrap();
    assert_eq!(cluster.store(gone).removal_reason(), Some(RemovalReason::Removed));
    cluster.kill(gone).await;
    cluster.until_voters(2).await;
    cluster.join(4).await;
    cluster.until_voters(3).await;
    cluster.kill(absent).await;
    put(cluster.store(leader), "goes", "on").await.unwrap();
    // One that was removed while it was away learns of it at its next start.
    cluster.store(leader).member_remove(absent).await.unwrap();
    cluster.restart(absent).await;
    tokio::time::timeout(Duration::from_secs(30), cluster.store(absent).stopped()).await.unwrap();
    assert_eq!(cluster.store(absent).removal_reason(), Some(RemovalReason::Removed));
    assert_eq!(cluster.store(leader).removal_reason(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_learns_of_it_under_a_leader_that_it_has_never_heard_of() {
    let mut cluster = Cluster::three().await;
    cluster.kill(3).await;
    cluster.store(1).member_remove(3).await.unwrap();
    cluster.join(4).await;
    cluster.until_voters(3).await;
    until(async || cluster.store(cluster.leader().await).move_leader(4).await.is_ok()).await;
    cluster.restart(3).await;
    until(async || cluster.store(3).removal_reason() == Some(RemovalReason::Removed)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_of_two_members_can_leave() {
    let mut cluster = Cluster::new();
    cluster.timing.second_voter = Duration::from_hours(1);
    cluster.init().await;
    // One after the other, until no machine is left that was there at first.
    for gone in 1..=2 {
        let heir = gone + 1;
        cluster.join(heir).await;
        cluster.until_equal().await;
        cluster.store(gone).member_remove(gone).await.unwrap();
        tokio::time::timeout(Duration::from_secs(30), cluster.store(gone).stopped()).await.unwrap();
        assert_eq!(cluster.store(gone).removal_reason(), Some(RemovalReason::Removed));
        cluster.kill(gone).await;
        put(cluster.store(heir), "goes", "on").await.unwrap();
        let members = cluster.store(heir).members();
        assert!(matches!(&members[..], [member] if member.id == heir && !member.learner), "{members:?}");
        assert_eq!(get(cluster.store(heir), "init").await.unwrap().as_deref(), Some("1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_takes_the_place_of_a_lost_voter_and_not_before_it_is_lost() {
    let mut cluster = Cluster::new();
    cluster.timing.voter_lost = Duration::from_secs(5);
    cluster.init().await;
    for id in 2..=3 {
        cluster.join(id).await;
    }
    cluster.until_voters(3).await;
    let leader = cluster.leader().await;
    let lost = 1 + leader % 3;
    cluster.kill(lost).await;
    let silent_since = Instant::now();
    cluster.join(4).await;
    let votes = |store: &store::Store, id: u64| store.members().iter().any(|member| member.id == id && !member.learner);
    until(async || votes(cluster.store(leader), 4)).await;
    assert!(silent_since.elapsed() > Duration::from_secs(5), "after {:?}", silent_since.elapsed());
    cluster.until_voters(3).await;
    assert!(cluster.store(leader).members().iter().any(|member| member.id == lost && member.learner));
    // One more may be lost now.
    let other = cluster.running().map(|store| store.status().member_id).find(|id| *id != leader && *id != 4).unwrap();
    cluster.kill(other).await;
    put(cluster.store(4), "still", "a quorum").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_voter_is_replaced_although_no_leader_lasts() {
    let mut cluster = Cluster::new();
    cluster.timing.voter_lost = Duration::from_secs(5);
    cluster.init().await;
    for id in 2..=3 {
        cluster.join(id).await;
    }
    cluster.until_voters(3).await;
    cluster.kill(3).await;
    let silent_since = Instant::now();
    cluster.join(4).await;

    until(async || {
        cluster.swap_leader().await;
        cluster.store(1).members().iter().any(|member| member.id == 4 && !member.learner)
    })
    .await;
    assert!(silent_since.elapsed() > Duration::from_secs(5), "after {:?}", silent_since.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lost_its_data_takes_its_own_place() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let previous = 1 + leader % 3;
    let url = cluster.nodes[&previous].config.peer_url.clone();
    let member = |id: u64, learner: bool| store::Member {
        id,
        name: "back".into(),
        peer_urls: vec![url.clone()],
        client_urls: vec![url.clone()],
        learner,
        tie_breaker: false,
    };
    let options = store::JoinOptions { replaces: Some(previous), feature_level: Some(store::command::FEATURE_LEVEL) };
    let refused = cluster.store(leader).member_join(member(9, true), options).await;
    assert_eq!(refused, Err(Error::PeerUrlExists), "somebody answers there");
    cluster.kill(previous).await;
    let addresses = cluster.nodes[&previous].config.clone();
    cluster.start_node_at(9, &addresses).await;
    cluster.store(leader).member_join(member(9, true), options).await.unwrap();
    cluster.until_voters(3).await;
    until(async || cluster.store(leader).members().iter().all(|member| member.id != previous)).await;
    // The others commit without it.
    until(async || cluster.store(9).members().iter().any(|member| member.id == 9 && !member.learner)).await;
    put(cluster.store(9), "by", "nine").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_so_that_writers_hardly_notice() {
    let mut gaps = Vec::new();
    for _ in 0..3 {
        let mut cluster = Cluster::three().await;
        let leader = cluster.leader().await;
        let writer = cluster.store(1 + leader % 3).clone();
        let (stop, mut stopped) = tokio::sync::oneshot::channel();
        let writing = tokio::spawn(async move {
            let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
            while stopped.try_recv().is_err() {
                put(&writer, "k", "v").await.unwrap();
                longest = longest.max(last.elapsed());
                last = Instant::now();
            }
            longest
        });
        put(cluster.store(leader), "before", "the stop").await.unwrap();
        let store = cluster.nodes.get_mut(&leader).unwrap().store.take().unwrap();
        store.shutdown().await;
        put(cluster.running().next().unwrap(), "after", "the stop").await.unwrap();
        stop.send(()).unwrap();
        gaps.push(writing.await.unwrap());
    }
    gaps.sort();
    // Printed for those who measure; a busy machine may be slower than the promise, an election never this fast.
    eprintln!("gaps at a graceful stop: {gaps:?}");
    assert!(gaps[0] < Duration::from_millis(200), "{gaps:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_that_no_quorum_has_confirmed_is_no_snapshot() {
    let mut cluster = Cluster::new();
    let tls = cluster.authority.member(1);
    cluster.start_node(1, Start::Join, tls).await;
    let mut client = MaintenanceClient::new(cluster.channel(1).await);
    let refused = client.snapshot(SnapshotRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unavailable, "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_reports_that_it_has_no_leader() {
    let mut cluster = Cluster::three().await;
    let survivor = cluster.leader().await;
    let mut registry = prometheus_client::registry::Registry::default();
    cluster.store(survivor).register_metrics(&mut registry);
    let shows = |line: &str| {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text.contains(line)
    };
    until(async || shows("etcd_server_has_leader 1")).await;
    for id in (1..=3).filter(|id| *id != survivor) {
        cluster.kill(id).await;
    }
    until(async || shows("etcd_server_has_leader 0")).await;
}
