//! Everything that is broken, for the dashboard's overview.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Serialize;

use super::{
    Finding, World, cluster, diagnose,
    fields::{OrEmpty as _, name},
    object::{
        CLAIMS, CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, INGRESSES, JOBS, NAMESPACES, NODES, Object, PODS, REPLICA_SETS,
        SERVICES, STATEFUL_SETS,
    },
    pod,
};
use crate::any_kind::{Subject, Type};

const SHOWN_MAX: usize = 50;
/// Those that have nothing but their own problems, most fundamental first.
static PRIMARY: [&Type; 9] =
    [&NODES, &NAMESPACES, &DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS, &REPLICA_SETS, &CRON_JOBS, &JOBS, &PODS];
/// These are left out if their causes are shown already.
static SECONDARY: [&Type; 3] = [&CLAIMS, &SERVICES, &INGRESSES];

/// The response of `/ui/problems`.
#[derive(Serialize)]
pub(crate) struct Problems {
    pub(super) problems: Vec<Finding>,
    total: usize,
    unreadable: Vec<String>,
}

pub(super) fn problems(world: &World, namespace: &str) -> Problems {
    let lists: Vec<(&Type, &[Object])> = PRIMARY
        .iter()
        .chain(&SECONDARY)
        .map(|r#type| (*r#type, world.objects(r#type, namespace).unwrap_or_default()))
        .collect();
    let (mut problems, mut total, mut shown) = (Vec::new(), 0, BTreeSet::<(Subject, &str)>::new());
    for (r#type, objects) in lists {
        for object in objects.iter().filter(|object| !is_covered_by_owner(object)) {
            let is_skipped = match object {
                Object::Namespace(it) => !namespace.is_empty() && name(&it.metadata) != namespace,
                // Suspending a Job is how a queue holds it.
                Object::Job(job) => job.spec.or_empty().suspend == Some(true),
                Object::CronJob(cron_job) => cron_job.spec.suspend == Some(true),
                Object::Pod(pod) => pod::is_fine(world, pod),
                _ => false,
            };
            if is_skipped {
                continue;
            }
            let finding = diagnose(world, &object.subject(r#type), object);
            if !finding.needs_attention() {
                continue;
            }
            let known = shown.len();
            shown.extend(finding.leaves().into_iter().map(|leaf| (leaf.object.clone(), leaf.cause.id())));
            if shown.len() > known || PRIMARY.contains(&r#type) {
                total += 1;
                problems.extend((total <= SHOWN_MAX).then_some(finding));
            }
        }
    }
    for finding in world.undecodable().iter().map(|(it, error)| cluster::undecodable(it, error)) {
        if shown.insert((finding.object.clone(), finding.cause.id())) {
            total += 1;
            problems.extend((total <= SHOWN_MAX).then_some(finding));
        }
    }
    Problems { problems, total, unreadable: world.unreadable() }
}

fn is_covered_by_owner(object: &Object) -> bool {
    let is_examined = |owner: &OwnerReference| {
        let workloads = [&DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS, &REPLICA_SETS, &CRON_JOBS, &JOBS];
        owner.controller == Some(true)
            && workloads.iter().any(|it| owner.kind == it.kind && owner.api_version == it.api_version)
    };
    object.metadata().owner_references.or_empty().iter().any(is_examined)
}
