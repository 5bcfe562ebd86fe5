//! A small memory budget and the built-in objects under faults.
//!
//! One namespace creates objects without end and rewrites one in a loop. A key outside the API, which nothing throttles, turns
//! into history. An administrator deletes built-in objects. Meanwhile a quiet namespace writes, and every replica is measured.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use apiserver::{MASTERS, UserInfo};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use store::{Proposal, View, etcdserverpb::PutRequest};
use tokio::time::{sleep, timeout};

use super::{
    FIRST_WATCHER, LIMITS, RECOVERY,
    client::{Answer, Client},
    master::Masters,
    until_ready,
};
use crate::{
    cluster::{Cluster, Settings},
    faults::{self, Fault, Schedule, Step},
    network::Place,
    rng::Rng,
    run::{in_simulated_time, within},
    seeds::{Catch, Choice, Seeds, assert_found, survey},
};

const OBJECTS_FIT: &str = "objects stay within their share";
const HISTORY_FITS: &str = "history stays within its share";
const QUIET_WRITES: &str = "a quiet namespace can write";
const COME_BACK: &str = "built-in objects come back";

/// The shares follow from the budget as docs/reference/memory-budget.md says.
const BUDGET: u64 = 72 << 20;
const OBJECT_SHARE: u64 = 2 << 20;
const HISTORY_SHARE: u64 = 1 << 20;
/// What an object counts beyond its size in the store.
const OVERHEAD: u64 = 512;
/// Each greedy client writes so many bytes after each pause.
const VALUE: usize = 32 << 10;
const PAUSE: Duration = Duration::from_millis(100);
/// The excess of history at which followers compact too, and three seconds of writes until one of them has done so.
const EXCESS: u64 = HISTORY_SHARE + 30 * VALUE as u64;
/// So many versions of the key outside the API would exceed every bound on history.
const VERSIONS: u64 = 130;
const TORMENT: Duration = Duration::from_secs(20);
/// How soon a cluster without faults has restored an object, or compacted its history.
const REACTION: Duration = Duration::from_secs(10);
const BUILT_IN: [&str; 6] = [
    "/api/v1/namespaces/default/services/kubernetes",
    "/api/v1/namespaces/kube-system/services/kube-dns",
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
    "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:discovery",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/cluster-admin",
    "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/global-default",
];

/// A bug on purpose. These are planted in the simulation's own wiring, so the product has no switch for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A master has no budget after a restart.
    RestartForgetsBudget,
    /// Masters get a budget with far more history, which a quota hides from the bound on objects.
    KeepTooMuchHistory,
    /// The quiet client's writes count against the greedy namespace.
    NamespacesShareAnAccount,
    /// A quota refuses the leader's repairs.
    RepairsAreRefused,
}

const BUGS: [(Bug, &[&str]); 4] = [
    (Bug::RestartForgetsBudget, &[OBJECTS_FIT]),
    (Bug::KeepTooMuchHistory, &[HISTORY_FITS]),
    (Bug::NamespacesShareAnAccount, &[QUIET_WRITES]),
    (Bug::RepairsAreRefused, &[COME_BACK]),
];

struct Scenario {
    cluster: Cluster,
    rng: Rng,
    bug: Option<Bug>,
    /// The status codes with which the greedy namespace was refused.
    refusals: RefCell<BTreeSet<u16>>,
    versions: Cell<u64>,
}

fn config_maps(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/configmaps")
}

fn config_map(name: &str, bytes: usize) -> Value {
    json!({ "metadata": { "name": name }, "data": { "value": "x".repeat(bytes) } })
}

async fn create(client: &Client, path: &str, object: Value) -> Result<(), String> {
    within(RECOVERY, PAUSE * 10, async || match client.send(Method::POST, path, Some(&object)).await {
        Answer::Done(_) | Answer::Refused(409, _) => Ok(()),
        other => Err(format!("POST {path}: {other:?}")),
    })
    .await
}

/// Counts from the replica itself, so that a mistake in the budget's own accounts shows.
fn check_replica(member: Place, view: &View, excess: u64) -> Result<(), String> {
    let live: u64 = view.live().map(store::Record::size).sum();
    let (objects, history) = (live + view.keys() as u64 * OVERHEAD, view.bytes() - live);
    let Some(free) = OBJECT_SHARE.checked_sub(objects) else {
        return Err(format!("{OBJECTS_FIT}: they take {objects} bytes on master {member}"));
    };
    if history > HISTORY_SHARE + free + excess {
        return Err(format!("{HISTORY_FITS}: it takes {history} bytes on master {member}, and objects {objects}"));
    }
    Ok(())
}

impl Scenario {
    fn client(&self, user: &'static str) -> Client {
        Client::new(&self.cluster, self.rng.fork(), FIRST_WATCHER, UserInfo::new(user, [MASTERS]), user)
    }

    fn quiet_path(&self) -> String {
        config_maps(if self.bug == Some(Bug::NamespacesShareAnAccount) { "greedy" } else { "quiet" })
    }

    async fn set_up(&self) -> Result<(), String> {
        let client = self.client("administrator");
        for name in ["greedy", "quiet"] {
            create(&client, "/api/v1/namespaces", json!({ "metadata": { "name": name } })).await?;
        }
        create(&client, &config_maps("greedy"), config_map("rewritten", VALUE)).await?;
        let (namespace, hard) = match self.bug {
            Some(Bug::KeepTooMuchHistory) => ("greedy", json!({ "configmaps": "0" })),
            Some(Bug::RepairsAreRefused) => ("default", json!({ "services": "0" })),
            _ => return Ok(()),
        };
        let quota = json!({ "metadata": { "name": "planted" }, "spec": { "hard": hard } });
        create(&client, &format!("/api/v1/namespaces/{namespace}/resourcequotas"), quota).await
    }

    /// Sends one request after the other, each to any master.
    async fn flood(&self, user: &'static str, method: Method, path: String, body: fn(u64) -> Value) {
        let client = self.client(user);
        for number in 0..=u64::MAX {
            client.turn_away();
            if let Answer::Refused(code, _) = client.send(method.clone(), &path, Some(&body(number))).await {
                self.refusals.borrow_mut().insert(code);
                sleep(PAUSE * 5).await;
            }
            sleep(PAUSE).await;
        }
    }

    async fn make_history(&self) {
        let put = PutRequest { key: "/outside".into(), value: vec![0; VALUE].into(), ..PutRequest::default() };
        loop {
            if let Some(store) = self.cluster.leader().and_then(|leader| self.cluster.member(leader))
                && let Ok(Ok(_)) = timeout(PAUSE * 10, store.put(put.clone(), Proposal::default())).await
            {
                self.versions.set(self.versions.get() + 1);
            }
            sleep(PAUSE).await;
        }
    }

    async fn delete_built_in_objects(&self) {
        let client = self.client("administrator");
        loop {
            sleep(self.rng.millis(500..5000)).await;
            client.send(Method::DELETE, BUILT_IN[self.rng.below(BUILT_IN.len())], None).await;
        }
    }

    /// Returns the first refusal. The user is the one who is throttled in the other namespace.
    async fn write_quietly(&self) -> String {
        let (client, path) = (self.client("operator"), self.quiet_path());
        loop {
            let object = config_map(&self.rng.bits().to_string(), 10);
            client.turn_away();
            if let Answer::Refused(code @ (403 | 429), why) = client.send(Method::POST, &path, Some(&object)).await {
                return format!("{QUIET_WRITES}: it got {code} {why}");
            }
            sleep(PAUSE * 10).await;
        }
    }

    fn views(&self) -> impl Iterator<Item = (Place, View)> {
        self.cluster.places().into_iter().filter_map(|place| Some((place, self.cluster.member(place)?.view())))
    }

    /// Returns the first violation on any master.
    async fn measure(&self) -> String {
        // That bug is to prove the bound on objects, and history would pass its own first.
        let excess = if self.bug == Some(Bug::RestartForgetsBudget) { BUDGET } else { EXCESS };
        loop {
            if let Err(violation) = self.views().try_for_each(|(member, view)| check_replica(member, &view, excess)) {
                return violation;
            }
            sleep(PAUSE).await;
        }
    }

    /// Overloads the cluster during the faults, and afterwards until every limit has been met.
    async fn overload(&self, schedule: Schedule) -> Result<(), String> {
        let (path, create) = (config_maps("greedy"), |number: u64| config_map(&number.to_string(), VALUE));
        let change = |number: u64| json!({ "data": { "round": number.to_string() } });
        let load = async {
            tokio::join!(
                self.flood("creator", Method::POST, path.clone(), create),
                self.flood("operator", Method::PATCH, format!("{path}/rewritten"), change),
                self.make_history(),
                self.delete_built_in_objects(),
            )
        };
        let faults = async {
            faults::torment(self.cluster.clone(), schedule, TORMENT).await;
            within(RECOVERY, PAUSE, async || match (self.refusals.borrow().clone(), self.versions.get()) {
                (codes, VERSIONS..) if codes.contains(&403) && codes.contains(&429) => Ok(()),
                (codes, versions) => Err(format!("the load meets every limit: {versions} versions, codes {codes:?}")),
            })
            .await
        };
        tokio::select! {
            biased;
            violation = self.measure() => Err(violation),
            violation = self.write_quietly() => Err(violation),
            result = faults => result,
            _ = load => unreachable!("the load has no end"),
        }
    }

    /// Waits until every built-in object exists with another UID than in `former`, and returns the UIDs.
    async fn restored(&self, limit: Duration, former: &BTreeMap<&str, Value>) -> Result<BTreeMap<&str, Value>, String> {
        let (client, mut uids) = (self.client("administrator"), BTreeMap::new());
        for path in BUILT_IN {
            within(limit, PAUSE * 5, async || match client.send(Method::GET, path, None).await {
                Answer::Done(object) if former.get(path) != Some(&object["metadata"]["uid"]) => {
                    uids.insert(path, object["metadata"]["uid"].clone());
                    Ok(())
                }
                other => Err(format!("{COME_BACK}: {path}: {other:?}")),
            })
            .await?;
        }
        Ok(uids)
    }

    /// Without faults there is no change of leader, which would restore the built-in objects anyway.
    async fn check_the_healed_cluster(&self) -> Result<(), String> {
        let client = self.client("administrator");
        let created = create(&client, &self.quiet_path(), config_map("large", 2 * VALUE)).await;
        created.map_err(|why| format!("{QUIET_WRITES}: {why}"))?;
        let uids = self.restored(RECOVERY, &BTreeMap::new()).await?;
        for path in BUILT_IN {
            within(RECOVERY, PAUSE, async || match client.send(Method::DELETE, path, None).await {
                Answer::Done(_) | Answer::Refused(404, _) => Ok(()),
                other => Err(format!("a deletion is never refused: {path}: {other:?}")),
            })
            .await?;
        }
        self.restored(REACTION, &uids).await?;
        within(REACTION, PAUSE, async || self.views().try_for_each(|(member, view)| check_replica(member, &view, 0)))
            .await
    }
}

fn run(seed: u64, schedule: Schedule, bug: Option<Bug>) -> Result<(), String> {
    in_simulated_time(seed, false, async {
        let (rng, started) = (Rng::new(seed), Mutex::new(BTreeSet::new()));
        let masters = Masters::new(&rng, None).with_budgets(Arc::new(move |member| match bug {
            Some(Bug::RestartForgetsBudget) => started.lock().insert(member).then_some(BUDGET),
            Some(Bug::KeepTooMuchHistory) => Some(2 * BUDGET),
            _ => Some(BUDGET),
        }));
        let settings = Settings { members: 3, limits: LIMITS, injected_bug: None, tenant: Some(masters.tenant()) };
        let cluster = Cluster::create(&rng, settings).await;
        let _closing = cluster.net.closing();
        until_ready(&cluster, &rng).await?;
        let scenario =
            Scenario { cluster: cluster.clone(), rng, bug, refusals: RefCell::default(), versions: 0.into() };
        scenario.set_up().await?;
        // That bug shows without any load.
        if bug != Some(Bug::RepairsAreRefused) {
            scenario.overload(schedule).await?;
        }
        scenario.check_the_healed_cluster().await?;
        cluster.failures().first().cloned().map_or(Ok(()), Err)
    })
}

/// The leader is killed often. No fault compacts, since that is the budget's task here.
fn schedule_of(seed: u64) -> Schedule {
    faults::draw_from(&Rng::new(!seed), TORMENT, |rng| match *rng.pick(faults::ALL) {
        fault if fault == Fault::Compact || rng.one_in(6) => Fault::KillLeader,
        fault => fault,
    })
}

#[test]
fn the_budget_holds_and_built_in_objects_come_back_under_faults() {
    let choice = Choice::of_the_environment(Seeds { quick: 1, slow: 20 }, &[]);
    let runs = survey(&choice, "the_budget_holds", schedule_of, |seed, schedule| run(seed, schedule, None));
    eprintln!("{} runs under overload", runs.len());
}

#[test]
fn every_bug_planted_in_the_overloaded_cluster_is_found() {
    let catch = |bug: Bug| {
        let (_, by) = BUGS.into_iter().find(|(known, _)| *known == bug).expect("a listed bug");
        Catch { by, first_seed: 1 }
    };
    assert_found("overload-planted", &BUGS.map(|(bug, _)| bug), catch, |seed, bug| {
        let restart = Step { pause: PAUSE, fault: Fault::KillAll, seed, heals: true };
        run(seed, Vec::from_iter((bug == Bug::RestartForgetsBudget).then_some(restart)), Some(bug))
    });
}
