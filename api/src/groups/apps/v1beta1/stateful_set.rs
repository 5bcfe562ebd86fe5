//! `StatefulSet` v1beta1: a view of `apps/v1`, with other defaults.

use apimachinery::{
    value::Struct,
    view::{View as _, apps::v1::StatefulSet},
};

use crate::groups::apps::v1::{select_by_template, stateful_set as present};
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind { defaults, ..Kind::removed(&present::KIND, "apps", "v1beta1", "v1.8", "v1.16") };

/// Pods were replaced only when somebody deleted them.
fn defaults(set: &mut Struct) {
    select_by_template(set);
    StatefulSet::edit(&mut *set).spec().update_strategy().type_().set_default("OnDelete");
    (present::KIND.defaults)(set);
}
