//! Finds the broken objects for the [list of problems](kontiki_problems), and shows that list as chains of causes.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::core::v1::{Node, PersistentVolumeClaim as Claim},
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kontiki_api::cluster_status;
use kontiki_problems::list::{self as summary, Topic};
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
/// What a check of the cluster is about. The API has no such kind.
static CLUSTER: Type = Type::new("", "Cluster", "", false);

/// The response of `/ui/problems`, and the output of `kontiki why -o json`.
#[derive(Default, Serialize)]
pub(crate) struct Problems {
    pub(super) problems: Vec<Finding>,
    total: usize,
    unreadable: Vec<String>,
    /// What could not be looked at, and why.
    unchecked: Vec<String>,
    /// One line for each broken object, without a limit.
    #[serde(skip)]
    pub(super) summary: summary::Problems,
    /// Only the Gateway API of a namespace is unchecked, which the standard roles of tenants do not cover.
    #[serde(skip)]
    is_excused: bool,
}

impl Problems {
    /// Puts the other problems of the whole list before these broken objects.
    pub(super) fn within_cluster(self, all: summary::Problems) -> Self {
        let finding = |problem: summary::Problem| {
            let (r#type, name, cause) = match problem.check {
                "backups" | "upgrade" => (&own_kinds::CLUSTER_STATUSES, cluster_status::NAME, Cause::Condition),
                check => (&CLUSTER, check, Cause::Cluster),
            };
            Finding::new(&Subject::new(r#type, "", name), cause, problem.message).fix(problem.fix)
        };
        let total = all.items.len();
        let is_listed = |line: &summary::Problem| all.items.iter().any(|it| it.message == line.message);
        let objects = self.problems.into_iter().zip(&self.summary.items).filter(|(_, line)| is_listed(line));
        let of_cluster = all.items.iter().filter(|problem| problem.topic == Topic::Cluster).cloned().map(finding);
        let problems = of_cluster.chain(objects.map(|(finding, _)| finding)).take(SHOWN_MAX).collect();
        Self { problems, total, unchecked: all.unchecked, ..self }
    }

    /// Whether `kontiki why` exits with 0.
    pub(super) fn passes(&self) -> bool {
        self.total == 0 && (self.unchecked.is_empty() || self.is_excused)
    }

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
            0 if self.unchecked.is_empty() => format!("Nothing{within} is broken."),
            0 if self.is_excused => format!("No problem was found{within}."),
            0 => format!(
                "It is not known whether anything{within} is broken. The checks that could be made have passed."
            ),
            total @ ..=SHOWN_MAX => format!("Problems{within}: {total}."),
            total => format!("Problems{within}: {total}, of which {SHOWN_MAX} are shown. -n narrows the list."),
        });
        lines.extend(self.unchecked.iter().map(|what| format!("Not checked: {what}")));
        let unnamed = self.unreadable.iter().filter(|resource| !self.summary.unreadable.contains(resource));
        for_terminal(lines, &Vec::from_iter(unnamed.cloned()))
    }
}

pub(super) fn problems(world: &World, namespace: &str) -> Problems {
    let required = PRIMARY.iter().chain(&SECONDARY).map(|r#type| (*r#type, world.objects(r#type, namespace)));
    // The ClusterStatus only repeats the checks of the backups and the upgrade.
    let optional = OPTIONAL.iter().chain(&own_kinds::TYPES).filter(|r#type| ***r#type != own_kinds::CLUSTER_STATUSES);
    let lists =
        Vec::from_iter(required.chain(optional.map(|r#type| (*r#type, world.optional_objects(r#type, namespace)))));
    let (mut problems, mut summary) = (Vec::new(), summary::Problems::default());
    visit_problems(world, namespace, &lists, |finding| {
        summarise(world, &finding, &mut summary);
        problems.extend((problems.len() < SHOWN_MAX).then_some(finding));
    });
    // What is outside a namespace, such as the nodes or the Ingress proxy, does not leave the verdict on it open.
    let unlisted = lists.iter().filter(|(_, objects)| objects.is_none()).map(|(r#type, _)| (*r#type, namespace));
    let counts = |(r#type, within): &(&Type, &str)| namespace.is_empty() || (r#type.namespaced && *within == namespace);
    let unread = BTreeSet::from_iter(unlisted.chain(world.forbidden()).filter(counts).map(|(r#type, _)| r#type));
    let is_excused = !namespace.is_empty() && unread.iter().all(|r#type| r#type.group() == GATEWAYS.group());
    summary.unreadable = unread.iter().map(|r#type| r#type.resource.to_string()).collect();
    let (total, unchecked) = (summary.items.len(), Vec::from_iter(summary.refusal()));
    Problems { problems, total, unreadable: world.unreadable(), unchecked, summary, is_excused }
}

/// The problems of the nodes that are machines.
pub(super) fn machines(world: &World) -> summary::Problems {
    let mut found = summary::Problems::default();
    let lists = [(&NODES, world.objects(&NODES, ""))];
    visit_problems(world, "", &lists, |finding| summarise(world, &finding, &mut found));
    found.items.retain(|problem| problem.topic != Topic::Workload);
    found
}

/// Whether a lost node is the only cause, apart from pods that fit on no other node.
fn follows_from_lost_node(finding: &Finding) -> bool {
    let leaves = finding.leaves().into_iter().filter(|leaf| leaf.needs_attention());
    let causes = Vec::from_iter(leaves.map(|leaf| leaf.cause));
    let of_placement = Cause::NoNodes..=Cause::NodeNotReady;
    finding.object.r#type != NODES
        && causes.contains(&Cause::NodeNotReady)
        && causes.iter().all(|cause| of_placement.contains(cause) || *cause == Cause::ClaimLost)
}

/// Adds the line of one problem, with the gravest of its causes.
fn summarise(world: &World, finding: &Finding, all: &mut summary::Problems) {
    let is_simulated = |node: &Node| node.metadata.labels.iter().any(|all| all.contains_key(client::simulated::LABEL));
    let is_machine = finding.object.r#type == NODES && !world.get(&finding.object).typed().is_some_and(is_simulated);
    let topic = |leaf: &Finding| match leaf.cause {
        Cause::NodeNotReady | Cause::NodePressure | Cause::NodeSick if is_machine => Topic::Node,
        Cause::NodeNetwork => Topic::Network,
        Cause::Backup => Topic::VolumeBackup,
        Cause::Acme => Topic::Certificate,
        _ if [&own_kinds::NODE_STORAGES, &own_kinds::RESTORES].contains(&&leaf.object.r#type) => Topic::VolumeBackup,
        _ => Topic::Workload,
    };
    let leaves = finding.leaves().into_iter().filter(|leaf| leaf.needs_attention());
    let leaf = leaves.min_by_key(|leaf| topic(leaf)).unwrap_or(finding);
    let culprit = (leaf.object != finding.object).then(|| leaf.object.label());
    let parts = [Some(finding.object.describe()), culprit, Some(leaf.message.clone()), leaf.details.first().cloned()];
    let fix = leaf.fix.clone().unwrap_or_else(|| format!("see `kontiki why {}`", finding.object.arguments()));
    let subject = match leaf.cause {
        Cause::NodeNotReady | Cause::NodeSick if is_machine => summary::machine(&finding.object.name),
        Cause::Backup => format!("backups of {}", finding.object.describe()),
        _ => finding.object.describe(),
    };

    let added = all.add(topic(leaf), subject, Vec::from_iter(parts.into_iter().flatten()).join(": "), fix);
    added.is_consequence = follows_from_lost_node(finding);
    if is_machine
        && matches!(leaf.cause, Cause::NodeNotReady | Cause::NodeNetwork)
        && let Some(node) = world.get(&finding.object).typed()
    {
        added.paths = cluster::missed(world, node).into_iter().map(|to| (finding.object.name.clone(), to)).collect();
    }
}

fn visit_problems(
    world: &World,
    namespace: &str,
    lists: &[(&Type, Option<&[Object]>)],
    mut visit: impl FnMut(Finding),
) {
    let mut shown = BTreeSet::<(Subject, Cause)>::new();
    for &(r#type, objects) in lists {
        for finding in
            objects.into_iter().flatten().flat_map(|object| examine(world, namespace, r#type, object)).flatten()
        {
            let known = shown.len();
            shown.extend(finding.leaves().into_iter().map(|leaf| (leaf.object.clone(), leaf.cause)));
            if shown.len() > known || PRIMARY.contains(&r#type) {
                visit(finding);
            }
        }
    }
    for finding in world.undecodable().iter().map(|(it, error)| cluster::undecodable(it, error)) {
        if shown.insert((finding.object.clone(), finding.cause)) {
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
        Object::Pod(pod) if pod::is_fine(world, pod) => Finding::healthy(&it, ""),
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
