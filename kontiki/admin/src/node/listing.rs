//! The table of pods and their containers. Support bundles have it too, so it shows no text that an application has written.

use anyhow::Result;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kontiki_access::output::{List, cell};
use kontiki_host::text::align;
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
pub(crate) struct Row<'a> {
    namespace: &'a str,
    pod: &'a str,
    /// `None` for a pod that has no containers' statuses yet.
    container: Option<&'a str>,
    state: Option<&'a str>,
    ready: bool,
    restarts: i32,
}

#[derive(Deserialize)]
struct PodList {
    items: Vec<Pod>,
}

pub(crate) fn decode(list: &str) -> Result<Vec<Pod>> {
    Ok(serde_json::from_str::<PodList>(list)?.items)
}

pub(super) fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|status| {
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses]
    });
    lists.flatten().flatten()
}

pub(crate) fn rows(pods: &[Pod]) -> List<Row<'_>> {
    let mut items = Vec::new();
    for pod in pods {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let none = statuses(pod).next().is_none().then_some(None);
        items.extend(statuses(pod).map(Some).chain(none).map(|status| Row {
            namespace: client::pod::namespace(pod),
            pod: client::pod::name(pod),
            container: status.map(|it| it.name.as_str()),
            state: status.map_or(phase, state),
            ready: status.is_some_and(|it| it.ready),
            restarts: status.map_or(0, |it| it.restart_count),
        }));
    }
    items.sort_by_key(|row| (row.namespace, row.pod));
    List { items }
}

fn state(status: &ContainerStatus) -> Option<&str> {
    let state = status.state.as_ref()?;
    match (&state.waiting, &state.terminated) {
        (Some(waiting), _) => waiting.reason.as_deref(),
        (_, Some(terminated)) => terminated.reason.as_deref(),
        _ => state.running.as_ref().map(|_| "Running"),
    }
}

pub(crate) fn table(list: &List<Row<'_>>) -> String {
    let mut lines = vec![["NAMESPACE", "POD", "CONTAINER", "STATE", "READY", "RESTARTS"].map(str::to_owned).to_vec()];
    for &Row { namespace, pod, container, state, ready, restarts } in &list.items {
        lines.push(vec![
            namespace.into(),
            pod.into(),
            cell(container),
            cell(state),
            ready.to_string(),
            restarts.to_string(),
        ]);
    }
    align(&lines)
}
