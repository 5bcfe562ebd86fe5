//! `CSIDriver`: a CSI driver's capabilities and requirements.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        List, View as _,
        storage::v1::{CSIDriver, TokenRequest},
    },
};

use crate::groups::authentication::v1::token_request::check_lifetime;
use crate::meta::{check_immutable, check_unchanged};
use crate::strategy::{Generation, Kind, Scope};
use crate::table::{Cell, age_column, boolean, column, name_column};
use crate::warnings::Warnings;

const UPDATE_PERIOD_MIN: i64 = 10;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "csidrivers",
    scope: Scope::Cluster,
    returns_deleted: true,
    columns: &[
        name_column(),
        boolean("AttachRequired", "Whether a volume is attached to a node before it is mounted."),
        boolean("PodInfoOnMount", "Whether the driver gets pod information on mount."),
        boolean("StorageCapacity", "Whether the scheduler considers the driver's storage capacity."),
        column("TokenRequests", "The audiences of the service account tokens that the driver gets."),
        boolean("RequiresRepublish", "Whether volumes are republished periodically."),
        column("Modes", "The supported volume lifecycle modes."),
        age_column(),
    ],
    cells,
    generation: Generation::SpecChanges,
    unconditional_update: false,
    defaults,
    check,
    check_update: |new, old, errors| {
        let path = Path::SPEC;
        let new = CSIDriver::of(new).spec();
        let old = CSIDriver::of(old).spec();
        // Kubernetes calls the first one by another name here.
        check_unchanged(new.attach_required(), old.attach_required(), &path.field("attachedRequired"), errors);
        let path = path.field("volumeLifecycleModes");
        check_immutable(new.volume_lifecycle_modes().as_node(), old.volume_lifecycle_modes().as_node(), &path, errors);
    },
    warnings,
    ..Kind::BASE.for_type(&types::STORAGE_V1_CSI_DRIVER)
};

fn warnings(driver: &Object, warnings: &mut Warnings) {
    let spec = CSIDriver::of(driver).spec();
    if !spec.token_requests().is_empty() && spec.service_account_token_in_secrets().is_none() {
        let risk = "so tokens are passed in volume attributes, which may be logged";
        warnings.say(format!("spec.serviceAccountTokenInSecrets is unset, {risk}; set it if the driver supports it"));
    }
}

fn defaults(driver: &mut Struct) {
    let mut driver = CSIDriver::edit(driver);
    let mut spec = driver.spec();
    spec.attach_required().set_default(true);
    spec.pod_info_on_mount().set_default(false);
    spec.storage_capacity().set_default(false);
    spec.requires_republish().set_default(false);
    spec.se_linux_mount().set_default(false);
    spec.prevent_pod_scheduling_if_missing().set_default(false);
    spec.fs_group_policy().set_default("ReadWriteOnceWithFSType");
    if spec.view().volume_lifecycle_modes().is_empty() {
        spec.volume_lifecycle_modes().set(vec!["Persistent"]);
    }
}

fn cells(driver: &Object) -> Vec<Cell> {
    let spec = CSIDriver::of(driver).spec();
    let list = |all: Vec<&str>, absent: &str| {
        if all.is_empty() { absent.to_owned() } else { all.join(",") }
    };
    let audiences = spec.token_requests().iter().map(TokenRequest::audience).collect();
    let modes = spec.volume_lifecycle_modes().to_vec();
    vec![
        spec.attach_required().unwrap_or(true).into(),
        spec.pod_info_on_mount().unwrap_or(false).into(),
        spec.storage_capacity().unwrap_or(false).into(),
        list(audiences, "<unset>").into(),
        spec.requires_republish().unwrap_or(false).into(),
        list(modes, "<none>").into(),
    ]
}

fn check(driver: &Object, errors: &mut Errors) {
    let spec = CSIDriver::of(driver).spec();
    let path = Path::SPEC;
    let policy = spec.fs_group_policy().unwrap_or_default();
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    errors.check_one_of(&path.field("fsGroupPolicy"), policy, &policies);
    check_tokens(spec.token_requests(), &path.field("tokenRequests"), errors);
    if let Some(in_secrets) = spec.service_account_token_in_secrets()
        && spec.token_requests().is_empty()
    {
        let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        errors.invalid(&path.field("serviceAccountTokenInSecrets"), in_secrets, detail);
    }
    for mode in spec.volume_lifecycle_modes() {
        errors.check_one_of(&path.field("volumeLifecycleModes"), mode, &["Persistent", "Ephemeral"]);
    }
    if let Some(seconds) = spec.node_allocatable_update_period_seconds()
        && seconds < UPDATE_PERIOD_MIN
    {
        let detail = format!("must be greater than or equal to {UPDATE_PERIOD_MIN} seconds");
        errors.invalid(&path.field("nodeAllocatableUpdatePeriodSeconds"), seconds, detail);
    }
}

fn check_tokens(requests: List<'_, TokenRequest<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (index, request) in requests.iter().enumerate() {
        let path = path.index(index);
        let audience = request.audience();
        if requests.iter().take(index).any(|before| before.audience() == audience) {
            errors.duplicate(&path.field("audience"), audience);
        }
        if let Some(seconds) = request.expiration_seconds() {
            check_lifetime(seconds, &path.field("expirationSeconds"), errors);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {}", &[]),
            (
                &KIND,
                "spec: {fsGroupPolicy: Always, volumeLifecycleModes: [Short], nodeAllocatableUpdatePeriodSeconds: 1}",
                &[
                    "spec.fsGroupPolicy: Unsupported value: \"Always\": supported values: \"File\", \"None\", \"ReadWriteOnceWithFSType\"",
                    "spec.volumeLifecycleModes: Unsupported value: \"Short\": supported values: \"Persistent\", \"Ephemeral\"",
                    "spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 1: must be greater than or equal to 10 seconds",
                ],
            ),
            (
                &KIND,
                "spec: {tokenRequests: [{audience: a}, {audience: a, expirationSeconds: 5}]}",
                &[
                    "spec.tokenRequests[1].audience: Duplicate value: \"a\"",
                    "spec.tokenRequests[1].expirationSeconds: Invalid value: 5: may not specify a duration less than 10 minutes",
                ],
            ),
        ]);
        assert_eq!(
            update_errors(&KIND, "spec: {}", "spec: {attachRequired: false, podInfoOnMount: true}"),
            ["spec.attachedRequired: Invalid value: false: field is immutable"]
        );
    }

    #[test]
    fn what_a_driver_does_not_say_is_known() {
        let mut driver = created(&KIND, "spec: {}");
        assert!(driver.at("metadata.generation").is_none());
        let old = driver.clone();
        driver.set("spec.podInfoOnMount", true);
        KIND.prepare_for_update(&mut driver, &old);
        assert_eq!(driver.generation(), 1);
        assert_eq!(driver.body.bool_at("spec.attachRequired"), Some(true));
        assert_eq!(driver.body.bool_at("spec.storageCapacity"), Some(false));
        assert_eq!(driver.str_at("spec.volumeLifecycleModes.0"), "Persistent");
        assert_eq!(
            row(
                &KIND,
                "spec: {podInfoOnMount: true, tokenRequests: [{audience: a}, {audience: b}], volumeLifecycleModes: [Persistent, Ephemeral]}"
            ),
            "web | true | true | false | a,b | false | Persistent,Ephemeral | <unknown>"
        );
    }
}
