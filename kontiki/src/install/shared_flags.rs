//! The flags of this process that backups keep.

use std::path::Path;

use anyhow::Result;
use clap::{Args as _, Command, parser::ValueSource};
use kontiki_config::{Config, Service};
use kontiki_master::{SavedFlags, ServerArgs};
use kontiki_upgrade::settings::{REGISTRIES, Scope, is_shared};

/// What a restored master takes over besides: nodes and clients expect it of the master that it replaces.
const OF_SUCCESSOR: [&str; 4] = ["api-port", "client-port", "peer-port", kontiki_config::DISABLE_AGENT];

/// Whether backups keep this setting beside the store, which has the registries.
pub(super) fn is_saved(key: &str) -> bool {
    (is_shared(key) && key != REGISTRIES) || OF_SUCCESSOR.contains(&key)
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

/// What backups keep of this process's flags, variables and file. The master adds the settings that it shares with the others.
pub(crate) fn of_this_master(args: &ServerArgs) -> Result<SavedFlags> {
    let mut config = file_of(args)?;
    config.0.extend(given_to_this_master()?.0);
    config.0.retain(|key, _| is_saved(key) && !Scope::Masters.has(key));
    Ok(SavedFlags { values: config.0, ..SavedFlags::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_whose_help_says_so_is_shared() {
        for (key, flag) in Service::ALL.into_iter().flat_map(Service::flags) {
            let says_so = flag.get_help().is_some_and(|help| help.to_string().contains("; shared by "));
            assert!(!says_so || is_shared(&key), "{key}");
        }
    }
}
