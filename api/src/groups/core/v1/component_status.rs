//! `ComponentStatus`: the deprecated health report of control plane components. It is computed on request and never
//! stored.

use apimachinery::{
    object::Object,
    schema::types,
    view::{View as _, core::v1::ComponentStatus},
};

use crate::strategy::{Deprecation, Kind, Scope};
use crate::table::{Cell, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "componentstatuses",
    short_names: &["cs"],
    scope: Scope::Cluster,
    verbs: &["get", "list"],
    stored: false,
    deprecation: Some(Deprecation::Text("v1 ComponentStatus is deprecated in v1.19+")),
    columns: &[
        name_column(),
        column("Status", "Whether the component is healthy."),
        column("Message", "The component's health message."),
        column("Error", "The error of the health check."),
    ],
    cells,
    ..Kind::BASE.for_type(&types::CORE_V1_COMPONENT_STATUS)
};

fn cells(component: &Object) -> Vec<Cell> {
    let conditions = ComponentStatus::of(component).conditions();
    let healthy = conditions.iter().find(|condition| condition.type_() == "Healthy");
    let condition = healthy.unwrap_or_default();
    let status = match (healthy, condition.status()) {
        (None, _) => "Unknown",
        (_, "True") => "Healthy",
        _ => "Unhealthy",
    };
    vec![status.into(), condition.message().into(), condition.error().into()]
}
