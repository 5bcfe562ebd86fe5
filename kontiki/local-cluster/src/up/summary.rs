//! What `kontiki up` leaves for its user: the next steps after a start, and the logs after a failure.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_host::files::PathContext as _;

const PROGRAM: &str = "kontiki";

/// Copies the logs of a cluster that is about to be removed to a new directory beside its own, if it has any.
pub(super) fn keep_logs(cluster: &Cluster) -> Result<Option<std::path::PathBuf>> {
    let logs = cluster.hosts.iter().flat_map(|host| {
        let dir = cluster.host_dir(&host.name);
        ["server", "agent"].map(|role| (dir.join(format!("{role}.log")), format!("{}-{role}.log", host.name)))
    });
    let logs: Vec<_> = logs.filter(|(log, _)| log.exists()).collect();
    if logs.is_empty() {
        return Ok(None);
    }
    let dir =
        cluster.dir.with_added_extension(format!("logs-{}", apimachinery::clock::now().strftime("%Y%m%d-%H%M%S")));
    let created = std::os::unix::fs::DirBuilderExt::mode(&mut std::fs::DirBuilder::new(), 0o700).create(&dir);
    created.cannot("create", &dir)?;
    let id = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let give_to_user = |path: &std::path::Path| std::os::unix::fs::lchown(path, id("SUDO_UID"), id("SUDO_GID"));
    for (log, name) in logs {
        std::fs::copy(log, dir.join(&name))?;
        give_to_user(&dir.join(name))?;
    }
    give_to_user(&dir)?;
    Ok(Some(dir))
}

/// How long it took, where the kubeconfig is, and the next commands.
pub(super) fn greeting(cluster: &Cluster, took: Duration) -> String {
    let kubeconfig = cluster.dir.join("kubeconfig");
    let shown = std::env::current_dir().ok().and_then(|here| Some(kubeconfig.strip_prefix(here).ok()?.to_owned()));
    let kubeconfig = shown.unwrap_or(kubeconfig);
    let next = if cluster.workers().next().is_some() {
        "  kubectl create deployment web --image=kontiki.io/demo:1 --replicas=4\n  kubectl get pods -o wide"
    } else {
        "  kubectl create configmap greeting --from-literal=hello=world\n  kubectl get configmaps"
    };
    format!(
        "Ready in {:.1} s. Next:\n\n  export KUBECONFIG={}\n{next}\n  {} ui\n",
        took.as_secs_f64(),
        std::path::absolute(&kubeconfig).unwrap_or(kubeconfig).display(),
        own_command().display()
    )
}

/// The output of `-o json`.
pub(super) fn json(cluster: &Cluster) -> serde_json::Value {
    serde_json::json!({
        "name": kontiki_access::cluster::clusters::name_of(cluster),
        "dir": cluster.dir,
        "kubeconfig": cluster.dir.join("kubeconfig"),
        "context": kontiki_admin::local_credentials::contexts::name_of(cluster),
        "hosts": cluster.hosts,
    })
}

/// How the user's shell finds this program: by its name if it is installed, or else by its path.
fn own_command() -> PathBuf {
    let program = std::env::current_exe().unwrap_or_else(|_| PROGRAM.into());
    let is_this = |dir: PathBuf| dir.join(PROGRAM).canonicalize().is_ok_and(|found| found == program);
    if std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(is_this) {
        return PROGRAM.into();
    }
    let relative = std::env::current_dir().ok().and_then(|here| Some(program.strip_prefix(here).ok()?.to_owned()));
    relative.filter(|path| path.components().count() > 1).unwrap_or(program)
}
