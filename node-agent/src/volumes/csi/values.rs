//! The values that the agent uses of CSI's enumerations. A driver may send others.

/// What a driver's node service can do.
pub(super) mod capability {
    pub(crate) const STAGE: i32 = 1;
    pub(crate) const STATISTICS: i32 = 2;
    pub(crate) const EXPAND: i32 = 3;
    pub(crate) const SINGLE_NODE_MULTI_WRITER: i32 = 5;
    pub(crate) const MOUNT_GROUP: i32 = 6;
}

/// Who may use a volume at once.
pub(super) mod access {
    pub(crate) const SINGLE_NODE_WRITER: i32 = 1;
    pub(crate) const MULTI_NODE_READER_ONLY: i32 = 3;
    pub(crate) const MULTI_NODE_MULTI_WRITER: i32 = 5;
    pub(crate) const SINGLE_NODE_SINGLE_WRITER: i32 = 6;
    pub(crate) const SINGLE_NODE_MULTI_WRITER: i32 = 7;
}

/// The units of a volume's usage.
pub(super) const BYTES: i32 = 1;
pub(super) const INODES: i32 = 2;
