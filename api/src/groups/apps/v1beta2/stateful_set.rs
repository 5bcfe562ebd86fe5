//! `StatefulSet` v1beta2: a view of `apps/v1`, with the same defaults.

use crate::groups::apps::v1::stateful_set as present;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind::removed(&present::KIND, "apps", "v1beta2", "v1.9", "v1.16");
