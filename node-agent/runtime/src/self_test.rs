//! The runtime's self-test: a container must run successfully before the node becomes Ready, and after pods have failed to start.

use std::path::Path;
use std::time::Duration;

use linux::files::remove_all;

use crate::runtime::{self, AppArmor, ContainerSpec, ContainerState, Runtime, SandboxSpec, Security};
use crate::{
    image::{self, Images, PullPolicy},
    runtime::SandboxOptions,
};

/// On every node, without a registry.
const IMAGE: &str = "kontiki.io/demo:1";
/// That of the test's sandbox.
pub const UID: &str = "kontiki-readiness-probe";
/// The kubelet gives its runtime as long. A test that is given up begins again, so a machine that is slower than this never becomes Ready.
const LIMIT: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(10);

/// Runs one container and removes it. Its log goes to `run_dir`.
pub async fn once(runtime: &Runtime, images: &Images, run_dir: &Path) -> Result<(), String> {
    within_limit(async {
        // What an earlier try has left would be in the way.
        remove(runtime).await?;
        let result = start_and_stop(runtime, images, run_dir).await;
        remove(runtime).await?;
        result
    })
    .await
}

async fn within_limit(test: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let tried = tokio::time::timeout(LIMIT, test).await;
    tried.unwrap_or_else(|_| Err(format!("the probe container took longer than {LIMIT:?}")))
}

/// Runs the container that an agent runs before its node becomes Ready, without an agent or a cluster.
///
/// `dir` and `cgroup_root` must not be in use; both are removed afterwards.
pub async fn test_runtime(dir: &Path, cgroup_root: &str) -> Result<(), String> {
    let result = test_runtime_in(dir, cgroup_root).await;
    result.and(remove_all(dir).map_err(|error| format!("cannot remove {}: {error}", dir.display())))
}

async fn test_runtime_in(dir: &Path, cgroup_root: &str) -> Result<(), String> {
    let images = image::Config::new(dir.join("images"));
    let images = Images::open(images).await.map_err(|error| format!("cannot open an image store: {error}"))?;
    let (run_dir, state_dir) = (dir.join("run"), dir.join("state"));
    let runtime = Runtime::open(runtime::Config { run_dir, state_dir, cgroup_root: cgroup_root.to_owned() }).await;
    let runtime = runtime.map_err(|error| format!("cannot prepare to run containers: {error}"))?;
    let result = once(&runtime, &images, dir).await;
    // A test that timed out has left its sandbox.
    let removed = remove(&runtime).await;
    result.and(removed).and(runtime.shutdown(true).await.map_err(|error| format!("cannot remove cgroups: {error}")))
}

async fn remove(runtime: &Runtime) -> Result<(), String> {
    runtime.remove_pod_sandbox(UID).await.map_err(|error| format!("cannot remove the probe: {error}"))
}

async fn start_and_stop(runtime: &Runtime, images: &Images, run_dir: &Path) -> Result<(), String> {
    let image = images
        .ensure(IMAGE, PullPolicy::Never, &[])
        .await
        .map_err(|error| format!("no image for the probe container: {error}"))?
        .image;
    let sandbox = SandboxSpec {
        uid: UID.to_owned(),
        namespace: "kube-system".to_owned(),
        name: UID.to_owned(),
        ..SandboxSpec::default()
    };
    runtime
        .run_pod_sandbox(sandbox, SandboxOptions::default())
        .await
        .map_err(|error| format!("cannot create a sandbox: {error}"))?;
    let log = run_dir.join("readiness-probe.log");
    let spec = ContainerSpec {
        args: vec!["exit".to_owned(), "0".to_owned()],
        security: Security { run_as_user: Some(65534), allow_privilege_escalation: false, ..Security::default() },
        // This also loads the default AppArmor profile, before any pod has to wait for that.
        apparmor: AppArmor::DefaultIfAvailable,
        ..ContainerSpec::new("probe", 0, image, log)
    };
    let started = runtime.start_container(UID, spec).await;
    started.map_err(|error| format!("cannot start a container: {error}"))?;
    loop {
        let sandbox = runtime.pod(UID).ok_or("the probe's sandbox vanished")?;
        match sandbox.containers.first().map(|container| &container.state) {
            Some(ContainerState::Exited(exit)) if exit.code == 0 => return Ok(()),
            Some(ContainerState::Exited(exit)) => return Err(format!("the probe container exited with {}", exit.code)),
            Some(ContainerState::Created | ContainerState::Running { .. }) => tokio::time::sleep(PAUSE).await,
            None => return Err("the probe container vanished".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The load of the AppArmor profile alone may take a minute.
    #[tokio::test(start_paused = true)]
    async fn a_slow_machine_passes_and_one_that_hangs_fails() {
        let slow = async {
            tokio::time::sleep(Duration::from_secs(90)).await;
            Ok(())
        };
        assert_eq!(within_limit(slow).await, Ok(()));
        assert!(within_limit(std::future::pending()).await.unwrap_err().contains("took longer"));
    }
}
