//! One link in a chain of causes, and the names of all causes.

pub(super) use kontiki_access::output::counted as count;
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::any_kind::Subject;

/// Of a detail, in characters.
const DETAIL_MAX: usize = 600;

/// What is the matter. docs/how-to/why.md lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(clap::ValueEnum))]
#[serde(rename_all = "kebab-case")]
pub(super) enum Cause {
    Healthy,
    Dependent,
    Unknown,
    InProgress,
    Condition,
    Undecodable,
    Annotation,
    Cluster,
    SchedulingGate,
    NoScheduler,
    NoNodes,
    #[serde(rename = "insufficient-resources")]
    Insufficient,
    NodeSelector,
    Taint,
    Cordoned,
    HostPort,
    PodAffinity,
    VolumePlacement,
    ResourceClaim,
    NoDevices,
    Unschedulable,
    NodeMissing,
    NodeNotReady,
    NodePressure,
    NodeSick,
    NodeNetwork,
    Unsupported,
    PodFailed,
    Sandbox,
    Mount,
    SlowStart,
    ImagePull,
    MissingConfig,
    ContainerConfig,
    StartError,
    Crash,
    Exits,
    OutOfMemory,
    #[serde(rename = "post-start-hook")]
    Hook,
    #[serde(rename = "liveness-probe")]
    Liveness,
    #[serde(rename = "startup-probe")]
    Startup,
    #[serde(rename = "readiness-probe")]
    Readiness,
    ReadinessGate,
    DevicePlugin,
    Paused,
    Quota,
    CreateRefused,
    JobFailed,
    ChartFailed,
    ChartIgnored,
    Selector,
    ScaledToZero,
    TargetPort,
    NoEndpoints,
    NetworkPolicy,
    NoAddress,
    IngressClass,
    MissingService,
    InvalidBackend,
    Certificate,
    RouteRefused,
    RouteConflict,
    NoAuthenticator,
    InvalidUser,
    Acme,
    NotAttached,
    ReferenceGrant,
    MissingClaim,
    StorageClass,
    NoVolume,
    Provisioning,
    NoConsumer,
    ClaimLost,
    ClaimInUse,
    Backup,
    Finalizer,
    NamespaceContent,
    ApiUnavailable,
}

/// What is the matter with one object.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    #[serde(serialize_with = "reference")]
    pub(super) object: Subject,
    pub(super) cause: Cause,
    /// It continues the object's name.
    pub(super) message: String,
    /// The evidence.
    pub(super) details: Vec<String>,
    pub(super) fix: Option<String>,
    pub(super) causes: Vec<Finding>,
}

fn reference<S: Serializer>(subject: &Subject, serializer: S) -> Result<S::Ok, S::Error> {
    let Subject { r#type, namespace, name } = subject;
    let (api_version, kind, resource) = (&r#type.api_version, &r#type.kind, &r#type.resource);
    json!({"apiVersion": api_version, "kind": kind, "resource": resource, "namespace": namespace, "name": name})
        .serialize(serializer)
}

impl Finding {
    pub(super) fn new(object: &Subject, cause: Cause, message: impl Into<String>) -> Self {
        Self {
            object: object.clone(),
            cause,
            message: message.into(),
            details: Vec::new(),
            fix: None,
            causes: Vec::new(),
        }
    }

    pub(super) fn healthy(object: &Subject, message: impl Into<String>) -> Self {
        Self::new(object, Cause::Healthy, message)
    }

    /// Nothing is wrong yet: the object waits for something that usually happens by itself.
    pub(super) fn in_progress(object: &Subject, message: impl Into<String>) -> Self {
        Self::new(object, Cause::InProgress, message)
    }

    /// A symptom of other findings. If that is only one about the same object, it says enough.
    pub(super) fn because(object: &Subject, message: impl Into<String>, mut causes: Vec<Self>) -> Self {
        if causes.len() == 1 && causes[0].object == *object {
            return causes.remove(0);
        }
        Self { causes, ..Self::new(object, Cause::Dependent, message) }
    }

    /// Adds a line of evidence, unless it is empty.
    pub(super) fn detail(mut self, detail: impl AsRef<str>) -> Self {
        let mut words = detail.as_ref().trim().chars().map(|it| if matches!(it, '\n' | '\t') { ' ' } else { it });
        let mut line: String = words.by_ref().take(DETAIL_MAX).collect();
        line.extend(words.next().map(|_| "..."));
        self.details.extend(Some(line).filter(|line| !line.is_empty()));
        self
    }

    pub(super) fn fix(self, fix: impl Into<String>) -> Self {
        Self { fix: Some(fix.into()), ..self }
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.cause == Cause::Healthy
    }

    /// The ends of the chains.
    pub(super) fn leaves(&self) -> Vec<&Self> {
        if self.causes.is_empty() { vec![self] } else { self.causes.iter().flat_map(Self::leaves).collect() }
    }

    /// Whether somebody has to act, as far as is known.
    pub(super) fn needs_attention(&self) -> bool {
        let is_harmless =
            |cause| matches!(cause, Cause::Healthy | Cause::InProgress | Cause::NoConsumer | Cause::Unknown);
        self.leaves().iter().any(|leaf| !is_harmless(leaf.cause))
    }

    /// As a tree. `first` precedes its own line, and `rest` the following ones.
    pub(super) fn render(&self, parent: Option<&Subject>, first: &str, rest: &str, lines: &mut Vec<String>) {
        let label = match parent {
            Some(parent) if *parent == self.object => String::new(),
            Some(parent) if parent.namespace != self.object.namespace => format!("{}: ", self.object.describe()),
            _ => format!("{}: ", self.object.label()),
        };
        lines.push(format!("{first}{label}{}", self.message));
        let bar = if self.causes.is_empty() { "  " } else { "│ " };
        lines.extend(self.details.iter().map(|detail| format!("{rest}{bar}{detail}")));
        lines.extend(self.fix.iter().map(|fix| format!("{rest}{bar}fix: {fix}")));
        for (at, cause) in self.causes.iter().enumerate() {
            let (branch, trunk) = if at + 1 == self.causes.len() { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            cause.render(Some(&self.object), &format!("{rest}{branch}"), &format!("{rest}{trunk}"), lines);
        }
    }
}
