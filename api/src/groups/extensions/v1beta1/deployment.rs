//! `Deployment` v1beta1: a view of `apps/v1`, with other defaults.

use apimachinery::{
    value::Struct,
    view::{View as _, apps::v1::Deployment},
};

use crate::groups::apps::v1::{deployment as present, select_by_template};
use crate::strategy::Kind;

/// What the group meant by "without limit".
const UNLIMITED: i64 = i32::MAX as i64;

/// The kind.
pub static KIND: Kind = Kind {
    retired: &["spec.rollbackTo"],
    defaults,
    ..Kind::removed(&present::KIND, "extensions", "v1beta1", "v1.9", "v1.16")
};

fn defaults(deployment: &mut Struct) {
    select_by_template(deployment);
    let mut editor = Deployment::edit(&mut *deployment);
    let mut spec = editor.spec();
    spec.revision_history_limit().set_default(UNLIMITED);
    spec.progress_deadline_seconds().set_default(UNLIMITED);
    spec.strategy().type_().set_default("RollingUpdate");
    if spec.view().strategy().type_() == "RollingUpdate" {
        spec.strategy().rolling_update().max_unavailable().set_default(1_i64);
        spec.strategy().rolling_update().max_surge().set_default(1_i64);
    }
    (present::KIND.defaults)(deployment);
}
