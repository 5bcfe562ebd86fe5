//! `RuntimeClass`: a container runtime configuration, with its overhead and scheduling constraints.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, core::v1::Toleration, node::v1::RuntimeClass},
};

use crate::groups::core::v1::pod_spec::{check_overhead, check_tolerations};
use crate::meta::{check_labels, check_unchanged, shown_in_full};
use crate::strategy::{Kind, Scope};
use crate::table::{Cell, age_column, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "runtimeclasses",
    scope: Scope::Cluster,
    columns: &[name_column(), column("Handler", "The runtime handler."), age_column()],
    cells,
    create_on_update: true,
    unconditional_update: false,
    check,
    check_update: |new, old, errors| {
        let handler = |class| Some(RuntimeClass::of(class).handler()).filter(|name| !name.is_empty());
        check_unchanged(handler(new), handler(old), &Path::Root.field("handler"), errors);
    },
    warnings: |class, warnings| {
        let labels = RuntimeClass::of(class).scheduling().node_selector().as_map();
        warnings.node_labels(labels, &Path::Root.field("scheduling").field("nodeSelector"));
    },
    ..Kind::BASE.for_type(&types::NODE_V1_RUNTIME_CLASS)
};

fn cells(class: &Object) -> Vec<Cell> {
    vec![RuntimeClass::of(class).handler().into()]
}

fn check(class: &Object, errors: &mut Errors) {
    let class = RuntimeClass::of(class);
    let root = Path::Root;
    let handler = class.handler();
    errors.check(&root.field("handler"), handler, names::dns1123_label);
    let path = root.field("overhead");
    check_overhead(class.overhead().pod_fixed(), &path, errors);
    let path = root.field("scheduling");
    check_labels(class.scheduling().node_selector().as_map(), &path.field("nodeSelector"), errors);
    let (tolerations, path) = (class.scheduling().tolerations(), path.field("tolerations"));
    // Kubernetes names the field twice here.
    check_tolerations(tolerations, &path.field("tolerations"), errors);
    for (index, toleration) in tolerations.iter().enumerate() {
        if tolerations.iter().take(index).any(|before| identity(before) == identity(toleration)) {
            errors.duplicate(&path.index(index), shown_in_full(toleration.as_node()));
        }
    }
}

/// Tolerations that differ only in their seconds are duplicates.
fn identity(toleration: Toleration<'_>) -> [&str; 4] {
    [toleration.key(), toleration.operator(), toleration.value(), toleration.effect()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        let bad_name = &names::dns1123_label("A")[0];
        check_all(&[
            (&KIND, "handler: runc", &[]),
            (&KIND, "handler: A", &[&format!("handler: Invalid value: \"A\": {bad_name}")]),
            (
                &KIND,
                "{handler: a, overhead: {podFixed: {cpu: -1}}, scheduling: {tolerations: [{operator: Exists, value: x}, {key: a}, {key: a}]}}",
                &[
                    "overhead.limits[cpu]: Invalid value: \"-1\": must be greater than or equal to 0",
                    "scheduling.tolerations.tolerations[0].operator: Invalid value: \"x\": value must be empty when `operator` is 'Exists'",
                    "scheduling.tolerations[2]: Duplicate value: {\"Key\":\"a\",\"Operator\":\"\",\"Value\":\"\",\"Effect\":\"\",\"TolerationSeconds\":null}",
                ],
            ),
        ]);
        assert_eq!(
            update_errors(&KIND, "handler: a", "handler: b"),
            ["handler: Invalid value: \"b\": field is immutable"]
        );
        assert_eq!(row(&KIND, "handler: runc"), "web | runc | <unknown>");
    }
}
