//! Checks a ValidatingAdmissionPolicy against the schemas of the resources that it names, for `status.typeChecking`.

use std::collections::BTreeMap;

use apimachinery::{
    object::Object,
    schema::{FieldKind, Type, split_api_version, types},
    view::{
        View as _,
        admissionregistration::v1::{
            NamedRuleWithOperations, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
        },
        apiextensions::v1::JSONSchemaProps,
    },
};
use cel::{Schema, Shape};
use serde_json::Value;

use super::expressions::Compiler;
use crate::strategy::Kind;

/// A policy is checked against at most so many kinds.
const KINDS_MAX: usize = 10;
/// The status has at most so many warnings, each cut to [`WARNING_BYTES`].
const WARNINGS_MAX: usize = 100;
const WARNING_BYTES: usize = 8 * 1024;

/// Returns the `openAPIV3Schema` of a custom kind.
pub type CustomSchema<'a> = &'a dyn Fn(&Kind) -> Option<Value>;

/// The `fieldRef` and `warning` of each expression that does not fit one of the `served` kinds that the policy names.
/// As in Kubernetes, wildcards and subresources name none.
pub fn warnings(policy: &Object, served: &[&'static Kind], custom: CustomSchema<'_>) -> Vec<(String, String)> {
    let spec = ValidatingAdmissionPolicy::of(policy).spec();
    let params = spec.param_kind().present().map(|wanted| {
        let (group, version) = split_api_version(wanted.api_version());
        let found = served.iter().find(|kind| (kind.group, kind.version, kind.kind) == (group, version, wanted.kind()));
        found.map_or_else(dynamic, |kind| schema_of(kind, custom))
    });
    let mut found: BTreeMap<(usize, &str), Vec<String>> = BTreeMap::new();
    for kind in named_kinds(spec, served) {
        let mut compiler = Compiler::typed(schema_of(kind, custom), params.clone());
        for variable in spec.variables() {
            compiler.variable(variable.name(), variable.expression());
        }
        for (index, validation) in spec.validations().iter().enumerate() {
            for (field, source) in
                [("expression", validation.expression()), ("messageExpression", validation.message_expression())]
            {
                if !source.is_empty()
                    && let Some(errors) = compiler.type_errors(source)
                {
                    let warning = format!("{}/{}, Kind={}: {errors}\n", kind.group, kind.version, kind.kind);
                    found.entry((index, field)).or_default().push(warning);
                }
            }
        }
    }
    let warnings = found.into_iter().take(WARNINGS_MAX).map(|((index, field), warnings)| {
        let warning = apimachinery::size::clip(&warnings.join("\n"), WARNING_BYTES).to_owned();
        (format!("spec.validations[{index}].{field}"), warning)
    });
    warnings.collect()
}

fn named_kinds(spec: ValidatingAdmissionPolicySpec<'_>, served: &[&'static Kind]) -> Vec<&'static Kind> {
    let names = |rule: NamedRuleWithOperations<'_>, kind: &Kind| {
        rule.api_groups().contains(kind.group)
            && rule.api_versions().contains(kind.version)
            && rule.resources().contains(kind.plural)
    };
    let rules = spec.match_constraints().resource_rules();
    let mut kinds = served.to_vec();
    kinds.retain(|kind| rules.iter().any(|rule| names(rule, kind)));
    kinds.sort_by_key(|kind| (kind.group, kind.version, kind.kind));
    kinds.truncate(KINDS_MAX);
    kinds
}

fn dynamic() -> Schema {
    Schema::dynamic().clone()
}

fn schema_of(kind: &Kind, custom: CustomSchema<'_>) -> Schema {
    let mut built_in = BuiltIn::default();
    if kind.custom.is_none() {
        return built_in.of_type(kind.ty);
    }
    let metadata = built_in.of_type(&types::META_V1_OBJECT_META);
    custom(kind)
        .map_or_else(dynamic, |schema| of_open_api(JSONSchemaProps::of(&schema), kind.kind, Some(&metadata), &metadata))
}

/// The schemas of built-in types by name. A type that contains itself is `dyn` there.
#[derive(Default)]
struct BuiltIn(BTreeMap<(&'static str, &'static str), Schema>);

impl BuiltIn {
    fn of_type(&mut self, ty: Type) -> Schema {
        if let Some(known) = self.0.get(&(ty.package, ty.name)) {
            return known.clone();
        }
        self.0.insert((ty.package, ty.name), dynamic());
        let mut fields: Vec<_> = ty.fields.iter().map(|field| (field.name, self.of_field(&field.kind))).collect();
        if ty.object {
            fields.extend(["apiVersion", "kind"].map(|name| (name, Schema::from(Shape::String))));
        }
        let schema = Schema::object(&format!("{}.{}", ty.package.replace('/', "."), ty.name), fields);
        self.0.insert((ty.package, ty.name), schema.clone());
        schema
    }

    fn of_field(&mut self, kind: &FieldKind) -> Schema {
        match kind {
            FieldKind::String | FieldKind::Duration => Shape::String.into(),
            FieldKind::Bool => Shape::Bool.into(),
            FieldKind::Int32 | FieldKind::Int64 => Shape::Int.into(),
            FieldKind::Float => Shape::Double.into(),
            FieldKind::Bytes => Shape::Bytes.into(),
            FieldKind::Time | FieldKind::MicroTime => Shape::DateTime.into(),
            FieldKind::Struct(ty) => self.of_type(ty),
            FieldKind::List(element) => Schema::list(self.of_field(element)),
            FieldKind::Map(value) => Schema::map(self.of_field(value)),
            _ => dynamic(),
        }
    }
}

/// `own_metadata` is given for a whole object; `metadata` is the schema of ObjectMeta.
fn of_open_api(schema: JSONSchemaProps<'_>, name: &str, own_metadata: Option<&Schema>, metadata: &Schema) -> Schema {
    let below = |schema: JSONSchemaProps<'_>, step: &str| {
        let embedded = schema.x_kubernetes_embedded_resource().then_some(metadata);
        // A name only has to differ from its neighbours', and must not grow without bound.
        let parent = &name[name.floor_char_boundary(name.len().saturating_sub(256))..];
        of_open_api(schema, &format!("{parent}.{step}"), embedded, metadata)
    };
    match (schema.type_(), schema.format()) {
        _ if schema.x_kubernetes_preserve_unknown_fields() == Some(true) => dynamic(),
        ("boolean", _) => Shape::Bool.into(),
        ("integer", _) => Shape::Int.into(),
        ("number", _) => Shape::Double.into(),
        ("string", "byte") => Shape::Bytes.into(),
        ("string", "duration") => Shape::Duration.into(),
        ("string", "date" | "date-time") => Shape::DateTime.into(),
        ("string", _) => Shape::String.into(),
        ("array", _) => Schema::list(below(JSONSchemaProps::of(schema.items()), "@idx")),
        ("object", _) if schema.additional_properties().as_json().is_some_and(Value::is_object) => {
            Schema::map(below(JSONSchemaProps::of(schema.additional_properties()), "@elem"))
        }
        ("object", _) => {
            let mut fields: BTreeMap<&str, Schema> =
                schema.properties().iter().map(|(name, property)| (name, below(property, name))).collect();
            if let Some(metadata) = own_metadata {
                fields.extend(["apiVersion", "kind"].map(|name| (name, Schema::from(Shape::String))));
                fields.insert("metadata", metadata.clone());
            }
            Schema::object(name, fields)
        }
        _ => dynamic(),
    }
}
