//! What a node does for a storage task.
//!
//! Since 0.3.0, nodes and masters exchange this as text that users read too. Only this module writes and reads that text. Its fixed
//! beginnings are a stored format and must not change. Names and details never decide anything.

use std::fmt;

const QUEUED: &str = "waiting for its turn after ";
const BLOCKED: &str = "waiting for ";

/// The state of an unfinished task, with a detail for users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity<'a> {
    /// The node does this, such as "uploading".
    Working(&'a str),
    /// The task comes after this work of the node, such as "other tasks".
    Queued(&'a str),
    /// The node waits for this, which is outside its control, such as "the repository's lock".
    Blocked(&'a str),
}

impl fmt::Display for Activity<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Working(what) => formatter.write_str(what),
            Self::Queued(after) => write!(formatter, "{QUEUED}{after}"),
            Self::Blocked(by) => write!(formatter, "{BLOCKED}{by}"),
        }
    }
}

impl<'a> Activity<'a> {
    /// Reads the displayed form, which a node reports.
    pub fn from_report(text: &'a str) -> Self {
        let queued = text.strip_prefix(QUEUED).map(Self::Queued);
        queued.or(text.strip_prefix(BLOCKED).map(Self::Blocked)).unwrap_or(Self::Working(text))
    }

    /// The form in the status of a backup and of its policy.
    pub fn to_backup_status(self, node: &str) -> String {
        format!("node {node} is {self}")
    }

    /// Reads what [`to_backup_status`](Self::to_backup_status) has written.
    pub fn from_backup_status(text: &'a str) -> Option<Self> {
        let (_node, rest) = text.strip_prefix("node ")?.split_once(' ')?;
        rest.strip_prefix("is ").map(Self::from_report)
    }

    /// The form in the status of a rehearsal, which has one for each claim.
    pub fn to_rehearsal_status(self, claim: &str, node: &str) -> String {
        format!("for {claim}, {}", self.to_backup_status(node))
    }

    /// Reads what [`to_rehearsal_status`](Self::to_rehearsal_status) has written.
    pub fn from_rehearsal_status(text: &'a str) -> Option<Self> {
        let (_claim, rest) = text.strip_prefix("for ")?.split_once(", ")?;
        Self::from_backup_status(rest)
    }

    /// Whether the task is queued or blocked.
    pub fn is_waiting(self) -> bool {
        matches!(self, Self::Queued(_) | Self::Blocked(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_texts_keep_their_meaning_whatever_the_names_are() {
        for (activity, text) in [
            (Activity::Working("uploading"), "uploading"),
            (Activity::Queued("other tasks"), "waiting for its turn after other tasks"),
            (Activity::Blocked("a lock of turn-2"), "waiting for a lock of turn-2"),
        ] {
            assert_eq!(Activity::from_report(text), activity);
            for node in ["n1", "turn-1", "waiting", "is"] {
                let backup = activity.to_backup_status(node);
                assert_eq!(backup, format!("node {node} is {text}"));
                assert_eq!(Activity::from_backup_status(&backup), Some(activity));
                let rehearsal = activity.to_rehearsal_status("a/data", node);
                assert_eq!(rehearsal, format!("for a/data, {backup}"));
                assert_eq!(Activity::from_rehearsal_status(&rehearsal), Some(activity));
            }
        }
        assert_eq!(Activity::from_backup_status("the backup has not been made yet"), None);
    }
}
