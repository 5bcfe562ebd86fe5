//! `CSIStorageCapacity`: the capacity left for a storage class in one topology segment.

use apimachinery::{
    names,
    object::Object,
    quantity::Quantity,
    schema::types,
    selector,
    validation::{Errors, Path, Value},
    view::{View as _, storage::v1::CSIStorageCapacity},
};

use crate::meta::{check_immutable, check_unchanged};
use crate::strategy::Kind;
use crate::table::{Cell, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "csistoragecapacities",
    columns: &[
        name_column(),
        column("StorageClassName", "The storage class."),
        column("Capacity", "The remaining capacity."),
    ],
    cells,
    unconditional_update: false,
    check,
    check_update: |new, old, errors| {
        let topology = |capacity| CSIStorageCapacity::of(capacity).node_topology().as_node();
        check_immutable(topology(new), topology(old), &Path::Root.field("nodeTopology"), errors);
        let class =
            |capacity| Some(CSIStorageCapacity::of(capacity).storage_class_name()).filter(|name| !name.is_empty());
        check_unchanged(class(new), class(old), &Path::Root.field("storageClassName"), errors);
    },
    warnings: |capacity, warnings| {
        let path = Path::Root.field("nodeTopology");
        let expressions = CSIStorageCapacity::of(capacity).node_topology().match_expressions();
        warnings.node_expressions(expressions, &path.field("matchExpressions"));
        let labels = CSIStorageCapacity::of(capacity).node_topology().match_labels().as_map();
        warnings.node_labels(labels, &path.field("matchLabels"));
    },
    ..Kind::BASE.for_type(&types::STORAGE_V1_CSI_STORAGE_CAPACITY)
};

fn cells(capacity: &Object) -> Vec<Cell> {
    let amount = match CSIStorageCapacity::of(capacity).capacity().text() {
        "" => "<unset>",
        amount => amount,
    };
    vec![CSIStorageCapacity::of(capacity).storage_class_name().into(), amount.into()]
}

fn check(capacity: &Object, errors: &mut Errors) {
    let capacity = CSIStorageCapacity::of(capacity);
    let root = Path::Root;
    selector::check_object(capacity.node_topology().as_node(), &root.field("nodeTopology"), errors);
    let class = capacity.storage_class_name();
    errors.check(&root.field("storageClassName"), class, names::dns1123_subdomain);
    // Kubernetes does not look at `maximumVolumeSize`.
    let amount = capacity.capacity().text();
    if amount.parse::<Quantity>().is_ok_and(|amount| amount.sign() < 0) {
        errors.invalid(&root.field("capacity"), Value::from(amount), "must be greater than or equal to 0");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "{storageClassName: fast, capacity: 1Gi, maximumVolumeSize: -1}", &[]),
            (
                &KIND,
                "{storageClassName: fast, capacity: -1Gi, nodeTopology: {matchExpressions: [{key: a, operator: Near}]}}",
                &[
                    "nodeTopology.matchExpressions[0].operator: Invalid value: \"Near\": not a valid selector operator",
                    "capacity: Invalid value: \"-1Gi\": must be greater than or equal to 0",
                ],
            ),
        ]);
        assert_eq!(
            update_errors(&KIND, "storageClassName: a", "storageClassName: b"),
            ["storageClassName: Invalid value: \"b\": field is immutable"]
        );
        assert_eq!(row(&KIND, "{storageClassName: fast, capacity: 1Gi}"), "web | fast | 1Gi");
        assert_eq!(row(&KIND, "storageClassName: fast"), "web | fast | <unset>");
    }
}
