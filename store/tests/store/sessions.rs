//! Writes with a request ID are applied exactly once.

use std::time::Duration;

use futures_util::future::try_join_all;
use store::{Error, Proposal, RequestId, Store, etcdserverpb::PutRequest};

use crate::cluster::{Cluster, put, until};

/// The revision of the write.
async fn write(store: &Store, session: u64, sequence: u64) -> Result<i64, Error> {
    let put = PutRequest { key: session.to_string().into(), ..PutRequest::default() };
    let proposal =
        Proposal { request_id: Some(RequestId { session, sequence, acknowledged_below: 0 }), ..Proposal::default() };
    Ok(store.put(put, proposal).await?.header.unwrap().revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_gets_its_first_answer_after_many_others_have_written() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let store = cluster.store(1);
    let first = write(store, 1, 1).await.unwrap();
    try_join_all((2..400).map(|session| write(store, session, 1))).await.unwrap();
    assert_eq!(write(store, 1, 1).await, Ok(first));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_ends_an_idle_session_and_its_write_is_still_not_applied_again() {
    let mut cluster = Cluster::new();
    cluster.timing.session_idle = Duration::from_millis(200);
    cluster.init().await;
    let first = write(cluster.store(1), 1, 1).await.unwrap();
    until(async || write(cluster.store(1), 1, 1).await != Ok(first)).await;
    cluster.store(1).shutdown().await;
    cluster.kill(1).await;
    cluster.restart(1).await;
    assert_eq!(write(cluster.store(1), 1, 1).await, Err(Error::AnswerForgotten));
    assert_eq!(write(cluster.store(1), 1, 2).await, Ok(first + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_gets_its_first_answer_while_there_is_no_space_for_new_ones() {
    let mut cluster = Cluster::new();
    cluster.limits.quota_bytes = 10_000;
    cluster.init().await;
    let store = cluster.store(1);
    let first = write(store, 1, 1).await.unwrap();
    put(store, "large", &"x".repeat(20_000)).await.unwrap();
    until(async || !store.view().alarms().is_empty()).await;
    assert_eq!((write(store, 1, 1).await, write(store, 1, 2).await), (Ok(first), Err(Error::NoSpace)));
}
