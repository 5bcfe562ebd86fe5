//! Nodes that can only make outgoing connections are whole members of a cluster, also when a master or their relay is lost.

use chaos_tests::{cluster::TIMEOUT, command::succeed, offline::image_archive};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::{
    extensions,
    nat_site::{MASTERS, NODES, ROUTERS, Site, WORKERS, await_masters, path},
    streaming,
    traffic::{
        Flow, HERE, MARKER, RECORD, REPORT, attempt, await_annotation, await_output, await_paths, await_peer, peer,
        shell, step,
    },
};

#[test]
fn nodes_behind_nat_serve_every_master_and_reach_every_pod() {
    let site = &Site::install();
    step(site, a_webhook_is_installed_behind_nat);
    step(site, nodes_know_whether_they_are_behind_nat);
    step(site, pods_reach_each_other_in_all_pairs);
    step(site, every_master_reaches_the_workers);
    step(site, doctor_and_status_show_the_relay);
    step(site, an_image_of_one_worker_runs_on_the_other);
    step(site, a_connection_outlives_its_relay);
    step(site, a_blocked_port_is_routed_around_and_named);
    step(site, the_workers_are_reached_without_the_leader);
    step(site, a_deleted_node_is_dropped);
}

fn a_webhook_is_installed_behind_nat(site: &Site) {
    let objects = extensions::objects("behind-nat", &json!({ "kubernetes.io/hostname": "w1" }));
    site.kubectl().with_input("create --validate=false -f -", &objects);
}

fn nodes_know_whether_they_are_behind_nat(site: &Site) {
    let kubectl = site.kubectl();
    for (worker, router) in WORKERS.into_iter().zip(ROUTERS) {
        await_annotation(&kubectl, worker, RECORD, |record| record["nat"] == router);
    }
    for master in MASTERS {
        await_annotation(&kubectl, master, RECORD, |record| record["nat"].is_null());
    }
}

fn pods_reach_each_other_in_all_pairs(site: &Site) {
    site.await_default_paths();
    for from in &site.pods {
        site.pods.iter().filter(|to| to.node != from.node).for_each(|to| from.reaches(to));
    }
    for other in ["m1", "w2"] {
        site.pod("w1").exchanges_large_packets(site.pod(other));
    }
}

fn every_master_reaches_the_workers(site: &Site) {
    site.kubectl().ok("rollout status daemonset/extension --timeout=60s");
    for master in MASTERS {
        reaches_the_workers(site, master);
    }
}

/// Logs, exec, port-forward, metrics and the webhook.
fn reaches_the_workers(site: &Site, master: &str) {
    eprintln!("   through {master}");
    site.await_workers(master);
    let kubectl = site.kubectl().against(master);
    for pod in WORKERS.map(|node| format!("on-{node}")) {
        let (_forward, port) = streaming::forward(&kubectl, &format!("pod/{pod}"), 8080);
        let response = streaming::ask(port, "/forwarded");
        assert!(response.contains(&format!("pod: {pod}\n")), "{pod} through {master}: {response}");
        await_output(&kubectl, &format!("top pod {pod}"), &pod);
    }
    let metadata = json!({ "generateName": "w-", "namespace": "doomed" });
    let widget =
        json!({ "apiVersion": "example.com/v2", "kind": "Widget", "metadata": metadata, "spec": { "host": "near" } });
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), widget.to_string()).expect("the object is written");
    let create = format!("create --validate=false -f {} -o jsonpath={{.metadata.labels}}", file.path().display());
    await_output(&kubectl, &create, "admitted-by");
}

/// Waits until `kontiki doctor` finds no failure in the cluster, and `holds` for its report.
fn await_doctor(site: &Site, holds: impl Fn(&Value) -> bool) {
    eventually_blocking(TIMEOUT, || {
        let said = site.host(site.master.get()).run("kontiki doctor -o json");
        let report: Value = serde_json::from_str(&said.out).unwrap_or_default();
        let is_well = report["cluster"].as_array().is_some_and(|all| all.iter().all(|it| it["status"] != "failed"));
        if is_well && holds(&report) { Ok(()) } else { Err(said.all()) }
    });
}

/// The master that passes on what `w1` sends to `w2`.
fn relay(site: &Site) -> &'static str {
    let found = await_peer(&site.kubectl(), "w1", "w2", |peer| peer["ok"] == true && peer["path"] == "relayed");
    assert!(found["warning"].is_null(), "a relay between two nodes behind NAT is no fault: {found}");
    MASTERS.into_iter().find(|master| found["via"] == *master).unwrap_or_else(|| panic!("no public relay: {found}"))
}

fn doctor_and_status_show_the_relay(site: &Site) {
    await_doctor(site, |report| {
        let mut rows = report["matrix"].as_array().into_iter().flatten();
        rows.any(|row| row["node"] == "w1" && peer(row, "w2")["path"] == "relayed")
    });
    eventually_blocking(TIMEOUT, || {
        let (via, status) = (relay(site), site.kontiki("status"));
        let line = status.lines().find(|line| line.starts_with("Pod traffic:")).unwrap_or_default();
        if line.contains("relayed") && line.contains(via) { Ok(()) } else { Err(format!("via {via}:\n{status}")) }
    });
}

fn an_image_of_one_worker_runs_on_the_other(site: &Site) {
    site.host("w1").ok(&format!("kontiki image import '{}'", image_archive("busybox").display()));
    let (kubectl, overrides) = (site.kubectl(), json!({ "spec": { "nodeName": "w2" } }));
    kubectl.ok(&format!("run imported --image=busybox:1 --overrides={overrides} --command -- sleep 3600"));
    eventually_blocking(TIMEOUT, || {
        let state = attempt(&kubectl, "get pod imported -o jsonpath={.status.containerStatuses[0].state}")?;
        if state.contains("running") { Ok(()) } else { Err(format!("the pod on w2 does not run: {state}")) }
    });
}

fn a_connection_outlives_its_relay(site: &Site) {
    let lost = relay(site);
    site.master.set(MASTERS.into_iter().find(|master| *master != lost).expect("another master"));
    let stream = Flow::stream(site.pod("w1").connect(site.pod("w2"), 0), MARKER);
    succeed(&mut shell(HERE, &format!("ip link set to-{lost} down")));
    stream.end();
    await_peer(&site.kubectl(), "w1", "w2", |peer| peer["ok"] == true && peer["via"] != lost);
    succeed(&mut shell(HERE, &format!("ip link set to-{lost} up")));
    await_masters(site.host(site.master.get()));
}

fn a_blocked_port_is_routed_around_and_named(site: &Site) {
    let kubectl = site.kubectl();
    site.kontiki("network encryption always");
    for node in NODES {
        await_annotation(&kubectl, node, REPORT, |report| report["enforced"] == true);
    }
    await_paths(&kubectl, &NODES, |from, to| path(from, to, "wireguard"));
    let stream = Flow::stream(site.pod("m2").connect(site.pod("m3"), 0), MARKER);
    for (host, other) in [("m2", "10.0.0.3"), ("m3", "10.0.0.2")] {
        let chain = format!("type filter hook input priority 0; ip saddr {other} udp dport 51830 drop;");
        site.host(host).ok(&format!("nft 'table ip planted {{ chain faults {{ {chain} }}; }}'"));
    }
    stream.end();
    for (from, to) in [("m2", "m3"), ("m3", "m2")] {
        let found = await_peer(&kubectl, from, to, |peer| peer["ok"] == true && peer["path"] == "relayed");
        let names_port = found["warning"].as_str().is_some_and(|warning| warning.contains("UDP port 51830"));
        assert!(found["via"] == "m1" && names_port, "from {from}: {found}");
    }
    await_doctor(site, |report| report["cluster"].to_string().contains("UDP port 51830"));
    for host in ["m2", "m3"] {
        site.host(host).ok("nft delete table ip planted");
    }
}

fn the_workers_are_reached_without_the_leader(site: &Site) {
    let leader = eventually_blocking(TIMEOUT, || {
        let status: Value = serde_json::from_str(&site.kontiki("store status -o json")).expect("JSON");
        let mut members = status["members"].as_array().into_iter().flatten();
        let leader = members.find(|member| member["role"] == "leader").and_then(|member| member["name"].as_str());
        leader.map(str::to_owned).ok_or_else(|| format!("no leader: {status}"))
    });
    let host = site.host(&leader);
    host.ok(&format!("kill -KILL {}", host.pid("server")));
    for master in MASTERS.into_iter().filter(|master| *master != leader) {
        site.master.set(master);
        reaches_the_workers(site, master);
    }
}

fn a_deleted_node_is_dropped(site: &Site) {
    let (gone, others) = (site.pod("w2"), ["m1", "w1"].map(|node| site.pod(node)));
    others.iter().for_each(|pod| pod.reaches(gone));
    site.kubectl().ok("delete node w2 --wait=false");
    others.iter().for_each(|pod| pod.loses(gone));
    others[0].reaches(others[1]);
}
