//! Updates the cgroup limits of running pods, containers, QoS classes and all pods together.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{ContainerState, Error, QosClass, Resources, Runtime, SandboxSpec, Stats, blocking, record::SandboxRecord};
use crate::cgroup::Cgroups;

/// A running container's cgroup and what it is to get.
struct Change {
    name: String,
    group: PathBuf,
    wanted: Resources,
}

impl Runtime {
    /// Changes the CPU and memory settings of a pod, and of its running containers that `containers` names, in place.
    /// `None` removes a limit. A memory limit below the current usage is an error, and then nothing is changed.
    pub async fn resize_pod(
        &self,
        uid: &str,
        resources: &Resources,
        containers: &BTreeMap<String, Resources>,
    ) -> Result<(), Error> {
        let pod = self.find(uid)?;
        let _changes = pod.changes.lock().await;
        let (mut changes, mut ended) = (Vec::new(), Vec::new());
        for container in pod.status().containers {
            let group = pod.group.join(&container.id);
            if matches!(container.state, ContainerState::Exited(_)) {
                ended.push(group);
            } else if let Some(wanted) = containers.get(&container.name) {
                changes.push(Change { name: container.name, group, wanted: wanted.clone() });
            }
        }
        let spec = SandboxSpec { resources: resources.clone(), ..pod.record.spec.clone() };
        let record = SandboxRecord { spec, ..pod.record.clone() };
        let (cgroups, group, dir) = (Arc::clone(&self.inner.cgroups), pod.group.clone(), pod.dir.clone());
        blocking(move || {
            resize(&cgroups, &group, &record.spec.resources, changes, &ended)?;
            record.write(&dir).map_err(Error::at(&dir))
        })
        .await?;
        *pod.resources.lock() = resources.clone();
        self.weigh_class(pod.record.spec.qos);
        Ok(())
    }

    /// Limits all pods together. `None` removes a limit; a memory limit below the current usage is an error.
    pub async fn limit_pods(&self, resources: &Resources) -> Result<(), Error> {
        let (cgroups, resources) = (Arc::clone(&self.inner.cgroups), resources.clone());
        blocking(move || {
            let group = cgroups.class(QosClass::Guaranteed);
            check_usage(&cgroups, &group, &resources, "all pods")?;
            cgroups.update(&group, &resources)?;
            Ok(resources.cpu_request.map_or(Ok(()), |request| cgroups.weigh_root(request))?)
        })
        .await
    }

    /// The usage of all pods together.
    pub async fn pods_stats(&self) -> Result<Stats, Error> {
        self.stats(self.inner.cgroups.class(QosClass::Guaranteed)).await
    }

    /// The CPU and memory usage of the whole machine.
    pub async fn node_stats(&self) -> Result<Stats, Error> {
        self.stats(PathBuf::new()).await
    }

    /// Gives the Burstable class the CPU weight of its pods' requests. Guaranteed pods have no class cgroup, and the
    /// BestEffort one keeps the least weight.
    pub(super) fn weigh_class(&self, class: QosClass) {
        if class != QosClass::Burstable {
            return;
        }
        // Held until the weight is written, so that an older sum never overwrites a newer one.
        let _weighing = self.inner.weighing.lock();
        let request = (self.inner.pods.read().values())
            .filter(|pod| pod.record.spec.qos == class)
            .filter_map(|pod| pod.resources.lock().cpu_request)
            .fold(0, u64::saturating_add);
        if let Err(error) = self.inner.cgroups.weigh(&self.inner.cgroups.class(class), request) {
            tracing::warn!(%error, "cannot set the CPU weight of Burstable pods");
        }
    }
}

/// The pod grows first and shrinks last, so that its containers always fit into it.
fn resize(
    cgroups: &Cgroups,
    pod: &Path,
    wanted: &Resources,
    mut changes: Vec<Change>,
    ended: &[PathBuf],
) -> Result<(), Error> {
    for change in &changes {
        check_usage(cgroups, &change.group, &change.wanted, &format!("container {:?}", change.name))?;
    }
    check_usage(cgroups, pod, wanted, "the pod")?;
    let current = cgroups.limits(pod);
    let larger = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
    let roomy = Resources {
        memory_limit: larger(current.memory_limit, wanted.memory_limit),
        cpu_limit: larger(current.cpu_limit, wanted.cpu_limit),
        ..wanted.clone()
    };
    cgroups.update(pod, &roomy)?;
    // Memory is taken from one container before it is given to another.
    changes.sort_by_cached_key(|change| !lowers_memory(cgroups, &change.group, &change.wanted));
    for change in &changes {
        cgroups.update(&change.group, &change.wanted)?;
    }
    // On cgroup v1 a parent's quota cannot go below that of a child, even of an empty one.
    for group in ended {
        cgroups.update(group, &Resources::default())?;
    }
    Ok(cgroups.update(pod, wanted)?)
}

fn lowers_memory(cgroups: &Cgroups, group: &Path, wanted: &Resources) -> bool {
    wanted.memory_limit.is_some_and(|limit| cgroups.limits(group).memory_limit.is_none_or(|current| limit < current))
}

/// The kernel would meet a limit below the usage by killing.
fn check_usage(cgroups: &Cgroups, group: &Path, wanted: &Resources, whose: &str) -> Result<(), Error> {
    let Some(limit) = wanted.memory_limit.filter(|_| lowers_memory(cgroups, group, wanted)) else { return Ok(()) };
    let usage = cgroups.stats(group).memory_working_set;
    if usage <= limit {
        return Ok(());
    }
    Err(Error::Invalid(format!("{whose}: cannot set the memory limit ({limit}) below current usage ({usage})")))
}
