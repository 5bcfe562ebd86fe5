//! Flags for reserved resources, eviction and log rotation.

use std::path::PathBuf;

use clap::Args;

/// Reserved resources, eviction and log rotation. The values have the syntax of the kubelet's flags.
#[derive(Debug, Clone, Args)]
pub struct EvictionOptions {
    /// Size at which a container's log is rotated
    #[arg(long, value_name = "QUANTITY", default_value = "10Mi")]
    pub container_log_max_size: String,
    /// Log files kept for each run of a container, at least 2
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub container_log_max_files: usize,
    /// Thresholds at which pods are evicted immediately; they replace all defaults, and "" turns them off [default:
    /// memory.available<100Mi, nodefs.available<10% but at most 5Gi, nodefs.inodesFree<5%, pid.available<10%]
    #[arg(long, value_name = "SIGNAL<AMOUNT,...")]
    pub eviction_hard: Option<String>,
    /// Thresholds at which pods are evicted after a grace period, for example memory.available<1Gi
    #[arg(long, value_name = "SIGNAL<AMOUNT,...")]
    pub eviction_soft: Option<String>,
    /// How long each soft threshold must be met, for example memory.available=1m30s
    #[arg(long, value_name = "SIGNAL=DURATION,...")]
    pub eviction_soft_grace_period: Option<String>,
    /// Longest termination grace period of a pod evicted for a soft threshold; negative means the pod's own
    #[arg(long, value_name = "SECONDS", default_value_t = 0, allow_negative_numbers = true)]
    pub eviction_max_pod_grace_period: i64,
    /// How much beyond a threshold is reclaimed once it is met, for example nodefs.available=1Gi
    #[arg(long, value_name = "SIGNAL=AMOUNT,...")]
    pub eviction_minimum_reclaim: Option<String>,
    /// How long a pressure condition lasts after its thresholds were last met
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    pub eviction_pressure_transition_period: String,
    /// Resources reserved for Kubernetes' own processes: cpu, memory, ephemeral-storage, pid
    #[arg(long, value_name = "RESOURCE=QUANTITY,...")]
    pub kube_reserved: Option<String>,
    /// Resources reserved for the operating system: cpu, memory, ephemeral-storage, pid
    #[arg(long, value_name = "RESOURCE=QUANTITY,...")]
    pub system_reserved: Option<String>,
    /// The maximum number of processes and threads in one pod; -1 means no limit
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    pub pod_max_pids: i64,
    /// The master on this machine, if memory, CPU and disk space are reserved for it.
    #[arg(skip)]
    pub local_master: Option<LocalMaster>,
}

/// A master that shares its machine with this node's pods.
#[derive(Debug, Clone)]
pub struct LocalMaster {
    pub(crate) data_dir: PathBuf,
    pub(crate) files: Option<[PathBuf; 2]>,
    budget: Option<u64>,
    default_budget: fn(u64) -> u64,
}

impl LocalMaster {
    /// Its log is in `data_dir`. Without a memory `budget` in bytes, `default_budget` derives one from the node's memory.
    pub fn new(data_dir: PathBuf, budget: Option<u64>, default_budget: fn(u64) -> u64) -> Self {
        Self { data_dir, files: None, budget, default_budget }
    }

    /// Reserves only the memory that the master asks for in the first file, and tells it the result in the second.
    #[must_use]
    pub fn with_reservation_files(self, files: [PathBuf; 2]) -> Self {
        Self { files: Some(files), ..self }
    }

    /// The most that is reserved. A budget that was raised too far must not stop the node, or leave nothing for its pods.
    pub(crate) fn memory(&self, capacity: i64) -> i64 {
        const LEFT_MIN: u64 = 384 << 20;
        let default = (self.default_budget)(capacity.unsigned_abs());
        let wanted = self.budget.unwrap_or(default);
        let bytes = wanted.min(capacity.unsigned_abs().saturating_sub(LEFT_MIN).max(default));
        if bytes < wanted {
            tracing::warn!(
                reserved = bytes,
                "--memory-budget would leave too little for pods, so less is reserved: lower it"
            );
        }
        i64::try_from(bytes).unwrap_or(i64::MAX)
    }
}
