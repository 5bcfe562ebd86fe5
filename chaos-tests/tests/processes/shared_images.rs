//! Two nodes give each other images: with the registry running, refusing and stopped.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::succeed,
};
use serde_json::json;
use testing::eventually_blocking;

use crate::outside::{PASSWORD, Registry, USER, on_machine, sh, up};

/// The nodes know the password of the first host. Pods bring that of the second.
const DAMAGED: &str = "mirror.example.test/shop/damaged:1";
const PUBLIC: &str = "mirror.example.test/shop/public:1";
const PRIVATE: &str = "registry.example.test/shop/private:1";
const IMPORTED: &str = "registry.example.test/shop/imported:1";

/// Makes `image.tar`, an OCI layout named `$1` with one layer: the program `$2`, and the file `mark`, which holds the name.
const BUILD: &str = r#"
    rm -rf root layout
    mkdir -p root layout/blobs/sha256
    cp "$2" root/demo
    printf %s "$1" >root/mark
    blob() {
        sum=$(sha256sum <"$1" | cut -c1-64)
        cp "$1" "layout/blobs/sha256/$sum"
        printf '"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s' "$2" "$sum" "$(stat -c %s "$1")"
    }
    tar -C root -cf layer demo mark
    printf '{"os":"linux","config":{"Entrypoint":["/demo"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "$(sha256sum <layer | cut -c1-64)" >config
    printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{%s},"layers":[{%s}]}' \
        "$(blob config config.v1+json)" "$(blob layer layer.v1.tar)" >manifest
    printf '{"schemaVersion":2,"manifests":[{%s,"annotations":{"io.containerd.image.name":"%s"}}]}' \
        "$(blob manifest manifest.v1+json)" "$1" >layout/index.json
    tar -C layout -cf image.tar .
"#;

#[test]
fn nodes_share_images_refuse_wrong_layers_and_keep_private_ones_private() {
    on_machine(|| {
        let (mut registry, cluster) = (Registry::start(), up(&["--masters", "1", "--workers", "2"]));
        let (kubectl, work) = (cluster.kubectl("kubectl"), tempfile::tempdir().expect("a temporary directory"));
        let demo = files_on(&cluster, "w1", "demo").pop().expect("the demo's program");
        prepare(&cluster, &kubectl, &registry);
        for (image, name) in [(DAMAGED, "damaged"), (PUBLIC, "public"), (PRIVATE, "private")] {
            registry.push(&build(work.path(), image, &demo), &format!("shop/{name}"), "1");
            start(&kubectl, &format!("{name}-1"), image, "w1", image == PRIVATE);
        }
        kubectl.ok("wait --for=condition=Ready pod/damaged-1 pod/public-1 pod/private-1 --timeout=60s");
        await_event(&kubectl, "public-1", "Source: the registry.");

        // The nodes of a local cluster share their archives, so this is a link that only w1's agent can follow.
        let archive = build(work.path(), IMPORTED, &demo);
        let target = format!("/proc/self/task/{}/root{}", cluster.pid("w1", "agent"), archive.display());
        symlink(target, cluster.dir().join("images/imported.tar")).expect("the link is made");
        start(&kubectl, "imported-1", IMPORTED, "w1", false);
        await_event(&kubectl, "imported-1", "already present");
        start(&kubectl, "imported-2", IMPORTED, "w2", false);
        await_event(&kubectl, "imported-2", "Source: node w1.");

        let is_damaged = |mark: &PathBuf| fs::read_to_string(mark).is_ok_and(|text| text == DAMAGED);
        let mark = files_on(&cluster, "w1", "mark").into_iter().find(is_damaged).expect("w1 has the layer");
        fs::write(mark, DAMAGED.to_uppercase()).expect("the layer is changed");
        start(&kubectl, "damaged-2", DAMAGED, "w2", false);
        await_event(&kubectl, "damaged-2", "node w1 sent a wrong layer for sha256:");
        await_event(&kubectl, "damaged-2", "Source: node w1, the registry.");
        assert!(files_on(&cluster, "w2", "mark").iter().any(is_damaged), "w2 has the right content");

        drop(registry);
        start(&kubectl, "public-2", PUBLIC, "w2", false);
        start(&kubectl, "stranger", PRIVATE, "w2", false);
        await_event(&kubectl, "public-2", "Source: node w1.");
        await_event(&kubectl, "stranger", "only for pods with a pull secret");

        // From here on, layers go through the master.
        let table = "table inet test { chain out { type filter hook output priority 0; tcp dport 10250 drop; }; }";
        sh(&format!("ip netns exec kontiki-{}-w2 nft '{table}'", cluster.tag()));
        start(&kubectl, "private-2", PRIVATE, "w2", true);
        await_event(&kubectl, "private-2", "Source: node w1.");
        start(&kubectl, "latecomer", PRIVATE, "w2", false);
        await_event(&kubectl, "latecomer", "only for pods with a pull secret");
        kubectl.ok("wait --for=condition=Ready pod/imported-2 pod/damaged-2 pod/public-2 pod/private-2 --timeout=60s");
    });
}

fn prepare(cluster: &Cluster, kubectl: &Kubectl, registry: &Registry) {
    fs::copy(registry.ca(), cluster.dir().join("ca.crt")).expect("the certificate is copied");
    let config = format!(
        "configs:
  registry.example.test: {{tls: {{ca_file: ca.crt}}}}
  mirror.example.test: {{tls: {{ca_file: ca.crt}}, auth: {{username: {USER}, password: {PASSWORD}}}}}
"
    );
    fs::write(cluster.dir().join("registries.yaml"), config).expect("the file is written");
    let login = format!("--docker-server=registry.example.test --docker-username={USER} --docker-password={PASSWORD}");
    kubectl.ok(&format!("create secret docker-registry shop {login}"));
    // Masters ask only the nodes that have said how they are reached.
    eventually_blocking(TIMEOUT, || {
        let records = kubectl.ok(r"get nodes -o jsonpath={.items[*].metadata.annotations.kontiki\.io/network}");
        if records.matches("port").count() == 2 { Ok(()) } else { Err(records) }
    });
}

fn build(dir: &Path, image: &str, demo: &Path) -> PathBuf {
    succeed(Command::new("sh").args(["-ec", BUILD, "build", image]).arg(demo).current_dir(dir));
    dir.join("image.tar")
}

/// The files of this name at the top of a node's layers.
fn files_on(cluster: &Cluster, node: &str, name: &str) -> Vec<PathBuf> {
    let snapshots = fs::read_dir(cluster.host_dir(node, "agent").join("state/images/snapshots")).expect("a store");
    snapshots.flatten().map(|snapshot| snapshot.path().join("fs").join(name)).filter(|file| file.is_file()).collect()
}

fn start(kubectl: &Kubectl, pod: &str, image: &str, node: &str, has_secret: bool) {
    let secrets = Vec::from_iter(has_secret.then(|| json!({"name": "shop"})));
    let overrides = json!({"spec": {"nodeName": node, "imagePullSecrets": secrets}});
    kubectl.ok(&format!("run {pod} --image={image} --overrides={overrides}"));
}

fn await_event(kubectl: &Kubectl, pod: &str, text: &str) {
    eventually_blocking(TIMEOUT, || {
        let events = format!("get events --field-selector=involvedObject.name={pod} -o jsonpath={{.items[*].message}}");
        let messages = kubectl.ok(&events);
        if messages.contains(text) { Ok(()) } else { Err(format!("no Event of {pod} says {text:?}: {messages}")) }
    });
}
