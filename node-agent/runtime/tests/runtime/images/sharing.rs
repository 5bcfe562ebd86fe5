//! Stores that share images, joined by function calls in place of a master and a network.

use std::{
    collections::{BTreeMap, HashSet},
    fs,
    os::unix::fs::MetadataExt,
    path::PathBuf,
    sync::Arc,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use kontiki_api::image_sharing::{Claim, Findings, Kind, Peer, Question, Survey, Want};
use node_agent_runtime::image::{
    CredentialProviders, Error, Images,
    PullPolicy::{self, Always, IfNotPresent, Never},
    PullSecret, Pulled,
    peers::{Content, Peers},
};
use parking_lot::Mutex;
use serde_json::json;

use super::{
    archive, hex, image,
    model::{Model, directory, mark, open},
};
use crate::harness::TIMEOUT;

/// The nodes that run, by number. The last is the coordinator.
type Running = Arc<Mutex<BTreeMap<usize, Images>>>;

#[derive(Debug)]
struct Link {
    own: usize,
    running: Running,
}

impl Link {
    async fn find(&self, survey: &Survey) -> Result<Findings, String> {
        let (running, own, mut findings) = (self.running.lock().clone(), self.own.to_string(), Findings::default());
        let coordinator = running.values().next_back().ok_or("no master responds")?;
        if let Some(claim) = survey.claim.clone() {
            let leaders = coordinator.claim(Claim { node: own.clone(), ..claim });
            if !leaders.contains(&own) {
                findings.leaders = leaders.into_iter().map(|name| Peer { name, ..Peer::default() }).collect();
            }
        }
        for (number, images) in &running {
            let name = number.to_string();
            if name != own && !survey.skip.contains(&name) {
                let mut answer = images.answer(survey.question.clone()).await;
                answer.fingerprints.retain(|fingerprint| survey.fingerprints.contains(fingerprint));
                findings.answers.push((Peer { name, ..Peer::default() }, answer));
            }
        }
        Ok(findings)
    }
}

impl Peers for Link {
    fn survey<'a>(&'a self, survey: &'a Survey) -> BoxFuture<'a, Result<Findings, String>> {
        self.find(survey).boxed()
    }

    fn fetch<'a>(&'a self, peer: &'a mut Peer, want: &'a Want) -> BoxFuture<'a, Result<Content, String>> {
        let holder = self.running.lock().get(&peer.name.parse::<usize>().unwrap()).cloned();
        Box::pin(async move {
            match holder {
                Some(holder) => Ok(holder.content(want).await),
                None => Err("it is down".to_owned()),
            }
        })
    }
}

struct Nodes {
    all: Vec<Images>,
    running: Running,
    dir: tempfile::TempDir,
}

impl Nodes {
    async fn start(count: usize) -> Self {
        let mut nodes = Self { all: Vec::new(), running: Running::default(), dir: directory() };
        for own in 0..count {
            let link: Arc<dyn Peers> = Arc::new(Link { own, running: Arc::clone(&nodes.running) });
            let images = open(&nodes.path(own, ""), |settings| settings.peers = Some(link)).await.unwrap();
            nodes.running.lock().insert(own, images.clone());
            nodes.all.push(images);
        }
        nodes
    }

    fn path(&self, node: usize, below: &str) -> PathBuf {
        self.dir.path().join(node.to_string()).join(below)
    }

    fn import(&self, node: usize, mark: &str, name: &str) {
        fs::create_dir_all(self.path(node, "archives")).unwrap();
        fs::write(self.path(node, "archives/new"), archive(b"tool", mark, name)).unwrap();
        fs::rename(self.path(node, "archives/new"), self.path(node, "archives/app.tar")).unwrap();
    }

    fn withdraw(&self, node: usize) {
        fs::remove_file(self.path(node, "archives/app.tar")).unwrap();
    }

    fn configure(&self, node: usize, registries: &str) {
        fs::write(self.path(node, "registries.yaml"), registries).unwrap();
    }

    async fn pull(&self, node: usize, name: &str) -> Result<Pulled, Error> {
        self.all[node].pull(name, IfNotPresent, &[]).await
    }

    async fn mark(&self, node: usize, name: &str, policy: PullPolicy) -> String {
        mark(self.all[node].ensure(name, policy, &[]).await)
    }
}

async fn stop(model: Model) {
    let host = model.host.clone();
    drop(model);
    let is_closed = async || tokio::net::TcpStream::connect(&host).await.err().ok_or("it still listens");
    testing::eventually(TIMEOUT, is_closed).await;
}

#[tokio::test]
async fn nodes_that_start_together_fetch_each_layer_at_most_twice_and_manifests_from_each_other() {
    let (model, nodes) = (Model::start().await, Nodes::start(6).await);
    model.push("1", "first", "linux");
    let name = |tag: &str| format!("{}/app:{tag}", model.host);
    let first = name("1");
    assert_eq!(join_all((0..5).map(|node| nodes.mark(node, &first, Always))).await, ["first"; 5]);
    let requests = model.requests();
    let count = |wanted: &String| requests.iter().filter(|request| *request == wanted).count();
    assert!(requests.iter().all(|request| request.starts_with("HEAD") || count(request) <= 2), "{requests:?}");
    // Another image, whose lower layer the others have.
    model.push("2", "second", "linux");
    let pulled = nodes.pull(5, &name("2")).await.unwrap();
    assert_eq!(pulled.sources, ["node 0", "the registry"]);
    assert_eq!(model.requests().iter().filter(|request| request.contains("/blobs/")).count(), 2);
    assert_eq!(nodes.pull(0, &name("2")).await.unwrap().sources, ["node 5"]);
    assert_eq!(model.requests(), ["HEAD /v2/app/manifests/2"]);
}

#[tokio::test]
async fn a_leader_that_dies_is_replaced() {
    let (model, nodes) = (Model::start().await, Nodes::start(3).await);
    let digest = model.push("1", "first", "linux");
    let repository = format!("{}/app", model.host);
    nodes.all[2].claim(Claim { repository, digest, node: "0".to_owned(), failed: Vec::new(), is_slow: false });
    nodes.running.lock().remove(&0);
    assert_eq!(nodes.pull(1, &format!("{}/app:1", model.host)).await.unwrap().sources, ["the registry"]);
}

#[tokio::test]
async fn a_leader_that_stalls_gets_a_second_one() {
    let (model, nodes) = (Model::start().await, Nodes::start(2).await);
    model.push("1", "first", "linux");
    let (host, name) = (&model.host, format!("{}/app:1", model.host));
    nodes.configure(0, &format!("mirrors: {{'{host}': {{endpoint: ['http://{host}/v2/stalls']}}}}"));
    let follow = async {
        let downloads = || model.requests().iter().any(|request| request.contains("/blobs/"));
        testing::eventually(TIMEOUT, async || downloads().then_some(()).ok_or("no download")).await;
        nodes.pull(1, &name).await.unwrap()
    };
    tokio::select! {
        _ = nodes.pull(0, &name) => panic!("it was to stall"),
        pulled = follow => assert_eq!(pulled.sources, ["node 0", "the registry"]),
    }
}

#[tokio::test]
async fn other_nodes_stand_in_for_a_registry_that_is_down_but_not_for_one_that_refuses() {
    let (model, nodes) = (Model::start().await, Nodes::start(3).await);
    let digest = model.push("1", "old", "linux");
    let (name, pinned) = (format!("{}/app:1", model.host), format!("{}/app@{digest}", model.host));
    let (private, right) = (format!("{}/private:1", model.host), model.credential("made-up"));
    let wrong = model.credential("wrong");
    let secret = |uid: &str, credential| [PullSecret { uid: Some(uid.to_owned()), credential }];
    nodes.pull(0, &name).await.unwrap();
    nodes.all[0].pull(&private, IfNotPresent, &secret("a", right.clone())).await.unwrap();
    let error = nodes.all[1].pull(&private, IfNotPresent, &secret("a", wrong.clone())).await.unwrap_err();
    assert!(error.to_string().contains("denied"), "{error}");
    stop(model).await;

    for policy in [Always, Never] {
        assert!(nodes.all[1].ensure(&name, policy, &[]).await.is_err(), "{policy:?}");
    }
    assert_eq!(nodes.mark(1, &name, IfNotPresent).await, "old");
    assert_eq!(nodes.mark(2, &pinned, IfNotPresent).await, "old");
    for secrets in [&[][..], &secret("b", wrong)] {
        let error = nodes.all[1].pull(&private, IfNotPresent, secrets).await.unwrap_err();
        assert!(error.to_string().contains("only for pods with a pull secret"), "{error}");
    }
    nodes.all[1].pull(&private, IfNotPresent, &secret("c", right)).await.unwrap();
    assert!(nodes.all[1].ensure(&private, IfNotPresent, &[]).await.is_err(), "the copy is private too");
}

#[tokio::test]
async fn a_wrong_layer_is_refused_and_its_node_named() {
    let (model, nodes) = (Model::start().await, Nodes::start(4).await);
    model.push("1", "right", "linux");
    let name = format!("{}/app:1", model.host);
    fs::write(nodes.pull(0, &name).await.unwrap().image.layers[1].join("mark"), "wrong").unwrap();
    let pulled = nodes.pull(1, &name).await.unwrap();
    assert!(pulled.warnings[0].contains("node 0 sent a wrong layer for sha256:"), "{pulled:?}");
    assert_eq!(pulled.sources, ["node 0", "the registry"]);
    stop(model).await;
    assert_eq!(nodes.mark(2, &name, IfNotPresent).await, "right");
    nodes.running.lock().retain(|node, _| *node == 0);
    assert!(nodes.pull(3, &name).await.unwrap_err().to_string().contains("node 0 sent a wrong layer"));
}

#[tokio::test]
async fn an_import_reaches_other_nodes_whether_its_registry_refuses_or_is_silent() {
    let (model, nodes) = (Model::start().await, Nodes::start(2).await);
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let name = format!("{}/app:1", silent.local_addr().unwrap());
    nodes.import(0, "silent", &name);
    let ensured = tokio::time::timeout(std::time::Duration::from_secs(25), nodes.mark(1, &name, IfNotPresent));
    assert_eq!(ensured.await.expect("it does not wait for the registry's deadline"), "silent");

    let name = format!("{}/absent:latest", model.host);
    for version in ["one", "two"] {
        nodes.import(0, version, &name);
        assert_eq!(nodes.mark(1, &name, Always).await, version);
    }
    nodes.running.lock().clear();
    assert_eq!(nodes.mark(1, &name, Always).await, "two", "containers restart without masters");
}

#[tokio::test]
async fn an_import_of_an_earlier_release_is_read_again_and_collection_leaves_nothing() {
    let (model, nodes) = (Model::start().await, Nodes::start(2).await);
    let name = format!("{}/absent:1", model.host);
    nodes.import(0, "old", &name);
    for layer in &nodes.all[0].get(&name).await.unwrap().unwrap().layers {
        for file in ["tar-files", "tar-rest"] {
            fs::remove_file(layer.with_file_name(file)).unwrap();
        }
    }
    assert_eq!(nodes.mark(1, &name, IfNotPresent).await, "old");
    model.push("1", "pulled", "linux");
    nodes.pull(1, &format!("{}/app:1", model.host)).await.unwrap();
    open(&nodes.path(1, ""), |_| {}).await.unwrap().collect(&HashSet::new()).await.unwrap();
    let left = ["images/blobs/sha256", "images/snapshots"].map(|it| fs::read_dir(nodes.path(1, it)).unwrap().count());
    assert_eq!(left, [2, 1], "only the demo stays");
}

#[tokio::test]
async fn parts_of_a_private_or_imported_image_go_only_to_its_own_repository() {
    let (model, own, nodes) = (Model::start().await, Model::start().await, Nodes::start(2).await);
    let (digest, right) = (model.push("1", "secret", "linux"), [model.credential("made-up")]);
    let private = format!("{}/private:1", model.host);
    nodes.all[0].ensure(&private, IfNotPresent, &right).await.unwrap();
    nodes.import(0, "imported", "r.test/imported:1");
    nodes.all[0].get("r.test/imported:1").await.unwrap().unwrap();
    own.pretend(&digest);
    let error = nodes.pull(1, &format!("{}/app@{digest}", own.host)).await.unwrap_err();
    assert!(error.to_string().contains("digest mismatch"), "{error}");
    for content in ["secret", "imported"] {
        let (layers, config) = image(b"tool", content);
        let layers: Vec<_> = layers.iter().map(|it| json!({"digest": format!("sha256:{}", hex(it))})).collect();
        let manifest = json!({"schemaVersion": 2, "config": {"digest": own.put(&config)}, "layers": layers});
        let name = format!("{}/app@{}", own.host, own.put(manifest.to_string().as_bytes()));
        let error = nodes.pull(1, &name).await.unwrap_err();
        assert!(error.to_string().contains("not found"), "{error}");
    }
    let base = format!("sha256:{}", hex(&image(b"tool", "").0[0]));
    for (kind, part) in [(Kind::Blob, &digest), (Kind::Layer, &base)] {
        for (repository, is_sent) in [(format!("{}/app", own.host), false), (format!("{}/private", model.host), true)] {
            let want = Want { kind, digest: part.clone(), image: digest.clone(), repository };
            assert_eq!(matches!(nodes.all[0].content(&want).await, Content::Pieces(_)), is_sent, "{want:?}");
        }
    }
    // A public image's layers go to any repository.
    model.push("2", "public", "linux");
    own.push("2", "other", "linux");
    nodes.pull(0, &format!("{}/app:2", model.host)).await.unwrap();
    assert_eq!(nodes.pull(1, &format!("{}/app:2", own.host)).await.unwrap().sources, ["node 0", "the registry"]);
}

#[tokio::test]
async fn what_a_nodes_credentials_have_pulled_goes_only_to_nodes_with_credentials() {
    let (model, nodes) = (Model::start().await, Nodes::start(3).await);
    model.push("1", "secret", "linux");
    let name = format!("{}/private:1", model.host);
    for node in [0, 1] {
        nodes.configure(
            node,
            &format!("configs: {{'{}': {{auth: {{username: tester, password: made-up}}}}}}", model.host),
        );
    }
    nodes.pull(0, &name).await.unwrap();
    stop(model).await;
    assert_eq!(nodes.mark(1, &name, IfNotPresent).await, "secret");
    assert_eq!(nodes.mark(1, &name, Never).await, "secret", "containers restart with the copy");
    let error = nodes.pull(2, &name).await.unwrap_err();
    assert!(error.to_string().contains("nodes that have some in registries.yaml"), "{error}");
}

#[tokio::test]
async fn a_credential_providers_password_is_the_nodes_own() {
    let (model, mut nodes) = (Model::start().await, Nodes::start(3).await);
    model.push("1", "secret", "linux");
    let (name, version) = (format!("{}/private:1", model.host), "credentialprovider.kubelet.k8s.io/v1");
    let auth = BTreeMap::from([(model.host.clone(), json!({"username": "tester", "password": "made-up"}))]);
    let response =
        json!({"apiVersion": version, "kind": "CredentialProviderResponse", "cacheKeyType": "Registry", "auth": auth});
    for (own, script) in [(0, format!("echo '{response}'")), (1, "exit 3".to_owned())] {
        let provider = json!({
            "name": "sh", "args": ["-c", script], "apiVersion": version, "matchImages": [model.host],
            "defaultCacheDuration": "1m",
        });
        let config = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [provider]});
        let file = nodes.path(own, "providers.json");
        fs::write(&file, config.to_string()).unwrap();
        let providers = Arc::new(CredentialProviders::load(&file, "/bin".as_ref()).unwrap());
        let link: Arc<dyn Peers> = Arc::new(Link { own, running: Arc::clone(&nodes.running) });
        let dir = nodes.path(own, "");
        let opened = open(&dir, |it| (it.peers, it.credential_providers) = (Some(link), Some(providers))).await;
        nodes.all[own] = opened.unwrap();
        nodes.running.lock().insert(own, nodes.all[own].clone());
    }
    assert_eq!(nodes.mark(0, &name, IfNotPresent).await, "secret");
    assert_eq!(nodes.mark(0, &name, Never).await, "secret", "every pod of the node may use it");
    let error = nodes.pull(1, &name).await.unwrap_err().to_string();
    assert!(error.contains("the credential provider sh failed (exit status: 3)"), "{error}");
    stop(model).await;
    assert_eq!(nodes.mark(1, &name, IfNotPresent).await, "secret");
    let error = nodes.pull(2, &name).await.unwrap_err().to_string();
    assert!(error.contains("from a credential provider"), "{error}");
}

#[tokio::test]
async fn copies_stand_in_for_a_dead_importer_but_not_for_a_deleted_archive() {
    let (model, nodes) = (Model::start().await, Nodes::start(3).await);
    let name = format!("{}/absent:1", model.host);
    nodes.import(0, "imported", &name);
    assert_eq!(nodes.mark(1, &name, IfNotPresent).await, "imported");
    nodes.withdraw(0);
    assert!(nodes.pull(2, &name).await.is_err());
    nodes.running.lock().remove(&0);
    assert_eq!(nodes.pull(2, &name).await.unwrap().sources, ["node 1"]);
}

#[tokio::test]
async fn no_import_takes_the_place_of_a_pulled_image() {
    let (model, nodes) = (Model::start().await, Nodes::start(3).await);
    model.push("latest", "pulled", "linux");
    let name = format!("{}/private:latest", model.host);
    nodes.all[1].ensure(&name, Always, &[model.credential("made-up")]).await.unwrap();
    nodes.import(0, "imported", &name);
    for node in [1, 2] {
        let error = nodes.all[node].ensure(&name, Always, &[]).await.unwrap_err();
        assert!(error.to_string().contains("a node has pulled this name"), "{error}");
    }
    assert_eq!(nodes.mark(0, &name, Always).await, "imported", "on the node that has the archive");
}

#[tokio::test]
async fn a_later_import_of_latest_wins_over_a_nodes_own_until_it_is_withdrawn() {
    let model = Model::start().await;
    later_import_wins("localhost/app:latest".to_owned(), false).await;
    later_import_wins(format!("{}/absent:latest", model.host), true).await;
}

async fn later_import_wins(name: String, asks_registry: bool) {
    let nodes = Nodes::start(2).await;
    nodes.import(0, "first", &name);
    assert_eq!(nodes.all[0].ensure(&name, Always, &[]).await.unwrap().pulled.is_some(), asks_registry);
    // The times of files advance in ticks.
    let changed = |node: usize| {
        let file = fs::metadata(nodes.path(node, "archives/app.tar")).unwrap();
        (file.ctime(), file.ctime_nsec())
    };
    let is_later = async || {
        nodes.import(1, "second", &name);
        (changed(1) > changed(0)).then_some(()).ok_or("the time is the same")
    };
    testing::eventually(TIMEOUT, is_later).await;
    assert_eq!(nodes.mark(0, &name, IfNotPresent).await, "first");
    for node in [0, 1] {
        assert_eq!(nodes.mark(node, &name, Always).await, "second");
    }
    nodes.withdraw(1);
    assert_eq!(nodes.mark(0, &name, Always).await, "first");
}

#[tokio::test]
async fn layers_of_an_earlier_release_are_used_and_not_offered() {
    let (model, nodes) = (Model::start().await, Nodes::start(2).await);
    let name = |tag: &str| format!("{}/app:{tag}", model.host);
    let downloads = || model.requests().iter().filter(|request| request.contains("/blobs/")).count();
    model.push("1", "first", "linux");
    model.push("2", "second", "linux");
    let base = nodes.pull(0, &name("1")).await.unwrap().image.layers[0].clone();
    for file in ["tar-files", "tar-rest"] {
        fs::remove_file(base.with_file_name(file)).unwrap();
    }
    assert_eq!(downloads(), 3);
    nodes.pull(0, &name("2")).await.unwrap();
    assert_eq!(downloads(), 2, "the configuration and the upper layer");
    let answer = nodes.all[0].answer(Question::Name(name("2"))).await;
    assert!(answer.offer.is_none() && answer.has_pulled, "{answer:?}");
    let digest = model.push("2", "second", "linux");
    let question = Question::Parts { repository: format!("{}/app", model.host), parts: vec![digest] };
    assert!(nodes.all[0].answer(question).await.parts.is_empty());
    assert_eq!(nodes.mark(1, &name("2"), IfNotPresent).await, "second");
}
