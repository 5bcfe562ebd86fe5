//! What a cgroup is given, and what it has used.

use serde::{Deserialize, Serialize};

/// Quality-of-service class of a pod; decides where its cgroup lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum QosClass {
    /// Requests equal limits for every container.
    Guaranteed,
    /// Some request or limit is set.
    Burstable,
    /// Nothing is requested.
    #[default]
    BestEffort,
}

/// Limits on one cgroup. `None` leaves the kernel's default, which is no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Memory limit in bytes.
    pub memory_limit: Option<u64>,
    /// CPU request in thousandths of a core; becomes a weight.
    pub cpu_request: Option<u64>,
    /// CPU limit in thousandths of a core; becomes a quota per 100 ms.
    pub cpu_limit: Option<u64>,
    /// Most processes and threads.
    pub pids_limit: Option<u64>,
    /// CPUs the cgroup may use, in the kernel's list format (`0-3,7`).
    pub cpus: Option<String>,
    /// Adjustment of the out-of-memory score. Lowering it may be refused by the node and is then skipped.
    pub oom_score_adj: Option<i32>,
}

/// Access to one block device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockDevice {
    /// The major device number.
    pub major: u32,
    /// The minor device number.
    pub minor: u32,
    /// It cannot be opened for writing.
    pub read_only: bool,
}

impl BlockDevice {
    /// The device with these numbers.
    pub fn new(major: u32, minor: u32, read_only: bool) -> Self {
        Self { major, minor, read_only }
    }
}

/// What a cgroup has used and uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// CPU time since creation, in nanoseconds.
    pub cpu_nanos: u64,
    /// Memory in use, page cache included.
    pub memory_usage: u64,
    /// Memory in use without inactive file pages: what counts toward eviction.
    pub memory_working_set: u64,
    /// Anonymous memory.
    pub memory_rss: u64,
    /// Minor page faults.
    pub page_faults: u64,
    /// Major page faults.
    pub major_page_faults: u64,
    /// Processes and threads.
    pub pids: u64,
}
