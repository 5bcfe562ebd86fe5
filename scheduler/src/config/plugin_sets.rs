//! A profile's `plugins`: which run at each extension point, in which order and with which weight.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{ConfigError, Profile, plugin, typed, within};
use crate::plugins::{Plugin, REGISTRY};

const MULTI_POINT: &str = "multiPoint";
const POINTS: &str =
    "multiPoint preEnqueue queueSort preFilter filter postFilter preScore score reserve permit preBind bind postBind";
/// What the scheduler cannot work without.
const ESSENTIAL: [(&str, Plugin); 3] =
    [("preEnqueue", Plugin::SchedulingGates), ("queueSort", Plugin::PrioritySort), ("bind", Plugin::DefaultBinder)];

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetEntry {
    enabled: Option<Vec<PluginEntry>>,
    disabled: Option<Vec<PluginEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginEntry {
    name: String,
    weight: Option<i64>,
}

/// What the file says about one extension point.
#[derive(Default)]
struct Set {
    enabled: Vec<(Plugin, i64)>,
    disabled: Vec<Plugin>,
}

pub(super) fn apply(path: &str, points: Map<String, Value>, profile: &mut Profile) -> Result<(), ConfigError> {
    let mut sets = BTreeMap::new();
    for (point, value) in points {
        let path = format!("{path}.{point}");
        if !POINTS.split(' ').any(|known| known == point) {
            return Err(ConfigError::at(&path, format_args!("unknown extension point; the points are: {POINTS}")));
        }
        let set = read(&path, &point, typed::<Option<SetEntry>>(&path, value)?.unwrap_or_default())?;
        sets.insert(point, set);
    }
    spare_dynamic_resources(&mut sets);
    let none = Set::default();
    let set = |point: &str| sets.get(point).unwrap_or(&none);
    let everywhere = multi_point(set(MULTI_POINT));
    // As in Kubernetes, plugins that are enabled for one point come before those that are enabled everywhere.
    let at = |point: &str| {
        let Set { enabled, disabled } = set(point);
        let inherited = everywhere.iter().filter(|(plugin, _)| {
            plugin.extends(point) && !disabled.contains(plugin) && enabled.iter().all(|(own, _)| own != plugin)
        });
        enabled.iter().chain(inherited).copied().collect::<Vec<_>>()
    };
    let runs = |point: &str, plugin: Plugin| at(point).iter().any(|(known, _)| *known == plugin);
    if let Some((point, plugin)) = ESSENTIAL.into_iter().find(|(point, plugin)| !runs(point, *plugin)) {
        return Err(ConfigError::at(path, format_args!("{} must be enabled for {point}", plugin.name())));
    }
    for (preparation, point) in [("preFilter", "filter"), ("preScore", "score")] {
        let lacks =
            |plugin: &&Plugin| plugin.extends(preparation) && !runs(preparation, **plugin) && runs(point, **plugin);
        if let Some(plugin) = set(preparation).disabled.iter().find(lacks) {
            let problem = format!("{} needs {preparation}; disable it for {point} too", plugin.name());
            return Err(ConfigError::at(&format!("{path}.{preparation}"), problem));
        }
    }
    for plugin in [Plugin::VolumeBinding, Plugin::DynamicResources] {
        let skipped = ["reserve", "preBind"].into_iter().find(|point| !runs(point, plugin));
        if let Some(point) = skipped.filter(|_| runs("filter", plugin)) {
            let problem = format!("{} needs {point}; disable it for filter too", plugin.name());
            return Err(ConfigError::at(&format!("{path}.{point}"), problem));
        }
    }
    profile.filters = at("filter").into_iter().map(|(plugin, _)| plugin).collect();
    profile.scores = at("score");
    profile.preempts = runs("postFilter", Plugin::DefaultPreemption);
    Ok(())
}

/// A file that never enables DynamicResources may be older than that plugin. If it disables a point that the plugin needs, the plugin
/// is off, and the file stays valid.
fn spare_dynamic_resources(sets: &mut BTreeMap<String, Set>) {
    let plugin = Plugin::DynamicResources;
    let is_enabled = sets.values().flat_map(|set| &set.enabled).any(|(known, _)| *known == plugin);
    let lacks = |point: &str| sets.get(point).is_some_and(|set| set.disabled.contains(&plugin));
    if !is_enabled && ["preFilter", "reserve", "preBind"].into_iter().any(lacks) {
        sets.entry(MULTI_POINT.to_owned()).or_default().disabled.push(plugin);
    }
}

/// The default plugins as `multiPoint` changes them. One that is enabled again keeps its position.
fn multi_point(set: &Set) -> Vec<(Plugin, i64)> {
    let defaults = REGISTRY.into_iter().filter(|(plugin, ..)| !set.disabled.contains(plugin));
    let mut plugins: Vec<_> = defaults.map(|(plugin, .., weight)| (plugin, weight)).collect();
    for entry in &set.enabled {
        match plugins.iter_mut().find(|(plugin, _)| *plugin == entry.0) {
            Some(known) => *known = *entry,
            None => plugins.push(*entry),
        }
    }
    plugins
}

fn read(path: &str, point: &str, entry: SetEntry) -> Result<Set, ConfigError> {
    let mut set = Set::default();
    for (index, PluginEntry { name, weight }) in entry.enabled.into_iter().flatten().enumerate() {
        let path = format!("{path}.enabled[{index}]");
        let plugin = plugin(&path, &name)?;
        if point != MULTI_POINT && !plugin.extends(point) {
            return Err(ConfigError::at(&path, format_args!("{name} is not a {point} plugin")));
        }
        if set.enabled.iter().any(|(known, _)| *known == plugin) {
            return Err(ConfigError::at(&path, format_args!("{name} is enabled twice")));
        }
        let weight = within(&format!("{path}.weight"), weight.unwrap_or_default(), 0, i32::MAX.into())?;
        set.enabled.push((plugin, weight.max(1)));
    }
    for (index, PluginEntry { name, .. }) in entry.disabled.into_iter().flatten().enumerate() {
        if name == "*" {
            set.disabled.extend(REGISTRY.map(|(plugin, ..)| plugin));
        } else {
            set.disabled.push(plugin(&format!("{path}.disabled[{index}]"), &name)?);
        }
    }
    Ok(set)
}
