//! Who a node is to the API server: its user name, its group, and the labels that it may give itself.

/// The group of agents.
pub const NODES: &str = "system:nodes";
/// What an agent's user name begins with.
pub const NODE_PREFIX: &str = "system:node:";

/// Labels of Kubernetes' own that an agent sets on its node.
const OWN_LABELS: [&str; 11] = [
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];
/// Domains below Kubernetes' own in which an agent sets what it likes.
const OWN_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

/// Whether a node may set the label with this key on its own Node object.
pub fn is_own_label(key: &str) -> bool {
    let within =
        |domain: &str, root: &str| domain.strip_suffix(root).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let Some((domain, _)) = key.split_once('/') else { return true };
    if !within(domain, "kubernetes.io") && !within(domain, "k8s.io") {
        return true;
    }
    OWN_LABELS.contains(&key) || OWN_DOMAINS.iter().any(|own| within(domain, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_sets_its_own_labels_and_strangers_but_no_more() {
        for (key, own) in [
            ("plain", true),
            ("example.com/a", true),
            ("kubernetes.io/hostname", true),
            ("kubelet.kubernetes.io/a", true),
            ("sub.node.kubernetes.io/a", true),
            ("node-restriction.kubernetes.io/a", false),
            ("node-role.kubernetes.io/master", false),
            ("k8s.io/a", false),
            ("notkubernetes.io/a", true),
        ] {
            assert_eq!(is_own_label(key), own, "{key}");
        }
    }
}
