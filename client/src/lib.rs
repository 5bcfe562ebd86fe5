//! The Kubernetes API client that Kontiki's components use.
//!
//! One [`kube::Client`] runs on any transport ([`kube_client`]): a master's in-process router, or the [`Balancer`] over
//! all masters. [`Cache`] mirrors a resource from a [`Source`], [`WorkQueue`] hands out keys, [`EventRecorder`] writes
//! Events and [`readable`] decodes objects. [`proxy`] and [`kubeconfig`] give failover to kubectl, which supports only
//! one URL.
//!
//! This crate does not depend on the store or on the API server's internals.

pub mod balancer;
pub mod built_in;
pub mod cache;
pub mod changes;
pub mod claim_users;
mod connection;
pub mod control_plane;
pub mod csi_translation;
pub mod decode;
pub mod decoders;
pub mod event_recorder;
pub mod exposition;
pub mod kube_client;
pub mod kubeconfig;
pub mod listener;
pub mod load_balancer;
pub mod manifests;
pub mod masters;
pub mod matching;
pub mod panics;
pub mod pod;
pub mod proxy;
pub mod resource_claims;
pub mod simulated;
pub mod source;
pub mod storage;
pub mod tls;
pub mod tunnel;
mod unrepaired;
pub mod work_queue;

pub use balancer::Balancer;
pub use cache::{Cache, Key};
pub use connection::{Dial, Socket};
pub use event_recorder::EventRecorder;
pub use kube_client::Identity;
pub use kubeconfig::Kubeconfig;
pub use masters::Masters;
pub use source::{HttpSource, Resource, Selection, Source, SourceEvent};
pub use work_queue::WorkQueue;
