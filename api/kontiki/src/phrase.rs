//! The parts of our own messages that `kontiki why` looks for, to choose its advice.
//!
//! They are for places where Kubernetes prescribes the reason and has no other field, as in Events and the states of containers.
//! Nothing else may depend on them: use a [reason](crate::reason) or a [cause](crate::status_cause).

/// A write was refused for the memory that objects take.
pub const MEMORY_BUDGET: &str = "the masters' memory budget";
/// Begins the message of a container that waits for its devices.
pub const DEVICES_UNAVAILABLE: &str = "cannot get the devices";
/// A registry has responded with 429.
pub const RATE_LIMITED: &str = "rate limit reached";
/// Precedes the name of an image credential provider that has failed.
pub const CREDENTIAL_PROVIDER: &str = "the credential provider";
/// Follows the name of a volume's node whose Node was deleted.
pub const NODE_DELETED: &str = "no longer exists";
