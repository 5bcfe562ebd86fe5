//! The flags of `kontiki up` that stay in force for later commands, kept in `settings.json` of the cluster's directory.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args as _;
use kontiki_access::cluster::{PODS_V6, SERVICES_V6};
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service, names_file};
use kontiki_host::files;
use serde::{Deserialize, Serialize};

use super::args::UpArgs;

const FILE: &str = "settings.json";
const FORMAT: u32 = 1;
/// The format with `--machines` or `--memory`. Earlier releases would start such hosts without them.
const FORMAT_MACHINES: u32 = 10;
/// The port that the guides of kind and other tools give a local registry.
const REGISTRY_PORT: u16 = 5001;
/// Flags that `kontiki up` itself gives to every agent.
const OWN_FLAGS: [&str; 8] =
    ["--shared-machine", "--dir", "--images", "--cgroup-root", "--name", "--node-address", "--join", "--token"];
/// The same for masters, and flags that cannot be the same for all of them.
const OWN_SERVER_FLAGS: [&str; 21] = [
    "dir",
    "server-dir",
    "config",
    "init",
    "join",
    "token",
    "name",
    "advertise-address",
    "api-port",
    "client-port",
    "peer-port",
    "peer",
    "service-cidr",
    "cluster-cidr",
    "load-balancer-pool",
    "disable",
    "runtime-config",
    "scheduler-config",
    "audit-log-path",
    "clock-ahead",
    "zone",
];

/// A directory without the file has the default ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    format: u32,
    /// The hosts reach this machine and each other, and nothing else.
    pub(crate) offline: bool,
    /// Further flags of every agent.
    pub(crate) agent_args: Vec<String>,
    /// Where `agent_args` were given: their relative paths start there.
    pub(crate) agent_working_dir: Option<PathBuf>,
    /// The value of `--disable` for every master and agent.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) disabled: String,
    /// The value of `--load-balancer-pool` for every master; `None` is the cluster's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer_pool: Option<String>,
    /// Further flags of every master, with absolute paths.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) server_args: Vec<String>,
    /// Whether the cluster was made with `--machines`, so that its hosts run as installed ones do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) machines: bool,
    /// The memory of each host, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory: Option<i64>,
    /// The value of `--registry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) registry: Option<u16>,
    /// Each address of this machine with the cluster's port that it leads to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) published: Vec<(SocketAddr, u16)>,
}

impl Settings {
    /// The settings in a cluster's directory, or the defaults if it has none.
    pub fn load(dir: &Path) -> Result<Self> {
        let path = dir.join(FILE);
        let settings: Self = match files::read_if_present(&path)? {
            Some(text) => serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display()))?,
            None => Self { format: FORMAT, ..Self::default() },
        };
        ensure!(
            matches!(settings.format, FORMAT | FORMAT_MACHINES),
            "{} has format {}: use the kontiki that created it",
            path.display(),
            settings.format
        );
        Ok(settings)
    }

    /// Whether `--disable` names this component.
    pub fn disables(&self, component: client::built_in::Component) -> bool {
        self.disabled.parse::<client::built_in::Disabled>().is_ok_and(|disabled| disabled.contains(component))
    }

    /// The port of this machine's loopback that the hosts have on theirs. An offline cluster has one only on request.
    pub(crate) fn registry_port(&self) -> Option<u16> {
        self.registry.or((!self.offline).then_some(REGISTRY_PORT)).filter(|port| *port != 0)
    }

    /// What the gateway process does with these settings.
    pub(crate) fn gateway(&self) -> crate::gateway::Tasks {
        crate::gateway::Tasks {
            is_online: !self.offline,
            registry: self.registry_port(),
            published: self.published.clone(),
        }
    }

    pub(super) fn save(&self, dir: &Path) -> Result<()> {
        files::write_json(&dir.join(FILE), self)
    }

    /// These settings, changed by the flags that were given.
    pub(super) fn with(&self, args: &UpArgs) -> Result<Self> {
        let mut settings = Self { offline: args.offline.unwrap_or(self.offline), ..self.clone() };
        if args.machines.is_some() && !self.machines {
            settings.machines = true;
            settings.load_balancer_pool = Some(String::new());
        }
        settings.memory = args.memory.map_or(self.memory, |limit| limit.0);
        settings.format = if settings.machines || settings.memory.is_some() { FORMAT_MACHINES } else { FORMAT };
        match args.load_balancer_pool.as_deref() {
            None => {}
            Some("auto") => settings.load_balancer_pool = None,
            Some("none") => settings.load_balancer_pool = Some(String::new()),
            Some(text) => settings.load_balancer_pool = Some(checked_pool(text)?),
        }
        if !args.disable.is_empty() {
            settings.disabled = client::built_in::Disabled::union(&args.disable).to_string();
        }
        if !args.agent_args.is_empty() {
            settings.agent_args = agent_flags(&args.agent_args)?;
            if settings.agent_args != self.agent_args {
                settings.agent_working_dir = std::env::current_dir().ok();
            }
        }
        if !args.server_args.is_empty() {
            settings.server_args = server_flags(&args.server_args).context("--server-arg")?;
        }
        settings.registry = args.registry.or(self.registry);
        if !args.publish.is_empty() {
            settings.published =
                args.publish.iter().filter(|it| !it.is_empty()).map(|it| published(it)).collect::<Result<_>>()?;
        }
        Ok(settings)
    }
}

fn published(text: &str) -> Result<(SocketAddr, u16)> {
    let parse = || {
        let (local, port) = text.rsplit_once(':')?;
        let on_loopback = local.parse().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let local = on_loopback.ok().or_else(|| local.parse().ok())?;
        Some((local, port.parse().ok()?)).filter(|(local, port)| local.port() != 0 && *port != 0)
    };
    parse().with_context(|| format!("--publish {text:?}: write it like 8080:80 or 0.0.0.0:8080:80"))
}

/// Whole flags with absolute paths, checked with their files.
fn server_flags(given: &[String]) -> Result<Vec<String>> {
    let (known, mut config) = (Service::Server.flags(), Config::default());
    for flag in given.iter().map(|flag| flag.trim_start_matches('-')).filter(|flag| !flag.is_empty()) {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        ensure!(!OWN_SERVER_FLAGS.contains(&name), "`kontiki up` sets --{name} itself, or has its own flag for it");
        let (_, known) = known.iter().find(|(key, _)| key == name).with_context(|| {
            format!(
                "unknown flag --{name}: write each as --server-arg=--FLAG=VALUE, with a flag of `kontiki server --help`"
            )
        })?;
        let is_switch = !known.get_action().takes_values();
        ensure!(
            if is_switch { ["true", "false"].contains(&value) } else { flag.contains('=') },
            "write --{name}=VALUE"
        );
        let value = if names_file(known) {
            std::path::absolute(value)?.to_string_lossy().into_owned()
        } else {
            value.to_owned()
        };
        config.0.entry(name.to_owned()).or_default().push(value);
    }
    kontiki_master::check_access_flags(&config.args_of::<kontiki_master::ServerArgs>(Service::Server)?)?;
    Ok(config.flags_of(Service::Server))
}

/// A pool, checked as the masters will check it.
fn checked_pool(text: &str) -> Result<String> {
    let pool =
        text.parse::<controllers::load_balancer::Pool>().map_err(|why| anyhow!("--load-balancer-pool: {why}"))?;
    let (v4, v6) = ([kontiki_master::SERVICE_CIDR, kontiki_master::CLUSTER_CIDR], [SERVICES_V6, PODS_V6]);
    kontiki_master::check_pool(&pool, &[v4, v6].concat())?;
    Ok(pool.to_string())
}

/// Whole flags, checked as the agent will check them. As in k3s, the dashes may be left out.
fn agent_flags(given: &[String]) -> Result<Vec<String>> {
    let flags = given.iter().filter(|flag| !flag.is_empty()).map(|flag| format!("--{}", flag.trim_start_matches('-')));
    let flags: Vec<String> = flags.collect();
    for name in flags.iter().filter_map(|flag| flag.split('=').next()) {
        ensure!(name != "--zone", "--agent-arg: the masters need a zone too: use --zones");
        ensure!(!OWN_FLAGS.contains(&name), "--agent-arg: `kontiki up` sets {name} itself; leave it out");
        ensure!(name != "--disable-kube-proxy", "--agent-arg: the masters need it too: use --disable=service-proxy");
    }
    let agent = AgentArgs::augment_args(clap::Command::new("agent")).no_binary_name(true).disable_help_flag(true);
    agent.try_get_matches_from(&flags).map_err(|error| {
        let text = error.to_string();
        let reason = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
        anyhow!("--agent-arg: {reason}; write each as --agent-arg=--FLAG=VALUE, with a flag of `kontiki agent --help`")
    })?;
    Ok(flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_machines_and_memory_need_format_10() {
        let with = |settings: &Settings, flags: &str| {
            let matches = UpArgs::augment_args(clap::Command::new("up")).get_matches_from(flags.split(' '));
            settings.with(&clap::FromArgMatches::from_arg_matches(&matches).unwrap()).unwrap()
        };
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/format-10");
        let (stored, default) = (Settings::load(&fixture).unwrap(), Settings::load(&fixture.join("none")).unwrap());
        assert_eq!(with(&default, "up --machines=3 --memory=512MiB --offline"), stored);
        assert_eq!(with(&stored, "up --offline"), stored);
        let limited = with(&default, "up --memory=512MiB");
        assert_eq!((limited.format, with(&limited, "up --memory=none").format), (10, 1));
    }

    #[test]
    fn a_pool_among_the_addresses_of_services_or_pods_is_refused() {
        assert_eq!(checked_pool("10.1.0.8/31").unwrap(), "10.1.0.8-10.1.0.9");
        for pool in ["10.1.0.8,10.96.0.7", "10.0.0.0/8", "fd00:10:244::9"] {
            assert!(checked_pool(pool).unwrap_err().to_string().contains("overlaps"), "{pool}");
        }
    }

    #[test]
    fn server_flags_are_checked_with_their_files() {
        let flags = |given: &str| server_flags(&given.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let oidc = "--oidc-issuer-url=https://a.invalid --oidc-client-id=k";
        assert_eq!(flags(&oidc.replace("--", "")).unwrap().join(" "), oidc);
        assert!(flags("").unwrap().is_empty());
        let symmetric = format!("{oidc} --oidc-signing-algs=HS256");
        let missing = std::path::absolute("missing.yaml").unwrap();
        for (given, complaint) in [
            ("--no-such-flag=1", "unknown flag"),
            ("--audit-log-path=a", "sets --audit-log-path itself"),
            ("--oidc-client-id", "write --oidc-client-id=VALUE"),
            ("--oidc-client-id=k", "need --oidc-issuer-url"),
            ("--oidc-issuer-url=https://a.invalid", "must be given together"),
            (symmetric.as_str(), "not supported"),
            ("--audit-log-compress", "need --audit-policy-file"),
            ("--audit-policy-file=missing.yaml", missing.to_str().unwrap()),
            ("--authentication-config=/dev/null", "kind: AuthenticationConfiguration"),
        ] {
            let error = flags(given).unwrap_err().to_string();
            assert!(error.contains(complaint), "{given}: {error}");
        }
    }

    #[test]
    fn agent_flags_are_completed_and_checked() {
        let flags = |given: &[&str]| agent_flags(&given.iter().map(ToString::to_string).collect::<Vec<_>>());
        let both = flags(&["resolv-conf=/dev/null", "--non-masquerade-cidrs=10.0.0.0/8"]).unwrap();
        assert_eq!(both, ["--resolv-conf=/dev/null", "--non-masquerade-cidrs=10.0.0.0/8"]);
        assert!(flags(&[""]).unwrap().is_empty());
        for (flag, complaint) in [
            ("--no-such-flag", "unexpected argument"),
            ("--dir=/x", "sets --dir itself"),
            ("--zone=a", "use --zones"),
            ("--non-masquerade-cidrs=10.0.0.1/8", "is not a CIDR"),
            ("--resolv-conf=/no/such/file", "/dev/null for none"),
        ] {
            let error = flags(&[flag]).unwrap_err().to_string();
            assert!(error.contains(complaint), "{error}");
        }
    }
}
