//! The text form of a plan, which tests compare, and what is left of it when requests are refused.

use std::fmt;

use apimachinery::view::apps::v1::Deployment;
use apimachinery::view::{self, View as _};
use client::event_recorder::Event;
use serde_json::Value;

use super::{
    Action, Concurrency, Deletion, Dependence, Plan, PlannedRequest, Precondition, Propagation, Step, Work, key_of,
};

impl Plan {
    /// All requests, in an order in which they may be sent.
    pub(crate) fn requests(&self) -> impl Iterator<Item = &PlannedRequest> {
        let mut accepted = Vec::new();
        simulate(&self.steps, &|_| false, &mut accepted);
        accepted.into_iter()
    }

    pub(crate) fn into_requests(self) -> impl Iterator<Item = PlannedRequest> {
        fn flatten(step: Step) -> Vec<PlannedRequest> {
            match step.work {
                Work::Request(request) => vec![*request],
                Work::Parts(parts, _) => parts.into_iter().flatten().flat_map(flatten).collect(),
            }
        }
        self.steps.into_iter().flat_map(flatten)
    }

    /// The requests that succeed, one a line, if the server refuses those whose text contains `refused`.
    pub(crate) fn despite(&self, refused: &str) -> String {
        let is_refused = |action: &Action| action.to_string().contains(refused);
        assert!(self.requests().any(|request| is_refused(&request.action)), "no {refused} in:\n{self}");

        let mut accepted = Vec::new();
        simulate(&self.steps, &is_refused, &mut accepted);
        accepted.iter().map(|request| request.action.to_string() + "\n").collect()
    }
}

/// Does what the runtime does with these steps. Returns whether they succeed.
fn simulate<'a>(
    steps: &'a [Step],
    is_refused: &dyn Fn(&Action) -> bool,
    accepted: &mut Vec<&'a PlannedRequest>,
) -> bool {
    let mut is_intact = true;
    for step in steps {
        if !is_intact && step.dependence != Dependence::Independent {
            continue;
        }

        let mut has_succeeded = true;
        match &step.work {
            Work::Request(request) if is_refused(&request.action) => has_succeeded = false,
            Work::Request(request) => accepted.push(request),
            Work::Parts(parts, concurrency) => {
                for (index, part) in parts.iter().enumerate() {
                    let begins_batch = *concurrency == Concurrency::SlowStart && (index + 1).is_power_of_two();
                    if begins_batch && !has_succeeded {
                        break;
                    }
                    has_succeeded &= simulate(part, is_refused, accepted);
                }
            }
        }
        is_intact &= has_succeeded || step.dependence != Dependence::Link;
    }
    is_intact
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for request in self.requests() {
            writeln!(formatter, "{}", request.action)?;
            if let Some(event) = &request.on_success {
                writeln!(formatter, "  {}", EventText(event))?;
            }
        }
        for event in &self.events {
            writeln!(formatter, "{}", EventText(event))?;
        }
        if let Some(after) = self.wake_after {
            writeln!(formatter, "wake after {after:?}")?;
        }
        if self.steps.is_empty() && self.events.is_empty() && self.wake_after.is_none() {
            writeln!(formatter, "nothing to do")?;
        }
        Ok(())
    }
}

struct EventText<'a>(&'a Event);

impl fmt::Display for EventText<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event = self.0;
        let name = event.about.name.as_deref().unwrap_or_default();
        write!(formatter, "say {} {} on {name}: {}", event.severity.as_str(), event.reason, event.message)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { resource, body } => {
                let metadata = view::metadata(body);
                write!(formatter, "create {resource} {}", key_of(metadata))?;
                for (what, value) in [
                    ("replicas", Value::from(Deployment::like(body).spec().replicas())),
                    ("labels", metadata.labels().to_json()),
                    ("annotations", metadata.annotations().to_json()),
                ] {
                    if !value.is_null() {
                        write!(formatter, " {what}={value}")?;
                    }
                }
                Ok(())
            }
            Self::Patch { resource, key, subresource, patch } => {
                write!(formatter, "patch {resource}{} {key} {patch}", Slash(subresource))
            }
            Self::Put { resource, key, subresource, .. } => {
                write!(formatter, "put {resource}{} {key}", Slash(subresource))
            }
            Self::Delete(deletion) => deletion.fmt(formatter),
            Self::DeleteAll { resource, namespace, .. } => write!(formatter, "delete all {resource} in {namespace}"),
            Self::Confirm(Precondition::Empty { resource, namespace }) => {
                write!(formatter, "confirm no {resource} in {namespace}")
            }
            Self::Confirm(Precondition::Absent { resource, key, uid }) => {
                write!(formatter, "confirm {resource} {key} {} is gone", uid.as_deref().unwrap_or_default())
            }
            Self::Confirm(Precondition::Alive { resource, key, .. }) => {
                write!(formatter, "confirm {resource} {key} is alive")
            }
            Self::Confirm(Precondition::NoDependents { uid }) => write!(formatter, "confirm {uid} has no dependents"),
            Self::Confirm(Precondition::Unclaimed { resource, field, values, .. }) => {
                write!(formatter, "confirm no other of {resource} has {} in {field}", values.join(", "))
            }
            Self::Confirm(Precondition::Unused { key, by, .. }) => write!(formatter, "confirm no {by} use {key}"),
        }
    }
}

impl fmt::Display for Deletion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "delete {} {}", self.resource, self.observed.key)?;
        match self.propagation {
            Propagation::Background => {}
            Propagation::Foreground => formatter.write_str(" foreground")?,
            Propagation::Orphan => formatter.write_str(" orphan")?,
        }
        self.grace_seconds.map_or(Ok(()), |seconds| write!(formatter, " grace={seconds}s"))
    }
}

struct Slash<'a>(&'a str);

impl fmt::Display for Slash<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(formatter, "/{}", self.0) }
    }
}
