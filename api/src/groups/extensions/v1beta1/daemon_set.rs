//! `DaemonSet` v1beta1: a view of `apps/v1`, with other defaults.

use apimachinery::{
    value::Struct,
    view::{View as _, apps::v1::DaemonSet},
};

use crate::groups::apps::v1::{daemon_set as present, select_by_template};
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    retired: &["spec.templateGeneration"],
    defaults,
    ..Kind::removed(&present::KIND, "extensions", "v1beta1", "v1.8", "v1.16")
};

/// Pods were replaced only when somebody deleted them.
fn defaults(set: &mut Struct) {
    select_by_template(set);
    DaemonSet::edit(&mut *set).spec().update_strategy().type_().set_default("OnDelete");
    (present::KIND.defaults)(set);
}
