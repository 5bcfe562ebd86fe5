//! Registers the Node, and patches its status on every change and every five minutes.
//!
//! As the kubelet does, the agent writes labels and annotations through the status subresource too. Add-ons such as Longhorn have a
//! webhook for other updates of Nodes, which refuses them until its pod runs, and that pod may need this node.

mod cloud;
mod external_address;
mod images;
pub(crate) mod plugins;
pub(crate) mod system;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::view::{View as _, core::v1 as view};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use linux::capacity::{self, huge_pages};
use node_agent_network::network::monitor::{self, Health};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::base::api_errors::ErrorLog;
use crate::base::config::Config;
use crate::base::runtime_handlers::{self, Handler};
use crate::node::eviction::{Pressure, Pressures};
use crate::node::{Context, health};
use crate::pod::status::seconds;
pub(crate) use cloud::Cloud;

/// How often the machine is looked at.
const INTERVAL: Duration = Duration::from_secs(10);
/// How often the status is sent though nothing has changed.
const REPORT: i64 = 300;
const RETRY: Duration = Duration::from_secs(1);
/// How long an agent may take to know what works, before it says so.
const START: Duration = Duration::from_secs(30);
/// The attach controller serves only nodes with this annotation.
const ATTACHED_BY_CONTROLLER: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// What keeps a part of the agent from working.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    /// The part has no result yet.
    #[error("starting")]
    Starting,
    #[error("{0}")]
    Failed(String),
}

/// What has to work before the node calls itself ready; an entry is what still keeps it from that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Readiness {
    pub(crate) runtime: Result<(), Obstacle>,
    pub(crate) network: Result<(), Obstacle>,
    /// The CNI plugins, which pods on the host's network do not need.
    pub(crate) plugins: Result<(), Obstacle>,
    /// Pods of the last agent run. A failure of `runtime` then leaves the node Ready, so that they stay in their Services.
    pub(crate) has_adopted_pods: bool,
    /// Why the node cannot start pods.
    pub(crate) fault: Option<String>,
}

/// Creates the Node object, or brings labels of an existing one up to date. Tries until it works.
pub(crate) async fn register(context: &Context) {
    let mut errors = ErrorLog::with_refusals("register the node");
    loop {
        let result = try_register(context).await;
        context.contact.observe(&result);
        match result {
            Ok(_) => return errors.succeeded(),
            Err(error) => errors.failed(&error),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// One try of [`register`]; returns the Node's uid.
pub(crate) async fn try_register(context: &Context) -> Result<String, kube::Error> {
    let config = &context.config;
    let nodes: Api<Node> = Api::all(config.client.clone());
    let labels = labels(config);
    let annotations = json!({ ATTACHED_BY_CONTROLLER: "true" });
    let taints = &config.options.register_with_taints;
    let node = match nodes.get_opt(&config.node_name).await? {
        None => {
            let metadata = json!({ "name": config.node_name, "labels": labels, "annotations": annotations });
            let object = json!({ "metadata": metadata, "spec": { "taints": taints } });
            let mut node: Node = client::decoders::from_value(&object).map_err(kube::Error::SerdeError)?;
            context.cloud.prepare(&mut node);
            node.status =
                Some(status(context, &NodeStatus::default(), &Readiness::starting(), apimachinery::clock::now()));
            let node = nodes.create(&PostParams::default(), &node).await?;
            tracing::info!(name = config.node_name, "registered the node");
            node
        }
        Some(node) => {
            let set = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
            for taint in taints.iter().filter(|taint| set.iter().all(|other| other.key != taint.key)) {
                tracing::warn!(key = taint.key, "the node is registered already: add this taint with `kubectl taint`");
            }
            context.cloud.apply_to(&nodes, &node, &context.recorder).await;
            let present = node.metadata.labels.clone().unwrap_or_default();
            let is_current = labels.iter().all(|(key, value)| present.get(key).map(String::as_str) == value.as_str());
            let is_annotated =
                node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ATTACHED_BY_CONTROLLER));
            if is_current && is_annotated {
                node
            } else {
                let patch = Patch::Merge(json!({ "metadata": { "labels": labels, "annotations": annotations } }));
                nodes.patch_status(&config.node_name, &PatchParams::default(), &patch).await?
            }
        }
    };
    Ok(node.metadata.uid.unwrap_or_default())
}

impl Readiness {
    pub(crate) fn starting() -> Self {
        Self {
            runtime: Err(Obstacle::Starting),
            network: Err(Obstacle::Starting),
            plugins: Ok(()),
            has_adopted_pods: false,
            fault: None,
        }
    }

    fn is_known(&self) -> bool {
        ![&self.runtime, &self.network, &self.plugins].contains(&&Err(Obstacle::Starting))
    }
}

/// Waits until it is known what works. A node that was Ready stays so while its agent is started again: said too early, "not
/// ready yet" would take all its pods out of their Services for that moment.
async fn known(readiness: &mut watch::Receiver<Readiness>) {
    // What is not known by then is told as it is.
    tokio::time::timeout(START, readiness.wait_for(Readiness::is_known)).await.ok();
}

fn labels(config: &Config) -> Map<String, Value> {
    let arch = node_agent_runtime::image::architecture();
    let mut labels: Map<String, Value> =
        config.labels.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str()))).collect();
    for (key, value) in [
        ("kubernetes.io/hostname", config.node_name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", arch),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", arch),
        (node_agent_runtime::image::program::NODE_LABEL, env!("CARGO_PKG_VERSION")),
    ] {
        labels.insert(key.to_owned(), Value::from(value));
    }
    labels
}

/// Keeps the status true until it is dropped. When someone else has written into the Node,
/// for example because it was taken for dead, the truth follows at once.
pub(crate) async fn run(context: Arc<Context>, mut readiness: watch::Receiver<Readiness>) {
    let config = &context.config;
    let nodes: Api<Node> = Api::all(config.client.clone());
    known(&mut readiness).await;

    let mut own = context.node.clone();
    let mut pressures = context.eviction.subscribe();
    let mut devices = context.devices.subscribe();
    let mut network = context.network.health();
    let mut addresses = context.network.watch_node_addresses();
    let mut errors = ErrorLog::new("report the node's status");
    loop {
        let ready = readiness.borrow_and_update().clone();
        let known = own.borrow_and_update().clone();
        let pause = match report(&context, &nodes, known, &ready).await {
            Ok(()) => {
                errors.succeeded();
                INTERVAL
            }
            Err(error) => {
                errors.failed(&error);
                RETRY
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = readiness.changed() => {}
            Ok(()) = own.changed() => {}
            Ok(()) = pressures.changed() => {}
            Ok(()) = devices.changed() => {}
            Ok(()) = network.changed() => {}
            Ok(()) = addresses.changed() => {}
        }
    }
}

async fn report(
    context: &Context,
    nodes: &Api<Node>,
    known: Option<Node>,
    readiness: &Readiness,
) -> Result<(), kube::Error> {
    let config = &context.config;
    let known = match known {
        Some(node) => Some(node),
        None => nodes.get_opt(&config.node_name).await?,
    };
    let (metadata, mut old) = match known {
        Some(node) => (node.metadata, node.status.unwrap_or_default()),
        // Someone has deleted the object of a living node: it comes back.
        None => {
            try_register(context).await?;
            return Ok(());
        }
    };
    if !context.network.is_built_in() {
        plugins::hide_foreign_condition(&mut old);
    }
    let mut new = status(context, &old, readiness, apimachinery::clock::now());
    let store = context.images.clone();
    if let Ok(listed) = tokio::task::spawn_blocking(move || images::largest(&store.list())).await {
        // The API omits an empty list, which is sent only to clear another.
        new.images = Some(listed).filter(|listed| !listed.is_empty() || old.images.is_some());
    }
    let mut annotated = None;
    if context.cloud.owns_addresses(&metadata, &old) {
        new.addresses.clone_from(&old.addresses);
    } else {
        annotated = external_address::set(
            new.addresses.get_or_insert_default(),
            &metadata,
            config.options.service.external_address,
        );
        context.cloud.annotate(&metadata, &mut annotated);
    }
    // A strategic patch merges addresses by their type, and a dual-stack node has two of one type.
    let addresses = std::mem::replace(&mut new.addresses, old.addresses.clone());
    let mut sent = Ok(());
    if addresses != old.addresses || annotated.is_some() {
        let metadata = annotated.unwrap_or_else(|| json!({}));
        let patch = Patch::Merge(json!({ "metadata": metadata, "status": { "addresses": addresses } }));
        sent = nodes.patch_status(&config.node_name, &PatchParams::default(), &patch).await.map(drop);
    }
    if let Some(patch) = patch(&old, &new).filter(|_| sent.is_ok()) {
        sent = nodes.patch_status(&config.node_name, &PatchParams::default(), &Patch::Strategic(patch)).await.map(drop);
    }
    match sent {
        // It was deleted, and the watch has not said so yet.
        Err(kube::Error::Api(status)) if status.code == 404 => try_register(context).await.map(drop),
        result => result,
    }
}

/// The part of `new` that differs from `old`; unchanged heartbeats do not count before they are old.
fn patch(old: &NodeStatus, new: &NodeStatus) -> Option<Value> {
    let (Ok(old), Ok(Value::Object(mut changed))) = (serde_json::to_value(old), serde_json::to_value(new)) else {
        return None;
    };
    changed.retain(|key, value| old.get(key) != Some(value));
    if changed.is_empty() {
        return None;
    }
    let changed = Value::Object(changed);
    let before = view::NodeStatus::of(&old);
    let after = view::NodeStatus::of(&changed);
    let mut patch = changed.clone();
    let mut status = view::NodeStatus::edit(&mut patch);
    // A patch merges maps, so a resource that is gone has to be named, with a null.
    if after.allocatable().is_set() {
        for name in before.allocatable().keys() {
            status.allocatable().entry(name).make_json();
        }
    }
    // Extended resources in the capacity belong to whoever put them there, so only those that the node changes are sent.
    if after.capacity().is_set() {
        status
            .capacity()
            .retain(|name| !is_extended(name) || before.capacity().get(name) != after.capacity().get(name));
        for name in before.capacity().keys().filter(|name| name.starts_with("hugepages-") && !is_extended(name)) {
            status.capacity().entry(name).make_json();
        }
    }
    Some(json!({ "status": patch }))
}

/// The default handler, which has no name, and those that a RuntimeClass can name.
fn handlers(context: &Context) -> Vec<Value> {
    let user_namespaces = context.runtime.supports_user_namespaces();
    let all = std::iter::once((String::new(), Handler::BuiltIn))
        .chain(runtime_handlers::all(&context.config.options.security.oci_runtime));
    let entry = |(name, handler): (String, Handler)| {
        let user_namespaces = user_namespaces && !matches!(handler, Handler::Oci(_));
        json!({ "name": name, "features": { "recursiveReadOnlyMounts": true, "userNamespaces": user_namespaces } })
    };
    all.map(entry).collect()
}

fn status(context: &Context, old: &NodeStatus, readiness: &Readiness, now: Timestamp) -> NodeStatus {
    let config = &context.config;
    let amounts = capacity::of_node(&config.dir, &config.cgroup_root);
    let allocatable = context.eviction.allocatable(&amounts);
    // In canonical form, as the API returns them: otherwise they would always seem to have changed.
    let kibibytes = |bytes: i64| apimachinery::quantity::Quantity::from_bytes(bytes / 1024 * 1024).to_string();
    let pools = huge_pages();
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let memory_left = (allocatable.memory - signed(pools.values().sum())).max(0);
    let resources = |milli_cpu: i64, memory: i64, storage: i64| {
        let mut all = json!({
            "cpu": apimachinery::quantity::Quantity::from_milli(milli_cpu).to_string(), "memory": kibibytes(memory),
            "pods": config.max_pods.to_string(), "ephemeral-storage": kibibytes(storage),
            "hugepages-1Gi": "0", "hugepages-2Mi": "0",
        });
        for (size, bytes) in &pools {
            all[format!("hugepages-{}", kibibytes(signed(*size)))] = kibibytes(signed(*bytes)).into();
        }
        all
    };
    let internal =
        context.network.node_addresses().into_iter().map(|ip| json!({ "type": "InternalIP", "address": ip }));
    let addresses: Vec<Value> = internal.chain([json!({ "type": "Hostname", "address": config.node_name })]).collect();
    let said = json!({
        "addresses": addresses,
        "capacity": resources(amounts.cpus * 1000, amounts.memory, amounts.storage),
        "allocatable": resources(allocatable.milli_cpu, memory_left, allocatable.storage),
        "daemonEndpoints": { "kubeletEndpoint": { "Port": config.listen.port() } },
        "features": { "supplementalGroupsPolicy": true },
        "nodeInfo": system::info(),
        "runtimeHandlers": handlers(context),
    });
    let mut status: NodeStatus = client::decoders::from_value(&said).unwrap_or_default();
    keep_extended_resources(old, &mut status);
    context.devices.report(old, &mut status);
    // Addresses of other types belong to whoever added them.
    let foreign = old.addresses.iter().flatten().filter(|it| !matches!(it.type_.as_str(), "InternalIP" | "Hostname"));
    status.addresses.get_or_insert_default().extend(foreign.cloned());
    status.images = old.images.clone();
    let pressures = context.eviction.pressures();
    let mut conditions = conditions(old.conditions.as_deref().unwrap_or_default(), &pressures, readiness, now);
    set_network_health(&mut conditions, &context.network.health().borrow(), now);
    if !context.network.is_built_in() {
        plugins::leave_condition(old, &mut conditions);
    }
    status.conditions = Some(conditions);
    status
}

/// Resources that an administrator has added to the capacity stay there, and all of them are allocatable.
fn keep_extended_resources(old: &NodeStatus, new: &mut NodeStatus) {
    let mut extended: BTreeMap<String, Quantity> = old.capacity.clone().unwrap_or_default();
    extended.retain(|name, _| is_extended(name));
    new.capacity.get_or_insert_default().extend(extended.clone());
    new.allocatable.get_or_insert_default().extend(extended);
}

fn is_extended(resource: &str) -> bool {
    resource.contains('/')
}

struct Verdict {
    kind: &'static str,
    holds: bool,
    reason: &'static str,
    message: String,
}

fn verdicts(pressures: &Pressures, readiness: &Readiness) -> Vec<Verdict> {
    let pressure = |pressure: Pressure, reason: [&'static str; 2], message: [&str; 2]| {
        let holds = pressures.contains(&pressure);
        let which = usize::from(holds);
        Verdict { kind: pressure.name(), holds, reason: reason[which], message: message[which].to_owned() }
    };
    let runtime = if readiness.has_adopted_pods { Ok(()) } else { readiness.runtime.clone() };
    let missing: Vec<String> = [("runtime", &runtime), ("network", &readiness.network)]
        .into_iter()
        .filter_map(|(what, state)| state.as_ref().err().map(|why| format!("{what}: {why}")))
        .chain(readiness.plugins.as_ref().err().map(plugins::message))
        .collect();
    let not_ready = match (&runtime, &readiness.network) {
        (Ok(()), Ok(())) => kontiki_api::reason::NETWORK_PLUGIN_NOT_READY,
        _ if !readiness.is_known() => kontiki_api::reason::NODE_STARTING,
        _ => "KubeletNotReady",
    };
    let ready = match missing.is_empty() {
        true => Verdict {
            kind: "Ready",
            holds: true,
            reason: "KubeletReady",
            message: "kubelet is posting ready status".to_owned(),
        },
        false => Verdict { kind: "Ready", holds: false, reason: not_ready, message: missing.join("; ") },
    };
    let network_reason = if readiness.network.is_err() { "NoRouteCreated" } else { "RouteCreated" };
    let network_message =
        readiness.network.as_ref().map_or_else(Obstacle::to_string, |()| "the node can give pods a network".to_owned());
    vec![
        Verdict {
            kind: "NetworkUnavailable",
            holds: readiness.network.is_err(),
            reason: network_reason,
            message: network_message,
        },
        pressure(
            Pressure::Memory,
            ["KubeletHasSufficientMemory", "KubeletHasInsufficientMemory"],
            ["kubelet has sufficient memory available", "kubelet has insufficient memory available"],
        ),
        pressure(
            Pressure::Disk,
            ["KubeletHasNoDiskPressure", "KubeletHasDiskPressure"],
            ["kubelet has no disk pressure", "kubelet has disk pressure"],
        ),
        pressure(
            Pressure::Pid,
            ["KubeletHasSufficientPID", "KubeletHasInsufficientPID"],
            ["kubelet has sufficient PID available", "kubelet has insufficient PID available"],
        ),
        Verdict {
            kind: health::CONDITION,
            holds: readiness.fault.is_some(),
            reason: if readiness.fault.is_some() { "SelfTestFails" } else { "NoSelfTestFails" },
            message: readiness.fault.clone().unwrap_or_else(|| "no self-test of the node fails".to_owned()),
        },
        ready,
    ]
}

fn conditions(
    old: &[NodeCondition],
    pressures: &Pressures,
    readiness: &Readiness,
    now: Timestamp,
) -> Vec<NodeCondition> {
    let mut conditions: Vec<NodeCondition> =
        verdicts(pressures, readiness).into_iter().map(|verdict| condition(old, verdict, now)).collect();
    let foreign: Vec<NodeCondition> =
        old.iter().filter(|known| conditions.iter().all(|own| own.type_ != known.type_)).cloned().collect();
    conditions.extend(foreign);
    conditions
}

/// Puts the condition first, since scripts expect `Ready` last. What the last agent found stands until this one has probed.
fn set_network_health(conditions: &mut Vec<NodeCondition>, health: &Health, now: Timestamp) {
    let known = conditions.iter().position(|known| known.type_ == monitor::CONDITION).map(|at| conditions.remove(at));
    let (holds, reason, message) = match health {
        Health::Degraded(message) => (true, "ProbesFail", message.clone()),
        Health::Healthy | Health::Unknown => (false, "NoProbeFails", "no probe of the pod network fails".to_owned()),
    };
    let new = condition(known.as_slice(), Verdict { kind: monitor::CONDITION, holds, reason, message }, now);
    conditions.insert(0, known.filter(|_| *health == Health::Unknown).unwrap_or(new));
}

fn condition(old: &[NodeCondition], verdict: Verdict, now: Timestamp) -> NodeCondition {
    let now = seconds(now);
    let beat_of = |known: &NodeCondition| known.last_heartbeat_time.as_ref().map(|time| time.0);
    let known = old.iter().find(|known| known.type_ == verdict.kind);
    let status = if verdict.holds { "True" } else { "False" };
    let same = known.filter(|known| known.status == status);
    let since = same.and_then(|known| known.last_transition_time.clone()).unwrap_or(Time(now));
    let unchanged = same.filter(|known| known.message.as_deref() == Some(verdict.message.as_str()));
    let beat = unchanged.and_then(beat_of).filter(|beat| now.duration_since(*beat).as_secs().abs() < REPORT);
    NodeCondition {
        last_heartbeat_time: Some(Time(beat.unwrap_or(now))),
        last_transition_time: Some(since),
        message: Some(verdict.message),
        reason: Some(verdict.reason.to_owned()),
        status: status.to_owned(),
        type_: verdict.kind.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::SignedDuration;

    fn ready() -> Readiness {
        Readiness { runtime: Ok(()), network: Ok(()), ..Readiness::starting() }
    }

    fn truth(conditions: &[NodeCondition]) -> Vec<(&str, &str)> {
        conditions.iter().map(|condition| (condition.type_.as_str(), condition.status.as_str())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_that_starts_says_nothing_before_it_knows() {
        let (sender, mut readiness) = watch::channel(Readiness::starting());
        let begun = tokio::time::Instant::now();
        let tell = async {
            sender
                .send_modify(|readiness| readiness.network = Err(Obstacle::Failed("no range of addresses".to_owned())));
            tokio::time::sleep(Duration::from_millis(300)).await;
            sender.send_modify(|readiness| readiness.runtime = Ok(()));
        };
        tokio::join!(known(&mut readiness), tell);
        assert_eq!(begun.elapsed(), Duration::from_millis(300));
        sender.send_replace(Readiness::starting());
        known(&mut readiness).await;
        assert_eq!(begun.elapsed(), Duration::from_millis(300) + START);
    }

    #[test]
    fn extended_resources_are_allocatable_while_they_are_in_the_capacity() {
        let of = |status| serde_json::from_value::<NodeStatus>(status).unwrap();
        let old = of(json!({ "capacity": { "cpu": "2", "example.com/new": "4" },
            "allocatable": { "cpu": "2", "example.com/gone": "1" } }));
        let mut new = of(json!({ "capacity": { "cpu": "2" }, "allocatable": { "cpu": "2" } }));
        keep_extended_resources(&old, &mut new);
        let allocatable = json!({ "cpu": "2", "example.com/new": "4", "example.com/gone": null });
        assert_eq!(patch(&old, &new), Some(json!({ "status": { "allocatable": allocatable } })));
    }

    #[test]
    fn a_size_of_huge_pages_that_the_kernel_lacks_leaves_the_capacity() {
        let of = |capacity: Value| serde_json::from_value::<NodeStatus>(json!({ "capacity": capacity })).unwrap();
        let old = of(json!({ "hugepages-2Mi": "0", "hugepages-3Mi": "9Mi" }));
        let capacity = json!({ "hugepages-2Mi": "0", "hugepages-3Mi": null });
        let new = of(json!({ "hugepages-2Mi": "0" }));
        assert_eq!(patch(&old, &new), Some(json!({ "status": { "capacity": capacity } })));
    }

    #[test]
    fn ready_only_when_all_works() {
        let now = Timestamp::UNIX_EPOCH;
        let conditions = conditions(&[], &Pressures::new(), &ready(), now);
        assert_eq!(
            truth(&conditions),
            [
                ("NetworkUnavailable", "False"),
                ("MemoryPressure", "False"),
                ("DiskPressure", "False"),
                ("PIDPressure", "False"),
                ("PodStartFailing", "False"),
                ("Ready", "True")
            ]
        );
        let broken =
            Readiness { runtime: Err(Obstacle::Failed("the probe container did not start".into())), ..ready() };
        let conditions = super::conditions(&[], &Pressures::new(), &broken, now);
        let ready = conditions.iter().find(|condition| condition.type_ == "Ready").unwrap();
        assert_eq!(ready.status, "False");
        assert_eq!(ready.message.as_deref(), Some("runtime: the probe container did not start"));
    }

    #[test]
    fn the_reason_tells_a_start_and_a_missing_plugin_from_a_fault() {
        let failed = || Err(Obstacle::Failed("a pod is not starting".to_owned()));
        for (readiness, expected) in [
            (Readiness::starting(), "KubeletStarting"),
            (Readiness { plugins: failed(), ..ready() }, "NetworkPluginNotReady"),
            (Readiness { runtime: failed(), plugins: failed(), ..ready() }, "KubeletNotReady"),
        ] {
            assert_eq!(verdicts(&Pressures::new(), &readiness).pop().unwrap().reason, expected);
        }
    }

    #[test]
    fn a_degraded_pod_network_leaves_the_node_ready_and_outlasts_a_restart() {
        let now = Timestamp::UNIX_EPOCH;
        let mut all = conditions(&[], &Pressures::new(), &ready(), now);
        for (health, status) in [
            (Health::Unknown, "False"),
            (Health::Degraded("cannot reach the pods of b".to_owned()), "True"),
            (Health::Unknown, "True"),
            (Health::Healthy, "False"),
        ] {
            all = conditions(&all, &Pressures::new(), &ready(), now);
            set_network_health(&mut all, &health, now);
            assert_eq!(truth(&all)[..2], [("PodNetworkDegraded", status), ("NetworkUnavailable", "False")]);
            assert_eq!(truth(&all)[6..], [("Ready", "True")]);
        }
    }

    #[test]
    fn heartbeats_move_every_five_minutes_and_transitions_on_change() {
        let start = Timestamp::UNIX_EPOCH;
        let first = conditions(&[], &Pressures::new(), &ready(), start);
        let soon = conditions(&first, &Pressures::new(), &ready(), start + SignedDuration::from_secs(60));
        assert_eq!(first, soon, "nothing to send");
        let late = conditions(&first, &Pressures::new(), &ready(), start + SignedDuration::from_secs(301));
        assert_ne!(first, late);
        assert_eq!(first[5].last_transition_time, late[5].last_transition_time);
        let full = Pressures::from([Pressure::Disk]);
        let changed = conditions(&first, &full, &ready(), start + SignedDuration::from_secs(60));
        assert_ne!(first[2].last_transition_time, changed[2].last_transition_time);
        assert_eq!(changed[2].status, "True");
    }

    #[test]
    fn a_heartbeat_from_a_clock_that_was_ahead_is_replaced() {
        let verdict = || Verdict { kind: "Ready", holds: true, reason: "KubeletReady", message: String::new() };
        let now = Timestamp::UNIX_EPOCH;
        let ahead = condition(&[], verdict(), now + SignedDuration::from_hours(2));
        assert_eq!(condition(&[ahead], verdict(), now).last_heartbeat_time, Some(Time(now)));
    }
}
