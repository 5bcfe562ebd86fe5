//! The configuration file and the environment variables of `kontiki server` and `kontiki agent`.
//!
//! Keys and variables are derived from the flags, so a new flag has both. A flag wins over its variable, and that over the file.

use std::{
    any::TypeId,
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::File,
    io::ErrorKind,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::codec::yaml;
use clap::{Arg, ArgAction, Args as _, Command, FromArgMatches};
use kontiki_agent::AgentArgs;
use kontiki_host::{
    config_file::{self, AsTyped, FILE_MIB_MAX, PATH},
    flags::{CONFIG_VARIABLE, with_variable},
};
use kontiki_master::ServerArgs;
use kontiki_upgrade::settings::flags::summary;
use serde_json::Value;

/// The one key that is no flag of a service: `kontiki install server` reads it.
pub const DISABLE_AGENT: &str = "disable-agent";

/// A command that reads the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// `kontiki server`.
    Server,
    /// `kontiki agent`.
    Agent,
}

impl Service {
    /// Both services, the master first.
    pub const ALL: [Self; 2] = [Self::Server, Self::Agent];

    /// The name of the subcommand.
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Agent => "agent",
        }
    }

    fn command(self) -> Command {
        let command = Command::new(self.name()).no_binary_name(true);
        match self {
            Self::Server => ServerArgs::augment_args(command),
            Self::Agent => AgentArgs::augment_args(command),
        }
    }

    /// Its flags with their keys. Both services have `--dir`, so those keys are `server-dir` and `agent-dir`.
    pub fn flags(self) -> Vec<(String, Arg)> {
        let keyed = |flag: &Arg| match flag.get_long()? {
            "config" => None,
            "dir" => Some((format!("{}-dir", self.name()), flag.clone())),
            long => Some((long.to_owned(), flag.clone())),
        };
        self.command().get_arguments().filter_map(keyed).collect()
    }
}

/// The flag `--disable-agent` of `kontiki install server`.
pub fn disable_agent_flag() -> Arg {
    let flag = Arg::new(DISABLE_AGENT).long(DISABLE_AGENT).value_name("BOOL").value_parser(clap::value_parser!(bool));
    let flag = flag.num_args(0..=1).require_equals(true).default_missing_value("true");
    with_variable(flag.help("Run no pods on this master"))
}

/// Whether a flag's value is the name of a file.
pub fn names_file(flag: &Arg) -> bool {
    flag.get_value_names().unwrap_or_default().iter().any(|name| name.as_str() == "FILE")
}

/// Values by key, as they would be written after the flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config(pub BTreeMap<String, Vec<String>>);

impl Config {
    /// The file's text and settings; `None` if it does not exist.
    pub fn read(path: &Path) -> Result<Option<(String, Self)>> {
        let read = || -> Result<Option<(String, Self)>> {
            let file = match File::open(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                opened => opened?,
            };
            let is_public = file.metadata()?.permissions().mode() & 0o004 != 0;
            let text = apimachinery::text::read(file, FILE_MIB_MAX)?;
            let config = Self::parse(&text)?;
            ensure!(
                !is_public || config.get("token").is_none_or(|token| token.starts_with('@')),
                "it holds a token, and every user can read it: run `chmod 600` on it, or write `token: \"@FILE\"`"
            );
            Ok(Some((text, config)))
        };
        read().with_context(|| path.display().to_string())
    }

    fn parse(text: &str) -> Result<Self> {
        let form = "write one `flag: value` a line";
        let guessed: Value = yaml::file::read(text).map_err(|error| anyhow!("{error}; {form}"))?;
        let entries = match yaml::file::read_with(text, AsTyped(&guessed))? {
            Value::Null => serde_json::Map::new(),
            Value::Object(entries) => entries,
            _ => bail!("it is not a YAML mapping; {form}"),
        };

        let mut flags: BTreeMap<String, Arg> = Service::ALL.into_iter().flat_map(Service::flags).collect();
        flags.insert(DISABLE_AGENT.to_owned(), disable_agent_flag());
        let mut config = Self::default();
        for (key, value) in entries {
            let flag = flags.get(&key).with_context(|| unknown_key(&key, flags.keys()))?;
            let values = values(flag, value, &guessed[&key]).with_context(|| format!("key {key:?}"))?;
            config.0.insert(key, values);
        }
        Ok(config)
    }

    /// The value of a key that takes one.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.first().map(String::as_str)
    }

    /// The settings of a service as flags, except for those for which `is_given` holds.
    fn arguments(&self, service: Service, is_given: impl Fn(&Arg) -> bool) -> Vec<String> {
        let mut arguments = Vec::new();
        for (key, flag) in service.flags() {
            let (Some(values), Some(long)) = (self.0.get(&key), flag.get_long()) else { continue };
            if is_given(&flag) {
                continue;
            }
            if flag.get_action().takes_values() {
                arguments.extend(values.iter().map(|value| format!("--{long}={value}")));
            } else if self.get(&key) == Some("true") {
                arguments.push(format!("--{long}"));
            }
        }
        arguments
    }

    /// What a service gets that is started with this file alone: this process's variables do not count.
    pub fn args_of<T: FromArgMatches>(&self, service: Service) -> Result<T> {
        let command = service.command().mut_args(|flag| flag.env(None::<&'static str>));
        let flags = self.flags_of(service);
        let parsed = command.try_get_matches_from(flags).and_then(|matches| T::from_arg_matches(&matches));
        parsed.map_err(|error| anyhow!(summary(&error)))
    }

    /// All settings of a service as flags.
    pub fn flags_of(&self, service: Service) -> Vec<String> {
        self.arguments(service, |_| false)
    }

    /// The text of a file with these settings, made from `previous`. The lines of unchanged keys stay, with all comments.
    pub fn to_text(&self, previous: &str) -> String {
        let unchanged = Self::parse(previous).unwrap_or_default();
        let is_kept = |key: &str| self.0.contains_key(key) && self.0.get(key) == unchanged.0.get(key);
        let (mut text, mut keeps) = (String::new(), true);
        for line in previous.lines() {
            if line.starts_with(|first: char| first.is_ascii_lowercase()) {
                keeps = is_kept(line.split(':').next().unwrap_or_default().trim_end());
            }
            if keeps || line.is_empty() || line.starts_with('#') {
                text.extend([line, "\n"]);
            }
        }
        text.extend(self.0.iter().filter(|(key, _)| !is_kept(key)).map(|(key, values)| entry(key, values)));
        if Self::parse(&text).is_ok_and(|parsed| parsed == *self) {
            return text;
        }
        // A file in flow style, for example.
        self.0.iter().map(|(key, values)| entry(key, values)).collect()
    }
}

fn entry(key: &str, values: &[String]) -> String {
    match values {
        [value] if value == "true" || value == "false" => format!("{key}: {value}\n"),
        [value] => format!("{key}: {}\n", Value::from(value.as_str())),
        _ => format!("{key}: {}\n", Value::from(values.to_vec())),
    }
}

/// The values of one key, checked by its flag's parser. `guessed` is the same value with the types that YAML gives it.
fn values(flag: &Arg, typed: Value, guessed: &Value) -> Result<Vec<String>> {
    let items = match typed {
        Value::Array(items) if matches!(flag.get_action(), ArgAction::Append) => items,
        Value::Array(_) => bail!("it takes one value, not a list"),
        value => vec![value],
    };
    let value = |item: Value| match item {
        // YAML has more spellings than the flags, such as `yes` and `1_000`. A name such as `NO` must not become `false`.
        Value::String(text) => check(flag, &text).map(|()| text.clone()).or_else(|error| {
            let takes_text = flag.get_value_parser().type_id() == TypeId::of::<String>();
            let is_other_spelling = guessed.is_boolean() || guessed.is_u64() && text.contains(['_', 'x', 'o']);
            let meant = guessed.to_string();
            if is_other_spelling && !takes_text && check(flag, &meant).is_ok() { Ok(meant) } else { Err(error) }
        }),
        Value::Null => Err(anyhow!("it has no value: give it one, or remove it")),
        _ => Err(anyhow!("write its value as you would after the flag")),
    };
    items.into_iter().map(value).collect()
}

fn check(flag: &Arg, value: &str) -> Result<()> {
    if !flag.get_action().takes_values() {
        ensure!(value == "true" || value == "false", "write true or false");
        return Ok(());
    }

    let alone = Arg::new("VALUE").value_parser(flag.get_value_parser().clone());
    let alone = alone.value_delimiter(flag.get_value_delimiter()).num_args(1..);
    let parsed = Command::new("key").arg(alone).try_get_matches_from(["key", "--", value]);
    parsed.map(drop).map_err(|error| anyhow!(summary(&error).replace(" for '[VALUE]...'", "")))
}

/// The error for a key that is none of these, with the likely fix.
pub fn unknown_key<'a>(key: &str, known: impl Iterator<Item = &'a String>) -> String {
    let plain = key.to_lowercase().replace('_', "-");
    let nearest = known.map(|name| (strsim::levenshtein(plain.trim_start_matches('-'), name), name)).min();
    let advice = match nearest {
        _ if key == "dir" => "write \"server-dir\" or \"agent-dir\"".to_owned(),
        _ if let Some(refusal) = kontiki_access::k3s_switches::refusal(key) => refusal,
        Some((0..=2, name)) => format!("did you mean {name:?}?"),
        _ => "the keys are the flags of `kontiki server --help` and `kontiki agent --help`".to_owned(),
    };
    format!("unknown key {key:?}: {advice}")
}

/// The service that a command line starts, and the line's words.
fn started_by(line: &[OsString]) -> Option<(Service, Vec<String>)> {
    let service = Service::ALL.into_iter().find(|service| line.get(1).is_some_and(|word| word == service.name()))?;
    let words: Vec<String> = line.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let only_asks = words.iter().any(|word| ["-h", "--help", "-V", "--version"].contains(&word.as_str()));
    (!only_asks).then_some((service, words))
}

/// The path that a flag or its variable names.
fn given_path(words: &[String], flag: &str, variable: &OsStr) -> Option<PathBuf> {
    let after_flag = words.iter().skip_while(|word| *word != flag).nth(1).map(String::as_str);
    let named = after_flag.or_else(|| words.iter().find_map(|word| word.strip_prefix(flag)?.strip_prefix('=')));
    named.map(PathBuf::from).or_else(|| std::env::var_os(variable).map(PathBuf::from))
}

/// The directory of the service that a command line starts. Nothing else is checked: it may be meant for a later version.
pub fn service_dir(line: &[OsString]) -> Option<PathBuf> {
    let (service, words) = started_by(line)?;
    let (key, flag) = service.flags().into_iter().find(|(_, flag)| flag.get_long() == Some("dir"))?;
    let in_file = || {
        let file = given_path(&words, "--config", CONFIG_VARIABLE.as_ref()).unwrap_or_else(|| PATH.into());
        config_file::directory(&file, &key)
    };
    let default = || flag.get_default_values().first().map(PathBuf::from);
    given_path(&words, "--dir", flag.get_env()?).or_else(in_file).or_else(default)
}

/// The command line with the file's settings added, if it is that of a service.
pub fn complete(mut line: Vec<OsString>) -> Result<Vec<OsString>> {
    let Some((service, words)) = started_by(&line) else { return Ok(line) };
    let named = given_path(&words, "--config", CONFIG_VARIABLE.as_ref());
    let config = match (Config::read(named.as_deref().unwrap_or(Path::new(PATH))), named) {
        (Ok(Some((_, config))), _) => config,
        (Ok(None), None) => return Ok(line),
        (Ok(None), Some(path)) => bail!("--config: {} does not exist; name /dev/null for no file", path.display()),
        (Err(error), _) if error.is::<std::io::Error>() => {
            return Err(error.context("cannot read the configuration file (`--config /dev/null` reads none)"));
        }
        (Err(error), _) => return Err(error),
    };
    let given: Vec<&str> = words.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next()).collect();
    let arguments = config.arguments(service, |flag| {
        flag.get_long().is_some_and(|long| given.contains(&long))
            || flag.get_env().is_some_and(|name| std::env::var_os(name).is_some())
    });
    line.splice(2..2, arguments.into_iter().map(OsString::from));
    Ok(line)
}

/// Fails if the service of this command line would not start again, with its configuration file as that is now.
pub fn check_restart(line: Vec<OsString>) -> Result<()> {
    let Some((service, _)) = started_by(&line) else { return Ok(()) };
    let words = complete(line)?.into_iter().skip(2);
    let matches = service.command().try_get_matches_from(words).map_err(|error| anyhow!(summary(&error)))?;
    match service {
        Service::Server => kontiki_master::check_restart(&ServerArgs::from_arg_matches(&matches)?),
        Service::Agent => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_edit_is_found_before_a_restart() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let check = |text: &str| {
            std::fs::write(&file, text).unwrap();
            check_restart(["kontiki", "agent", "--config", file.path().to_str().unwrap()].map(OsString::from).to_vec())
        };
        check("max-pods: 5\n").unwrap();
        assert!(format!("{:#}", check("max-pods:\n").unwrap_err()).contains("it has no value"));
    }

    #[test]
    fn a_services_directory_is_found_among_settings_of_a_later_version() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "later-key: 1\nagent-dir: /from/file\n").unwrap();
        let dir = |flags: &str| {
            let line = format!("kontiki {flags} --later-flag --config={}", file.path().display());
            service_dir(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
        };
        assert_eq!(dir("agent"), Some("/from/file".into()));
        assert_eq!(dir("agent --dir /given"), Some("/given".into()));
        assert_eq!(dir("server"), Some("/var/lib/kontiki/server".into()));
        assert_eq!((dir("status"), dir("server --help")), (None, None));
    }

    const FILE: &str = "# Ours.\nname: m1\ninit: true\napi-port: 7443\nserver-dir: /data/server\nagent-dir: /data/agent\n\
                        tls-san:\n  - api.example.com\n  - 10.9.9.9\n# Disks.\nnode-label: [disk=ssd]\nseccomp-default: false\n";

    #[test]
    fn each_service_takes_its_own_keys() {
        let config = Config::parse(FILE).unwrap();
        let server: ServerArgs = config.args_of(Service::Server).unwrap();
        assert!(server.init && server.master.api_port == 7443 && server.dir == Path::new("/data/server"));
        assert_eq!(server.extra_names(), ["api.example.com", "10.9.9.9"]);
        let agent: AgentArgs = config.args_of(Service::Agent).unwrap();
        assert_eq!((agent.dir, agent.server_dir), ("/data/agent".into(), Some("/data/server".into())));
        assert_eq!(agent.node_labels, [("disk".to_owned(), "ssd".to_owned())]);
        assert!(!agent.options.security.seccomp_default && agent.name.as_deref() == Some("m1"));
        assert_eq!(Config::parse("# Nothing yet.\n").unwrap(), Config::default());
    }

    #[test]
    fn a_bare_value_means_what_it_means_after_its_flag() {
        for text in ["01", "0042", "n", "off", "1.10", "1e3", "0x10", "true"] {
            let file = format!("name: &a {text}\nprovider-id: *a\nagent-dir: {text}\ntls-san:\n- a\n- off\n");
            let config = Config::parse(&file).unwrap();
            assert_eq!(["name", "provider-id", "agent-dir"].map(|key| config.get(key)), [Some(text); 3]);
            assert_eq!(config.0["tls-san"], ["a", "off"]);
            assert_eq!(Config::parse(&config.to_text("")).unwrap(), config);
        }
        assert_eq!(
            Config::parse("max-pods: 050").unwrap().args_of::<AgentArgs>(Service::Agent).map(drop).ok(),
            Some(())
        );
        assert!(Config::parse("api-port: 070000").is_err(), "it is not octal after the flag either");
    }

    #[test]
    fn no_flag_that_takes_text_gets_another_text_than_was_typed() {
        for (key, flag) in Service::ALL.into_iter().flat_map(Service::flags) {
            for text in ["01", "NO", "y", "1.10", "1_0"] {
                let Ok(config) = Config::parse(&format!("{key}: {text}")) else { continue };
                let kind = format!("{:?}", flag.get_value_parser().type_id());
                let takes_text = kind.contains("String") || kind.contains("Path");
                assert!(!takes_text || config.get(&key) == Some(text), "{key}: {text} became {config:?}");
            }
        }
    }

    #[test]
    fn switches_and_numbers_keep_the_spellings_of_yaml() {
        for (meant, spellings) in [("true", ["yes", "on", "True", "Y"]), ("false", ["no", "off", "FALSE", "n"])] {
            for text in spellings {
                let file = format!("init: &a {text}\n<<: {{seccomp-default: *a}}\ndisable-agent: {text}\n");
                let config = Config::parse(&file).unwrap();
                assert_eq!(["init", "seccomp-default", DISABLE_AGENT].map(|key| config.get(key)), [Some(meant); 3]);
            }
        }
        for text in ["7443", "7_443", "0x1D13"] {
            assert_eq!(Config::parse(&format!("api-port: {text}")).unwrap().get("api-port"), Some("7443"));
        }
    }

    #[test]
    fn both_services_take_the_disabled_components() {
        use client::built_in::Disabled;
        let config = Config::parse("disable: [traefik, \"servicelb,network-policy\", \"\"]").unwrap();
        let server: ServerArgs = config.args_of(Service::Server).unwrap();
        let agent: AgentArgs = config.args_of(Service::Agent).unwrap();
        assert_eq!(Disabled::union(&server.disable).to_string(), "load-balancer,ingress,network-policy");
        assert_eq!(agent.disable, server.disable);
        let k3s = "flannel-backend: none\ndisable-kube-proxy: true\ndisable-network-policy: true\ndisable: helm";
        let config = Config::parse(k3s).unwrap();
        let disabled = config.args_of::<ServerArgs>(Service::Server).unwrap().disabled();
        assert_eq!(disabled.to_string(), "network-policy,helm,pod-network,service-proxy");
        assert_eq!(config.args_of::<AgentArgs>(Service::Agent).unwrap().disabled(), disabled);
        assert!(format!("{:#}", Config::parse("disable: dns").unwrap_err()).contains("the names are load-balancer"));
    }

    #[test]
    fn every_flag_has_a_variable() {
        for (key, flag) in Service::ALL.into_iter().flat_map(Service::flags) {
            let expected = format!("KONTIKI_{}", key.to_uppercase().replace('-', "_"));
            assert_eq!(flag.get_env(), Some(expected.as_ref()));
        }
    }

    #[test]
    fn a_mistake_names_its_key_and_the_fix() {
        for (text, complaint) in [
            ("node-labels: [a=b]", "unknown key \"node-labels\": did you mean \"node-label\"?"),
            ("TLS_SAN: a", "did you mean \"tls-san\"?"),
            ("no-such-thing: eth1", "kontiki agent --help"),
            ("flannel-backend: vxlan", "--pod-routing=vxlan"),
            ("dir: /data", "server-dir"),
            ("kubelet-arg: [cloud-provider=external]", "such as `cloud-provider: external`"),
            ("disable-cloud-controller: true", "write `cloud-provider: external`"),
            ("cloud-provider: aws", "write `external`"),
            ("api-port: 70000", "key \"api-port\": invalid value '70000': "),
            ("api-port: [1, 2]", "one value"),
            ("init: 3", "true or false"),
            ("name:", "no value"),
            ("node-label: {a: b}", "as you would after the flag"),
            ("- init", "not a YAML mapping"),
            ("name: a\nname: b", "line 2: duplicate mapping key `name` is not allowed"),
            ("tls-san: [a, [b]]", "line 1: tls-san[1]: write one value"),
            ("max-pods: yes", "key \"max-pods\": invalid value 'yes'"),
            ("token: secret\n  name: [", "line"),
        ] {
            let error = format!("{:#}", Config::parse(text).unwrap_err());
            assert!(error.contains(complaint) && !error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn a_flag_replaces_its_key_and_a_public_token_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "name: a\ntls-san: [b, c]\ntoken: secret\nmax-pods: 5\n").unwrap();
        let line =
            || ["kontiki", "server", "--tls-san=d", "--config", file.path().to_str().unwrap()].map(OsString::from);
        let completed = complete(line().to_vec()).unwrap();
        assert_eq!(completed[2..completed.len() - 2], ["--token=secret", "--name=a", "--tls-san=d"]);
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(format!("{:#}", complete(line().to_vec()).unwrap_err()).contains("chmod 600"));
        assert!(complete(["kontiki", "agent", "--config=/no/such/file"].map(OsString::from).to_vec()).is_err());
    }

    #[test]
    fn a_rewritten_file_keeps_its_comments_and_text_stays_text() {
        let mut config = Config::parse(FILE).unwrap();
        assert_eq!(config.to_text(FILE), FILE);
        config.0.insert("tls-san".into(), vec!["other.example.com".into()]);
        config.0.insert("cgroup-root".into(), vec!["no\ninit: #false".into()]);
        let text = config.to_text(FILE);
        assert!(
            text.starts_with("# Ours.\nname: m1\n") && text.contains("# Disks.\nnode-label: [disk=ssd]\n"),
            "{text}"
        );
        assert_eq!(Config::parse(&text).unwrap(), config);
        assert!(config.to_text("name: m2\r\n# Ours.\r\n").starts_with("# Ours.\n"));
        assert_eq!(Config::parse(&config.to_text("{name: m2}")).unwrap(), config);
    }
}
