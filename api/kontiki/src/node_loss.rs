//! How agents and the leader exchange what they know of lost nodes (docs/explanation/unreachable-nodes.md).

use std::time::Duration;

/// On a node's Lease, the nodes that its agent observes and has not missed, separated by commas.
pub const HEARD_ANNOTATION: &str = "kontiki.io/heard-nodes";
/// On a node's Lease, the nodes that its agent observes and that have not replied for [`MISSED_AFTER`].
pub const MISSED_ANNOTATION: &str = "kontiki.io/missed-nodes";
/// On a Node, `"true"` is the leader's verdict that most of its observers have lost it.
pub const LOST_ANNOTATION: &str = "kontiki.io/lost";

/// The most nodes that one agent observes.
pub const OBSERVED_MAX: usize = 8;
/// An agent reports no shorter silence. This is therefore the shortest grace period, and the default one.
pub const MISSED_AFTER: Duration = Duration::from_secs(10);
/// The default of kube-controller-manager's `--node-monitor-grace-period`.
pub const KUBERNETES_GRACE: Duration = Duration::from_secs(50);
