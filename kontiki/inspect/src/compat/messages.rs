//! Reads the facts that released masters state only in a message.

/// The node that an Event `VolumeNodeGone` or `VolumeNodeUnreachable` is about. Masters of 0.2.0 write no condition beside it.
pub(crate) fn lost_node(message: &str) -> Option<&str> {
    message.strip_prefix("node ")?.split(' ').next()
}
