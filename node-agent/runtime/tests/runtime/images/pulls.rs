//! Registry requests, access to private images, and pull failures.

use std::{
    collections::HashSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use node_agent_runtime::image::{
    Credential,
    PullPolicy::{Always, IfNotPresent, Never},
};

use serde_json::{Value, json};

use super::{
    Registry, image,
    model::{Model, directory, mark, open},
};
use crate::harness::TIMEOUT;

#[tokio::test]
async fn a_cached_image_costs_one_head_and_is_found_by_digest() {
    let dir = directory();
    let (model, images) = (Model::start().await, open(dir.path(), |_| {}).await.unwrap());
    let digest = model.push("1", "first", "linux");
    let (name, pinned) = (format!("{}/app:1", model.host), format!("{}/app@{digest}", model.host));
    assert_eq!(images.ensure(&name, Always, &[]).await.unwrap().image.repo_digest.as_ref(), Some(&pinned));
    model.requests();
    assert_eq!(mark(images.ensure(&name, Always, &[]).await), "first");
    assert_eq!(model.requests(), ["HEAD /v2/app/manifests/1"]);
    model.push("1", "second", "linux");
    assert_eq!(mark(images.ensure(&name, Always, &[]).await), "second");
    // A container runs on the image that has lost its tag, and the agent restarts.
    let images = open(dir.path(), |_| {}).await.unwrap();
    images.collect(&HashSet::from([pinned.clone()])).await.unwrap();
    assert_eq!(mark(images.ensure(&pinned, Never, &[]).await), "first");
    assert!(images.get(&name).await.unwrap().is_none());
}

#[tokio::test]
async fn an_index_has_the_last_word_on_the_platform() {
    let dir = directory();
    let (model, images) = (Model::start().await, open(dir.path(), |_| {}).await.unwrap());
    let put = |bytes: &[u8]| json!({"digest": model.put(bytes), "size": bytes.len()});
    let manifest = |os: &str| {
        let (layers, config) = image(b"tool", "cross-built");
        let mut config: Value = serde_json::from_slice(&config).unwrap();
        (config["os"], config["architecture"]) = (os.into(), "s390x".into());
        let layers: Vec<_> = layers.iter().map(|layer| put(layer)).collect();
        put(json!({"config": put(config.to_string().as_bytes()), "layers": layers}).to_string().as_bytes())
    };
    let index = |architecture: Option<&str>| {
        let mut entry = manifest("linux");
        entry["platform"] = json!(architecture.map(|it| json!({"os": "linux", "architecture": it})));
        put(json!({"manifests": [entry]}).to_string().as_bytes())
    };
    let pull = async |named: Value| {
        let name = format!("{}/app@{}", model.host, named["digest"].as_str().unwrap());
        images.pull(&name, Always, &[]).await.map(|pulled| pulled.other_platform).map_err(|error| error.to_string())
    };
    for architecture in if cfg!(target_arch = "aarch64") { ["arm64", "arm"] } else { ["amd64", "386"] } {
        assert_eq!(pull(index(Some(architecture))).await, Ok(None));
    }
    assert!(pull(index(None)).await.unwrap_err().contains("it is for linux/s390x"));
    assert!(pull(manifest("linux")).await.unwrap().unwrap().contains("it is for linux/s390x"));
    assert!(pull(manifest("windows")).await.unwrap_err().contains("it is for windows/s390x"));
}

#[tokio::test]
async fn a_registry_may_redirect_to_another_one() {
    let dir = directory();
    let (model, images) = (Model::start().await, open(dir.path(), |_| {}).await.unwrap());
    model.push("1", "moved", "linux");
    assert_eq!(mark(images.ensure(&format!("{}:1", model.vanity()), Always, &[]).await), "moved");
}

#[tokio::test]
async fn a_cached_private_image_needs_a_secret_that_gives_access() {
    let dir = directory();
    let (model, images) = (Model::start().await, open(dir.path(), |_| {}).await.unwrap());
    let digest = model.push("1", "secret", "linux");
    let (name, pinned) = (format!("{}/private:1", model.host), format!("{}/private@{digest}", model.host));
    let (wrong, right) = ([model.credential("wrong")], [model.credential("made-up")]);
    assert_eq!(mark(images.ensure(&name, IfNotPresent, &[wrong.clone(), right.clone()].concat()).await), "secret");
    let images = open(dir.path(), |_| {}).await.unwrap();
    let elsewhere = [Credential { registry: "other.test".to_owned(), ..right[0].clone() }];
    for name in [&name, &pinned] {
        for credentials in [&[][..], &wrong, &elsewhere] {
            for (policy, reason) in
                [(IfNotPresent, "ErrImagePull"), (Always, "ErrImagePull"), (Never, "ErrImageNeverPull")]
            {
                assert_eq!(images.ensure(name, policy, credentials).await.unwrap_err().reason(), reason);
            }
        }
        assert_eq!(mark(images.ensure(name, Never, &right).await), "secret");
    }
    assert!(!fs::read_to_string(dir.path().join("images/index.json")).unwrap().contains("made-up"));
    // A public image that happened to be pulled with a secret is verified once.
    let public = format!("{}/app:1", model.host);
    images.ensure(&public, IfNotPresent, &right).await.unwrap();
    assert!(images.ensure(&public, IfNotPresent, &[]).await.unwrap().pulled.is_some());
    images.ensure(&public, Always, &right).await.unwrap();
    assert!(images.ensure(&public, IfNotPresent, &[]).await.unwrap().pulled.is_none());
    let lenient = open(dir.path(), |settings| settings.verify_credentials = false).await.unwrap();
    assert_eq!(mark(lenient.ensure(&name, Never, &[]).await), "secret");
}

#[tokio::test]
async fn mirrors_are_tried_in_order_and_the_file_is_read_at_every_pull() {
    let dir = directory();
    let (mirror, origin) = (Model::start().await, Model::start().await);
    let images = open(dir.path(), |_| {}).await.unwrap();
    mirror.push("1", "mirror", "linux");
    origin.push("1", "origin", "linux");
    origin.push("2", "origin", "linux");
    let (file, host) = (dir.path().join("registries.yaml"), &mirror.host);
    let text = format!(
        r#"
mirrors:
  "*":
    endpoint: ["http://{host}/v2/limited", "http://{host}/v2/corrupt", "http://{host}"]
    rewrite: {{"^team/(.*)": "private/$1"}}
configs:
  "{host}": {{auth: {{username: tester, password: made-up}}}}"#
    );
    fs::write(&file, text).unwrap();
    let name = |tag: &str| format!("{}/team/app:{tag}", origin.host);
    assert_eq!(mark(images.ensure(&name("1"), Always, &[]).await), "mirror");
    let head = format!("HEAD /v2/private/app/manifests/1?ns={}", origin.host.replace(':', "%3A"));
    assert!(mirror.requests().contains(&head) && origin.requests().is_empty());
    assert_eq!(mark(images.ensure(&name("1"), Never, &[]).await), "mirror", "the node's credentials serve all pods");
    let strict = open(dir.path(), |settings| settings.default_endpoint = false).await.unwrap();
    let error = strict.ensure(&name("2"), Always, &[]).await.unwrap_err().to_string();
    assert!(error.contains(&format!("http://{host}: not found")) && origin.requests().is_empty(), "{error}");
    assert_eq!(mark(images.ensure(&name("2"), Always, &[]).await), "origin");
    assert_eq!(origin.requests()[0], "HEAD /v2/team/app/manifests/2");
    fs::write(&file, "mirror: {}").unwrap();
    for error in
        [images.ensure(&name("2"), Always, &[]).await.unwrap_err(), open(dir.path(), |_| {}).await.unwrap_err()]
    {
        assert!(error.to_string().contains("registries.yaml") && error.to_string().contains("mirrors"), "{error}");
    }
}

#[tokio::test]
async fn failures_say_why_and_leave_only_what_can_be_continued() {
    let dir = directory();
    let images = open(dir.path(), |settings| settings.progress_deadline = Duration::from_secs(3)).await.unwrap();
    let model = Model::start().await;
    model.push("1", "fine", "linux");
    model.push("other", "other", "windows");
    for (name, expected) in [
        ("limited:1", "429 Too Many Requests: rate limit reached, retry after 60 s"),
        ("absent:1", "not found"),
        ("private:1", "needs a pull secret"),
        ("app:other", "no match for platform linux/"),
        ("corrupt:1", "digest mismatch"),
        ("stalls:1", "stalled for 3s"),
    ] {
        let error = images.ensure(&format!("{}/{name}", model.host), Always, &[]).await.unwrap_err();
        assert!(error.reason() == "ErrImagePull" && error.to_string().contains(expected), "{name}: {error}");
    }
    images.discard_unfinished(Duration::ZERO).await.unwrap();
    let left = ["images/tmp", "images/tmp/unfinished"].map(|it| fs::read_dir(dir.path().join(it)).unwrap().count());
    assert_eq!(left, [1, 0]);
    assert_eq!(mark(images.ensure(&format!("{}/app:1", model.host), Always, &[]).await), "fine");
}

#[tokio::test]
async fn a_stalled_pull_holds_up_no_other_registry_and_ends_with_its_pod() {
    let dir = directory();
    let images = open(dir.path(), |settings| settings.progress_deadline = Duration::from_secs(3600)).await.unwrap();
    let (slow, other) = (Model::start().await, Model::start().await);
    slow.push("1", "slow", "linux");
    other.push("1", "other", "linux");
    let pull = async |model: &Model, name: &str| {
        let name = format!("{}/{name}:1", model.host);
        mark(tokio::time::timeout(TIMEOUT, images.ensure(&name, Always, &[])).await.unwrap())
    };
    let meanwhile = async {
        let downloads = || slow.requests().iter().any(|request| request.contains("/blobs/"));
        testing::eventually(TIMEOUT, async || downloads().then_some(()).ok_or("no download")).await;
        pull(&other, "app").await
    };
    tokio::select! {
        _ = pull(&slow, "stalls") => panic!("it was to stall"),
        mark = meanwhile => assert_eq!(mark, "other"),
    }
    assert_eq!(pull(&slow, "app").await, "slow");
}

struct Tmpfs(PathBuf);

impl Drop for Tmpfs {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

#[tokio::test]
async fn a_full_disk_is_named_and_collection_makes_room() {
    let dir = directory();
    mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=16m")).unwrap();
    let _mounted = Tmpfs(dir.path().to_owned());
    let model = Model::start().await;
    model.push("old", &"x".repeat(1 << 20), "linux");
    model.push("new", "new", "linux");
    let name = |tag: &str| format!("{}/app:{tag}", model.host);
    open(dir.path(), |_| {}).await.unwrap().ensure(&name("old"), Always, &[]).await.unwrap();
    fs::write(dir.path().join("filler"), vec![1; 16 << 20]).unwrap_err();
    let images = open(dir.path(), |_| {}).await.unwrap();
    let error = images.ensure(&name("new"), Always, &[]).await.unwrap_err();
    assert!(error.to_string().contains("No space left on device"), "{error}");
    assert!(images.collect(&HashSet::new()).await.unwrap() >= 1 << 20);
    assert_eq!(mark(images.ensure(&name("new"), Always, &[]).await), "new");
}

/// Debian's registry on the storage of [`Registry::start`], with a password, and with a self-signed certificate as
/// `openssl req -x509` makes it, which is also the CA of its clients.
fn secure_registry(dir: &Path) -> Registry {
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (key, client_key) = (rcgen::KeyPair::generate().unwrap(), rcgen::KeyPair::generate().unwrap());
    let mut client = rcgen::CertificateParams::default();
    client.distinguished_name.push(rcgen::DnType::CommonName, "node");
    let client = client.signed_by(&client_key, &rcgen::Issuer::from_params(&parameters, &key)).unwrap();
    let port = testing::free_address().port();
    let config = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: registry}}}}\nauth: {{htpasswd: {{realm: r, path: users}}}}\n\
         http: {{addr: '127.0.0.1:{port}', tls: {{certificate: ca.crt, key: ca.key, clientcas: [ca.crt]}}}}\n"
    );
    for (name, content) in [
        ("ca.crt", parameters.self_signed(&key).unwrap().pem()),
        ("ca.key", key.serialize_pem()),
        ("client.crt", client.pem()),
        ("client.key", client_key.serialize_pem()),
        ("users", "tester:$2b$04$prTsvggSo9rSjuHhAcEo6.38FTBEn5sG6qiCwUXztC5NAoJ7ecs1G\n".to_owned()),
        ("secure.yml", config),
    ] {
        fs::write(dir.join(name), content).unwrap();
    }
    let mut command = Command::new("docker-registry");
    command.args(["serve", "secure.yml"]).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::null());
    Registry { child: command.spawn().unwrap(), port }
}

#[tokio::test]
async fn a_private_ca_a_client_certificate_and_a_password_reach_a_real_registry() {
    tls_provider::provider().install_default().ok();
    let dir = directory();
    let plain = Registry::start(dir.path());
    plain.push("team/tool:1", b"tool", "secure").await;
    let registry = secure_registry(dir.path());
    let host = format!("127.0.0.1:{}", registry.port);
    testing::eventually(TIMEOUT, async || tokio::net::TcpStream::connect(&host).await).await;
    let images = open(dir.path(), |settings| settings.default_endpoint = false).await.unwrap();
    let pull = async |host: &str, config: &str| {
        let text =
            format!("mirrors: {{hub.test: {{endpoint: ['https://{host}']}}}}\nconfigs: {{'{host}': {{{config}}}}}");
        fs::write(dir.path().join("registries.yaml"), text).unwrap();
        images.ensure("hub.test/team/tool:1", Always, &[]).await
    };
    let (identity, auth) =
        ("cert_file: client.crt, key_file: client.key", "auth: {username: tester, password: made-up}");
    let all = format!("{auth}, tls: {{ca_file: ca.crt, {identity}}}");
    for (host, config, expected) in [
        (&host, format!("{auth}, tls: {{{identity}}}"), "ca_file"),
        (&host, format!("{auth}, tls: {{ca_file: absent.crt}}"), "absent.crt cannot be read"),
        (&host, format!("{auth}, tls: {{ca_file: ca.crt}}"), "failed"),
        (&host, format!("tls: {{ca_file: ca.crt, {identity}}}"), "401"),
        (&format!("localhost:{}", registry.port), all.clone(), "not valid for name"),
        (&format!("127.0.0.1:{}", plain.port), all.clone(), "plain HTTP"),
    ] {
        let error = pull(host, &config).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{config}: {error}");
    }
    assert_eq!(mark(pull(&host, &all).await), "secure");
    assert_eq!(mark(pull(&host, &format!("{auth}, tls: {{insecure_skip_verify: true, {identity}}}")).await), "secure");
}
