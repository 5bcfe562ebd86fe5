//! The flags of `kontiki server` for OIDC and the audit log, with kube-apiserver's names.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use apiserver::{AuditMode, AuditOptions, AuthenticationOptions, OidcOptions};
use clap::{Args, ValueEnum};

use super::webhooks::AuditWebhookArgs;

/// Whose tokens are accepted.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Authentication (shared by all masters)")]
pub(crate) struct AuthenticationArgs {
    /// An AuthenticationConfiguration with OIDC issuers; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    authentication_config: Option<PathBuf>,
    /// Accept the ID tokens of this OpenID Connect issuer
    #[arg(long, value_name = "URL")]
    oidc_issuer_url: Option<String>,
    /// The audience that the tokens must have
    #[arg(long, value_name = "ID")]
    oidc_client_id: Option<String>,
    /// The CA of the issuer's certificate [default: this machine's CAs]
    #[arg(long, value_name = "FILE")]
    oidc_ca_file: Option<PathBuf>,
    /// The claim with the user's name [default: sub]
    #[arg(long, value_name = "CLAIM")]
    oidc_username_claim: Option<String>,
    /// Precedes every user name; - for none [default: the issuer's URL and #, or none for the claim email]
    #[arg(long, value_name = "PREFIX")]
    oidc_username_prefix: Option<String>,
    /// The claim with the user's groups
    #[arg(long, value_name = "CLAIM")]
    oidc_groups_claim: Option<String>,
    /// Precedes every group
    #[arg(long, value_name = "PREFIX")]
    oidc_groups_prefix: Option<String>,
    /// A claim that tokens must have; repeatable
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = claim)]
    oidc_required_claim: Vec<(String, String)>,
    /// The accepted signature algorithms [default: RS256]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    oidc_signing_algs: Vec<String>,
}

/// What is recorded, and where.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Audit log")]
pub(crate) struct AuditArgs {
    /// Record requests as this audit Policy says; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_policy_file: Option<PathBuf>,
    /// The audit log; - for the standard output [default: <dir>/audit/audit.log]
    #[arg(long, value_name = "FILE")]
    audit_log_path: Option<PathBuf>,
    /// Rotate the log at this size; 0 never does
    #[arg(long, value_name = "MIB", default_value_t = 100)]
    audit_log_maxsize: u32,
    /// How many rotated files are kept; 0 keeps all
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    audit_log_maxbackup: usize,
    /// For how long rotated files are kept; 0 keeps them forever
    #[arg(long, value_name = "DAYS", default_value_t = 366)]
    audit_log_maxage: u32,
    /// Compress rotated files with gzip
    #[arg(long)]
    audit_log_compress: bool,
    /// Whether requests wait for their events
    #[arg(long, value_name = "MODE", value_enum, default_value_t = Mode::Blocking)]
    audit_log_mode: Mode,
    /// The format of the log
    #[arg(long, value_name = "FORMAT", value_parser = ["json"], hide = true)]
    audit_log_format: Option<String>,
    #[command(flatten)]
    webhook: AuditWebhookArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub(super) enum Mode {
    /// They do not
    Batch,
    /// They do, and go on if an event cannot be written
    Blocking,
    /// They do, and fail if their first event cannot be written
    BlockingStrict,
}

impl From<Mode> for AuditMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Batch => Self::Batch,
            Mode::Blocking => Self::Blocking,
            Mode::BlockingStrict => Self::BlockingStrict,
        }
    }
}

fn claim(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("write it like hd=example.com")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

impl AuthenticationArgs {
    /// `None` if no flag is given.
    pub(crate) fn options(&self) -> Result<Option<AuthenticationOptions>> {
        let oidc = OidcOptions {
            issuer_url: self.oidc_issuer_url.clone().unwrap_or_default(),
            client_id: self.oidc_client_id.clone().unwrap_or_default(),
            ca_file: self.oidc_ca_file.clone(),
            username_claim: self.oidc_username_claim.clone(),
            username_prefix: self.oidc_username_prefix.clone(),
            groups_claim: self.oidc_groups_claim.clone(),
            groups_prefix: self.oidc_groups_prefix.clone(),
            required_claims: self.oidc_required_claim.clone(),
            signing_algs: self.oidc_signing_algs.clone(),
        };
        let is_given = oidc != OidcOptions::default();
        ensure!(!is_given || !oidc.issuer_url.is_empty(), "the --oidc-* flags need --oidc-issuer-url");
        let options =
            AuthenticationOptions { file: self.authentication_config.clone(), oidc: is_given.then_some(oidc) };
        Ok((is_given || options.file.is_some()).then_some(options))
    }
}

impl AuditArgs {
    /// `None` without a policy. `dir` is the master's.
    pub(crate) fn options(&self, dir: &Path) -> Result<Option<AuditOptions>> {
        let Some(policy) = &self.audit_policy_file else {
            let is_given = self.audit_log_path.is_some() || self.audit_log_format.is_some() || self.audit_log_compress;
            ensure!(
                !is_given,
                "the --audit-log-* flags need --audit-policy-file: without a policy nothing is recorded"
            );
            return Ok(None);
        };
        let path = self.audit_log_path.clone().unwrap_or_else(|| dir.join("audit/audit.log"));
        ensure!(!path.is_dir(), "--audit-log-path: {} is a directory; name a file", path.display());
        let mut options = AuditOptions::new(policy.clone(), path);
        options.mode = self.audit_log_mode.into();
        options.webhook = self.webhook.options();
        options.max_bytes = u64::from(self.audit_log_maxsize) << 20;
        options.max_backups = self.audit_log_maxbackup;
        options.max_age_days = self.audit_log_maxage;
        options.compress = self.audit_log_compress;
        Ok(Some(options))
    }
}
