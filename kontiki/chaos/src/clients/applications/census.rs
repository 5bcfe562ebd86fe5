//! Which containers of the applications run where, read from the hosts' cgroups. It needs no master, and trusts no agent.

use std::{fs, time::Instant};

use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use kontiki_local_cluster::down::in_pods_of;
use parking_lot::Mutex;

use super::manifests::Role;
use crate::faults::POD_VARIABLE;

/// One run of a container.
#[derive(Clone, Debug)]
pub(crate) struct Life {
    pub(crate) role: Role,
    pub(crate) host: String,
    pub(crate) process: Process,
    /// When it was first and last seen alive.
    pub(crate) seen: (Instant, Instant),
    /// When it was first missed.
    pub(crate) ended: Option<Instant>,
    /// The run killed it, or deleted its pod.
    pub(crate) was_hit: bool,
}

/// The lives so far.
pub(super) struct Census {
    cluster: Cluster,
    namespace: String,
    lives: Mutex<Vec<Life>>,
}

impl Census {
    pub(super) fn new(cluster: &Cluster, namespace: &str) -> Self {
        Self { cluster: cluster.clone(), namespace: namespace.to_owned(), lives: Mutex::default() }
    }

    /// Looks at all workers. Blocks for some milliseconds.
    pub(super) fn look(&self) {
        let mut found = Vec::new();
        for host in self.cluster.workers() {
            let processes = in_pods_of(&self.cluster, &host.name).into_iter();
            found.extend(processes.filter_map(|process| Some((self.role_of(process)?, &host.name, process))));
        }
        let mut lives = self.lives.lock();
        // The known ones are checked after the search, so a container and its successor never seem to run together.
        let now = Instant::now();
        for life in lives.iter_mut().filter(|life| life.ended.is_none()) {
            if life.process.is_alive() { life.seen.1 = now } else { life.ended = Some(now) }
        }
        for (role, host, process) in found {
            if process.is_alive() && lives.iter().all(|life| life.process != process) {
                lives.push(Life { role, host: host.clone(), process, seen: (now, now), ended: None, was_hit: false });
            }
        }
    }

    /// The hosts and processes of a role, as of the last look.
    pub(super) fn running(&self, role: Role) -> Vec<(String, Process)> {
        let lives = self.lives.lock();
        let running = lives.iter().filter(|life| life.role == role && life.ended.is_none());
        running.map(|life| (life.host.clone(), life.process)).collect()
    }

    /// The process of a role on a host, if it is alive.
    pub(super) fn find(&self, role: Role, host: &str) -> Option<Process> {
        let mut running = self.running(role).into_iter();
        running.find_map(|(on, process)| (on == host && process.is_alive()).then_some(process))
    }

    /// Notes that the run is about to end the containers of a role on a host, and gives them.
    pub(super) fn hit(&self, role: Role, host: &str) -> Vec<Process> {
        let mut hit = Vec::new();
        for life in self.lives.lock().iter_mut() {
            if life.role == role && life.host == host && life.ended.is_none() {
                life.was_hit = true;
                hit.push(life.process);
            }
        }
        hit
    }

    pub(super) fn lives(&self) -> Vec<Life> {
        self.lives.lock().clone()
    }

    fn role_of(&self, process: Process) -> Option<Role> {
        let line = words(process, "cmdline");
        if line.contains(&format!("--table-secret={}", Role::Proxy.name())) {
            return Some(Role::Proxy);
        }
        let variables = (line.first()? == "/demo").then(|| words(process, "environ"))?;
        Role::OWN
            .into_iter()
            .find(|role| variables.contains(&format!("{POD_VARIABLE}={}/{}", self.namespace, role.name())))
    }
}

/// The entries of a process's `cmdline` or `environ`; none if it is gone.
pub(super) fn words(process: Process, file: &str) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{}/{file}", process.pid())).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}
