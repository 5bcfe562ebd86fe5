//! What Kontiki's programs exchange: the kinds of the API group `kontiki.io/v1`, and the protocols between masters and nodes.
//!
//! Each kind is one Rust type. Its schema, validation, columns and the text of `kubectl explain` are derived from that type, so
//! the comment on a field is what users read. The API server serves the [`definitions`] as it serves custom resources, but
//! stores no CustomResourceDefinition, so nobody can change or delete one.
//!
//! Releases before 0.3.0 do not know the group, so its objects can be written only once the cluster has [`FEATURE_LEVEL`].
//!
//! Schemas must not mention types of `k8s-openapi`, because the product is built without that crate's `schemars` feature.

#![allow(clippy::duplicated_attributes, unreachable_pub, reason = "kube's derive macros cause both")]

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt as _;

pub mod acme_certificate;
pub mod activity;
pub mod backup_rehearsal;
pub mod cluster_status;
pub mod condition;
pub mod fence;
pub mod heartbeat;
pub mod host_claim;
pub mod image_reference;
pub mod image_sharing;
pub mod local_storage;
pub mod node_identity;
pub mod node_loss;
pub mod node_network;
pub mod node_storage;
pub mod phrase;
pub mod reason;
pub mod repository;
pub mod revocation;
pub mod shared_storage;
pub mod snapshot;
pub mod status_cause;
pub mod volume_backup;
pub mod volume_restore;
pub mod volume_snapshot;

/// The API group.
pub const GROUP: &str = "kontiki.io";
/// Its only version.
pub const VERSION: &str = "v1";
/// The `apiVersion` of its objects.
pub const API_VERSION: &str = "kontiki.io/v1";
/// The feature level from which its objects can be written.
pub const FEATURE_LEVEL: u32 = 2;

/// The resources, in the order of the [`definitions`].
pub const PLURALS: [&str; 8] = [
    "acmecertificates",
    "backuprehearsals",
    "clusterstatuses",
    "hostclaims",
    "nodestorages",
    "volumebackups",
    "volumebackuppolicies",
    "volumerestores",
];

/// The definition of every kind.
pub fn definitions() -> Vec<CustomResourceDefinition> {
    vec![
        acme_certificate::AcmeCertificate::crd(),
        backup_rehearsal::BackupRehearsal::crd(),
        cluster_status::ClusterStatus::crd(),
        host_claim::HostClaim::crd(),
        node_storage::NodeStorage::crd(),
        volume_backup::VolumeBackup::crd(),
        volume_backup::VolumeBackupPolicy::crd(),
        volume_restore::VolumeRestore::crd(),
    ]
}

/// Whether a resource is one of the [`definitions`]. Earlier releases let users define others in the same group.
pub fn is_built_in(group: &str, plural: &str) -> bool {
    group == GROUP && PLURALS.contains(&plural)
}

/// A struct literal for the types of this crate, which may gain fields. Those that are left out have their defaults.
#[macro_export]
macro_rules! build {
    ($type:ty { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut built = <$type>::default();
        $(built.$field = $crate::build!(@value $field $($value)?);)*
        built
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_listed_and_has_a_description_columns_and_conditions() {
        assert_eq!(Vec::from_iter(definitions().into_iter().map(|it| it.spec.names.plural)), PLURALS);
        for definition in definitions() {
            let version = serde_json::json!(definition.spec.versions[0]);
            let schema = &version["schema"]["openAPIV3Schema"];
            assert!(!schema["description"].as_str().unwrap().starts_with("Auto-generated"), "{version}");
            assert!(version["additionalPrinterColumns"].to_string().contains("Ready"), "{version}");
            assert_eq!(schema["properties"]["status"]["properties"]["conditions"]["type"], "array", "{version}");
        }
    }
}
