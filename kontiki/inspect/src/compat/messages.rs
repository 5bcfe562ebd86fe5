//! Reads the facts that released masters and agents state only in a message.

/// The node that an Event `VolumeNodeGone` or `VolumeNodeUnreachable` is about. Masters of 0.2.0 write no condition beside it.
pub(crate) fn lost_node(message: &str) -> Option<&str> {
    message.strip_prefix("node ")?.split(' ').next()
}

/// The nodes whose pods an agent cannot reach. It publishes them only in the message of its condition `PodNetworkDegraded`.
pub(crate) struct MissedPeers<'a>(&'a str);

impl<'a> MissedPeers<'a> {
    /// `None` if the node has faults of its own, which come first in the message.
    pub(crate) fn of(message: &'a str) -> Option<Self> {
        message.starts_with("cannot reach the pods of ").then_some(Self(message))
    }

    pub(crate) fn contains(&self, node: &str) -> bool {
        self.0.contains(&format!(" {node} ("))
    }
}
