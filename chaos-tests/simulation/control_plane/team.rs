//! A team that uses ReplicationControllers that compete for seats on nodes, hand-written Endpoints, pods that terminate, and
//! signing requests. Its requests are not retried: the invariants read from the store's history what took place.

use apiserver::{MASTERS, UserInfo};
use http::Method;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{
    client::{Answer, Client},
    object_history::Object,
};
use crate::{cluster::Cluster, network::Place, rng::Rng};

/// An extended resource that only this user's pods request, one each.
pub(crate) const SEAT: &str = "example.test/seat";
pub(crate) const SEATS_PER_NODE: usize = 1;
const PLACE: Place = 1500;
const CORE: &str = "/api/v1/namespaces/default";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// Any valid PEM request, in base64.
const REQUEST: &str = "\
    LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBSD\
    drK2I3eVZRQU4vWG54Wkd1WgpTUmFmMUJIekFTMXMxVXVzNkNzTndqd1VvQUF3QlFZREsyVndBMEVBUHVKMXVWOEt1U3NFZmRZckQ3VVE2YVFC\
    CmNHSkxlTkNRR2h4bHNxVkNIcjJnT0ZrdVRoWDRQTmZOMXJBQk54TEJGVWx5UzlvYVk2RXlUSDNqTTlKc0FnPT0KLS0tLS1FTkQgQ0VSVElGSU\
    NBVEUgUkVRVUVTVC0tLS0tCg==";

/// Whether a pod requests a seat.
pub(crate) fn needs_seat(pod: &Object) -> bool {
    !pod.json["spec"]["containers"][0]["resources"]["limits"][SEAT].is_null()
}

/// The user.
pub(crate) struct Team {
    client: Client,
    rng: Rng,
}

impl Team {
    pub(crate) fn new(cluster: &Cluster, rng: Rng) -> Self {
        Self { client: Client::new(cluster, rng.fork(), PLACE, UserInfo::new("team", [MASTERS]), "kubectl"), rng }
    }

    /// Works until told to stop; what is under way then is finished.
    pub(crate) async fn run(self, stop: CancellationToken) {
        // Without the class, a ReplicationController could never create its pods.
        let class = json!({"metadata": {"name": "high"}, "value": 100});
        while !stop.is_cancelled() {
            match self.client.send(Method::POST, "/apis/scheduling.k8s.io/v1/priorityclasses", Some(&class)).await {
                Answer::Done(_) | Answer::Refused(409, _) => break,
                _ => tokio::time::sleep(self.rng.millis(100..900)).await,
            }
        }
        let service = json!({"metadata": {"name": "outside"}, "spec": {"clusterIP": "None"}});
        self.create(&format!("{CORE}/services"), service).await;
        let mut step = 0_u32;
        while !stop.is_cancelled() {
            step += 1;
            match step % 6 {
                1 => self.replicate("low", 2 + self.rng.below(2)).await,
                2 | 5 => self.replicate("high", self.rng.below(4)).await,
                3 => self.endpoints().await,
                4 => self.batch_pod(step).await,
                _ => self.signing_request(step).await,
            }
            tokio::time::sleep(self.rng.millis(100..900)).await;
        }
    }

    async fn replicate(&self, name: &str, replicas: usize) {
        let path = format!("{CORE}/replicationcontrollers");
        if self.rng.one_in(12) {
            let options = json!({"propagationPolicy": "Background"});
            self.client.send(Method::DELETE, &format!("{path}/{name}"), Some(&options)).await;
            return;
        }
        let container = json!({"name": "c", "image": "v1", "resources": {"limits": {SEAT: "1"}}});
        let class = if name == "high" { name } else { "" };
        let pod = json!({"priorityClassName": class, "terminationGracePeriodSeconds": 1, "containers": [container]});
        let template = json!({"metadata": {"labels": {"seated": name}}, "spec": pod});
        self.create(&path, json!({"metadata": {"name": name}, "spec": {"replicas": replicas, "template": template}}))
            .await;
        self.patch(&format!("{path}/{name}"), json!({"spec": {"replicas": replicas}})).await;
    }

    /// The addresses are in their order, and there is at least one.
    async fn endpoints(&self) {
        let first = 1 + self.rng.below(6);
        let hosts = first..=first + self.rng.below(3);
        let addresses: Vec<Value> = hosts.map(|host| json!({"ip": format!("192.0.2.{host}")})).collect();
        let body =
            json!({"metadata": {"name": "outside"}, "subsets": [{"addresses": addresses, "ports": [{"port": 5432}]}]});
        self.client.send(Method::PUT, &format!("{CORE}/endpoints/outside"), Some(&body)).await;
    }

    /// No scheduler takes the pod, so that only this user writes its status.
    async fn batch_pod(&self, number: u32) {
        let spec = json!({"schedulerName": "none", "containers": [{"name": "c", "image": "v1"}]});
        self.create(&format!("{CORE}/pods"), json!({"metadata": {"name": format!("batch-{number}")}, "spec": spec}))
            .await;
        if !self.rng.one_in(4) {
            self.patch(&format!("{CORE}/pods/batch-{number}/status"), json!({"status": {"phase": "Succeeded"}})).await;
        }
    }

    async fn signing_request(&self, number: u32) {
        let spec = json!({"request": REQUEST, "signerName": "example.test/any", "usages": ["client auth"]});
        self.create(REQUESTS, json!({"metadata": {"name": format!("r{number}")}, "spec": spec})).await;
        if self.rng.one_in(2) {
            let denial = json!({"type": "Denied", "status": "True", "lastUpdateTime": "2020-01-01T00:00:00Z"});
            self.patch(&format!("{REQUESTS}/r{number}/approval"), json!({"status": {"conditions": [denial]}})).await;
        }
    }

    async fn create(&self, path: &str, body: Value) {
        self.client.send(Method::POST, path, Some(&body)).await;
    }

    async fn patch(&self, path: &str, body: Value) {
        self.client.send(Method::PATCH, path, Some(&body)).await;
    }
}
