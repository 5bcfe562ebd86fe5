//! The text form of a plan, which tests compare.

use std::fmt;

use apimachinery::view::apps::v1::Deployment;
use apimachinery::view::{self, View as _};
use client::event_recorder::Event;
use serde_json::Value;

use super::{Action, Deletion, Plan, Precondition, Propagation, key_of};

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            for request in &step.requests {
                writeln!(formatter, "{}", request.action)?;
                if let Some(event) = &request.on_success {
                    writeln!(formatter, "  {}", EventText(event))?;
                }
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
