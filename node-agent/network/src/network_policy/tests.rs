//! The rules in a real kernel, between pods without processes. Two agents' tables share one host, so each sees half of the pods as
//! another node's.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored::StoredObject;
use client::changes::Change;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use testing::eventually_blocking;
use testing::reachability::{End, Prober, Role, World, inside};

use super::chains::Chain;
use super::kernel::Kernel;
use super::peer::OwnPod;
use super::state::State;
use super::watches::{self, Snapshot};
use crate::network::netfilter::nf_tables::Step;
use crate::network::tests::sh;
use crate::network::{PodNetwork, Settings, netns};

const PODS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(20);
const NODE: [&str; 2] = ["192.168.77.1", "fd00:77::1"];

struct Host {
    world: World,
    ends: Vec<End>,
    /// The names of the pods' links.
    links: Vec<String>,
    prober: Prober,
    agents: [(State, Kernel); 2],
    /// The policies that the agents have been told of.
    told: Vec<Value>,
    revision: i64,
}

/// The namespaces of a test, which go with it.
struct Mounts(tempfile::TempDir);

impl Drop for Mounts {
    fn drop(&mut self) {
        for entry in std::fs::read_dir(self.0.path().join("netns")).unwrap() {
            netns::remove(&entry.unwrap().path()).unwrap();
        }
    }
}

fn on_a_host(seed: u64, test: impl FnOnce(&mut Host) + Send) {
    let mounts = Mounts(tempfile::tempdir().unwrap());
    let (dir, host) = (mounts.0.path().to_owned(), mounts.0.path().join("netns/host"));
    netns::create(&host).unwrap();
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (mut ends, links) = runtime.block_on(attach(dir));
        let addresses = NODE.iter().map(|address| address.parse().unwrap()).collect();
        ends.push(End { role: Role::Node, network: host.clone(), addresses });
        let (world, prober) = (World::new(seed, PODS), Prober::new(ends.clone())?);
        let mut host = Host { world, ends, links, prober, agents: [0, 1].map(agent), told: Vec::new(), revision: 0 };
        // IPv6 addresses are tentative for a moment.
        eventually_blocking(TIMEOUT, || host.prober.compare(&host.world, Duration::from_millis(200)));
        test(&mut host);
        Ok(())
    };
    inside(&host, run).unwrap();
}

/// Attaches the pods, and one namespace more that stands for a machine outside.
async fn attach(dir: PathBuf) -> (Vec<End>, Vec<String>) {
    let [v4, v6] = NODE;
    sh(&format!(
        "echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
        ip link add up0 type veth peer name up1; for link in lo up0 up1; do ip link set $link up; done
        ip address add {v4}/24 dev up0; ip address add {v6}/64 dev up0 nodad"
    ));
    let settings = Settings {
        agent: "a".to_owned(),
        run_dir: dir.clone(),
        state_dir: dir,
        node_ip: v4.parse().unwrap(),
        routing: crate::network::PodRouting::Auto,
        mtu: None,
    };
    let network = PodNetwork::open(settings).await.unwrap();
    network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap(), "fd00:244::/64".parse().unwrap()]).await.unwrap();
    let (mut ends, mut links) = (Vec::new(), Vec::new());
    for index in 0..=PODS {
        let uid = format!("pod-{index}");
        let attached = network.attach(&uid).await.unwrap();
        assert_eq!(attached.addresses.len(), 2);
        let role = if index < PODS { Role::Pod(index) } else { Role::Outside };
        ends.push(End { role, network: attached.namespace, addresses: attached.addresses });
        links.push(network.link_name(&uid));
    }
    (ends, links)
}

fn agent(index: usize) -> (State, Kernel) {
    (State::new(10053), Kernel::new(&index.to_string()))
}

fn stored(object: &Value, revision: i64) -> StoredObject {
    let mut object = object.clone();
    object["metadata"]["resourceVersion"] = json!(revision.to_string());
    object["metadata"]["uid"] = object["metadata"]["name"].clone();
    client::source::wire::stored_object(&object.to_string()).unwrap()
}

fn deny_all(namespace: &str) -> Value {
    let spec = json!({ "podSelector": {}, "policyTypes": ["Ingress", "Egress"] });
    json!({ "metadata": { "name": format!("deny-{namespace}"), "namespace": namespace }, "spec": spec })
}

impl Host {
    /// Tells the agents of the world, with these policies in place of its own. A new agent gets lists, the others changes.
    fn tell(&mut self, policies: Vec<Value>) {
        self.revision += 1;
        let revision = self.revision;
        let read = |policy: &Value| watches::policy(&stored(policy, revision));
        for (index, (state, _)) in self.agents.iter_mut().enumerate() {
            if state.knows_policies() {
                for gone in self.told.iter().filter(|policy| !policies.contains(policy)) {
                    state.take_policies(Change::Deleted(read(gone)), revision);
                }
                for new in policies.iter().filter(|policy| !self.told.contains(policy)) {
                    state.take_policies(Change::Applied(read(new)), revision);
                }
            } else {
                state.take_policies(Change::Reset(policies.iter().map(read).collect()), revision);
                state.take_namespaces(Change::Reset(Vec::new()));
                state.take_peers(Change::Reset(Vec::new()));
            }
            for namespace in &self.world.namespaces {
                state.take_namespaces(Change::Applied(watches::namespace(&stored(namespace, revision))));
            }
            for (number, (pod, end)) in self.world.pods.iter().zip(&self.ends).enumerate() {
                let mut pod = pod.clone();
                let addresses: Vec<Value> = end.addresses.iter().map(|ip| json!({ "ip": ip })).collect();
                pod["status"] = json!({ "podIPs": addresses });
                let pod = stored(&pod, revision);
                state.take_peers(Change::Applied(watches::peer(&pod)));
                if number % 2 == index {
                    let pod: Pod = serde_json::from_slice(&pod.json_with_revision()).unwrap();
                    state.put_local(OwnPod::or_unknown(&pod), self.links[number].clone(), end.addresses.clone());
                }
            }
        }
        self.told = policies;
    }

    fn sync(&mut self) {
        for (state, kernel) in &mut self.agents {
            kernel.sync(state).unwrap();
            kernel.check();
            assert!(kernel.is_current(state), "the kernel has other rules than the table counts");
        }
    }

    /// Loads the world's policies, and compares all connections with the model.
    #[track_caller]
    fn enforces_the_world(&mut self) -> [usize; 2] {
        self.tell(self.world.policies.clone());
        self.sync();
        self.matches_the_world()
    }

    #[track_caller]
    fn matches_the_world(&mut self) -> [usize; 2] {
        match self.prober.compare(&self.world, TIMEOUT) {
            Ok(counts) => counts,
            Err(differences) => panic!("{differences}\n{}", sh("nft list ruleset")),
        }
    }
}

/// The numbers by which the kernel tells the policies' tables from those that replace them.
fn table_handles() -> String {
    sh("nft -a list ruleset | grep '^table inet kontiki-policies' || true")
}

#[test]
fn generated_policies_allow_exactly_what_the_model_does() {
    on_a_host(1, |host| {
        let (mut allowed, mut dropped) = (0, 0);
        for round in 0..60 {
            let before = (round % 10 == 5).then(table_handles);
            if round % 3 == 2 {
                host.world.relabel();
            } else {
                host.world.change_policies(&host.ends);
            }
            if round % 10 == 9 {
                host.agents[0] = agent(0);
                // The node has to find isolated pods' hardware addresses again.
                sh("ip neighbour flush nud all");
            }
            let counts = host.enforces_the_world();
            (allowed, dropped) = (allowed + counts[0], dropped + counts[1]);
            assert!(before.is_none_or(|before| before == table_handles()), "a change replaced a table");
        }
        assert!(allowed > 5000 && dropped > 5000, "{allowed} allowed and {dropped} dropped");

        // What a policy needed goes with it.
        host.world.policies = vec![deny_all("elsewhere")];
        assert_eq!(host.enforces_the_world()[1], 0);
        assert!(!sh("nft list ruleset").contains("gress/"));
        host.world.policies.clear();
        host.enforces_the_world();
        assert_eq!(table_handles(), "");
    });
}

#[test]
fn the_comparison_finds_planted_bugs() {
    // One agent ignores `except`, and one ignores the port numbers.
    for field in ["except", "ports"] {
        on_a_host(2, |host| {
            let found = (0..200).find_map(|_| {
                host.world.change_policies(&host.ends);
                let text = json!(host.world.policies).to_string().replace(&format!("\"{field}\":"), "\"ignored\":");
                host.tell(serde_json::from_str(&text).unwrap());
                host.sync();
                host.prober.compare(&host.world, TIMEOUT).err()
            });
            assert!(found.is_some_and(|found| found.starts_with("wrongly allowed")), "{field}");
        });
    }
}

#[test]
fn rules_that_are_refused_or_removed_leave_no_pod_open() {
    on_a_host(3, |host| {
        // The kernel tracks connections only while some rule needs that. On a node, those of Services always do.
        host.world.policies = vec![deny_all("elsewhere")];
        host.enforces_the_world();
        let listener = inside(&host.ends[0].network, || TcpListener::bind("0.0.0.0:8080")).unwrap();
        let target = SocketAddr::new(host.ends[0].addresses[0], 8080);
        let mut earlier = inside(&host.ends[1].network, || TcpStream::connect(target)).unwrap();
        host.world.policies = vec![deny_all("red")];
        assert!(host.enforces_the_world()[1] > 0);
        std::io::Write::write_all(&mut earlier, b"x").unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        accepted.set_read_timeout(Some(TIMEOUT)).unwrap();
        std::io::Read::read_exact(&mut accepted, &mut [0]).expect("an established connection goes on");

        for damage in ["nft flush ruleset", "nft flush table $table", "nft flush map $table egress-pods"] {
            sh(&format!("table=$(nft list tables | sed -n 's/^table \\(inet.*\\)/\\1/p' | head -n 1); {damage}"));
            host.agents.iter_mut().for_each(|(_, kernel)| kernel.check());
            assert!(host.agents.iter().any(|(state, kernel)| !kernel.is_current(state)), "{damage}");
            host.enforces_the_world();
        }

        // Rules that allow everything, and that the kernel refuses.
        sh("nft flush ruleset");
        for (state, kernel) in &mut host.agents {
            let rules = vec![(None, vec![Step::Accept]), (None, vec![Step::Jump("missing".to_owned())])];
            let broken = Arc::new(Chain { name: "broken".to_owned(), rules, ..Chain::default() });
            let mut everything = state.take_everything();
            for subject in everything.subjects.iter_mut().filter_map(|(_, subject)| subject.as_mut()) {
                subject.chains[0] = Some(broken.clone());
            }
            let error = kernel.replace(everything).unwrap_err().to_string();
            assert!(error.contains("new connections of isolated pods are dropped"), "{error}");
        }
        host.matches_the_world();
    });
}

#[test]
fn a_pod_that_the_api_does_not_know_is_isolated_until_it_does() {
    let mut state = State::new(10053);
    state.take_policies(Change::Reset(vec![watches::policy(&stored(&deny_all("other"), 1))]), 1);
    let put = |state: &mut State, pod| state.put_local(pod, "link".to_owned(), Vec::new());
    let version = |revision: i64, namespace: &str| {
        let metadata = json!({ "uid": "u", "namespace": namespace, "resourceVersion": revision.to_string() });
        OwnPod::or_unknown(&serde_json::from_value(json!({ "metadata": metadata, "spec": {} })).unwrap())
    };
    put(&mut state, OwnPod::unknown("u".to_owned()));
    assert!(state.subject("u").is_some_and(|subject| subject.chains.iter().all(Option::is_some)));
    for pod in [version(5, "shop"), version(4, "other"), OwnPod::unknown("u".to_owned())] {
        put(&mut state, pod);
        assert!(state.subject("u").is_none(), "the latest version counts");
    }
}

#[test]
fn a_watch_that_is_behind_a_consistent_read_is_noticed() {
    let mut state = State::new(10053);
    let policy = |revision| watches::policy(&stored(&deny_all("shop"), revision));
    let snapshot = |revision: i64, version: Option<i64>| Snapshot {
        namespace: "shop".to_owned(),
        revision,
        policies: version.map(|version| ("deny-shop".to_owned(), version)).into_iter().collect(),
    };
    assert!(!state.has_reached(&snapshot(9, None)));
    state.take_policies(Change::Reset(Vec::new()), 3);
    assert!(state.has_reached(&snapshot(9, None)) && !state.has_reached(&snapshot(9, Some(5))));
    state.take_policies(Change::Applied(policy(5)), 5);
    assert!(state.has_reached(&snapshot(9, Some(5))));
    assert!(!state.has_reached(&snapshot(9, Some(7))) && !state.has_reached(&snapshot(9, None)));
    state.take_policies(Change::Applied(policy(10)), 10);
    assert!(state.has_reached(&snapshot(9, Some(7))));
}

#[test]
fn a_policy_with_deep_managed_fields_is_read() {
    let mut policy = deny_all("shop");
    let fields = (0..150).fold(json!({}), |inner, _| json!({ "f:a": inner }));
    policy["metadata"]["managedFields"] = json!([{ "fieldsV1": fields }]);
    assert!(watches::policy(&stored(&policy, 1)).problem.is_none());
}
