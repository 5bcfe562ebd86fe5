//! Everything that is broken, for the dashboard's overview.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::{
    Finding, World, diagnose, pod,
    world::{
        CLAIMS, CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, INGRESSES, JOBS, NAMESPACES, NODES, PODS, REPLICA_SETS, SERVICES,
        STATEFUL_SETS, subject,
    },
};
use crate::any_kind::{Subject, Type, items, name};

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
    let lists: Vec<(&Type, &[Value])> = PRIMARY
        .iter()
        .chain(&SECONDARY)
        .map(|r#type| (*r#type, world.list(r#type, namespace).unwrap_or_default()))
        .collect();
    let (mut problems, mut total, mut shown) = (Vec::new(), 0, BTreeSet::<(Subject, &str)>::new());
    for (r#type, objects) in lists {
        for object in objects.iter().filter(|object| !is_covered_by_owner(object)) {
            let is_elsewhere = *r#type == NAMESPACES && !namespace.is_empty() && name(object) != namespace;
            // Suspending a Job is how a queue holds it.
            if is_elsewhere || object["spec"]["suspend"] == true || (*r#type == PODS && pod::is_fine(world, object)) {
                continue;
            }
            let finding = diagnose(world, &subject(r#type, object), object);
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
    Problems { problems, total, unreadable: world.unreadable() }
}

fn is_covered_by_owner(object: &Value) -> bool {
    let is_examined = |owner: &Value| {
        let workloads = [&DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS, &REPLICA_SETS, &CRON_JOBS, &JOBS];
        owner["controller"] == true
            && workloads.iter().any(|it| owner["kind"] == *it.kind && owner["apiVersion"] == *it.api_version)
    };
    items(&object["metadata"]["ownerReferences"]).iter().any(is_examined)
}
