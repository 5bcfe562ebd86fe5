//! Pods whose containers an OCI runtime of the node runs: which kind of runtime it is, and what it cannot do.

mod config;

use std::{io, path::PathBuf, process::Stdio, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    AppArmor, ContainerSpec, Error, Propagation, Resources, Runtime, SandboxOptions, SandboxSpec,
    pod::Pod,
    protocol::{ContainerSetup, GvisorSetup, OCI_PATH, OciSetup},
    record::SandboxRecord,
};

/// The cgroup in the pod's that holds gVisor, and so all processes of all containers.
pub(super) const GVISOR_GROUP: &str = "sandbox";
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Characters of a failed runtime's output that are passed on.
const OUTPUT_MAX: usize = 500;

/// A pod's OCI runtime.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct OciRuntime {
    /// The program and its own flags.
    command: Vec<String>,
    pub(super) is_gvisor: bool,
}

impl OciRuntime {
    /// The runtime that `options` name, if it can run this pod.
    pub(super) async fn of(spec: &SandboxSpec, options: &SandboxOptions) -> Result<Option<Self>, Error> {
        let Some((program, flags)) = options.oci_runtime.split_first() else { return Ok(None) };
        let is_gvisor = version(program, flags).await?.contains("runsc version");
        let unsupported = [
            (options.user_namespace, "hostUsers: false"),
            // gVisor would take the node's addresses for itself.
            (is_gvisor && spec.netns.is_none(), "hostNetwork"),
            (is_gvisor && spec.host_pid, "hostPID"),
            (is_gvisor && spec.host_ipc, "hostIPC"),
            (is_gvisor && !spec.sysctls.is_empty(), "sysctls"),
        ];
        refuse(program, &unsupported)?;
        Ok(Some(Self { command: options.oci_runtime.clone(), is_gvisor }))
    }
}

/// A runtime is known by what it says, since its program may be a script around another.
async fn version(program: &str, flags: &[String]) -> Result<String, Error> {
    let mut command = tokio::process::Command::new(program);
    command.args(flags).arg("--version").env_clear().env("PATH", OCI_PATH).stdin(Stdio::null()).kill_on_drop(true);
    let failed = |why: String| Error::Invalid(format!("the OCI runtime does not work: {program} --version: {why}"));
    let ran = tokio::time::timeout(VERSION_TIMEOUT, command.output()).await;
    let ran = ran.map_err(|_| failed(format!("no response within {} s", VERSION_TIMEOUT.as_secs())))?;
    let output = ran.map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    if !output.status.success() {
        let beginning: String = text.trim().chars().take(OUTPUT_MAX).collect();
        return Err(failed(format!("{}: {beginning}", output.status)));
    }
    Ok(text)
}

/// Adds the fix to an error of gVisor that blames the pod's network namespace.
pub(super) fn with_advice(error: io::Error) -> io::Error {
    if !error.to_string().contains("network enabled in root network namespace") {
        return error;
    }
    io::Error::other(format!(
        "{error}: this runsc mistakes the pod's network namespace for the node's on recent kernels; \
         install a current release of gVisor"
    ))
}

fn refuse(program: &str, unsupported: &[(bool, &str)]) -> Result<(), Error> {
    match unsupported.iter().find(|(is_asked, _)| *is_asked) {
        Some((_, what)) => Err(Error::Invalid(format!(
            "the OCI runtime {program} cannot run a pod with {what}: remove that, or use another RuntimeClass"
        ))),
        None => Ok(()),
    }
}

/// What gVisor would leave out without a word.
fn check_gvisor(program: &str, pod: &Resources, spec: &ContainerSpec) -> Result<(), Error> {
    let own = &spec.resources;
    let unsupported = [
        (spec.security.privileged, "a privileged container"),
        (spec.seccomp_profile.is_some(), "a Localhost seccomp profile"),
        (matches!(spec.apparmor, AppArmor::Localhost(_)), "a Localhost AppArmor profile"),
        (!spec.block_devices.is_empty(), "volumeDevices"),
        (!spec.devices.is_empty() || !spec.hooks.is_empty(), "device files or CDI hooks"),
        (!spec.pod_huge_pages.is_empty() || !spec.huge_pages.is_empty(), "huge pages"),
        (spec.mounts.iter().any(|mount| mount.propagation != Propagation::Private), "mountPropagation"),
        // All containers are in one cgroup, so only the pod's limits hold.
        (own.memory_limit.is_some() && pod.memory_limit.is_none(), "a memory limit on only some of its containers"),
        (own.cpu_limit.is_some() && pod.cpu_limit.is_none(), "a CPU limit on only some of its containers"),
    ];
    refuse(program, &unsupported)
}

/// Differs between two sandboxes of a pod, since gVisor names a socket of the machine after it.
fn sandbox_id(pod: &SandboxRecord) -> String {
    format!("pod-{}-{}", pod.spec.uid, pod.created_at.as_millisecond())
}

impl Pod {
    /// The cgroup that shows a container's usage. gVisor's is shown for one container, so that sums are right.
    pub(super) fn usage_group(&self, id: &str) -> PathBuf {
        let is_charged = self.record.is_gvisor() && self.running().first().is_some_and(|first| first == id);
        self.group.join(if is_charged { GVISOR_GROUP } else { id })
    }
}

impl Runtime {
    /// Whether the pod's sockets are not in its network namespace, so that only its address leads to them.
    pub fn has_own_network_stack(&self, uid: &str) -> bool {
        self.find(uid).is_ok_and(|pod| pod.record.is_gvisor())
    }

    /// What the pod's shim has to know of its OCI runtime.
    pub(super) fn oci_setup(&self, pod: &Pod) -> Option<OciSetup> {
        let runtime = pod.record.oci.as_ref()?;
        let gvisor = runtime.is_gvisor.then(|| {
            let (id, group) = (sandbox_id(&pod.record), pod.group.join(GVISOR_GROUP));
            let placement = self.inner.cgroups.placement(&group, &Resources::default());
            let cgroup_procs = placement.into_procs();
            GvisorSetup { config: config::sandbox(&pod.record.spec, &id, &group), id, cgroup_procs }
        });
        Some(OciSetup { command: runtime.command.clone(), gvisor })
    }

    /// Adds a `config.json` to a container's setup, if its pod has an OCI runtime.
    pub(super) fn add_oci_config(
        &self,
        pod: &Pod,
        id: &str,
        spec: &ContainerSpec,
        setup: &mut ContainerSetup,
    ) -> Result<(), Error> {
        let Some(runtime) = &pod.record.oci else { return Ok(()) };
        if runtime.is_gvisor {
            let limits = pod.resources.lock().clone();
            check_gvisor(runtime.command.first().map_or("", String::as_str), &limits, spec)?;
            let group = pod.group.join(GVISOR_GROUP);
            setup.oom_events = self.inner.cgroups.placement(&group, &Resources::default()).oom_events;
        }
        let sandbox = runtime.is_gvisor.then(|| sandbox_id(&pod.record));
        let place = config::Place { pod: &pod.record, id, group: &pod.group.join(id), sandbox: sandbox.as_deref() };
        setup.oci = Some(config::container(&place, spec, setup));
        Ok(())
    }
}
