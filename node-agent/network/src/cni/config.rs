//! Reads the network configuration: the first file of the directory, by name.

use std::path::{Path, PathBuf};

use linux::files::{paths_in, read_configuration};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::invoke;

/// The versions of the specification that are spoken. They sort as text.
const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// The `type` of the built-in pod network.
pub(super) const BUILT_IN: &str = "kontiki";
const FILE_BYTES_MAX: usize = 1 << 20;
const PLUGINS_MAX: usize = 32;

/// The configuration of one plugin.
pub(super) type Plugin = Map<String, Value>;

/// A configuration list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Network {
    pub(super) name: String,
    #[serde(default)]
    pub(super) cni_version: String,
    #[serde(default)]
    pub(super) plugins: Vec<Plugin>,
    #[serde(default)]
    pub(super) disable_check: bool,
    #[serde(default, rename = "disableGC")]
    pub(super) disable_gc: bool,
}

impl Network {
    /// Whether its version is this one or a later one.
    pub(super) fn has(&self, version: &str) -> bool {
        self.cni_version.as_str() >= version
    }

    pub(super) fn begins_with_built_in(&self) -> bool {
        self.plugins.first().map(type_of) == Some(BUILT_IN)
    }

    /// The plugins that are executed.
    pub(super) fn programs(&self) -> impl DoubleEndedIterator<Item = &Plugin> {
        self.plugins.iter().filter(|plugin| type_of(plugin) != BUILT_IN)
    }

    /// What a plugin reads for every command.
    pub(super) fn request(&self, plugin: &Plugin) -> Plugin {
        let mut request = plugin.clone();
        request.insert("name".to_owned(), self.name.clone().into());
        request.insert("cniVersion".to_owned(), self.cni_version.clone().into());
        request
    }
}

pub(super) fn type_of(plugin: &Plugin) -> &str {
    plugin.get("type").and_then(Value::as_str).unwrap_or_default()
}

/// The plugin that this one executes for its addresses.
fn ipam_of(plugin: &Plugin) -> Option<&str> {
    plugin.get("ipam")?["type"].as_str().filter(|name| !name.is_empty())
}

pub(super) fn has_capability(plugin: &Plugin, name: &str) -> bool {
    plugin.get("capabilities").is_some_and(|all| all[name] == true)
}

/// The file that counts.
pub(super) fn first_file(dir: &Path) -> Option<PathBuf> {
    files(dir, &["conf", "conflist", "json"]).into_iter().next()
}

fn files(dir: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let fits = |path: &PathBuf| path.extension().is_some_and(|own| extensions.iter().any(|wanted| own == *wanted));
    let mut found: Vec<PathBuf> = paths_in(dir).filter(|path| fits(path) && path.is_file()).collect();
    found.sort();
    found
}

/// A configuration all of whose plugins are installed. `is_built_in` says whether pods get the built-in network first.
pub(super) fn load(dir: &Path, bin_dirs: &[PathBuf], is_built_in: bool) -> Result<Network, String> {
    let Some(path) = first_file(dir) else {
        return Err(format!("cni plugin not initialized: install one, or put a configuration into {}", dir.display()));
    };
    let checked = parse(&path).and_then(|network| {
        check_first(&network, is_built_in)?;
        for name in network.programs().flat_map(|plugin| std::iter::once(type_of(plugin)).chain(ipam_of(plugin))) {
            invoke::find(name, bin_dirs)?;
        }
        Ok(network)
    });
    checked.map_err(|why| format!("{}: {why}", path.display()))
}

fn read(path: &Path) -> Result<Plugin, String> {
    let text = read_configuration(path).map_err(|error| error.to_string())?;
    if text.len() > FILE_BYTES_MAX {
        return Err("it is larger than 1 MiB".to_owned());
    }
    serde_json::from_str(&text).map_err(|error| format!("it is not a JSON object: {error}"))
}

fn parse(path: &Path) -> Result<Network, String> {
    let file = read(path)?;
    let mut network: Network = serde_json::from_value(file.clone().into()).map_err(|error| error.to_string())?;
    let is_plain = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it))
    };
    if !is_plain(&network.name) {
        return Err("its \"name\" must be letters and digits, with _ . - between them".to_owned());
    }
    let listed = file.get("cniVersions").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let version = listed.chain([network.cni_version.as_str()]).filter(|it| VERSIONS.contains(it)).max();
    network.cni_version = version.ok_or(format!("set \"cniVersion\" to one of {}", VERSIONS.join(", ")))?.to_owned();
    if path.extension().is_some_and(|extension| extension != "conflist") {
        if !file.contains_key("type") {
            return Err("it has no \"type\"; the name of a file with \"plugins\" must end in .conflist".to_owned());
        }
        network.plugins = vec![file];
    } else if file.get("loadOnlyInlinedPlugins") != Some(&Value::Bool(true)) {
        for path in files(&path.with_file_name(&network.name), &["conf"]).iter().take(PLUGINS_MAX + 1) {
            network.plugins.push(read(path).map_err(|why| format!("{}: {why}", path.display()))?);
        }
    }
    if !(1..=PLUGINS_MAX).contains(&network.plugins.len()) {
        return Err(format!("list 1 to {PLUGINS_MAX} \"plugins\""));
    }
    if !network.plugins.iter().map(type_of).all(is_plain) {
        return Err("each plugin needs a \"type\" that is the name of its file".to_owned());
    }
    Ok(network)
}

/// Only one party can create the pod's link.
fn check_first(network: &Network, is_built_in: bool) -> Result<(), String> {
    let types: Vec<&str> = network.plugins.iter().map(type_of).collect();
    let first = types.first().copied().unwrap_or_default();
    if types.iter().skip(1).any(|it| *it == BUILT_IN) {
        Err(format!("{BUILT_IN:?} can only be the first plugin"))
    } else if !is_built_in && first == BUILT_IN {
        Err(format!(
            "{BUILT_IN:?} is the built-in pod network, which is disabled: remove the file, or use --cni instead"
        ))
    } else if is_built_in && first != BUILT_IN && !first.starts_with("multus") {
        Err(format!("it begins with {first:?}: put {{\"type\": {BUILT_IN:?}}} first, or use --disable=pod-network"))
    } else {
        Ok(())
    }
}
