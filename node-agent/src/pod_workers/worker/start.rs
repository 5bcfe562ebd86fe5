//! Starts a container: image, environment, mounts and Events.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_agent_runtime::image::{Image, program};
use node_agent_runtime::runtime::{
    ContainerSpec, ContainerState, ContainerStatus, Error, Exit, Mount, SandboxStatus, StartReason,
};

use super::Worker;
use super::sandbox::chain;
use crate::pod::admission::fields;
use crate::pod::environment::{self, Budget, Sources};
use crate::pod::lifecycle;
use crate::pod::runs::{self, Run};
use crate::pod::worker_state::Failure;
use crate::pod::{ConfigError, all_containers, plan, security, service_environment};

const DEFAULT_TERMINATION_LOG: &str = "/dev/termination-log";
/// The kubelet's limits on termination messages, in bytes: of one container, of all in a pod, of one taken from the log.
const MESSAGE_MAX: usize = 4096;
const MESSAGES_MAX: usize = 12 * 1024;
const MESSAGE_FROM_LOG_MAX: usize = 2048;
/// What a container that cannot be executed is said to have exited with.
const START_ERROR: i32 = 128;
/// A hook has no limit of its own in Kubernetes; a pod that hangs in one for longer than this is better told.
const HOOK_LIMIT: Duration = Duration::from_secs(3600);
/// Between two tries when a reference of the pod is missing.
const CONFIG_RETRY: SignedDuration = SignedDuration::from_secs(5);
/// Where the built-in ingress proxy keeps its last table. An `emptyDir` would make `kubectl drain` refuse to evict it.
const PROXY_TABLE_DIR: &str = "/var/lib/kontiki-proxy";
/// The variable with the secret that encrypts it.
const PROXY_TABLE_SECRET: &str = "KONTIKI_TABLE_SECRET";

fn is_ingress_proxy(container: &Container) -> bool {
    let command = container.args.iter().flatten().next().filter(|_| container.command.is_none());
    container.image.as_deref() == Some(program::REFERENCE) && command.is_some_and(|word| word == "ingress-proxy")
}

fn json_bytes(object: &impl serde::Serialize) -> usize {
    serde_json::to_vec(object).map_or(0, |json| json.len())
}

impl Worker {
    /// Starts a container, or remembers why that did not work.
    pub(super) async fn start(&mut self, pod: &Arc<Pod>, name: &str, attempt: u32) {
        let Some(container) = crate::pod::any_container(pod, name) else { return };
        self.memory.images.insert(name.to_owned(), container.image.clone().unwrap_or_default());
        // An ephemeral container comes after the pod was checked and its volumes were set up.
        if crate::pod::container(pod, name).is_none() {
            if let Some(refusal) = fields::check(pod).refusal() {
                return self.refuse_start(name, &refusal.reason, refusal.message);
            }
            self.set_up_volumes(pod).await;
        } else if crate::volumes::in_use(pod).any(|volume| self.is_wiped(volume)) {
            self.set_up_volumes(pod).await;
        }
        let image = match self.image(pod, &container).await {
            Some(Ok(image)) => image,
            Some(Err(failure)) => return self.fail_start(name, failure),
            // A later round comes back to the pull, unless the pod is to stop.
            None => return,
        };
        let mut spec = match self.container_spec(pod, &container, attempt, image).await {
            Ok(made) => made,
            Err(error) => {
                self.suspect_node();
                return self.refuse_start(name, "CreateContainerConfigError", error.0);
            }
        };
        match self.image_mounts(pod, &container, &spec).await {
            Ok(mounts) => spec.mounts.extend(mounts),
            Err(failure) => return self.fail_start(name, failure),
        }
        if is_ingress_proxy(&container) {
            spec.env.push((PROXY_TABLE_SECRET.to_owned(), self.context.checkpoint.secret_of(&self.uid)));
        }
        let isolation = match self.container_isolation(pod, &container, &mut spec).await {
            Ok(isolation) => isolation,
            Err(error) => return self.refuse_start(name, "CreateContainerError", error.0),
        };
        self.count_restart(name, attempt);
        self.place_logs(pod).await;
        self.remove_old_logs(pod, name, attempt).await;
        match self.run_container(spec.clone(), isolation).await {
            Ok(started) => {
                self.link_logs(pod).await;
                self.failed_tries = 0;
                self.memory.failures.remove(name);
                self.memory.must_restart.remove(name);
                let user = self.context.runtime.container_user(&self.uid, &started.id);
                self.memory.users.extend(user.map(|user| (started.id.clone(), user)));
                self.events.tell_of(name, "Created", format!("Created container: {name}"));
                self.events.tell_of(name, "Started", format!("Started container {name}"));
                self.post_start(pod, &container, &started.id).await;
            }
            Err(error) => self.start_failed(name, &spec, &error),
        }
    }

    /// Runs the hook after the start, which the pod's other containers wait for. When it fails, the container is stopped.
    async fn post_start(&mut self, pod: &Pod, container: &Container, id: &str) {
        let Some(hook) = lifecycle::post_start(container) else { return };
        let place = lifecycle::Place::new(&self.context.runtime, pod, container, id, self.context.address(pod));
        let mut desired = self.desired.clone();
        let stop = desired.wait_for(super::Desired::is_stopping);
        let result = tokio::select! {
            result = place.run(hook, HOOK_LIMIT) => result,
            _ = stop => return,
        };
        if let Err(why) = result {
            let name = &container.name;
            self.events.warn_of(name, "FailedPostStartHook", format!("PostStartHook failed: {why}"));
            self.events.tell_of(name, "Killing", "FailedPostStartHook".to_owned());
            let grace = crate::pod::grace_seconds(pod);
            self.terminate(pod, name, id.to_owned(), Duration::from_secs(u64::try_from(grace).unwrap_or(1)));
        }
    }

    pub(super) fn retry(&self, reason: &str, message: String, delay: SignedDuration) -> Failure {
        let now = self.clock.now();
        Failure { reason: reason.to_owned(), message, waiting: None, at: now, retry_at: now + delay }
    }

    /// Reports that a container cannot start as it is configured, and has it tried again.
    fn refuse_start(&mut self, name: &str, reason: &str, message: String) {
        self.events.warn_of(name, "Failed", format!("Error: {message}"));
        let failure = self.retry(reason, message, CONFIG_RETRY);
        self.fail_start(name, failure);
    }

    /// A restart makes the next one wait longer.
    fn count_restart(&mut self, name: &str, attempt: u32) {
        if attempt == 0 {
            return;
        }
        let mut sandbox = self.context.runtime.pod(&self.uid);
        if let Some(sandbox) = &mut sandbox {
            sandbox.containers.extend(self.memory.failed_starts.iter().cloned());
        }
        if let Run::Ended { started_at, finished_at: Some(finished), .. } =
            runs::latest(sandbox.as_ref(), &self.status, name)
        {
            self.memory.restarts.restarted(name, started_at.unwrap_or(finished), finished);
        }
    }

    fn start_failed(&mut self, name: &str, spec: &ContainerSpec, error: &Error) {
        self.suspect_node();
        let message = chain(error);
        self.events.warn_of(name, "Failed", format!("Error: {message}"));
        let is_run = matches!(error, Error::Start(start) if start.reason == StartReason::Run);
        if !is_run {
            let delay = self.memory.restarts.fail(name);
            let failure = self.retry(error.reason(), message, delay);
            self.fail_start(name, failure);
            return;
        }
        self.memory.must_restart.remove(name);
        let now = apimachinery::clock::now();
        let exit = Exit {
            code: START_ERROR,
            signal: None,
            oom_killed: false,
            unknown: false,
            started_at: now,
            finished_at: now,
        };
        let id = format!("failed-{}-{}-{}", self.uid, name, spec.attempt);
        self.memory.messages.insert(id.clone(), message);
        self.memory.failed_starts.push(ContainerStatus {
            id,
            pod_uid: self.uid.clone(),
            name: name.to_owned(),
            attempt: spec.attempt,
            image: spec.image.reference.clone(),
            image_id: spec.image.id.clone(),
            log_path: spec.log_path.clone(),
            labels: spec.labels.clone(),
            state: ContainerState::Exited(exit),
        });
    }

    async fn container_spec(
        &mut self,
        pod: &Pod,
        container: &Container,
        attempt: u32,
        image: Arc<Image>,
    ) -> Result<ContainerSpec, ConfigError> {
        let facts = self.context.facts(pod);
        let sources = self.sources(pod, container).await?;
        let services = service_environment::variables(pod, &self.context.services.all_for_pods());
        let mut budget = Budget::of_process(all_containers(pod).count());
        let environment = environment::variables(pod, container, &sources, &services, &facts, &mut budget)?;
        let variables = Vec::from_iter(environment.text);
        let mut mounts = self.volume_mounts(pod, container, &variables).await?;
        let logs = self.log_dir(pod).join(&container.name);
        mounts.extend(self.own_mounts(container, attempt, &mounts)?);
        Ok(ContainerSpec {
            command: environment::words(container.command.as_ref(), &variables, &mut budget)?,
            args: environment::words(container.args.as_ref(), &variables, &mut budget)?,
            env: variables,
            binary_env: environment.binary,
            working_dir: container.working_dir.clone().filter(|directory| !directory.is_empty()),
            mounts,
            stdin: container.stdin.unwrap_or(false),
            terminal: container.tty.unwrap_or(false),
            resources: self.container_resources(pod, container),
            security: security::of_container(pod, container)?,
            labels: plan::definition(pod, container),
            ..ContainerSpec::new(&container.name, attempt, image, logs.join(format!("{attempt}.log")))
        })
    }

    /// The files the agent gives every container, unless the pod mounts its own in their place.
    fn own_mounts(&self, container: &Container, attempt: u32, present: &[Mount]) -> Result<Vec<Mount>, ConfigError> {
        let directory = self.context.config.pod_dir(&self.uid);
        let message = self.message_path(&container.name, attempt);
        let made = message.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| {
            let file = std::fs::OpenOptions::new().create(true).append(true).open(&message)?;
            // Whoever the container runs as has to be able to write its last words.
            file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666))
        });
        made.map_err(|error| ConfigError(format!("cannot create the termination log: {error}")))?;
        let target = container.termination_message_path.as_deref().filter(|path| !path.is_empty());
        let mut files = vec![
            (directory.join("hosts"), "/etc/hosts"),
            (directory.join("resolv.conf"), "/etc/resolv.conf"),
            (directory.join("hostname"), "/etc/hostname"),
            (message, target.unwrap_or(DEFAULT_TERMINATION_LOG)),
        ];
        if is_ingress_proxy(container) {
            let table = directory.join("ingress-tables").join(&container.name);
            let made = crate::volumes::create_parent(&table).map_err(|error| error.to_string()).and_then(|()| {
                let made = std::fs::create_dir_all(&table);
                let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
                made.and_then(|()| std::fs::set_permissions(&table, mode)).map_err(|error| error.to_string())
            });
            made.map_err(|error| ConfigError(format!("cannot create the directory for the last table: {error}")))?;
            files.push((table, PROXY_TABLE_DIR));
        }
        let is_free = |target: &str| present.iter().all(|mount| mount.target != Path::new(target));
        let wanted = files.into_iter().filter(|(_, target)| is_free(target));
        // As with containerd, these two count as a part of the root file system. /etc/hosts is the kubelet's, and does not.
        let has_read_only_root =
            container.security_context.as_ref().and_then(|it| it.read_only_root_filesystem) == Some(true);
        let is_read_only = |target: &str| has_read_only_root && matches!(target, "/etc/resolv.conf" | "/etc/hostname");
        Ok(wanted.map(|(source, target)| Mount::new(source, target, is_read_only(target))).collect())
    }

    fn message_path(&self, container: &str, attempt: u32) -> PathBuf {
        self.messages_dir(container).join(attempt.to_string())
    }

    /// Reads what containers that have ended left in their termination logs.
    pub(super) async fn read_messages(&mut self, pod: &Pod, sandbox: &SandboxStatus) {
        for record in &sandbox.containers {
            let ContainerState::Exited(exit) = &record.state else { continue };
            if self.memory.messages.contains_key(&record.id) {
                continue;
            }
            let policy = crate::pod::any_container(pod, &record.name).and_then(|c| c.termination_message_policy);
            let count = all_containers(pod).count();
            let limit = MESSAGE_MAX.min(MESSAGES_MAX / count.max(1));
            let falls_back = policy.as_deref() == Some("FallbackToLogsOnError") && exit.code != 0;
            let path = self.message_path(&record.name, record.attempt);
            let log = record.log_path.clone();
            let read = tokio::task::spawn_blocking(move || {
                let message = linux::files::read_end(&path, limit).unwrap_or_default();
                match message.is_empty() && falls_back {
                    true => crate::pod::container_logs::reader::last_lines(&log, limit.min(MESSAGE_FROM_LOG_MAX))
                        .unwrap_or_default(),
                    false => String::from_utf8_lossy_owned(message),
                }
            });
            let message = read.await.unwrap_or_default();
            self.memory.messages.insert(record.id.clone(), message);
        }
    }

    /// Fetches the objects the container's variables come from.
    pub(super) async fn sources(&self, pod: &Pod, container: &Container) -> Result<Sources, ConfigError> {
        let (config_maps, secrets) = environment::references(container);
        let failed = |kind: &str, name: &str, error: &kube::Error| {
            ConfigError(format!("cannot read {kind} \"{name}\": {}", crate::volumes::in_words(error)))
        };
        let (mut sources, mut budget) = (Sources::default(), Budget::of_sources());
        for name in config_maps {
            if let Some(map) = self.config_map(pod, &name).await.map_err(|error| failed("configmap", &name, &error))? {
                budget.take_item(json_bytes(&map))?;
                sources.config_maps.insert(name, map);
            }
        }
        for name in secrets {
            if let Some(secret) = self.secret(pod, &name).await.map_err(|error| failed("secret", &name, &error))? {
                budget.take_item(json_bytes(&secret))?;
                sources.secrets.insert(name, secret);
            }
        }
        let variables = container.env.iter().flatten();
        for reference in variables.filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.clone()) {
            let volume =
                crate::volumes::empty_dir_path(&self.context.config.pod_dir(&self.uid), &reference.volume_name);
            let (path, key) = (reference.path.clone(), reference.key.clone());
            let read = tokio::task::spawn_blocking(move || environment::file::read(&volume, &path, &key)).await;
            if let Some(value) = read.map_err(|error| ConfigError(error.to_string()))?.map_err(ConfigError)? {
                budget.take_item(value.len())?;
                sources.files.insert([reference.volume_name, reference.path, reference.key], value);
            }
        }
        Ok(sources)
    }
}
