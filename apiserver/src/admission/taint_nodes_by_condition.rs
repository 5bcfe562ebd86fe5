//! TaintNodesByCondition: taints a new node as not ready until the node lifecycle controller sees it Ready.

use api::{Node, Object};

use super::{Change, Operation};

const KEY: &str = "node.kubernetes.io/not-ready";
const EFFECT: &str = "NoSchedule";

pub(super) fn admit(change: &Change<'_>, node: &mut Object) {
    if change.is("", "nodes") && change.operation == Operation::Create {
        taint(node);
    }
}

fn taint(node: &mut Object) {
    let is_there = |taint: &Node| taint.str_at("key") == KEY && taint.str_at("effect") == EFFECT;
    if node.body.items_at("spec.taints").iter().any(is_there) {
        return;
    }
    let Some(mut taint) = node.body.struct_at("spec").new_item("taints") else { return };
    taint.set("key", KEY);
    taint.set("effect", EFFECT);
    node.body.list_at("spec.taints").push(Node::Struct(taint));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_has_the_taint_once() {
        let mut node = Object::of("v1", "Node").unwrap();
        taint(&mut node);
        taint(&mut node);
        let taints = node.body.items_at("spec.taints");
        assert_eq!((taints.len(), taints[0].str_at("key")), (1, KEY));
    }
}
