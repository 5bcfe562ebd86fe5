//! NetworkPolicies hold across nodes, through Services, from a pod's first packet, and while an agent restarts.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    time::Duration,
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::{
    eventually_blocking,
    reachability::{End, Prober, Role, World, inside},
};

use crate::program;

const NODES: [&str; 2] = ["w1", "w2"];
/// A packet that has brought no response after this time counts as dropped. A slow machine can only hide a fault.
const SILENCE: Duration = Duration::from_millis(150);
const IMAGE: &str = "kontiki.io/demo:1";

struct Site {
    cluster: Cluster,
    kubectl: Kubectl,
}

impl Site {
    fn apply(&self, objects: &[Value]) {
        self.kubectl
            .with_input("apply -f -", &json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string());
    }

    fn get(&self, words: &str) -> Value {
        serde_json::from_str(&self.kubectl.ok(&format!("get {words} -o json"))).expect("JSON")
    }

    /// The network namespace and the addresses of a pod.
    fn place(&self, pod: &Value) -> (PathBuf, Vec<IpAddr>) {
        let namespaces = self.cluster.host_dir(text(&pod["spec"]["nodeName"]), "agent").join("run/netns");
        let addresses = pod["status"]["podIPs"].as_array().expect("addresses").iter().map(|entry| ip(&entry["ip"]));
        (namespaces.join(text(&pod["metadata"]["uid"])), addresses.collect())
    }

    /// The pods of a list, when there are so many and `holds` for each.
    fn pods(&self, words: &str, count: usize, holds: fn(&Value) -> bool) -> Vec<Value> {
        eventually_blocking(TIMEOUT, || {
            let pods = self.get(&format!("pods {words}"))["items"].as_array().cloned().unwrap_or_default();
            if pods.len() == count && pods.iter().all(holds) { Ok(pods) } else { Err(json!(pods)) }
        })
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn ip(value: &Value) -> IpAddr {
    text(value).parse().expect("an address")
}

fn is_ready(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["ready"] == true
}

fn policy(name: &str, app: Option<&str>, mut spec: Value) -> Value {
    spec["podSelector"] = app.map_or(json!({}), |app| json!({ "matchLabels": { "app": app } }));
    let metadata = json!({ "name": name, "namespace": "default" });
    json!({ "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec })
}

fn connects(from: &Path, to: SocketAddr) -> bool {
    inside(from, || Ok(TcpStream::connect_timeout(&to, SILENCE).is_ok())).expect("the namespace exists")
}

#[track_caller]
fn becomes(expected: bool, mut check: impl FnMut() -> bool) {
    eventually_blocking(TIMEOUT, || if check() == expected { Ok(()) } else { Err(format!("not {expected}")) });
}

#[test]
fn policies_hold_across_nodes_from_the_first_packet_and_without_the_agent() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--agent-arg=--pod-routing=vxlan"]);
    let site = Site { kubectl: cluster.kubectl("kubectl"), cluster };
    generated_policies_match_the_model(&site);
    let shop = Shop::open(&site);
    shop.is_closed_by_default_and_opened_by_rules(&site);
    shop.meets_a_jobs_first_packet(&site);
    shop.stays_closed_while_the_agent_restarts(&site);
}

fn generated_policies_match_the_model(site: &Site) {
    let mut world = World::new(4, 6);
    for (pod, node) in world.pods.iter_mut().zip(NODES.iter().cycle()) {
        pod["spec"]["nodeName"] = json!(node);
    }
    site.apply(&world.namespaces);
    eventually_blocking(TIMEOUT, || {
        let accounts = site.kubectl.ok("get serviceaccounts -A --no-headers --field-selector metadata.name=default");
        let exists = |namespace: &Value| accounts.contains(text(&namespace["metadata"]["name"]));
        if world.namespaces.iter().all(exists) { Ok(()) } else { Err(accounts) }
    });
    site.apply(&world.pods);
    let mut pods = site.pods("-A -l generated", world.pods.len(), is_ready);
    pods.sort_by_key(|pod| pod["metadata"]["name"].to_string());
    let end = |(index, pod): (usize, &Value)| {
        let (network, addresses) = site.place(pod);
        End { role: Role::Pod(index), network, addresses }
    };
    let ends: Vec<End> = pods.iter().enumerate().map(end).collect();
    let mut prober = Prober::new(ends.clone()).expect("the listeners open");
    let mut counts = [0, 0];
    for _ in 0..4 {
        let names = |world: &World| -> BTreeSet<String> {
            let name =
                |it: &Value| format!("-n {} {}", text(&it["metadata"]["namespace"]), text(&it["metadata"]["name"]));
            world.policies.iter().map(name).collect()
        };
        let before = names(&world);
        world.relabel();
        world.change_policies(&ends);
        for gone in before.difference(&names(&world)) {
            site.kubectl.ok(&format!("delete networkpolicy {gone} --wait=false"));
        }
        site.apply(&[world.namespaces.as_slice(), &world.pods, &world.policies].concat());
        let [allowed, dropped] = eventually_blocking(TIMEOUT, || prober.compare(&world, SILENCE));
        counts = [counts[0] + allowed, counts[1] + dropped];
    }
    assert!(counts.iter().all(|count| *count > 100), "allowed and dropped: {counts:?}");
}

/// A server with a Service on w2, and a client on w1.
struct Shop {
    server: PathBuf,
    client: PathBuf,
    direct: SocketAddr,
    service: SocketAddr,
    node_port: SocketAddr,
}

impl Shop {
    /// The pods start under a policy that denies everything.
    fn open(site: &Site) -> Self {
        let probe = json!({ "httpGet": { "port": "http" }, "periodSeconds": 1 });
        let ports = json!([{ "name": "http", "containerPort": 8080 }]);
        let pod = |name: &str, node: &str| {
            let container = json!({ "name": "c", "image": IMAGE, "ports": ports, "readinessProbe": probe });
            let (metadata, spec) = (
                json!({ "name": name, "labels": { "app": name } }),
                json!({ "nodeName": node, "containers": [container] }),
            );
            json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec })
        };
        let spec = json!({ "type": "NodePort", "selector": { "app": "server" }, "ports": [{ "port": 80, "targetPort": "http" }] });
        let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "server" }, "spec": spec });
        let deny = policy("deny", None, json!({ "policyTypes": ["Ingress", "Egress"] }));
        site.apply(&[deny, service, pod("client", "w1"), pod("server", "w2")]);
        // Being ready, they have passed their probes.
        let pods = site.pods("-l app", 2, is_ready);
        let (service, (server, addresses)) = (site.get("service server"), site.place(&pods[1]));
        let node_port = service["spec"]["ports"][0]["nodePort"].to_string().parse().expect("a port");
        Self {
            server,
            client: site.place(&pods[0]).0,
            direct: SocketAddr::new(addresses[0], 8080),
            service: SocketAddr::new(ip(&service["spec"]["clusterIP"]), 80),
            node_port: SocketAddr::new(ip(&pods[1]["status"]["hostIP"]), node_port),
        }
    }

    fn is_closed_by_default_and_opened_by_rules(&self, site: &Site) {
        let dns = SocketAddr::new(ip(&site.get("service -n kube-system kube-dns")["spec"]["clusterIP"]), 53);
        let resolves = || {
            let query = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x06server\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
            let socket = inside(&self.client, || UdpSocket::bind("0.0.0.0:0")).expect("a socket");
            socket.set_read_timeout(Some(SILENCE)).expect("a timeout");
            socket.send_to(query, dns).and_then(|_| socket.recv(&mut [0; 512])).is_ok()
        };
        let outside = Path::new("/proc/thread-self/ns/net");
        let kubelet = SocketAddr::new(self.node_port.ip(), 10250);
        // A pod reaches itself, also through a Service.
        becomes(true, || connects(&self.server, self.service));
        assert!(!resolves() && !connects(&self.client, self.service) && !connects(&self.server, kubelet));

        let namespace = json!({ "matchLabels": { "kubernetes.io/metadata.name": "kube-system" } });
        let servers =
            json!([{ "namespaceSelector": namespace, "podSelector": { "matchLabels": { "k8s-app": "kube-dns" } } }]);
        let ports = json!([{ "port": 53, "protocol": "UDP" }, { "port": 53 }]);
        let block = json!([{ "ipBlock": { "cidr": format!("{}/32", dns.ip()) } }]);
        for (rule, is_allowed) in [
            (json!({ "ports": ports }), true),
            (json!({ "to": [{ "podSelector": {} }], "ports": ports }), false),
            (json!({ "to": block, "ports": ports }), true),
            (json!({ "to": servers, "ports": [{ "port": 54, "protocol": "UDP" }] }), false),
            (json!({ "to": servers, "ports": ports }), true),
        ] {
            site.apply(&[policy("dns", None, json!({ "policyTypes": ["Egress"], "egress": [rule] }))]);
            becomes(is_allowed, resolves);
        }
        becomes(true, || connects(&self.client, dns));

        let rule = |peers: &str, app: &str| json!([{ peers: [{ "podSelector": { "matchLabels": { "app": app } } }], "ports": [{ "port": "http" }] }]);
        site.apply(&[
            policy("out", Some("client"), json!({ "policyTypes": ["Egress"], "egress": rule("to", "server") })),
            policy("in", Some("server"), json!({ "ingress": rule("from", "client") })),
        ]);
        for target in [self.direct, self.service] {
            becomes(true, || connects(&self.client, target));
        }
        assert!(!connects(outside, self.node_port));
        let everybody = json!([{ "from": [{ "ipBlock": { "cidr": "0.0.0.0/0", "except": ["10.244.0.0/16"] } }] }]);
        site.apply(&[policy("public", Some("server"), json!({ "ingress": everybody }))]);
        becomes(true, || connects(outside, self.node_port));
    }

    /// Each Job connects in its init container. The counters of its network namespace show what became of the first packet.
    fn meets_a_jobs_first_packet(&self, site: &Site) {
        let job = |name: &str, app: &str, node: &str| {
            let first =
                json!([{ "name": "first", "image": IMAGE, "args": ["get", format!("http://{}/", self.service)] }]);
            let containers = json!([{ "name": "c", "image": IMAGE }]);
            let spec = json!({ "nodeName": node, "restartPolicy": "Never", "initContainers": first, "containers": containers });
            let template = json!({ "metadata": { "labels": { "app": app, "name": name } }, "spec": spec });
            json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": name }, "spec": { "template": template } })
        };
        // Only the Job's own policy stops `denied`, and that is created in the same breath.
        site.kubectl.ok("delete networkpolicy deny dns --wait=false");
        let from = json!([{ "from": [{ "podSelector": { "matchLabels": { "app": "denied" } } }] }]);
        site.apply(&[
            policy("open", Some("server"), json!({ "ingress": from })),
            policy("closed", Some("denied"), json!({ "policyTypes": ["Egress"] })),
            job("denied", "denied", "w2"),
            job("near", "client", "w2"),
            job("far", "client", "w1"),
        ]);
        let allowed = site.pods("-l app=client,job-name", 2, is_ready);
        assert_eq!(
            repeated_syns(&site.place(&allowed[1]).0),
            0,
            "the first packet of the Job on the server's node was dropped"
        );
        let denied = site.pods("-l app=denied", 1, |pod| pod["status"]["podIP"].is_string());
        becomes(true, || repeated_syns(&site.place(&denied[0]).0) > 0);
    }

    fn stays_closed_while_the_agent_restarts(&self, site: &Site) {
        let generated = site.pods("-n red", 2, is_ready);
        site.kubectl.ok("delete networkpolicies --all -n red --wait=false");
        let stranger = site.place(&generated[0]).0;
        let holds = || {
            assert!(!connects(&stranger, self.direct), "the server is open");
            // No packet is lost on this path, so the first attempt must succeed, however long it takes.
            inside(&self.client, || TcpStream::connect_timeout(&self.direct, TIMEOUT)).expect("the client is let in");
        };
        let syns = repeated_syns(&self.client);
        site.cluster.signal("w2", "agent", Signal::SIGKILL);
        holds();
        // The next agent has loaded its own rules when this is in force.
        let closed = json!({ "policyTypes": ["Egress"] });
        let own_node = SocketAddr::new(self.node_port.ip(), 10250);
        site.apply(&[policy("later", Some("server"), closed)]);
        std::thread::scope(|scope| {
            let restart = scope.spawn(|| site.cluster.kontiki("up", &[]));
            becomes(true, || {
                holds();
                restart.is_finished() && !connects(&self.server, own_node)
            });
        });
        holds();
        assert_eq!(repeated_syns(&self.client), syns, "an allowed packet was dropped");
        site.kubectl.ok("label pod client app=former --overwrite");
        becomes(false, || connects(&self.client, self.direct));
    }
}

/// How often a network namespace has sent the first packet of a TCP connection again.
fn repeated_syns(network: &Path) -> u64 {
    let counters = inside(network, || std::fs::read_to_string("/proc/thread-self/net/netstat")).expect("counters");
    let mut lines = counters.lines().map(str::split_whitespace);
    let (names, values) = (lines.next().expect("names"), lines.next().expect("values"));
    let found = names.zip(values).find(|(name, _)| *name == "TCPSynRetrans");
    found.and_then(|(_, value)| value.parse().ok()).expect("the counter")
}
