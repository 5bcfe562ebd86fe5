//! The kinds that `why` understands, and how a response becomes one of them.

use apimachinery::view::{List, meta::v1::Condition};
use client::decode;
use k8s_openapi::{
    Metadata, Resource as _,
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        batch::v1::{CronJob, Job},
        core::v1::{Event, Namespace, Node, PersistentVolumeClaim, Pod, ReplicationController, Secret, Service},
        discovery::v1::EndpointSlice,
        networking::v1::{Ingress, IngressClass, NetworkPolicy},
        storage::v1::StorageClass,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
    kube_aggregator::pkg::apis::apiregistration::v1::APIService as ApiService,
};
use serde::Deserialize;
use serde_json::Value;

use super::fields::{name, namespace};
use crate::any_kind::{Subject, Type};

/// These are read as [`Generic`].
pub(super) static CONFIG_MAPS: Type = Type::new("v1", "ConfigMap", "configmaps", true);
pub(super) static QUOTAS: Type = Type::new("v1", "ResourceQuota", "resourcequotas", true);
pub(super) static VOLUMES: Type = Type::new("v1", "PersistentVolume", "persistentvolumes", false);
pub(super) static GATEWAYS: Type = Type::new("gateway.networking.k8s.io/v1", "Gateway", "gateways", true);
pub(super) static HTTP_ROUTES: Type = Type::new("gateway.networking.k8s.io/v1", "HTTPRoute", "httproutes", true);
pub(super) static GRPC_ROUTES: Type = Type::new("gateway.networking.k8s.io/v1", "GRPCRoute", "grpcroutes", true);

/// A kind with a variant of its own in [`Object`].
pub(super) trait Kind: Metadata<Ty = ObjectMeta> + 'static {
    fn r#type() -> &'static Type;
    fn of(object: &Object) -> Option<&Self>;
}

/// What is read of any other kind.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Generic {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: Value,
    pub(super) status: Value,
    pub(super) data: Value,
}

apimachinery::view! {
    /// The status of a [`Generic`] object, with the parts that it has in Gateway API.
    pub(super) struct GenericStatus, GenericStatusMut {
        "conditions" conditions: List<'a, Condition<'a>>,
        "listeners" listeners: List<'a, PartStatus<'a>>,
        "parents" parents: List<'a, PartStatus<'a>>,
        "ancestors" ancestors: List<'a, PartStatus<'a>>,
    }

    /// The status for one listener, parent or ancestor. Only a listener has a name.
    pub(super) struct PartStatus, PartStatusMut {
        "name" name: &'a str,
        "parentRef" parent_ref: ParentReference<'a>,
        "ancestorRef" ancestor_ref: ParentReference<'a>,
        "conditions" conditions: List<'a, Condition<'a>>,
    }

    pub(super) struct ParentReference, ParentReferenceMut {
        "kind" kind: Option<&'a str>,
        "name" name: &'a str,
    }
}

macro_rules! kinds {
    ($($type:ident = $kind:ident, namespaced: $namespaced:literal;)*) => {
        $(pub(super) static $type: Type =
            Type::new($kind::API_VERSION, $kind::KIND, $kind::URL_PATH_SEGMENT, $namespaced);

        impl Kind for $kind {
            fn r#type() -> &'static Type {
                &$type
            }

            fn of(object: &Object) -> Option<&Self> {
                if let Object::$kind(object) = object { Some(object) } else { None }
            }
        })*

        #[cfg(test)]
        pub(super) static TYPED: &[&Type] = &[$(&$type),*];

        /// An object of any kind.
        pub(super) enum Object {
            $($kind(Box<$kind>),)*
            Other(Box<Generic>),
            /// Its namespace, name and UID, and the decoder's error.
            Undecodable(Box<ObjectMeta>, String),
        }

        impl Object {
            pub(super) fn decode(r#type: &Type, json: &[u8]) -> Self {
                let (api_version, kind) = (&*r#type.api_version, &*r#type.kind);
                let decoded = match (api_version, kind) {
                    $(($kind::API_VERSION, $kind::KIND) => {
                        decode::decode_as(api_version, kind, json).map(|it| Self::$kind(Box::new(it)))
                    })*
                    _ => decode::decode_as(api_version, kind, json).map(|it| Self::Other(Box::new(it))),
                };
                decoded.unwrap_or_else(|error| Self::Undecodable(Box::new(decode::identity(json)), error.to_string()))
            }

            pub(super) fn metadata(&self) -> &ObjectMeta {
                match self {
                    $(Self::$kind(object) => &object.metadata,)*
                    Self::Other(object) => &object.metadata,
                    Self::Undecodable(metadata, _) => metadata,
                }
            }

            pub(super) fn metadata_mut(&mut self) -> &mut ObjectMeta {
                match self {
                    $(Self::$kind(object) => &mut object.metadata,)*
                    Self::Other(object) => &mut object.metadata,
                    Self::Undecodable(metadata, _) => metadata,
                }
            }
        }
    };
}

kinds! {
    PODS = Pod, namespaced: true;
    NODES = Node, namespaced: false;
    NAMESPACES = Namespace, namespaced: false;
    EVENTS = Event, namespaced: true;
    SERVICES = Service, namespaced: true;
    SECRETS = Secret, namespaced: true;
    CLAIMS = PersistentVolumeClaim, namespaced: true;
    REPLICATION_CONTROLLERS = ReplicationController, namespaced: true;
    DEPLOYMENTS = Deployment, namespaced: true;
    REPLICA_SETS = ReplicaSet, namespaced: true;
    STATEFUL_SETS = StatefulSet, namespaced: true;
    DAEMON_SETS = DaemonSet, namespaced: true;
    JOBS = Job, namespaced: true;
    CRON_JOBS = CronJob, namespaced: true;
    SLICES = EndpointSlice, namespaced: true;
    INGRESSES = Ingress, namespaced: true;
    INGRESS_CLASSES = IngressClass, namespaced: false;
    POLICIES = NetworkPolicy, namespaced: true;
    STORAGE_CLASSES = StorageClass, namespaced: false;
    API_SERVICES = ApiService, namespaced: false;
}

impl Object {
    pub(super) fn subject(&self, r#type: &Type) -> Subject {
        Subject::new(r#type, namespace(self.metadata()), name(self.metadata()))
    }
}

pub(super) fn subject<K: Kind>(object: &K) -> Subject {
    Subject::new(K::r#type(), namespace(object.metadata()), name(object.metadata()))
}
