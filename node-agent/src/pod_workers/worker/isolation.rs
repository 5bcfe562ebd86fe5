//! Builds the runtime's specs: a pod's namespaces and cgroups, and each container's confinement and limits.

use std::collections::BTreeMap;
use std::path::PathBuf;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_agent_runtime::runtime::{
    ContainerSpec, ContainerStatus, Error, Resources, SandboxOptions, SandboxSpec, Seccomp, SeccompProfile, signals,
};
use tokio::time::Instant;

use super::Worker;
use super::network::host_name;
use super::sandbox::chain;
use crate::base::metrics::runtime_operation;
use crate::base::runtime_handlers::Handler;
use crate::devices::Additions;
use crate::pod::{ConfigError, all_containers, is_host_network, name, namespace, resources, security, spec_of};
use crate::volumes::mount_target;

/// What is added to a [`ContainerSpec`] when its container starts.
pub(super) struct ContainerIsolation {
    /// The pod names no seccomp profile, and the node applies none by default.
    unconfined: bool,
    devices: Additions,
}

impl Worker {
    /// Runs before the pod gets its network and its volumes.
    pub(super) async fn prepare_isolation(&mut self, pod: &Pod) -> Result<(), String> {
        let context = self.context.clone();
        if !security::has_user_namespace(pod) || context.runtime.user_namespace(&self.uid).is_some() {
            return Ok(());
        }
        if is_host_network(pod) {
            return Err("hostUsers: false cannot be combined with hostNetwork".to_owned());
        }
        let netns = context.network.namespace(&self.uid);
        if netns.exists() {
            // The user namespace must own the network namespace, so an earlier one cannot stay.
            self.detach_network(pod).await?;
        }
        context.runtime.create_user_namespace(&self.uid, &netns).await.map(drop).map_err(|error| chain(&error))
    }

    pub(super) async fn run_sandbox(
        &mut self,
        pod: &Pod,
        netns: Option<PathBuf>,
        handler: Handler,
    ) -> Result<(), String> {
        let context = self.context.clone();
        let spec = spec_of(pod);
        let sysctls = spec.security_context.as_ref().and_then(|c| c.sysctls.as_deref());
        let sandbox = SandboxSpec {
            uid: self.uid.clone(),
            namespace: namespace(pod).to_owned(),
            name: name(pod).to_owned(),
            hostname: if is_host_network(pod) { String::new() } else { host_name(pod, &context.config.cluster_domain) },
            netns,
            host_ipc: spec.host_ipc.unwrap_or(false),
            host_pid: spec.host_pid.unwrap_or(false),
            qos: resources::qos_class(pod),
            resources: self.pod_resources(pod),
            sysctls: sysctls.unwrap_or_default().iter().map(|s| (s.name.clone(), s.value.clone())).collect_map(),
            shm_bytes: 0,
            labels: pod.metadata.labels.clone().unwrap_or_default(),
        };
        let mut options = SandboxOptions {
            share_pid: spec.share_process_namespace.unwrap_or(false),
            user_namespace: security::has_user_namespace(pod),
            ..SandboxOptions::default()
        };
        match handler {
            Handler::BuiltIn => {}
            Handler::StandIn(program) => {
                let message = format!("{program} is not installed on this node: the agent's own runtime runs the pod");
                self.events.warn("NotEnforced", message);
            }
            Handler::Oci(command) => options.oci_runtime = command,
        }
        let began = Instant::now();
        let result = match context.runtime.run_pod_sandbox(sandbox, options).await {
            Ok(()) | Err(Error::PodExists(_)) => Ok(()),
            Err(error) => Err(chain(&error)),
        };
        runtime_operation("run_podsandbox", began, result.is_err());
        result
    }

    /// The error is shown as `CreateContainerError`.
    pub(super) async fn container_isolation(
        &mut self,
        pod: &Pod,
        container: &Container,
        spec: &mut ContainerSpec,
    ) -> Result<ContainerIsolation, ConfigError> {
        if let Some(rejection) = security::container_rejection(pod, container) {
            return Err(ConfigError(rejection.message));
        }
        if security::has_user_namespace(pod) && self.context.runtime.user_namespace(&self.uid).is_none() {
            let message = "the pod was started by an older release, without a user namespace: recreate the pod";
            return Err(ConfigError(message.to_owned()));
        }

        spec.stop_signal = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone());
        spec.pid_namespace_of = self.target(pod, container)?;
        spec.seccomp_profile = self.localhost_seccomp(pod, container).await?;
        spec.refuse_socketcall = self.context.config.options.security.seccomp_refuse_socketcall;
        spec.apparmor = security::apparmor_profile(pod, container)?;
        spec.keep_primary_group = true;
        spec.partial_last_line = true;
        spec.mount_options = mount_options(container);
        spec.block_devices = self.volumes.devices.clone();
        spec.huge_pages = resources::huge_pages_of_container(pod, container);
        spec.pod_huge_pages = resources::huge_pages_of_pod(pod);

        let devices = self.container_devices(pod, container).await?;
        let unconfined = !self.context.config.options.security.seccomp_default
            && security::seccomp_profile(pod, container).is_none();
        Ok(ContainerIsolation { unconfined, devices })
    }

    /// The id of the running container that an ephemeral one names as its target.
    fn target(&self, pod: &Pod, container: &Container) -> Result<Option<String>, ConfigError> {
        let ephemeral = spec_of(pod).ephemeral_containers.as_deref().unwrap_or_default();
        let own = ephemeral.iter().find(|ephemeral| ephemeral.name == container.name);
        let target = own.and_then(|own| own.target_container_name.as_deref()).filter(|name| !name.is_empty());
        let Some(target) = target else { return Ok(None) };
        let mut records = self.context.runtime.pod(&self.uid).into_iter().flat_map(|sandbox| sandbox.containers);
        match records.find(|record| record.name == target && record.is_running()) {
            Some(record) => Ok(Some(record.id)),
            None => Err(ConfigError(format!("target container {target:?} is not running"))),
        }
    }

    /// Read at every start, so that a profile can be installed or corrected while its pod waits.
    async fn localhost_seccomp(
        &mut self,
        pod: &Pod,
        container: &Container,
    ) -> Result<Option<SeccompProfile>, ConfigError> {
        let privileged = container.security_context.as_ref().and_then(|own| own.privileged) == Some(true);
        let Some(profile) = security::seccomp_profile(pod, container).filter(|_| !privileged) else { return Ok(None) };
        let root = self.context.config.options.security.seccomp_profile_root.clone();
        let root = root.unwrap_or_else(|| self.context.config.dir.join("seccomp"));
        let Some(file) = security::seccomp_file(profile, &root)? else { return Ok(None) };
        let loaded = tokio::task::spawn_blocking(move || SeccompProfile::load(&file)).await;
        loaded.unwrap_or_else(|error| Err(error.to_string())).map(Some).map_err(ConfigError)
    }

    pub(super) async fn run_container(
        &mut self,
        mut spec: ContainerSpec,
        isolation: ContainerIsolation,
    ) -> Result<ContainerStatus, Error> {
        let ContainerIsolation { unconfined, devices } = isolation;
        devices.apply(&mut spec);
        let image = &spec.image.config;
        security::check_non_root(&spec.security, &image.user).map_err(|error| Error::Invalid(error.0))?;
        let signal = signals::stop_signal(spec.stop_signal.as_deref(), image.stop_signal.as_deref())?;
        let signal = spec.stop_signal.clone().or_else(|| signals::name(signal));
        spec.labels.extend(signal.map(|name| (security::STOP_SIGNAL_LABEL.to_owned(), name)));
        if unconfined {
            spec.security.seccomp = Seccomp::Unconfined;
        }
        let began = Instant::now();
        let result = self.context.runtime.start_container(&self.uid, spec).await;
        runtime_operation("start_container", began, result.is_err());
        result
    }

    fn pod_resources(&self, pod: &Pod) -> Resources {
        Resources { pids_limit: self.context.eviction.pod_max_pids(), ..resources::of_pod(pod) }
    }

    pub(super) fn container_resources(&self, pod: &Pod, container: &Container) -> Resources {
        let memory = u64::try_from(self.context.amounts.memory).unwrap_or(0);
        resources::of_container(pod, container, memory)
    }

    /// Brings the cgroups of the pod and of its running containers to the resources of `pod`.
    pub(super) async fn apply_resources(&mut self, pod: &Pod) -> Result<(), String> {
        let containers = all_containers(pod)
            .map(|container| (container.name.clone(), self.container_resources(pod, container)))
            .collect_map();
        match self.context.runtime.resize_pod(&self.uid, &self.pod_resources(pod), &containers).await {
            // A sandbox that is made later gets the new resources.
            Ok(()) | Err(Error::PodNotFound(_)) => Ok(()),
            Err(error) => Err(chain(&error)),
        }
    }
}

/// The `bindMountOptions` of the container's mounts, by absolute path.
fn mount_options(container: &Container) -> BTreeMap<PathBuf, Vec<String>> {
    let mounts = container.volume_mounts.iter().flatten();
    let all = mounts.filter_map(|mount| Some((mount_target(&mount.mount_path), mount.bind_mount_options.clone()?)));
    all.filter(|(_, options)| !options.is_empty()).collect_map()
}
