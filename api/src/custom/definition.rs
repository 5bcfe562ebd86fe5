//! Typed access to the fields of a CustomResourceDefinition.

use apimachinery::{
    names::compare_versions,
    object::Object,
    value::Struct,
    view::{
        Any, List, View as _,
        apiextensions::v1::{
            CustomResourceColumnDefinition, CustomResourceDefinition, CustomResourceDefinitionNames,
            CustomResourceDefinitionSpec, CustomResourceDefinitionStatus, CustomResourceDefinitionVersion,
        },
    },
};
use serde_json::Value;

/// A definition.
#[derive(Clone, Copy, Debug)]
pub struct Definition<'d>(&'d Object);

/// One version of it.
#[derive(Clone, Copy, Debug)]
pub struct Version<'d>(CustomResourceDefinitionVersion<'d>);

impl<'d> Definition<'d> {
    /// Reads a CustomResourceDefinition.
    pub fn new(object: &'d Object) -> Self {
        Self(object)
    }

    fn spec(self) -> CustomResourceDefinitionSpec<'d> {
        CustomResourceDefinition::like(self.0).spec()
    }

    fn status(self) -> CustomResourceDefinitionStatus<'d> {
        CustomResourceDefinition::like(self.0).status()
    }

    /// The API group.
    pub fn group(&self) -> &'d str {
        self.spec().group()
    }

    /// The name in URLs.
    pub fn plural(&self) -> &'d str {
        self.spec().names().plural()
    }

    /// Whether objects live in namespaces.
    pub fn is_namespaced(&self) -> bool {
        self.spec().scope() == "Namespaced"
    }

    /// Whether the definition, and with it every object, is going.
    pub fn is_deleting(&self) -> bool {
        self.0.is_deleting()
    }

    /// Whether its objects are served.
    pub fn is_established(&self) -> bool {
        self.condition("Established")
    }

    /// Whether a condition is true.
    pub fn condition(&self, ty: &str) -> bool {
        self.status().conditions().iter().any(|condition| condition.type_() == ty && condition.status() == "True")
    }

    /// Whether a webhook converts between the versions.
    pub fn has_conversion_webhook(&self) -> bool {
        self.spec().conversion().strategy() == "Webhook"
    }

    /// `spec.conversion.webhook` as JSON, if that is the strategy.
    pub fn conversion_webhook(&self) -> Option<Value> {
        let webhook = self.spec().conversion().webhook().present()?;
        self.has_conversion_webhook().then(|| webhook.to_json())
    }

    /// All versions, in their order.
    pub fn versions(&self) -> impl Iterator<Item = Version<'d>> + use<'d> {
        self.spec().versions().iter().map(Version)
    }

    pub(crate) fn names(&self) -> CustomResourceDefinitionNames<'d> {
        self.status().accepted_names()
    }

    pub(crate) fn deprecation(&self, version: &Version<'d>) -> String {
        match (version.0.deprecated(), version.0.deprecation_warning().unwrap_or_default()) {
            (true, "") => {
                let named = |version: &str| format!("{}/{version} {}", self.group(), self.names().kind());
                let others = self.versions().filter(|other| other.is_served() && !other.0.deprecated());
                let best = others.map(|other| other.name()).min_by(|a, b| compare_versions(a, b));
                match best.filter(|best| compare_versions(best, version.name()).is_lt()) {
                    Some(newer) => format!("{} is deprecated; use {}", named(version.name()), named(newer)),
                    None => format!("{} is deprecated", named(version.name())),
                }
            }
            (true, warning) => warning.to_owned(),
            _ => String::new(),
        }
    }

    /// All that a kind is made of, but for the fields of its schema.
    pub(crate) fn shape(&self, version: &Version<'d>) -> String {
        let names = self.names();
        let part = |part: Any<'_>| part.shown().to_string();
        format!(
            "{}\n{}\n{}\n{}\n{}\n{}\n{:?}\n{:?}\n{}\n{}\n{}\n{}\n{}\n{}\n{}\n",
            self.group(),
            version.name(),
            self.plural(),
            names.kind(),
            names.list_kind(),
            names.singular(),
            names.short_names().to_vec(),
            names.categories().to_vec(),
            self.is_namespaced(),
            self.is_deleting(),
            part(*version.0.subresources()),
            part(*version.0.additional_printer_columns()),
            part(*version.0.selectable_fields()),
            self.deprecation(version),
            self.has_conversion_webhook(),
        )
    }
}

impl<'d> Version<'d> {
    /// Reads one of `spec.versions`.
    pub(crate) fn new(version: &'d Struct) -> Self {
        Self(CustomResourceDefinitionVersion::of(version))
    }

    /// Its name.
    pub fn name(&self) -> &'d str {
        self.0.name()
    }

    /// Whether it is served.
    pub fn is_served(&self) -> bool {
        self.0.served()
    }

    /// Whether objects are stored in it.
    pub fn is_storage(&self) -> bool {
        self.0.storage()
    }

    /// `openAPIV3Schema` as JSON; null if there is none.
    pub fn schema(&self) -> Value {
        self.0.schema().open_api_v3_schema().to_json()
    }

    /// Whether the status is written apart.
    pub fn has_status(&self) -> bool {
        self.0.subresources().status().is_set()
    }

    /// The paths of the scale, without their first dot: replicas wanted, replicas there, selector (perhaps empty).
    pub fn scale(&self) -> Option<[&'d str; 3]> {
        let scale = self.0.subresources().scale().present()?;
        let paths =
            [scale.spec_replicas_path(), scale.status_replicas_path(), scale.label_selector_path().unwrap_or_default()];
        Some(paths.map(|path| path.trim_prefix('.')))
    }

    /// The paths of the selectable fields, without their first dot.
    pub fn selectable(&self) -> impl Iterator<Item = &'d str> + use<'d> {
        self.0.selectable_fields().iter().map(|field| {
            let path = field.json_path();
            path.trim_prefix('.')
        })
    }

    pub(crate) fn columns(&self) -> List<'d, CustomResourceColumnDefinition<'d>> {
        self.0.additional_printer_columns()
    }
}
