//! A profile's `pluginConfig`: the arguments of each plugin.

use std::time::Duration;

use apimachinery::names::qualified_name;
use apimachinery::selector::Requirement;
use client::matching::operator;
use k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{API_VERSION, ConfigError, Profile, percentage, plugin, typed, within};
use crate::plugins::Plugin;
use crate::plugins::node_resources_fit::Strategy;
use crate::resources::Resource;

/// The most resources that one plugin scores.
const RESOURCES_MAX: usize = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    args: Option<Map<String, Value>>,
}

pub(super) fn apply(path: &str, entries: Vec<Value>, profile: &mut Profile) -> Result<(), ConfigError> {
    let mut seen = Vec::new();
    for (index, entry) in entries.into_iter().enumerate() {
        let path = format!("{path}[{index}]");
        let Entry { name, args } = typed(&path, entry)?;
        let plugin = plugin(&path, &name)?;
        if seen.contains(&plugin) {
            return Err(ConfigError::at(&path, format_args!("{name} is configured twice")));
        }
        seen.push(plugin);
        let (path, mut args) = (format!("{path}.args"), args.unwrap_or_default());
        for (field, expected) in [("apiVersion", API_VERSION), ("kind", &format!("{name}Args"))] {
            if args.remove(field).is_some_and(|value| value != expected) {
                return Err(ConfigError::at(&format!("{path}.{field}"), format_args!("must be {expected}")));
            }
        }
        let (empty, args) = (args.is_empty(), Value::Object(args));
        match plugin {
            Plugin::DefaultPreemption => preemption(&path, &typed(&path, args)?, profile)?,
            Plugin::DynamicResources => dynamic_resources(&path, &typed(&path, args)?, profile)?,
            Plugin::InterPodAffinity => pod_affinity(&path, &typed(&path, args)?, profile)?,
            Plugin::NodeAffinity => node_affinity(&path, typed(&path, args)?, profile)?,
            Plugin::NodeResourcesBalancedAllocation => balanced(&path, typed(&path, args)?, profile)?,
            Plugin::NodeResourcesFit => fit(&path, typed(&path, args)?, profile)?,
            Plugin::PodTopologySpread => spread(&path, typed(&path, args)?, profile)?,
            Plugin::VolumeBinding => volume_binding(&path, &typed(&path, args)?, profile)?,
            _ if empty => {}
            _ => return Err(ConfigError::at(&path, format_args!("{name} takes no arguments"))),
        }
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct PreemptionArgs {
    min_candidate_nodes_percentage: Option<i64>,
    min_candidate_nodes_absolute: Option<usize>,
}

fn preemption(path: &str, args: &PreemptionArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    if let Some(value) = args.min_candidate_nodes_percentage {
        profile.candidate_nodes_percentage = percentage(&format!("{path}.minCandidateNodesPercentage"), value)?;
    }
    profile.candidate_nodes_min = args.min_candidate_nodes_absolute.unwrap_or(profile.candidate_nodes_min);
    if (profile.candidate_nodes_percentage, profile.candidate_nodes_min) == (0, 0) {
        return Err(ConfigError::at(path, "minCandidateNodesPercentage and minCandidateNodesAbsolute are both 0"));
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct VolumeBindingArgs {
    bind_timeout_seconds: Option<i64>,
}

fn volume_binding(path: &str, args: &VolumeBindingArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    if let Some(seconds) = args.bind_timeout_seconds {
        let seconds = within(&format!("{path}.bindTimeoutSeconds"), seconds, 1, 86_400)?;
        profile.bind_timeout = Duration::from_secs(seconds.unsigned_abs());
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct DynamicResourcesArgs {
    binding_timeout: Option<String>,
    filter_timeout: Option<Value>,
}

fn dynamic_resources(path: &str, args: &DynamicResourcesArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    if args.filter_timeout.is_some() {
        let problem = "not supported: the search for devices is limited in steps; remove the field";
        return Err(ConfigError::at(&format!("{path}.filterTimeout"), problem));
    }
    if let Some(text) = &args.binding_timeout {
        let seconds = apimachinery::duration::parse(text).ok().map(|duration| duration.as_secs());
        let problem = || ConfigError::at(&format!("{path}.bindingTimeout"), "must be a duration from 1s to 24h");
        let seconds = seconds.filter(|seconds| (1..=86_400).contains(seconds)).ok_or_else(problem)?;
        profile.device_timeout = Duration::from_secs(seconds);
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct PodAffinityArgs {
    hard_pod_affinity_weight: Option<i64>,
    ignore_preferred_terms_of_existing_pods: Option<bool>,
}

fn pod_affinity(path: &str, args: &PodAffinityArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    if let Some(weight) = args.hard_pod_affinity_weight {
        profile.pod_affinity.hard_pod_affinity_weight =
            within(&format!("{path}.hardPodAffinityWeight"), weight, 0, 100)?;
    }
    profile.pod_affinity.ignore_preferred_terms_of_existing_pods =
        args.ignore_preferred_terms_of_existing_pods == Some(true);
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct NodeAffinityArgs {
    added_affinity: Option<Value>,
}

fn node_affinity(path: &str, args: NodeAffinityArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    let Some(value) = args.added_affinity else { return Ok(()) };
    let path = format!("{path}.addedAffinity");
    let affinity: NodeAffinity = strict(&path, &value)?;
    let preferred = affinity.preferred_during_scheduling_ignored_during_execution.as_deref().unwrap_or_default();
    for term in preferred {
        within(&format!("{path}: weight"), term.weight.into(), 1, 100)?;
    }
    let required = affinity.required_during_scheduling_ignored_during_execution.iter();
    let required = required.flat_map(|selector| &selector.node_selector_terms);
    for term in required.chain(preferred.iter().map(|term| &term.preference)) {
        for expression in term.match_expressions.iter().flatten() {
            let operator = operator(&expression.operator, expression.values.clone().unwrap_or_default());
            let invalid = || ConfigError::at(&path, format_args!("invalid operator or value for {:?}", expression.key));
            Requirement::new(&expression.key, operator.ok_or_else(invalid)?)
                .map_err(|error| ConfigError::at(&path, error))?;
        }
        let mut fields = term.match_fields.iter().flatten();
        if fields.any(|field| field.key != "metadata.name" || !matches!(&*field.operator, "In" | "NotIn")) {
            return Err(ConfigError::at(&path, "matchFields takes only metadata.name with In or NotIn"));
        }
    }
    profile.added_affinity = Some(affinity);
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ResourceEntry {
    name: String,
    weight: Option<i64>,
}

/// `None` for an empty list, which means the default.
fn weights(
    path: &str,
    entries: Option<Vec<ResourceEntry>>,
    most: i64,
) -> Result<Option<Vec<(Resource, i64)>>, ConfigError> {
    let mut weights: Vec<(Resource, i64)> = Vec::new();
    for (index, ResourceEntry { name, weight }) in entries.into_iter().flatten().enumerate() {
        let (path, resource) = (format!("{path}.resources[{index}]"), Resource::named(&name));
        if index >= RESOURCES_MAX {
            return Err(ConfigError::at(&path, format_args!("at most {RESOURCES_MAX} resources can be scored")));
        }
        if matches!(resource, Resource::Other(_)) && !name.contains('/') && !name.starts_with("hugepages-") {
            let known = "cpu, memory, ephemeral-storage, hugepages-SIZE or an extended resource";
            return Err(ConfigError::at(&path, format_args!("{name:?} is not {known}")));
        }
        if weights.iter().any(|(known, _)| *known == resource) {
            return Err(ConfigError::at(&path, format_args!("{name} is listed twice")));
        }
        let weight = weight.filter(|weight| *weight != 0).unwrap_or(1);
        weights.push((resource, within(&format!("{path}.weight"), weight, 1, most)?));
    }
    Ok((!weights.is_empty()).then_some(weights))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BalancedArgs {
    resources: Option<Vec<ResourceEntry>>,
}

fn balanced(path: &str, args: BalancedArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    if let Some(weights) = weights(path, args.resources, 1)? {
        profile.balanced = weights.into_iter().map(|(resource, _)| resource).collect();
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct FitArgs {
    ignored_resources: Option<Vec<String>>,
    ignored_resource_groups: Option<Vec<String>>,
    scoring_strategy: Option<StrategyEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct StrategyEntry {
    r#type: String,
    resources: Option<Vec<ResourceEntry>>,
    requested_to_capacity_ratio: Option<RatioEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RatioEntry {
    shape: Vec<Point>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Point {
    utilization: i64,
    score: i64,
}

fn fit(path: &str, args: FitArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    let fit = &mut profile.fit;
    fit.ignored = args.ignored_resources.unwrap_or_default();
    fit.ignored_groups = args.ignored_resource_groups.unwrap_or_default();
    if let Some(name) = fit.ignored.iter().find(|name| !name.contains('/')) {
        let problem = format!("{name:?} is not an extended resource; only those can be ignored");
        return Err(ConfigError::at(&format!("{path}.ignoredResources"), problem));
    }
    if let Some(group) = fit.ignored_groups.iter().find(|group| group.contains('/')) {
        let problem = format!("{group:?} must not contain a slash");
        return Err(ConfigError::at(&format!("{path}.ignoredResourceGroups"), problem));
    }
    let Some(entry) = args.scoring_strategy else { return Ok(()) };
    let path = format!("{path}.scoringStrategy");
    if let Some(weights) = weights(&path, entry.resources, 100)? {
        fit.weights = weights;
    }
    fit.strategy = match (entry.r#type.as_str(), entry.requested_to_capacity_ratio) {
        ("LeastAllocated", None) => Strategy::LeastAllocated,
        ("MostAllocated", None) => Strategy::MostAllocated,
        ("RequestedToCapacityRatio", Some(ratio)) => {
            Strategy::RequestedToCapacityRatio(shape(&format!("{path}.requestedToCapacityRatio.shape"), &ratio.shape)?)
        }
        ("LeastAllocated" | "MostAllocated" | "RequestedToCapacityRatio", _) => {
            let problem = "requestedToCapacityRatio must be set if, and only if, type is RequestedToCapacityRatio";
            return Err(ConfigError::at(&path, problem));
        }
        (other, _) => {
            let problem = format!("{other:?} is not LeastAllocated, MostAllocated or RequestedToCapacityRatio");
            return Err(ConfigError::at(&format!("{path}.type"), problem));
        }
    };
    Ok(())
}

/// The file scores from 0 to 10, a plugin from 0 to 100.
fn shape(path: &str, points: &[Point]) -> Result<Vec<(i64, i64)>, ConfigError> {
    if points.is_empty() || !points.is_sorted_by(|a, b| a.utilization < b.utilization) {
        return Err(ConfigError::at(path, "must have at least one point, in increasing order of utilization"));
    }
    let point = |(index, point): (usize, &Point)| {
        let utilization = within(&format!("{path}[{index}].utilization"), point.utilization, 0, 100)?;
        Ok((utilization, 10 * within(&format!("{path}[{index}].score"), point.score, 0, 10)?))
    };
    points.iter().enumerate().map(point).collect()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct SpreadArgs {
    default_constraints: Option<Vec<Value>>,
    defaulting_type: Option<String>,
}

fn spread(path: &str, args: SpreadArgs, profile: &mut Profile) -> Result<(), ConfigError> {
    let entries = args.default_constraints.unwrap_or_default();
    match args.defaulting_type.as_deref().unwrap_or("System") {
        "System" if entries.is_empty() => return Ok(()),
        "List" => {}
        _ => {
            let problem = "must be List, or System without defaultConstraints";
            return Err(ConfigError::at(&format!("{path}.defaultingType"), problem));
        }
    }
    profile.built_in_constraints = false;
    profile.default_constraints.clear();
    for (index, entry) in entries.iter().enumerate() {
        let path = format!("{path}.defaultConstraints[{index}]");
        let constraint: TopologySpreadConstraint = strict(&path, entry)?;
        if let Some(problem) = constraint_problem(&constraint, &profile.default_constraints) {
            return Err(ConfigError::at(&path, problem));
        }
        profile.default_constraints.push(constraint);
    }
    Ok(())
}

fn constraint_problem(new: &TopologySpreadConstraint, earlier: &[TopologySpreadConstraint]) -> Option<&'static str> {
    let policies = [&new.node_affinity_policy, &new.node_taints_policy];
    let repeats = |other: &TopologySpreadConstraint| {
        other.topology_key == new.topology_key && other.when_unsatisfiable == new.when_unsatisfiable
    };
    let problems = [
        (new.max_skew < 1, "maxSkew must be at least 1"),
        (new.min_domains.is_some_and(|least| least < 1), "minDomains must be at least 1"),
        (!qualified_name(&new.topology_key).is_empty(), "topologyKey must be a label key"),
        (
            !matches!(&*new.when_unsatisfiable, "DoNotSchedule" | "ScheduleAnyway"),
            "whenUnsatisfiable must be DoNotSchedule or ScheduleAnyway",
        ),
        (
            policies.into_iter().flatten().any(|policy| !matches!(&**policy, "Honor" | "Ignore")),
            "nodeAffinityPolicy and nodeTaintsPolicy must be Honor or Ignore",
        ),
        (
            new.label_selector.is_some() || new.match_label_keys.is_some(),
            "labelSelector and matchLabelKeys must not be set: the pod's Services and controller give the selector",
        ),
        (earlier.iter().any(repeats), "repeats the topologyKey and whenUnsatisfiable of an earlier constraint"),
    ];
    problems.into_iter().find_map(|(wrong, problem)| wrong.then_some(problem))
}

/// Decodes an API type, which by itself skips unknown fields.
fn strict<T: DeserializeOwned + Serialize>(path: &str, value: &Value) -> Result<T, ConfigError> {
    let decoded: T = typed(path, value.clone())?;
    match skipped_field(value, &json!(decoded)) {
        Some(field) => Err(ConfigError::at(path, format_args!("unknown field `{field}`"))),
        None => Ok(decoded),
    }
}

fn skipped_field<'a>(given: &'a Value, kept: &Value) -> Option<&'a str> {
    match given {
        Value::Object(fields) => fields
            .iter()
            .filter(|(_, value)| !value.is_null())
            .find_map(|(name, value)| kept.get(name).map_or(Some(name.as_str()), |kept| skipped_field(value, kept))),
        Value::Array(items) => items.iter().enumerate().find_map(|(index, item)| skipped_field(item, &kept[index])),
        _ => None,
    }
}
