//! The garbage collector under faults.
//!
//! Users build graphs of owners from namespaced, cluster-scoped and custom objects. They delete owners with every policy, and adopt
//! and orphan dependents at the last moment. Meanwhile an operator changes the versions that the CRD serves.

mod invariants;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use apiserver::{MASTERS, UserInfo};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    EVERYTHING, FIRST_WATCHER, LIMITS, RECOVERY,
    client::{Answer, Client},
    faults::{self, Fault, Schedule, Victims},
    master::Masters,
    node::{FIRST_NODE, Nodes},
    object_history::ObjectHistory,
    until_ready,
    volumes::insist,
};
use crate::{
    cluster::{Cluster, Settings},
    faults::{
        Fault::{KillAll, KillLeader, PauseLeader, TransferLeader},
        draw_from,
    },
    rng::Rng,
    run::{Leaders, in_simulated_time, observe, within},
    seeds::{Catch, Choice, Seeds, assert_found, survey},
    truth::Truth,
};
use apimachinery::env::InjectedBug;
use invariants::{LIVING_OWNER, ORPHANS_STAY};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const GROUP: &str = "example.com";
const VERSIONS: [&str; 2] = ["v1", "v2"];
/// What the operator lets the CRD serve.
const SERVED: [&[&str]; 4] = [&["v1"], &["v1", "v2"], &["v2"], &[]];
/// Every object of a graph has this label.
const LABEL: &str = "graph";
const USERS: usize = 3;
/// How long the users work, and how long with an injected bug.
const TORMENT: Duration = Duration::from_secs(15);
const SHORT_RUN: Duration = Duration::from_secs(5);
/// They make caches stale, change the leader, and start masters whose caches are not listed yet.
const FAULTS: [Fault; 7] = [
    Fault::CachesLag,
    Fault::CachesLag,
    Fault::CachesLag,
    Fault::Store(TransferLeader),
    Fault::Store(PauseLeader),
    Fault::Store(KillLeader),
    Fault::Store(KillAll),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    ConfigMap,
    ClusterRole,
    Widget,
}

impl Kind {
    const ALL: [Self; 3] = [Self::ConfigMap, Self::ClusterRole, Self::Widget];

    /// The paths at which its objects may be served.
    fn collections(self) -> Vec<String> {
        match self {
            Self::ConfigMap => vec!["/api/v1/namespaces/default/configmaps".to_owned()],
            Self::ClusterRole => vec!["/apis/rbac.authorization.k8s.io/v1/clusterroles".to_owned()],
            Self::Widget => {
                VERSIONS.map(|version| format!("/apis/{GROUP}/{version}/namespaces/default/widgets")).into()
            }
        }
    }
}

/// An object that a user has created.
#[derive(Clone)]
struct Member {
    kind: Kind,
    /// The owner reference to it.
    reference: Value,
}

impl Member {
    fn field(&self, name: &str) -> &str {
        self.reference[name].as_str().unwrap_or_default()
    }
}

/// The UIDs whose deletion a user has requested. Any other deletion is the garbage collector's.
type Requested = Arc<Mutex<BTreeSet<String>>>;

struct User {
    client: Client,
    rng: Rng,
    id: usize,
    created: usize,
    /// The objects that it has not deleted. Some have been collected.
    members: Vec<Member>,
    requested: Requested,
}

impl User {
    async fn run(mut self) {
        loop {
            self.act().await;
            sleep(self.rng.millis(100..400)).await;
        }
    }

    /// `None` if a request has failed.
    async fn act(&mut self) -> Option<()> {
        match self.rng.below(6) {
            0..3 => {
                let count = self.rng.below(3).min(self.members.len());
                let first = self.rng.below(self.members.len() - count + 1);
                let owners = self.members[first..first + count].to_vec();
                self.create(&owners).await?;
            }
            3 if !self.members.is_empty() => {
                let member = self.rng.pick(&self.members).clone();
                let policy = *self.rng.pick(&["Background", "Foreground", "Orphan"]);
                self.delete(&member, policy).await?;
            }
            4 => {
                let (former, next) = (self.create(&[]).await?, self.create(&[]).await?);
                let dependent = self.create(std::slice::from_ref(&former)).await?;
                sleep(self.rng.millis(0..200)).await;
                self.delete(&former, "Background").await?;
                let adoption = json!({"metadata": {"ownerReferences": [next.reference]}});
                self.send(Method::PATCH, dependent.kind, dependent.field("name"), &adoption).await?;
            }
            _ => {
                let owner = self.create(&[]).await?;
                self.create(std::slice::from_ref(&owner)).await?;
                self.delete(&owner, "Orphan").await?;
            }
        }
        Some(())
    }

    async fn create(&mut self, owners: &[Member]) -> Option<Member> {
        self.created += 1;
        let kind = *self.rng.pick(&Kind::ALL);
        let name = format!("u{}-{}", self.id, self.created);
        let owners = Vec::from_iter(owners.iter().map(|owner| &owner.reference));
        let metadata = json!({"name": name, "labels": {LABEL: ""}, "ownerReferences": owners});
        let object = self.send(Method::POST, kind, "", &json!({"metadata": metadata})).await?;

        let reference = json!({
            "apiVersion": object["apiVersion"], "kind": object["kind"], "name": name, "uid": object["metadata"]["uid"],
            "blockOwnerDeletion": self.rng.one_in(2),
        });
        let member = Member { kind, reference };
        self.members.push(member.clone());
        Some(member)
    }

    async fn delete(&mut self, member: &Member, policy: &str) -> Option<Value> {
        self.members.retain(|other| other.reference != member.reference);
        self.requested.lock().insert(member.field("uid").to_owned());
        self.send(Method::DELETE, member.kind, member.field("name"), &json!({"propagationPolicy": policy})).await
    }

    /// Sends a request to the first version that does not respond with 404.
    async fn send(&self, method: Method, kind: Kind, name: &str, body: &Value) -> Option<Value> {
        for collection in kind.collections() {
            let path = if name.is_empty() { collection } else { format!("{collection}/{name}") };
            match self.client.send(method.clone(), &path, Some(body)).await {
                Answer::Done(response) => return Some(response),
                Answer::Refused(404, _) => {}
                Answer::Refused(..) | Answer::Unknown => return None,
            }
        }
        None
    }
}

fn definition(served: &[&str]) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions = VERSIONS
        .map(|name| json!({"name": name, "served": served.contains(&name), "storage": name == "v1", "schema": schema}));
    let names = json!({"plural": "widgets", "kind": "Widget"});
    let spec = json!({"group": GROUP, "scope": "Namespaced", "names": names, "versions": versions});
    json!({"metadata": {"name": format!("widgets.{GROUP}")}, "spec": spec})
}

fn definition_path() -> String {
    format!("{DEFINITIONS}/widgets.{GROUP}")
}

async fn operator(client: Client, rng: Rng) {
    loop {
        sleep(rng.millis(1000..3000)).await;
        client.send(Method::PATCH, &definition_path(), Some(&definition(rng.pick::<&[&str]>(&SERVED)))).await;
    }
}

/// After the faults, the garbage collector finishes its work.
async fn recover(client: &Client, truth: &Truth) -> Result<(), String> {
    // A request of the operator may still be in flight.
    within(RECOVERY, Duration::from_secs(2), async || {
        insist(client, Method::PATCH, &definition_path(), Some(&definition(&VERSIONS))).await?;
        invariants::nothing_is_left(&ObjectHistory::of(&truth.story()))
    })
    .await
}

fn schedule_of(seed: u64) -> Schedule {
    draw_from(&Rng::new(!seed), TORMENT, |rng| *rng.pick(&FAULTS))
}

/// Returns how many objects were collected.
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

    // The choice of a fault's victim needs a node.
    let nodes = Nodes::new(&cluster, &masters, rng.fork());
    nodes.start(FIRST_NODE);
    let client = || Client::new(&cluster, rng.fork(), FIRST_WATCHER, UserInfo::new("user", [MASTERS]), "user");
    insist(&client(), Method::POST, DEFINITIONS, Some(&definition(&["v1"]))).await?;

    let requested = Requested::default();
    let mut users = JoinSet::new();
    users.spawn(operator(client(), rng.fork()));
    for id in 0..USERS {
        let requested = requested.clone();
        users.spawn(User { client: client(), rng: rng.fork(), id, created: 0, members: Vec::new(), requested }.run());
    }
    let victims = Victims { cluster: cluster.clone(), masters, nodes };
    faults::torment(&victims, schedule, if bug.is_some() { SHORT_RUN } else { TORMENT }).await;
    users.shutdown().await;

    let recovered = if bug.is_none() { recover(&client(), &truth).await } else { Ok(()) };
    stop.cancel();
    while observers.join_next().await.is_some() {}
    if let Some(failure) = cluster.failures().first() {
        return Err(failure.clone());
    }

    let history = ObjectHistory::of(&truth.story());
    let collected = invariants::owners_are_dead(&history, &requested.lock());
    let outcomes = [collected.clone().map(drop), invariants::orphans_stay(&history), recovered];
    let violations: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    if violations.is_empty() { collected } else { Err(violations.join("\n")) }
}

#[test]
fn nothing_is_collected_while_an_owner_lives() {
    let choice = Choice::of_the_environment(Seeds { quick: 1, slow: 40 }, &[]);
    let collected = survey(&choice, "nothing_is_collected", schedule_of, |seed, schedule| run(seed, schedule, None));
    assert!(collected.iter().sum::<usize>() > 0, "nothing was collected");
}

#[test]
fn every_defect_planted_in_the_garbage_collector_is_found() {
    let catch = |bug: InjectedBug| match bug {
        InjectedBug::OrphanByOldCaches => Catch { by: &[ORPHANS_STAY], first_seed: 2 },
        InjectedBug::TakeUnservedForEmpty => Catch { by: &[LIVING_OWNER], first_seed: 2 },
        _ => Catch { by: &[LIVING_OWNER], first_seed: 1 },
    };
    let bugs = [
        InjectedBug::TakeUnservedForEmpty,
        InjectedBug::SeekOwnerWithoutNamespace,
        InjectedBug::DeleteAnyRevision,
        InjectedBug::OrphanByOldCaches,
    ];
    assert_found("owners-planted", &bugs, catch, |seed: u64, bug: InjectedBug| run(seed, Vec::new(), Some(bug)));
}
