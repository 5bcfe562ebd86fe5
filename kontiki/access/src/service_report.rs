//! What a master or an agent reports of itself for a support bundle.

use std::{collections::BTreeMap, sync::OnceLock};

use serde::{Deserialize, Serialize};

/// A master's route for its [`ServiceReport`].
pub const REPORT_PATH: &str = "/kontiki/v1/support";
/// What stands for a value that may be secret.
pub const HIDDEN: &str = "[hidden]";

/// The settings whose values are never secret. Any other is hidden, so a new flag is safe by default.
const SHOWN: &str = "advertise-address agent-dir api-port api-vip audit-policy-file authorization-mode \
    auto-compaction-retention backup-every backup-keep cgroup-root client-port cloud-provider cluster-cidr cluster-dns \
    cluster-domain dir disable enable-admission-plugins eviction-hard eviction-soft external-address kube-reserved \
    load-balancer-pool master max-pods memory-budget name node-address node-external-address node-monitor-grace-period \
    node-port-cidrs non-masquerade-cidrs peer peer-port pod-max-pids pod-mtu pod-routing quota-backend-bytes resolv-conf \
    runtime-config server-dir service-cidr service-node-port-range shutdown-delay-duration shutdown-grace-period \
    system-reserved tls-san wireguard wireguard-port zone";

static OWN_SETTINGS: OnceLock<Settings> = OnceLock::new();

/// One service's part of a bundle.
#[derive(Serialize, Deserialize)]
pub struct ServiceReport {
    /// The name of the master or the node.
    pub name: String,
    /// What it runs with, including the settings that it inherits.
    pub settings: Settings,
    /// The end of its log, as it was written.
    pub log: String,
}

/// Values by the names of their flags, without any that may be secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings(BTreeMap<String, Vec<String>>);

impl Settings {
    /// Hides every value, except those of switches and of the settings that are known to be harmless.
    pub fn new(mut all: BTreeMap<String, Vec<String>>) -> Self {
        for (key, values) in &mut all {
            let is_switch = values.iter().all(|value| value == "true" || value == "false");
            if !is_switch && !SHOWN.split(' ').any(|shown| shown == key) {
                *values = vec![HIDDEN.to_owned()];
            }
        }
        Self(all)
    }

    /// Makes these the settings that this process reports.
    pub fn record(self) {
        OWN_SETTINGS.get_or_init(|| self);
    }

    /// The settings of this process.
    pub fn own() -> Self {
        OWN_SETTINGS.get().cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unknown_setting_is_hidden() {
        let flags = [("zone", "a"), ("later", "1234"), ("init", "true")];
        let flags = flags.map(|(key, word)| (key.to_owned(), vec![word.to_owned()]));

        let settings = serde_json::to_value(Settings::new(flags.into())).unwrap();
        assert_eq!(settings, json!({ "zone": ["a"], "later": [HIDDEN], "init": ["true"] }));
    }
}
