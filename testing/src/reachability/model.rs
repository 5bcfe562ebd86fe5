//! Whether NetworkPolicies allow a connection.

use std::net::IpAddr;

use serde_json::Value;

use super::{Role, World, range};

/// An attempt to connect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    pub(super) from: (Role, IpAddr),
    pub(super) to: (Role, IpAddr),
    pub(super) protocol: &'static str,
    pub(super) port: u16,
}

impl World {
    pub(super) fn allows(&self, connection: &Connection) -> bool {
        let Connection { from, to, .. } = *connection;
        from.0 == Role::Node
            || (self.lets(from.0, ["Egress", "egress", "to"], to, connection)
                && self.lets(to.0, ["Ingress", "ingress", "from"], from, connection))
    }

    fn pod(&self, role: Role) -> Option<&Value> {
        if let Role::Pod(index) = role { self.pods.get(index) } else { None }
    }

    /// The verdict of one end. `names` are the direction's policy type, its field of rules and their field of peers.
    fn lets(&self, own: Role, names: [&str; 3], other: (Role, IpAddr), connection: &Connection) -> bool {
        let Some(pod) = self.pod(own) else { return true };
        let [policy_type, rules, peers] = names;
        let isolates = |policy: &&Value| {
            policy["metadata"]["namespace"] == pod["metadata"]["namespace"]
                && items(&policy["spec"]["policyTypes"]).iter().any(|given| given == policy_type)
                && selects(&policy["spec"]["podSelector"], pod)
        };
        let policies: Vec<&Value> = self.policies.iter().filter(isolates).collect();
        policies.is_empty()
            || policies.into_iter().flat_map(|policy| items(&policy["spec"][rules])).any(|rule| {
                let (peers, ports) = (items(&rule[peers]), items(&rule["ports"]));
                (peers.is_empty() || peers.iter().any(|peer| self.is_peer(peer, pod, other)))
                    && (ports.is_empty() || ports.iter().any(|port| self.is_port(port, connection)))
            })
    }

    fn is_peer(&self, peer: &Value, own: &Value, (role, address): (Role, IpAddr)) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            let contains = |cidr: &Value| {
                let prefix = cidr.as_str().and_then(|cidr| cidr.split_once('/')?.1.parse::<u32>().ok());
                let width: u32 = if address.is_ipv4() { 32 } else { 128 };
                prefix.is_some_and(|prefix| *cidr == range(address, width.saturating_sub(prefix)))
            };
            return contains(&block["cidr"]) && !items(&block["except"]).iter().any(contains);
        }
        let Some(pod) = self.pod(role) else { return false };
        let namespace = &pod["metadata"]["namespace"];
        let is_in_namespace = match peer.get("namespaceSelector") {
            Some(selector) => {
                self.namespaces.iter().any(|it| it["metadata"]["name"] == *namespace && selects(selector, it))
            }
            None => *namespace == own["metadata"]["namespace"],
        };
        is_in_namespace && selects(&peer["podSelector"], pod)
    }

    fn is_port(&self, port: &Value, connection: &Connection) -> bool {
        let number = u64::from(connection.port);
        let is_number = match &port["port"] {
            Value::Null => true,
            Value::String(name) => self.pod(connection.to.0).is_some_and(|pod| {
                items(&pod["spec"]["containers"][0]["ports"]).iter().any(|own| {
                    own["name"] == *name && own["protocol"] == connection.protocol && own["containerPort"] == number
                })
            }),
            first => first
                .as_u64()
                .is_some_and(|first| (first..=port["endPort"].as_u64().unwrap_or(first)).contains(&number)),
        };
        is_number && port["protocol"].as_str().unwrap_or("TCP") == connection.protocol
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn selects(selector: &Value, object: &Value) -> bool {
    let labels = &object["metadata"]["labels"];
    let holds = |expression: &Value| {
        let label = &labels[expression["key"].as_str().unwrap_or_default()];
        match expression["operator"].as_str() {
            Some("In") => items(&expression["values"]).contains(label),
            Some("NotIn") => !items(&expression["values"]).contains(label),
            Some("Exists") => !label.is_null(),
            _ => label.is_null(),
        }
    };
    selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).iter().all(holds)
}
