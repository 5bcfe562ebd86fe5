//! The subcommands that an administrator runs against a cluster or a master's directory.

pub(crate) mod admin;
pub(crate) mod api_access;
pub(crate) mod connection;
pub(crate) mod credential;
pub(crate) mod doctor;
pub(crate) mod image;
pub(crate) mod ingress_proxy;
pub(crate) mod kubeconfig;
pub(crate) mod leave;
pub(crate) mod proxy;
pub(crate) mod recover;
pub(crate) mod revoke;
pub(crate) mod rotate;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod store_report;
pub(crate) mod store_status;
pub(crate) mod target;
pub(crate) mod token;
