//! Writes `apiserver/descriptions/descriptions.json`: the descriptions and required fields of Kubernetes' types.

use std::{fs, io};

use k8s_openapi::api::{
    admissionregistration, apps, authentication, authorization, autoscaling, batch, certificates, coordination, core,
    discovery, events, flowcontrol, networking, node, policy, rbac, resource, scheduling, storage, storagemigration,
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::apimachinery::pkg::apis::meta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

const CREDIT: &str =
    "Text from the Kubernetes API, by way of k8s-openapi. Copyright The Kubernetes Authors. Apache-2.0.";

/// Calls `subschema_for` with every type from which all others can be reached.
macro_rules! from_roots {
    ($generator:ident: $($root:ty),* $(,)?) => { $( $generator.subschema_for::<$root>(); )* };
}

/// The JSON schema of every type, by its full name.
fn definitions() -> Map<String, Value> {
    let mut generator = SchemaGenerator::default();
    from_roots!(generator:
        apiextensions::v1::CustomResourceDefinition,
        admissionregistration::v1::MutatingAdmissionPolicy,
        admissionregistration::v1::MutatingAdmissionPolicyBinding,
        admissionregistration::v1::MutatingWebhookConfiguration,
        admissionregistration::v1::ValidatingAdmissionPolicy,
        admissionregistration::v1::ValidatingAdmissionPolicyBinding,
        admissionregistration::v1::ValidatingWebhookConfiguration,
        apiregistration::v1::APIService,
        apps::v1::ControllerRevision,
        apps::v1::DaemonSet,
        apps::v1::Deployment,
        apps::v1::ReplicaSet,
        apps::v1::StatefulSet,
        authentication::v1::SelfSubjectReview,
        authentication::v1::TokenRequest,
        authentication::v1::TokenReview,
        authorization::v1::LocalSubjectAccessReview,
        authorization::v1::SelfSubjectAccessReview,
        authorization::v1::SelfSubjectRulesReview,
        authorization::v1::SubjectAccessReview,
        autoscaling::v1::HorizontalPodAutoscaler,
        autoscaling::v1::Scale,
        autoscaling::v2::HorizontalPodAutoscaler,
        batch::v1::CronJob,
        batch::v1::Job,
        certificates::v1::CertificateSigningRequest,
        certificates::v1::ClusterTrustBundle,
        certificates::v1::PodCertificateRequest,
        coordination::v1::Lease,
        coordination::v1beta1::LeaseCandidate,
        core::v1::Binding,
        core::v1::ComponentStatus,
        core::v1::ConfigMap,
        core::v1::Endpoints,
        core::v1::Event,
        core::v1::LimitRange,
        core::v1::Namespace,
        core::v1::Node,
        core::v1::PersistentVolume,
        core::v1::PersistentVolumeClaim,
        core::v1::Pod,
        core::v1::PodTemplate,
        core::v1::ReplicationController,
        core::v1::ResourceQuota,
        core::v1::Secret,
        core::v1::Service,
        core::v1::ServiceAccount,
        discovery::v1::EndpointSlice,
        events::v1::Event,
        flowcontrol::v1::FlowSchema,
        flowcontrol::v1::PriorityLevelConfiguration,
        networking::v1::IPAddress,
        networking::v1::Ingress,
        networking::v1::IngressClass,
        networking::v1::NetworkPolicy,
        networking::v1::ServiceCIDR,
        node::v1::RuntimeClass,
        policy::v1::Eviction,
        policy::v1::PodDisruptionBudget,
        rbac::v1::ClusterRole,
        rbac::v1::ClusterRoleBinding,
        rbac::v1::Role,
        rbac::v1::RoleBinding,
        resource::v1::DeviceClass,
        resource::v1::DeviceTaintRule,
        resource::v1::ResourceClaim,
        resource::v1::ResourceClaimTemplate,
        resource::v1::ResourceSlice,
        resource::v1beta1::ResourceClaim,
        resource::v1beta1::ResourceClaimTemplate,
        resource::v1beta1::ResourceSlice,
        scheduling::v1::PriorityClass,
        scheduling::v1beta1::PodGroup,
        scheduling::v1beta1::Workload,
        storage::v1::CSIDriver,
        storage::v1::CSINode,
        storage::v1::CSIStorageCapacity,
        storage::v1::StorageClass,
        storage::v1::VolumeAttachment,
        storage::v1::VolumeAttributesClass,
        storagemigration::v1::StorageVersionMigration,
        meta::v1::DeleteOptions,
        meta::v1::ListMeta,
        meta::v1::Patch,
        meta::v1::Status,
    );
    generator.take_definitions(true)
}

/// What the API server uses of a schema, and the names of its other fields for the test of the schema tables.
fn summary(schema: &Value) -> Value {
    let properties = schema["properties"].as_object().into_iter().flatten();
    let undescribed = properties.clone().filter(|(_, field)| field.get("description").is_none());
    let undescribed = Vec::from_iter(undescribed.map(|(name, _)| name));
    let fields = properties.filter_map(|(name, field)| Some((name.clone(), field.get("description")?.clone())));
    let mut summary = Map::from_iter([("fields".to_owned(), Value::Object(fields.collect()))]);
    for key in ["description", "required"] {
        summary.extend(schema.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    if !undescribed.is_empty() {
        summary.insert("undescribed".to_owned(), json!(undescribed));
    }
    summary.into()
}

/// The exact version of k8s-openapi and the Kubernetes version that this package is built with.
fn source() -> Value {
    let line = include_str!("../Cargo.toml").lines().find(|line| line.starts_with("k8s-openapi ="));
    let quoted = |prefix| line?.split('"').find(|word| word.starts_with(prefix));
    json!({"version": quoted("=").map(|version| &version[1..]), "feature": quoted("v1_")})
}

fn main() -> io::Result<()> {
    // One type per line, so that a diff shows which ones changed.
    let lines = Vec::from_iter(definitions().iter().map(|(name, schema)| format!("{name:?}:{}", summary(schema))));
    let text =
        format!("{{\"credit\":{CREDIT:?},\n\"source\":{},\n\"types\":{{\n{}\n}}}}\n", source(), lines.join(",\n"));
    fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/descriptions.json"), text)
}
