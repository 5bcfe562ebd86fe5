//! The threads around one control plane: they follow its watches, serve its webhook, and send the histories' requests.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use serde_json::{Value, json};

use super::{
    actions::{self, delete, key_of, patch, post},
    control_plane::ControlPlane,
    guards::{WEBHOOK_LABEL, Webhook},
    history::History,
    kinds::Kind,
    kubelet::{self, SHARED_POOL},
    mirror::{Mirror, NUDGE_LABEL, history_in},
};
use crate::{
    case::Step,
    catalog::text,
    error::{Error, Result},
    http::Response,
    server::{Pace, Server, pause},
    users::ADMINISTRATOR,
};

const WORKERS: usize = 6;

/// A change of this ReplicaSet returns as its `observedGeneration`, by the same way as any controller's reaction.
const BARRIER: &str = "/apis/apps/v1/namespaces/default/replicasets/barrier";
/// The control plane is calm only if all histories together have at most so many changes in this time.
const CALM: (usize, Duration) = (3, Duration::from_millis(150));
/// A control plane that is not calm within a deadline gets another one, if it has made more changes than this.
const PROGRESS_MIN: usize = 100;

pub(super) enum Task {
    /// Perform the step with this index.
    Step(usize),
    /// Act as the kubelet.
    Tend,
    /// Make the controllers retry now what was refused.
    Nudge,
    /// Delete the workloads, so that they take no more time from other histories.
    Stop,
}

pub(super) struct Stage<'a> {
    histories: Vec<&'a History>,
    pub(super) mirrors: Vec<Mutex<Mirror>>,
    /// Each with the index of its history.
    tasks: Mutex<VecDeque<(usize, Task)>>,
    has_tasks: Condvar,
    /// The number of tasks that wait or run.
    unfinished: AtomicUsize,
    /// The number of changes in all histories that have not been stopped.
    changes: AtomicUsize,
    observed_barrier: AtomicU64,
    is_over: AtomicBool,
    /// The first error of any thread.
    error: Mutex<Option<Error>>,
}

impl<'a> Stage<'a> {
    /// Runs `direct` while the threads run, and then ends the control plane.
    pub(super) fn run(
        mut plane: ControlPlane,
        histories: Vec<&'a History>,
        direct: impl FnOnce(&Self, &mut ControlPlane) -> Result<()>,
    ) -> Result<()> {
        let webhook = &Webhook::install(&mut plane.api, &plane.pki)?;
        create_shared_objects(&mut plane.api)?;
        let stage = &Self {
            mirrors: (0..histories.len()).map(|index| Mutex::new(Mirror::new(index))).collect(),
            histories,
            tasks: Mutex::default(),
            has_tasks: Condvar::new(),
            unfinished: AtomicUsize::new(0),
            changes: AtomicUsize::new(0),
            observed_barrier: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            error: Mutex::default(),
        };

        thread::scope(|scope| {
            for kind in Kind::built_in() {
                let api = plane.api.connect();
                scope.spawn(move || stage.keep_error(stage.follow(api, &kind)));
            }
            for _ in 0..WORKERS {
                let api = plane.api.connect();
                scope.spawn(move || stage.work(api));
            }
            scope.spawn(move || {
                for socket in webhook.listener.incoming().take_while(|_| !stage.is_over.load(SeqCst)).flatten() {
                    scope.spawn(move || drop(webhook.serve(socket, |namespace| stage.webhook_rule(namespace))));
                }
            });

            let result = stage.wait_for_calm(&mut plane).and_then(|_| direct(stage, &mut plane));
            stage.is_over.store(true, SeqCst);
            drop(plane);
            webhook.wake();
            result
        })
    }

    pub(super) fn assign(&self, history: usize, task: Task) {
        self.unfinished.fetch_add(1, SeqCst);
        self.tasks.lock().push_back((history, task));
        self.has_tasks.notify_one();
    }

    /// Returns a moment at which the controllers and the kubelet had reacted to everything, and their writes had arrived.
    pub(super) fn wait_for_calm(&self, plane: &mut ControlPlane) -> Result<Instant> {
        loop {
            let before = self.changes.load(SeqCst);
            match self.look_for_calm(plane) {
                // It is slow, not stuck. That ends, since each history is stopped after so many changes.
                Err(Error::Timeout { .. }) if self.changes.load(SeqCst) - before > PROGRESS_MIN => {}
                result => return result,
            }
        }
    }

    fn look_for_calm(&self, plane: &mut ControlPlane) -> Result<Instant> {
        let mut moment = Instant::now();
        plane.api.connect().wait_until("the controllers to finish their work", |_| {
            if let Some(error) = self.error.lock().take() {
                return Err(error);
            }
            let before = self.changes.load(SeqCst);
            let is_quiet = || self.unfinished.load(SeqCst) == 0 && self.changes.load(SeqCst) - before <= CALM.0;

            moment = Instant::now();
            pause(CALM.1);
            Ok(is_quiet() && plane.has_empty_queues()? && self.pass_barrier(&mut plane.api)? && is_quiet())
        })?;
        Ok(moment)
    }

    fn pass_barrier(&self, api: &mut Server) -> Result<bool> {
        let change = json!({ "spec": { "minReadySeconds": self.observed_barrier.load(SeqCst) } });
        let Some(generation) = self.send(api, &patch(BARRIER, change))?.json()["metadata"]["generation"].as_u64()
        else {
            return Ok(false);
        };
        api.wait_until("the barrier", |_| Ok(self.observed_barrier.load(SeqCst) >= generation))?;
        Ok(true)
    }

    fn keep_error(&self, result: Result<()>) {
        if let Err(error) = result {
            self.error.lock().get_or_insert(error);
        }
    }

    fn follow(&self, mut api: Server, kind: &Kind) -> Result<()> {
        let mut version = String::new();
        while !self.is_over.load(SeqCst) {
            let query = format!("watch=true&timeoutSeconds=3600&allowWatchBookmarks=true&resourceVersion={version}");
            let request = Step::new(ADMINISTRATOR, "GET", &format!("{}?{query}", kind.collection(None)));
            let server = api.name;
            api.watch(&request, |mut event| {
                if event["object"]["code"] == 410 {
                    let body = event.to_string();
                    return self.keep_error(Err(Error::Refused {
                        server,
                        request: request.summary(),
                        code: 410,
                        body,
                    }));
                }
                if let Some(latest) = event["object"]["metadata"]["resourceVersion"].as_str() {
                    latest.clone_into(&mut version);
                    self.receive(event["object"].take(), event["type"] == "DELETED");
                }
            })?;
            pause(Duration::from_millis(50));
        }
        Ok(())
    }

    fn receive(&self, object: Value, is_deleted: bool) {
        let metadata = &object["metadata"];
        if metadata["name"] == "barrier" {
            self.observed_barrier
                .fetch_max(object["status"]["observedGeneration"].as_u64().unwrap_or_default(), SeqCst);
        }
        let Some(history) = history_in(metadata["namespace"].as_str().unwrap_or(text(&metadata["name"]))) else {
            return;
        };
        let concerns_kubelet = matches!(text(&object["kind"]), "Pod" | "Node");

        let mut mirror = self.mirrors[history].lock();
        mirror.apply(object, is_deleted);
        if mirror.is_stopped {
            return;
        }

        self.changes.fetch_add(1, SeqCst);
        if mirror.is_restless() {
            mirror.is_stopped = true;
            self.assign(history, Task::Stop);
        } else if concerns_kubelet && !mirror.awaits_kubelet {
            mirror.awaits_kubelet = true;
            self.assign(history, Task::Tend);
        }
    }

    fn webhook_rule(&self, namespace: &str) -> String {
        let Some(history) = history_in(namespace) else { return String::new() };
        let mirror = self.mirrors[history].lock();
        mirror.get("Namespace", namespace).map_or("", |it| text(&it["metadata"]["labels"][WEBHOOK_LABEL])).to_owned()
    }

    fn work(&self, mut api: Server) {
        while !self.is_over.load(SeqCst) {
            let mut tasks = self.tasks.lock();
            let Some((history, task)) = tasks.pop_front() else {
                self.has_tasks.wait_for(&mut tasks, Duration::from_millis(200));
                continue;
            };
            drop(tasks);

            self.keep_error(self.perform(&mut api, history, &task));
            self.unfinished.fetch_sub(1, SeqCst);
        }
    }

    fn perform(&self, api: &mut Server, history: usize, task: &Task) -> Result<()> {
        let mirror = &self.mirrors[history];
        let requests = match task {
            Task::Step(step) => return self.perform_step(api, history, *step),
            Task::Tend => kubelet::tend(&mut mirror.lock()),
            Task::Stop => mirror.lock().controlled_paths().map(|path| delete(&path, json!({}))).collect(),
            Task::Nudge => {
                let change = json!({ "metadata": { "labels": { NUDGE_LABEL: rand::random::<u32>().to_string() } } });
                mirror.lock().controlled_paths().map(|path| patch(&path, change.clone())).collect()
            }
        };

        // A conflict means that the object has changed, which brings another task.
        requests.iter().try_for_each(|request| self.send(api, request).map(drop))
    }

    fn perform_step(&self, api: &mut Server, index: usize, step: usize) -> Result<()> {
        let history = self.histories[index];
        let mirror = &self.mirrors[index];
        let send = |api: &mut Server, request: &Step| {
            let response = self.send(api, request)?;
            let created = response.json();
            if response.code == 201 && created["metadata"]["uid"].is_string() {
                let key = key_of(&created["kind"], &created["metadata"]["name"]);
                mirror.lock().uids.insert(key, created["metadata"]["uid"].clone());
            }
            Ok::<_, Error>(if response.is_success() { 200 } else { response.code })
        };

        if step == 0 {
            let namespace = mirror.lock().namespace.clone();
            send(api, &post("/api/v1/namespaces", json!({ "metadata": { "name": namespace } })))?;
            let account = json!({ "metadata": { "name": "default" } });
            send(api, &post(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), account))?;
        }
        for action in &history.steps[step] {
            let Some(request) = actions::request(&mirror.lock(), history, action) else { continue };
            let code = send(api, &request)?;
            mirror.lock().responses.push(code);
        }
        Ok(())
    }

    /// Repeats a request for which the server is unavailable, as it may be during a change of leader.
    fn send(&self, api: &mut Server, request: &Step) -> Result<Response> {
        let mut response = Response::default();
        api.wait_until(&request.summary(), |api| {
            response = api.send(request, Pace::Fast)?;
            Ok(!matches!(response.code, 0 | 503 | 504) || self.is_over.load(SeqCst))
        })?;
        Ok(response)
    }
}

fn create_shared_objects(api: &mut Server) -> Result<()> {
    for suffix in ["a", "b"] {
        api.require(&post("/api/v1/nodes", kubelet::node(SHARED_POOL, suffix)))?;
    }

    let labels = json!({ "app": "barrier" });
    let template =
        json!({ "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "c", "image": "none" }] } });
    let spec = json!({ "replicas": 0, "selector": { "matchLabels": labels }, "template": template });
    let barrier =
        post(BARRIER.trim_end_matches("/barrier"), json!({ "metadata": { "name": "barrier" }, "spec": spec }));
    api.wait_until("the default namespace", |api| Ok(api.send(&barrier, Pace::Fast)?.is_success()))
}
