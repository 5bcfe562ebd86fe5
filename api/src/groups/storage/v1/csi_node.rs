//! `CSINode`: a node's CSI drivers. Entries can be added and removed, but only their allocatable count can change.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{
        List, View as _,
        storage::v1::{CSINode, CSINodeDriver},
    },
};

use crate::strategy::{Kind, Scope};
use crate::table::{Cell, age_column, integer, name_column};

const NODE_ID_MAX: usize = 256;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "csinodes",
    scope: Scope::Cluster,
    returns_deleted: true,
    columns: &[name_column(), integer("Drivers", "How many drivers run on the node."), age_column()],
    cells,
    unconditional_update: false,
    // The status belongs to a feature that is off.
    on_create: |node| CSINode::edit(node).status().unset(),
    on_update: |node, _| CSINode::edit(node).status().unset(),
    check,
    check_update,
    ..Kind::BASE.for_type(&types::STORAGE_V1_CSI_NODE)
};

fn drivers(node: &Object) -> List<'_, CSINodeDriver<'_>> {
    CSINode::of(node).spec().drivers()
}

fn cells(node: &Object) -> Vec<Cell> {
    vec![drivers(node).len().into()]
}

fn check(node: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("drivers");
    for (index, driver) in drivers(node).iter().enumerate() {
        let path = path.index(index);
        let (name, id) = (driver.name(), driver.node_id());
        names::check_csi_driver_name(name, &path.field("name"), errors);
        if id.is_empty() {
            errors.required(&path.field("nodeID"), "");
        } else if id.len() > NODE_ID_MAX {
            errors.invalid(&path.field("nodeID"), id, format!("must be {NODE_ID_MAX} characters or less"));
        }
        let count = driver.allocatable().count();
        crate::groups::core::v1::pod_spec::check_not_negative(count, &path.field("allocatable").field("count"), errors);
        if drivers(node).iter().take(index).any(|before| before.name() == name) {
            errors.duplicate(&path.field("name"), name);
        }
        let keys = driver.topology_keys();
        for (index, key) in keys.iter().enumerate() {
            errors.check_not_empty(&path, key);
            if keys.iter().take(index).any(|before| before == key) {
                errors.duplicate(&path, key);
            }
            errors.check(&path, key, names::qualified_name);
        }
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let fixed = |driver: CSINodeDriver<'_>| {
        let mut driver = driver.as_struct()?.clone();
        CSINodeDriver::edit(&mut driver).allocatable().unset();
        Some(driver)
    };
    for driver in drivers(new) {
        let before = drivers(old).iter().find(|before| before.name() == driver.name());
        if before.is_some_and(|before| fixed(before) != fixed(driver)) {
            errors.invalid(&Path::Root.field("CSINodeDriver"), driver.shown(), "field is immutable");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, errors, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {drivers: [{name: x.y, nodeID: n1, topologyKeys: [a/b]}]}", &[]),
            (
                &KIND,
                "spec: {drivers: [{name: x, nodeID: n1}, {name: x, nodeID: '', allocatable: {count: -1}, topologyKeys: [a, a]}]}",
                &[
                    "spec.drivers[1].nodeID: Required value",
                    "spec.drivers[1].allocatable.count: Invalid value: -1: must be greater than or equal to 0",
                    "spec.drivers[1].name: Duplicate value: \"x\"",
                    "spec.drivers[1]: Duplicate value: \"a\"",
                ],
            ),
        ]);
        let told = errors(&KIND, "spec: {drivers: [{name: x, nodeID: n1, topologyKeys: [-a]}]}");
        assert!(told[0].starts_with("spec.drivers[0]: Invalid value: \"-a\": name part must"), "{told:?}");
    }

    #[test]
    fn only_the_count_of_a_driver_changes() {
        let with = |rest: &str| format!("spec: {{drivers: [{{name: x, nodeID: {rest}}}]}}");
        let counted = "n1, allocatable: {count: 5}";
        assert_eq!(update_errors(&KIND, &with("n1"), &with(counted)), Vec::<String>::new());
        assert!(update_errors(&KIND, &with("n1"), &with("n2"))[0].starts_with("CSINodeDriver: Invalid value: {"));
        assert_eq!(row(&KIND, &with("n1")), "web | 1 | <unknown>");
        assert!(created(&KIND, "{spec: {drivers: []}, status: {storageHealth: [{name: x}]}}").at("status").is_none());
    }
}
