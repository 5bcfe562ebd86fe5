//! Whatever the API accepts, the components can read: generated objects of every kind that one of them watches or gets.
//!
//! Objects pass through the API's own codec but not through its validation, so they are a superset of what can be stored.

use apimachinery::codec::json::{self, Options};
use apimachinery::schema::{FieldKind, Type, object_type};
use apimachinery::stored::StoredObject;
use k8s_openapi::api::{apps, batch, coordination, core, discovery, policy, rbac, resource, storage};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

use super::*;

const TIMES: &[&str] = &[
    r#""2026-01-02T03:04:05.000000Z""#,
    r#""0000-01-01T00:00:00.000000Z""#,
    r#""0001-01-01T00:00:00.000000+23:59""#,
    r#""1969-12-31T23:59:59.999999Z""#,
    r#""2016-12-31T23:59:60.000000Z""#,
    r#""9999-12-30T21:59:59.999999-00:00""#,
];
const TEXTS: &[&str] = &[r#""""#, r#""a""#, r#""\u0000\"\\<\u2028""#, r#""\ud800""#, r#""😀""#];
const QUANTITIES: &[&str] = &["0", "1.5", "-3", "1e400", r#""1Ei""#, r#"".5m""#, r#""+1.e-999999""#];
const INT32: &[&str] = &["0", "1", "-1", "2147483647", "-2147483648"];
const INT64: &[&str] = &["0", "1", "9223372036854775807", "-9223372036854775808"];
const FREE_FORM: &[&str] = &[
    "{}",
    "[null]",
    r#"{"f:a":{}}"#,
    r#"{"a":-1e999}"#,
    r#"{"\udc00":"\ud800"}"#,
    r#"{"$serde_json::private::RawValue":1}"#,
];

/// Turns a supply of random bytes into JSON of a type.
struct Generator<'a> {
    supply: std::slice::Iter<'a, u8>,
}

impl Generator<'_> {
    /// A number below `bound`; 0 once the supply is used up, which ends every object.
    fn below(&mut self, bound: usize) -> usize {
        self.supply.next().map_or(0, |byte| usize::from(*byte) % bound)
    }

    fn one_of(&mut self, choices: &[&str]) -> String {
        choices[self.below(choices.len())].to_owned()
    }

    /// Any field may be absent, also a required one; more are deeper down.
    fn structure(&mut self, ty: Type, depth: usize) -> String {
        let mut members = Vec::new();
        for field in ty.fields {
            if depth < 8 && self.below(8) > depth.min(5) {
                members.push(format!("{:?}:{}", field.name, self.value(&field.kind, depth + 1)));
            }
        }
        format!("{{{}}}", members.join(","))
    }

    fn value(&mut self, kind: &FieldKind, depth: usize) -> String {
        if self.below(6) == 0 {
            return "null".to_owned();
        }
        match kind {
            FieldKind::String => self.one_of(TEXTS),
            FieldKind::Bool => self.one_of(&["true", "false"]),
            FieldKind::Int32 => self.one_of(INT32),
            FieldKind::Int64 => self.one_of(INT64),
            FieldKind::Float => self.one_of(&["0", "-1.5", "1e300", "1e-300", "1e20"]),
            FieldKind::Bytes => self.one_of(&[r#""""#, r#""aGk=""#, r#""QU\nJ=""#]),
            FieldKind::Time | FieldKind::MicroTime => self.one_of(TIMES),
            FieldKind::Duration => self.one_of(&[r#""0""#, r#""-1.5h""#]),
            FieldKind::Quantity => self.one_of(QUANTITIES),
            FieldKind::IntOrString => self.one_of(&[INT32, TEXTS, &[r#""7""#, r#""-200%""#]].concat()),
            FieldKind::Raw | FieldKind::FieldsV1 | FieldKind::Open(_) => match self.below(4) {
                1 => format!("{}{{}}{}", r#"{"f:a":"#.repeat(300), "}".repeat(300)),
                _ => self.one_of(FREE_FORM),
            },
            FieldKind::OrBool(_) if self.below(2) == 0 => "true".to_owned(),
            FieldKind::OrList(ty) if self.below(2) == 0 => format!("[{}]", self.structure(ty, depth)),
            FieldKind::Struct(ty) | FieldKind::OrBool(ty) | FieldKind::OrList(ty) => self.structure(ty, depth),
            FieldKind::List(kind) => {
                let items: Vec<String> = (0..self.below(3)).map(|_| self.value(kind, depth)).collect();
                format!("[{}]", items.join(","))
            }
            FieldKind::Map(kind) => {
                let entries = (0..self.below(3)).map(|key| format!("\"k{key}\":{}", self.value(kind, depth)));
                format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
            }
        }
    }
}

/// The object as the API stores it.
fn stored<K: k8s_openapi::Resource>(text: &str) -> Result<StoredObject, json::Error> {
    let ty = object_type(K::GROUP, K::VERSION, K::KIND).unwrap();
    let mut object = json::decode(ty, text.as_bytes(), Options::LENIENT)?.object;
    (object.api_version, object.kind) = (K::API_VERSION.into(), K::KIND.into());
    object.body.set("metadata.name", "odd");
    Ok(StoredObject::parse(&apimachinery::stored::value(&mut object), 7, &[]).unwrap())
}

/// Checks generated objects of a kind, and returns its resource.
fn is_readable<K: k8s_openapi::Resource + DeserializeOwned>() -> Resource {
    is_readable_as::<K, K>()
}

/// The same for a kind that components read as another type.
fn is_readable_as<K: k8s_openapi::Resource, T: DeserializeOwned>() -> Resource {
    let ty = object_type(K::GROUP, K::VERSION, K::KIND).unwrap();
    let config = Config { cases: 96, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let supplies = any::<[u8; 32]>().prop_map(|seed| {
        let mut supply = vec![0; 8192];
        TestRng::from_seed(RngAlgorithm::ChaCha, &seed).fill_bytes(&mut supply);
        supply
    });
    let outcome = TestRunner::new(config).run(&supplies, |supply| {
        let object = stored::<K>(&Generator { supply: supply.iter() }.structure(ty, 0))?;
        let json = String::from_utf8_lossy(object.json());
        // From a cache or a watch; as an item of a list, which does not name its kind; and untyped.
        let mut item = Vec::new();
        object.write_item(&mut item);
        for read in [
            client::cache::decode::<T>(&object).map(drop),
            client::decode::decode_as::<T>(K::API_VERSION, K::KIND, &item).map(drop),
            client::cache::decode::<serde_json::Value>(&object).map(drop),
        ] {
            prop_assert!(read.is_ok(), "{read:?} in {json}");
        }
        Ok(())
    });
    if let Err(TestError::Fail(why, _) | TestError::Abort(why)) = outcome {
        panic!("{}: {why}", K::KIND);
    }
    Resource::new(K::GROUP, K::VERSION, K::URL_PATH_SEGMENT)
}

/// The scheduler and the node agent read only kinds that the controllers read too.
#[test]
fn every_object_that_the_api_accepts_can_be_read() {
    let mut checked = [
        is_readable_as::<apiextensions::v1::CustomResourceDefinition, serde_json::Value>(),
        is_readable_as::<apiregistration::v1::APIService, serde_json::Value>(),
        is_readable::<apps::v1::ControllerRevision>(),
        is_readable::<apps::v1::DaemonSet>(),
        is_readable::<apps::v1::Deployment>(),
        is_readable::<apps::v1::ReplicaSet>(),
        is_readable::<apps::v1::StatefulSet>(),
        is_readable::<k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler>(),
        is_readable::<batch::v1::CronJob>(),
        is_readable::<batch::v1::Job>(),
        is_readable::<k8s_openapi::api::certificates::v1::CertificateSigningRequest>(),
        is_readable_as::<k8s_openapi::api::certificates::v1::PodCertificateRequest, serde_json::Value>(),
        is_readable::<coordination::v1::Lease>(),
        is_readable::<core::v1::ConfigMap>(),
        is_readable::<core::v1::Endpoints>(),
        is_readable::<core::v1::Namespace>(),
        is_readable::<core::v1::Node>(),
        is_readable::<core::v1::PersistentVolume>(),
        is_readable::<core::v1::PersistentVolumeClaim>(),
        is_readable::<core::v1::Pod>(),
        is_readable::<core::v1::ReplicationController>(),
        is_readable::<core::v1::Secret>(),
        is_readable::<core::v1::Service>(),
        is_readable::<core::v1::ServiceAccount>(),
        is_readable::<discovery::v1::EndpointSlice>(),
        is_readable::<policy::v1::PodDisruptionBudget>(),
        is_readable::<rbac::v1::ClusterRole>(),
        is_readable_as::<rbac::v1::Role, serde_json::Value>(),
        is_readable_as::<rbac::v1::RoleBinding, serde_json::Value>(),
        is_readable_as::<k8s_openapi::api::networking::v1::Ingress, ::ingress::translation::ingress::Ingress>(),
        is_readable_as::<k8s_openapi::api::networking::v1::IngressClass, crate::ingress::class::Class>(),
        is_readable::<k8s_openapi::api::networking::v1::ServiceCIDR>(),
        is_readable::<resource::v1::DeviceTaintRule>(),
        is_readable::<resource::v1::ResourceClaim>(),
        is_readable::<resource::v1::ResourceClaimTemplate>(),
        is_readable::<resource::v1::ResourceSlice>(),
        is_readable::<storage::v1::CSIDriver>(),
        is_readable::<storage::v1::CSIStorageCapacity>(),
        is_readable::<storage::v1::StorageClass>(),
        is_readable::<storage::v1::VolumeAttachment>(),
        is_readable::<storage::v1::VolumeAttributesClass>(),
    ];
    checked.sort();
    let mut watched: Vec<Resource> = Caches::new().all().into_iter().map(|(resource, _)| resource).collect();
    // The API derives their schemas from the very types that read them.
    watched.retain(|resource| resource.group != kontiki_api::GROUP);
    assert_eq!(watched, checked, "every watched kind is checked");
    is_readable::<core::v1::Event>();
    is_readable::<resource::v1::DeviceClass>();
}

#[test]
fn a_time_that_could_not_be_read_again_is_refused() {
    let lease = |time: &str| stored::<coordination::v1::Lease>(&format!(r#"{{"spec":{{"renewTime":"{time}"}}}}"#));
    assert!(lease("0000-01-01T01:00:00.000000+01:00").is_ok());
    let refused = lease("0000-01-01T00:59:59.999999+01:00").unwrap_err().to_string();
    assert!(refused.contains("out of range"), "{refused}");
}
