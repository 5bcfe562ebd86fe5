//! Steady HTTP load from this machine through a LoadBalancer and an Ingress, and the changes that it has to survive.
//!
//! A request starts every 20 ms on a new connection, whether or not earlier ones have ended.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use apimachinery::view::{
    UnstructuredList, View as _,
    apps::v1::Deployment,
    core::v1::{ContainerStatus, Pod, Service},
};
use client::built_in::Component;
use futures_util::FutureExt;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::up::Settings;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{MissedTickBehavior, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    manifests,
    probes::{Probed, Sample},
    session::{NAMESPACE, Session},
};
use crate::{
    api::{Api, retry},
    faults::{link, traffic::Entry},
};

/// The name of the Deployment, the Service and the Ingress.
const NAME: &str = "traffic";
const HOST: &str = "traffic.chaos.test";
const PERIOD: Duration = Duration::from_millis(20);
/// A request that takes longer has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Enough for the database's records of several days.
const RESPONSE_BYTES_MAX: usize = 1 << 28;
/// So many requests in a row show that every pod on the way serves.
const STEADY: usize = 50;
const ROUTE_CHANGES: usize = 1000;
/// A pod that was restarted several times waits out its back-off.
const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(100);

/// The load through one entry.
struct Load {
    entry: Entry,
    address: IpAddr,
    samples: Arc<Mutex<Vec<Sample>>>,
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

/// The running load.
pub(crate) struct Traffic {
    replicas: usize,
    loads: Vec<Load>,
}

/// Whether a pod, named `<namespace>/<name> ...`, may go during a run: [`Traffic::roll`] replaces the backend, and the
/// Ingress proxies are removed soon after an earlier run's Ingress.
pub(crate) fn is_transient(pod: &str) -> bool {
    (pod.starts_with(NAMESPACE) && pod.contains(&format!("/{NAME}-")))
        || pod.starts_with("kube-system/kontiki-ingress-")
}

impl Traffic {
    /// Creates the objects in the run's namespace, and starts the load once it is served.
    pub(crate) async fn start(session: &Session, cluster: &Cluster) -> Result<Self> {
        let replicas = cluster.workers().count().clamp(2, 4);
        session.create("deployments", &deployment(replicas)).await?;
        let mut objects = vec![(Entry::LoadBalancer, "services", service())];
        if !Settings::load(&cluster.dir)?.disables(Component::Ingress) {
            objects.push((Entry::Ingress, "ingresses", manifests::ingress(NAME, 80, &[HOST])));
        }
        let mut loads = Vec::new();
        for (entry, plural, object) in objects {
            session.create(plural, &object).await?;
            let address = until(async || {
                let object = session.read(&session.path(plural, NAME)).await?;
                let status = Service::like(&object).status();
                let address = status.load_balancer().ingress().first().unwrap_or_default().ip();
                ensure!(!address.is_empty(), "the {} has no address: {}", entry.name(), status.to_json());
                Ok(address.parse::<IpAddr>()?)
            });
            loads.push(Load::start(entry, address.await?));
        }
        let traffic = Self { replicas, loads };
        until(async || traffic.is_rolled_out(session).await).await?;
        traffic.settle(session, &[], jiff::Timestamp::MIN).await?;
        let began = Instant::now();
        traffic.loads.iter().for_each(|load| load.samples.lock().retain(|sample| sample.began >= began));
        Ok(traffic)
    }

    /// The host that this machine sends an entry's traffic to.
    pub(crate) fn holder(&self, cluster: &Cluster, entry: Entry) -> Option<String> {
        let load = self.loads.iter().find(|load| load.entry == entry)?;
        link::neighbour(cluster, load.address).inspect_err(|error| tracing::warn!(%error, "no holder is known")).ok()?
    }

    /// Waits until the run's pods and those of kube-system are ready, those on the `rebooted` hosts have started after `cut`, and
    /// requests succeed steadily.
    pub(crate) async fn settle(&self, session: &Session, rebooted: &[String], cut: jiff::Timestamp) -> Result<()> {
        for namespace in [session.place.namespace.as_str(), "kube-system"] {
            until(async || {
                let pods = session.read(&format!("/api/v1/namespaces/{namespace}/pods")).await?;
                match UnstructuredList::of(&pods).items().iter().find(|pod| !is_back(Pod::of(*pod), rebooted, cut)) {
                    Some(pod) => Err(anyhow!("the pod {:?} is not ready", pod.metadata().name())),
                    None => Ok(()),
                }
            })
            .await?;
        }
        let since = Instant::now();
        for load in &self.loads {
            until(async || load.is_steady(since)).await?;
        }
        Ok(())
    }

    /// Makes a rolling update of the backend, and waits for its end.
    pub(crate) async fn roll(&self, session: &Session) -> Result<String> {
        let patch = crate::api::restart_patch();
        session.ask(Method::PATCH, &session.path("deployments", NAME), patch.to_string()).await?;
        until(async || self.is_rolled_out(session).await).await?;
        Ok(format!("{} pods were replaced", self.replicas))
    }

    /// Replaces the Ingress' second rule again and again, and waits until the last one serves.
    pub(crate) async fn change_routes(&self, session: &Session) -> Result<String> {
        let load = self.loads.iter().find(|load| load.entry == Entry::Ingress).context("there is no Ingress")?;
        let (mut api, path) = (Api::of_kubeconfig(&session.kubeconfig)?, session.path("ingresses", NAME));
        let round = jiff::Timestamp::now().as_millisecond();
        let host = |change: usize| format!("change-{round}-{change}.chaos.test");
        for change in 1..=ROUTE_CHANGES {
            let patch = manifests::ingress(NAME, 80, &[HOST, &host(change)]).to_string();
            let (status, response) = timeout(TIMEOUT, api.ask(Method::PATCH, &path, patch.into())).await??;
            ensure!(status.is_success(), "change {change}: {status}: {}", String::from_utf8_lossy(&response));
        }
        until(async || get(load.address, &host(ROUTE_CHANGES)).await).await?;
        Ok(format!("the last of {ROUTE_CHANGES} routes serves"))
    }

    /// Ends the load, and gives each entry's requests in the order in which they began.
    pub(crate) async fn finish(self) -> Result<Vec<Probed>> {
        self.loads.iter().for_each(|load| load.stop.cancel());
        let mut all = Vec::new();
        for Load { entry, samples, task, .. } in self.loads {
            task.await?;
            let mut samples = std::mem::take(&mut *samples.lock());
            samples.sort_by_key(|sample| sample.began);
            all.push(Probed { name: entry.name().to_owned(), samples });
        }
        Ok(all)
    }

    async fn is_rolled_out(&self, session: &Session) -> Result<()> {
        let deployment = session.read(&session.path("deployments", NAME)).await?;
        let deployment = Deployment::of(&deployment);
        let status = deployment.status();
        let is_current = status.observed_generation() == deployment.metadata().generation();
        let is_whole = [status.updated_replicas(), status.ready_replicas()] == [i64::try_from(self.replicas)?; 2];
        let namespace = &session.place.namespace;
        let pods =
            session.read(&format!("/api/v1/namespaces/{namespace}/pods?labelSelector=kontiki-chaos%3D{NAME}")).await?;
        let has_no_others = UnstructuredList::of(&pods).items().len() == self.replicas;
        ensure!(is_current && is_whole && has_no_others, "the backend's rollout has not ended: {}", status.to_json());
        Ok(())
    }
}

impl Load {
    fn start(entry: Entry, address: IpAddr) -> Self {
        let (samples, stop) = (Arc::new(Mutex::new(Vec::new())), CancellationToken::new());
        let task = AbortOnDropHandle::new(tokio::spawn(send(address, samples.clone(), stop.clone()).boxed()));
        Self { entry, address, samples, stop, task }
    }

    fn is_steady(&self, since: Instant) -> Result<()> {
        let samples = self.samples.lock();
        let last: Vec<&Sample> = samples.iter().rev().take(STEADY).filter(|sample| sample.began >= since).collect();
        let failure = last.iter().find_map(|sample| sample.failure.as_deref());
        let why = failure.unwrap_or("too few requests have ended");
        ensure!(
            failure.is_none() && last.len() == STEADY,
            "the {} at {} does not serve: {why}",
            self.entry.name(),
            self.address
        );
        Ok(())
    }
}

async fn send(address: IpAddr, samples: Arc<Mutex<Vec<Sample>>>, stop: CancellationToken) {
    let (mut requests, mut ticks) = (JoinSet::new(), tokio::time::interval(PERIOD));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let samples = samples.clone();
        requests.spawn(FutureExt::boxed(async move {
            let began = Instant::now();
            let sample = Sample::since(began, get(address, HOST).await);
            samples.lock().push(sample);
        }));
        while requests.try_join_next().is_some() {}
    }
    while requests.join_next().await.is_some() {}
}

/// A GET that a pod of the demo image has to answer in full.
async fn get(address: IpAddr, host: &str) -> Result<()> {
    let request =
        async { exchange(TcpStream::connect(SocketAddr::new(address, 80)).await?, Method::GET, "/", host).await };
    let response = timeout(REQUEST_TIMEOUT, request).await.context("no response")??;
    ensure!(response.contains("\nclient: "), "an incomplete response");
    Ok(())
}

/// The body of a response with status 200.
pub(super) async fn exchange(stream: TcpStream, method: Method, path: &str, host: &str) -> Result<String> {
    let (mut sender, connection) = client_base::http1::handshake(stream).await?;
    let _connection = AbortOnDropHandle::new(connection);

    let request = Request::builder().method(method).uri(path);
    let request = request.header(header::HOST, host).header(header::CONNECTION, "close").body(String::new())?;
    let response = sender.send_request(request).await?;
    ensure!(response.status() == StatusCode::OK, "status {}", response.status());

    let body =
        Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
    Ok(String::from_utf8(body.to_bytes().into())?)
}

fn is_back(pod: Pod<'_>, rebooted: &[String], cut: jiff::Timestamp) -> bool {
    let was_hit = rebooted.iter().any(|host| pod.spec().node_name() == host);
    let has_ended = matches!(pod.status().phase(), "Succeeded" | "Failed");
    let serves = |container: ContainerStatus<'_>| {
        let started = container.state().running().started_at().as_time();
        container.ready() && (!was_hit || started.is_some_and(|started| started > cut))
    };
    has_ended || pod.status().container_statuses().present().is_some_and(|all| all.iter().all(serves))
}

pub(super) async fn until<T>(attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    retry(TIMEOUT, PAUSE, attempt).await.with_context(|| format!("not within {} s", TIMEOUT.as_secs()))
}

fn deployment(replicas: usize) -> Value {
    let labels = json!({ "kontiki-chaos": NAME });
    let spread = json!({
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": labels }, "matchLabelKeys": ["pod-template-hash"], "nodeTaintsPolicy": "Honor",
    });
    let container = json!({
        "name": "demo", "image": "kontiki.io/demo:1", "resources": { "requests": { "cpu": "100m" } },
        "readinessProbe": { "httpGet": { "path": "/", "port": 8080 }, "periodSeconds": 1 },
        "lifecycle": { "preStop": { "sleep": { "seconds": 2 } } },
    });
    let pod =
        json!({ "terminationGracePeriodSeconds": 5, "topologySpreadConstraints": [spread], "containers": [container] });
    manifests::deployment(NAME, replicas, &pod)
}

fn service() -> Value {
    let ports = json!([{ "port": 80, "targetPort": 8080 }]);
    let spec = json!({ "type": "LoadBalancer", "selector": { "kontiki-chaos": NAME }, "ports": ports });
    manifests::service(NAME, &spec)
}
