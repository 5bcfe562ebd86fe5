//! A history is a sequence of steps. It names nothing that differs between control planes or runs, so it can be saved.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::catalog::text;

/// In any text, this stands for the history's namespace. The names of its cluster-scoped objects must contain it.
pub(super) const NAMESPACE: &str = "{ns}";

/// What a history is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[allow(missing_docs, reason = "most are kinds of workloads")]
pub enum Family {
    Deployment,
    ReplicaSet,
    ReplicationController,
    StatefulSet,
    DaemonSet,
    Job,
    CronJob,
    Owners,
    CustomOwners,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct History {
    pub(super) family: Family,
    /// The actions of a step follow each other at once. After each step, the states settle and are compared.
    pub(super) steps: Vec<Vec<Action>>,
}

/// A target is `Kind/name`, then optionally `/subresource`, and `@namespace` for another than the history's own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    /// The object and its owner references need no `apiVersion` and no `uid`.
    Create(Value),
    /// A merge patch.
    Patch { target: String, with: Value },
    Delete {
        target: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cascade: Option<String>,
    },
    /// Something happens to one of the running pods, which are counted in the order of their normalized content.
    Pod { nth: usize, fate: Fate },
    /// Kontiki changes its leader while it works on this step.
    ChangeLeader,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Fate {
    Deleted,
    Evicted,
    Unready,
    /// It loses the label by which its workload selects it.
    Relabelled,
    Exits(u8),
}

impl Action {
    pub(super) fn patch(target: &str, with: Value) -> Self {
        Self::Patch { target: target.to_owned(), with }
    }

    fn kind(&self) -> &str {
        match self {
            Self::Create(object) => text(&object["kind"]),
            Self::Patch { target, .. } | Self::Delete { target, .. } => target.split('/').next().unwrap_or_default(),
            Self::Pod { .. } => "Pod",
            Self::ChangeLeader => "",
        }
    }
}

impl History {
    /// The history without the steps after the one with this index.
    pub(super) fn up_to(&self, step: usize) -> Self {
        Self { family: self.family, steps: self.steps[..=step].to_vec() }
    }

    fn has(&self, is_wanted: impl Fn(&Action) -> bool) -> bool {
        self.steps.iter().flatten().any(is_wanted)
    }

    pub(super) fn creates(&self, kind: &str) -> bool {
        self.has(|action| matches!(action, Action::Create(_)) && action.kind() == kind)
    }

    pub(super) fn changes_leader(&self) -> bool {
        self.has(|action| *action == Action::ChangeLeader)
    }

    /// Whether a controller's write may be refused. Labels of the namespace turn on the policy and the webhook.
    pub(super) fn has_guards(&self) -> bool {
        let labels_namespace = |action: &Action| match action {
            Action::Patch { with, .. } => action.kind() == "Namespace" && with["metadata"]["labels"].is_object(),
            _ => false,
        };
        self.creates("ResourceQuota") || self.has(labels_namespace)
    }

    /// For how long Kubernetes may do nothing after this step, and then still act.
    pub(super) fn timer(&self, step: usize) -> Duration {
        let is_job = matches!(self.family, Family::Job | Family::CronJob);
        let seconds = self.steps[step].iter().map(|action| match (action, action.kind()) {
            // The pod collector looks every 20 s, and then waits 40 s for the node to return.
            (Action::Delete { .. }, "Node") => 62,
            // The garbage collector reads discovery every 30 s.
            (_, "CustomResourceDefinition") => 31,
            // A Job's back-off. The kubelet avoids it for other failures, by dating them back.
            (Action::Pod { fate: Fate::Deleted | Fate::Evicted, .. }, _) if is_job => 10,
            // A namespace is emptied 5 s after its deletion, which the garbage collector may cause as well.
            (Action::Delete { .. }, "Namespace") => 7,
            (Action::Delete { .. } | Action::Patch { .. }, _) if self.creates("Namespace") => 7,
            // The drawn `tolerationSeconds`, and a DaemonSet's back-off.
            (Action::Patch { .. }, "Node") => 3,
            (Action::Pod { .. }, _) if self.family == Family::DaemonSet => 3,
            _ => 0,
        });
        Duration::from_secs(seconds.max().unwrap_or_default())
    }

    /// The time for which it waits in all.
    pub(super) fn timers(&self) -> Duration {
        (0..self.steps.len()).map(|step| self.timer(step)).sum()
    }
}

impl fmt::Display for History {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
