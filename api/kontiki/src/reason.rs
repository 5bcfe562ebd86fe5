//! The reasons, in conditions and in the outcomes of tasks, that one of our programs writes and another acts on.
//!
//! They are stored, so their values stay. The messages beside them are for people, and decide nothing.

/// A Node is not Ready because a part of its agent has no result yet.
pub const NODE_STARTING: &str = "KubeletStarting";
/// A Node is not Ready, and lacks nothing but its CNI plugin.
pub const NETWORK_PLUGIN_NOT_READY: &str = "NetworkPluginNotReady";

/// A backup has failed for none of the following reasons.
pub const BACKUP_FAILED: &str = "BackupFailed";
/// A backup is overdue or blocked. Its node is still at it.
pub const BACKUP_LATE: &str = "BackupLate";
/// A task has paused the volume's pods for as long as it may.
pub const PAUSE_EXCEEDED: &str = "PauseExceeded";
/// A directory that is in use cannot be copied within the pause, or within the free space.
pub const TOO_LARGE_TO_COPY: &str = "TooLargeToCopy";
/// Every reason with which a VolumeBackup fails.
pub const BACKUP_FAILURES: [&str; 4] = [BACKUP_FAILED, BACKUP_LATE, PAUSE_EXCEEDED, TOO_LARGE_TO_COPY];
