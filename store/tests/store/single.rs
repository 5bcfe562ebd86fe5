//! One member.

use std::{
    future::poll_fn,
    pin::Pin,
    time::{Duration, Instant},
};

use proto::{
    etcdserverpb::{PutRequest, kv_client::KvClient},
    healthpb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient},
};
use store::{Config, Start, StartError, Store, etcdserverpb::LeaseGrantRequest};
use testing::eventually;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{codegen::Body as _, transport::Channel};
use tower::ServiceExt as _;

use crate::cluster::{Cluster, begin, get, put, until};

#[tokio::test(flavor = "multi_thread")]
async fn what_was_written_survives_a_stop_and_a_crash() {
    let mut cluster = Cluster::new();
    let started = Instant::now();
    cluster.init().await;
    println!("started and wrote in {:?}", started.elapsed());
    for round in 0..3 {
        for i in 0..50 {
            put(cluster.store(1), &format!("k{i}"), &format!("{round}.{i}")).await.unwrap();
        }
        let before = cluster.store(1).view();
        if round == 1 {
            cluster.nodes.get_mut(&1).unwrap().store.take().unwrap().shutdown().await;
        } else {
            cluster.kill(1).await;
        }
        let started = Instant::now();
        cluster.restart(1).await;
        let store = cluster.store(1);
        assert_eq!(get(store, "k7").await.unwrap(), Some(format!("{round}.7")));
        println!("restarted and read in {:?}", started.elapsed());
        assert_eq!((store.view().revision(), store.view().hash()), (before.revision(), before.hash()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_used_by_its_own_member_only() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let config = cluster.nodes[&1].config.clone();
    cluster.kill(1).await;
    let refused = async |config: Config| match begin(config).await {
        Ok(_) => panic!("must be refused"),
        Err(error) => error.to_string(),
    };
    assert!(refused(config.clone()).await.contains("is not empty"));
    assert!(refused(Config { start: Start::Join, ..config.clone() }).await.contains("is not empty"));
    let other = Config { start: Start::Restart, member_id: 2, tls: cluster.authority.member(2), ..config.clone() };
    assert!(refused(other).await.contains("belongs to member 0000000000000001"));
    let wrong_certificate = Config { tls: cluster.authority.member(2), ..config.clone() };
    assert!(refused(wrong_certificate).await.contains("/member/0000000000000001"));
    let empty = tempfile::tempdir().unwrap();
    let nothing = Config { dir: empty.path().to_path_buf(), start: Start::Restart, ..config.clone() };
    assert!(refused(nothing).await.contains("holds no member"));
    let port = eventually(Duration::from_secs(10), async || std::net::TcpListener::bind(config.peer_listen)).await;
    let taken = Store::start(Config { start: Start::Restart, ..config }).await;
    assert!(matches!(taken, Err(StartError::Listen { .. })));
    drop(port);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_unless_it_is_renewed() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let store = cluster.store(1);
    let grant = |ttl| store.lease_grant(LeaseGrantRequest { id: 0, ttl });
    let (kept, left) = (grant(1).await.unwrap().id, grant(1).await.unwrap().id);
    assert_ne!(kept, left);
    let started = Instant::now();
    until(async || {
        assert_eq!(store.lease_keep_alive(kept).await.unwrap().ttl, 1);
        store.view().lease(left).is_none()
    })
    .await;
    assert!(started.elapsed() >= Duration::from_millis(800), "not before its time");
    assert!(store.view().lease(kept).is_some());
    assert_eq!(store.lease_keep_alive(left).await.unwrap().ttl, 0);
    store.lease_revoke(kept).await.unwrap();
    assert!(store.leases().await.unwrap().leases.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_replaced_while_it_runs() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let store = cluster.store(1);
    assert!(store.replace_certificate(&cluster.authority.member(2)).is_err(), "another member's");
    let before = cluster.authority.certificate_of(cluster.nodes[&1].config.client_listen).await;
    store.replace_certificate(&cluster.authority.member(1)).unwrap();
    assert_ne!(cluster.authority.certificate_of(cluster.nodes[&1].config.client_listen).await, before);
    put(store, "still", "here").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_the_names_dashboards_expect() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    until(async || cluster.store(1).has_quorum()).await;
    let mut registry = prometheus_client::registry::Registry::default();
    cluster.store(1).register_metrics(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let lines = [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_server_proposals_applied_total",
        "etcd_server_proposals_failed_total 0",
        "etcd_disk_wal_fsync_duration_seconds_bucket",
        "kontiki_store_authority_end_seconds ",
        "etcd_mvcc_put_total 1\n",
        "etcd_debugging_mvcc_put_total 1\n",
        "etcd_debugging_mvcc_keys_total 1\n",
        "etcd_debugging_mvcc_watcher_total 0\n",
    ];
    for line in lines {
        assert!(text.contains(line), "{line} in\n{text}");
    }
    assert!(!text.contains("etcd_server_leader_changes_seen_total 0"), "{text}");
}

/// What the member answers to a plain request.
async fn fetch(channel: &Channel, path: &str) -> (u16, String) {
    let request = http::Request::get(path).body(tonic::body::Body::empty()).unwrap();
    let response = channel.clone().oneshot(request).await.unwrap();
    let (status, mut body, mut text) = (response.status().as_u16(), response.into_body(), Vec::new());
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        if let Some(data) = frame.unwrap().data_ref() {
            text.extend_from_slice(data);
        }
    }
    (status, String::from_utf8(text).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring_made_for_etcd_finds_what_it_asks_for() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    until(async || cluster.store(1).has_quorum()).await;
    let healthy = (200, r#"{"health":"true","reason":""}"#.to_owned());
    let channel = cluster.channel(1).await;
    assert_eq!(fetch(&channel, "/health").await, healthy);
    let (status, metrics) = fetch(&channel, "/metrics").await;
    assert!(status == 200 && metrics.contains("etcd_server_has_leader 1"), "{metrics}");
    let mut health = HealthClient::new(channel);
    let serving = health.check(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(serving.status(), ServingStatus::Serving);
    let mut states = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(states.message().await.unwrap().unwrap().status(), ServingStatus::Serving);

    let tls = cluster.authority.member(2);
    cluster.start_node(2, Start::Join, tls).await;
    let alone = cluster.channel(2).await;
    assert_eq!(fetch(&alone, "/health").await, (503, r#"{"health":"false","reason":"RAFT NO LEADER"}"#.to_owned()));
    assert_eq!(fetch(&alone, "/health?exclude=NOSPACE&serializable=true").await, healthy);
}

/// What the queries of etcd's own dashboard and alerts select, with the labels they name; `docs/reference/etcd-api.md` says what is
/// left out.
const QUERIED: &[(&str, &[&str])] = &[
    ("etcd_server_has_leader", &[]),
    ("etcd_server_leader_changes_seen_total", &[]),
    ("etcd_server_proposals_failed_total", &[]),
    ("etcd_server_proposals_pending", &[]),
    ("etcd_server_proposals_committed_total", &[]),
    ("etcd_server_proposals_applied_total", &[]),
    ("etcd_server_quota_backend_bytes", &[]),
    ("etcd_mvcc_db_total_size_in_bytes", &[]),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", &[]),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", &["le="]),
    ("etcd_network_peer_round_trip_time_seconds_bucket", &["To=\"2\"", "le="]),
    ("etcd_network_peer_received_bytes_total", &[]),
    ("etcd_network_peer_sent_bytes_total", &[]),
    ("etcd_network_client_grpc_received_bytes_total", &[]),
    ("etcd_network_client_grpc_sent_bytes_total", &[]),
    ("grpc_server_started_total", &["grpc_type=\"unary\"", "grpc_method=\"Put\""]),
    ("grpc_server_started_total", &["grpc_type=\"bidi_stream\"", "grpc_service=\"etcdserverpb.Watch\""]),
    ("grpc_server_handled_total", &["grpc_type=\"unary\"", "grpc_method=\"Put\"", "grpc_code=\"OK\""]),
    ("grpc_server_handled_total", &["grpc_type=\"bidi_stream\"", "grpc_service=\"etcdserverpb.Lease\""]),
    ("grpc_server_handled_total", &["grpc_method=\"Put\"", "grpc_code=\"InvalidArgument\""]),
    ("grpc_server_handling_seconds_bucket", &["grpc_type=\"unary\"", "grpc_method=\"Put\"", "le="]),
    ("process_resident_memory_bytes", &[]),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_queries_of_etcds_dashboard_and_alerts_find_something() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    cluster.join(2).await;
    let channel = cluster.channel(1).await;
    let mut kv = KvClient::new(channel.clone());
    kv.put(PutRequest { key: "k".into(), ..PutRequest::default() }).await.unwrap();
    kv.put(PutRequest::default()).await.unwrap_err();
    // Members probe each other once a second.
    let find = async |queried: &[(&str, &[&str])]| {
        eventually(Duration::from_secs(60), async || {
            let (_, metrics) = fetch(&channel, "/metrics").await;
            let answers = |(name, labels): &&(&str, &[&str])| {
                let selected = |line: &str| line.starts_with(name) && labels.iter().all(|label| line.contains(label));
                metrics.lines().any(selected)
            };
            let missing: Vec<_> = queried.iter().filter(|query| !answers(query)).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} in\n{metrics}")) }
        })
        .await;
    };
    find(QUERIED).await;
    cluster.kill(2).await;
    find(&[("etcd_network_peer_sent_failures_total", &["To=\"2\""])]).await;
}

/// Anybody who reaches the port can do this, without a certificate.
#[tokio::test(flavor = "multi_thread")]
async fn connections_that_say_nothing_keep_nobody_out() {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let (address, client) = (cluster.nodes[&1].config.client_listen, cluster.authority.client("client"));
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    // Each of them may take five seconds.
    let served = tokio::time::timeout(Duration::from_secs(3), cluster.authority.connects(&client, address)).await;
    assert_eq!(served, Ok(true));
    let first = tokio::time::timeout(Duration::from_secs(3), silent[0].read_u8()).await;
    assert!(first.unwrap().is_err(), "the oldest is let go");

    // Nor do those that fall silent once the server has done its part. More than twice as many as may shake hands at
    // once would keep everybody else out for ten seconds.
    silent.clear();
    let hello = cluster.authority.hello();
    for _ in 0..300 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&hello).await.unwrap();
        silent.push(stream);
    }
    let served = tokio::time::timeout(Duration::from_secs(8), cluster.authority.connects(&client, address)).await;
    assert_eq!(served, Ok(true));
}
