//! The hard constraints, checked on the JSON of all objects by plain loops. It shares no code with the scheduler.

use std::collections::BTreeMap;

use serde_json::Value;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn label<'a>(object: &'a Value, key: &Value) -> &'a Value {
    &object["metadata"]["labels"][text(key)]
}

/// The generator writes each resource in one unit.
fn amount(value: &Value) -> i64 {
    text(value).trim_end_matches(char::is_alphabetic).parse().unwrap_or_default()
}

fn holds(requirement: &Value, value: &Value) -> bool {
    match text(&requirement["operator"]) {
        "In" => items(&requirement["values"]).contains(value),
        "NotIn" => !items(&requirement["values"]).contains(value),
        "Exists" => !value.is_null(),
        _ => value.is_null(),
    }
}

fn has_labels(wanted: &Value, object: &Value) -> bool {
    wanted.as_object().into_iter().flatten().all(|(key, value)| object["metadata"]["labels"][key] == *value)
}

fn selects(selector: &Value, object: &Value) -> bool {
    !selector.is_null()
        && has_labels(&selector["matchLabels"], object)
        && items(&selector["matchExpressions"]).iter().all(|rule| holds(rule, label(object, &rule["key"])))
}

fn selects_node(pod: &Value, node: &Value) -> bool {
    let terms = items(&pod["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]);
    let by_name = |term: &Value| items(&term["matchFields"]).iter().all(|rule| holds(rule, &node["metadata"]["name"]));
    has_labels(&pod["spec"]["nodeSelector"], node)
        && (terms.is_empty() || terms.iter().any(|term| selects(term, node) && by_name(term)))
}

fn tolerates(pod: &Value, node: &Value) -> bool {
    let tolerated = |taint: &Value| items(&pod["spec"]["tolerations"]).iter().any(|own| own["key"] == taint["key"]);
    items(&node["spec"]["taints"]).iter().all(|taint| taint["effect"] == "PreferNoSchedule" || tolerated(taint))
}

fn terms<'a>(pod: &'a Value, field: &str) -> &'a [Value] {
    items(&pod["spec"]["affinity"][field][REQUIRED])
}

fn same_domain(term: &Value, a: &Value, b: &Value) -> bool {
    let domain = label(a, &term["topologyKey"]);
    !domain.is_null() && domain == label(b, &term["topologyKey"])
}

pub(crate) struct World<'a> {
    pub(crate) nodes: Vec<&'a Value>,
    namespaces: Vec<&'a Value>,
    /// Each pod that holds a place, with its node.
    pub(crate) placed: Vec<(&'a Value, &'a Value)>,
}

impl<'a> World<'a> {
    pub(crate) fn new(objects: &'a BTreeMap<(String, String), Value>) -> Self {
        let all = |kind: &'static str| objects.values().filter(move |object| object["kind"] == kind);
        let nodes: Vec<_> = all("Node").collect();
        let node_of =
            |pod: &Value| nodes.iter().copied().find(|node| node["metadata"]["name"] == pod["spec"]["nodeName"]);
        let running = all("Pod").filter(|pod| pod["status"]["phase"] != "Succeeded");
        let placed = running.filter_map(|pod| Some((pod, node_of(pod)?))).collect();
        Self { nodes, namespaces: all("Namespace").collect(), placed }
    }

    /// The names of the nodes on which the pod breaks no rule.
    pub(crate) fn feasible(&self, pod: &Value) -> Vec<&'a str> {
        let fits = |node: &Value| {
            node["spec"]["unschedulable"] != true
                && tolerates(pod, node)
                && selects_node(pod, node)
                && self.has_room(pod, node)
                && self.keeps_spread(pod, node)
                && self.keeps_affinity(pod, node)
                && self.keeps_anti_affinity(pod, node)
        };
        self.nodes.iter().copied().filter(|node| fits(node)).map(name).collect()
    }

    fn has_room(&self, pod: &Value, node: &Value) -> bool {
        let own = &pod["spec"]["containers"][0];
        let here = self.placed.iter().filter(|(_, host)| name(host) == name(node));
        let others: Vec<&Value> = here.map(|(other, _)| &other["spec"]["containers"][0]).collect();
        let room = |resource: &str| amount(&node["status"]["allocatable"][resource]);
        let fits = |resource: &str| {
            let request = |container: &Value| amount(&container["resources"]["requests"][resource]);
            request(own) == 0 || request(own) + others.iter().copied().map(request).sum::<i64>() <= room(resource)
        };
        let port = &own["ports"][0]["hostPort"];
        i64::try_from(others.len()).unwrap() < room("pods")
            && ["cpu", "memory", "example.com/gpu"].into_iter().all(fits)
            && (port.is_null() || others.iter().all(|other| other["ports"][0]["hostPort"] != *port))
    }

    fn keeps_spread(&self, pod: &Value, node: &Value) -> bool {
        let all = items(&pod["spec"]["topologySpreadConstraints"]).iter();
        let hard: Vec<&Value> = all.filter(|rule| rule["whenUnsatisfiable"] == "DoNotSchedule").collect();
        hard.iter().all(|rule| {
            let (key, selector) = (&rule["topologyKey"], &rule["labelSelector"]);
            let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
            for other in &self.nodes {
                if hard.iter().any(|rule| label(other, &rule["topologyKey"]).is_null())
                    || (rule["nodeAffinityPolicy"] != "Ignore" && !selects_node(pod, other))
                    || (rule["nodeTaintsPolicy"] == "Honor" && !tolerates(pod, other))
                {
                    continue;
                }
                let count = counts.entry(text(label(other, key))).or_default();
                for (peer, host) in &self.placed {
                    *count += i64::from(
                        name(host) == name(other)
                            && peer["metadata"]["namespace"] == pod["metadata"]["namespace"]
                            && peer["metadata"]["deletionTimestamp"].is_null()
                            && selector.as_object().is_some_and(|fields| !fields.is_empty())
                            && selects(selector, peer),
                    );
                }
            }
            let enough = counts.len() as u64 >= rule["minDomains"].as_u64().unwrap_or(1);
            let least = counts.values().copied().min().filter(|_| enough).unwrap_or_default();
            let here = counts.get(text(label(node, key))).copied().unwrap_or_default();
            !label(node, key).is_null()
                && here + i64::from(selects(selector, pod)) - least <= rule["maxSkew"].as_i64().unwrap()
        })
    }

    /// Whether a term of `owner` is about `pod`.
    fn concerns(&self, owner: &Value, term: &Value, pod: &Value) -> bool {
        let namespace = &pod["metadata"]["namespace"];
        let mut known = self.namespaces.iter().filter(|known| known["metadata"]["name"] == *namespace);
        let in_scope = if term["namespaces"].is_null() && term["namespaceSelector"].is_null() {
            owner["metadata"]["namespace"] == *namespace
        } else {
            items(&term["namespaces"]).contains(namespace)
                || known.any(|known| selects(&term["namespaceSelector"], known))
        };
        in_scope && selects(&term["labelSelector"], pod)
    }

    fn keeps_affinity(&self, pod: &Value, node: &Value) -> bool {
        let terms = terms(pod, "podAffinity");
        let wanted = |other: &Value| terms.iter().all(|term| self.concerns(pod, term, other));
        let hosts: Vec<&Value> = self.placed.iter().filter(|(other, _)| wanted(other)).map(|(_, host)| *host).collect();
        let beside = terms.iter().all(|term| hosts.iter().any(|host| same_domain(term, node, host)));
        let first = terms.iter().all(|term| {
            same_domain(term, node, node) && hosts.iter().all(|host| label(host, &term["topologyKey"]).is_null())
        });
        beside || (first && wanted(pod))
    }

    fn keeps_anti_affinity(&self, pod: &Value, node: &Value) -> bool {
        self.placed.iter().all(|(other, host)| {
            let repels = |owner: &Value, target: &Value| {
                let mut terms = terms(owner, "podAntiAffinity").iter();
                terms.any(|term| same_domain(term, node, host) && self.concerns(owner, term, target))
            };
            !repels(pod, other) && !repels(other, pod)
        })
    }
}
