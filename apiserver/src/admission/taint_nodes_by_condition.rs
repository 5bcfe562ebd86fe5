//! TaintNodesByCondition: taints a new node as not ready until the node lifecycle controller sees it Ready.

use apimachinery::{
    Object,
    view::{View as _, core::v1::Node},
};

use super::Change;

const KEY: &str = "node.kubernetes.io/not-ready";
const EFFECT: &str = "NoSchedule";

pub(super) fn admit(change: &Change<'_>, node: &mut Object) {
    if change.creates("", "nodes") {
        taint(node);
    }
}

fn taint(node: &mut Object) {
    if Node::of(&*node).spec().taints().iter().any(|taint| taint.key() == KEY && taint.effect() == EFFECT) {
        return;
    }
    Node::edit(node).spec().taints().push_with(|taint| {
        taint.key().set(KEY);
        taint.effect().set(EFFECT);
    });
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
