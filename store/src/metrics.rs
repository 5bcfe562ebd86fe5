//! Prometheus metrics under etcd's names, collected at scrape time.
//!
//! `docs/reference/etcd-api.md` says which of etcd's metrics there are, and why some are not.

use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

use crate::{
    member::{Inner, store::Store},
    service::Calls,
    state_machine::operations::Operations,
    transport::traffic::{BETWEEN_MEMBERS, WITH_CLIENTS},
};

mod process;

use process::Process;

impl Store {
    /// Adds this member's metrics, under etcd's names.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let replica = &self.inner.replica;
        let help = "Latency of the log's fsync calls";
        registry.register("etcd_disk_wal_fsync_duration_seconds", help, replica.wal.fsync_histogram());
        replica.peers.rtt_samples.register(registry);
        registry.register_collector(Box::new(Member(Arc::downgrade(&self.inner))));
        registry.register_collector(Box::new(Calls));
        registry.register_collector(Box::new(Process));
    }

    /// The files that this member has found damaged, each with whether it is repaired. Those that are stay for ten minutes.
    pub fn damaged_files(&self) -> Vec<(PathBuf, bool)> {
        let findings = self.inner.persistence.findings.lock();
        findings.files.iter().map(|(path, repaired)| (path.clone(), repaired.is_some())).collect()
    }
}

#[derive(Debug)]
struct Member(Weak<Inner>);

impl Collector for Member {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(store) = self.0.upgrade() else { return Ok(()) };
        for (name, help, value) in gauges(&store) {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value).encode(metric)?;
        }
        for (name, help, value) in counters(&store) {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(value).encode(metric)?;
        }
        Ok(())
    }
}

type Value<T> = (&'static str, &'static str, T);

fn gauges(store: &Inner) -> [Value<i64>; 16] {
    let (status, view) = (store.status(), store.replica.state.view());
    let yes = |yes: bool| i64::from(yes);
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    // etcd holds the size of its database against the quota. Here that is what counts, and not what the checkpoint takes.
    let size = number(status.state_bytes);
    let authority_end = store.replica.env.network.authority_end().unwrap_or_default();
    // Raft remembers its last leader until another is elected, and without a quorum none is.
    let has_leader = status.leader.is_some() && *store.replica.peers.quorum.subscribe().borrow();
    [
        ("etcd_server_has_leader", "Whether a leader is known", yes(has_leader)),
        ("etcd_server_is_leader", "Whether this member is the leader", yes(status.leader == Some(status.member_id))),
        ("etcd_server_is_learner", "Whether this member is a learner", yes(status.learner)),
        (
            "etcd_server_proposals_pending",
            "Pending requests on this member",
            number(store.replica.proposals.under_way()),
        ),
        (
            "etcd_server_quota_backend_bytes",
            "The storage quota in bytes",
            number(store.replica.config.limits.quota_bytes),
        ),
        ("etcd_mvcc_db_total_size_in_bytes", "Size of keys and values in bytes, including old versions", size),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "Size in use, which equals the total size", size),
        (
            "etcd_debugging_mvcc_db_total_size_in_bytes",
            "Size of keys and values in bytes, under etcd's former name",
            size,
        ),
        ("etcd_debugging_mvcc_keys_total", "Keys", number(view.keys() as u64)),
        (
            "etcd_debugging_mvcc_watcher_total",
            "Watches, including those of the API server",
            number(store.replica.state.watches() as u64),
        ),
        ("etcd_debugging_mvcc_current_revision", "The current revision", status.revision),
        ("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction", view.compacted()),
        ("kontiki_store_checkpoint_bytes", "Size of the checkpoint on disk in bytes", number(status.disk_bytes)),
        (
            "kontiki_store_authority_end_seconds",
            "When the CA certificate expires, in seconds since 1970",
            authority_end,
        ),
        ("kontiki_store_log_bytes", "Bytes of log not purged", number(status.log_bytes)),
        ("kontiki_store_term", "This member's Raft term", number(status.term)),
    ]
}

fn counters(store: &Inner) -> [Value<u64>; 18] {
    let status = store.status();
    let count = |counter: &AtomicU64| counter.load(Relaxed);
    let Operations { ranges, puts, deletes, txns, events } = store.replica.state.operations();
    [
        ("etcd_server_proposals_committed", "Entries known to be committed", status.committed_index),
        ("etcd_server_proposals_applied", "Entries applied", status.applied_index),
        ("etcd_server_proposals_failed", "Requests that timed out on this member", store.replica.proposals.failures()),
        ("etcd_server_leader_changes_seen", "Leader changes seen by this member", count(&store.replica.leader_changes)),
        ("etcd_mvcc_range", "Range requests served by this member", count(ranges)),
        ("etcd_mvcc_put", "Puts applied", count(puts)),
        ("etcd_mvcc_delete", "Deletions applied", count(deletes)),
        ("etcd_mvcc_txn", "Transactions of several operations", count(txns)),
        ("etcd_debugging_mvcc_range", "An alias of etcd_mvcc_range_total", count(ranges)),
        ("etcd_debugging_mvcc_put", "An alias of etcd_mvcc_put_total", count(puts)),
        ("etcd_debugging_mvcc_delete", "An alias of etcd_mvcc_delete_total", count(deletes)),
        ("etcd_debugging_mvcc_txn", "An alias of etcd_mvcc_txn_total", count(txns)),
        ("etcd_debugging_mvcc_events", "Events sent to watches", count(events)),
        ("etcd_network_client_grpc_received_bytes", "Bytes from clients", count(&WITH_CLIENTS.received)),
        ("etcd_network_client_grpc_sent_bytes", "Bytes to clients", count(&WITH_CLIENTS.sent)),
        ("etcd_network_peer_received_bytes", "Bytes from members", count(&BETWEEN_MEMBERS.received)),
        ("etcd_network_peer_sent_bytes", "Bytes to members", count(&BETWEEN_MEMBERS.sent)),
        ("kontiki_store_damaged_files", "Files found damaged on the disk", store.persistence.findings.lock().total),
    ]
}
