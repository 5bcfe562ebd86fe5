//! Starts a control plane with its controllers: one or three masters of Kontiki, or Kubernetes' three programs.

use std::{fs, path::Path, path::PathBuf, process::Command};

use serde_json::{Value, json};
use testing::{
    free_address,
    kubernetes::{self, Process},
};

use crate::{
    case::Step,
    error::{Result, in_file},
    server::{Pace, Server},
    start::{FIRST_MASTER, Site, cannot_start, later_features},
    users::ADMINISTRATOR,
};

/// The played nodes send no heartbeats.
const NODE_GRACE_PERIOD: &str = "--node-monitor-grace-period=1h";

const FOLLOWER_METRIC: &str = "leader_election_master_status{name=\"kube-controller-manager\"} 0";

const MASTER_FLAGS: [&str; 4] = [
    NODE_GRACE_PERIOD,
    "--disable=load-balancer,ingress,gateway,local-storage,helm",
    "--backup-every=off",
    // Room for the nodes of a whole batch.
    "--cluster-cidr=10.128.0.0/10",
];

const CONTROLLERS: [&str; 16] = [
    "cronjob",
    "daemonset",
    "deployment",
    "disruption",
    "garbage-collector",
    "job",
    "namespace",
    "node-lifecycle",
    "persistentvolumeclaim-protection",
    "pod-garbage-collector",
    "replicaset",
    "replicationcontroller",
    "resourcequota",
    "statefulset",
    "taint-eviction",
    "ttl-after-finished",
];

/// Its processes end when it is dropped.
pub(super) struct ControlPlane {
    pub(super) api: Server,
    /// The directory with the certificates and keys.
    pub(super) pki: PathBuf,
    /// The processes that may run controllers. The one that was last seen to do so is first.
    managers: Vec<Server>,
    /// The URLs of the masters' etcd API.
    stores: Vec<String>,
    leader_changes: usize,
}

impl ControlPlane {
    pub(super) fn kontiki(site: &Site, program: &Path, masters: usize) -> Result<Self> {
        let mut managers: Vec<Server> = Vec::new();
        let mut stores = Vec::new();
        for index in 0..masters {
            let port = free_address().port();
            let token = format!("--token=@{}", site.path(FIRST_MASTER).join("tokens/master").display());
            let join = managers.first().map(|first| format!("--join={}", first.url()));
            let (name, entry) = match &join {
                None => (FIRST_MASTER.to_owned(), vec!["--init"]),
                Some(join) => (format!("master-{index}"), vec![join.as_str(), &token]),
            };
            managers.push(site.start_master(program, &name, port, &[&entry[..], &MASTER_FLAGS].concat())?);
            stores.push(format!("https://127.0.0.1:{port}"));
        }
        Ok(Self { api: managers[0].connect(), pki: site.pki(), managers, stores, leader_changes: 0 })
    }

    /// Kontiki must have been started on the site, since its certificates serve both.
    pub(super) fn kubernetes(site: &Site) -> Result<Self> {
        // Events are not compared, and would be a third of all writes.
        let api = site.start_kubernetes(&["--runtime-config=/v1/events=false"])?;
        let pki = site.pki();
        let kubeconfig = json!({
            "current-context": "it",
            "contexts": [{ "name": "it", "context": { "cluster": "it", "user": "it" } }],
            "clusters": [{ "name": "it", "cluster": { "server": api.url(), "certificate-authority": pki.join("cluster-ca.crt") } }],
            "users": [{ "name": "it", "user": { "client-certificate": pki.join("admin.crt"), "client-key": pki.join("admin.key") } }],
        });
        fs::write(site.path("kubeconfig"), kubeconfig.to_string()).map_err(in_file(site.path("kubeconfig")))?;

        let program = kubernetes::program("kube-controller-manager");
        let port = free_address().port();
        let mut command = Command::new(&program);
        command.current_dir(site.path("")).env("GOGC", "400").args(later_features());
        command.arg(format!("--controllers={}", CONTROLLERS.map(|name| format!("{name}-controller")).join(",")));
        command.args(["--kubeconfig=kubeconfig", "--leader-elect=false", NODE_GRACE_PERIOD]);
        command.args(["--kube-api-qps=5000", "--kube-api-burst=5000", "--resource-quota-sync-period=5s"]);
        command.args(["--tls-cert-file=server.crt", "--tls-private-key-file=server.key", "--bind-address=127.0.0.1"]);
        command.arg(format!("--secure-port={port}")).arg("--authorization-always-allow-paths=/metrics");

        let log = site.path("kube-controller-manager.log");
        let process = Process::spawn(&mut command, &log).map_err(cannot_start(program))?;
        let managers = vec![Server::new("kube-controller-manager", port, &pki, &log, vec![process])];
        Ok(Self { api, pki, managers, stores: Vec::new(), leader_changes: 0 })
    }

    /// Whether no key waits in any controller's queue.
    pub(super) fn has_empty_queues(&mut self) -> Result<bool> {
        let response = self.managers[0].send(&Step::new(ADMINISTRATOR, "GET", "/metrics"), Pace::Fast)?;
        let metrics = response.text();
        if metrics.contains(FOLLOWER_METRIC) {
            self.managers.rotate_left(1);
            return Ok(false);
        }
        let has_work = metrics.lines().any(|line| line.starts_with("workqueue_depth{") && !line.ends_with(" 0"));
        Ok(response.is_success() && !has_work)
    }

    /// Makes another master the leader. Kubernetes and a single master have none.
    pub(super) fn change_leader(&mut self) -> Result<()> {
        if self.stores.len() < 2 {
            return Ok(());
        }
        self.leader_changes += 1;

        self.api.connect().wait_until("a change of leader", |_| {
            let members: Vec<Value> = self
                .etcdctl(&["endpoint", "status", "--write-out=json"])?
                .and_then(|output| serde_json::from_slice(&output).ok())
                .unwrap_or_default();
            let followers = Vec::from_iter(members.iter().filter_map(|member| {
                let id = member["Status"]["header"]["member_id"].as_u64()?;
                (member["Status"]["leader"] != id).then_some(id)
            }));

            let Some(successor) = followers.get(self.leader_changes / 2 % 2) else { return Ok(false) };
            Ok(self.etcdctl(&["move-leader", &format!("{successor:x}")])?.is_some())
        })
    }

    /// Returns the output, if it has succeeded.
    fn etcdctl(&self, arguments: &[&str]) -> Result<Option<Vec<u8>>> {
        let mut command = Command::new("etcdctl");
        command.current_dir(&self.pki).env("ETCDCTL_API", "3");
        command.args(["--cacert=store-ca.crt", "--cert=etcd-client.crt", "--key=etcd-client.key"]);
        command.arg(format!("--endpoints={}", self.stores.join(","))).args(arguments);

        let output = command.output().map_err(cannot_start("etcdctl"))?;
        Ok(output.status.success().then_some(output.stdout))
    }
}
