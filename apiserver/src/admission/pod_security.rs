//! PodSecurity: enforces, or warns about, the Pod Security Standards level in a namespace's labels. An unlabelled
//! namespace is unrestricted.

use std::collections::BTreeMap;

use api::{
    kind::Kind,
    status::{Grouped, Status},
};
use apimachinery::{
    Object,
    validation::{Errors, Path},
    view::{
        View as _,
        apps::v1::Deployment,
        batch::v1::CronJob,
        core::v1::{Pod, PodTemplate, PodTemplateSpec},
    },
};

use super::{Change, Operation};
use crate::{access::authorization::node::references::containers, error::Result};

mod checks;

const PREFIX: &str = "pod-security.kubernetes.io/";
const ENFORCE: Mode = Mode("pod-security.kubernetes.io/enforce");
const AUDIT: Mode = Mode("pod-security.kubernetes.io/audit");
const WARN: Mode = Mode("pod-security.kubernetes.io/warn");
const LEVELS: [&str; 3] = ["privileged", "baseline", "restricted"];
/// How many of a namespace's pods are checked when its level changes.
const EXISTING_PODS_MAX: usize = 3000;

/// How much pods may dare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// Everything.
    Privileged,
    /// Nothing by which known ways lead out of a container.
    Baseline,
    /// Nothing they do not need.
    Restricted,
}

impl Level {
    /// What cannot be read is meant to be strict.
    fn parse(text: &str) -> Self {
        match text {
            "privileged" => Self::Privileged,
            "baseline" => Self::Baseline,
            _ => Self::Restricted,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Privileged => LEVELS[0],
            Self::Baseline => LEVELS[1],
            Self::Restricted => LEVELS[2],
        }
    }
}

/// The key of a namespace's label that names a level.
#[derive(Clone, Copy)]
struct Mode(&'static str);

impl Mode {
    fn version_key(self) -> String {
        format!("{}-version", self.0)
    }

    /// The level and the version that the labels ask for.
    fn policy<'a>(self, label: impl Fn(&str) -> Option<&'a str>) -> Option<(Level, &'a str)> {
        Some((Level::parse(label(self.0)?), label(&self.version_key()).unwrap_or("latest")))
    }
}

/// The `N` of a version label `v1.N`, if it is written without a sign or leading zeros.
fn minor_version(version: &str) -> Option<u16> {
    let digits = version.strip_prefix("v1.")?;
    let minor: u16 = digits.parse().ok()?;
    (minor.to_string() == digits).then_some(minor)
}

/// Refuses pods that dare more than their namespace allows, and warns of those that dare more than it likes.
pub(super) fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if change.is("", "namespaces") {
        change.refuse_invalid(object, &check_labels(object, change.old))?;
        return warn_about_existing_pods(change, object);
    }
    let is_pod = change.is("", "pods") || change.is_part("pods", "ephemeralcontainers");
    let Some(pod) = pod_in(change.kind, object).filter(|_| is_pod || change.subresource.is_empty()) else {
        return Ok(());
    };
    if change.operation == Operation::Update && is_pod && !matters(object, change.old) {
        return Ok(());
    }
    let Some(namespace) = change.storage.local_namespace(change.namespace)? else {
        // The level is unknown. Other kinds only get warnings.
        let missing = Status::not_found(Grouped::new("", "namespaces"), change.namespace);
        return if is_pod { Err(missing.into()) } else { Ok(()) };
    };
    let wanted = |mode: Mode| mode.policy(|key| namespace.header().label(key));
    let enforce = wanted(ENFORCE);
    // Whoever writes a Deployment is told that its pods will be refused.
    let warn = wanted(WARN).or(enforce);
    let enforce = enforce.filter(|_| is_pod);
    if is_pod {
        let (level, version) = enforce.unwrap_or((Level::Privileged, "latest"));
        change.annotations.add(|| (format!("{PREFIX}enforce-policy"), format!("{}:{version}", level.name())));
    }
    let violated = |policy: Option<(Level, &str)>| {
        let (level, version) = policy?;
        let violations = checks::violations(level, version, pod)?;
        Some(format!("PodSecurity \"{}:{version}\": {violations}", level.name()))
    };
    if change.annotations.is_audited()
        && let Some(standard) = violated(wanted(AUDIT))
    {
        change.annotations.add(|| (format!("{PREFIX}audit-violations"), format!("would violate {standard}")));
    }
    if let Some(standard) = violated(enforce) {
        return Err(change.forbidden(object.name(), &format!("violates {standard}")));
    }
    // The pod has just passed what is enforced.
    if warn != enforce
        && let Some(standard) = violated(warn)
    {
        change.warnings.add(format!("would violate {standard}"));
    }
    Ok(())
}

/// Whether the namespace enforces `baseline` or more. One that is missing might.
pub(super) fn is_confined(change: &Change<'_>) -> Result<bool> {
    let Some(namespace) = change.storage.local_namespace(change.namespace)? else { return Ok(true) };
    let level = namespace.header().label(ENFORCE.0);
    Ok(level.is_some_and(|level| Level::parse(level) > Level::Privileged))
}

/// Names the pods that a namespace's new `enforce` level would refuse. They keep running.
fn warn_about_existing_pods(change: &Change<'_>, namespace: &Object) -> Result<()> {
    fn enforced(namespace: &Object) -> Option<(Level, &str)> {
        ENFORCE.policy(|key| namespace.label(key))
    }
    let is_new = |policy: &(Level, &str)| change.old.is_some_and(|old| enforced(old) != Some(*policy));
    let Some((level, version)) = enforced(namespace).filter(is_new) else { return Ok(()) };
    let mut pods = BTreeMap::<String, (String, usize)>::new();
    let existing = change.storage.lookup_all("", "pods", namespace.name())?;
    for pod in existing.iter().take(EXISTING_PODS_MAX) {
        let violations = match pod.to_object(Pod::TYPE) {
            Ok(pod) => checks::violations(level, version, PodTemplateSpec::like(&pod)),
            // A refusal would keep the namespace at its old level.
            Err(_) => Some("the spec cannot be read".to_owned()),
        };
        if let Some(violations) = violations {
            pods.entry(violations).or_insert_with(|| (pod.header().name.to_string(), 0)).1 += 1;
        }
    }
    if !pods.is_empty() {
        let (name, level) = (namespace.name(), level.name());
        change.warnings.add(format!(
            "existing pods in namespace \"{name}\" violate the new PodSecurity enforce level \"{level}:{version}\""
        ));
    }
    for (violations, (first, count)) in pods {
        let others = match count {
            1 => String::new(),
            2 => " (and 1 other pod)".to_owned(),
            _ => format!(" (and {} other pods)", count - 1),
        };
        change.warnings.add(format!("{first}{others}: {violations}"));
    }
    if existing.len() > EXISTING_PODS_MAX {
        change.warnings.add(format!("only the first {EXISTING_PODS_MAX} pods were checked against the new level"));
    }
    Ok(())
}

/// The pod or the pod template, if objects of the kind hold one.
pub(super) fn pod_in<'a>(kind: &Kind, object: &'a Object) -> Option<PodTemplateSpec<'a>> {
    Some(match (kind.group, kind.plural) {
        ("", "pods") => PodTemplateSpec::like(object),
        ("", "podtemplates") => PodTemplate::of(object).template(),
        ("", "replicationcontrollers")
        | ("apps" | "extensions", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
        | ("batch", "jobs") => Deployment::like(object).spec().template(),
        ("batch", "cronjobs") => CronJob::like(object).spec().job_template().spec().template(),
        _ => return None,
    })
}

/// An update matters if it brings in what was not looked at before: another image, another container.
fn matters(new: &Object, old: Option<&Object>) -> bool {
    let images = |pod| containers(Pod::of(pod).spec()).map(|container| (container.name(), container.image()));
    old.is_none_or(|old| images(old).ne(images(new)))
}

/// The labels of a namespace must be readable. A version that is already stored blocks no update, and counts as `latest`.
fn check_labels(namespace: &Object, old: Option<&Object>) -> Errors {
    let mut errors = Errors::default();
    let path = Path::METADATA.field("labels");
    for mode in [ENFORCE, AUDIT, WARN] {
        if let Some(level) = namespace.label(mode.0)
            && !LEVELS.contains(&level)
            && old.and_then(|old| old.label(mode.0)) != Some(level)
        {
            errors.invalid(&path.key(mode.0), level, "must be one of privileged, baseline, restricted");
        }
        let key = mode.version_key();
        if let Some(version) = namespace.label(&key)
            && version != "latest"
            && minor_version(version).is_none()
            && old.and_then(|old| old.label(&key)) != Some(version)
        {
            errors.invalid(&path.key(&key), version, "must be \"latest\" or \"v1.x\"");
        }
    }
    errors
}
