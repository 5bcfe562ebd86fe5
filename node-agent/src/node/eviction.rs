//! The eviction manager: reserved resources, pressure conditions, and eviction for the node's or the pod's own limits.
//!
//! [`run`] is several independent loops, so that a slow disk scan never delays an eviction for memory.

pub(crate) mod ballast;
mod master_memory;
mod node_pressure;
mod pressure;
mod settings;
mod storage_limits;
mod usage;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use client::matching::is_tolerated;
use k8s_openapi::api::core::v1::{Pod, Taint};
use node_agent_runtime::runtime::{QosClass, Resources};
use tokio::sync::watch;
use tokio::time::Instant;

use linux::capacity::{self, Amounts};
use pressure::{Monitor, Signal};
pub(crate) use pressure::{Pressure, Pressures};
use settings::{Reserved, Settings};
#[cfg(test)]
pub(crate) use usage::ContainerDiskUsage;
pub(crate) use usage::{PodDiskUsage, pod_disk_usage};

use crate::base::config::Config;
use crate::base::options::EvictionOptions;
use crate::node::Context;
use crate::pod::Rejection;
use crate::pod::resources::qos_class;
use crate::volumes::trash;

/// How often resources and storage limits are checked.
const INTERVAL: Duration = Duration::from_secs(10);
const MEMORY_PRESSURE_TAINT: &str = "node.kubernetes.io/memory-pressure";
/// A master on this machine gets a quarter of its CPUs, but no more than this.
const MASTER_MILLI_CPU_MAX: i64 = 1000;

/// What the node has left, and what it is short of.
pub(crate) struct EvictionManager {
    settings: Settings,
    /// The size of the [`ballast`]; zero without one.
    ballast: i64,
    pressures: watch::Sender<Pressures>,
    master_files: Option<[PathBuf; 2]>,
    /// The part of the master's memory that pods may use.
    lent: AtomicI64,
    /// The part that they may request. It falls first.
    offered: AtomicI64,
}

/// What pods may request in all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Allocatable {
    pub(crate) milli_cpu: i64,
    pub(crate) memory: i64,
    pub(crate) storage: i64,
}

impl EvictionManager {
    /// The error names the flag to correct.
    pub(crate) fn new(config: &Config) -> Result<Self, String> {
        let options = &config.options.protection;
        let amounts = trash::count_as_free(&config.dir, capacity::of_node(&config.dir, &config.cgroup_root));
        let master = options.local_master.as_ref();
        let ballast = master.map_or(0, |master| ballast::size(&config.dir, &master.data_dir, &amounts));
        Self::with(options, &amounts, ballast, linux::files::read_number(config.dir.join(master_memory::RECORD)))
    }

    /// `held` is the memory that the last agent reserved for the master.
    fn with(options: &EvictionOptions, amounts: &Amounts, ballast: i64, held: Option<i64>) -> Result<Self, String> {
        let for_master = options.local_master.as_ref().map(|master| Reserved {
            milli_cpu: (amounts.cpus * 250).min(MASTER_MILLI_CPU_MAX),
            memory: master.memory(amounts.memory),
            storage: ballast,
            pids: 0,
        });
        let settings = Settings::parse(options, for_master.unwrap_or_default())?;
        let reserved = settings.reserved;
        for (resource, reserved, capacity) in [
            ("cpu", reserved.milli_cpu, amounts.cpus * 1000),
            ("memory", reserved.memory, amounts.memory),
            ("ephemeral-storage", reserved.storage, amounts.storage),
            ("pid", reserved.pids, amounts.processes_max),
        ] {
            if reserved > 0 && reserved >= capacity {
                return Err(match for_master {
                    None => format!("--kube-reserved and --system-reserved leave no {resource} for pods: reserve less"),
                    Some(_) => format!(
                        "the reservations leave no {resource} for pods: lower --memory-budget, --kube-reserved or \
                         --system-reserved, or set --reserve-for-master=false"
                    ),
                });
            }
        }
        // Known from the start, so that a restart of the agent does not lift a condition for a moment.
        let mut monitor = Monitor::new(&settings.thresholds, settings.transition_period);
        let (pressures, _) = monitor.observe(&pressure::levels(amounts), Instant::now());
        let master_files = options.local_master.as_ref().and_then(|master| master.files.clone());
        let (least, most) = settings.master_memory;
        let [lent, offered] = [held.map_or(0, |held| most - held.clamp(least, most)); 2].map(AtomicI64::new);
        Ok(Self { settings, ballast, pressures: watch::Sender::new(pressures), master_files, lent, offered })
    }

    fn reserved_memory(&self) -> i64 {
        self.settings.reserved.memory - self.lent.load(Relaxed)
    }

    fn offer(&self, bytes: i64) {
        self.pressures.send_if_modified(|_| self.offered.swap(bytes, Relaxed) != bytes);
    }

    /// The node's capacity less what is reserved and what the hard thresholds keep free.
    pub(crate) fn allocatable(&self, amounts: &Amounts) -> Allocatable {
        let reserved = self.settings.reserved;
        let left = |signal, capacity: i64, reserved: i64| {
            (capacity - reserved).saturating_sub(self.settings.kept_free(signal, capacity)).max(0)
        };
        Allocatable {
            milli_cpu: (amounts.cpus * 1000 - reserved.milli_cpu).max(0),
            memory: left(Signal::Memory, amounts.memory, reserved.memory - self.offered.load(Relaxed)),
            storage: left(Signal::Disk, amounts.storage, reserved.storage),
        }
    }

    /// The most processes and threads in one pod.
    pub(crate) fn pod_max_pids(&self) -> Option<u64> {
        self.settings.pod_max_pids
    }

    /// The pressure conditions that hold now.
    pub(crate) fn pressures(&self) -> Pressures {
        self.pressures.borrow().clone()
    }

    /// Wakes its holder when the conditions or the allocatable memory change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Pressures> {
        self.pressures.subscribe()
    }

    /// Why a new pod is not admitted under the present pressure.
    pub(crate) fn rejection(&self, pod: &Pod) -> Option<Rejection> {
        let pressures = self.pressures();
        if pressures.is_empty() || crate::pod::is_critical(pod) {
            return None;
        }
        let only_memory = pressures.iter().all(|pressure| *pressure == Pressure::Memory);
        if only_memory && (qos_class(pod) != QosClass::BestEffort || tolerates_memory_pressure(pod)) {
            return None;
        }
        let names = Vec::from_iter(pressures.into_iter().map(Pressure::name));
        Some(Rejection::new("Evicted", format!("The node had condition: [{}]. ", names.join(" "))))
    }
}

fn tolerates_memory_pressure(pod: &Pod) -> bool {
    let taint = Taint { key: MEMORY_PRESSURE_TAINT.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() };
    pod.spec.as_ref().is_some_and(|spec| is_tolerated(spec, &taint))
}

/// Watches the node until it is dropped.
pub(crate) async fn run(context: Arc<Context>) {
    tokio::select! {
        () = master_memory::run(&context) => {}
        () = node_pressure::run(&context) => {}
        () = ballast::keep(&context) => {}
        () = storage_limits::run(&context) => {}
    }
}

/// Enforces the reservations on the parent cgroup of all pods.
async fn limit_pods(context: &Context) {
    let (amounts, reserved) = (&context.amounts, context.eviction.settings.reserved);
    let rest = |capacity: i64, reserved: i64| u64::try_from(capacity - reserved).ok().filter(|_| reserved > 0);
    let resources = Resources {
        memory_limit: rest(amounts.memory, context.eviction.reserved_memory()),
        pids_limit: rest(amounts.processes_max, reserved.pids),
        cpu_request: u64::try_from(context.eviction.allocatable(amounts).milli_cpu).ok(),
        ..Resources::default()
    };
    // While pods use more memory than a new limit allows, evictions make room for it.
    while let Err(error) = context.runtime.limit_pods(&resources).await {
        tracing::warn!(%error, "cannot enforce the reserved resources");
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn healthy() -> Amounts {
        let (memory, storage) = (8 << 30, 20 << 30);
        Amounts { cpus: 2, memory, memory_available: memory, storage, storage_available: storage, ..Amounts::default() }
    }

    fn manager(flags: &str, amounts: &Amounts) -> Result<EvictionManager, String> {
        EvictionManager::with(&settings::tests::options(flags), amounts, 0, None)
    }

    #[test]
    fn allocatable_is_capacity_less_reservations_and_hard_thresholds() {
        let flags = "--kube-reserved=cpu=250m,memory=1Gi --system-reserved=memory=1Gi,ephemeral-storage=3Gi";
        let expected = Allocatable { milli_cpu: 1750, memory: (6 << 30) - (100 << 20), storage: 15 << 30 };
        assert_eq!(manager(flags, &healthy()).unwrap().allocatable(&healthy()), expected);
        assert!(manager("--system-reserved=memory=8Gi", &healthy()).is_err_and(|error| error.contains("no memory")));
    }

    #[test]
    fn pressure_keeps_new_pods_out() {
        let pods = [
            json!({ "containers": [{ "name": "best-effort" }] }),
            json!({ "containers": [{ "name": "burstable", "resources": { "requests": { "cpu": "1" } } }] }),
            json!({ "containers": [{ "name": "tolerant" }], "tolerations": [{ "operator": "Exists" }] }),
            json!({ "containers": [{ "name": "critical" }], "priority": 2_000_000_000 }),
        ]
        .map(|spec| serde_json::from_value::<Pod>(json!({ "spec": spec })).unwrap());
        let no_memory = Amounts { memory_available: 0, ..healthy() };
        let nothing = Amounts { storage_available: 0, ..no_memory };
        for (amounts, admitted) in
            [(healthy(), [true; 4]), (no_memory, [false, true, true, true]), (nothing, [false, false, false, true])]
        {
            let manager = manager("", &amounts).unwrap();
            assert_eq!(pods.each_ref().map(|pod| manager.rejection(pod).is_none()), admitted, "{amounts:?}");
        }
        let expected = Rejection::new("Evicted", "The node had condition: [MemoryPressure DiskPressure]. ");
        assert_eq!(manager("", &nothing).unwrap().rejection(&pods[0]), Some(expected));
    }

    #[test]
    fn a_restart_keeps_the_masters_reservation_between_the_flag_and_the_budget() {
        for (flags, held, expected) in [
            ("", 768, 768),
            ("", 5000, 4096),
            ("--system-reserved=memory=32Mi", 768, 800),
            ("--kube-reserved=memory=1Gi", 768, 1024),
            ("--kube-reserved=memory=5Gi", 768, 5120),
        ] {
            let mut options = settings::tests::options(flags);
            options.local_master = Some(crate::base::options::LocalMaster::new("/".into(), None, |all| all / 2));
            let manager = EvictionManager::with(&options, &healthy(), 0, Some(held << 20)).unwrap();
            assert_eq!(manager.reserved_memory() >> 20, expected, "{flags}");
            assert_eq!(manager.allocatable(&healthy()).memory >> 20, 8092 - expected, "{flags}");
        }
    }

    #[test]
    fn a_local_master_gets_its_budget_and_a_share_of_the_cpus() {
        let left = |flags: &str, budget: Option<u64>, cpus: i64, mebibytes: i64| {
            let (mut options, amounts) =
                (settings::tests::options(flags), Amounts { cpus, memory: mebibytes << 20, ..healthy() });
            options.local_master =
                Some(crate::base::options::LocalMaster::new("/".into(), budget, |machine| machine / 2));
            let left = EvictionManager::with(&options, &amounts, 0, None)?.allocatable(&amounts);
            Ok::<_, String>((left.milli_cpu, left.memory >> 20))
        };
        assert_eq!(left("", None, 1, 512), Ok((750, 156)));
        assert_eq!(left("", Some(300 << 20), 16, 2000), Ok((15_000, 1600)));
        assert_eq!(
            left("--kube-reserved=cpu=1,memory=1Mi --system-reserved=memory=50Mi", None, 2, 2000),
            Ok((1000, 850))
        );
        assert_eq!(left("", Some(2 << 30), 2, 1024).unwrap(), left("", Some(640 << 20), 2, 1024).unwrap());
    }
}
