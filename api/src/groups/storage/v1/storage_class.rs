//! `StorageClass`: how volumes of a class are provisioned. Fields that affect existing volumes are immutable.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{List, View as _, core::v1::TopologySelectorTerm, storage::v1::StorageClass},
};
use jiff::Timestamp;

use super::parameters;
use crate::meta::check_unchanged;
use crate::strategy::{Kind, Scope};
use crate::table::{Cell, Row, age_column, column, name_column};
use crate::warnings::Warnings;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "storageclasses",
    short_names: &["sc"],
    scope: Scope::Cluster,
    returns_deleted: true,
    columns: &[
        name_column(),
        column("Provisioner", "The provisioner of the volumes."),
        column("ReclaimPolicy", "The reclaim policy of the volumes."),
        column("VolumeBindingMode", "When a volume is provisioned and bound."),
        column("AllowVolumeExpansion", "Whether volumes can grow."),
        age_column(),
    ],
    row: Some(row),
    defaults: |class| {
        let mut class = StorageClass::edit(class);
        class.reclaim_policy().set_default("Delete");
        class.volume_binding_mode().set_default("Immediate");
    },
    check,
    check_update,
    warnings,
    ..Kind::BASE.for_type(&types::STORAGE_V1_STORAGE_CLASS)
};

fn warnings(class: &Object, warnings: &mut Warnings) {
    let path = Path::Root.field("allowedTopologies");
    for (path, topology) in path.items(StorageClass::of(class).allowed_topologies()) {
        let expressions = topology.match_label_expressions();
        warnings.node_expressions(expressions, &path.field("matchLabelExpressions"));
    }
}

/// Whether claims that name no class are of this one.
pub fn is_default(class: &Object) -> bool {
    apimachinery::facts::class::is_default_storage_class(|key| class.annotation(key))
}

fn row(object: &Object, now: Timestamp) -> Row {
    let class = StorageClass::of(object);
    let or = |text: Option<&str>, otherwise: &'static str| match text.unwrap_or_default() {
        "" => Cell::from(otherwise),
        text => text.into(),
    };
    let name = if is_default(object) { format!("{} (default)", object.name()) } else { object.name().to_owned() };
    Row::of([
        name.into(),
        class.provisioner().into(),
        or(class.reclaim_policy(), "Delete"),
        or(class.volume_binding_mode(), "Immediate"),
        Cell::Bool(class.allow_volume_expansion() == Some(true)),
        Row::age(object, now),
    ])
}

fn check(class: &Object, errors: &mut Errors) {
    let class = StorageClass::of(class);
    let root = Path::Root;
    let provisioner = class.provisioner();
    errors.check_required(&root.field("provisioner"), &provisioner.to_lowercase(), names::qualified_name);
    parameters::check(class.parameters(), &root.field("parameters"), errors);
    let (policy, mode) = (class.reclaim_policy().unwrap_or_default(), class.volume_binding_mode().unwrap_or_default());
    if !matches!(policy, "" | "Delete" | "Retain") {
        errors.not_supported(&root.field("reclaimPolicy"), policy, &["Delete", "Retain"]);
    }
    errors.check_one_of(&root.field("volumeBindingMode"), mode, &["Immediate", "WaitForFirstConsumer"]);
    check_topologies(class.allowed_topologies(), &root.field("allowedTopologies"), errors);
}

/// Keys are unique in a term, values with a key, and terms in the list. A term that says nothing repeats what was said before it.
fn check_topologies(terms: List<'_, TopologySelectorTerm<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (index, term) in terms.iter().enumerate() {
        let path = path.index(index);
        let path = path.field("matchLabelExpressions");
        let expressions = term.match_label_expressions();
        for (index, expression) in expressions.iter().enumerate() {
            let path = path.index(index);
            let (key, values) = (expression.key(), expression.values());
            if values.is_empty() {
                errors.required(&path.field("values"), "");
            }
            for (index, value) in values.iter().enumerate() {
                if values.iter().take(index).any(|before| before == value) {
                    errors.duplicate(&path.field("values").index(index), value);
                }
            }
            errors.check(&path.field("key"), key, names::qualified_name);
            if expressions.iter().take(index).any(|before| before.key() == key) {
                errors.duplicate(&path.field("key"), key);
            }
        }
        if expressions.is_empty() || terms.iter().take(index).any(|before| same_term(before, term)) {
            errors.duplicate(&path, "");
        }
    }
}

/// Whether two terms allow the same, in whatever order they say it.
fn same_term(one: TopologySelectorTerm<'_>, other: TopologySelectorTerm<'_>) -> bool {
    let meaning = |term: TopologySelectorTerm<'_>| {
        let expressions = term.match_label_expressions().iter().map(|expression| {
            let mut values: Vec<&str> = expression.values().to_vec();
            values.sort_unstable();
            (expression.key().to_owned(), values.join("\0"))
        });
        let mut expressions: Vec<(String, String)> = expressions.collect();
        expressions.sort();
        expressions
    };
    meaning(one) == meaning(other)
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let root = Path::Root;
    let new = StorageClass::of(new);
    let old = StorageClass::of(old);
    if !new.parameters().iter().eq(old.parameters().iter()) {
        errors.forbidden(&root.field("parameters"), "updates to parameters are forbidden.");
    }
    if new.provisioner() != old.provisioner() {
        errors.forbidden(&root.field("provisioner"), "updates to provisioner are forbidden.");
    }
    if new.reclaim_policy().unwrap_or_default() != old.reclaim_policy().unwrap_or_default() {
        errors.forbidden(&root.field("reclaimPolicy"), "updates to reclaimPolicy are forbidden.");
    }
    check_unchanged(new.volume_binding_mode(), old.volume_binding_mode(), &root.field("volumeBindingMode"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, defaulted, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "{provisioner: example.com/Disk, parameters: {a: b}}", &[]),
            (&KIND, "{}", &["provisioner: Required value"]),
            (
                &KIND,
                "{provisioner: x, reclaimPolicy: Recycle, volumeBindingMode: Later}",
                &[
                    "reclaimPolicy: Unsupported value: \"Recycle\": supported values: \"Delete\", \"Retain\"",
                    "volumeBindingMode: Unsupported value: \"Later\": supported values: \"Immediate\", \"WaitForFirstConsumer\"",
                ],
            ),
            (
                &KIND,
                "{provisioner: x, allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a, b, a]}, {key: zone, values: []}]}]}",
                &[
                    "allowedTopologies[0].matchLabelExpressions[0].values[2]: Duplicate value: \"a\"",
                    "allowedTopologies[0].matchLabelExpressions[1].values: Required value",
                    "allowedTopologies[0].matchLabelExpressions[1].key: Duplicate value: \"zone\"",
                ],
            ),
            (
                &KIND,
                "{provisioner: x, reclaimPolicy: '', volumeBindingMode: '', allowedTopologies: [{}]}",
                &[
                    "volumeBindingMode: Unsupported value: \"\": supported values: \"Immediate\", \"WaitForFirstConsumer\"",
                    "allowedTopologies[0].matchLabelExpressions: Duplicate value: \"\"",
                ],
            ),
            (
                &KIND,
                "{provisioner: x, allowedTopologies: [{matchLabelExpressions: [{key: z, values: [a, b]}]}, {matchLabelExpressions: [{key: z, values: [b, a]}]}]}",
                &["allowedTopologies[1].matchLabelExpressions: Duplicate value: \"\""],
            ),
        ]);
    }

    #[test]
    fn what_made_a_volume_never_changes() {
        assert_eq!(
            update_errors(
                &KIND,
                "{provisioner: x, parameters: {a: b}}",
                "{provisioner: z, reclaimPolicy: Retain, volumeBindingMode: WaitForFirstConsumer, allowVolumeExpansion: true}"
            ),
            [
                "parameters: Forbidden: updates to parameters are forbidden.",
                "provisioner: Forbidden: updates to provisioner are forbidden.",
                "reclaimPolicy: Forbidden: updates to reclaimPolicy are forbidden.",
                "volumeBindingMode: Invalid value: \"WaitForFirstConsumer\": field is immutable",
            ]
        );
    }

    #[test]
    fn the_default_class_is_marked() {
        let class = defaulted(&KIND, "provisioner: x");
        assert_eq!((class.str_at("reclaimPolicy"), class.str_at("volumeBindingMode")), ("Delete", "Immediate"));
        let marked = "metadata: {annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}\nprovisioner: x";
        assert_eq!(row(&KIND, marked), "web (default) | x | Delete | Immediate | false | <unknown>");
    }
}
