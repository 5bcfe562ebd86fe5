//! `DaemonSet` v1beta2: a view of `apps/v1`, with the same defaults.

use crate::groups::apps::v1::daemon_set as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::view(
    &present::KIND,
    "apps",
    "v1beta2",
    "apps/v1beta2 DaemonSet is deprecated in v1.9+, unavailable in v1.16+ of Kubernetes; use apps/v1 DaemonSet",
);
