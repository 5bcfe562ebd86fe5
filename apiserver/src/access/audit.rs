//! The audit log: who did what, as far as a policy says. Without a policy, a request pays one atomic load for it.
//!
//! The pipeline opens a [`Record`] once it knows the caller, tells it the decision and the body, and hands it the response.

use std::{path::PathBuf, sync::Arc};

use apimachinery::env::Env;
use arc_swap::ArcSwap;
use http::request::Parts;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

use crate::{
    access::authorization::Authorizer,
    config::file::{self, ConfigError},
    error::Result,
    remote::service_dialer::{ServiceDialer, kubeconfig::read_webhook_config},
    request::{info::RequestInfo, user::UserInfo},
};

mod body;
mod event;
mod log_file;
mod policy;
mod record;
pub(crate) mod webhook;
mod writer;

use policy::Policy;
pub(crate) use record::Record;
use webhook::{AuditWebhookOptions, Webhook};
use writer::Writer;

/// Holds the ID of a request's events.
pub(crate) const ID_HEADER: &str = "audit-id";

/// Whether requests wait for their events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditMode {
    /// They do not.
    Batch,
    /// They do, and go on if an event cannot be written.
    Blocking,
    /// They do, and fail if their first event cannot be written.
    BlockingStrict,
}

/// What is recorded, and where.
#[derive(Clone, Debug)]
pub struct AuditOptions {
    /// A `Policy` of `audit.k8s.io/v1`; it is reloaded when it changes.
    pub policy_file: PathBuf,
    /// The log; `-` is the standard output.
    pub path: PathBuf,
    /// Whether requests wait for their events.
    pub mode: AuditMode,
    /// The size at which the log is rotated; 0 means never.
    pub max_bytes: u64,
    /// How many rotated files are kept; 0 means all.
    pub max_backups: usize,
    /// For how many days rotated files are kept; 0 means forever.
    pub max_age_days: u32,
    /// Whether rotated files are compressed.
    pub compress: bool,
    /// Where the events go besides the log.
    pub webhook: Option<AuditWebhookOptions>,
}

impl AuditOptions {
    /// A blocking log that is never rotated.
    pub fn new(policy_file: PathBuf, path: PathBuf) -> Self {
        let mode = AuditMode::Blocking;
        Self { policy_file, path, mode, max_bytes: 0, max_backups: 0, max_age_days: 0, compress: false, webhook: None }
    }

    /// Reads the policy and the webhook's kubeconfig, and writes nothing.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn check(&self) -> Result<(), ConfigError> {
        if let Some(webhook) = &self.webhook {
            webhook.check_bounds()?;
            read_webhook_config(&webhook.config_file)?;
        }
        self.policy().map(drop)
    }

    fn policy(&self) -> Result<(Policy, String), ConfigError> {
        let read = file::read(&self.policy_file).and_then(|text| Ok((Policy::parse(&text)?, text)));
        read.map_err(|reason| ConfigError::in_file(&self.policy_file, reason))
    }
}

/// A policy, its log and its webhook.
pub(crate) struct Auditor {
    policy: ArcSwap<Policy>,
    writer: Writer,
    webhook: Option<Webhook>,
    /// Knows who waits for no webhook.
    authorizer: Authorizer,
    mode: AuditMode,
    rejected: Counter,
    env: Env,
}

impl Auditor {
    /// Opens the log. The future reloads the policy.
    pub(crate) fn start(
        options: &AuditOptions,
        env: Env,
        dialer: &ServiceDialer,
        authorizer: &Authorizer,
        registry: &mut Registry,
    ) -> Result<(Arc<Self>, impl Future<Output = ()> + Send + use<>), ConfigError> {
        let (policy, text) = options.policy()?;
        options.webhook.as_ref().map_or(Ok(()), AuditWebhookOptions::check_bounds)?;
        let remote = options.webhook.as_ref().map(|webhook| dialer.remote(&webhook.config_file)).transpose()?;
        let lost = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let lost_by = |plugin: &'static str| lost.get_or_create_owned(&[("plugin", plugin)]);
        let writer = Writer::start(options, env.clone(), lost_by("log"), registry)
            .map_err(|error| ConfigError::in_file(&options.path, format!("cannot open the audit log: {error}")))?;
        let webhook = remote.zip(options.webhook.as_ref());
        let webhook = webhook.map(|(remote, options)| Webhook::start(remote, options, lost_by("webhook")));
        let (name, help) = ("apiserver_audit_error", "Audit events that were lost");
        // With the log alone, the counter has no label.
        match webhook {
            Some(_) => registry.register(name, help, lost.clone()),
            None => registry.register(name, help, lost_by("log")),
        }
        let rejected: Counter = Counter::default();
        let help = "Requests that were rejected because their audit event could not be written";
        registry.register("apiserver_audit_requests_rejected", help, rejected.clone());
        let (policy, authorizer) = (ArcSwap::from_pointee(policy), authorizer.clone());
        let auditor = Arc::new(Self { policy, writer, webhook, authorizer, mode: options.mode, rejected, env });
        let shared = auditor.clone();
        let reload = move |text: &str| Policy::parse(text).map(|policy| shared.policy.store(Arc::new(policy)));
        Ok((auditor, file::follow(options.policy_file.clone(), text, reload)))
    }

    /// Opens `record` if the policy says so, and writes its first event. `user` is `None` if authentication failed.
    pub(crate) async fn open(
        self: &Arc<Self>,
        record: &mut Option<Box<Record>>,
        user: Option<&UserInfo>,
        info: &RequestInfo,
        parts: &mut Parts,
    ) -> Result<()> {
        *record = Record::new(self, user, info, parts);
        match record {
            Some(record) if user.is_some() => record.received().await,
            _ => Ok(()),
        }
    }

    /// Waits until what is queued is written, for a bounded time.
    pub(crate) async fn flush(&self) {
        self.writer.flush().await;
        if let Some(webhook) = &self.webhook {
            webhook.flush().await;
        }
    }
}
