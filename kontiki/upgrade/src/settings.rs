//! The settings that all masters or all nodes share, with the files that they name (docs/decisions/0180).

use std::collections::{BTreeMap, BTreeSet};

use kontiki_access::k3s_switches::K3sSwitches;
use serde::{Deserialize, Serialize};

pub mod flags;
pub mod keeper;

/// `GET` gives an [`Overview`], which has the credentials of the key in the query only. `POST` takes the [`Values`] to change.
/// The path is not below `/kontiki/`, where a body may have only 64 KiB.
pub const PATH: &str = "/kontiki-settings/v1";
/// The size of all shared settings with their files, as JSON.
pub const BYTES_MAX: usize = 512 << 10;
/// The key of the nodes' `registries.yaml`.
pub const REGISTRIES: &str = "private-registry";

/// The keys of the masters' settings, besides those with one of [`PREFIXES`].
const OF_MASTERS: [&str; 25] = [
    "api-vip",
    "auto-compaction-retention",
    "backup-bandwidth",
    "backup-ca-file",
    "backup-credentials",
    "backup-every",
    "backup-keep",
    "backup-keep-daily",
    "backup-recipient",
    "backup-to",
    "cluster-signing-duration",
    "default-not-ready-toleration-seconds",
    "default-unreachable-toleration-seconds",
    "disable",
    "enable-admission-plugins",
    "load-balancer-pool",
    "node-monitor-grace-period",
    "quota-backend-bytes",
    "rebalance-replicas",
    "runtime-config",
    "scheduler-config",
    "service-node-port-range",
    "shutdown-delay-duration",
    "terminated-pod-gc-threshold",
    "tls-san",
];
const PREFIXES: [&str; 7] = ["acme-", "alert-", "audit-", "authentication-", "authorization-", "helm-", "oidc-"];
const OF_NODES: [&str; 5] = ["cloud-provider", "cni", "disable", "pod-routing", REGISTRIES];

/// The kind of service that a setting is for. Some settings are for both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// Every master that is no tie-breaker.
    Masters,
    /// Every agent.
    #[default]
    Nodes,
}

impl Scope {
    /// Whether these services share the setting.
    pub fn has(self, key: &str) -> bool {
        let is_listed = match self {
            Self::Masters => OF_MASTERS.contains(&key) || PREFIXES.iter().any(|prefix| key.starts_with(prefix)),
            Self::Nodes => OF_NODES.contains(&key),
        };
        is_listed || K3sSwitches::KEYS.contains(&key)
    }

    /// The settings for these services.
    pub fn select(self, mut values: Values) -> Values {
        values.retain(|key, _| self.has(key));
        values
    }
}

/// Whether the masters or the nodes share the setting.
pub fn is_shared(key: &str) -> bool {
    Scope::Masters.has(key) || Scope::Nodes.has(key)
}

/// Whether the setting's value is a credential by itself, and so is never printed unasked.
pub fn is_credential(key: &str) -> bool {
    ["alert-to", "alert-heartbeat-to"].contains(&key)
}

/// Whether a running service reads this setting's file again when it changes.
fn is_reloaded(key: &str) -> bool {
    ["audit-policy-file", "authentication-config", "backup-credentials", REGISTRIES].contains(&key)
        || key.ends_with("-webhook-config-file")
}

/// The value of one setting. An empty one stands for the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Setting {
    /// The values, as they are written after the flag. A setting that has its file has none.
    pub words: Vec<String>,
    /// The text of its file under the setting's key, and that of the files which this one names under `KEY.NUMBER`.
    pub files: BTreeMap<String, String>,
}

/// Settings by their keys in the configuration file.
pub type Values = BTreeMap<String, Setting>;

impl Setting {
    /// A setting that names no file.
    pub fn of_words(words: Vec<String>) -> Self {
        Self { words, files: BTreeMap::new() }
    }

    /// A setting whose file has this text.
    pub fn of_file(key: &str, text: String) -> Self {
        Self { words: Vec::new(), files: [(key.to_owned(), text)].into() }
    }

    /// The value for a message. Any file may hold credentials, and so do the URLs for alerts.
    pub fn describe(&self, key: &str) -> String {
        match self.files.get(key) {
            Some(text) => format!("(a file of {} bytes)", text.len()),
            None if self.words.is_empty() => "(the default)".to_owned(),
            None if is_credential(key) => "(hidden)".to_owned(),
            None => self.words.join(","),
        }
    }

    /// Whether its files have names that are safe in a directory.
    pub fn has_plain_names(&self, key: &str) -> bool {
        let is_plain = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
        self.files.keys().all(|name| name.split('.').next() == Some(key) && is_plain(name))
    }
}

/// The settings after these changes. An empty value removes its key.
pub fn changed(values: &Values, changes: &Values) -> Values {
    let mut values = values.clone();
    values.extend(changes.clone());
    values.retain(|_, setting| *setting != Setting::default());
    values
}

/// One phrase for each setting that differs between two machines, which are given with their names. It shows no credential.
pub fn differences((name, values): (&str, &Values), (other_name, others): (&str, &Values)) -> Vec<String> {
    let keys = BTreeSet::from_iter(values.keys().chain(others.keys()));
    let phrase = |key: &String| {
        let describe = |values: &Values| values.get(key).cloned().unwrap_or_default().describe(key);
        format!("--{key} differs: {name} has {}, and {other_name} has {}", describe(values), describe(others))
    };
    keys.into_iter().filter(|key| values.get(*key) != others.get(*key)).map(phrase).collect()
}

/// The cluster's settings for one service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Wanted {
    /// It rises with every change. It is 0 while the store has no settings, and the values are those of one master.
    pub revision: i64,
    /// The settings.
    pub values: Values,
}

/// What `kontiki config` shows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Overview {
    /// Each setting, without its credentials.
    pub settings: BTreeMap<String, String>,
    /// A sentence for each way in which a service departs from them.
    pub differences: Vec<String>,
    /// The setting that the request has named, in full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revealed: Option<Setting>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_shows_no_credential() {
        let values = Values::from([
            ("alert-to".to_owned(), Setting::of_words(vec!["https://hooks.test/sesame".to_owned()])),
            ("backup-credentials".to_owned(), Setting::of_file("backup-credentials", "sesame".to_owned())),
            ("backup-keep".to_owned(), Setting::of_words(vec!["3".to_owned()])),
        ]);
        let found = differences(("m1", &values), ("m2", &Values::new()));
        assert_eq!(found.len(), 3);
        assert_eq!(found[2], "--backup-keep differs: m1 has 3, and m2 has (the default)");
        assert!(!found.concat().contains("sesame"));
        assert!(Scope::Nodes.select(values).is_empty());
    }

    #[test]
    fn a_file_cannot_leave_its_directory() {
        let is_plain = |name: &str| Setting::of_file(name, String::new()).has_plain_names(REGISTRIES);
        assert!(is_plain("private-registry") && is_plain("private-registry.1"));
        assert!(!is_plain("state.json") && !is_plain("private-registry./../x"));
    }
}
