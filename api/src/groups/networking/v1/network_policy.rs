//! `NetworkPolicy`: the allowed ingress and egress traffic of the selected pods.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    selector::{self, LabelSelector},
    validation::{Errors, Path},
    value::{Node, Struct},
    view::{
        List, View as _,
        networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicyPortMut},
    },
};

use super::cidr;
use crate::strategy::{Generation, Kind};
use crate::table::{Cell, age_column, column, name_column, or_none};
use crate::warnings::Warnings;

const TYPES: [&str; 2] = ["Ingress", "Egress"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "networkpolicies",
    short_names: &["netpol"],
    columns: &[name_column(), column("Pod-Selector", "Labels of the pods the policy is for."), age_column()],
    cells,
    generation: Generation::Spec,
    defaults,
    check,
    warnings,
    ..Kind::BASE.for_type(&types::NETWORKING_V1_NETWORK_POLICY)
};

fn warnings(policy: &Object, warnings: &mut Warnings) {
    let spec = NetworkPolicy::of(policy).spec();
    let path = Path::SPEC;
    for (path, rule) in path.field("ingress").items(spec.ingress()) {
        peer_warnings(rule.from(), &path.field("from"), warnings);
    }
    for (path, rule) in path.field("egress").items(spec.egress()) {
        peer_warnings(rule.to(), &path.field("to"), warnings);
    }
}

fn peer_warnings(peers: List<'_, NetworkPolicyPeer<'_>>, path: &Path<'_>, warnings: &mut Warnings) {
    for (path, peer) in path.items(peers) {
        let path = path.field("ipBlock");
        warnings.cidr(peer.ip_block().cidr(), &path.field("cidr"));
        for (path, range) in path.field("except").items(peer.ip_block().except()) {
            warnings.cidr(range, &path);
        }
    }
}

fn defaults(policy: &mut Struct) {
    let mut policy = NetworkPolicy::edit(policy);
    let mut spec = policy.spec();
    let default_port = |mut port: NetworkPolicyPortMut<'_>| {
        port.protocol().set_default("TCP");
    };
    for mut rule in spec.ingress().iter_mut() {
        rule.ports().iter_mut().for_each(default_port);
    }
    for mut rule in spec.egress().iter_mut() {
        rule.ports().iter_mut().for_each(default_port);
    }
    if spec.view().policy_types().is_empty() {
        let both = !spec.view().egress().is_empty();
        spec.policy_types().set(if both { TYPES.to_vec() } else { vec![TYPES[0]] });
    }
}

fn cells(policy: &Object) -> Vec<Cell> {
    let selector = NetworkPolicy::of(policy).spec().pod_selector().as_node().and_then(LabelSelector::from_object);
    let selector = selector.map_or_default(|selector| selector.to_string());
    vec![or_none(&selector)]
}

fn check(policy: &Object, errors: &mut Errors) {
    let spec = NetworkPolicy::of(policy).spec();
    let path = Path::SPEC;
    selector::check_object(spec.pod_selector().as_node(), &path.field("podSelector"), errors);
    for (path, rule) in path.field("ingress").items(spec.ingress()) {
        check_rule(rule.ports(), rule.from(), "from", &path, errors);
    }
    for (path, rule) in path.field("egress").items(spec.egress()) {
        check_rule(rule.ports(), rule.to(), "to", &path, errors);
    }
    let (path, given) = (path.field("policyTypes"), spec.policy_types());
    if given.len() > TYPES.len() {
        errors.invalid(&path, spec.policy_types().shown(), "may not specify more than two policyTypes");
        return;
    }
    for (path, kind) in path.items(given) {
        errors.check_one_of(&path, kind, &TYPES);
    }
}

fn check_rule(
    ports: List<'_, NetworkPolicyPort<'_>>,
    peers: List<'_, NetworkPolicyPeer<'_>>,
    peers_field: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    for (path, port) in path.field("ports").items(ports) {
        check_port(port, &path, errors);
    }
    for (path, peer) in path.field(peers_field).items(peers) {
        check_peer(peer, &path, errors);
    }
}

fn check_port(port: NetworkPolicyPort<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_one_of(&path.field("protocol"), port.protocol(), &["TCP", "UDP", "SCTP"]);
    let (end, end_path) = (port.end_port(), path.field("endPort"));
    match (port.port().as_node(), end) {
        (Some(Node::Int(first)), end) => {
            errors.check_port(&path.field("port"), *first);
            let Some(end) = end else { return };
            if end < *first {
                errors.invalid(&end_path, *first, "must be greater than or equal to `port`");
            }
            errors.check_port(&end_path, end);
        }
        (Some(name), end) => {
            if let Some(end) = end {
                errors.invalid(&end_path, end, "may not be specified when `port` is non-numeric");
            }
            let name = name.as_str().unwrap_or("");
            errors.check(&path.field("port"), name, names::port_name);
        }
        (None, Some(end)) => errors.invalid(&end_path, end, "may not be specified when `port` is not specified"),
        (None, None) => {}
    }
}

fn check_peer(peer: NetworkPolicyPeer<'_>, path: &Path<'_>, errors: &mut Errors) {
    selector::check_object(peer.pod_selector().as_node(), &path.field("podSelector"), errors);
    selector::check_object(peer.namespace_selector().as_node(), &path.field("namespaceSelector"), errors);
    let selects = peer.pod_selector().is_set() || peer.namespace_selector().is_set();
    match peer.ip_block().present() {
        Some(block) => {
            check_block(block, &path.field("ipBlock"), errors);
            if selects {
                errors.forbidden(path, "may not specify both ipBlock and another peer");
            }
        }
        None if !selects => errors.required(path, "must specify a peer"),
        None => {}
    }
}

fn check_block(block: IPBlock<'_>, path: &Path<'_>, errors: &mut Errors) {
    let range = block.cidr();
    if range.is_empty() {
        errors.required(&path.field("cidr"), "");
        return;
    }
    let Some(range) = cidr::check(range, &path.field("cidr"), errors) else { return };
    for (path, text) in path.field("except").items(block.except()) {
        if let Some(except) = cidr::check(text, &path, errors)
            && !range.strictly_contains(except)
        {
            errors.invalid(&path, text, "must be a strict subset of `cidr`");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row};
    use crate::meta::shown;

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {}", &[]),
            (
                &KIND,
                "spec: {ingress: [{}], egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]}",
                &[],
            ),
            (
                &KIND,
                "spec: {ingress: [{from: [{}]}]}",
                &["spec.ingress[0].from[0]: Required value: must specify a peer"],
            ),
            (
                &KIND,
                "spec: {egress: [{to: [{podSelector: {}, ipBlock: {cidr: 10.0.0.0/8, except: [10.0.0.0/8]}}]}]}",
                &[
                    "spec.egress[0].to[0].ipBlock.except[0]: Invalid value: \"10.0.0.0/8\": must be a strict subset of `cidr`",
                    "spec.egress[0].to[0]: Forbidden: may not specify both ipBlock and another peer",
                ],
            ),
            (
                &KIND,
                "spec: {ingress: [{from: [{ipBlock: {cidr: '10'}}]}]}",
                &[
                    "spec.ingress[0].from[0].ipBlock.cidr: Invalid value: \"10\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
                ],
            ),
            (
                &KIND,
                "spec: {ingress: [{ports: [{protocol: ICMP, port: 80, endPort: 70}, {port: http, endPort: 1}, {endPort: 1}]}]}",
                &[
                    "spec.ingress[0].ports[0].protocol: Unsupported value: \"ICMP\": supported values: \"TCP\", \"UDP\", \"SCTP\"",
                    "spec.ingress[0].ports[0].endPort: Invalid value: 80: must be greater than or equal to `port`",
                    "spec.ingress[0].ports[1].endPort: Invalid value: 1: may not be specified when `port` is non-numeric",
                    "spec.ingress[0].ports[2].endPort: Invalid value: 1: may not be specified when `port` is not specified",
                ],
            ),
            (
                &KIND,
                "spec: {policyTypes: [Sideways]}",
                &["spec.policyTypes[0]: Unsupported value: \"Sideways\": supported values: \"Ingress\", \"Egress\""],
            ),
        ]);
    }

    #[test]
    fn the_types_follow_from_the_rules() {
        let types = |yaml| shown(created(&KIND, yaml).at("spec.policyTypes")).to_string();
        assert_eq!(types("spec: {}"), r#"["Ingress"]"#);
        assert_eq!(types("spec: {egress: [{}]}"), r#"["Ingress","Egress"]"#);
        let ports = created(&KIND, "spec: {ingress: [{ports: [{port: 80}]}]}");
        assert_eq!(ports.str_at("spec.ingress.0.ports.0.protocol"), "TCP");
        assert_eq!(row(&KIND, "spec: {podSelector: {matchLabels: {app: web}}}"), "web | app=web | <unknown>");
        assert_eq!(row(&KIND, "spec: {podSelector: {}}"), "web | <none> | <unknown>");
    }
}
