//! `ReplicaSet` v1beta1: a view of `apps/v1`, with other defaults.

use apimachinery::value::Struct;

use crate::groups::apps::v1::{replica_set as present, select_by_template};
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind { defaults, ..Kind::removed(&present::KIND, "extensions", "v1beta1", "v1.8", "v1.16") };

fn defaults(set: &mut Struct) {
    select_by_template(set);
    (present::KIND.defaults)(set);
}
