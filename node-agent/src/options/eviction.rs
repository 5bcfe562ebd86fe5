//! Flags for reserved resources, eviction and log rotation.

use clap::Args;

/// Reserved resources, eviction and log rotation. The values have the syntax of the kubelet's flags.
#[derive(Debug, Clone, Args)]
#[non_exhaustive]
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
}
