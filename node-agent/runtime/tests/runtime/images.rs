//! Images from archives and registries.

mod archives;
mod bad_links;
mod model;
mod pulls;
mod sharing;

use std::{
    collections::HashSet,
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use node_agent_runtime::image::{Credential, Error, PullPolicy};
use oci_client::{
    Client, Reference,
    client::{ClientConfig, ClientProtocol, Config, ImageLayer},
    manifest::OciImageManifest,
    secrets::RegistryAuth,
};

use crate::harness::{DEMO, TIMEOUT, node};

fn tar_of(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        builder.append_data(&mut header, path, *bytes).unwrap();
    }
    builder.into_inner().unwrap()
}

fn hex(bytes: &[u8]) -> String {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// An image with the demo program and one more file: (layers, configuration).
fn image(program: &[u8], mark: &str) -> (Vec<Vec<u8>>, Vec<u8>) {
    let layers = vec![tar_of(&[("tool", program)]), tar_of(&[("mark", mark.as_bytes())])];
    let diffs: Vec<_> = layers.iter().map(|layer| format!("\"sha256:{}\"", hex(layer))).collect();
    let config = format!(
        r#"{{"os":"linux","config":{{"Entrypoint":["/tool","cat","/mark"]}},"rootfs":{{"type":"layers","diff_ids":[{}]}}}}"#,
        diffs.join(",")
    );
    (layers, config.into_bytes())
}

fn archive(program: &[u8], mark: &str, name: &str) -> Vec<u8> {
    let (layers, config) = image(program, mark);
    let manifest = format!(r#"[{{"Config":"c.json","RepoTags":["{name}"],"Layers":["0.tar","1.tar"]}}]"#);
    tar_of(&[("0.tar", &layers[0]), ("1.tar", &layers[1]), ("c.json", &config), ("manifest.json", manifest.as_bytes())])
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_appears_is_found_run_and_collected() {
    let node = node().await;
    let demo = node.images.get(DEMO).await.unwrap().unwrap();
    let program = fs::read(demo.layers[0].join("demo")).unwrap();
    let error = node.images.ensure("local/tool:1", PullPolicy::Never, &[]).await.unwrap_err();
    assert_eq!(error.reason(), "ErrImageNeverPull");
    let folder = node.dir.path().join("archives");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("broken.tar"), "no archive").unwrap();
    fs::write(folder.join("tool.tar"), archive(&program, "from an archive", "local/tool:1")).unwrap();
    let found = node.images.ensure("local/tool:1", PullPolicy::IfNotPresent, &[]).await.unwrap();
    assert!(found.pulled.is_none());
    node.pod("archive").await;
    let mut spec = node.spec("tool", &[]).await;
    spec.image = found.image;
    let (exit, text) = node.run("archive", &spec).await;
    assert_eq!((exit.code, text.as_str()), (0, "from an archive\n"));
    let names: Vec<_> = node.images.list().iter().map(|image| image.reference.clone()).collect();
    assert_eq!(names, ["docker.io/local/tool:1", "kontiki.io/demo:1", "kontiki.io/demo:2"]);
    node.images.collect(&HashSet::new()).await.unwrap();
    assert_eq!(node.images.list().len(), 3, "asked for a moment ago");
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_unused_images_go_first_and_only_as_many_as_needed() {
    let dir = model::directory();
    let archives = dir.path().join("archives");
    fs::create_dir(&archives).unwrap();
    for mark in ["running", "used", "never-used"] {
        fs::write(archives.join(format!("{mark}.tar")), archive(b"", mark, &format!("local/{mark}:1"))).unwrap();
    }
    let images = model::open(dir.path(), |_| {}).await.unwrap();
    let id_of = |name: &str| images.list().iter().find(|image| image.reference.ends_with(name)).unwrap().id.clone();
    images.collect_replaced(&HashSet::from([id_of("/used:1")])).await.unwrap();

    let running = HashSet::from([id_of("/running:1")]);
    let collect = async |min_age, count_wanted| {
        let counted = images.clone();
        let is_enough = move || counted.list().len() <= count_wanted;
        images.collect_oldest(&running, min_age, is_enough).await.unwrap();
        let names = images.list().into_iter().map(|image| image.reference.replace("docker.io/local/", ""));
        names.filter(|name| !name.contains("demo")).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(collect(std::time::Duration::from_secs(600), 0).await, "never-used:1 running:1 used:1");
    assert_eq!(collect(std::time::Duration::ZERO, 5).await, "never-used:1 running:1 used:1");
    assert_eq!(collect(std::time::Duration::ZERO, 4).await, "running:1 used:1");
    assert_eq!(collect(std::time::Duration::ZERO, 0).await, "running:1");

    // No archive in the directory could bring this one back.
    let elsewhere = dir.path().join("image.tar");
    fs::write(&elsewhere, archive(b"", "only-copy", "local/only-copy:1")).unwrap();
    images.import(&elsewhere).await.unwrap();
    assert_eq!(collect(std::time::Duration::ZERO, 0).await, "only-copy:1 running:1");
}

/// Debian's registry on a free port of this node.
struct Registry {
    child: Child,
    port: u16,
}

impl Registry {
    fn start(dir: &Path) -> Self {
        let port = testing::free_address().port();
        let config = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:{port}\n",
            dir.join("registry").display()
        );
        let file = dir.join("registry.yml");
        fs::write(&file, config).unwrap();
        let command =
            Command::new("docker-registry").arg("serve").arg(file).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Self { child: command.expect("docker-registry starts: `tools/bootstrap test` installs it"), port }
    }

    async fn push(&self, name: &str, program: &[u8], mark: &str) {
        let reference: Reference = format!("127.0.0.1:{}/{name}", self.port).parse().unwrap();
        let client = Client::new(ClientConfig { protocol: ClientProtocol::Http, ..ClientConfig::default() });
        let (plain, config) = image(program, mark);
        let packed = zstd::bulk::compress(&plain[1], 1).unwrap();
        let layers = [
            ImageLayer::new(plain[0].clone(), "application/vnd.oci.image.layer.v1.tar".to_owned(), None),
            ImageLayer::new(packed, "application/vnd.oci.image.layer.v1.tar+zstd".to_owned(), None),
        ];
        let config = Config::oci_v1(config, None);
        let manifest = OciImageManifest::build(&layers, &config, None);
        testing::eventually(TIMEOUT, async || {
            let push =
                client.push(&reference, &layers, config.clone(), &RegistryAuth::Anonymous, Some(manifest.clone()));
            push.await.map(drop)
        })
        .await;
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn images_come_from_a_registry_and_refusals_say_why() {
    tls_provider::provider().install_default().ok();
    let node = node().await;
    let registry = Registry::start(node.dir.path());
    let program = fs::read(node.images.get(DEMO).await.unwrap().unwrap().layers[0].join("demo")).unwrap();
    registry.push("team/tool:1", &program, "from a registry").await;
    let name = format!("127.0.0.1:{}/team/tool:1", registry.port);
    let credential =
        Credential { registry: format!("127.0.0.1:{}", registry.port), username: "u".into(), password: "p".into() };
    let pulls: Vec<_> =
        (0..4).map(|_| node.images.ensure(&name, PullPolicy::Always, std::slice::from_ref(&credential))).collect();
    let results = futures_util::future::join_all(pulls).await;
    let found = results[0].as_ref().unwrap();
    assert!(found.pulled.is_some() && results.iter().all(Result::is_ok));
    assert!(found.image.repo_digest.as_ref().unwrap().contains("/team/tool@sha256:"));
    assert!(node.images.ensure(&name, PullPolicy::IfNotPresent, &[]).await.unwrap().pulled.is_none());
    node.pod("pull").await;
    let mut spec = node.spec("tool", &[]).await;
    spec.image = found.image.clone();
    let (exit, text) = node.run("pull", &spec).await;
    assert_eq!((exit.code, text.as_str()), (0, "from a registry\n"));
    // A tag that moves is followed by Always.
    registry.push("team/tool:1", &program, "moved").await;
    let moved = node.images.ensure(&name, PullPolicy::Always, &[]).await.unwrap().image;
    assert_ne!(moved.id, found.image.id);
    let missing = format!("127.0.0.1:{}/team/nothing:1", registry.port);
    let error = node.images.ensure(&missing, PullPolicy::IfNotPresent, &[]).await.unwrap_err();
    assert_eq!(error.reason(), "ErrImagePull");
    assert!(error.to_string().to_lowercase().contains("unknown") || error.to_string().contains("not found"), "{error}");
    drop(registry);
    let error = node.images.ensure(&name, PullPolicy::Always, &[]).await.unwrap_err();
    assert!(matches!(&error, Error::Pull { message, .. } if message.contains("onnect")), "{error}");
    node.finish().await;
}
