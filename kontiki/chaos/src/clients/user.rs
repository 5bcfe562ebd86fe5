//! A user at work during a cut: runs one command after the other as kubectl does, creates a Service, and connects to it from every
//! worker.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use client::Kubeconfig;
use futures_util::FutureExt;
use http::{Method, StatusCode};
use kontiki_access::cluster::Cluster;
use serde_json::{Value, json};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    probes::{Probe, Prober, Sample},
    service,
    session::Session,
};
use crate::api::Api;

/// Between two commands, and between two connections to the new Service.
const PAUSE: Duration = Duration::from_millis(50);
/// kubectl waits for a response without a limit of its own, so leaving a master that hangs is up to the product.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the user keeps trying after the cut is healed.
const AFTER_HEALING: Duration = Duration::from_secs(15);

/// What the user saw during one cut.
#[derive(Clone, Debug)]
pub(crate) struct Experience {
    /// When the cut was in place.
    pub(crate) began: Instant,
    /// Each is a write and a read over a new connection through the kubeconfig.
    pub(crate) commands: Vec<Sample>,
    /// When every worker had connected to the new Service, or why one never did. `None` without workers.
    pub(crate) service: Option<Result<Instant, String>>,
}

impl Experience {
    /// When commands succeeded.
    pub(crate) fn successes(&self) -> impl Iterator<Item = Instant> {
        self.commands.iter().filter(|command| command.failure.is_none()).map(Sample::ended)
    }

    /// For the run's output.
    pub(crate) fn summary(&self) -> String {
        let after = |at: Instant| format!("after {:.2} s", at.saturating_duration_since(self.began).as_secs_f64());
        let write = format!("first write {}", self.successes().next().map_or("never".to_owned(), after));
        match &self.service {
            Some(Ok(at)) => format!("{write}; a new Service works {}", after(*at)),
            Some(Err(_)) => format!("{write}; a new Service never works"),
            None => write,
        }
    }
}

/// A running user.
pub(crate) struct User {
    task: JoinHandle<Experience>,
    healed: DropGuard,
}

impl User {
    /// Starts now; `number` tells its Service from those of earlier cuts.
    pub(crate) fn start(session: &Session, cluster: &Cluster, number: usize) -> Self {
        let healed = CancellationToken::new();
        let work = Work {
            kubeconfig: session.kubeconfig.clone(),
            namespace: format!("/api/v1/namespaces/{}", session.place.namespace),
            cluster: cluster.clone(),
            healed: healed.clone(),
        };
        let began = Instant::now();
        let task = tokio::spawn(FutureExt::boxed(async move {
            let (commands, service) = tokio::join!(work.commands(), work.service(format!("during-cut-{number}")));
            Experience { began, commands, service }
        }));
        Self { task, healed: healed.drop_guard() }
    }

    /// The cut is healed: waits for what has not worked yet.
    pub(crate) async fn finish(self) -> Result<Experience> {
        drop(self.healed);
        Ok(self.task.await?)
    }
}

struct Work {
    kubeconfig: Kubeconfig,
    /// The path of the run's namespace.
    namespace: String,
    cluster: Cluster,
    healed: CancellationToken,
}

impl Work {
    /// Runs commands until one succeeds after healing.
    async fn commands(&self) -> Vec<Sample> {
        let mut commands = Vec::new();
        let work = async {
            loop {
                let (began, healed) = (Instant::now(), self.healed.is_cancelled());
                let command = Sample::since(began, self.command(commands.len()).await);
                let done = healed && command.failure.is_none();
                commands.push(command);
                if done {
                    return;
                }
                sleep(PAUSE).await;
            }
        };
        tokio::select! { () = work => {}, () = self.gives_up() => {} }
        commands
    }

    /// `kubectl annotate`: a write, and a read that shows it.
    async fn command(&self, number: usize) -> Result<()> {
        let mut api = Api::of_kubeconfig(&self.kubeconfig)?;
        let patch = json!({ "metadata": { "annotations": { "kontiki-chaos/command": number.to_string() } } });
        request(&mut api, Method::PATCH, &self.namespace, Some(patch)).await?;
        request(&mut api, Method::GET, &self.namespace, None).await.map(drop)
    }

    async fn service(&self, name: String) -> Option<Result<Instant, String>> {
        self.cluster.workers().next()?;
        let works = async { self.connect(self.create(&name).await?).await };
        Some(works.await.map_err(|error| format!("{error:#}")))
    }

    /// Creates a Service for the run's pods, and returns its address.
    async fn create(&self, name: &str) -> Result<String> {
        let mut last = anyhow!("no response");
        let attempt = async {
            loop {
                match self.try_create(name).await {
                    Ok(address) => return address,
                    Err(error) => last = error,
                }
                sleep(PAUSE).await;
            }
        };
        let address = tokio::select! { address = attempt => Some(address), () = self.gives_up() => None };
        address.ok_or_else(|| last.context("it could not be created"))
    }

    async fn try_create(&self, name: &str) -> Result<String> {
        let mut api = Api::of_kubeconfig(&self.kubeconfig)?;
        let services = format!("{}/services", self.namespace);
        request(&mut api, Method::POST, &services, Some(service::service(name))).await?;
        service::address(&request(&mut api, Method::GET, &format!("{services}/{name}"), None).await?)
    }

    /// When the last worker first got a response from a pod at this address.
    async fn connect(&self, address: String) -> Result<Instant> {
        let probe = |host: &str| Prober::start(Probe::of_address(host, address.clone(), PAUSE), &self.cluster);
        let probers: Vec<Prober> = self.cluster.workers().map(|host| probe(&host.name)).collect::<Result<_>>()?;
        let all_connect = async {
            while !probers.iter().all(|prober| prober.last().is_some_and(|last| last.failure.is_none())) {
                sleep(PAUSE).await;
            }
        };
        tokio::select! { () = all_connect => {}, () = self.gives_up() => {} }
        let mut latest = None;
        for probed in spawn_blocking(|| probers.into_iter().map(Prober::finish).collect::<Vec<_>>()).await? {
            let first = probed.samples.iter().find(|sample| sample.failure.is_none()).with_context(|| {
                let why = probed.samples.last().and_then(|last| last.failure.as_deref());
                format!("from {}: {}", probed.name, why.unwrap_or("no connection was tried"))
            })?;
            latest = latest.max(Some(first.ended()));
        }
        latest.context("there is no worker")
    }

    async fn gives_up(&self) {
        self.healed.cancelled().await;
        sleep(AFTER_HEALING).await;
    }
}

async fn request(api: &mut Api, method: Method, path: &str, body: Option<Value>) -> Result<Value> {
    let creates = method == Method::POST;
    let body = body.map_or_default(|body| body.to_string());
    let (status, response) = timeout(REQUEST_TIMEOUT, api.ask(method, path, body.into())).await??;
    // An earlier attempt to create it may have succeeded without its response.
    let exists = creates && status == StatusCode::CONFLICT;
    ensure!(status.is_success() || exists, "status {status}");
    Ok(serde_json::from_slice(&response)?)
}
