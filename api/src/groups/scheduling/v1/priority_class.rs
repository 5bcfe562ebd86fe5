//! `PriorityClass`: a named pod priority. The two highest are reserved for the system.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, scheduling::v1::PriorityClass},
};

use crate::groups::core::v1::pod_spec::check_choice;
use crate::meta::check_unchanged;
use crate::strategy::{Generation, Kind, Scope};
use crate::table::{Cell, age_column, boolean, column, integer, name_column};

/// Names with this prefix are the system's.
const SYSTEM_PREFIX: &str = "system-";
/// The highest priority a user can define.
pub const USER_MAX: i64 = 1_000_000_000;
/// The classes of the system with their priorities: both are there from the beginning, and stay.
pub const SYSTEM: [(&str, i64); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "priorityclasses",
    short_names: &["pc"],
    scope: Scope::Cluster,
    columns: &[
        name_column(),
        integer("Value", "The priority of pods of the class."),
        boolean("Global-Default", "Whether this is the default class."),
        age_column(),
        column("PreemptionPolicy", "Whether pods of the class preempt pods of lower priority."),
    ],
    cells,
    generation: Generation::Constant,
    undeletable: |name| {
        let system = SYSTEM.iter().any(|(known, _)| *known == name);
        system.then_some("this is a system priority class and cannot be deleted")
    },
    defaults: |class| {
        PriorityClass::edit(class).preemption_policy().set_default("PreemptLowerPriority");
    },
    check,
    check_update,
    ..Kind::BASE.for_type(&types::SCHEDULING_V1_PRIORITY_CLASS)
};

fn cells(object: &Object) -> Vec<Cell> {
    let class = PriorityClass::of(object);
    vec![class.value().into(), Cell::Bool(class.global_default()), class.preemption_policy().unwrap_or_default().into()]
}

/// Why a class with the system's prefix is none of the system's.
fn system_problem(class: PriorityClass<'_>) -> Option<String> {
    let name = class.metadata().name();
    let Some((_, priority)) = SYSTEM.iter().find(|(known, _)| *known == name) else {
        return Some(format!("{name} is not a known system priority class"));
    };
    if class.value() != *priority {
        return Some(format!("value of {name} PriorityClass must be {priority}"));
    }
    class.global_default().then(|| format!("globalDefault of {name} PriorityClass must be false"))
}

fn check(object: &Object, errors: &mut Errors) {
    let class = PriorityClass::of(object);
    let root = Path::Root;
    if object.name().starts_with(SYSTEM_PREFIX) {
        if let Some(problem) = system_problem(class) {
            let detail = format!(
                "priority class names with '{SYSTEM_PREFIX}' prefix are reserved for system use only. error: {problem}"
            );
            errors.forbidden(&root.field("metadata").field("name"), detail);
        }
    } else if class.value() > USER_MAX {
        let detail = format!("maximum allowed value of a user defined priority is {USER_MAX}");
        errors.forbidden(&root.field("value"), detail);
    }
    let policy = class.preemption_policy().unwrap_or_default();
    check_choice(policy, &["PreemptLowerPriority", "Never"], &root.field("preemptionPolicy"), errors);
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let new = PriorityClass::of(new);
    let old = PriorityClass::of(old);
    let root = Path::Root;
    if new.value() != old.value() {
        errors.forbidden(&root.field("value"), "may not be changed in an update.");
    }
    let path = root.field("preemptionPolicy");
    check_unchanged(new.preemption_policy(), old.preemption_policy(), &path, errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row, update_errors};

    #[test]
    fn priorities_above_a_billion_are_the_systems() {
        check_all(&[
            (&KIND, "value: 1000000000", &[]),
            (
                &KIND,
                "value: 1000000001",
                &["value: Forbidden: maximum allowed value of a user defined priority is 1000000000"],
            ),
            (&KIND, "metadata: {name: system-node-critical}\nvalue: 2000001000", &[]),
            (
                &KIND,
                "metadata: {name: system-node-critical}\nvalue: 7",
                &[
                    "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use only. error: value of system-node-critical PriorityClass must be 2000001000",
                ],
            ),
            (
                &KIND,
                "metadata: {name: system-mine}\nvalue: 7",
                &[
                    "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use only. error: system-mine is not a known system priority class",
                ],
            ),
            (
                &KIND,
                "{value: 7, preemptionPolicy: Sometimes}",
                &[
                    "preemptionPolicy: Unsupported value: \"Sometimes\": supported values: \"PreemptLowerPriority\", \"Never\"",
                ],
            ),
        ]);
        assert!((KIND.undeletable)("system-cluster-critical").is_some() && (KIND.undeletable)("mine").is_none());
    }

    #[test]
    fn a_class_keeps_its_priority() {
        assert_eq!(
            update_errors(&KIND, "value: 1", "{value: 2, preemptionPolicy: Never, globalDefault: true}"),
            [
                "value: Forbidden: may not be changed in an update.",
                "preemptionPolicy: Invalid value: \"Never\": field is immutable"
            ]
        );
        let class = created(&KIND, "value: 1");
        assert_eq!(class.generation(), 1);
        assert_eq!(row(&KIND, "{value: 1, preemptionPolicy: Never}"), "web | 1 | false | <unknown> | Never");
    }
}
