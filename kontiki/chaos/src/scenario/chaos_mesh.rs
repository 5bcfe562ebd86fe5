//! Translates Chaos Mesh's kinds into steps. A field is removed when it is read, so whatever is left can be refused by name.

mod options;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::codec::yaml::file::decode;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::Scenario;
use crate::{
    clients::probes::Probe,
    faults::{
        self,
        step::{DURATION_MAX, Options, Step, Victim, in_sequence},
    },
    fields::selector_of,
};

pub(super) const API_VERSION: &str = "chaos-mesh.org/v1alpha1";
const DEPTH_MAX: usize = 16;
/// How many templates and firings one document may expand to.
const EXPANSIONS_MAX: usize = 1000;
/// How often a Schedule without a deadline fires.
const FIRINGS: usize = 3;
/// The kinds of experiments, each with its field in a Workflow or a Schedule.
const EXPERIMENTS: [(&str, &str); 4] = [
    ("PodChaos", "podChaos"),
    ("NetworkChaos", "networkChaos"),
    ("DNSChaos", "dnsChaos"),
    ("StressChaos", "stressChaos"),
];

/// The fields of an object that have not been read yet.
#[derive(Clone, Deserialize)]
struct Fields(Map<String, Value>);

impl Fields {
    fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        decode(self.0.remove(name).unwrap_or_default()).context(name.to_owned())
    }

    fn text(&mut self, name: &str) -> Result<String> {
        self.take(name)?.with_context(|| format!("{name}: it is required"))
    }

    fn duration(&mut self, name: &str) -> Result<Option<Duration>> {
        let parse = |text: String| kontiki_host::flags::duration(&text).map_err(|why| anyhow!("{name}: {why}"));
        self.take(name)?.map(parse).transpose()
    }

    /// Reads all of the object.
    fn read<T>(mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let value = read(&mut self)?;
        self.0.keys().next().map_or(Ok(value), |name| Err(anyhow!("{name}: it is not supported here, so leave it out")))
    }

    /// Reads all of an object in a field.
    fn within<T>(&mut self, name: &str, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        self.take::<Self>(name)?.map(|fields| fields.read(read)).transpose().context(name.to_owned())
    }

    /// Like [`Self::within`], for an object that must be there.
    fn required<T>(&mut self, name: &str, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.within(name, read)?.with_context(|| format!("{name}: it is required"))
    }
}

/// Also returns the pause that follows the last step.
pub(super) fn read(kind: &str, namespace: Option<String>, spec: Value) -> Result<(Scenario, Duration)> {
    let mut reader = Reader { namespace, ..Reader::default() };
    let length = decode::<Fields>(spec)?.read(|spec| {
        match kind {
            "Workflow" => {}
            "Schedule" => return reader.schedule(spec, Duration::ZERO, None),
            "StatusCheck" => return reader.status_check(kind, spec).map(|()| Duration::ZERO),
            _ => {
                field_of(kind)?;
                let duration = spec.duration("duration")?;
                return reader.experiment(kind, spec, Duration::ZERO, duration);
            }
        }
        for mut template in spec.take::<Vec<Fields>>("templates")?.unwrap_or_default() {
            let name = template.text("name")?;
            ensure!(reader.templates.insert(name.clone(), template).is_none(), "templates: rename one {name}");
        }
        reader.template(&spec.text("entry")?, Duration::ZERO, DURATION_MAX, 0)
    })?;
    if let Some(name) = reader.templates.keys().find(|name| !reader.used.contains(*name)) {
        bail!("templates: the entry does not lead to {name}: make it a child, or leave it out");
    }
    let end = reader.steps.iter().map(|step| step.after + step.planned().lasts).max().unwrap_or_default();
    let scenario = Scenario { steps: in_sequence(reader.steps), checks: reader.checks, length, ..Scenario::default() };
    Ok((scenario, length.saturating_sub(end)))
}

/// The field that holds an experiment of this kind.
fn field_of(kind: &str) -> Result<&'static str> {
    let found = EXPERIMENTS.into_iter().find(|(known, _)| *known == kind);
    let supported = EXPERIMENTS.map(|(known, _)| known).join(", ");
    found.map(|(_, field)| field).with_context(|| format!("{kind} is not supported: use {supported}, or a Scenario"))
}

#[derive(Default)]
struct Reader {
    namespace: Option<String>,
    templates: BTreeMap<String, Fields>,
    used: BTreeSet<String>,
    expansions: usize,
    steps: Vec<Step>,
    checks: Vec<Probe>,
}

impl Reader {
    fn count_expansion(&mut self) -> Result<()> {
        self.expansions += 1;
        ensure!(
            self.expansions <= EXPANSIONS_MAX,
            "it expands to more than {EXPANSIONS_MAX} templates and firings: use fewer"
        );
        Ok(())
    }

    /// Adds the steps of a template that begins at `start`, and returns its end. Its parents' deadlines cut it off at `limit`.
    fn template(&mut self, name: &str, start: Duration, limit: Duration, depth: usize) -> Result<Duration> {
        ensure!(depth < DEPTH_MAX, "children: templates must not contain themselves");
        ensure!(start < limit, "deadline: it ends before {name} begins");
        self.count_expansion()?;
        self.used.insert(name.to_owned());
        let template = self.templates.get(name).with_context(|| format!("there is no template {name}"))?;
        let end = template.clone().read(|fields| {
            let (kind, deadline) = (fields.text("templateType")?, fields.duration("deadline")?);
            let limit = deadline.map_or(limit, |deadline| limit.min(start.saturating_add(deadline)));
            let required_end = || deadline.and(Some(limit)).context("deadline: it is required");
            let field = match kind.as_str() {
                "Suspend" => return required_end(),
                "Schedule" => {
                    let end = required_end()?;
                    fields.required("schedule", |spec| self.schedule(spec, start, Some(end)))?;
                    return Ok(end);
                }
                "StatusCheck" => {
                    fields.required("statusCheck", |spec| self.status_check(name, spec))?;
                    return required_end();
                }
                "Serial" | "Parallel" => {
                    let mut end = start;
                    for child in fields.take::<Vec<String>>("children")?.unwrap_or_default() {
                        let start = if kind == "Serial" { end } else { start };
                        end = end.max(self.template(&child, start, limit, depth + 1)?);
                    }
                    return Ok(end);
                }
                _ => field_of(&kind).context("templateType")?,
            };
            fields.required(field, |spec| self.experiment(&kind, spec, start, deadline.and(Some(limit - start))))
        });
        end.with_context(|| format!("template {name}"))
    }

    fn status_check(&mut self, name: &str, spec: &mut Fields) -> Result<()> {
        let check = options::status_check(name, spec)?;
        if self.checks.iter().all(|known| known.name != name) {
            self.checks.push(check);
        }
        Ok(())
    }

    /// Adds a step for each firing from `start` until `limit`, and returns the end of the last.
    fn schedule(&mut self, spec: &mut Fields, start: Duration, limit: Option<Duration>) -> Result<Duration> {
        let period = options::period(&spec.text("schedule")?)?;
        let may_overlap = match spec.take::<String>("concurrencyPolicy")?.as_deref() {
            None | Some("Forbid") => false,
            Some("Allow") => true,
            Some(_) => bail!("concurrencyPolicy: write Forbid or Allow"),
        };
        // A run keeps no objects, and misses no firing.
        spec.take::<u32>("historyLimit")?;
        spec.take::<u32>("startingDeadlineSeconds")?;

        let kind = spec.text("type")?;
        let field = field_of(&kind).context("type")?;
        let experiment = spec.take::<Fields>(field)?.with_context(|| format!("{field}: it is required"))?;

        let mut at = start;
        let mut end = start;
        let mut firings = 0;
        while limit.map_or(firings < FIRINGS, |limit| at < limit) {
            self.count_expansion()?;
            if may_overlap || at >= end {
                let fire = |fields: &mut Fields| {
                    let lasts =
                        fields.duration("duration")?.map(|lasts| limit.map_or(lasts, |limit| lasts.min(limit - at)));
                    self.experiment(&kind, fields, at, lasts)
                };
                end = experiment.clone().read(fire).context(field)?;
                firings += 1;
            }
            at = at.saturating_add(period);
        }
        Ok(end)
    }

    /// Adds one step, and returns its end.
    fn experiment(
        &mut self,
        kind: &str,
        spec: &mut Fields,
        start: Duration,
        mut lasts: Option<Duration>,
    ) -> Result<Duration> {
        let action = if kind == "StressChaos" { "stress".to_owned() } else { spec.text("action")? };
        let mut with = Options {
            containers: spec.take("containerNames")?.unwrap_or_default(),
            grace_period: spec.take("gracePeriod")?,
            patterns: spec.take("patterns")?.unwrap_or_default(),
            peers: spec.within("target", |target| self.victim(target))?,
            ..Options::default()
        };
        let fault = match (kind, action.as_str()) {
            ("PodChaos", "pod-kill" | "pod-failure" | "container-kill") => action.as_str(),
            ("DNSChaos", "error") => "dns-error",
            ("NetworkChaos", _) => options::link(&action, spec, &mut with)?,
            ("StressChaos", _) => {
                let timeout = spec.required("stressors", |stressors| options::stressors(stressors, &mut with))?;
                lasts = lasts.into_iter().chain(timeout).min();
                "pod-stress"
            }
            _ => bail!("action: {action} is not supported: `kontiki chaos list` shows the faults"),
        };
        ensure!(lasts.is_some() || action.ends_with("-kill"), "give it a duration, or in a Workflow a deadline");
        let step = Step { after: start, with, ..Step::new(faults::parse(fault)?, Some(self.victim(spec)?), lasts) };
        step.check(None).with_context(|| format!("action: {action}"))?;
        let end = start + step.planned().lasts;
        self.steps.push(step);
        Ok(end)
    }

    fn victim(&self, fields: &mut Fields) -> Result<Victim> {
        let count = match fields.text("mode")?.as_str() {
            "all" => None,
            "one" => NonZeroUsize::new(1),
            "fixed" => Some(fields.text("value")?.parse().context("value")?),
            mode => bail!("mode: {mode} is not supported: use one, all or fixed"),
        };
        let victim = fields.required("selector", |selector| {
            if let Some(named) = selector.take::<BTreeMap<String, Vec<String>>>("pods")? {
                let pods =
                    named.iter().flat_map(|(space, names)| names.iter().map(move |name| format!("{space}/{name}")));
                return Ok(Victim {
                    pods: pods.collect(),
                    namespaces: named.into_keys().collect(),
                    ..Victim::default()
                });
            }
            let labels = selector_of(&selector.take("labelSelectors")?.unwrap_or_default());
            let namespaces = selector.take("namespaces")?.unwrap_or_else(|| Vec::from_iter(self.namespace.clone()));
            Ok(Victim { labels: Some(labels), namespaces, ..Victim::default() })
        });
        Ok(Victim { count, ..victim? })
    }
}
