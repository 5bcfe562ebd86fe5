//! Reports the pods of simulated nodes as Running and ready, and confirms their deletion.
//!
//! Only a pod's address and its next write are kept, so memory hardly grows with the number of pods.

use std::{
    collections::{HashMap, HashSet},
    net::Ipv4Addr,
    sync::Arc,
};

use apimachinery::{
    back_off::BackOff,
    stored::StoredObject,
    view::{
        View as _,
        core::v1::{Container, Pod, PodCondition, PodStatus},
    },
};
use client::{HttpSource, Key, Resource, Selection, Source as _, SourceEvent, WorkQueue, simulated::pod_address};
use futures_util::{FutureExt as _, StreamExt as _};
use http::Method;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{nodes, removal::at_once, requests::Api};

/// How many writes are under way at a time.
const WRITERS: usize = 32;

/// The next request about a pod.
#[derive(Debug, PartialEq)]
enum Write {
    Status(String),
    Delete(String),
}

fn is_finished(pod: Pod<'_>) -> bool {
    matches!(pod.status().phase(), "Succeeded" | "Failed")
}

fn condition<'a>(pod: Pod<'a>, kind: &str) -> Option<&'a str> {
    pod.status().conditions().iter().find(|condition| condition.type_() == kind).map(PodCondition::status)
}

/// Those of the conditions that differ from the pod's.
fn changes(pod: Pod<'_>, wanted: &[(&str, bool)], now: &Time) -> Vec<Value> {
    let change = |(kind, holds): &(&str, bool)| {
        let before = condition(pod, kind);
        let status = if *holds { "True" } else { "False" };
        let mut patch = json!({"type": kind, "status": status, "lastTransitionTime": now});
        if before.is_some() {
            PodCondition::edit(&mut patch).reason().set_json(Value::Null);
            PodCondition::edit(&mut patch).message().set_json(Value::Null);
        }
        (before != Some(status)).then_some(patch)
    };
    wanted.iter().filter_map(change).collect()
}

/// What a kubelet would write next. `address` is `None` if the node has none left.
fn next_write(pod: Pod<'_>, address: Option<Ipv4Addr>, now: &Time) -> Option<Write> {
    let metadata = pod.metadata();
    let status = match (metadata.deletion_timestamp().is_set(), address) {
        // Whoever holds a finalizer, such as a Job, waits for the pod's last phase.
        (true, _) if !metadata.finalizers().is_empty() && !is_finished(pod) => failed(pod, "Terminated", now),
        (true, _) if metadata.deletion_grace_period_seconds() == Some(0) => return None,
        (true, _) => return Some(Write::Delete(at_once(metadata.uid()).to_string())),
        (false, _) if is_finished(pod) => return None,
        (false, None) => failed(pod, "OutOfpods", now),
        (false, Some(address)) => running(pod, address, now)?,
    };
    Some(Write::Status(json!({"metadata": {"uid": metadata.uid()}, "status": status}).to_string()))
}

fn failed(pod: Pod<'_>, reason: &str, now: &Time) -> Value {
    let conditions = changes(pod, &[("ContainersReady", false), ("Ready", false)], now);
    let stop = |known| container_status(Container::like(known), Some(137), now);
    let containers: Vec<Value> = pod.status().container_statuses().iter().map(stop).collect();
    json!({"phase": "Failed", "reason": reason, "conditions": conditions, "containerStatuses": containers})
}

/// `None` if the status says so already.
fn running(pod: Pod<'_>, address: Ipv4Addr, now: &Time) -> Option<Value> {
    let spec = pod.spec();
    let status = pod.status();
    // Older clusters keep neither a pod's generation nor the observed one.
    let generation = Some(pod.metadata().generation()).filter(|generation| *generation != 0);
    let ready = spec.readiness_gates().iter().all(|gate| condition(pod, gate.condition_type()) == Some("True"));
    let wanted =
        [("PodReadyToStartContainers", true), ("Initialized", true), ("ContainersReady", true), ("Ready", ready)];
    let is_reported = |own: Container<'_>| {
        status.container_statuses().iter().any(|known| known.name() == own.name() && known.image() == own.image())
    };
    let is_current = status.phase() == "Running"
        && spec.containers().iter().all(is_reported)
        && (status.observed_generation() == 0 || Some(status.observed_generation()) == generation);
    if is_current && wanted.iter().all(|(kind, holds)| condition(pod, kind).map(|it| it == "True") == Some(*holds)) {
        return None;
    }
    let conditions = changes(pod, &wanted, now);
    if is_current {
        return Some(json!({"conditions": conditions}));
    }
    let containers: Vec<Value> = spec.containers().iter().map(|it| container_status(it, None, now)).collect();
    let mut running = json!({
        "phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "observedGeneration": generation,
        "conditions": conditions, "containerStatuses": containers,
    });
    if !status.start_time().is_set() {
        PodStatus::edit(&mut running).start_time().set_json(json!(now));
    }
    for init in spec.init_containers() {
        let exit_code = (init.restart_policy() != Some("Always")).then_some(0);
        PodStatus::edit(&mut running).init_container_statuses().push_json(container_status(init, exit_code, now));
    }
    Some(running)
}

fn container_status(container: Container<'_>, exit_code: Option<i32>, now: &Time) -> Value {
    let state = match exit_code {
        None => json!({"running": {"startedAt": now}}),
        Some(code) => {
            let reason = if code == 0 { "Completed" } else { "Error" };
            json!({"terminated": {"exitCode": code, "reason": reason, "finishedAt": now}})
        }
    };
    json!({
        "name": container.name(), "image": container.image(), "imageID": "", "restartCount": 0, "state": state,
        "ready": exit_code.unwrap_or_default() == 0, "started": exit_code.is_none(),
    })
}

/// For each node, the uids of its pods and the last octets of their addresses.
#[derive(Default)]
struct Addresses(HashMap<u16, Vec<(String, u8)>>);

impl Addresses {
    /// The address that the pod has, or else the lowest free one.
    fn assign(&mut self, node: u16, pod: Pod<'_>) -> Option<Ipv4Addr> {
        let own = pod.metadata().uid();
        let taken = self.0.entry(node).or_default();
        if let Some((_, octet)) = taken.iter().find(|(uid, _)| uid == own) {
            return Some(pod_address(node, *octet));
        }
        let reported = pod.status().pod_ip().parse::<Ipv4Addr>().ok().map(|address| address.octets()[3]);
        let octet = reported.or_else(|| (1..=254).find(|octet| taken.iter().all(|(_, used)| used != octet)))?;
        taken.push((own.to_owned(), octet));
        Some(pod_address(node, octet))
    }

    fn release(&mut self, node: u16, pod: Pod<'_>) {
        let own = pod.metadata().uid();
        self.0.entry(node).or_default().retain(|(uid, _)| uid != own);
    }
}

/// The writes that are still to be made.
struct Pending {
    queue: WorkQueue<Key>,
    writes: Mutex<HashMap<Key, Write>>,
}

struct Reporter {
    count: u16,
    addresses: Addresses,
    pending: Arc<Pending>,
}

impl Reporter {
    /// A pod and its node's number, if it is on one of these nodes.
    fn read(&self, object: &StoredObject) -> Option<(u16, Value)> {
        let pod = apimachinery::codec::json::to_value(&object.json_without_managed_fields()).ok()?;
        Some((nodes::number(Pod::of(&pod).spec().node_name()).filter(|number| *number <= self.count)?, pod))
    }

    fn observe(&mut self, node: u16, pod: Pod<'_>, is_gone: bool) {
        let address = if is_gone || is_finished(pod) {
            self.addresses.release(node, pod);
            None
        } else {
            self.addresses.assign(node, pod)
        };
        let key = Key::new(pod.metadata().namespace(), pod.metadata().name());
        let write = if is_gone { None } else { next_write(pod, address, &Time(apimachinery::clock::now())) };
        match write {
            Some(write) => {
                self.pending.writes.lock().insert(key.clone(), write);
                self.pending.queue.add(key);
            }
            None => drop(self.pending.writes.lock().remove(&key)),
        }
    }

    async fn reset(&mut self, objects: Vec<Arc<StoredObject>>) {
        let present: HashSet<&str> = objects.iter().map(|object| &*object.header().uid).collect();
        for taken in self.addresses.0.values_mut() {
            taken.retain(|(uid, _)| present.contains(uid.as_str()));
        }
        // Pods that have an address keep it, so they come first. The others are decoded again, which saves memory.
        let mut new = Vec::new();
        for object in &objects {
            match self.read(object) {
                Some((_, pod)) if Pod::of(&pod).status().pod_ip().is_empty() => new.push(object),
                Some((node, pod)) => self.observe(node, Pod::of(&pod), false),
                None => {}
            }
            tokio::task::coop::consume_budget().await;
        }
        for object in new {
            if let Some((node, pod)) = self.read(object) {
                self.observe(node, Pod::of(&pod), false);
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}

/// Acts for the nodes with the numbers up to `count`.
pub(super) async fn report(api: Arc<Api>, count: u16) {
    let pending = Arc::new(Pending { queue: WorkQueue::new(BackOff::default()), writes: Mutex::default() });
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        writers.spawn(write(api.clone(), pending.clone()).boxed());
    }
    let mut reporter = Reporter { count, addresses: Addresses::default(), pending };
    let bound = Selection::all(Resource::new("", "v1", "pods")).with_fields("spec.nodeName!=");
    let mut events = HttpSource::new(api.client.clone()).list_and_watch(bound);
    while let Some(event) = events.next().await {
        let (object, is_gone) = match event {
            SourceEvent::Applied(object) => (object, false),
            SourceEvent::Deleted(object, _) => (object, true),
            SourceEvent::Reset(objects, _) => {
                reporter.reset(objects).await;
                continue;
            }
            SourceEvent::Bookmark(_) => continue,
        };
        if let Some((node, pod)) = reporter.read(&object) {
            reporter.observe(node, Pod::of(&pod), is_gone);
        }
        // Leases must not wait for a burst of pods.
        tokio::task::coop::consume_budget().await;
    }
}

async fn write(api: Arc<Api>, pending: Arc<Pending>) {
    loop {
        let key = pending.queue.get().await;
        let write = pending.writes.lock().remove(&key);
        let path = format!("/api/v1/namespaces/{}/pods/{}", key.namespace, key.name);
        let outcome = match &write {
            Some(Write::Status(patch)) => api.send(Method::PATCH, &format!("{path}/status"), patch).await.map(drop),
            Some(Write::Delete(options)) => api.send(Method::DELETE, &path, options).await.map(drop),
            None => Ok(()),
        };
        let failure = outcome.err().filter(|failure| !failure.is_not_found() && !failure.is_conflict());
        // An invalid write would be refused again; the pod's next change brings a new one.
        match write.filter(|_| failure.as_ref().is_some_and(|failure| failure.code != Some(422))) {
            Some(write) => {
                pending.writes.lock().entry(key.clone()).or_insert(write);
                pending.queue.add_rate_limited(key.clone());
            }
            None => pending.queue.forget(&key),
        }
        if let Some(failure) = failure {
            api.note(failure);
        }
        pending.queue.done(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status that is written next; `"delete"` for a deletion, and null for nothing.
    fn next(value: &Value) -> Value {
        match next_write(Pod::of(value), Some(pod_address(1, 1)), &Time(jiff::Timestamp::UNIX_EPOCH)) {
            Some(Write::Status(patch)) => serde_json::from_str::<Value>(&patch).unwrap()["status"].take(),
            Some(Write::Delete(_)) => "delete".into(),
            None => Value::Null,
        }
    }

    #[test]
    fn a_pod_is_reported_once_and_again_when_it_changes() {
        let init = json!([{"name": "once"}, {"name": "sidecar", "restartPolicy": "Always"}]);
        let mut value = json!({"spec": {"containers": [{"name": "c", "image": "a"}], "initContainers": init}});
        value["status"] = next(&value);
        assert_eq!((&value["status"]["phase"], &value["status"]["podIP"]), (&json!("Running"), &json!("240.0.1.1")));
        assert_eq!(value["status"]["initContainerStatuses"][0]["state"]["terminated"]["exitCode"], 0);
        assert!(value["status"]["initContainerStatuses"][1]["state"]["running"].is_object());
        assert_eq!(next(&value), Value::Null);

        value["status"]["conditions"][3]["status"] = "False".into();
        assert_eq!(next(&value)["conditions"][0]["type"], "Ready", "the cluster had marked it not ready");
        value["spec"]["readinessGates"] = json!([{"conditionType": "balanced"}]);
        assert_eq!(next(&value), Value::Null, "its gate is closed");
        value["spec"]["containers"][0]["image"] = "b".into();
        assert_eq!(next(&value)["containerStatuses"][0]["image"], "b");
    }

    #[test]
    fn a_deleted_pod_ends_for_its_finalizer_and_is_removed_once() {
        let metadata = json!({"deletionTimestamp": "t", "deletionGracePeriodSeconds": 30, "finalizers": ["job"]});
        let mut value = json!({"metadata": metadata, "status": {"phase": "Running"}});
        value["status"] = next(&value);
        assert_eq!(value["status"]["phase"], "Failed");
        assert_eq!(next(&value), "delete");
        value["metadata"]["deletionGracePeriodSeconds"] = 0.into();
        assert_eq!(next(&value), Value::Null);
    }

    #[test]
    fn addresses_are_kept_reused_and_never_shared() {
        let with = |uid: &str, address: &str| json!({"metadata": {"uid": uid}, "status": {"podIP": address}});
        let mut addresses = Addresses::default();
        assert_eq!(addresses.assign(1, Pod::of(&with("old", "240.0.1.2"))), Some(pod_address(1, 2)));
        let given: Vec<_> =
            (0..254).filter_map(|uid| addresses.assign(1, Pod::of(&with(&uid.to_string(), "")))).collect();
        assert_eq!((given.len(), given[0], given[1]), (253, pod_address(1, 1), pod_address(1, 3)));
        assert_eq!(addresses.assign(1, Pod::of(&with("1", ""))), Some(pod_address(1, 3)));
        addresses.release(1, Pod::of(&with("old", "")));
        assert_eq!(addresses.assign(1, Pod::of(&with("new", ""))), Some(pod_address(1, 2)));
    }
}
