//! The settings that must be the same on all machines, as flags for the join lines and for backups.

use std::path::Path;

use anyhow::Result;
use clap::{Args as _, Command, parser::ValueSource};
use kontiki_access::k3s_switches::K3sSwitches;
use kontiki_config::{Config, Service};
use kontiki_master::{SavedFlags, ServerArgs};

/// The keys of a master's settings that further masters need too, besides those with one of [`PREFIXES`].
const OF_MASTERS: [&str; 24] = [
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
    "shutdown-delay-duration",
    "terminated-pod-gc-threshold",
    "tls-san",
];
const PREFIXES: [&str; 6] = ["acme-", "audit-", "authentication-", "authorization-", "helm-", "oidc-"];
const OF_NODES: [&str; 4] = ["cloud-provider", "cni", "disable", "pod-routing"];
/// Those of them that name a file to read.
const FILES: [&str; 11] = [
    "acme-ca-file",
    "acme-eab-key-file",
    "audit-policy-file",
    "audit-webhook-config-file",
    "authentication-config",
    "authentication-token-webhook-config-file",
    "authorization-webhook-config-file",
    "backup-ca-file",
    "backup-credentials",
    "oidc-ca-file",
    "scheduler-config",
];

/// What a restored master takes over besides: nodes and clients expect it of the master that it replaces.
const OF_SUCCESSOR: [&str; 4] = ["api-port", "client-port", "peer-port", kontiki_config::DISABLE_AGENT];

fn is_masters(key: &str) -> bool {
    OF_MASTERS.contains(&key) || PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether backups keep this setting.
pub(super) fn is_saved(key: &str) -> bool {
    is_masters(key) || [&OF_NODES[..], &K3sSwitches::KEYS, &OF_SUCCESSOR].iter().any(|keys| keys.contains(&key))
}

/// The configuration file of this process, which is `kontiki server`. It also has the settings of this master's agent.
pub(super) fn file_of(args: &ServerArgs) -> Result<Config> {
    // A pipe has been read already.
    let file = Some(args.config.as_deref().unwrap_or(Path::new(kontiki_host::config_file::PATH)))
        .filter(|path| path.is_file());
    Ok(file.map(Config::read).transpose()?.flatten().map_or_default(|(_, config)| config))
}

/// The flags and variables of this process, which is `kontiki server`.
pub(super) fn given_to_this_master() -> Result<Config> {
    let mut config = Config::default();
    let command = ServerArgs::augment_args(Command::new("server")).mut_args(|flag| match flag.get_long() {
        // Its parser reads the file.
        Some("scheduler-config") => flag.value_parser(clap::value_parser!(String)),
        _ => flag,
    });
    let matches = command.ignore_errors(true).try_get_matches_from(std::env::args_os().skip(1))?;
    for (key, flag) in Service::Server.flags() {
        let id = flag.get_id().as_str();
        if matches!(matches.value_source(id), Some(ValueSource::CommandLine | ValueSource::EnvVariable)) {
            let values = matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy().into_owned());
            config.0.insert(key, values.collect());
        }
    }
    Ok(config)
}

/// What backups keep of the settings of this process: from its flags, variables and file.
pub(crate) fn of_this_master(args: &ServerArgs) -> Result<SavedFlags> {
    let mut config = file_of(args)?;
    config.0.extend(given_to_this_master()?.0);
    config.0.retain(|key, _| is_saved(key));
    let named = |key: &&str| Some(((*key).to_owned(), config.get(key).filter(|path| !path.is_empty())?.into()));
    Ok(SavedFlags { files: FILES.iter().filter_map(named).collect(), values: config.0 })
}

/// The flags for `kontiki install SERVICE`, each after a space and quoted for a shell.
pub(super) fn flags(config: &Config, service: Service) -> String {
    let mut shared = config.clone();
    let is_of_nodes = |key: &str| OF_NODES.contains(&key) || K3sSwitches::KEYS.contains(&key);
    shared.0.retain(|key, _| is_of_nodes(key) || (service == Service::Server && is_masters(key)));
    let mut flags = shared.flags_of(service);
    if service == Service::Server {
        shared.0.retain(|key, _| key != "disable" && !K3sSwitches::KEYS.contains(&key.as_str()));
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
            assert!(!asks || is_masters(&key) || OF_NODES.contains(&key.as_str()), "{key}");
        }
    }
}
