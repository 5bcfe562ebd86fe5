//! The ReplicaSet controller against a server that does something to each new pod.

use std::convert::Infallible;

use client::SourceEvent;
use client::source::wire::stored_object;
use kube::client::Body;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CONFIG_MAPS, PODS};
use crate::framework::plan::Action;
use crate::replica_set;
use crate::testing::{parse_item, see};

const WEB: &str = "replicasets a/web";

#[derive(Default)]
struct Server {
    pods: Vec<Value>,
    patches: Vec<Value>,
    warnings: Vec<String>,
    revision: u64,
}

struct World {
    caches: Caches,
    queue: WorkQueue<Item>,
    server: Arc<Mutex<Server>>,
}

impl World {
    fn start(controller: &'static Controller, admit: fn(&mut Value)) -> Self {
        let caches = crate::testing::caches("");
        let server = Arc::new(Mutex::new(Server { revision: 100, ..Server::default() }));
        let shared = (caches.clone(), server.clone());
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let (caches, server) = shared.clone();
            async move {
                let (parts, body) = request.into_parts();
                let mut body: Value = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                let mut server = server.lock();
                if parts.uri.path().ends_with("/pods") {
                    server.revision += 1;
                    body["metadata"]["resourceVersion"] = server.revision.to_string().into();
                    body["metadata"]["uid"] = body["metadata"]["name"].clone();
                    body["kind"] = "Pod".into();
                    admit(&mut body);
                    see(&caches, body.clone());
                    server.pods.push(body.clone());
                } else if body["type"] == "Warning" {
                    server.warnings.push(format!("{} {}", body["reason"], body["message"]));
                } else if parts.uri.path().ends_with("/guarded") {
                    let status = json!({"code": 403, "reason": "Forbidden", "message": "a policy says no"});
                    let body = Body::from(status.to_string().into_bytes());
                    return Ok(http::Response::builder().status(403).body(body).unwrap());
                } else if !parts.uri.path().contains("/events") {
                    server.patches.push(std::mem::replace(&mut body, json!({})));
                }
                Ok::<_, Infallible>(http::Response::new(Body::from(body.to_string().into_bytes())))
            }
        });

        let client = kube::Client::new(service, "default");
        let acting = Acting { caches: caches.clone(), ..Acting::with_client(client.clone()) };
        let (recorder, writer) = EventRecorder::new("test", "host");
        let queue = queue(controller);
        tokio::spawn(writer.run(client, CancellationToken::new()));
        let runner = Runner::new(controller, Arc::new(acting), queue.clone(), recorder);
        tokio::spawn(async move { runner.work().await });
        Self { caches, queue, server }
    }

    fn scale(&self, replicas: u32, generation: u32) {
        let labels = json!({"app": "web"});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let mut metadata = json!({"name": "web", "namespace": "a", "uid": "r1", "generation": generation});
        metadata["resourceVersion"] = generation.to_string().into();
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        see(&self.caches, json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec}));
    }

    /// Wakes the key ten times a second. Returns how many pods have been created in all.
    async fn run(&self, seconds: u32) -> usize {
        for _ in 0..seconds * 10 {
            self.queue.add(parse_item(WEB));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.server.lock().pods.len()
    }

    fn delete_pods(&self) {
        for pod in &self.server.lock().pods {
            let object = stored_object(&pod.to_string()).unwrap();
            self.caches.of(&PODS).apply(SourceEvent::Deleted(Arc::new(object), 1000));
        }
    }

    fn release_newest_pod(&self) {
        let mut server = self.server.lock();
        server.revision += 1;
        let mut pod = server.pods.last().unwrap().clone();
        pod["metadata"]["resourceVersion"] = server.revision.to_string().into();
        pod["metadata"]["labels"] = json!({});
        pod["metadata"]["ownerReferences"] = json!([]);
        see(&self.caches, pod);
    }

    fn has_warned(&self, text: &str) -> bool {
        self.server.lock().warnings.iter().any(|warning| warning.contains("CreateBackOff") && warning.contains(text))
    }
}

fn become_ready(pod: &mut Value) {
    pod["status"] = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
}

#[tokio::test(start_paused = true)]
async fn pods_that_fail_at_once_are_replaced_ever_more_slowly_until_the_spec_changes() {
    let world = World::start(&replica_set::CONTROLLER, |pod| pod["status"] = json!({"phase": "Failed"}));
    world.scale(1, 1);
    let at_first = world.run(64).await;
    assert_eq!(at_first, 12 + 5, "twelve at once, and one after 2, 4, 8, 16 and 30 s each");
    assert_eq!(world.run(60).await, at_first + 2);
    assert!(world.has_warned("Backing off"));
    assert!(world.server.lock().patches.iter().any(|patch| patch.to_string().contains("ReplicaFailure")));

    world.scale(1, 2);
    assert!(world.run(3).await > at_first + 10);
}

#[tokio::test(start_paused = true)]
async fn pods_that_leave_their_owner_are_not_made_without_end() {
    let world = World::start(&replica_set::CONTROLLER, |pod| {
        pod["metadata"]["labels"] = json!({});
        pod["metadata"]["ownerReferences"] = json!([]);
    });
    world.scale(2, 1);
    assert_eq!(world.run(200).await, 20);
    assert!(world.has_warned("Stopped creating pods"));

    world.delete_pods();
    assert!(world.run(40).await > 20);
}

#[tokio::test(start_paused = true)]
async fn ready_pods_may_leave_only_by_a_later_change_of_their_labels() {
    let never_selected: fn(&mut Value) = |pod| {
        become_ready(pod);
        pod["metadata"]["labels"] = json!({});
    };
    for (admit, expected) in [(never_selected, 10), (become_ready, 20)] {
        let world = World::start(&replica_set::CONTROLLER, admit);
        world.scale(1, 1);
        for _ in 0..20 {
            world.run(2).await;
            world.release_newest_pod();
        }
        assert_eq!(world.server.lock().pods.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn pods_that_were_ready_are_replaced_at_once_however_often() {
    let world = World::start(&replica_set::CONTROLLER, become_ready);
    world.scale(3, 1);
    for round in 1..=20 {
        assert_eq!(world.run(2).await, 3 * round);
        world.delete_pods();
    }
    assert!(world.server.lock().warnings.is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_a_write_that_is_repeated_unchanged_is_slowed() {
    fn patch(context: &Context<'_>, data: u64) -> Plan {
        let patch = json!({"metadata": {"resourceVersion": context.seed.to_string()}, "data": data});
        Plan::from(Action::patch(CONFIG_MAPS, Key::new("a", "settings"), patch))
    }
    static UNDONE: Controller =
        Controller { reconcile: |context, _| Some(patch(context, 1)), ..replica_set::CONTROLLER };
    static CHANGING: Controller =
        Controller { reconcile: |context, _| Some(patch(context, context.seed)), ..replica_set::CONTROLLER };

    for (controller, expected) in [(&UNDONE, 19..=20), (&CHANGING, 100..=100)] {
        let world = World::start(controller, |_| {});
        world.run(10).await;
        let patches = world.server.lock().patches.len();
        assert!(expected.contains(&patches), "{patches}");
    }
}

#[tokio::test(start_paused = true)]
async fn ready_pods_that_are_taken_out_by_hand_are_always_replaced() {
    let world = World::start(&replica_set::CONTROLLER, become_ready);
    world.scale(1, 1);
    for round in 1..=15 {
        assert_eq!(world.run(2).await, round);
        let mut server = world.server.lock();
        server.revision += 1;
        let mut pod = server.pods.last().unwrap().clone();
        pod["metadata"]["resourceVersion"] = server.revision.to_string().into();
        pod["metadata"]["labels"] = json!({});
        pod["metadata"]["ownerReferences"] = json!([]);
        see(&world.caches, pod);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_gets_a_warning_even_if_the_planner_names_none() {
    static SILENT: Controller = Controller {
        reconcile: |_, _| Some(Plan::from(Action::patch(CONFIG_MAPS, Key::new("a", "guarded"), json!({})))),
        ..replica_set::CONTROLLER
    };
    let world = World::start(&SILENT, |_| {});
    world.scale(1, 1);
    world.run(2).await;
    assert_eq!(world.server.lock().warnings.first().unwrap(), r#""FailedUpdate" "a policy says no""#);
}
