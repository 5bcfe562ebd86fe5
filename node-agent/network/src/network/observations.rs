//! What this node tells the leader of the nodes that it observes, and the verdicts that come back.

use std::collections::BTreeSet;

use client::changes::Change;
use client::storage::annotation;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::node_loss::LOST_ANNOTATION;
use tokio::sync::watch;

use super::PodNetwork;
use crate::tasks::send_if_changed;

/// What the probes have shown, by the nodes' names. These are suspicions, on which nothing may be destroyed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observations {
    /// The closely watched nodes that have replied recently.
    pub heard: BTreeSet<String>,
    /// The closely watched nodes that have not replied for [`kontiki_api::node_loss::MISSED_AFTER`].
    pub missed: BTreeSet<String>,
    /// The nodes that only small packets reach.
    pub(crate) narrow: BTreeSet<String>,
}

/// The leader's verdict that a node is lost. Only its Node object can create one, and only this permits a reset of connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LostNode(String);

impl LostNode {
    fn of(node: &Node) -> Option<Self> {
        annotation(&node.metadata, LOST_ANNOTATION).filter(|value| *value == "true")?;
        node.metadata.name.clone().map(Self)
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }
}

impl PodNetwork {
    /// Follows what the probes show.
    pub fn observations(&self) -> watch::Receiver<Observations> {
        self.observations.subscribe()
    }

    pub(crate) fn set_observations(&self, observations: Observations) {
        send_if_changed(&self.observations, observations);
    }

    /// Reads the verdicts from a change of the Nodes.
    pub(crate) fn take_verdicts(&self, change: &Change<Node>) {
        match change {
            Change::Reset(nodes) => {
                let lost = Vec::from_iter(nodes.iter().filter_map(LostNode::of));
                self.update_peers(lost.iter().map(|it| it.0.clone()), |node, health| {
                    health.verdict = lost.iter().find(|it| it.name() == node).cloned();
                });
            }
            Change::Applied(node) | Change::Deleted(node) => {
                let verdict = LostNode::of(node).filter(|_| matches!(change, Change::Applied(_)));
                self.update_peer(node.metadata.name.as_deref().unwrap_or_default(), |health| health.verdict = verdict);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use testing::fixtures::Release;

    use super::*;

    #[test]
    fn the_verdict_of_a_released_leader_is_read() {
        for release in Release::WITH_FORMATS_TO_25 {
            let node = serde_json::from_value(release.json("lost-node.json")).unwrap();
            assert_eq!(LostNode::of(&node), Some(LostNode("w3".to_owned())));
        }
    }
}
