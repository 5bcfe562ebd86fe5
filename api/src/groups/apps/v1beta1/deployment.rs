//! `Deployment` v1beta1: a view of `apps/v1`, with other defaults.

use apimachinery::{
    value::Struct,
    view::{View as _, apps::v1::Deployment},
};

use crate::groups::apps::v1::{deployment as present, select_by_template};
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    retired: &["spec.rollbackTo"],
    defaults,
    ..Kind::removed(&present::KIND, "apps", "v1beta1", "v1.8", "v1.16")
};

fn defaults(deployment: &mut Struct) {
    select_by_template(deployment);
    Deployment::edit(&mut *deployment).spec().revision_history_limit().set_default(2_i64);
    (present::KIND.defaults)(deployment);
}
