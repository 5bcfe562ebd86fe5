//! Decides whether to restart a container: restart policies and rules, failed probes and spec changes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, Pod};
use kontiki_api::image_reference::Reference;
use node_agent_runtime::runtime::ContainerStatus;

use super::{Action, Plan, View, stop};
use crate::pod::resize::{restarting_amounts, restarting_pod_limits};
use crate::pod::runs::{self, Run};
use crate::pod::{all_containers, init_containers, is_sidecar, spec_of};

/// Labels of a container's record: the parts of its definition that can change only by a restart.
const IMAGE: &str = "kontiki.io/image";
const AMOUNTS: &str = "kontiki.io/restarting-amounts";
/// Containers that an older release started lack this one, and take a new pod limit in place.
const POD_LIMITS: &str = "kontiki.io/restarting-pod-limits";

const RESTART_ALL: &str = "RestartAllContainers";

/// The labels that a container is started with.
pub(crate) fn definition(pod: &Pod, container: &Container) -> BTreeMap<String, String> {
    let image = container.image.clone().unwrap_or_default();
    BTreeMap::from([
        (IMAGE.to_owned(), image),
        (AMOUNTS.to_owned(), restarting_amounts(container)),
        (POD_LIMITS.to_owned(), restarting_pod_limits(pod, container)),
    ])
}

/// Whether the container was started from another definition than its present one.
pub(crate) fn is_outdated(record: &ContainerStatus, pod: &Pod, container: &Container) -> bool {
    let image = container.image.as_deref().unwrap_or_default();
    match record.labels.get(IMAGE) {
        Some(started) => {
            started != image
                || record.labels.get(AMOUNTS) != Some(&restarting_amounts(container))
                || record.labels.get(POD_LIMITS).is_some_and(|then| *then != restarting_pod_limits(pod, container))
        }
        // A record of format 1 has no labels, only the image's normalized name.
        None => Reference::parse(image).is_ok_and(|wanted| {
            let started = Reference::parse(&record.image);
            started.is_ok_and(|started| match wanted.digest() {
                Some(digest) => started.digest() != Some(digest),
                None => started != wanted,
            })
        }),
    }
}

/// Whether a container that ended with `code` is started again.
pub(crate) fn should_restart(view: &View, container: &Container, code: i32) -> bool {
    if view.memory.must_restart.contains(&container.name) || rule(container, code).is_some() {
        return true;
    }
    let is_init = init_containers(view.pod).iter().any(|init| init.name == container.name);
    match policy(view, container) {
        "Never" => false,
        "OnFailure" => code != 0,
        // An init container has to succeed once.
        _ => code != 0 || !is_init || is_sidecar(container),
    }
}

fn policy<'a>(view: &View<'a>, container: &'a Container) -> &'a str {
    let of_pod = spec_of(view.pod).restart_policy.as_deref();
    container.restart_policy.as_deref().or(of_pod).unwrap_or("Always")
}

/// The first of the container's restart rules that matches.
fn rule(container: &Container, code: i32) -> Option<&ContainerRestartRule> {
    container.restart_policy_rules.iter().flatten().find(|rule| {
        let codes = rule.exit_codes.as_ref();
        codes.is_some_and(|codes| codes.values.iter().flatten().any(|value| *value == code) == (codes.operator == "In"))
    })
}

/// Stops a running container that has failed a probe or whose definition has changed. Whether it comes back is decided
/// now, not by its exit code: a hung program that exits with 0 on a signal has not succeeded.
pub(super) fn replace(view: &View, container: &Container, record: &ContainerStatus, plan: &mut Plan) {
    let (why, probe, comes_back) = if view.memory.unhealthy.contains(&record.id) {
        let comes_back = policy(view, container) != "Never";
        match super::is_started(view, record) || container.startup_probe.is_none() {
            true => ("failed liveness probe", container.liveness_probe.as_ref(), comes_back),
            false => ("failed startup probe", container.startup_probe.as_ref(), comes_back),
        }
    } else if is_outdated(record, view.pod, container) && !view.memory.is_recalled {
        ("definition changed", None, true)
    } else {
        return;
    };
    if comes_back {
        plan.must_restart.push(container.name.clone());
    }
    let message = format!("Container {} {why}{}", container.name, if comes_back { ", will be restarted" } else { "" });
    stop::container(view, record, stop::grace_of_container(view, probe), &message, plan);
}

/// Carries out the action `RestartAllContainers`: everything is killed, then the pod begins again with its init
/// containers, in the same sandbox. Returns whether that is under way.
pub(super) fn all(view: &View, plan: &mut Plan) -> bool {
    let all = || all_containers(view.pod);
    let asks = |container: &Container| match view.run_in_sandbox(container) {
        Run::Ended { code, .. } => rule(container, code).is_some_and(|rule| rule.action == RESTART_ALL),
        Run::Never | Run::Created(_) | Run::Running(_) => false,
    };
    if !all().any(asks) {
        return false;
    }
    plan.restarts_all = true;
    plan.must_restart.extend(all().map(|container| container.name.clone()));
    // The record that asks goes last, so that an interrupted removal is taken up again.
    let in_order = all().filter(|container| !asks(container)).chain(all().filter(|container| asks(container)));
    let records: Vec<_> = in_order.flat_map(|container| runs::records(view.sandbox, &container.name)).collect();
    let running: Vec<_> = records.iter().filter(|it| it.is_running()).collect();
    if running.is_empty() {
        plan.actions.extend(records.iter().map(|record| Action::RemoveContainer { id: record.id.clone() }));
    }
    for record in running {
        stop::kill(view, record, plan);
    }
    true
}
