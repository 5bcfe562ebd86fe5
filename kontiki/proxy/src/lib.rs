//! The commands that forward traffic: the kubeconfig's proxy with its credential plugin, and the Ingress proxy.

pub mod credential;
pub mod ingress_proxy;
pub mod proxy;
