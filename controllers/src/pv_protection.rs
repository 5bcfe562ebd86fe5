//! PV protection: a bound PersistentVolume is not deleted.

use apimachinery::view::View as _;
use apimachinery::view::core::v1::PersistentVolume;

use crate::framework::caches::resources::PERSISTENT_VOLUMES;
use crate::framework::{Controller, Watch, itself};
use crate::shared::protection::{Protection, protect};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "pv_protection",
    component: "pv-protection-controller",
    workers: 1,
    watches: &[Watch::of(PERSISTENT_VOLUMES, itself)],
    reconcile: |context, item| protect(&PROTECTION, context, item),
};

const PROTECTION: Protection = Protection {
    finalizer: "kubernetes.io/pv-protection",
    is_used: |volume| PersistentVolume::of(volume).status().phase() == "Bound",
    users: &[],
};

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::CONTROLLER;
    use crate::testing::check;

    fn check_volume(phase: &str, expect: Expect) {
        let metadata =
            "name: disk, deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [kubernetes.io/pv-protection]";
        let volume =
            format!("{{apiVersion: v1, kind: PersistentVolume, metadata: {{{metadata}}}, status: {{phase: {phase}}}}}");
        check(&CONTROLLER, "persistentvolumes disk", &volume, expect);
    }

    #[test]
    fn a_volume_goes_when_it_is_not_bound() {
        check_volume(
            "Bound",
            expect![[r#"
                nothing to do
            "#]],
        );
        check_volume(
            "Released",
            expect![[r#"
                patch persistentvolumes disk {"metadata":{"finalizers":[],"resourceVersion":"10"}}
            "#]],
        );
    }
}
