//! The Kubernetes API server.
//!
//! Every master runs one over its own replica. A request takes one path, which [`pipeline`] shows from end to end; what
//! differs between resources is data in [`api::kind`], so no verb names a kind. Reading order: `pipeline`, `handlers`,
//! `rest`, `admission`, `watch`, `registry`. Each module imports only from those below it (`testing/tests/tidy/layers.rs`).
//!
//! [`router`] starts a server, [`ApiServer::router`] is its tower service for in-process callers, and [`serve`] puts
//! that behind TLS. In-process callers identify themselves with the request extension `Arc<UserInfo>`, and may fence
//! their writes with the extension [`Fence`]. Network clients cannot set either.

mod access;
mod admission;
mod config;
mod controllers;
mod discovery;
mod error;
mod handlers;
mod pipeline;
mod registry;
mod remote;
mod request;
mod response;
mod rest;
mod server;
mod start;
mod watch;

pub use access::audit::{AuditMode, AuditOptions, webhook::AuditWebhookOptions};
pub use access::authentication::jwt::{AuthenticationOptions, OidcOptions};
pub use access::authorization::webhook::WebhookOrder;
pub use config::admission::AdmissionOptions;
pub use config::file::ConfigError;
pub use config::{
    Config, MAX_BODY,
    dialer::{Connection, DirectDialer, NodeDialer},
    runtime_config::{BadSwitch, RuntimeConfig},
};
pub use registry::memory::report::MemoryReport;
pub use registry::storage::encryption::{EncryptionError, KEYS_PREFIX as DATA_KEYS, Reencryption, opens_data_key};
pub use remote::aggregation::front_proxy::{FRONT_PROXY_CLIENT, FrontProxyError};
pub use remote::service_dialer::{
    kubeconfig::read_webhook_config,
    reviewer::{ReviewVersion, ReviewWebhookOptions},
};
pub use request::user::{AUTHENTICATED, Fence, MASTERS, UserInfo};
pub use start::api_server::{ApiServer, Permission, StartError, router};
pub use start::serve::{Port, serve, serve_tcp};
pub use watch::source::{SourceEvent, SourceItem};
