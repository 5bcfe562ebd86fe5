//! A device plugin and a DRA driver, which write protobuf by field number and so share no message definition with the agent.

use std::convert::Infallible;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Request, Uri};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::*;

const RESOURCE: &str = "example.com/gpu";
const DRIVER: &str = "gpu.example.com";
const CDI_DEVICE: &str = "example.com/gpu=0";

/// A string or a message.
pub(super) fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = vec![(number << 3) | 2];
    prost::encode_length_delimiter(content.as_ref().len(), &mut encoded).unwrap();
    encoded.extend(content.as_ref());
    encoded
}

pub(super) fn fields(all: &[(u8, &str)]) -> Vec<u8> {
    all.iter().flat_map(|(number, text)| field(*number, text)).collect()
}

fn framed(message: &[u8]) -> Bytes {
    [[0].as_slice(), &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat().into()
}

#[derive(Default)]
struct Seen {
    methods: Mutex<Vec<String>>,
    /// `Allocate` gets no response, and `NodeUnprepareResources` an error.
    is_broken: AtomicBool,
    /// The plugin's device `b` and the driver's device are unhealthy.
    is_hot: watch::Sender<bool>,
}

/// Sends a message at once, and another whenever `is_hot` is set.
fn streamed(seen: &Seen, message: fn(bool) -> Vec<u8>) -> Response {
    let mut is_hot = seen.is_hot.subscribe();
    is_hot.mark_changed();
    let frames = stream::unfold(is_hot, move |mut is_hot| async move {
        is_hot.changed().await.ok()?;
        let frame = Frame::data(framed(&message(*is_hot.borrow())));
        Some((Ok::<_, Infallible>(frame), is_hot))
    });
    Response::new(Body::new(StreamBody::new(frames)))
}

fn device_list(is_hot: bool) -> Vec<u8> {
    let all = [("a", "Healthy"), ("b", if is_hot { "Unhealthy" } else { "Healthy" }), ("c", "Unhealthy")];
    all.map(|(id, health)| field(1, fields(&[(1, id), (2, health)]))).concat()
}

fn health_list(is_hot: bool) -> Vec<u8> {
    let (health, message) = if is_hot { (2, "95 °C") } else { (1, "") };
    field(1, [field(1, fields(&[(1, NODE), (2, "gpu-0")])), vec![2 << 3, health], field(5, message)].concat())
}

async fn respond(State(seen): State<Arc<Seen>>, uri: Uri, request: Bytes) -> Response {
    let (method, is_broken) = (uri.path().rsplit('/').next().unwrap(), seen.is_broken.load(Ordering::SeqCst));
    seen.methods.lock().unwrap().push(method.to_owned());
    let of_claim = |result: Vec<u8>| field(1, [field(1, "uid-of-gpu"), field(2, result)].concat());
    let message = match method {
        // Both options are true.
        "GetDevicePluginOptions" => vec![1 << 3, 1, 2 << 3, 1],
        "ListAndWatch" => return streamed(&seen, device_list),
        "NodeWatchResources" => return streamed(&seen, health_list),
        "GetPreferredAllocation" => field(1, field(1, "b")),
        "Allocate" if is_broken => std::future::pending().await,
        "Allocate" => {
            let id = char::from(*request.last().unwrap()).to_string();
            let (env, file) =
                (fields(&[(1, "GPU"), (2, id.as_str())]), fields(&[(1, "/dev/gpu"), (2, "/dev/null"), (3, "rw")]));
            field(1, [field(1, env), field(3, file), field(5, field(1, CDI_DEVICE))].concat())
        }
        "GetInfo" => fields(&[(1, "DRAPlugin"), (2, DRIVER), (4, "v1.DRAPlugin")]),
        "NodePrepareResources" => of_claim(field(1, fields(&[(1, "one"), (2, NODE), (3, "gpu-0"), (4, CDI_DEVICE)]))),
        "NodeUnprepareResources" => of_claim(field(1, if is_broken { "busy" } else { "" })),
        _ => Vec::new(),
    };
    unary(&message)
}

pub(super) fn unary(message: &[u8]) -> Response {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = [Frame::data(framed(message)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    Response::new(Body::new(StreamBody::new(stream::iter(frames))))
}

impl Host {
    pub(super) fn kubelet_path(&self, relative: &str) -> PathBuf {
        self.dir.path().join("state/kubelet").join(relative)
    }

    fn run_plugin(&self, socket: &str, seen: &Arc<Seen>) -> JoinSet<()> {
        let edits = json!({ "env": ["FROM_CDI=yes"] });
        let specification = json!({ "kind": RESOURCE, "devices": [{ "name": "0", "containerEdits": edits }] });
        fs::create_dir_all(self.dir.path().join("cdi")).unwrap();
        fs::write(self.dir.path().join("cdi/gpu.json"), specification.to_string()).unwrap();
        self.serve_plugin(socket, axum::Router::new().fallback(respond).with_state::<()>(seen.clone()))
    }

    /// Serves until the result is dropped, and then leaves its socket behind, as a process that is killed does.
    pub(super) fn serve_plugin(&self, socket: &str, router: axum::Router) -> JoinSet<()> {
        let listener = UnixListener::bind(self.kubelet_path(socket)).unwrap();
        let mut plugin = JoinSet::new();
        plugin.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                connections
                    .spawn(builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router.clone())));
            }
        });
        plugin
    }

    /// Calls the agent's socket in `directory`, as soon as that is served.
    async fn call(&self, directory: &str, method: &str, request: &[u8]) -> Bytes {
        let socket = self.kubelet_path(directory).join("kubelet.sock");
        let stream = testing::eventually(TIMEOUT, async || UnixStream::connect(&socket).await).await;
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.unwrap();
        let request = Request::post(format!("http://localhost{method}")).body(Full::new(framed(request))).unwrap();
        let response = sender.send_request(request);
        tokio::spawn(connection);
        let response = response.await.unwrap();
        assert_eq!(response.headers().get("grpc-message"), None);
        response.into_body().collect().await.unwrap().to_bytes()
    }

    async fn run_device_plugin(&self, seen: &Arc<Seen>) -> JoinSet<()> {
        // It registers before it listens, as some do.
        let request = fields(&[(1, "v1beta1"), (2, "gpu.sock"), (3, RESOURCE)]);
        self.call("device-plugins", "/v1beta1.Registration/Register", &request).await;
        self.run_plugin("device-plugins/gpu.sock", seen)
    }

    async fn until_offered(&self, capacity: &str, allocatable: &str) {
        testing::eventually(TIMEOUT, async || {
            let status = self.api.get("/api/v1/nodes/n1").unwrap_or_default()["status"].clone();
            let holds = status["capacity"][RESOURCE] == capacity && status["allocatable"][RESOURCE] == allocatable;
            holds.then_some(()).ok_or(status)
        })
        .await;
    }

    async fn until_event(&self, name: &str, reason: &str) {
        let has_it = || self.api.reasons(name).iter().any(|known| known == reason);
        testing::eventually(TIMEOUT, async || has_it().then_some(()).ok_or(reason)).await;
    }

    /// Waits until the pod's first container has this one device in its status.
    async fn until_health(&self, pod: &str, resource: &str, device: Value) {
        let expected = json!([{ "name": resource, "resources": [device] }]);
        let holds = |pod: &Value| pod["status"]["containerStatuses"][0]["allocatedResourcesStatus"] == expected;
        self.until(pod, &expected.to_string(), holds).await;
    }

    async fn listed_devices(&self) -> Bytes {
        self.call("pod-resources", "/v1.PodResourcesLister/List", &[]).await
    }
}

pub(super) fn contains(all: &[u8], part: &[u8]) -> bool {
    all.windows(part.len()).any(|window| window == part)
}

fn with_gpu(name: &str, args: &[&str]) -> Value {
    let mut container = demo(args);
    container["name"] = json!(name);
    container["resources"] = json!({ "requests": { "example.com/gpu": "1" }, "limits": { "example.com/gpu": "1" } });
    container
}

#[test]
fn a_plugins_devices_outlive_the_agent_and_its_failure_holds_up_no_other_pod() {
    on_a_host(|| async {
        let (mut host, seen) = (Host::new(), Arc::<Seen>::default());
        let plugin = host.run_device_plugin(&seen).await;
        host.until_offered("3", "2").await;
        host.create("first", json!({ "terminationGracePeriodSeconds": 1, "containers": [with_gpu("a", &["serve"])] }));
        host.until("first", "running", has_phase("Running")).await;
        let calls = ["GetPreferredAllocation", "Allocate", "PreStartContainer"].map(str::to_owned);
        assert!(seen.methods.lock().unwrap().ends_with(&calls));
        host.until_health("first", RESOURCE, json!({ "resourceID": "b", "health": "Healthy" })).await;
        seen.is_hot.send_replace(true);
        host.until_health("first", RESOURCE, json!({ "resourceID": "b", "health": "Unhealthy" })).await;
        seen.is_hot.send_replace(false);

        host.stop().await;
        drop(plugin);
        host.start();
        let plugin = host.run_device_plugin(&seen).await;
        let is_listed = async || contains(&host.listed_devices().await, &fields(&[(1, RESOURCE), (2, "b")]));
        testing::eventually(TIMEOUT, async || is_listed().await.then_some(()).ok_or("the device is forgotten")).await;
        host.until_offered("3", "2").await;
        let init = [with_gpu("i", &["cat", "/dev/gpu"])];
        host.create(
            "second",
            json!({ "restartPolicy": "Never", "initContainers": init, "containers": [with_gpu("a", &["env"])] }),
        );
        host.until("second", "Succeeded", has_phase("Succeeded")).await;
        let log = host.log("second", "a");
        assert!(log.contains("GPU=a") && log.contains("FROM_CDI=yes"), "{log}");

        seen.is_broken.store(true, Ordering::SeqCst);
        host.create("stuck", json!({ "containers": [with_gpu("a", &["serve"])] }));
        let hangs = || seen.methods.lock().unwrap().last().is_some_and(|method| method == "Allocate");
        testing::eventually(TIMEOUT, async || hangs().then_some(()).ok_or("no call")).await;
        host.create("plain", json!({ "restartPolicy": "Never", "containers": [demo(&["exit", "0"])] }));
        host.until("plain", "Succeeded", has_phase("Succeeded")).await;
        drop(plugin);
        host.until_event("stuck", "FailedAllocateDevices").await;
        host.until_event(NODE, "DevicePluginLost").await;
        host.until_offered("3", "0").await;
        host.api.delete_gracefully(&path("stuck"), 1);
        host.until("stuck", "gone", Value::is_null).await;
        assert_eq!(host.pod("first")["status"]["containerStatuses"][0]["restartCount"], 0);
        host.end().await;
    });
}

#[test]
fn a_static_pod_waits_for_a_plugin_that_has_never_registered() {
    on_a_host(|| async {
        let (host, seen) = (Host::new(), Arc::<Seen>::default());
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "early", "namespace": "shop" },
            "spec": { "containers": [with_gpu("a", &["serve"])] },
        });
        let directory = host.dir.path().join("pod-manifests");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("early.json"), pod.to_string()).unwrap();
        host.until_event("early-n1", "FailedAllocateDevices").await;
        let _plugin = host.run_device_plugin(&seen).await;
        host.until_event("early-n1", "Started").await;
        assert!(contains(&host.listed_devices().await, &fields(&[(1, RESOURCE), (2, "b")])));
        host.end().await;
    });
}

#[test]
fn a_claim_is_prepared_for_the_containers_that_name_it_and_unprepared_before_the_pod_ends() {
    on_a_host(|| async {
        let (mut host, seen) = (Host::new(), Arc::<Seen>::default());
        let results = json!([{ "driver": DRIVER, "pool": NODE, "device": "gpu-0", "request": "one" }]);
        let users = json!([{ "resource": "pods", "name": "job", "uid": "uid-of-job" }]);
        let status = json!({ "allocation": { "devices": { "results": results } }, "reservedFor": users });
        let claim = json!({ "metadata": { "name": "gpu" }, "spec": {}, "status": status });
        host.api.create("/apis/resource.k8s.io/v1/namespaces/shop/resourceclaims", claim);
        let (mut with, mut without) = (demo(&["env"]), demo(&["env"]));
        with["resources"] = json!({ "claims": [{ "name": "own" }] });
        without["name"] = json!("b");
        let claims = json!([{ "name": "own", "resourceClaimName": "gpu" }]);
        host.create(
            "job",
            json!({ "restartPolicy": "Never", "resourceClaims": claims, "containers": [with, without] }),
        );
        host.until_event("job", "FailedPrepareDynamicResources").await;

        seen.is_broken.store(true, Ordering::SeqCst);
        let _driver = host.run_plugin("plugins_registry/gpu.sock", &seen);
        host.until_event("job", "FailedUnprepareDynamicResources").await;
        assert!(host.log("job", "a").contains("FROM_CDI=yes") && !host.log("job", "b").contains("FROM_CDI"));
        assert!(contains(&host.listed_devices().await, &fields(&[(2, DRIVER), (3, NODE), (4, "gpu-0")])));
        seen.is_hot.send_replace(true);
        let device = json!({ "resourceID": CDI_DEVICE, "health": "Unhealthy", "message": "95 °C" });
        host.until_health("job", "claim:own", device).await;
        host.stop().await;
        assert_ne!(host.pod("job")["status"]["phase"], "Succeeded");

        // The next agent knows from its records what is left to do.
        seen.is_broken.store(false, Ordering::SeqCst);
        seen.methods.lock().unwrap().clear();
        host.start();
        host.until("job", "Succeeded", has_phase("Succeeded")).await;
        assert!(seen.methods.lock().unwrap().iter().any(|method| method == "NodeUnprepareResources"));
        host.end().await;
    });
}
