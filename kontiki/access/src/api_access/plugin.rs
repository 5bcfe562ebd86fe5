//! Runs a kubeconfig's exec credential plugin, such as kubelogin, as `client.authentication.k8s.io` defines it.
//!
//! [`start`] runs the plugin once, and puts it with its token or certificate into an [`ApiAccess`]. Before each request,
//! [`Plugin::credential`] runs it again if the credential has expired or a master has rejected it.
//!
//! One run serves all requests that wait for it, and goes on if they give up, because a person may be logging in. For the same reason
//! a run has no timeout. After a failure or a rejection, the plugin runs at most once in [`RETRY_PAUSE`]. No error quotes its output.
//!
//! As kubectl does, this module trusts the kubeconfig: the plugin gets the user's rights, environment and terminal.

#[cfg(test)]
mod tests;

use std::{
    io::{self, IsTerminal as _, Read as _},
    process::{Command, Stdio},
    sync::Arc,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::text::printable;
use jiff::{SignedDuration, Timestamp};
use kontiki_pki::Pair;
use kube::config::{ExecConfig, ExecInteractiveMode};
use serde::Deserialize;
use serde_json::json;

use super::ApiAccess;

const API_VERSIONS: [&str; 2] = ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
const RETRY_PAUSE: SignedDuration = SignedDuration::from_secs(5);

/// A credential plugin, with the outcome of its last run.
pub struct Plugin {
    config: ExecConfig,
    /// The cluster's CAs, against which a certificate's expiry is read.
    authority: String,
    /// It is locked while the plugin runs.
    last: Arc<tokio::sync::Mutex<Run>>,
}

struct Run {
    outcome: Result<Credential, String>,
    ended: Timestamp,
    /// The first request from this time on runs the plugin again.
    stale_at: Timestamp,
}

#[derive(Clone)]
pub(super) struct Credential {
    pub(super) token: Option<String>,
    pub(super) identity: Option<Pair>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecCredential {
    api_version: String,
    status: ExecCredentialStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ExecCredentialStatus {
    expiration_timestamp: Option<Timestamp>,
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

/// Runs the plugin, and returns `access` with its credential. This blocks.
pub(crate) fn start(config: ExecConfig, access: ApiAccess) -> Result<ApiAccess> {
    let run = Run::new(&config, &access.authority);
    let Credential { token, identity } = run.outcome.clone().map_err(anyhow::Error::msg)?;
    let plugin = Plugin { config, authority: access.authority.clone(), last: Arc::new(run.into()) };
    Ok(ApiAccess { token, identity, plugin: Some(Arc::new(plugin)), ..access })
}

impl Plugin {
    /// The credential for the next request.
    pub(super) async fn credential(self: Arc<Self>) -> Result<Credential> {
        let mut last = self.last.clone().lock_owned().await;
        if last.stale_at <= apimachinery::clock::now() {
            let plugin = self.clone();
            // On the runtime's blocking pool, an unfinished login would keep the command from ending.
            std::thread::spawn(move || *last = Run::new(&plugin.config, &plugin.authority));
            last = self.last.clone().lock_owned().await;
        }
        last.outcome.clone().map_err(anyhow::Error::msg)
    }

    /// Notes that a master has responded with 401.
    pub(super) fn reject(&self) {
        // If the plugin is running, the credential is being replaced already.
        if let Ok(mut last) = self.last.try_lock() {
            last.stale_at = last.stale_at.min(last.ended + RETRY_PAUSE);
        }
    }
}

impl Run {
    fn new(config: &ExecConfig, authority: &str) -> Self {
        let decoded = execute(config).and_then(|output| decode(config, &output, authority));
        let ended = apimachinery::clock::now();
        let command = config.command.as_deref().unwrap_or_default();
        let (outcome, stale_at) = match decoded {
            Ok((credential, expires)) => (Ok(credential), expires),
            Err(error) => (Err(format!("the credential plugin {command:?} {error:#}")), ended + RETRY_PAUSE),
        };
        Self { outcome, ended, stale_at }
    }
}

/// Returns what the plugin prints. An error continues a sentence that begins with the plugin's name.
fn execute(config: &ExecConfig) -> Result<Vec<u8>> {
    let version = config.api_version.as_deref().unwrap_or_default();
    ensure!(API_VERSIONS.contains(&version), "has the apiVersion {version:?}: set it to {}", API_VERSIONS[0]);
    let interactive = config.interactive_mode != Some(ExecInteractiveMode::Never) && io::stdin().is_terminal();
    if config.interactive_mode == Some(ExecInteractiveMode::Always) && !interactive {
        bail!("needs a terminal: run this command in one, or set interactiveMode to IfAvailable");
    }
    let spec = match &config.cluster {
        Some(cluster) => json!({"interactive": interactive, "cluster": serde_json::to_value(cluster)?}),
        None => json!({"interactive": interactive}),
    };
    let info = json!({"apiVersion": version, "kind": "ExecCredential", "spec": spec});
    let variables = config.env.iter().flatten();
    let variables = variables.filter_map(|it| Some((it.get("name")?, it.get("value").map_or("", String::as_str))));
    let mut command = Command::new(config.command.as_deref().unwrap_or_default());
    command.args(config.args.iter().flatten()).envs(variables).env("KUBERNETES_EXEC_INFO", info.to_string());
    command.stdin(if interactive { Stdio::inherit() } else { Stdio::null() }).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| {
        let hint = config.install_hint.as_deref().map(|hint| hint.split_whitespace().collect::<Vec<_>>().join(" "));
        let fix = hint.filter(|hint| !hint.is_empty() && error.kind() == io::ErrorKind::NotFound);
        let fix = printable(fix.as_deref().unwrap_or("install it, or correct the user's exec.command"));
        anyhow!("cannot be started ({error}): {fix}")
    })?;
    let mut output = Vec::new();
    // The pipe is closed before the wait, which ends a plugin that prints without end.
    let read = child.stdout.take().map(|pipe| pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut output));
    let status = child.wait().context("cannot be waited for")?;
    read.transpose().context("cannot be read from")?;
    ensure!(status.success(), "has failed ({status}): see its messages in the terminal, and log in again");
    Ok(output)
}

/// Returns the credential in the plugin's output, and when it expires.
fn decode(config: &ExecConfig, output: &[u8], authority: &str) -> Result<(Credential, Timestamp)> {
    let fix = "check the user's exec.args and exec.apiVersion";
    let response = serde_json::from_slice::<ExecCredential>(output).ok();
    let response = response.filter(|response| config.api_version.as_ref() == Some(&response.api_version));
    let status = response.with_context(|| format!("printed no ExecCredential of the requested version: {fix}"))?.status;
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    let token = given(status.token);
    let identity = match (given(status.client_certificate_data), given(status.client_key_data)) {
        (Some(cert), Some(key)) => Some(Pair { cert, key }),
        (None, None) if token.is_some() => None,
        _ => bail!("must return a token, or a certificate with its key: {fix}"),
    };
    // An expired certificate fails the handshake, so no 401 would ever replace it.
    let certificate_expires = identity.as_ref().and_then(|pair| pair.validity(authority).ok()).map(|it| it.until);
    let expires = status.expiration_timestamp.into_iter().chain(certificate_expires).min();
    Ok((Credential { token, identity }, expires.unwrap_or(Timestamp::MAX)))
}
