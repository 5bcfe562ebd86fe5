//! A node's network: the pod [`network`] and [`cni`] plugins, Services ([`service_proxy`]), [`network_policy`], [`load_balancer`] addresses and cluster [`dns`].
//!
//! Each service has its own `Inputs`, and a `run` that returns its task. The task is boxed so that it is compiled here, and not
//! again in the crate that spawns it. Nothing here knows the kubelet or the container runtime.

pub mod cni;
pub mod dns;
mod events;
mod helper_process;
mod listener;
pub mod lists;
pub mod load_balancer;
pub mod locks;
pub mod network;
pub mod network_policy;
pub mod pod_health;
mod protocol;
pub mod reachability;
mod record;
pub mod service_proxy;
pub mod services;
mod tasks;
