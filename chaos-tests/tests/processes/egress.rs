//! Hosts of `kontiki up` and their pods reach what the machine reaches, and `kontiki down` leaves the machine as it was.

use std::{fs, process::Command};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::{Said, run},
    offline::image_archive,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::{
    machine::traces,
    outside::{PUBLIC, SERVER, on_machine, sh, up},
    program,
};

const ONE_HOST: [&str; 4] = ["--masters", "1", "--workers", "0"];
const PAGE: &str = "http://www.example.test/";

fn netns(cluster: &Cluster, host: &str) -> String {
    format!("kontiki-{}-{host}", cluster.tag())
}

fn curl(netns: &str, seconds: &str, url: &str) -> Said {
    run(Command::new("ip").args(["netns", "exec", netns, "curl", "-sS", "--noproxy", "*", "--max-time", seconds, url]))
}

#[track_caller]
fn assert_online(cluster: &Cluster) {
    assert_eq!(curl(&netns(cluster, "m1"), "30", PAGE).all(), PUBLIC);
}

/// The machine's firewall, its forwarding settings, and Kontiki's records of them. /run/lock is the system's, whoever creates it.
fn machine_state(iptables: &str) -> String {
    sh(&format!(
        "{iptables} -S; nft list tables; ls --ignore=lock /run
         cd /proc/sys/net/ipv4/conf; grep . all/forwarding default/forwarding uplink/forwarding"
    ))
}

#[test]
fn hosts_reach_the_outside_under_dockers_policy_and_the_last_cluster_restores_the_machine() {
    for iptables in ["iptables-nft", "iptables-legacy"] {
        on_machine(|| {
            sh(&format!("{iptables} -P FORWARD DROP"));
            let before = machine_state(iptables);
            let (first, second) = (up(&ONE_HOST), up(&ONE_HOST));
            assert_online(&first);
            let by_tcp =
                format!("RES_OPTIONS=use-vc ip netns exec {} getent hosts a.example.test", netns(&first, "m1"));
            assert!(sh(&by_tcp).starts_with(&SERVER.to_string()));

            let (tag, dir) = (first.tag(), first.dir());
            first.kontiki("down", &[]);
            assert_eq!(traces(&tag, &dir), Vec::<String>::new());
            assert_online(&second);
            second.kontiki("down", &[]);
            assert_eq!(machine_state(iptables), before);
        });
    }
}

#[test]
fn the_machine_routes_for_no_neighbour_and_follows_a_vpn_and_a_docker_that_start_later() {
    on_machine(|| {
        let cluster = up(&ONE_HOST);
        let api = format!("https://{}:6443/", cluster.masters()[0].1);
        sh("ip -n router route add 10.213.0.0/16 via 192.168.50.2");
        let said = curl("router", "1", &api);
        assert_eq!(said.code, Some(28), "a timeout: {}", said.all());

        // A VPN comes up, and is the only way out.
        sh("ip link add vpn type veth peer name vpn netns router; ip link set vpn up; ip -n router link set vpn up
            ip addr add 192.168.60.2/24 dev vpn; ip -n router addr add 192.168.60.1/24 dev vpn
            ip route replace default via 192.168.60.1");
        assert_online(&cluster);

        sh("echo 1 >/proc/sys/net/ipv4/ip_forward; nft flush ruleset; iptables-nft -P FORWARD DROP");
        eventually_blocking(TIMEOUT, || {
            let said = curl(&netns(&cluster, "m1"), "1", PAGE).all();
            if said == PUBLIC { Ok(()) } else { Err(said) }
        });
        cluster.kontiki("down", &[]);
        assert_eq!(
            sh("cat /proc/sys/net/ipv4/conf/uplink/forwarding; iptables-nft -S FORWARD"),
            "1\n-P FORWARD DROP\n"
        );
    });
}

#[test]
fn an_offline_cluster_changes_nothing_and_a_directory_of_the_first_release_comes_online() {
    on_machine(|| {
        sh("echo 1 >/proc/sys/net/ipv4/ip_forward; ip -n router route add 10.213.0.0/16 via 192.168.50.2");
        let before = machine_state("iptables-nft");
        let cluster = Cluster::up(program(), &ONE_HOST);
        let up_again = || {
            let said =
                run(Command::new(program()).env_remove("KONTIKI_OFFLINE").args(["up", "--dir"]).arg(cluster.dir()));
            assert!(said.success, "{}", said.all());
        };
        up_again();
        assert_eq!(machine_state("iptables-nft"), before, "the flag is kept");
        let host = netns(&cluster, "m1");
        assert_eq!(curl(&host, "1", &format!("http://{SERVER}/")).code, Some(28), "a timeout");
        assert_eq!(curl(&host, "30", PAGE).code, Some(6), "no such name");

        // That release wrote the same files but for this one.
        fs::remove_file(cluster.dir().join("settings.json")).expect("the file is there");
        cluster.signal("m1", "server", Signal::SIGKILL);
        up_again();
        assert_online(&cluster);
        cluster.kontiki("up", &["--offline"]);
        assert_eq!(machine_state("iptables-nft"), before);
    });
}

/// What a pod on `w1` with these further fields prints for a script.
fn output(kubectl: &Kubectl, name: &str, mut spec: Value, script: &str) -> String {
    spec["nodeName"] = json!("w1");
    spec["restartPolicy"] = json!("Never");
    spec["containers"] =
        json!([{ "name": "c", "image": "busybox:1", "command": ["timeout", "30", "sh", "-c", script] }]);
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec });
    kubectl.with_input("create -f -", &pod.to_string());
    eventually_blocking(TIMEOUT, || match kubectl.read(&format!("get pod {name} -o jsonpath={{.status.phase}}")) {
        phase if phase == "Succeeded" || phase == "Failed" => Ok(kubectl.ok(&format!("logs {name}"))),
        _ => Err(kubectl.ok(&format!("describe pod {name}"))),
    })
}

/// A Service without a selector leads to the address in its hand-written Endpoints.
fn reaches_the_server_through_a_service(kubectl: &Kubectl) {
    let metadata = json!({ "name": "outside" });
    let spec = json!({ "ports": [{ "port": 5432 }] });
    let subsets = json!([{ "addresses": [{ "ip": SERVER.to_string() }], "ports": [{ "port": 80 }] }]);
    for object in [
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec }),
        json!({ "apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": subsets }),
    ] {
        kubectl.with_input("create -f -", &object.to_string());
    }
    let fetch = "until wget -qO- http://outside:5432/ 2>/dev/null; do sleep 0.2; done";
    assert_eq!(output(kubectl, "by-service", json!({}), fetch).trim(), PUBLIC);
}

#[test]
fn pods_of_every_dns_policy_reach_the_outside_and_agents_keep_their_flags() {
    on_machine(|| {
        let cluster = up(&["--masters", "1"]);
        let kubectl = cluster.kubectl("kubectl");
        std::os::unix::fs::symlink(image_archive("busybox"), cluster.dir().join("images/busybox.tar")).expect("a link");
        let fetch = format!("grep nameserver /etc/resolv.conf; wget -qO- {PAGE}");
        for (name, spec, server) in [
            ("cluster", json!({}), "10.96.0.10"),
            ("default", json!({ "dnsPolicy": "Default" }), "198.51.100.10"),
            ("host", json!({ "hostNetwork": true }), "127.0.0.53"),
        ] {
            assert_eq!(output(&kubectl, name, spec, &fetch).trim(), format!("nameserver {server}\n{PUBLIC}"));
        }

        reaches_the_server_through_a_service(&kubectl);

        // Now the nodes are machines with Docker, and have a resolver configuration of their own.
        for host in ["w1", "w2"] {
            sh(&format!("ip netns exec {} iptables-nft -P FORWARD DROP", netns(&cluster, host)));
        }
        sh(
            "printf 'search example.test\\nnameserver 198.51.100.10\\n' >/run/own.conf; echo 'nameserver 127.0.0.9' >/etc/resolv.conf",
        );
        let said = cluster.kontiki_said("up", &["--offline=false", "--agent-arg=--resolv-conf=/run/absent.conf"]);
        assert!(!said.success && said.err.contains("/run/absent.conf"), "{}", said.all());
        cluster.kontiki("up", &["--offline=false", "--agent-arg", "--resolv-conf=/run/own.conf"]);
        cluster.signal("w1", "agent", Signal::SIGKILL);
        cluster.kontiki("up", &["--offline=false"]);
        // The former DNS process answers, with the former flags, until its successor serves.
        let fetch = "until wget -qO- http://www/ 2>/dev/null; do sleep 0.2; done";
        assert_eq!(output(&kubectl, "searching", json!({}), fetch).trim(), PUBLIC);

        // Through a node port of w1 to a pod of w2, packets pass none of w1's pod links.
        kubectl.ok(r#"run web --image=kontiki.io/demo:1 --overrides={"spec":{"nodeName":"w2"}}"#);
        kubectl.ok("expose pod web --type=NodePort --port=8080");
        let port = kubectl.read("get service web -o jsonpath={.spec.ports[0].nodePort}");
        let node = kubectl.read("get pod host -o jsonpath={.status.hostIP}");
        eventually_blocking(TIMEOUT, || {
            let said = curl(&netns(&cluster, "m1"), "2", &format!("http://{node}:{port}/")).all();
            if said.contains("pod: web") { Ok(()) } else { Err(said) }
        });
    });
}

#[test]
fn a_host_port_outlasts_its_agent_and_is_opened_for_a_pod_that_had_none() {
    on_machine(|| {
        let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
        let kubectl = cluster.kubectl("kubectl");
        let ports = json!([{ "containerPort": 8080, "hostPort": 80 }]);
        let spec = json!({ "containers": [{ "name": "c", "image": "kontiki.io/demo:1", "ports": ports }] });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "web" }, "spec": spec });
        kubectl.with_input("create -f -", &pod.to_string());
        kubectl.ok("wait --for=condition=Ready pod/web --timeout=60s");
        let url = format!("http://{}/", kubectl.read("get pod web -o jsonpath={.status.hostIP}"));
        let answers = || {
            eventually_blocking(TIMEOUT, || {
                let said = curl(&netns(&cluster, "m1"), "2", &url).all();
                if said.contains("pod: web") { Ok(()) } else { Err(said) }
            });
        };
        answers();
        cluster.signal("w1", "agent", Signal::SIGKILL);
        answers();

        // As the first release leaves a node: neither rules nor a record of host ports.
        sh(&format!("ip netns exec {} nft flush ruleset", netns(&cluster, "w1")));
        fs::remove_file(cluster.host_dir("w1", "agent").join("state/network/host-ports.json")).expect("a record");
        cluster.kontiki("up", &[]);
        answers();
    });
}
