//! Partial failures that must not become outages: a master that loses only the other masters, a lost majority, an odd object.
//!
//! Times are printed, and asserted only against a bound that holds on a busy machine.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
};
use futures_util::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client,
    api::{PostParams, WatchParams},
};
use nix::sys::signal::Signal;
use serde_json::json;
use testing::{eventually, eventually_blocking};

use crate::{
    kube_rs::{self, object, refusal, soon},
    program,
};

/// Less than the 5 s after which a master gives up a write: the client has to be moved before that.
const GAP_MAX: Duration = Duration::from_millis(4500);
/// More than the 10 s that a node may be silent.
const LONGER_THAN_GRACE: Duration = Duration::from_secs(12);

/// Cuts each master in turn, then the one that leads: so the leader, a follower and the proxy's choice are all among the victims.
#[tokio::test(flavor = "multi_thread")]
async fn clients_leave_a_master_that_is_cut_from_the_other_masters() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let through_proxy: Api<ConfigMap> = Api::namespaced(kube_rs::client(&cluster).await, "default");
    for victim in [Some("m1"), Some("m2"), Some("m3"), None] {
        let leader = cluster.leader();
        let victim = victim.unwrap_or(&leader);
        let direct = kube_rs::client_of(&cluster, victim).await;
        write(&through_proxy).await;
        let watch = watch(&direct).await.expect("a watch starts");

        isolate(&cluster, victim);
        let cut = Instant::now();
        write(&through_proxy).await;
        let gap = cut.elapsed();
        eprintln!("{victim} cut while {leader} led: a write succeeded after {gap:?}");
        assert!(gap < GAP_MAX, "{gap:?}");
        loses_readiness(&direct).await;
        soon("the watch ends", watch.count()).await;

        nft(&cluster, victim, "delete table inet isolated");
        eventually(TIMEOUT, async || get(&direct, "/readyz").await).await;
    }
}

/// With five masters the leader keeps one follower, which goes on hearing from it.
#[tokio::test(flavor = "multi_thread")]
async fn no_survivor_of_a_lost_majority_is_ready_and_nodes_are_not_blamed() {
    let cluster = Cluster::up(program(), &["--masters", "5", "--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    eventually_blocking(TIMEOUT, || {
        let members = cluster.etcdctl(&["member", "list"]);
        if members.matches(", false").count() == 5 { Ok(()) } else { Err(members) }
    });
    let leader = cluster.leader();
    let mut paused: Vec<String> =
        cluster.masters().into_iter().map(|(name, _)| name).filter(|n| *n != leader).collect();
    let follower = paused.pop().expect("there are followers");
    let survivors = [kube_rs::client_of(&cluster, &leader).await, kube_rs::client_of(&cluster, &follower).await];
    let ready_since =
        || kubectl.ok(r#"get node w1 -o jsonpath={.status.conditions[?(@.type=="Ready")].lastTransitionTime}"#);
    let before = ready_since();

    paused.iter().for_each(|master| cluster.signal(master, "server", Signal::SIGSTOP));
    let outage = Instant::now();
    for survivor in &survivors {
        loses_readiness(survivor).await;
    }
    eventually(TIMEOUT, async || watch(&survivors[1]).await.err().ok_or("watches still start")).await;
    only_people_get_old_data(&cluster, &survivors[1], &paused).await;
    while outage.elapsed() < LONGER_THAN_GRACE {
        assert_eq!(refusal(watch(&survivors[1]).await.map(drop)).code, 503);
    }

    let status = cluster.kontiki_said("status", &[]);
    assert_eq!(status.out.matches("silent").count(), paused.len(), "{status:?}");
    assert!(status.err.contains(&format!("these are silent: {}", paused.join(", "))), "{status:?}");
    assert!(status.out.lines().any(|line| line.starts_with("w1 ")), "{status:?}");

    paused.iter().for_each(|master| cluster.signal(master, "server", Signal::SIGCONT));
    for survivor in &survivors {
        eventually(TIMEOUT, async || get(survivor, "/readyz").await).await;
        assert!(watch(survivor).await.is_ok());
    }
    write(&Api::namespaced(survivors[0].clone(), "default")).await;
    assert_eq!(ready_since(), before, "the node was taken for lost");
}

/// Without a quorum kubectl shows what is known, with a warning; a program's read or write fails, and names who is missing.
async fn only_people_get_old_data(cluster: &Cluster, survivor: &Client, missing: &[String]) {
    let names_the_missing = |text: &str| {
        assert!(missing.iter().all(|name| text.contains(&format!("{name} ("))), "{text}");
        assert!(text.contains("kontiki recover"), "{text}");
    };
    for command in ["get nodes", "get node w1", "describe node w1"] {
        let said = run(&mut cluster.kubectl("kubectl").command(command));
        assert!(said.out.contains("w1") && said.err.contains("Warning: this may be out of date"), "{said:?}");
        names_the_missing(&said.err);
    }
    assert!(get(survivor, "/api/v1/nodes?resourceVersion=0").await.expect("a local read").contains("\"w1\""));
    let config_maps: Api<ConfigMap> = Api::namespaced(survivor.clone(), "default");
    let (parameters, new) = (PostParams::default(), object(json!({"metadata": {"name": "unwritten"}})));
    let (list, one, write) = tokio::join!(
        get(survivor, "/api/v1/nodes"),
        get(survivor, "/api/v1/nodes/w1"),
        config_maps.create(&parameters, &new)
    );
    [refusal(list), refusal(one), refusal(write)].iter().for_each(|status| names_the_missing(&status.message));
}

pub(crate) fn an_odd_service_stops_no_other(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create service clusterip odd --tcp=80");
    let condition =
        json!({"type": "Odd", "status": "True", "reason": "Odd", "message": "", "lastTransitionTime": null});
    let status = json!([{"op": "add", "path": "/status/conditions", "value": [condition]}]);
    kubectl.ok(&format!("patch service odd --subresource=status --type=json -p {status}"));
    kubectl.ok("create service clusterip later --tcp=80");
    // A pod is told of the Services that its agent knows when it starts.
    let mut pods = 0;
    eventually_blocking(TIMEOUT, || {
        pods += 1;
        kubectl.ok(&format!("run odd-{pods} --image=kontiki.io/demo:1 --labels=app=odd"));
        kubectl.ok(&format!("wait --for=condition=Ready pod/odd-{pods} --timeout=60s"));
        let environment = kubectl.ok(&format!("exec odd-{pods} -- /demo cat /proc/self/environ"));
        if environment.contains("LATER_SERVICE_HOST") { Ok(()) } else { Err(environment) }
    });
    eventually_blocking(TIMEOUT, || {
        let slices = kubectl.ok("get endpointslices -l kubernetes.io/service-name=odd -o yaml");
        if slices.contains("name: odd-1\n") { Ok(()) } else { Err(slices) }
    });
    for metrics in ["/metrics", "/api/v1/nodes/w1/proxy/metrics"] {
        let metrics = kubectl.ok(&format!("get --raw {metrics}"));
        assert!(metrics.contains("# TYPE kontiki_unreadable_objects_total counter"), "{metrics}");
        assert!(!metrics.contains("kontiki_unreadable_objects_total{"), "{metrics}");
    }
    kubectl.ok("delete service odd later");
}

/// Creates a ConfigMap, trying again until that succeeds.
async fn write(api: &Api<ConfigMap>) {
    let config_map = object(json!({"metadata": {"generateName": "written-"}}));
    eventually(TIMEOUT, async || api.create(&PostParams::default(), &config_map).await).await;
}

async fn watch(client: &Client) -> kube::Result<impl Stream + use<>> {
    Api::<ConfigMap>::namespaced(client.clone(), "default").watch(&WatchParams::default(), "0").await
}

async fn get(client: &Client, path: &str) -> kube::Result<String> {
    client.request_text(http::Request::get(path).body(Vec::new()).expect("a request")).await
}

async fn loses_readiness(master: &Client) {
    let refused = eventually(TIMEOUT, async || get(master, "/readyz/etcd").await.err().ok_or("still ready")).await;
    assert!(refused.to_string().contains("majority"), "{refused}");
    assert_eq!(refusal(get(master, "/readyz").await).code, 500);
    assert_eq!(get(master, "/livez").await.expect("it is alive"), "ok");
}

/// Drops all packets between a master and the other masters. Clients and workers still reach it.
fn isolate(cluster: &Cluster, master: &str) {
    let others: Vec<String> =
        cluster.masters().into_iter().filter(|(name, _)| name != master).map(|(_, ip)| ip).collect();
    let others = others.join(", ");
    let rules = format!(
        "table inet isolated {{ chain in {{ type filter hook input priority 0; ip saddr {{ {others} }} drop; }}; \
         chain out {{ type filter hook output priority 0; ip daddr {{ {others} }} drop; }}; }}"
    );
    nft(cluster, master, &rules);
}

fn nft(cluster: &Cluster, host: &str, rules: &str) {
    let netns = format!("kontiki-{}-{host}", cluster.tag());
    succeed(Command::new("ip").args(["netns", "exec", &netns, "nft", rules]));
}
