//! The flags of `kontiki server` for authentication, authorization and audit webhooks, with kube-apiserver's names.

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, bail, ensure};
use apimachinery::duration::parse as duration;
use apiserver::{ApiServer, AuditWebhookOptions, ReviewVersion, ReviewWebhookOptions, WebhookOrder};
use clap::{Args, ValueEnum};

use super::auth_and_audit::Mode;

const TOKEN_FILE: &str = "authentication_token_webhook_config_file";
const ACCESS_FILE: &str = "authorization_webhook_config_file";
const AUDIT_FILE: &str = "audit_webhook_config_file";

/// The webhooks for token reviews and access reviews.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Authentication and authorization webhooks (shared by all masters)")]
pub(crate) struct ReviewWebhookArgs {
    /// Ask the webhook in this kubeconfig about unknown bearer tokens; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    authentication_token_webhook_config_file: Option<PathBuf>,
    /// How long its results are remembered
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration, requires = TOKEN_FILE)]
    authentication_token_webhook_cache_ttl: Duration,
    /// The version of its TokenReviews
    #[arg(long, value_name = "VERSION", value_enum, default_value_t = Version::V1beta1, requires = TOKEN_FILE)]
    authentication_token_webhook_version: Version,
    /// Ask the webhook in this kubeconfig whether requests are allowed; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    authorization_webhook_config_file: Option<PathBuf>,
    /// How long it is remembered that it allows a request
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration, requires = ACCESS_FILE)]
    authorization_webhook_cache_authorized_ttl: Duration,
    /// How long it is remembered that it does not
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration, requires = ACCESS_FILE)]
    authorization_webhook_cache_unauthorized_ttl: Duration,
    /// The version of its SubjectAccessReviews
    #[arg(long, value_name = "VERSION", value_enum, default_value_t = Version::V1beta1, requires = ACCESS_FILE)]
    authorization_webhook_version: Version,
    /// Node,Webhook,RBAC lets the webhook deny what RBAC allows [default: Node,RBAC, and then Webhook if there is one]
    #[arg(long, value_name = "MODE,...", value_delimiter = ',')]
    authorization_mode: Vec<String>,
    /// Not supported
    #[arg(long, value_name = "FILE", hide = true)]
    authorization_config: Option<PathBuf>,
}

/// The webhook for audit events.
#[derive(Args, Clone, Debug)]
pub(super) struct AuditWebhookArgs {
    /// Also send the events to the webhook in this kubeconfig; reloaded when it changes
    #[arg(long, value_name = "FILE", requires = "audit_policy_file")]
    audit_webhook_config_file: Option<PathBuf>,
    /// Whether requests wait for the webhook
    #[arg(long, value_name = "MODE", value_enum, default_value_t = Mode::Batch, requires = AUDIT_FILE)]
    audit_webhook_mode: Mode,
    /// The pause before a batch that failed is sent again
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration, requires = AUDIT_FILE)]
    audit_webhook_initial_backoff: Duration,
    /// How many events wait for the webhook; further ones are lost
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, requires = AUDIT_FILE)]
    audit_webhook_batch_buffer_size: usize,
    /// How many events a batch has at most
    #[arg(long, value_name = "COUNT", default_value_t = 400, requires = AUDIT_FILE)]
    audit_webhook_batch_max_size: usize,
    /// How long an event waits for its batch to fill
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration, requires = AUDIT_FILE)]
    audit_webhook_batch_max_wait: Duration,
    /// The version of the events
    #[arg(long, value_name = "VERSION", value_parser = ["audit.k8s.io/v1"], hide = true, requires = AUDIT_FILE)]
    audit_webhook_version: Option<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Version {
    #[value(name = "v1")]
    V1,
    #[value(name = "v1beta1")]
    V1beta1,
}

impl From<Version> for ReviewVersion {
    fn from(version: Version) -> Self {
        match version {
            Version::V1 => Self::V1,
            Version::V1beta1 => Self::V1beta1,
        }
    }
}

impl ReviewWebhookArgs {
    /// Checks the flags, and reads the files that they name.
    pub(crate) fn check(&self) -> Result<()> {
        self.order()?;
        for options in [self.for_tokens(), self.for_access()].into_iter().flatten() {
            apiserver::read_webhook_config(&options.config_file)?;
        }
        Ok(())
    }

    /// Accepts a mode without Node, such as envtest's. That authorizer always runs.
    pub(crate) fn imply_node_authorizer(&mut self) {
        if !self.authorization_mode.is_empty() {
            self.authorization_mode.push("Node".into());
        }
    }

    /// Gives the webhooks to a server.
    pub(crate) fn apply(&self, api: &ApiServer) -> Result<()> {
        let order = self.order()?;
        self.for_tokens().map_or(Ok(()), |options| api.set_authentication_webhook(&options))?;
        Ok(self.for_access().map_or(Ok(()), |options| api.set_authorization_webhook(&options, order))?)
    }

    fn for_tokens(&self) -> Option<ReviewWebhookOptions> {
        let file = self.authentication_token_webhook_config_file.clone()?;
        let mut options = ReviewWebhookOptions::new(file, self.authentication_token_webhook_version.into());
        options.accepted_ttl = self.authentication_token_webhook_cache_ttl;
        options.refused_ttl = self.authentication_token_webhook_cache_ttl;
        Some(options)
    }

    fn for_access(&self) -> Option<ReviewWebhookOptions> {
        let file = self.authorization_webhook_config_file.clone()?;
        let mut options = ReviewWebhookOptions::new(file, self.authorization_webhook_version.into());
        options.accepted_ttl = self.authorization_webhook_cache_authorized_ttl;
        options.refused_ttl = self.authorization_webhook_cache_unauthorized_ttl;
        Some(options)
    }

    fn order(&self) -> Result<WebhookOrder> {
        ensure!(
            self.authorization_config.is_none(),
            "--authorization-config is not supported: give its webhook's kubeconfig as \
             --authorization-webhook-config-file, and the order as --authorization-mode"
        );
        let mut modes: Vec<&str> = self.authorization_mode.iter().map(String::as_str).collect();
        let is_first = modes.iter().take_while(|mode| **mode != "RBAC").any(|mode| *mode == "Webhook");
        modes.sort_unstable();
        modes.dedup();
        match (modes.as_slice(), self.authorization_webhook_config_file.is_some()) {
            ([], _) | (["Node", "RBAC"], false) | (["Node", "RBAC", "Webhook"], true) => {}
            (["Node", "RBAC"], true) => bail!("--authorization-mode leaves out the webhook: add Webhook to it"),
            (["Node", "RBAC", "Webhook"], false) => {
                bail!("--authorization-mode has Webhook, which needs --authorization-webhook-config-file")
            }
            _ => bail!("--authorization-mode must be Node,RBAC or Node,RBAC,Webhook or Node,Webhook,RBAC"),
        }
        Ok(if is_first { WebhookOrder::BeforeRbac } else { WebhookOrder::AfterRbac })
    }
}

impl AuditWebhookArgs {
    /// `None` without a webhook.
    pub(super) fn options(&self) -> Option<AuditWebhookOptions> {
        let mut options = AuditWebhookOptions::new(self.audit_webhook_config_file.clone()?);
        options.mode = self.audit_webhook_mode.into();
        options.initial_backoff = self.audit_webhook_initial_backoff;
        options.buffer_size = self.audit_webhook_batch_buffer_size;
        options.batch_max_size = self.audit_webhook_batch_max_size;
        options.batch_max_wait = self.audit_webhook_batch_max_wait;
        Some(options)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::{Command, FromArgMatches as _};

    use super::*;
    use crate::args::ServerArgs;

    fn parse(flags: &str) -> Result<ServerArgs> {
        let command = ServerArgs::augment_args(Command::new("server").no_binary_name(true));
        Ok(ServerArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?)
    }

    #[test]
    fn the_mode_gives_the_order_and_no_flag_is_ignored() {
        let order =
            |flags: &str| parse(&flags.replace("FILE", "--authorization-webhook-config-file=a"))?.webhooks.order();
        for (flags, expected) in [
            ("", WebhookOrder::AfterRbac),
            ("FILE", WebhookOrder::AfterRbac),
            ("--authorization-mode=RBAC,Node", WebhookOrder::AfterRbac),
            ("FILE --authorization-mode=Node,RBAC,Webhook", WebhookOrder::AfterRbac),
            ("FILE --authorization-mode=Node,Webhook,RBAC", WebhookOrder::BeforeRbac),
        ] {
            assert_eq!(order(flags).unwrap(), expected, "{flags}");
        }
        for (flags, expected) in [
            ("FILE --authorization-mode=Node,RBAC", "add Webhook"),
            ("--authorization-mode=Node,RBAC,Webhook", "needs --authorization-webhook-config-file"),
            ("--authorization-mode=AlwaysAllow", "must be Node,RBAC"),
            ("--authorization-config=a", "--authorization-config is not supported"),
            ("--authorization-webhook-version=v1", "--authorization-webhook-config-file"),
            ("--authentication-token-webhook-cache-ttl=0", "--authentication-token-webhook-config-file"),
            ("--audit-webhook-mode=blocking", "--audit-webhook-config-file"),
            ("--audit-webhook-config-file=a", "--audit-policy-file"),
        ] {
            let error = order(flags).unwrap_err().to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }

    #[test]
    fn the_audit_webhook_has_the_defaults_of_its_options() {
        let args = parse("--audit-policy-file=a --audit-webhook-config-file=b").unwrap();
        let webhook = args.audit.options(Path::new("/master")).unwrap().unwrap().webhook;
        assert_eq!(format!("{webhook:?}"), format!("{:?}", Some(AuditWebhookOptions::new("b".into()))));
    }

    #[test]
    fn durations_are_written_as_in_go() {
        assert_eq!(["0", "0s", "2m0s"].map(|text| duration(text).unwrap().as_secs()), [0, 0, 120]);
        assert!(["", "5", "-1s"].iter().all(|text| duration(text).is_err()));
    }
}
