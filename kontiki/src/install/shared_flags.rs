//! The settings that must be the same on all machines, as flags for the join lines.

use kontiki_config::{Config, Service};

/// The keys of a master's settings that further masters need too, besides those for OIDC and the audit log.
const OF_MASTERS: [&str; 12] = [
    "api-vip",
    "authentication-config",
    "auto-compaction-retention",
    "cluster-signing-duration",
    "disable",
    "enable-admission-plugins",
    "load-balancer-pool",
    "quota-backend-bytes",
    "runtime-config",
    "scheduler-config",
    "terminated-pod-gc-threshold",
    "tls-san",
];
const OF_NODES: [&str; 2] = ["disable", "pod-routing"];
/// Those of them that name a file to read.
const FILES: [&str; 4] = ["audit-policy-file", "authentication-config", "oidc-ca-file", "scheduler-config"];

/// The flags for `kontiki install SERVICE`, each after a space and quoted for a shell.
pub(super) fn flags(config: &Config, service: Service) -> String {
    let is_masters =
        |key: &str| OF_MASTERS.contains(&key) || ["oidc-", "audit-"].iter().any(|prefix| key.starts_with(prefix));
    let mut shared = config.clone();
    shared.0.retain(|key, _| OF_NODES.contains(&key.as_str()) || (service == Service::Server && is_masters(key)));
    let mut flags = shared.flags_of(service);
    if service == Service::Server {
        shared.0.remove("disable");
        flags.extend(shared.flags_of(Service::Agent));
    }
    flags.iter().flat_map(|flag| [" ".to_owned(), quoted(flag)]).collect()
}

/// The files that a further master needs at the same paths.
pub(super) fn files(config: &Config) -> Vec<&str> {
    FILES.iter().filter_map(|key| config.get(key)).collect()
}

fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_ascii_alphanumeric() || "-_=.,:/@".contains(it));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shared_settings_are_passed_on() {
        let pairs = [
            ("name", "m1"),
            ("disable", "ingress"),
            ("pod-routing", "vxlan"),
            ("tls-san", "*.a"),
            ("oidc-client-id", "it's"),
        ];
        let config = Config(pairs.iter().map(|(key, value)| ((*key).to_owned(), vec![(*value).to_owned()])).collect());
        assert_eq!(flags(&config, Service::Agent), " --disable=ingress --pod-routing=vxlan");
        assert_eq!(
            flags(&config, Service::Server),
            r" '--tls-san=*.a' --disable=ingress '--oidc-client-id=it'\''s' --pod-routing=vxlan"
        );
    }

    #[test]
    fn every_flag_whose_help_asks_for_the_same_value_is_shared() {
        for (key, flag) in Service::ALL.into_iter().flat_map(Service::flags) {
            let asks = flag.get_help().is_some_and(|help| help.to_string().contains(" the same"));
            assert!(!asks || OF_MASTERS.contains(&key.as_str()) || OF_NODES.contains(&key.as_str()), "{key}");
        }
    }
}
