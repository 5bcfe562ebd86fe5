//! Everything that is broken: for the dashboard's overview, `kontiki why` without an object, `status` and `doctor`.

use std::collections::BTreeSet;

use k8s_openapi::{api::core::v1::PersistentVolumeClaim as Claim, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kontiki_admin::problems::{self as summary, Topic};
use serde::Serialize;

use super::{
    Cause, Finding, World, acme, annotations, cluster, diagnose,
    fields::OrEmpty as _,
    for_terminal,
    object::{
        CLAIMS, CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, GATEWAYS, GRPC_ROUTES, HTTP_ROUTES, INGRESSES, JOBS, Kind as _,
        NAMESPACES, NODES, Object, PODS, REPLICA_SETS, SERVICES, STATEFUL_SETS, STORAGE_CLASSES,
    },
    own_kinds, pod, storage,
};
use crate::any_kind::{Subject, Type};

const SHOWN_MAX: usize = 50;
/// Those that have nothing but their own problems, most fundamental first.
static PRIMARY: [&Type; 9] =
    [&NODES, &NAMESPACES, &DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS, &REPLICA_SETS, &CRON_JOBS, &JOBS, &PODS];
/// These are left out if their causes are shown already.
static SECONDARY: [&Type; 3] = [&CLAIMS, &SERVICES, &INGRESSES];
/// So are these, which a user need not be allowed to list.
static OPTIONAL: [&Type; 5] = [&GATEWAYS, &HTTP_ROUTES, &GRPC_ROUTES, &STORAGE_CLASSES, &acme::CERTIFICATES];

/// The response of `/ui/problems`, and the output of `kontiki why -o json`.
#[derive(Serialize)]
pub(crate) struct Problems {
    pub(super) problems: Vec<Finding>,
    total: usize,
    unreadable: Vec<String>,
}

impl Problems {
    pub(super) fn lacks_pods(&self) -> bool {
        self.unreadable.iter().any(|resource| *resource == PODS.resource)
    }

    /// `namespace` is the one that was analysed, or empty for all.
    pub(super) fn render(&self, namespace: &str) -> String {
        let (mut lines, scope) = (Vec::new(), Subject::new(&PODS, namespace, ""));
        for finding in &self.problems {
            finding.render(Some(&scope), "", "", &mut lines);
            lines.push(String::new());
        }
        let within = if namespace.is_empty() { String::new() } else { format!(" in namespace {namespace}") };
        lines.push(match self.total {
            0 => format!("Nothing{within} is broken."),
            total @ ..=SHOWN_MAX => format!("Problems{within}: {total}."),
            total => format!("Problems{within}: {total}, of which {SHOWN_MAX} are shown. -n narrows the list."),
        });
        for_terminal(lines, &self.unreadable)
    }
}

pub(super) fn problems(world: &World, namespace: &str) -> Problems {
    let (mut problems, mut total) = (Vec::new(), 0);
    visit_problems(world, namespace, |finding| {
        total += 1;
        problems.extend((total <= SHOWN_MAX).then_some(finding));
    });
    Problems { problems, total, unreadable: world.unreadable() }
}

/// One line for each problem of the cluster. Those of nodes and of the ClusterStatus are left out, since `status` and `doctor`
/// show these anyway, also when the API is down.
pub(super) fn summarise(world: &World) -> summary::Problems {
    let mut all = summary::Problems::default();
    visit_problems(world, "", |finding| {
        let topic = |leaf: &Finding| match leaf.cause {
            Cause::Backup => Topic::VolumeBackup,
            Cause::Acme => Topic::Certificate,
            _ if leaf.object.r#type == own_kinds::NODE_STORAGES => Topic::VolumeBackup,
            _ => Topic::Workload,
        };
        let leaves = finding.leaves().into_iter().filter(|leaf| leaf.needs_attention());
        let is_shown_anyway = [&NODES, &own_kinds::CLUSTER_STATUSES].contains(&&finding.object.r#type);
        let Some(leaf) = leaves.min_by_key(|leaf| topic(leaf)).filter(|_| !is_shown_anyway) else {
            return;
        };
        let culprit = (leaf.object != finding.object).then(|| leaf.object.label());
        let parts =
            [Some(finding.object.describe()), culprit, Some(leaf.message.clone()), leaf.details.first().cloned()];
        let fix = leaf.fix.clone().unwrap_or_else(|| format!("see `kontiki why {}`", finding.object.arguments()));
        all.add(topic(leaf), Vec::from_iter(parts.into_iter().flatten()).join(": "), fix);
    });
    all.unreadable = world.unreadable();
    all
}

fn visit_problems(world: &World, namespace: &str, mut visit: impl FnMut(Finding)) {
    let required = PRIMARY.iter().chain(&SECONDARY).map(|r#type| (*r#type, world.objects(r#type, namespace)));
    let optional =
        OPTIONAL.iter().chain(&own_kinds::TYPES).map(|r#type| (*r#type, world.optional_objects(r#type, namespace)));
    let lists = Vec::from_iter(required.chain(optional).map(|(r#type, objects)| (r#type, objects.unwrap_or_default())));
    let mut shown = BTreeSet::<(Subject, &str)>::new();
    for (r#type, objects) in lists {
        for finding in objects.iter().flat_map(|object| examine(world, namespace, r#type, object)).flatten() {
            let known = shown.len();
            shown.extend(finding.leaves().into_iter().map(|leaf| (leaf.object.clone(), leaf.cause.id())));
            if shown.len() > known || PRIMARY.contains(&r#type) {
                visit(finding);
            }
        }
    }
    for finding in world.undecodable().iter().map(|(it, error)| cluster::undecodable(it, error)) {
        if shown.insert((finding.object.clone(), finding.cause.id())) {
            visit(finding);
        }
    }
}

/// What needs attention about one object. A claim's failing backup counts by itself, so that no other problem hides it.
fn examine(world: &World, namespace: &str, r#type: &Type, object: &Object) -> [Option<Finding>; 2] {
    let it = object.subject(r#type);
    let is_skipped = match object {
        // A workload does not examine the claims that it owns.
        Object::PersistentVolumeClaim(_) => false,
        _ if is_covered_by_owner(object) => true,
        Object::Namespace(_) => !namespace.is_empty() && it.name != namespace,
        Object::StorageClass(_) | Object::Other(_) if !r#type.namespaced => !namespace.is_empty(),
        // Suspending a Job is how a queue holds it.
        Object::Job(job) => job.spec.or_empty().suspend == Some(true),
        Object::CronJob(cron_job) => cron_job.spec.suspend == Some(true),
        _ => false,
    };
    let finding = match object {
        // Work that is under way is no problem.
        Object::Other(other) if own_kinds::TYPES.contains(&r#type) && !is_skipped => {
            return [own_kinds::failure(&it, other), None];
        }
        _ if is_skipped => return [None, None],
        Object::Pod(pod) if pod::is_fine(world, pod) => Finding::new(&it, Cause::Healthy, ""),
        _ => diagnose(world, &it, object),
    };
    // Scaling to zero is how an application is parked. An Ingress or a route that still leads to it is a problem.
    let is_parked = *r#type == SERVICES && finding.leaves().iter().all(|leaf| leaf.cause == Cause::ScaledToZero);
    let finding = Some(annotations::add_mistakes(finding, object)).filter(|it| it.needs_attention() && !is_parked);
    [finding, Claim::of(object).and_then(|claim| storage::failing_backup(world, claim))]
}

fn is_covered_by_owner(object: &Object) -> bool {
    let is_examined = |owner: &OwnerReference| {
        let workloads = [&DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS, &REPLICA_SETS, &CRON_JOBS, &JOBS];
        owner.controller == Some(true)
            && workloads.iter().any(|it| owner.kind == it.kind && owner.api_version == it.api_version)
    };
    object.metadata().owner_references.or_empty().iter().any(is_examined)
}
