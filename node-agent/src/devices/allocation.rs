//! Chooses a container's devices among those of a device plugin, and has the plugin allocate them.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use proto::kubelet::device_plugin::{
    AllocateResponse, Allocation, Candidates, DeviceIds, IdsByContainer, PreferenceRequest,
};

use super::Devices;
use super::plugins::Plugin;
use super::records::{Grant, Records};
use crate::pod::resources::{amount, claimed_extended};
use crate::pod::{containers, init_containers, is_sidecar, is_static, uid};

/// What one container asks for of one extended resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Need {
    container: String,
    resource: String,
    count: usize,
    /// The container ends before the next one starts, which can then have the same devices.
    ends_first: bool,
}

/// The pod's earlier needs, with the devices that they have got.
type Earlier = [(Need, Vec<String>)];

/// In the order in which the containers start; without what a ResourceClaim provides.
pub(super) fn needs(pod: &Pod) -> Vec<Need> {
    let init = init_containers(pod).iter().map(|container| (container, !is_sidecar(container)));
    let mut all = Vec::new();
    for (container, ends_first) in init.chain(containers(pod).iter().map(|container| (container, false))) {
        let limits = container.resources.as_ref().and_then(|own| own.limits.as_ref());
        for (resource, _) in limits.into_iter().flatten().filter(|(name, _)| name.contains('/')) {
            let count = amount(limits, resource).and_then(|count| usize::try_from(count.value()).ok()).unwrap_or(0);
            if count > 0 && !claimed_extended(pod).iter().any(|mapping| mapping.resource_name == *resource) {
                all.push(Need { container: container.name.clone(), resource: resource.clone(), count, ends_first });
            }
        }
    }
    all
}

/// The healthy devices that the container can have: those that it had or inherits, which it is to keep, and the free ones.
fn candidates(records: &Records, plugin: &Plugin, uid: &str, need: &Need, earlier: &Earlier) -> [Vec<String>; 2] {
    let of_earlier = |ends_first: bool| {
        let alike = move |other: &Need| other.resource == need.resource && other.ends_first == ends_first;
        Vec::from_iter(earlier.iter().filter(|(other, _)| alike(other)).flat_map(|(_, ids)| ids))
    };
    let own = records.grants_of(uid, &need.container).filter(|grant| grant.resource == need.resource);
    let mut taken = BTreeSet::from_iter(of_earlier(false));
    let inherited = own.flat_map(|grant| &grant.ids).chain(of_earlier(true));
    let kept = inherited.filter(|id| plugin.is_healthy(id) && taken.insert(*id)).take(need.count).cloned().collect();
    let granted = records.grants.values().flatten().filter(|grant| grant.resource == need.resource);
    let used: BTreeSet<&String> = granted.flat_map(|grant| &grant.ids).collect();
    [kept, plugin.healthy().filter(|id| !used.contains(id)).cloned().collect()]
}

/// A plugin's preference counts as far as those devices are free.
async fn choose(
    plugin: &Plugin,
    count: usize,
    mut ids: Vec<String>,
    mut free: Vec<String>,
) -> Result<Vec<String>, String> {
    let (missing, available) = (count - ids.len(), ids.len() + free.len());
    if available < count {
        let resource = &plugin.resource;
        return Err(format!(
            "it requests {count} of {resource}, and the device plugin has {available} healthy and free"
        ));
    }
    if missing > 0 && plugin.options.has_preferences {
        let available = [ids.as_slice(), free.as_slice()].concat();
        let asked = Candidates { available, required: ids.clone(), count: i32::try_from(count).unwrap_or(i32::MAX) };
        let response: IdsByContainer =
            plugin.call("GetPreferredAllocation", &PreferenceRequest { containers: vec![asked] }).await?;
        let preferred: BTreeSet<String> = response.containers.into_iter().flat_map(|one| one.ids).collect();
        free.sort_by_key(|id| !preferred.contains(id));
    }
    ids.extend(free.into_iter().take(missing));
    Ok(ids)
}

impl Devices {
    /// Gets the pod its devices of device plugins. With `renew`, for a pod in which nothing runs, the plugins are asked about those
    /// that it has too: a reboot undoes what they have set up.
    pub(crate) async fn allocate(&self, pod: &Pod, renew: bool) -> Result<(), String> {
        let mut earlier = Vec::new();
        for need in needs(pod) {
            let (has_plugin, granted) = {
                let state = self.state.lock();
                let mut grants = state.records.grants_of(uid(pod), &need.container);
                let grant = grants.find(|grant| grant.resource == need.resource && grant.allocation.is_some());
                (state.records.resources.contains(&need.resource), grant.map(|grant| grant.ids.clone()))
            };
            let ids = match granted {
                // The resource was added to the node by hand, and is only counted. But no admission has looked for a static
                // pod's, whose plugin may be yet to come.
                _ if !has_plugin && !is_static(uid(pod)) => continue,
                Some(ids) if !renew => ids,
                _ => match self.allocate_one(uid(pod), &need, &earlier).await {
                    Ok(ids) => ids,
                    Err(problem) => return Err(format!("container {}: {problem}", need.container)),
                },
            };
            earlier.push((need, ids));
        }
        Ok(())
    }

    async fn allocate_one(&self, uid: &str, need: &Need, earlier: &Earlier) -> Result<Vec<String>, String> {
        let resource = &need.resource;
        let turn = self.turn(resource).await.ok_or_else(|| format!("the device plugin for {resource} is too slow"))?;
        let plugin = self.plugin(resource)?;
        let [kept, free] = candidates(&self.state.lock().records, &plugin, uid, need, earlier);
        let ids = choose(&plugin, need.count, kept, free).await?;
        let reserved = Grant {
            container: need.container.clone(),
            resource: resource.clone(),
            ids: ids.clone(),
            pre_start: plugin.options.pre_start,
            allocation: None,
        };
        self.state.lock().records.put_grant(uid, reserved.clone());
        drop(turn);
        let request = IdsByContainer { containers: vec![DeviceIds { ids: ids.clone() }] };
        let response: AllocateResponse = plugin.call("Allocate", &request).await?;
        let allocation = response.containers.into_iter().next();
        if allocation.is_none() {
            return Err(format!("Allocate of the device plugin for {resource} has returned nothing"));
        }
        self.state.lock().records.put_grant(uid, Grant { allocation, ..reserved.clone() });
        if let Err(problem) = self.save().await {
            self.state.lock().records.put_grant(uid, reserved);
            return Err(problem);
        }
        Ok(ids)
    }

    /// Calls the plugins that want to know of a container's start; returns what all have allocated for it.
    pub(super) async fn before_start(&self, uid: &str, container: &str) -> Result<Vec<Allocation>, String> {
        let grants: Vec<Grant> = self.state.lock().records.grants_of(uid, container).cloned().collect();
        let mut allocations = Vec::new();
        for grant in grants {
            if grant.pre_start {
                self.plugin(&grant.resource)?.call::<()>("PreStartContainer", &DeviceIds { ids: grant.ids }).await?;
            }
            allocations.extend(grant.allocation);
        }
        Ok(allocations)
    }

    fn plugin(&self, resource: &str) -> Result<Plugin, String> {
        let node = &self.config.node_name;
        let absent = || format!("the device plugin for {resource} is not registered on node {node}");
        self.state.lock().plugin(resource).cloned().ok_or_else(absent)
    }
}

#[cfg(test)]
mod tests {
    use proto::kubelet::device_plugin::Device;
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    /// Allocates for each container of the pod; a device in upper case is unhealthy.
    async fn allocate(records: &mut Records, devices: &str, pod: &Pod) -> Result<String, String> {
        let device = |letter: char| {
            let health = if letter.is_lowercase() { "Healthy" } else { "Unhealthy" }.to_owned();
            (letter.to_ascii_lowercase().to_string(), Device { health, ..Device::default() })
        };
        let plugin = Plugin { devices: Arc::new(devices.chars().map(device).collect()), ..Plugin::default() };
        let mut earlier: Vec<(Need, Vec<String>)> = Vec::new();
        for need in needs(pod) {
            let [kept, free] = candidates(records, &plugin, uid(pod), &need, &earlier);
            let ids = choose(&plugin, need.count, kept, free).await?;
            let (container, resource) = (need.container.clone(), need.resource.clone());
            records.put_grant(uid(pod), Grant { container, resource, ids: ids.clone(), ..Grant::default() });
            earlier.push((need, ids));
        }
        Ok(Vec::from_iter(earlier.iter().map(|(_, ids)| ids.concat())).join(" "))
    }

    fn pod(uid: &str, init: &[(&str, u32)], regular: &[(&str, u32)]) -> Pod {
        let container = |(name, count): &(&str, u32)| {
            let policy = (*name == "sidecar").then_some("Always");
            json!({ "name": name, "restartPolicy": policy, "resources": { "limits": { "a.b/c": count.to_string() } } })
        };
        let [init, regular] = [init, regular].map(|list| Vec::from_iter(list.iter().map(container)));
        let spec = json!({ "initContainers": init, "containers": regular });
        serde_json::from_value(json!({ "metadata": { "uid": uid }, "spec": spec })).unwrap()
    }

    #[tokio::test]
    async fn only_the_devices_of_init_containers_are_shared() {
        let mut records = Records::default();
        let first = pod("1", &[("init", 2), ("sidecar", 1)], &[("app", 2), ("none", 0)]);
        assert_eq!(allocate(&mut records, "abcde", &first).await.unwrap(), "ab a bc");
        let second = pod("2", &[], &[("app", 2)]);
        assert!(allocate(&mut records, "abcDe", &second).await.unwrap_err().contains("has 1 healthy and free"));
        assert_eq!(allocate(&mut records, "abcde", &second).await.unwrap(), "de");
    }

    #[tokio::test]
    async fn a_pod_keeps_those_of_its_devices_that_are_healthy() {
        let (mut records, pod) = (Records::default(), pod("1", &[("init", 2)], &[("one", 1), ("two", 1)]));
        assert_eq!(allocate(&mut records, "Abcd", &pod).await.unwrap(), "bc b c");
        assert_eq!(allocate(&mut records, "abcd", &pod).await.unwrap(), "bc b c");
        assert_eq!(allocate(&mut records, "aBcd", &pod).await.unwrap(), "ca c a");
    }
}
