//! Flags of `kontiki install` and `kontiki uninstall`. Those of `install` are the services' own, collected as settings.

use std::{path::PathBuf, time::Duration};

use clap::{
    Arg, ArgMatches, Args, Command, FromArgMatches, Id, ValueHint, builder::Resettable, error::ErrorKind,
    parser::ValueSource,
};
use kontiki_backup::location::Location;
use kontiki_config::{Config, Service, names_file};

/// What `kontiki install` was asked for.
#[derive(Clone)]
pub(crate) struct InstallArgs {
    pub(crate) service: Service,
    /// From the command line and the environment, with absolute paths.
    pub(crate) given: Config,
    pub(crate) restore: Option<RestoreArgs>,
    pub(crate) key: KeyArgs,
    pub(crate) secrets: SecretArgs,
}

/// The flags with which machines install unattended. They are no settings, so they are never stored.
#[derive(Args, Clone, Default)]
#[command(about = None, long_about = None, next_help_heading = "Installing unattended")]
pub(crate) struct SecretArgs {
    /// A secret from `openssl rand -hex 32`, or @FILE, in place of a token. --join lists all masters; the first creates the cluster
    #[arg(long, env = "KONTIKI_SECRET", hide_env_values = true)]
    pub(super) secret: Option<String>,
    /// Another secret, or @FILE, that admits only nodes; they then do not need --secret
    #[arg(long, value_name = "SECRET", env = "KONTIKI_AGENT_SECRET", hide_env_values = true)]
    pub(super) agent_secret: Option<String>,
    /// With a secret: how long to wait for the other masters [default: 15m]
    #[arg(long, value_name = "DURATION", env = "KONTIKI_JOIN_TIMEOUT", value_parser = kontiki_host::flags::long_duration)]
    pub(super) join_timeout: Option<Duration>,
}

/// The flag of `kontiki install server` that exports the recovery key.
#[derive(Args, Clone, Debug, Default)]
#[command(about = None, long_about = None)]
pub(crate) struct KeyArgs {
    /// Write the recovery key to this new file; --backup-to needs this, --backup-recipient or an earlier `kontiki backup key`
    #[arg(long, value_name = "FILE")]
    pub(super) export_key: Option<PathBuf>,
}

/// The flags of `kontiki install server` that are no settings.
#[derive(Args, Clone, Debug)]
#[command(about = None, long_about = None, next_help_heading = "Restoring a cluster")]
pub(crate) struct RestoreArgs {
    /// Create the cluster from a backup, or from the newest in a directory or in s3://BUCKET/PREFIX?endpoint=URL
    #[arg(long = "restore", value_name = "URL", required = false, requires = "recovery_key")]
    #[arg(conflicts_with_all = ["init", "join", "token"])]
    pub(super) url: Location,
    /// The file with the backup's recovery key, or - for the standard input; it is not stored
    #[arg(long, value_name = "FILE", required = false, requires = "url")]
    pub(super) recovery_key: PathBuf,
    /// Do not take over the saved masters' flags, such as --api-vip and --backup-to
    #[arg(long = "ignore-saved-settings", requires = "url")]
    pub(super) ignores_settings: bool,
    /// The saved cluster is gone for good: take its nodes, addresses and backups, and run its CronJobs [default: make a copy]
    #[arg(long, requires = "url")]
    pub(super) take_over: bool,
    /// Delete the Nodes that do not return, wait until the cluster has so many nodes, and restore the lost volumes
    #[arg(long, value_name = "COUNT", requires = "url")]
    pub(super) replace_nodes: Option<usize>,
}

/// Flags of `kontiki uninstall`.
#[derive(Args, Clone, Debug)]
pub(crate) struct UninstallArgs {
    /// Also delete this machine's data, keys and configuration; a master first leaves its cluster
    #[arg(long)]
    pub(crate) purge: bool,
    /// Delete the keys that open the cluster's backups without asking [default: ask; without a terminal, keep them in
    /// /var/lib/kontiki-keys unless other masters have them]
    #[arg(long, requires = "purge")]
    pub(crate) delete_keys: bool,
    /// Delete this machine's local volumes without asking [default: ask; without a terminal, keep them]
    #[arg(long, requires = "purge")]
    pub(crate) delete_volumes: bool,
    /// Purge a master even if it cannot leave its cluster. The other masters may then lack a quorum for good
    #[arg(long, requires = "purge")]
    pub(crate) force: bool,
}

/// The flags of one subcommand, with their keys. A master has those of its node too.
fn flags(service: Service) -> Vec<(String, Arg)> {
    let mut flags = service.flags();
    if service == Service::Server {
        flags.push((kontiki_config::DISABLE_AGENT.to_owned(), kontiki_config::disable_agent_flag()));
        for (key, flag) in Service::Agent.flags() {
            if flags.iter().all(|(known, _)| *known != key) {
                let flag = if key == "agent-dir" { flag.id("agent_dir").long("agent-dir") } else { flag };
                flags.push((key, flag.help_heading("Options of the master's node")));
            }
        }
    } else {
        flags.retain(|(key, _)| key != "server-dir");
    }
    let adapt = |(key, flag): (String, Arg)| {
        // What a flag requires may be in the file.
        let flag = flag.requires(Resettable::<Id>::Reset);
        let help = "The join token, @FILE, or - to read it from the standard input; it is not stored";
        let flag = if key == "token" { flag.help(help) } else { flag };
        (key, flag)
    };
    flags.into_iter().map(adapt).collect()
}

fn is_path(flag: &Arg) -> bool {
    flag.get_value_hint() == ValueHint::AnyPath || names_file(flag)
}

impl Args for InstallArgs {
    fn augment_args(command: Command) -> Command {
        let subcommand = |service: Service, about: &'static str| {
            let command = Command::new(service.name()).args(flags(service).into_iter().map(|(_, flag)| flag));
            let command = if service == Service::Server {
                RestoreArgs::augment_args(KeyArgs::augment_args(command))
            } else {
                command
            };
            SecretArgs::augment_args(command).about(about)
        };
        command
            .subcommand_required(true)
            .arg_required_else_help(true)
            .subcommand(subcommand(Service::Server, "Make this machine a master that also runs pods"))
            .subcommand(subcommand(Service::Agent, "Make this machine a node"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for InstallArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let named = |service: Service| Some((service, matches.subcommand_matches(service.name())?));
        let found = Service::ALL.into_iter().find_map(named);
        let (service, matches) = found.ok_or_else(|| clap::Error::new(ErrorKind::MissingSubcommand))?;
        let mut given = Config::default();
        for (key, flag) in flags(service) {
            let id = flag.get_id().as_str();
            if !matches!(matches.value_source(id), Some(ValueSource::CommandLine | ValueSource::EnvVariable)) {
                continue;
            }
            let mut values = Vec::new();
            for value in matches.get_raw(id).into_iter().flatten() {
                let is_path = is_path(&flag) && !value.is_empty() && value != "-";
                let value = if is_path { std::path::absolute(value)?.into_os_string() } else { value.to_owned() };
                values.push(value.into_string().map_err(|_| clap::Error::new(ErrorKind::InvalidUtf8))?);
            }
            given.0.insert(key, values);
        }
        let restores = service == Service::Server && matches.contains_id("url");
        let restore = restores.then(|| RestoreArgs::from_arg_matches(matches)).transpose()?;
        let key = if service == Service::Server { KeyArgs::from_arg_matches(matches)? } else { KeyArgs::default() };
        Ok(Self { service, given, restore, key, secrets: SecretArgs::from_arg_matches(matches)? })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(line: &str) -> Result<Config, clap::Error> {
        let matches = InstallArgs::augment_args(Command::new("install")).try_get_matches_from(line.split(' '))?;
        Ok(InstallArgs::from_arg_matches(&matches)?.given)
    }

    #[test]
    fn only_given_flags_become_settings_and_paths_become_absolute() {
        let line = "install server --init --dir /s --agent-dir a --node-label a=b,c=d --node-label e=f --disable-agent";
        let settings = given(line).unwrap();
        let keys: Vec<&str> = settings.0.keys().map(String::as_str).collect();
        assert_eq!(keys, ["agent-dir", "disable-agent", "init", "node-label", "server-dir"]);
        assert_eq!(settings.0["node-label"], ["a=b", "c=d", "e=f"]);
        assert_eq!((settings.get("init"), settings.get("disable-agent")), (Some("true"), Some("true")));
        assert_eq!(settings.get("agent-dir"), std::path::absolute("a").unwrap().to_str());
        assert_eq!(given("install agent --dir /a --token -").unwrap().get("agent-dir"), Some("/a"));
        for line in ["install", "install agent --init", "install server --init --join x", "install agent --max-pods 0"]
        {
            assert!(given(line).is_err(), "{line}");
        }
    }
}
