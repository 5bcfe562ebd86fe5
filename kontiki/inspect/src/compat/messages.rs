//! Reads the facts that released masters state only in a message.

/// The node that an Event `VolumeNodeGone` or `VolumeNodeUnreachable` is about. Masters of 0.2.0 write no condition beside it.
pub(crate) fn lost_node(message: &str) -> Option<&str> {
    message.strip_prefix("node ")?.split(' ').next()
}

/// Whether `VolumeNodeGone` is about a node that was deleted. One that was reinstalled has the same reason.
pub(crate) fn is_deleted_node(message: &str) -> bool {
    message.contains(" no longer exists")
}
