//! A cluster with `--alert-to` reports a machine that is switched off and a lost quorum once each, and a blip not at all.

use std::{
    net::TcpListener,
    process::Command,
    sync::{Arc, Mutex},
    thread::{self, sleep},
    time::Duration,
};

use axum::{Json, Router};
use chaos_tests::{
    Cluster,
    command::{run, succeed},
    offline::close_network,
};
use serde_json::Value;
use testing::eventually_blocking;

use crate::program;

/// An address of the test's own network namespace, to which the hosts' default route leads.
const ADDRESS: &str = "192.0.2.1";
const MINUTE: Duration = Duration::from_secs(60);
const LIMIT: Duration = Duration::from_secs(180);
/// A message about a machine that has not come within this time will not come.
const QUIET: Duration = Duration::from_secs(45);

/// It keeps the messages that it gets.
#[derive(Clone, Default)]
struct Webhook(Arc<Mutex<Vec<Value>>>);

impl Webhook {
    /// Returns the URL.
    fn serve(&self) -> String {
        let listener = TcpListener::bind((ADDRESS, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let url = format!("http://{}/secret-path", listener.local_addr().expect("an address"));
        let messages = self.0.clone();
        let keep = move |Json(message): Json<Value>| async move { messages.lock().expect("a lock").push(message) };
        let serve = async move {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            axum::serve(listener, Router::new().fallback(keep)).await
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        thread::spawn(move || runtime.block_on(serve));
        url
    }

    /// The status and the subject of each message since the last call.
    fn take(&self) -> Vec<String> {
        let text = |value: &Value| value.as_str().expect("a string").to_owned();
        let line =
            |message: Value| format!("{} {}", text(&message["status"]), text(&message["commonLabels"]["subject"]));
        self.0.lock().expect("a lock").drain(..).map(line).collect()
    }

    /// Waits for the next messages.
    fn next(&self, limit: Duration) -> Vec<String> {
        eventually_blocking(limit, || Some(self.take()).filter(|lines| !lines.is_empty()).ok_or("there is no message"))
    }

    #[track_caller]
    fn assert_quiet(&self, time: Duration) {
        #[allow(clippy::disallowed_methods, reason = "only time shows that no message comes")]
        sleep(time);
        assert_eq!(self.take(), [""; 0]);
    }
}

fn await_operational(cluster: &Cluster, status: &str) {
    let wait = format!("wait clusterstatus/cluster --for=condition=Operational={status} --timeout=5s");
    eventually_blocking(LIMIT, || {
        let said = cluster.kubectl("kubectl").poll(&wait);
        said.success.then_some(()).ok_or_else(|| said.all())
    });
}

#[test]
fn a_dead_leader_and_a_lost_quorum_are_reported_once_and_a_blip_is_not() {
    close_network();
    succeed(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]));
    let alerts = Webhook::default();
    let heartbeats = Webhook::default();
    let alert_to = format!("--server-arg=--alert-to={}", alerts.serve());
    let heartbeat_to = format!("--server-arg=--alert-heartbeat-to={}", heartbeats.serve());
    let cluster = Cluster::up(program(), &["--machines=5", &alert_to, &heartbeat_to]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create deployment web --image=kontiki.io/demo:1 --replicas=5");
    kubectl.ok("rollout status deployment/web --timeout=120s");
    await_operational(&cluster, "True");

    kubectl.ok("create --raw /kontiki/v1/alerts/test -f /dev/null");
    assert_eq!(alerts.take(), ["firing cluster", "resolved cluster"]);
    heartbeats.next(LIMIT);

    let leader = cluster.leader();
    cluster.cut(&leader);
    #[allow(clippy::disallowed_methods, reason = "the fault has this length")]
    sleep(Duration::from_secs(8));
    cluster.mend(&leader);
    alerts.assert_quiet(QUIET);

    a_machine_dies(&cluster, &alerts);
    the_quorum_is_lost(&cluster, &alerts, &heartbeats);
    assert!(!cluster.logs().contains("secret-path"));
}

fn a_machine_dies(cluster: &Cluster, alerts: &Webhook) {
    let dead = cluster.leader();
    cluster.power_off(&dead);
    assert_eq!(alerts.next(MINUTE), [format!("firing machine/{dead}")]);
    await_operational(cluster, "False");

    // The quiet time also covers three surveys of the workloads.
    let leader = cluster.leader();
    let successors =
        Vec::from_iter(cluster.masters().into_iter().filter(|(name, _)| ![&dead, &leader].contains(&name)));
    let leads =
        |name: &str| run(Command::new(program()).args(["master", "lead", name, "--dir"]).arg(cluster.dir())).success;
    eventually_blocking(LIMIT, || {
        successors.iter().find(|(name, _)| leads(name)).map(drop).ok_or("no voter takes over")
    });
    alerts.assert_quiet(4 * MINUTE);

    cluster.power_on(&dead);
    assert_eq!(alerts.next(LIMIT), [format!("resolved machine/{dead}")]);
    await_operational(cluster, "True");
    alerts.assert_quiet(QUIET);
}

/// Two masters survive, and only one of them reports.
fn the_quorum_is_lost(cluster: &Cluster, alerts: &Webhook, heartbeats: &Webhook) {
    eventually_blocking(LIMIT, || {
        let metrics = cluster.kubectl("kubectl").read("get --raw /metrics");
        let voters = metrics.lines().filter(|line| line.starts_with("kontiki_master_votes{") && line.ends_with(" 1"));
        (voters.count() == 5).then_some(()).ok_or("not all masters vote again")
    });
    let dead = ["m1", "m2", "m3"];
    dead.iter().for_each(|host| cluster.power_off(host));
    assert_eq!(alerts.next(LIMIT), ["firing cluster/quorum"]);
    heartbeats.take();
    heartbeats.assert_quiet(MINUTE + Duration::from_secs(10));
    assert_eq!(alerts.take(), [""; 0]);

    dead.iter().for_each(|host| cluster.power_on(host));
    eventually_blocking(LIMIT, || {
        let has_ended = alerts.take().iter().any(|line| line == "resolved cluster/quorum");
        has_ended.then_some(()).ok_or("the quorum's return is not reported")
    });
    heartbeats.next(LIMIT);
}
