//! Starts a Kontiki master and a kube-apiserver that trust the same CA.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;
use testing::{
    free_address,
    kubernetes::{self, Process},
};

use crate::{
    error::{Error, Result, in_file},
    server::Server,
};

/// After six crashes, a master serves only the API for 16 minutes. No controller then changes what we compare, whereas
/// the rest of the master is as users run it, in every release since 0.3.0.
const CRASHES: &str =
    "{\"format\":11,\"crashes\":6,\"process\":{\"boot\":\"\",\"pid\":0,\"cgroup_kills\":0,\"machine_kills\":0}}\nX";

/// These features are off by default in the kube-apiserver that we compare with, and on in the version that we implement.
const LATER_FEATURES: &[&str] = &[
    "ClearingNominatedNodeNameAfterBinding",
    "ClusterTrustBundle",
    "ClusterTrustBundleProjection",
    "ContainerRestartRules",
    "ContainerStopSignals",
    "DRAConsumableCapacity",
    "DRADeviceBindingConditions",
    "DRADeviceTaints",
    "DRAExtendedResource",
    "DRAPartitionableDevices",
    "DeploymentReplicaSetTerminatingReplicas",
    "EnvFiles",
    "HPAConfigurableTolerance",
    "HPAScaleToZero",
    "HostnameOverride",
    "ImageVolume",
    "MaxUnavailableStatefulSet",
    "MutableCSINodeAllocatableCount",
    "PodCertificateRequest",
    "PodTopologyLabelsAdmission",
    "RelaxedServiceNameValidation",
    "ResourceHealthStatus",
    "SELinuxMount",
    "StrictIPCIDRValidation",
    "UserNamespacesPodSecurityStandards",
];

pub(crate) const FIRST_MASTER: &str = "master";

/// The servers' files. They are in memory, because waiting for the disk would take most of a run.
pub(crate) struct Site(TempDir);

impl Site {
    pub(crate) fn new() -> Result<Self> {
        let interfaces = fs::read_to_string("/proc/net/route").map_err(in_file("/proc/net/route"))?;
        if interfaces.lines().skip(1).any(|route| !route.starts_with("lo\t")) {
            return Err(Error::NotIsolated);
        }
        let dir = tempfile::Builder::new().prefix("kontiki-differential-").tempdir_in("/dev/shm");
        dir.map(Self).map_err(in_file("/dev/shm"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Starts a master that runs no controllers.
    pub(crate) fn start_kontiki(&self, program: &Path) -> Result<Server> {
        let dir = self.path(FIRST_MASTER);
        fs::create_dir(&dir).map_err(in_file(&dir))?;
        fs::write(dir.join("crashes"), CRASHES).map_err(in_file(&dir))?;
        self.start_master(program, FIRST_MASTER, free_address().port(), &["--init"])
    }

    /// The flags must say whether it creates a cluster or joins one.
    pub(crate) fn start_master(&self, program: &Path, name: &str, store_port: u16, flags: &[&str]) -> Result<Server> {
        let dir = self.path(name);
        let port = free_address().port();
        let mut command = Command::new(program);
        command.args(["server", "--name", name, "--advertise-address=127.0.0.1", "--dir"]).arg(&dir).args(flags);
        command.arg(format!("--api-port={port}"));
        command.arg(format!("--client-port={store_port}"));
        command.arg(format!("--peer-port={}", free_address().port()));
        command.args(["--default-not-ready-toleration-seconds=300", "--default-unreachable-toleration-seconds=300"]);

        let log = self.path(&format!("{name}.log"));
        let process = Process::spawn(&mut command, &log).map_err(cannot_start(program))?;
        let mut server = Server::new("Kontiki", port, &self.pki(), &log, vec![process]);
        let token = self.path(FIRST_MASTER).join("tokens/node");
        server.wait_until("/readyz", |server| Ok(token.exists() && server.get("/readyz")?.is_some()))?;
        Ok(server)
    }

    /// The directory with the first master's certificates and keys.
    pub(crate) fn pki(&self) -> PathBuf {
        self.path(FIRST_MASTER).join("pki")
    }

    /// Kontiki must have been started, since its certificates serve both.
    pub(crate) fn start_kubernetes(&self, flags: &[&str]) -> Result<Server> {
        let pki = self.pki();
        for (from, to) in
            [("cluster-ca.crt", "ca.crt"), ("apiserver.crt", "server.crt"), ("apiserver.key", "server.key")]
        {
            fs::copy(pki.join(from), self.path(to)).map_err(in_file(pki.join(from)))?;
        }
        let (etcd, etcd_url) = kubernetes::etcd(self.0.path()).map_err(cannot_start("etcd"))?;

        let port = free_address().port();
        let mut command = kubernetes::kube_apiserver(port, self.0.path());
        command.arg(format!("--etcd-servers={etcd_url}"));
        command.args(later_features()).args(flags);
        command.args([
            "--enable-admission-plugins=NodeRestriction",
            "--advertise-address=192.0.2.1",
            "--profiling=false",
        ]);
        // It tries every address of the range before it refuses a Service without a name.
        command.arg("--service-cluster-ip-range=10.96.0.0/22");
        // The feature PodCertificateRequest needs this version.
        command.arg("--runtime-config=certificates.k8s.io/v1alpha1=true");
        // With the etcd of Debian 12, its cache takes seconds to begin a watch.
        command.args(["--watch-cache=false", "--feature-gates=SizeBasedListCostEstimate=false"]);
        // Collecting garbage less often saves a third of its CPU time.
        command.env("GOGC", "400");

        let log = self.path("kube-apiserver.log");
        let process =
            Process::spawn(&mut command, &log).map_err(cannot_start(kubernetes::program("kube-apiserver")))?;
        let mut server = Server::new("Kubernetes", port, &pki, &log, vec![process, etcd]);
        server.wait_until("/readyz", |server| Ok(server.get("/readyz")?.is_some()))?;
        Ok(server)
    }
}

pub(crate) fn later_features() -> impl Iterator<Item = String> {
    LATER_FEATURES.iter().map(|feature| format!("--feature-gates={feature}=true"))
}

pub(crate) fn cannot_start(program: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Error {
    move |source| Error::Start { program: program.into(), source }
}
