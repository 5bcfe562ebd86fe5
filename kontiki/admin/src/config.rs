//! `kontiki config`: shows, compares and changes the settings that the masters or the nodes share.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, anyhow, ensure};
use apimachinery::{codec::yaml, text::printable};
use clap::{Arg, Args, Subcommand};
use kontiki_access::{
    connection::{Connection, TargetArgs},
    output::{OutputArgs, keep_private},
};
use kontiki_agent::AgentArgs;
use kontiki_config::Service;
use kontiki_host::{config_file::AsTyped, text::align};
use kontiki_upgrade::settings::{
    BYTES_MAX, Overview, PATH, REGISTRIES, Scope, Setting, Values,
    flags::{self, read_text, setting_of},
    is_shared,
};
use serde_json::Value;

use crate::{rollout, upgrade::masters::Masters};

const FIXED: [&str; 3] = ["cluster-cidr", "cluster-domain", "service-cidr"];

/// The commands of `kontiki config`.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// List the settings that are not at their defaults, without credentials
    Show(ListArgs),
    /// List the masters and nodes that depart from them
    Diff(ListArgs),
    /// Print one setting in full, or the file that it holds; this shows credentials
    Get {
        /// The name of a flag, without the dashes
        key: String,
        /// The cluster.
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Change settings on one machine after another, and take that back if one does not become ready
    Set {
        /// A flag's name and its value; a file is read here. Repeat a key for a list
        #[arg(value_name = "KEY=VALUE", required = true)]
        settings: Vec<String>,
        /// The cluster.
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Return settings to their defaults in the same way
    Unset {
        /// The name of a flag, without the dashes
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        /// The cluster.
        #[command(flatten)]
        target: TargetArgs,
    },
}

/// Flags of the commands that list.
#[derive(Args, Clone, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command. A change goes on if this is interrupted.
pub async fn run(command: Command, say: &mut dyn FnMut(&str)) -> Result<()> {
    let connect = async |target: &TargetArgs| Masters::of(Connection::find(target)?.api()?).await;
    let (changes, target) = match &command {
        Command::Show(args) | Command::Diff(args) => {
            let overview: Overview = connect(&args.target).await?.get(PATH).await?;
            let text = if matches!(command, Command::Show(_)) { table } else { differences };
            say(&args.output.render(&overview, text)?);
            return Ok(());
        }
        Command::Get { key, target } => {
            shared_flag(key)?;
            let overview: Overview = connect(target).await?.get(&format!("{PATH}?{key}")).await?;
            let setting = overview.revealed.with_context(|| format!("{key} is not set"))?;
            keep_private();
            let text = setting.files.get(key).cloned().unwrap_or_else(|| setting.words.join("\n"));
            text.lines().for_each(|line| say(&line.split('\t').map(printable).collect::<Vec<_>>().join("\t")));
            return Ok(());
        }
        Command::Set { settings, target } => (read(settings)?, target),
        Command::Unset { keys, target } => {
            let unset = |key: &String| shared_flag(key).map(|_| (key.clone(), Setting::default()));
            (keys.iter().map(unset).collect::<Result<Values>>()?, target)
        }
    };

    let masters = connect(target).await?;
    let before: Overview = masters.get(PATH).await?;
    masters.post(PATH, &changes).await.context("nothing was changed")?;
    say("The cluster applies the settings now, also if you interrupt this command.");
    changes.iter().for_each(|(key, setting)| say(&describe_change(&before, key, setting)));
    rollout::follow(&masters, say).await?;

    let overview: Overview = masters.get(PATH).await?;
    overview.differences.iter().for_each(|difference| say(&format!("note: {}", printable(difference))));
    Ok(())
}

/// A new value replaces a whole list, so the old one is worth seeing.
fn describe_change(before: &Overview, key: &str, setting: &Setting) -> String {
    let old = before.settings.get(key).cloned().unwrap_or_else(|| Setting::default().describe(key));
    printable(&format!("{key}: {old} -> {}", setting.describe(key)))
}

fn table(overview: &Overview) -> String {
    let mut rows = vec![vec!["SETTING".to_owned(), "VALUE".to_owned()]];
    rows.extend(overview.settings.iter().map(|(key, value)| vec![key.clone(), value.clone()]));
    let listed =
        if overview.settings.is_empty() { "All settings have their defaults.\n".to_owned() } else { align(&rows) };
    let note = if overview.differences.is_empty() { "" } else { "Some machines differ: see `kontiki config diff`." };
    listed + note
}

fn differences(overview: &Overview) -> String {
    if overview.differences.is_empty() {
        return "Every machine has the cluster's settings.".to_owned();
    }
    overview.differences.iter().map(|line| printable(line) + "\n").collect()
}

/// The flag of a master or an agent that has this key.
fn shared_flag(key: &str) -> Result<Arg> {
    let flags = BTreeMap::from_iter(Service::ALL.into_iter().flat_map(Service::flags));
    let flag = flags.get(key).with_context(|| kontiki_config::unknown_key(key, flags.keys()))?;
    ensure!(!FIXED.contains(&key), "{key} is chosen with --init, and cannot change; `kontiki server --help` says more");
    ensure!(is_shared(key), "{key} is a setting of each machine: write it into that machine's configuration file");
    Ok(flag.clone())
}

/// The settings of the command line, with their files. The masters check their own, but know none of the agent's flags.
fn read(assignments: &[String]) -> Result<Values> {
    let mut given: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for assignment in assignments {
        let (key, word) = assignment.split_once('=').context("write each setting as KEY=VALUE, or as KEY=true")?;
        // An unset variable of a shell must not turn off auditing.
        ensure!(!word.is_empty(), "{key:?} has an empty value; `kontiki config unset` restores a default");
        given.entry(key).or_default().push(word.to_owned());
    }

    let mut values = Values::new();
    for (key, words) in given {
        let mut setting = setting_of(&shared_flag(key)?, &words, kontiki_master::read_setting_file)?;
        if key == REGISTRIES && !setting.files.is_empty() {
            setting = registries(Path::new(&words.concat()))?;
        } else if Scope::Nodes.has(key) {
            flags::parse::<AgentArgs>(&[(key.to_owned(), setting.words.clone())].into())?;
        }
        values.insert(key.to_owned(), setting);
    }

    let size = serde_json::to_vec(&values)?.len();
    ensure!(size <= BYTES_MAX, "the settings have {size} bytes with their files, and may have {BYTES_MAX}");
    Ok(values)
}

/// A `registries.yaml` with the certificates and keys that it names, which the nodes keep beside it.
fn registries(path: &Path) -> Result<Setting> {
    node_agent_runtime::image::check_registries(path).map_err(|why| anyhow!(why))?;
    let path = fs::canonicalize(path)?;
    let mut text = read_text(REGISTRIES, &path)?;
    // A password such as 0123 must stay text.
    let guessed: Value = yaml::file::read(&text)?;
    let mut document = yaml::file::read_with(&text, AsTyped(&guessed))?;

    let mut files = BTreeMap::new();
    let hosts = document.get_mut("configs").and_then(Value::as_object_mut).into_iter().flat_map(|it| it.values_mut());
    for (field, value) in hosts.filter_map(|host| host.get_mut("tls")?.as_object_mut()).flatten() {
        if field == "insecure_skip_verify" {
            *value = yaml::file::read(value.as_str().unwrap_or("false"))?;
        }
        let Some(named) = value.as_str().filter(|named| field.ends_with("_file") && !named.is_empty()) else {
            continue;
        };
        let name = format!("{REGISTRIES}.{}", files.len() + 1);
        files.insert(name.clone(), read_text(REGISTRIES, &path.with_file_name("").join(named))?);
        *value = name.into();
    }
    if !files.is_empty() {
        text = serde_json::to_string_pretty(&document)?;
    }
    files.insert(REGISTRIES.to_owned(), text);
    Ok(Setting { words: Vec::new(), files })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_refused_with_its_fix() {
        for (assignment, fix) in [
            ("oidc-issuer=https://a.test", "unknown key"),
            ("reboot-command=true", "each machine"),
            ("pod-routing=sideways", "vxlan"),
            ("audit-policy-file=/no/such/file", "cannot read /no/such/file"),
            ("rebalance-replicas", "KEY=true"),
            ("audit-policy-file=", "config unset"),
            ("cluster-cidr=10.1.0.0/16", "cannot change"),
        ] {
            let refusal = format!("{:#}", read(&[assignment.to_owned()]).unwrap_err());
            assert!(refusal.contains(fix), "{assignment}: {refusal}");
        }
    }

    #[test]
    fn a_change_shows_the_value_that_it_replaces_and_no_credential() {
        let settings = [("tls-san".to_owned(), "a.test".to_owned())].into();
        let before = Overview { settings, differences: Vec::new(), revealed: None };
        let new = Setting::of_words(vec!["b.test".to_owned()]);
        assert_eq!(describe_change(&before, "tls-san", &new), "tls-san: a.test -> b.test");
        assert_eq!(describe_change(&before, "alert-to", &new), "alert-to: (the default) -> (hidden)");
    }

    #[test]
    fn the_registries_take_their_certificates_along() {
        let dir = tempfile::tempdir().unwrap();
        let authority = kontiki_pki::Authority::generate("mirror").unwrap();
        fs::write(dir.path().join("ca.crt"), authority.cert()).unwrap();
        fs::write(dir.path().join("file"), "configs: {mirror.test: {tls: {ca_file: ca.crt}}}").unwrap();
        let values = read(&[format!("{REGISTRIES}={}", dir.path().join("file").display())]).unwrap();

        let node = tempfile::tempdir().unwrap();
        flags::write_files(&values, node.path()).unwrap();
        drop(dir);
        assert_eq!(node_agent_runtime::image::check_registries(&node.path().join(REGISTRIES)), Ok(()));
    }
}
