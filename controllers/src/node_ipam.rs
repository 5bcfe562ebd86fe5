//! The node IPAM controller: assigns each node a pod CIDR from the cluster's ranges.
//!
//! It picks the lowest CIDR that is free in the cache. If the cache lags, the API server refuses a CIDR that another node
//! has, and the node is tried again. Simulated nodes get none, so that they leave the range to real ones.

use apimachinery::cidr::Cidr;
use client::simulated;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::json;

use crate::framework::caches::resources::NODES;
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Controller, Item, Watch, itself};
use crate::meta;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "node_ipam",
    component: "cidrAllocator",
    workers: 1,
    watches: &[Watch::of(NODES, itself)],
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let node: Node = context.caches.typed(&item.key).filter(needs_cidr)?;
    let cluster_cidrs = &context.caches.options().cluster_cidrs;
    if cluster_cidrs.is_empty() {
        return None;
    }

    let taken = context.caches.pod_cidrs();
    let parts: Option<Vec<Cidr>> =
        cluster_cidrs.iter().map(|(range, prefix)| first_free(*range, *prefix, &taken)).collect();
    let Some(parts) = parts else {
        let mut plan = Plan::wait(std::time::Duration::from_secs(30));
        let message = "no part of the cluster's pod address range is free: delete nodes that are gone, or set spec.podCIDR of this node";
        plan.warn(&meta::reference(&node), "CIDRNotAvailable", message);
        return Some(plan);
    };

    let values: Vec<String> = parts.iter().map(Cidr::to_string).collect();
    let patch = json!({"spec": {"podCIDR": values.first(), "podCIDRs": values}});
    Some(Plan::of([Action::patch(NODES, item.key.clone(), patch)]))
}

/// The lowest part of `range` with this prefix length that overlaps with none of `taken`.
fn first_free(range: Cidr, prefix: u8, taken: &[Cidr]) -> Option<Cidr> {
    let mut taken = taken.to_vec();
    taken.sort_unstable_by_key(Cidr::address);
    let mut taken = taken.into_iter().peekable();
    let is_free = |part: &Cidr| {
        // A range that lies wholly before this part lies before all later ones.
        while taken.next_if(|other| other.address() < part.address() && !other.overlaps(*part)).is_some() {}
        taken.peek().is_none_or(|other| !other.overlaps(*part))
    };
    range.subnets(prefix).find(is_free)
}

fn needs_cidr(node: &Node) -> bool {
    let has = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_ref()).is_some_and(|cidr| !cidr.is_empty());
    let is_simulated = node.labels().contains_key(simulated::LABEL);
    !has && !is_simulated && node.metadata.deletion_timestamp.is_none()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{CONTROLLER, Cidr, first_free};
    use crate::testing::{caches, check, plan_for};

    #[test]
    fn the_lowest_free_part_is_found() {
        for (range, prefix, taken, expect) in [
            ("10.244.0.0/16", 24, vec![], Some("10.244.0.0/24")),
            ("10.244.0.0/16", 24, vec!["10.244.0.0/24", "10.244.1.0/24"], Some("10.244.2.0/24")),
            ("10.244.0.0/16", 24, vec!["10.244.0.0/25"], Some("10.244.1.0/24")),
            ("10.244.0.0/24", 24, vec!["10.244.0.0/24"], None),
            ("10.244.0.0/16", 24, vec!["10.244.4.0/24", "10.244.1.0/24", "10.244.0.0/22"], Some("10.244.5.0/24")),
            ("10.244.0.0/16", 24, vec!["10.244.0.128/25", "10.1.0.0/24", "10.244.2.0/24"], Some("10.244.1.0/24")),
            ("10.244.0.0/24", 16, vec![], None),
            ("fd00::/56", 64, vec!["fd00::/64"], Some("fd00:0:0:1::/64")),
            ("fd00::/56", 64, vec!["10.0.0.0/8"], Some("fd00::/64")),
        ] {
            let taken: Vec<Cidr> = taken.iter().map(|text| text.parse().unwrap()).collect();
            let found = first_free(range.parse().unwrap(), prefix, &taken);
            assert_eq!(found.map(|cidr| cidr.to_string()).as_deref(), expect, "{range} {prefix} {taken:?}");
        }
    }

    #[test]
    fn a_range_of_eleven_bits_serves_five_thousand_nodes() {
        let range: Cidr = "10.128.0.0/11".parse().unwrap();
        let taken: Vec<Cidr> = range.subnets(24).take(4999).collect();
        assert_eq!(first_free(range, 24, &taken).unwrap().to_string(), "10.147.135.0/24");
    }

    #[test]
    fn a_node_gets_the_lowest_free_part() {
        let nodes = "
{apiVersion: v1, kind: Node, metadata: {name: a}, spec: {podCIDR: 10.244.0.0/24, podCIDRs: [10.244.0.0/24]}}
---
{apiVersion: v1, kind: Node, metadata: {name: b}}
---
{apiVersion: v1, kind: Node, metadata: {name: c}, spec: {podCIDR: 10.244.2.0/24, podCIDRs: [10.244.2.0/24]}}
";
        check(
            &CONTROLLER,
            "nodes b",
            nodes,
            expect![[r#"
            patch nodes b {"spec":{"podCIDR":"10.244.1.0/24","podCIDRs":["10.244.1.0/24"]}}
        "#]],
        );
        check(
            &CONTROLLER,
            "nodes a",
            nodes,
            expect![[r#"
            nothing to do
        "#]],
        );
    }

    #[test]
    fn a_used_up_range_is_said() {
        let nodes: String = (0..4)
            .map(|n| format!("---\n{{apiVersion: v1, kind: Node, metadata: {{name: n{n}}}, spec: {{podCIDR: 10.244.{n}.0/24}}}}\n"))
            .collect();
        let nodes = format!("{nodes}---\n{{apiVersion: v1, kind: Node, metadata: {{name: b}}}}");
        check(
            &CONTROLLER,
            "nodes b",
            &nodes,
            expect![[r#"
            say Warning CIDRNotAvailable on b: no part of the cluster's pod address range is free: delete nodes that are gone, or set spec.podCIDR of this node
            wake after 30s
        "#]],
        );
    }

    #[test]
    fn a_simulated_node_gets_no_part() {
        let node = "{apiVersion: v1, kind: Node, metadata: {name: a, labels: {kontiki.io/simulated: 'true'}}}";
        assert!(plan_for(&caches(node), &CONTROLLER, "nodes a").steps.is_empty());
    }
}
