//! Reads cgroup statistics for monitoring. These functions block on the cgroup file system.

use std::path::Path;

use super::Runtime;
use crate::cgroup::Statistics;

impl Runtime {
    /// Of the whole machine, or only of this agent's root cgroup.
    pub fn node_statistics(&self, whole_machine: bool) -> Statistics {
        let cgroups = &self.inner.cgroups;
        let statistics = cgroups.statistics(if whole_machine { Path::new("") } else { cgroups.root() });
        Statistics { id: "/".to_owned(), ..statistics }
    }

    /// The node's IDs of a container's processes. Those in gVisor have none.
    pub fn processes(&self, pod_uid: &str, container_id: &str) -> Vec<u32> {
        let pod = self.find(pod_uid).ok().filter(|pod| !pod.record.is_gvisor());
        pod.map_or_default(|pod| self.inner.cgroups.processes(&pod.group.join(container_id)))
    }

    /// The path of a container's cgroup, and how many of its processes the kernel has killed for lack of memory. The cgroup lasts
    /// until the container is removed. `None` if the pod is gone.
    pub fn oom_kills(&self, pod_uid: &str, container_id: &str) -> Option<(String, u64)> {
        let group = self.find(pod_uid).ok()?.usage_group(container_id);
        Some((format!("/{}", group.display()), self.inner.cgroups.oom_kills(&group)))
    }

    /// Of a pod or, given its ID, of one of its containers. `None` if the pod is gone.
    pub fn statistics(&self, pod_uid: &str, container_id: Option<&str>) -> Option<Statistics> {
        let pod = self.find(pod_uid).ok()?;
        let group = container_id.map_or_else(|| pod.group.clone(), |id| pod.usage_group(id));
        Some(self.inner.cgroups.statistics(&group))
    }
}
