//! Starts Kontiki's or Kubernetes' control plane on loopback, and simulated nodes for it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use serde_json::json;
use testing::kubernetes::{self, Process};

use super::observers::NodeStates;
use crate::{api::Endpoint, kube_apiserver::KubeApiserver, masters::Masters, server::leader};

/// For kube-controller-manager and kube-scheduler: high enough never to apply.
const CLIENT_LIMIT: u32 = 5000;
/// How long nodes may take to register and become schedulable.
const REGISTRATION: Duration = Duration::from_secs(600);

enum Servers {
    Kontiki(Box<Masters>),
    /// With the controller manager and the scheduler.
    Kubernetes(Vec<Process>, KubeApiserver),
}

/// A running control plane; dropping it ends it.
pub struct ControlPlane {
    servers: Servers,
    endpoint: Endpoint,
    /// Has the kubeconfig, and the logs that are not kept.
    directory: tempfile::TempDir,
    kept_logs: Option<PathBuf>,
}

/// Simulated nodes; dropping them kills their process and leaves the objects.
pub struct SimulatedNodes {
    process: Process,
    /// What a watch shows of them.
    pub states: NodeStates,
}

impl SimulatedNodes {
    /// The simulator's process.
    pub fn pids(&self) -> Vec<i32> {
        i32::try_from(self.process.id()).into_iter().collect()
    }
}

impl ControlPlane {
    /// Starts so many masters. Of several, clients use a follower, so that they survive the leader.
    ///
    /// # Errors
    /// When they do not start.
    pub async fn kontiki(program: &Path, masters: usize) -> Result<Self> {
        Self::kontiki_with_logs(program, masters, None).await
    }

    /// The same, with the logs of the masters and the simulator in a directory that outlives them.
    pub(super) async fn kontiki_with_logs(program: &Path, masters: usize, logs: Option<&Path>) -> Result<Self> {
        let directory = temporary_directory()?;
        if let Some(logs) = logs {
            fs::create_dir_all(logs).with_context(|| format!("cannot create {}", logs.display()))?;
        }
        let masters = Masters::with_logs(program, masters, logs).await?;
        let endpoint = masters.endpoints()[(leader(&masters).await? + 1) % masters.endpoints().len()].clone();
        write_kubeconfig(directory.path(), &endpoint, &masters.pki(), "cluster-ca", "admin")?;
        Ok(Self {
            servers: Servers::Kontiki(Box::new(masters)),
            endpoint,
            directory,
            kept_logs: logs.map(Path::to_path_buf),
        })
    }

    /// Starts etcd, kube-apiserver, kube-controller-manager and kube-scheduler, with their client rate limits lifted.
    ///
    /// # Errors
    /// When they are not installed or do not start.
    pub async fn kubernetes() -> Result<Self> {
        let directory = temporary_directory()?;
        let path = directory.path();
        let server = KubeApiserver::start(path).await?;
        let endpoint = server.endpoints()[0].clone();
        let kubeconfig = write_kubeconfig(path, &endpoint, path, "ca", "client")?;
        let mut processes = Vec::new();
        for name in ["kube-controller-manager", "kube-scheduler"] {
            let mut command = Command::new(kubernetes::program(name));
            command.arg("--kubeconfig").arg(&kubeconfig).args(["--leader-elect=false", "--secure-port=0"]);
            command.args([format!("--kube-api-qps={CLIENT_LIMIT}"), format!("--kube-api-burst={CLIENT_LIMIT}")]);
            if name == "kube-controller-manager" {
                // It creates this directory, by default under /usr.
                command.arg("--flex-volume-plugin-dir").arg(path.join("flex-volume"));
            }
            let process = Process::spawn(&mut command, &path.join(format!("{name}.log")));
            processes.push(process.with_context(|| format!("install {name}: tools/bootstrap bench"))?);
        }
        Ok(Self { servers: Servers::Kubernetes(processes, server), endpoint, directory, kept_logs: None })
    }

    /// The API server that clients use.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    /// All of its processes.
    pub fn pids(&self) -> Vec<i32> {
        match &self.servers {
            Servers::Kontiki(masters) => masters.pids(),
            Servers::Kubernetes(processes, server) => {
                processes.iter().filter_map(|process| process.id().try_into().ok()).chain(server.pids()).collect()
            }
        }
    }

    /// Kontiki's masters.
    pub fn masters(&mut self) -> Option<&mut Masters> {
        match &mut self.servers {
            Servers::Kontiki(masters) => Some(masters),
            Servers::Kubernetes(..) => None,
        }
    }

    /// Runs `kontiki simulate nodes` with these flags, and returns once all nodes take pods.
    ///
    /// # Errors
    /// When they do not in time.
    pub async fn add_nodes(&self, program: &Path, count: usize, flags: &[&str]) -> Result<SimulatedNodes> {
        let states = NodeStates::watch(&self.endpoint);
        let mut command = Command::new(program);
        command.args(["simulate", "nodes", &count.to_string(), "--no-taint"]).args(flags);
        command.arg("--kubeconfig").arg(self.kubeconfig());
        let log = self.kept_logs.as_deref().unwrap_or(self.directory.path()).join("simulate.log");
        let process = Process::spawn(&mut command, &log).context("build it first: make build")?;
        let said = || fs::read_to_string(&log).unwrap_or_default();
        let failed = async {
            while !said().contains("error:") {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            () = states.schedulable(count) => Ok(SimulatedNodes { process, states: states.clone() }),
            _ = tokio::time::timeout(REGISTRATION, failed) => anyhow::bail!("the nodes did not come up:\n{}", said()),
        }
    }
}

fn temporary_directory() -> Result<tempfile::TempDir> {
    Ok(tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?)
}

fn write_kubeconfig(directory: &Path, endpoint: &Endpoint, pki: &Path, ca: &str, user: &str) -> Result<PathBuf> {
    let pki = fs::canonicalize(pki)?;
    let cluster = json!({
        "server": format!("https://{}", endpoint.address), "tls-server-name": "kubernetes",
        "certificate-authority": pki.join(format!("{ca}.crt")),
    });
    let user =
        json!({"client-certificate": pki.join(format!("{user}.crt")), "client-key": pki.join(format!("{user}.key"))});
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "bench",
        "clusters": [{"name": "bench", "cluster": cluster}],
        "users": [{"name": "bench", "user": user}],
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
    });
    let path = directory.join("kubeconfig");
    fs::write(&path, kubeconfig.to_string())?;
    Ok(path)
}
