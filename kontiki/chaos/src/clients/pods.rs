//! Records the states and logs of the application's pods, for the report.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::PathBuf,
    time::{Duration, Instant},
};

use apimachinery::view::View as _;
use kontiki_access::{cluster::Cluster, output::counted};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::faults::pods::Pod;

const PERIOD: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(2);
const PODS_MAX: usize = 100;
const LOG_BYTES_MAX: u64 = 32 << 10;

/// What was seen of the pods of one name.
#[derive(Default)]
pub(crate) struct PodHistory {
    /// Each change, and when it was seen. A pod that is gone has no state.
    pub(crate) states: Vec<(Instant, Option<PodState>)>,
    /// They are kept open, because a pod's logs are deleted with it.
    logs: BTreeMap<PathBuf, File>,
}

#[derive(PartialEq)]
pub(crate) struct PodState {
    pub(crate) is_ready: bool,
    pub(crate) text: String,
}

/// Looks at the pods of these namespaces, for the last time after `stop`.
pub(crate) async fn record(
    cluster: Cluster,
    kube: kube::Client,
    namespaces: BTreeSet<String>,
    stop: CancellationToken,
) -> BTreeMap<String, PodHistory> {
    let mut all = BTreeMap::<String, PodHistory>::new();
    loop {
        let is_last = stop.is_cancelled();
        let lists = futures_util::future::try_join_all(namespaces.iter().map(|name| Pod::list(&kube, Some(name))));
        if let Ok(Ok(lists)) = timeout(TIMEOUT, lists).await {
            let pods = BTreeMap::from_iter(lists.iter().flatten().map(|pod| (pod.name(), pod)));
            let new = Vec::from_iter(pods.keys().filter(|name| !all.contains_key(*name)).take(PODS_MAX - all.len()));
            all.extend(new.into_iter().map(|name| (name.clone(), PodHistory::default())));
            all.iter_mut().for_each(|(name, history)| history.see(&cluster, pods.get(name).copied()));
        }
        if is_last {
            return all;
        }
        stop.run_until_cancelled(sleep(PERIOD)).await;
    }
}

impl PodHistory {
    fn see(&mut self, cluster: &Cluster, pod: Option<&Pod>) {
        let state = pod.map(|pod| {
            let (status, host) = (pod.view().status(), pod.host());
            let restarts: i64 = status.container_statuses().iter().map(|it| it.restart_count()).sum();
            let is_ready = pod.has_condition("Ready") || status.phase() == "Succeeded";
            PodState { is_ready, text: format!("{} on {host}, {}", status.phase(), counted(restarts, "restart")) }
        });
        if self.states.last().is_none_or(|(_, last)| *last != state) {
            self.states.push((Instant::now(), state));
        }
        let Some(pod) = pod else { return };
        let directory = format!("agent/log/pods/{}_{}", pod.name().replace('/', "_"), pod.uid());
        let entries = |path: PathBuf| linux::files::paths_in(&path);
        let files = entries(cluster.host_dir(pod.host()).join(directory)).flat_map(entries);
        let logs = files.filter(|path| path.extension().is_some_and(|suffix| suffix == "log"));
        self.logs.extend(logs.filter_map(|path| File::open(&path).ok().map(|file| (path, file))));
    }

    /// The end of the log of each container's run, below the file's name.
    pub(crate) fn logs(&self) -> String {
        let tail = |(path, mut file): (&PathBuf, &File)| {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LOG_BYTES_MAX)))?;
            file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
            io::Result::Ok(format!("{}\n{}\n", path.display(), String::from_utf8_lossy(&bytes)))
        };
        self.logs.iter().map(|log| tail(log).unwrap_or_else(|error| format!("cannot read a log: {error}\n"))).collect()
    }
}

/// Whether the change between two looks at a user's pod can be the application's own doing: it started, finished, crashed, or was deleted
/// without an eviction.
pub(crate) fn changed_by_itself(before: &Pod, after: Option<&Pod>) -> bool {
    let Some(after) = after else { return true };
    let (pod, is_evicted) = (after.view(), after.has_condition("DisruptionTarget"));
    let is_probed = pod.spec().containers().iter().any(|container| container.liveness_probe().present().is_some());
    let ends = pod.status().container_statuses().iter().flat_map(|it| [it.state(), it.last_state()]);
    let mut ends = ends.filter_map(|state| state.terminated().present());
    // These are the codes of SIGKILL and SIGTERM, which a failed probe brings too, and of a lost container.
    let has_crashed = ends.any(|end| match end.exit_code() {
        137 | 143 => is_probed || end.reason() == "OOMKilled",
        code => code != 255,
    });
    let is_transient = pod.spec().restart_policy() != "Always" || pod.metadata().deletion_timestamp().is_set();
    !is_evicted && (has_crashed || is_transient || !before.has_condition("Ready"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_an_application_does_itself_is_excused() {
        let steady = "{metadata: {}, spec: {restartPolicy: Always}, status: {containerStatuses: [], conditions: [{type: Ready, status: 'True'}]}}";
        let pod = |text: &str| serde_saphyr::from_str::<Pod>(text).unwrap();
        let deleted = steady.replace("{}", "{deletionTimestamp: '2026-01-01T00:00:00Z'}");
        let probed = steady.replace("Always", "Always, containers: [{livenessProbe: {periodSeconds: 1}}]");
        for (after, is_excused) in [
            (steady.to_owned(), false),
            (steady.replace("Always", "Never"), true),
            (steady.replace("[]", "[{lastState: {terminated: {exitCode: 1}}}]"), true),
            (steady.replace("[]", "[{lastState: {terminated: {exitCode: 137}}}]"), false),
            (probed.replace("[]", "[{lastState: {terminated: {exitCode: 137}}}]"), true),
            (probed.replace("[]", "[{lastState: {terminated: {exitCode: 255}}}]"), false),
            (deleted.replace("Ready", "DisruptionTarget"), false),
            (deleted, true),
        ] {
            assert_eq!(changed_by_itself(&pod(steady), Some(&pod(&after))), is_excused, "{after}");
        }
        assert!(changed_by_itself(&pod(steady), None));
    }
}
