//! Generated namespaces, pods and NetworkPolicies, and a model of which connections they allow.
//!
//! The model reads the objects as JSON and follows the API's documentation. It shares no code with the agent. [`Prober`] compares it
//! with real packets.

mod model;
mod probe;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use serde_json::{Value, json};

pub use probe::{Prober, inside};

const NAMESPACES: [&str; 3] = ["red", "green", "blue"];
const KEYS: [&str; 2] = ["app", "tier"];
const VALUES: [&str; 2] = ["x", "y"];
const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
const PORTS: [u16; 3] = [80, 81, 82];
const PORT_NAMES: [&str; 2] = ["web", "data"];
/// The most policies at a time.
const POLICIES_MAX: usize = 6;

/// What an end of a connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The pod with this index in [`World::pods`].
    Pod(usize),
    /// A machine outside the cluster.
    Outside,
    /// The node of all pods.
    Node,
}

/// An end of connections.
#[derive(Debug, Clone)]
pub struct End {
    /// What it is.
    pub role: Role,
    /// The file of its network namespace.
    pub network: PathBuf,
    /// At most one address of each family.
    pub addresses: Vec<IpAddr>,
}

/// The objects of a cluster. One seed gives one sequence of states.
#[derive(Debug, Clone)]
pub struct World {
    /// Namespaces.
    pub namespaces: Vec<Value>,
    /// Pods of the demo image, without a node.
    pub pods: Vec<Value>,
    /// NetworkPolicies; their names differ also across namespaces.
    pub policies: Vec<Value>,
    random: u64,
}

impl World {
    /// Three namespaces with so many pods in all, and no policy.
    pub fn new(seed: u64, pods: usize) -> Self {
        let mut world = Self { namespaces: Vec::new(), pods: Vec::new(), policies: Vec::new(), random: seed };
        for name in NAMESPACES {
            let metadata = json!({ "name": name, "labels": world.labels() });
            world.namespaces.push(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
        }
        for index in 0..pods {
            let namespace = NAMESPACES[index % NAMESPACES.len()];
            let metadata = json!({ "name": format!("pod-{index}"), "namespace": namespace, "labels": world.labels() });
            // Pods give one name to different numbers and protocols.
            let (first, protocol) = (world.below(2), world.pick(&PROTOCOLS));
            let ports = json!([
                { "name": PORT_NAMES[0], "containerPort": PORTS[first], "protocol": "TCP" },
                { "name": PORT_NAMES[1], "containerPort": PORTS[first + 1], "protocol": protocol },
            ]);
            let spec = json!({ "containers": [{ "name": "c", "image": "kontiki.io/demo:1", "ports": ports }] });
            world.pods.push(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }));
        }
        world
    }

    /// Changes the labels of some pods and namespaces.
    pub fn relabel(&mut self) {
        for _ in 0..2 {
            let (pod, labels) = (self.below(self.pods.len()), self.labels());
            self.pods[pod]["metadata"]["labels"] = labels;
        }
        let (namespace, labels) = (self.below(self.namespaces.len()), self.labels());
        self.namespaces[namespace]["metadata"]["labels"] = labels;
    }

    /// Creates, changes and deletes some policies. Their `ipBlock`s lie around the addresses of `ends`.
    pub fn change_policies(&mut self, ends: &[End]) {
        let addresses: Vec<IpAddr> = ends.iter().flat_map(|end| end.addresses.clone()).collect();
        for index in 0..POLICIES_MAX {
            let (name, choice) = (format!("policy-{index}"), self.below(5));
            if choice > 0 {
                self.policies.retain(|policy| policy["metadata"]["name"] != name.as_str());
            }
            if choice > 1 {
                let metadata = json!({ "name": name, "namespace": NAMESPACES[index % NAMESPACES.len()] });
                let (version, spec) = ("networking.k8s.io/v1", self.spec(&addresses));
                let policy =
                    json!({ "apiVersion": version, "kind": "NetworkPolicy", "metadata": metadata, "spec": spec });
                self.policies.push(policy);
            }
        }
    }

    fn spec(&mut self, addresses: &[IpAddr]) -> Value {
        let types = [json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])];
        let mut spec = json!({ "podSelector": self.selector(), "policyTypes": self.pick(&types) });
        // Also the rules of a direction that `policyTypes` does not name, which must have no effect.
        for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
            let rules = self.some(3, |world| {
                let mut rule = json!({ "ports": world.some(2, Self::port) });
                rule[peers] = json!(world.some(3, |world| world.peer(addresses)));
                rule
            });
            spec[direction] = json!(rules);
        }
        spec
    }

    fn peer(&mut self, addresses: &[IpAddr]) -> Value {
        match self.below(4) {
            0 => json!({ "podSelector": self.selector() }),
            1 => json!({ "namespaceSelector": self.selector() }),
            2 => json!({ "podSelector": self.selector(), "namespaceSelector": self.selector() }),
            _ => {
                let (address, host_bits) = (self.pick(addresses), self.pick(&[0, 2, 8, 128]));
                let cidr = range(address, host_bits);
                let inside: Vec<IpAddr> =
                    addresses.iter().copied().filter(|it| range(*it, host_bits) == cidr).collect();
                let most = if host_bits == 0 { 0 } else { 3 };
                let except = self.some(most, |world| json!(range(world.pick(&inside), world.pick(&[0, 1]))));
                json!({ "ipBlock": { "cidr": cidr, "except": except } })
            }
        }
    }

    fn port(&mut self) -> Value {
        let (protocol, first) = (self.pick(&PROTOCOLS), self.pick(&PORTS));
        match self.below(5) {
            0 => json!({ "protocol": protocol }),
            1 => json!({ "port": first }),
            2 => json!({ "protocol": protocol, "port": first, "endPort": first + self.pick(&[0_u16, 1, 300]) }),
            3 => json!({ "port": PORT_NAMES[0] }),
            _ => json!({ "protocol": protocol, "port": self.pick(&PORT_NAMES) }),
        }
    }

    fn selector(&mut self) -> Value {
        let (key, value) = (self.pick(&KEYS), self.pick(&VALUES));
        let expression = match self.below(6) {
            0 | 1 => return json!({}),
            2 => return json!({ "matchLabels": { key: value } }),
            3 | 4 => json!({ "key": key, "operator": self.pick(&["In", "NotIn"]), "values": [value] }),
            _ => json!({ "key": key, "operator": self.pick(&["Exists", "DoesNotExist"]) }),
        };
        json!({ "matchExpressions": [expression] })
    }

    fn labels(&mut self) -> Value {
        let mut labels = json!({ "generated": "true" });
        for key in KEYS {
            if self.below(3) > 0 {
                labels[key] = json!(self.pick(&VALUES));
            }
        }
        labels
    }

    fn some(&mut self, most: usize, mut make: impl FnMut(&mut Self) -> Value) -> Vec<Value> {
        let count = self.below(most + 1);
        (0..count).map(|_| make(self)).collect()
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// A linear congruential generator with Knuth's constants; its high bits are the random ones.
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap_or_default() % bound
    }
}

/// The CIDR around an address that has so many host bits, or all of them.
fn range(address: IpAddr, host_bits: u32) -> String {
    match address {
        IpAddr::V4(address) => {
            let network = Ipv4Addr::from_bits(address.to_bits() & u32::MAX.unbounded_shl(host_bits));
            format!("{network}/{}", 32_u32.saturating_sub(host_bits))
        }
        IpAddr::V6(address) => {
            let network = Ipv6Addr::from_bits(address.to_bits() & u128::MAX.unbounded_shl(host_bits));
            format!("{network}/{}", 128_u32.saturating_sub(host_bits))
        }
    }
}
