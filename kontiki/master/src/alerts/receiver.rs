//! Posts alerts as Alertmanager does to a webhook, in version 4 of its format. A URL may hold a secret, so only its host is shown.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use http::header::CONTENT_TYPE;
use reqwest::Url;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::ledger::Alert;
use crate::args::AlertArgs;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Go's zero time, which is the end of an alert that still fires.
const NO_END: &str = "0001-01-01T00:00:00Z";

/// The receivers that the flags name.
pub(crate) struct Receivers {
    pub(super) problems: Option<Receiver>,
    pub(super) heartbeat: Option<Receiver>,
}

impl Receivers {
    pub(super) const PROBLEMS: &str = "alert-to";
    pub(super) const HEARTBEAT: &str = "alert-heartbeat-to";

    /// This reads the CA file, and sends nothing.
    pub(crate) fn of(args: &AlertArgs) -> Result<Self> {
        let ca_file = args.alert_ca_file.as_deref();
        let receiver =
            |flag, url: &Option<String>| url.as_ref().map(|url| Receiver::new(flag, url, ca_file)).transpose();
        let problems = receiver(Self::PROBLEMS, &args.alert_to)?;
        let heartbeat = receiver(Self::HEARTBEAT, &args.alert_heartbeat_to)?;

        let uses_tls = problems.iter().chain(&heartbeat).any(|receiver| receiver.url.scheme() == "https");
        ensure!(
            uses_tls || ca_file.is_none(),
            "--alert-ca-file needs an https URL in --alert-to or --alert-heartbeat-to"
        );
        Ok(Self { problems, heartbeat })
    }
}

/// A webhook.
#[derive(Clone)]
pub struct Receiver {
    /// Its flag, without the dashes.
    pub(super) flag: &'static str,
    url: Url,
    http: reqwest::Client,
}

impl Receiver {
    /// Checks the URL, and reads the CA file.
    pub fn new(flag: &'static str, url: &str, ca_file: Option<&Path>) -> Result<Self> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.with_context(|| format!("--{flag} is not like https://HOST/PATH or http://HOST/PATH"))?;
        let http = kontiki_backup::outside::client(&url, ca_file, "--alert-ca-file")?.timeout(TIMEOUT).build()?;
        Ok(Self { flag, url, http })
    }

    /// One attempt. The response's body is never read.
    pub(super) async fn post(&self, cluster_id: u64, alert: &Alert) -> Result<()> {
        let request = self.http.post(self.url.clone()).header(CONTENT_TYPE, "application/json");
        let attempt = async {
            let response = request.body(message(cluster_id, alert).to_string()).send().await;
            let status = response.map_err(reqwest::Error::without_url)?.status();
            ensure!(!status.is_redirection(), "it responds with {status}, and redirects are not followed");
            ensure!(status.is_success(), "it responds with {status}");
            Ok(())
        };
        let host = self.url.host_str().unwrap_or_default();
        attempt.await.with_context(|| format!("cannot post to --{} at {host}", self.flag))
    }
}

/// Each alert is a group of its own, because many receivers open and close an incident by the group's key and status.
fn message(cluster_id: u64, alert: &Alert) -> Value {
    let cluster = format!("{cluster_id:016x}");
    let group = BTreeMap::from([("alertname", &alert.name), ("cluster", &cluster), ("subject", &alert.subject)]);
    let matchers = Vec::from_iter(group.iter().map(|(label, value)| format!("{label}={value:?}")));
    let key = format!("{{}}:{{{}}}", matchers.join(", "));
    let hash = digest(&SHA256, key.as_bytes());
    let fingerprint = String::from_iter(hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")));

    let mut labels = group.clone();
    labels.extend([("check", &alert.check), ("severity", &alert.severity)]);
    let annotations = json!({"summary": alert.summary, "description": alert.fix});
    let status = if alert.ends_at.is_some() { "resolved" } else { "firing" };
    json!({
        "version": "4",
        "groupKey": key,
        "truncatedAlerts": 0,
        "status": status,
        "receiver": "kontiki",
        "groupLabels": group,
        "commonLabels": labels,
        "commonAnnotations": annotations,
        "externalURL": "",
        "alerts": [{
            "status": status,
            "labels": labels,
            "annotations": annotations,
            "startsAt": alert.starts_at,
            "endsAt": alert.ends_at.map_or_else(|| NO_END.to_owned(), |end| end.to_string()),
            "generatorURL": "",
            "fingerprint": fingerprint,
        }],
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn parsed(flags: &str) -> Result<Receivers> {
        let command = AlertArgs::augment_args(Command::new("server")).no_binary_name(true);
        Receivers::of(&AlertArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?)
    }

    #[test]
    fn a_bad_flag_is_refused_without_its_url() {
        assert!(matches!(parsed(""), Ok(Receivers { problems: None, heartbeat: None })));
        assert!(parsed("--alert-to=http://ann:secret@localhost/secret?secret").unwrap().problems.is_some());
        for (flags, complaint) in [
            ("--alert-to=localhost/secret", "--alert-to is not like https://"),
            ("--alert-to=", "--alert-to is not like https://"),
            ("--alert-heartbeat-to=ftp://localhost/secret", "--alert-heartbeat-to is not like https://"),
            ("--alert-to=http://localhost/secret --alert-ca-file=/dev/null", "needs an https URL"),
            ("--alert-to=https://localhost/secret --alert-ca-file=/dev/null", "holds no certificate"),
        ] {
            let error = format!("{:#}", parsed(flags).err().unwrap());
            assert!(error.contains(complaint) && !error.contains("secret"), "{flags}: {error}");
        }
    }
}
