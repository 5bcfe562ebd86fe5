//! Turns the flags of a service into shared settings, and settings back into flags.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{self, Path},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};
use kontiki_host::files::{self, PathContext as _};

use super::{Scope, Setting, Values};

const FILE_MIB_MAX: u64 = 4;
/// These take lists, but clap does not split them.
const UNSPLIT_LISTS: [&str; 2] = ["disable", "load-balancer-pool"];
/// The order of these lists means nothing.
const SETS: [&str; 3] = ["disable", "enable-admission-plugins", "tls-san"];

/// The values of flags, by the flags' names without the dashes.
pub type Flags = BTreeMap<String, Vec<String>>;
/// Reads the file of the setting with this key.
pub type Reader = fn(&str, &Path) -> Result<String>;

/// What the command line, the variables and the configuration file have given to a service, by the IDs of its arguments.
///
/// It must be the first field of the service's arguments, because parsing a field removes its values.
#[derive(Clone, Debug, Default)]
pub struct Given(BTreeMap<String, Vec<String>>);

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |id: &&str| matches.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
        let with_words = |id: &str| {
            let words = matches.try_get_raw(id).ok()??.map(|word| word.to_string_lossy().into_owned());
            Some((id.to_owned(), words.collect()))
        };
        Ok(Self(matches.ids().map(clap::Id::as_str).filter(is_given).filter_map(with_words).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for Given {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// The flags that a service was started with.
#[derive(Clone, Debug, Default)]
pub struct Own {
    /// Which settings it shares.
    pub scope: Scope,
    /// All of its flags.
    pub flags: Flags,
    /// Its values of the shared ones. A file that cannot be read is named by its path.
    pub values: Values,
}

impl Own {
    /// `T` has the arguments of the service.
    pub fn of<T: Args>(given: &Given, scope: Scope, read: Reader) -> Self {
        let mut own = Self { scope, ..Self::default() };
        for flag in command::<T>().get_arguments() {
            let Some((key, words)) = flag.get_long().zip(given.0.get(flag.get_id().as_str())) else { continue };
            own.flags.insert(key.to_owned(), words.clone());
            if scope.has(key) {
                let setting = setting_of(flag, words, read).unwrap_or_else(|_| Setting::of_words(words.clone()));
                own.values.insert(key.to_owned(), setting);
            }
        }
        own
    }

    /// The flags for running with these settings, whose files are in `dir`. Where it names the same, the service keeps its own flag.
    pub fn flags_for(&self, values: &Values, dir: &Path) -> Result<Flags> {
        let is_same = |key: &String| self.values.get(key) == Some(values.get(key).unwrap_or(&Setting::default()));
        let mut flags = self.flags.clone();
        flags.retain(|key, _| !self.scope.has(key) || is_same(key));

        for (key, setting) in values {
            let words = match setting.files.contains_key(key) {
                true => vec![path::absolute(dir.join(key))?.display().to_string()],
                false => setting.words.clone(),
            };
            flags.entry(key.clone()).or_insert(words);
        }
        Ok(flags)
    }
}

/// A flag's values in the one form in which machines compare them.
pub fn setting_of(flag: &Arg, words: &[String], read: Reader) -> Result<Setting> {
    let key = flag.get_long().unwrap_or_default();
    let is_list = flag.get_value_delimiter().is_some() || UNSPLIT_LISTS.contains(&key);
    let items = words.iter().flat_map(|word| word.split(move |letter| is_list && letter == ','));
    let mut words = Vec::from_iter(items.map(str::to_owned));

    let defaults = Vec::from_iter(flag.get_default_values().iter().map(|word| word.to_string_lossy().into_owned()));
    let is_off = |word: &String| word == "false" && !flag.get_action().takes_values();
    words.retain(|word| !is_off(word) && (!word.is_empty() || !defaults.is_empty()));
    if SETS.contains(&key) {
        words.sort();
        words.dedup();
    }

    let names_file = flag.get_value_names().unwrap_or_default().iter().any(|name| name.as_str() == "FILE");
    Ok(match words.as_slice() {
        _ if words == defaults => Setting::default(),
        [path] if names_file && key != "audit-log-path" => Setting::of_file(key, read(key, Path::new(path))?),
        _ => Setting::of_words(words),
    })
}

/// A [`Reader`] for a file that names no others.
pub fn read_text(_key: &str, path: &Path) -> Result<String> {
    // A pipe can be read only once.
    ensure!(fs::metadata(path).cannot("read", path)?.is_file(), "{} is no regular file", path.display());
    File::open(path).and_then(|file| apimachinery::text::read(file, FILE_MIB_MAX)).cannot("read", path)
}

/// Writes the files of these settings to a private directory. Those that are there already stay, so it works on a full disk.
pub fn write_files(values: &Values, dir: &Path) -> Result<()> {
    for (key, setting) in values {
        ensure!(setting.has_plain_names(key), "the setting {key:?} has a file with a wrong name");
        for (name, text) in &setting.files {
            if fs::read_to_string(dir.join(name)).ok().as_ref() != Some(text) {
                files::private_folder(dir)?;
                files::write_durably(&dir.join(name), text.as_bytes(), 0o600)?;
            }
        }
    }
    Ok(())
}

/// The arguments of a service that has exactly these flags. This process's variables do not count.
pub fn parse<T: Args>(flags: &Flags) -> Result<T> {
    let command = command::<T>().mut_args(|flag| flag.env(None::<&'static str>));
    let mut line = Vec::new();
    for (key, words) in flags {
        let flag = command.get_arguments().find(|flag| flag.get_long() == Some(key.as_str()));
        let is_switch = !flag.with_context(|| format!("this version has no flag --{key}"))?.get_action().takes_values();
        for word in words {
            match word.as_str() {
                "false" if is_switch => {}
                "true" if is_switch => line.push(format!("--{key}")),
                _ => line.push(format!("--{key}={word}")),
            }
        }
    }
    let parsed = command.try_get_matches_from(line).and_then(|matches| T::from_arg_matches(&matches));
    parsed.map_err(|error| anyhow!(summary(&error)))
}

fn command<T: Args>() -> Command {
    T::augment_args(Command::new("service").no_binary_name(true))
}

/// The first paragraph of clap's message, on one line.
pub fn summary(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines: Vec<&str> = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
    lines.join(" ").trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Args, Debug)]
    struct Service {
        #[command(flatten)]
        given: Given,
        #[arg(long = "name")]
        own_name: Option<String>,
        #[arg(long, value_delimiter = ',')]
        tls_san: Vec<String>,
        #[arg(long, default_value_t = 24)]
        backup_keep: u32,
        #[arg(long)]
        rebalance_replicas: bool,
        #[arg(long, value_name = "FILE")]
        audit_policy_file: Option<String>,
    }

    fn own(line: &str) -> Own {
        let service = Service::from_arg_matches(&command::<Service>().get_matches_from(line.split(' '))).unwrap();
        Own::of::<Service>(&service.given, Scope::Masters, |_, _| Ok("rules".to_owned()))
    }

    #[test]
    fn equal_settings_are_equal_however_they_are_written() {
        let one = own("--name=m1 --tls-san=b,a --audit-policy-file=/one --backup-keep=24");
        let other = own("--name=m2 --tls-san=a --tls-san=b --audit-policy-file=/other --backup-keep=24");
        assert_eq!(one.values, other.values);
        assert_eq!(one.values["backup-keep"], Setting::default());
    }

    #[test]
    fn a_service_keeps_its_own_flags_and_inherits_the_others() {
        let cluster = own("--rebalance-replicas --audit-policy-file=/one").values;
        let with = |line: &str| parse::<Service>(&own(line).flags_for(&cluster, Path::new("/dir")).unwrap()).unwrap();

        let inheriting = with("--name=m2 --backup-keep=3 --tls-san=a");
        assert_eq!((inheriting.own_name.as_deref(), inheriting.backup_keep), (Some("m2"), 24));
        assert!(inheriting.rebalance_replicas && inheriting.tls_san.is_empty());
        assert_eq!(inheriting.audit_policy_file.unwrap(), "/dir/audit-policy-file");
        assert_eq!(with("--audit-policy-file=/own").audit_policy_file.unwrap(), "/own");
    }
}
