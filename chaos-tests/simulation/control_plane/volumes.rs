//! The binder, the attach controller and the scheduler's volume binding under faults.
//!
//! More tenants than there are volumes claim one, run a pod on it, move the pod to another node and give the volume back. The
//! driver and the nodes' volume managers are modelled, and know what is really attached and mounted.

mod storage_system;

use std::{collections::BTreeMap, time::Duration};

use apiserver::{MASTERS, UserInfo};
use http::Method;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    EVERYTHING, FIRST_WATCHER, LIMITS, NODES, RECOVERY, TORMENT,
    client::{Answer, Client},
    faults::{self, Schedule, Victims},
    master::Masters,
    node::{FIRST_NODE, Nodes},
    object_history::ObjectHistory,
    schedule_of, until_ready,
};
use crate::{
    cluster::{Cluster, Settings},
    rng::Rng,
    run::{Leaders, in_simulated_time, observe, within},
    seeds::{Catch, Choice, Seeds, assert_found, survey},
    truth::Truth,
};
use apimachinery::env::InjectedBug;
use storage_system::{ATTACHMENTS, DRIVER, StorageSystem};

const ONE_CLAIM: &str = "a volume is bound to one claim";
const ONE_NODE: &str = "a volume for one node is attached to one node";
const WHILE_MOUNTED: &str = "a mounted volume stays attached";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// Each volume with its class. The class `late` waits for the first pod.
const POOL: [(&str, &str); 3] = [("v0", "manual"), ("v1", "manual"), ("v2", "late")];
/// The class that each tenant asks for, and the volume that it names.
const TENANTS: [(&str, &str); 6] =
    [("manual", ""), ("manual", ""), ("manual", "v0"), ("manual", "v0"), ("late", ""), ("late", "")];
const POLL: Duration = Duration::from_millis(500);
/// How long the tenants work in a run with an injected bug.
const SHORT_RUN: Duration = Duration::from_secs(5);

async fn items(client: &Client, path: &str) -> Option<Vec<Value>> {
    match client.send(Method::GET, path, None).await {
        Answer::Done(list) => list["items"].as_array().cloned(),
        _ => None,
    }
}

/// Repeats a request until it has had its effect.
pub(super) async fn insist(client: &Client, method: Method, path: &str, body: Option<&Value>) -> Result<(), String> {
    within(RECOVERY, POLL, async || match client.send(method.clone(), path, body).await {
        Answer::Done(_) | Answer::Refused(409, _) => Ok(()),
        other => Err(format!("requests are answered: {path}: {other:?}")),
    })
    .await
}

async fn set_up(client: &Client) -> Result<(), String> {
    let managed =
        json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
    for node in 0..NODES {
        insist(client, Method::PATCH, &format!("/api/v1/nodes/n{node}"), Some(&managed)).await?;
    }
    let class = json!({
        "metadata": {"name": "late"}, "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer",
    });
    insist(client, Method::POST, "/apis/storage.k8s.io/v1/storageclasses", Some(&class)).await?;
    for (name, class) in POOL {
        let spec = json!({
            "storageClassName": class, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "csi": {"driver": DRIVER, "volumeHandle": name},
        });
        insist(client, Method::POST, VOLUMES, Some(&json!({"metadata": {"name": name}, "spec": spec}))).await?;
    }
    Ok(())
}

fn claim(name: &str, (class, volume): (&str, &str)) -> Value {
    let request = json!({"requests": {"storage": "1Gi"}});
    let spec = json!({"storageClassName": class, "volumeName": volume, "accessModes": ["ReadWriteOnce"], "resources": request});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn pod(name: &str, claim: &str, node: u64) -> Value {
    let spec = json!({
        "nodeSelector": {"kubernetes.io/hostname": format!("n{node}")}, "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
    });
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Whatever a fault leaves of a round is deleted in the next, or at the end.
async fn tenant(client: Client, rng: Rng, id: usize) {
    let name = format!("c{id}");
    let pods = ["a", "b"].map(|suffix| format!("{name}-{suffix}"));
    loop {
        client.send(Method::POST, CLAIMS, Some(&claim(&name, TENANTS[id]))).await;
        let node = rng.bits() % NODES;
        client.send(Method::POST, PODS, Some(&pod(&pods[0], &name, node))).await;
        sleep(rng.millis(1000..2500)).await;
        let path = format!("{CLAIMS}/{name}");
        let found = client.send(Method::GET, &path, None).await;
        let is_bound = matches!(found, Answer::Done(claim) if claim["status"]["phase"] == "Bound");
        if is_bound {
            client.send(Method::POST, PODS, Some(&pod(&pods[1], &name, (node + 1) % NODES))).await;
            client.send(Method::DELETE, &format!("{PODS}/{}", pods[0]), None).await;
        }
        sleep(rng.millis(1000..3000)).await;
        for pod in &pods {
            client.send(Method::DELETE, &format!("{PODS}/{pod}"), None).await;
        }
        client.send(Method::DELETE, &path, None).await;
        sleep(rng.millis(200..800)).await;
    }
}

/// An administrator makes released volumes available again.
async fn reuse_volumes(client: Client) {
    loop {
        sleep(POLL).await;
        for volume in items(&client, VOLUMES).await.unwrap_or_default() {
            if volume["status"]["phase"] == "Released" {
                let metadata = json!({"resourceVersion": volume["metadata"]["resourceVersion"]});
                let path = format!("{VOLUMES}/{}", volume["metadata"]["name"].as_str().unwrap_or_default());
                client
                    .send(Method::PATCH, &path, Some(&json!({"metadata": metadata, "spec": {"claimRef": null}})))
                    .await;
            }
        }
    }
}

/// After the faults everything can be given back, and then every volume serves a pod again.
async fn recover(client: &Client, system: &StorageSystem) -> Result<(), String> {
    within(RECOVERY, POLL, async || {
        for path in [PODS, CLAIMS] {
            insist(client, Method::DELETE, path, None).await?;
        }
        let (volumes, attachments) = (items(client, VOLUMES).await, items(client, ATTACHMENTS).await);
        let is_free = |volume: &Value| volume["status"]["phase"] == "Available" && volume["spec"]["claimRef"].is_null();
        let done = volumes.as_ref().is_some_and(|all| all.iter().all(is_free)) && attachments == Some(Vec::new());
        let is_empty = done && items(client, CLAIMS).await == Some(Vec::new());
        is_empty.then_some(()).ok_or_else(|| format!("volumes are given back: {volumes:?} {attachments:?}"))
    })
    .await?;
    for (node, (name, class)) in (0..).zip(POOL) {
        insist(client, Method::POST, PODS, Some(&pod(name, name, node))).await?;
        insist(client, Method::POST, CLAIMS, Some(&claim(name, (class, "")))).await?;
    }
    within(RECOVERY, POLL, async || match system.mounted() {
        mounted if mounted == POOL.len() => Ok(()),
        mounted => Err(format!("every volume serves a pod again: {mounted} are mounted")),
    })
    .await
}

/// Returns how often a volume was mounted while the faults lasted.
fn run(seed: u64, schedule: Schedule, bug: Option<InjectedBug>) -> Result<usize, String> {
    in_simulated_time(seed, bug.is_some(), simulate(seed, schedule, bug))
}

async fn simulate(seed: u64, schedule: Schedule, bug: Option<InjectedBug>) -> Result<usize, String> {
    let rng = Rng::new(seed);
    let masters = Masters::new(&rng, bug);
    let settings = Settings { members: 3, limits: LIMITS, injected_bug: None, tenant: Some(masters.tenant()) };
    let cluster = Cluster::create(&rng, settings).await;
    let _closing = cluster.net.closing();
    let (truth, stop, mut observers) = (Truth::default(), CancellationToken::new(), JoinSet::new());
    observers.spawn(observe(cluster.clone(), EVERYTHING, truth.clone(), Leaders::default(), stop.clone()));
    until_ready(&cluster, &rng).await?;
    let nodes = Nodes::new(&cluster, &masters, rng.fork());
    (0..NODES).for_each(|node| nodes.start(FIRST_NODE + node));
    let user = || Client::new(&cluster, rng.fork(), FIRST_WATCHER, UserInfo::new("user", [MASTERS]), "user");
    set_up(&user()).await?;
    let (system, mut models, mut tenants) = (StorageSystem::default(), JoinSet::new(), JoinSet::new());
    models.spawn(reuse_volumes(user()));
    models.spawn(system.clone().attach(user()));
    for node in 0..NODES {
        models.spawn(system.clone().mount(cluster.clone(), rng.fork(), node));
    }
    for id in 0..TENANTS.len() {
        tenants.spawn(tenant(user(), rng.fork(), id));
    }
    let victims = Victims { cluster: cluster.clone(), masters, nodes };
    faults::torment(&victims, schedule, if bug.is_some() { SHORT_RUN } else { TORMENT }).await;
    tenants.shutdown().await;
    let mounts = system.mounts();
    let recovered = if bug.is_none() { recover(&user(), &system).await } else { Ok(()) };
    models.shutdown().await;
    stop.cancel();
    while observers.join_next().await.is_some() {}
    if let Some(failure) = cluster.failures().first() {
        return Err(failure.clone());
    }
    let history = ObjectHistory::of(&truth.story());
    let mut violations = system.violations();
    violations.extend([one_claim(&history), one_node(&history), recovered].into_iter().filter_map(Result::err));
    if violations.is_empty() { Ok(mounts) } else { Err(violations.join("\n")) }
}

/// A volume is never taken from one claim for another, and no two claims that exist together are bound to it.
fn one_claim(history: &ObjectHistory) -> Result<(), String> {
    for event in history.of_kind("persistentvolumes/") {
        let owners =
            [&event.before, &event.after].map(|volume| volume.as_ref()?.json["spec"]["claimRef"]["uid"].as_str());
        if let [Some(before), Some(after)] = owners
            && before != after
        {
            return Err(format!("{ONE_CLAIM}: {} went from {before} to {after} at {}", event.key, event.revision));
        }
    }
    held_once(history, "persistentvolumeclaims/", |claim| {
        claim["metadata"]["annotations"]
            .get("pv.kubernetes.io/bind-completed")
            .and(claim["spec"]["volumeName"].as_str())
    })
    .map_err(|what| format!("{ONE_CLAIM}: {what}"))
}

fn one_node(history: &ObjectHistory) -> Result<(), String> {
    held_once(history, "storage.k8s.io/volumeattachments/", |attachment| {
        attachment["spec"]["source"]["persistentVolumeName"].as_str()
    })
    .map_err(|what| format!("{ONE_NODE}: {what}"))
}

/// At no revision do two objects of a kind hold the same volume.
fn held_once(history: &ObjectHistory, kind: &str, volume_of: fn(&Value) -> Option<&str>) -> Result<(), String> {
    let mut held: BTreeMap<&str, &str> = BTreeMap::new();
    for event in history.of_kind(kind) {
        held.retain(|_, holder| *holder != event.key);
        if let Some(volume) = event.after.as_ref().and_then(|object| volume_of(&object.json))
            && let Some(other) = held.insert(volume, &event.key)
        {
            return Err(format!("{other} and {} both have {volume} at {}", event.key, event.revision));
        }
    }
    Ok(())
}

#[test]
fn volumes_have_one_claim_and_one_node_under_faults() {
    let choice = Choice::of_the_environment(Seeds { quick: 1, slow: 10 }, &[]);
    let mounts = survey(&choice, "volumes_have_one", schedule_of, |seed, schedule| run(seed, schedule, None));
    assert!(mounts.iter().sum::<usize>() > 0, "no volume was mounted during the faults");
}

#[test]
fn every_defect_planted_in_the_volume_controllers_is_found() {
    let catch = |bug: InjectedBug| {
        let by: &'static [&'static str] = match bug {
            InjectedBug::BindByOldVolume => &[ONE_CLAIM],
            InjectedBug::AttachBeforeDetached => &[ONE_NODE],
            _ => &[WHILE_MOUNTED],
        };
        Catch { by, first_seed: 1 }
    };
    let bugs = [InjectedBug::BindByOldVolume, InjectedBug::AttachBeforeDetached, InjectedBug::DetachWhileInUse];
    assert_found("volumes-planted", &bugs, catch, |seed: u64, bug: InjectedBug| run(seed, Vec::new(), Some(bug)));
}
