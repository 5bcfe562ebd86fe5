//! `Binding`: assigns a pod to a node. Posted to `pods/<name>/binding`, and never stored.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, core::v1::Binding},
};

use crate::strategy::{CREATE_ONLY, Kind};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "bindings",
    verbs: CREATE_ONLY,
    stored: false,
    check,
    ..Kind::BASE.for_type(&types::CORE_V1_BINDING)
};

fn check(binding: &Object, errors: &mut Errors) {
    let binding = Binding::of(binding);
    let target = Path::Root.field("target");
    let kind = binding.target().kind();
    if !matches!(kind, "" | "Node") {
        errors.not_supported(&target.field("kind"), kind, &["Node", "<empty>"]);
    }
    errors.check_required(&target.field("name"), binding.target().name(), apimachinery::names::dns1123_subdomain);
}
