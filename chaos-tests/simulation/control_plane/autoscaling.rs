//! An autoscaler under faults, with modelled agents whose pods are busy, idle or not reported.
//!
//! One run: the load rises; faults strike while the load changes at random; the load is high again; the agents fall silent; the
//! load falls. The metrics take their real way, from the agents through `metrics.k8s.io` to the controller.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use apimachinery::env::InjectedBug;
use apiserver::{Connection, MASTERS, NodeDialer, UserInfo};
use async_trait::async_trait;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    EVERYTHING, FIRST_WATCHER, LIMITS, NODES, RECOVERY, TORMENT,
    client::{Answer, Client},
    container_history::Lives,
    faults::{self, Fault, Schedule, Victims},
    master::Masters,
    node::{FIRST_NODE, Nodes},
    object_history::ObjectHistory,
    routes::address_of,
    schedule_of, until_ready,
};
use crate::{
    cluster::{Cluster, Settings},
    faults::{Fault::TransferLeader, draw_from},
    rng::Rng,
    run::{Leaders, in_simulated_time, observe, within},
    seeds::{Catch, assert_found, is_slow},
    truth::Truth,
};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const AUTOSCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const REPLICAS: (&str, &str) = (DEPLOYMENTS, "/spec/replicas");
const ACTIVE: (&str, &str) = (AUTOSCALERS, "/status/conditions/1/reason");
const MIN_REPLICAS: i64 = 1;
const MAX_REPLICAS: i64 = 3;
/// The scale-down stabilization window.
const WINDOW: Duration = Duration::from_secs(25);
/// The most time between a decision and the moment at which its write is seen.
const WRITE_DELAY: Duration = Duration::from_secs(5);
/// From a rise in load to more replicas, without faults.
const REACTION: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(500);
const KEEPS_WINDOW: &str = "an autoscaler keeps its stabilization window";

/// What every pod uses: four times the target, a hundredth of it, or nobody knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    Busy,
    Idle,
    Unreported,
}

/// The statistics endpoint of all agents.
struct Agents {
    load: Mutex<Load>,
    lives: OnceLock<Lives>,
}

#[async_trait]
impl NodeDialer for Agents {
    async fn connect(&self, _: &str, address: IpAddr, _: u16) -> io::Result<Box<dyn Connection>> {
        let load = *self.load.lock();
        let bytes = match load {
            Load::Busy => 400 << 20,
            Load::Idle => 1 << 20,
            Load::Unreported => return std::future::pending().await,
        };
        let cpu =
            json!({ "time": "2030-01-01T00:00:00Z", "usageNanoCores": 1, "windowNanoSeconds": 5_000_000_000_u64 });
        let container = json!({ "name": "c", "cpu": cpu, "memory": { "workingSetBytes": bytes } });
        let mut lives = self.lives.get().map(Lives::all).unwrap_or_default();
        lives.retain(|life| life.until.is_none() && address == address_of(life.node));
        let pods = Vec::from_iter(
            lives.iter().map(|life| json!({ "podRef": { "uid": life.uid }, "containers": [container] })),
        );
        let body = json!({ "pods": pods }).to_string();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let (near, mut far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            if far.read(&mut [0; 1024]).await.is_ok_and(|length| length > 0) {
                drop(far.write_all(response.as_bytes()).await);
            }
        });
        Ok(Box::new(near))
    }
}

/// The user of the autoscaler.
struct Scenario {
    client: Client,
    agents: Arc<Agents>,
}

impl Scenario {
    fn set_load(&self, load: Load) {
        *self.agents.load.lock() = load;
    }

    async fn write(&self, method: Method, path: &str, body: Value) -> Result<(), String> {
        within(RECOVERY, POLL, async || match self.client.send(method.clone(), path, Some(&body)).await {
            Answer::Done(_) | Answer::Refused(409, _) => Ok(()),
            other => Err(format!("the scenario is set up: {path}: {other:?}")),
        })
        .await
    }

    async fn set_up(&self) -> Result<(), String> {
        for node in 0..NODES {
            let addresses = json!([{ "type": "InternalIP", "address": address_of(FIRST_NODE + node) }]);
            let path = format!("/api/v1/nodes/n{node}/status");
            self.write(Method::PATCH, &path, json!({ "status": { "addresses": addresses } })).await?;
        }
        let labels = json!({ "app": "web" });
        let template =
            json!({ "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
        let spec = json!({ "replicas": MIN_REPLICAS, "selector": { "matchLabels": labels }, "template": template });
        self.write(Method::POST, DEPLOYMENTS, json!({ "metadata": { "name": "web" }, "spec": spec })).await?;
        let resource = json!({ "name": "memory", "target": { "type": "AverageValue", "averageValue": "100Mi" } });
        let spec = json!({
            "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" },
            "minReplicas": MIN_REPLICAS, "maxReplicas": MAX_REPLICAS,
            "metrics": [{ "type": "Resource", "resource": resource }],
            "behavior": { "scaleDown": { "stabilizationWindowSeconds": WINDOW.as_secs() } },
        });
        self.write(Method::POST, AUTOSCALERS, json!({ "metadata": { "name": "web" }, "spec": spec })).await
    }

    /// Waits until a field of the object `web` has a value.
    async fn expect(
        &self,
        invariant: &str,
        limit: Duration,
        (path, field): (&str, &str),
        value: Value,
    ) -> Result<(), String> {
        within(limit, POLL, async || match self.client.send(Method::GET, &format!("{path}/web"), None).await {
            Answer::Done(object) if object.pointer(field) == Some(&value) => Ok(()),
            other => Err(format!("{invariant}: {field} is not {value}: {other:?}")),
        })
        .await
    }

    /// The load rises, and then varies during faults.
    async fn rise_and_vary(&self, victims: &Victims, schedule: Schedule, rng: &Rng) -> Result<(), String> {
        self.set_up().await?;
        self.expect("an autoscaler gets metrics", RECOVERY, ACTIVE, json!("ValidMetricFound")).await?;
        self.set_load(Load::Busy);
        self.expect("an autoscaler reacts in time", REACTION, REPLICAS, json!(MAX_REPLICAS)).await?;
        let vary = async {
            self.set_load(Load::Idle);
            loop {
                sleep(rng.millis(4000..14_000)).await;
                self.set_load(*rng.pick(&[Load::Idle, Load::Idle, Load::Busy, Load::Unreported]));
            }
        };
        tokio::select! {
            biased;
            _ = faults::torment(victims, schedule, TORMENT) => {}
            () = vary => {}
        }
        Ok(())
    }

    /// The load is high, then unknown, then low.
    async fn recover_and_fall(&self) -> Result<(), String> {
        self.set_load(Load::Busy);
        let recovers = "an autoscaler recovers";
        self.expect(recovers, RECOVERY, (DEPLOYMENTS, "/status/readyReplicas"), json!(MAX_REPLICAS)).await?;
        self.expect(recovers, RECOVERY, (AUTOSCALERS, "/status/conditions/2/reason"), json!("TooManyReplicas")).await?;
        self.set_load(Load::Unreported);
        let holds = "missing metrics give a condition and no scale-down";
        self.expect(holds, RECOVERY, ACTIVE, json!("FailedGetResourceMetric")).await?;
        sleep(WINDOW + WRITE_DELAY).await;
        self.expect(holds, WRITE_DELAY, REPLICAS, json!(MAX_REPLICAS)).await?;
        self.set_load(Load::Idle);
        self.expect("an autoscaler scales down", RECOVERY, REPLICAS, json!(MIN_REPLICAS)).await
    }
}

fn run(seed: u64, schedule: Schedule, bug: Option<InjectedBug>) -> Result<(), String> {
    in_simulated_time(seed, bug.is_some(), simulate(seed, schedule, bug))
}

async fn simulate(seed: u64, schedule: Schedule, bug: Option<InjectedBug>) -> Result<(), String> {
    let rng = Rng::new(seed);
    let agents = Arc::new(Agents { load: Mutex::new(Load::Idle), lives: OnceLock::new() });
    let masters = Masters::new(&rng, bug).dialing(agents.clone());
    let settings = Settings { members: 3, limits: LIMITS, injected_bug: None, tenant: Some(masters.tenant()) };
    let cluster = Cluster::create(&rng, settings).await;
    let _closing = cluster.net.closing();
    let (truth, stop, mut observers) = (Truth::default(), CancellationToken::new(), JoinSet::new());
    observers.spawn(observe(cluster.clone(), EVERYTHING, truth.clone(), Leaders::default(), stop.clone()));
    until_ready(&cluster, &rng).await?;
    let nodes = Nodes::new(&cluster, &masters, rng.fork());
    agents.lives.get_or_init(|| nodes.lives().clone());
    (0..NODES).for_each(|node| nodes.start(FIRST_NODE + node));
    let client = Client::new(&cluster, rng.fork(), FIRST_WATCHER, UserInfo::new("user", [MASTERS]), "user");
    let victims = Victims { cluster: cluster.clone(), masters, nodes };
    let scenario = Scenario { client, agents };
    let mut played = scenario.rise_and_vary(&victims, schedule, &rng.fork()).await;
    // The planted bug shows during the faults.
    if played.is_ok() && bug.is_none() {
        played = scenario.recover_and_fall().await;
    }
    stop.cancel();
    while observers.join_next().await.is_some() {}
    if let Some(failure) = cluster.failures().first() {
        return Err(failure.clone());
    }
    let checked = check(&ObjectHistory::of(&truth.story()));
    let violations = Vec::from_iter([checked, played].into_iter().filter_map(Result::err));
    if violations.is_empty() { Ok(()) } else { Err(violations.join("\n")) }
}

/// Replicas stay within the bounds, and do not fall within a window of a rise, whichever master leads.
fn check(history: &ObjectHistory) -> Result<(), String> {
    let mut risen: Option<Instant> = None;
    for event in history.of_kind("apps/deployments/") {
        let (Some(before), Some(after)) = (&event.before, &event.after) else { continue };
        let (from, to, revision) = (before.replicas(), after.replicas(), event.revision);
        if !(MIN_REPLICAS..=MAX_REPLICAS).contains(&to) {
            return Err(format!("an autoscaler keeps its bounds: {to} replicas at {revision}"));
        }
        if to > from {
            risen = Some(event.at);
        } else if let Some(since) =
            risen.map(|at| event.at - at).filter(|since| to < from && *since + WRITE_DELAY < WINDOW)
        {
            return Err(format!("{KEEPS_WINDOW}: from {from} to {to} at {revision}, {since:?} after a rise"));
        }
    }
    Ok(())
}

#[test]
fn an_autoscaler_keeps_its_promises_under_faults() {
    for seed in 1..=if is_slow() { 5 } else { 1 } {
        assert_eq!(run(seed, schedule_of(seed), None), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_new_leader_that_forgets_the_window_is_found() {
    let schedule = |seed: u64| draw_from(&Rng::new(!seed), TORMENT / 6, |_| Fault::Store(TransferLeader));
    let catch = |_: InjectedBug| Catch { by: &[KEEPS_WINDOW], first_seed: 2 };
    let run_with_bug = |seed: u64, bug: InjectedBug| run(seed, schedule(seed), Some(bug));
    assert_found("autoscaler-planted", &[InjectedBug::ForgetRecommendations], catch, run_with_bug);
}
