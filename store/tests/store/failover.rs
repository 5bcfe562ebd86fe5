//! Leader failover.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use store::{
    Error, Proposal,
    etcdserverpb::{
        Compare, LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RequestOp, TxnRequest, compare, request_op,
    },
};
use tokio::task::JoinSet;

use crate::cluster::{Cluster, put, put_within, until};

#[tokio::test(flavor = "multi_thread")]
async fn writes_go_on_when_the_leader_dies() {
    let mut cluster = Cluster::three().await;
    let mut gaps = Vec::new();
    for round in 0..5 {
        let leader = cluster.leader().await;
        let survivor = cluster.store(1 + leader % 3).clone();
        let mut last = Instant::now();
        put(&survivor, "beat", "0").await.unwrap();
        cluster.kill(leader).await;
        let mut gap = Duration::ZERO;
        let end = Instant::now() + Duration::from_secs(2);
        while Instant::now() < end {
            put_within(&survivor, "beat", &format!("{round}"), Duration::from_secs(5)).await.unwrap();
            gap = gap.max(last.elapsed());
            last = Instant::now();
        }
        gaps.push(gap);
        cluster.restart(leader).await;
        cluster.until_equal().await;
    }
    println!("longest time without an acknowledged write, per leader killed: {gaps:?}");
    assert!(gaps.iter().all(|gap| *gap < Duration::from_secs(3)), "{gaps:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_first() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let survivor = cluster.store(1 + leader % 3).clone();
    let stopping = cluster.nodes.get_mut(&leader).unwrap().store.take().unwrap();
    let started = Instant::now();
    stopping.shutdown().await;
    put(&survivor, "after", "stop").await.unwrap();
    assert!(survivor.leadership().borrow().leader.is_some_and(|now| now != leader));
    println!("stopped, handed over and wrote in {:?}", started.elapsed());
    cluster.restart(leader).await;
    cluster.until_equal().await;
}

/// Appends `item` to a list exactly once: with a compare it would fail when applied twice, so the list is plain keys and a
/// counter that every transaction raises by rewriting it.
fn count_up(item: &str, expected_version: i64) -> TxnRequest {
    let put = |key: String| RequestOp {
        request: Some(request_op::Request::RequestPut(PutRequest {
            key: key.into(),
            value: "x".into(),
            ..PutRequest::default()
        })),
    };
    TxnRequest {
        compare: vec![Compare {
            result: compare::CompareResult::Equal.into(),
            target: compare::CompareTarget::Version.into(),
            key: item.to_owned().into(),
            target_union: Some(compare::TargetUnion::Version(expected_version)),
            ..Compare::default()
        }],
        success: vec![put(item.to_owned())],
        failure: vec![put(format!("twice/{item}"))],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_is_applied_once_while_leaders_change() {
    let mut cluster = Cluster::three().await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for (writer, id) in (0..12).zip([1, 2, 3].into_iter().cycle()) {
        let (store, stop) = (cluster.store(id).clone(), stop.clone());
        writers.spawn(async move {
            let (mut acknowledged, mut unknown) = (Vec::new(), BTreeSet::new());
            for i in 0.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let key = format!("w{writer}/{i}");
                match store.txn(count_up(&key, 0), Proposal::default()).await {
                    Ok(response) => {
                        assert!(response.succeeded, "{key} was applied twice");
                        acknowledged.push(key);
                    }
                    Err(Error::Stopped) => break,
                    Err(_) => drop(unknown.insert(key)),
                }
            }
            (acknowledged, unknown)
        });
    }
    for _ in 0..3 {
        let leader = cluster.leader().await;
        let next = 1 + leader % 3;
        // A loaded machine may need more than one attempt.
        until(async || cluster.store(next).move_leader(next).await.is_ok()).await;
    }
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    stop.store(true, Ordering::Relaxed);
    cluster.restart(leader).await;
    let written: Vec<_> = writers.join_all().await;
    cluster.until_equal().await;
    let view = cluster.store(leader).view();
    let mut count = 0;
    for (acknowledged, unknown) in written {
        count += acknowledged.len();
        for key in acknowledged {
            assert_eq!(view.get(key.as_bytes()).map(|kv| kv.version), Some(1), "{key}");
        }
        assert!(unknown.len() < 50, "most outcomes are known: {unknown:?}");
    }
    assert_eq!(view.count(b"twice/"), 0);
    println!("{count} transactions acknowledged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_kept_alive_at_any_member_and_outlives_the_leader() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let id = cluster.store(leader).lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await.unwrap().id;
    let held = PutRequest { key: "held".into(), lease: id, ..PutRequest::default() };
    cluster.store(leader).put(held, Proposal::default()).await.unwrap();
    cluster.kill(leader).await;
    for store in cluster.running() {
        assert_eq!(store.lease_keep_alive(id).await.unwrap().ttl, 60);
        let left = store.lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await.unwrap();
        assert!(left.ttl > 40 && left.keys == ["held"], "{left:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fixed_lease_expires_although_no_leader_lasts() {
    let cluster = Cluster::three().await;
    let store = cluster.store(1);
    let asked = Instant::now();
    let fixed = store.lease_grant_fixed(5).await.unwrap();
    let renewable = store.lease_grant(LeaseGrantRequest { ttl: 5, id: 0 }).await.unwrap().id;
    let reserved = store.lease_grant(LeaseGrantRequest { ttl: 5, id: fixed ^ 1 }).await;
    assert!(matches!(reserved, Err(Error::Invalid(_))), "{reserved:?}");

    until(async || {
        store.lease_keep_alive(renewable).await.unwrap();
        cluster.swap_leader().await;
        store.view().lease(fixed).is_none()
    })
    .await;
    assert!(asked.elapsed() > Duration::from_secs(5), "after {:?}", asked.elapsed());
    assert!(store.view().lease(renewable).is_some());
}
