//! Several masters' directories against one real store and API server.

use std::{fs, io, net::IpAddr, sync::Arc, time::Duration};

use apimachinery::env::Env;
use apiserver::{Connection, MASTERS, NodeDialer, UserInfo};
use client::manifests::Directory;
use http::{Method, Request, header};
use kontiki_pki::Authorities;
use rcgen::KeyPair;
use serde_json::{Value, json};
use store::Store;
use tempfile::TempDir;
use testing::{
    eventually,
    fixtures::{Release, assert_kept},
};

use super::{
    applier::{Applier, Report},
    claims::{self, Members},
};
use crate::{components::in_process_as, envtest::kube_apiserver::start_store};

const TIMEOUT: Duration = Duration::from_secs(60);
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SHOP: &str = "
apiVersion: example.com/v1
kind: Shelf
metadata: {name: top, namespace: shop}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: shelves.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {kind: Shelf, plural: shelves}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: inside, namespace: shop}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
";

struct NoNodes;

#[async_trait::async_trait]
impl NodeDialer for NoNodes {
    async fn connect(&self, _: &str, _: IpAddr, _: u16) -> io::Result<Box<dyn Connection>> {
        Err(io::Error::other("there are no nodes"))
    }
}

struct Cluster {
    store: Store,
    client: kube::Client,
    members: Members,
    dir: TempDir,
}

struct Master {
    root: std::path::PathBuf,
    directory: Directory,
    applier: Applier,
    /// The messages of all its Normal Events.
    news: String,
}

impl Cluster {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = start_store(dir.path().join("data"), &Authorities::generate(1).unwrap()).await.unwrap();
        let config = apiserver::Config {
            member_id: 1,
            name: "m1".into(),
            advertise_address: [127, 0, 0, 1].into(),
            port: 6443,
            service_cidrs: vec!["10.96.0.0/24".parse().unwrap()],
            resolvers: Vec::new(),
            node_ports: apiserver::Config::NODE_PORTS,
            issuer: "https://kubernetes.default.svc".into(),
            token_keys: vec![KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der()],
            master_key: [42; 32],
            cluster_ca: String::new(),
            unreachable_toleration_seconds: 1,
            retention: apiserver::Config::RETENTION,
            runtime_config: apiserver::RuntimeConfig::default(),
            admission: apiserver::AdmissionOptions::default(),
            env: Env::real(),
            dialer: Arc::new(NoNodes),
        };
        let api = apiserver::router(store.clone(), config).unwrap();
        eventually(TIMEOUT, async || api.is_ready().then_some(()).ok_or("the API server is not ready")).await;
        let client = in_process_as(&api, UserInfo::new("admin", [MASTERS]), "test", None);
        Self { store, client, members: (1..=3).map(|id| (id, format!("m{id}"))).collect(), dir }
    }

    /// Starts the master, or starts it again.
    fn master(&self, id: u64) -> Master {
        let root = self.dir.path().join(id.to_string());
        fs::create_dir_all(&root).unwrap();
        let applier =
            Applier::new(id, root.clone(), self.store.clone(), self.client.clone(), &[42; 32], Duration::ZERO);
        Master { directory: Directory::new(root.clone(), true), root, applier, news: String::new() }
    }

    /// Enough rounds for any change to take effect. Returns the problems that are left.
    async fn settle(&self, master: &mut Master) -> String {
        master.directory.refresh().await;
        master.directory.refresh().await;
        let mut report = Report::default();
        for _ in 0..3 {
            report = Report::default();
            master.applier.round(&master.directory, &self.members, &mut report).await.unwrap();
            master.news.extend(report.news.iter().map(|(_, _, message)| format!("{message}\n")));
        }
        let lines = report.problems.iter().map(|it| format!("{}:{}: {}", it.file, it.line.unwrap_or(0), it.message));
        lines.collect::<Vec<_>>().join("\n")
    }

    async fn send(&self, method: Method, path: &str, body: &str) -> Option<Value> {
        let content = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, content);
        self.client.request(request.body(body.as_bytes().to_vec()).unwrap()).await.ok()
    }

    /// The names in a member's row.
    fn listed_by(&self, member: u64) -> String {
        let row = self.store.view().get(claims::row(member).as_bytes());
        let claims = row.map(|row| claims::decode(&row.value).unwrap()).unwrap_or_default();
        claims.into_iter().map(|claim| claim.key.name).collect::<Vec<_>>().join(" ")
    }

    /// As in `a=1 b=2`.
    async fn maps(&self) -> String {
        let list = self.send(Method::GET, MAPS, "").await.unwrap();
        let shown = |map: &Value| Some(format!("{}={}", map["metadata"]["name"].as_str()?, map["data"]["v"].as_str()?));
        list["items"].as_array().unwrap().iter().filter_map(shown).collect::<Vec<_>>().join(" ")
    }
}

impl Master {
    fn write(&self, file: &str, text: &str) {
        fs::write(self.root.join(file), text).unwrap();
    }

    fn remove(&self, file: &str) {
        fs::remove_file(self.root.join(file)).unwrap();
    }
}

fn map(name: &str, value: u32) -> String {
    format!("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{v: '{value}'}}\n")
}

#[tokio::test]
async fn objects_are_applied_kept_and_pruned_and_mistakes_delete_nothing() {
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    m1.write("a.yaml", &(map("first", 1) + &map("second", 1)));
    m1.write("b.yaml", &(map("wrong", 1).replace("\ndata", "\ndate") + &map("third", 1)));
    let problems = cluster.settle(&mut m1).await;
    assert!(problems.starts_with("b.yaml:2: ConfigMap wrong: ") && problems.contains(".date"), "{problems}");
    m1.write("b.yaml", &map("third", 1));
    cluster.send(Method::PATCH, &format!("{MAPS}/first"), r#"{"data": {"v": "9"}}"#).await.unwrap();
    cluster.send(Method::DELETE, &format!("{MAPS}/second"), "").await.unwrap();
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.maps().await, "first=1 second=1 third=1");

    for broken in [String::new(), "data: [".to_owned(), map("first", 1).replace("v1", "v1000/v1")] {
        m1.write("a.yaml", &broken);
        assert!(cluster.settle(&mut m1).await.starts_with("a.yaml:"), "{broken}");
        assert_eq!(cluster.maps().await, "first=1 second=1 third=1", "{broken}");
    }
    m1.remove("a.yaml");
    m1.write("moved.yaml", &(map("first", 2) + "data: ["));
    cluster.settle(&mut m1).await;
    assert_eq!(cluster.maps().await, "first=1 third=1");

    m1.write("moved.yaml", &map("first", 2));
    m1.write("b.yaml.skip", "");
    cluster.settle(&mut m1).await;
    m1.remove("b.yaml");
    m1.remove("b.yaml.skip");
    cluster.settle(&mut m1).await;
    assert_eq!(cluster.maps().await, "first=2 third=1");

    // A master that starts with an empty directory may lack a mount.
    m1.remove("moved.yaml");
    let mut m1 = cluster.master(1);
    assert!(cluster.settle(&mut m1).await.contains("missing or empty"));
    assert_eq!(cluster.maps().await, "first=2 third=1");
    m1.write("none.yaml", "# nothing\n");
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.maps().await, "third=1");
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn several_files_may_have_the_same_object() {
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    m1.write("a.yaml", &map("shared", 1));
    m1.write("b.yaml", &(map("shared", 2) + &map("own", 1)));
    assert!(cluster.settle(&mut m1).await.starts_with("b.yaml:2: ConfigMap shared differs in a.yaml:2"));
    m1.write("b.yaml", &map("shared", 1));
    assert_eq!(cluster.settle(&mut m1).await, "");
    m1.remove("a.yaml");
    cluster.settle(&mut m1).await;
    assert_eq!(cluster.maps().await, "shared=1");
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn what_the_last_round_created_is_pruned_too() {
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    m1.write("a.yaml", &(map("kept", 1) + &map("restored", 1)));
    cluster.settle(&mut m1).await;
    cluster.send(Method::DELETE, &format!("{MAPS}/restored"), "").await.unwrap();
    m1.write("b.yaml", &map("new", 1));
    m1.directory.refresh().await;
    m1.directory.refresh().await;
    m1.applier.round(&m1.directory, &cluster.members, &mut Report::default()).await.unwrap();
    assert_eq!(cluster.maps().await, "kept=1 new=1 restored=1");
    m1.write("a.yaml", &map("kept", 1));
    m1.remove("b.yaml");
    cluster.settle(&mut m1).await;
    assert_eq!(cluster.maps().await, "kept=1");
}

#[tokio::test]
async fn definitions_and_namespaces_come_first_and_are_not_pruned() {
    const SHELF: &str = "/apis/example.com/v1/shelves/top";
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    m1.write("shop.yaml", SHOP);
    eventually(TIMEOUT, async || {
        let problems = cluster.settle(&mut m1).await;
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    })
    .await;
    cluster.settle(&mut m1).await;
    let shelf = cluster.send(Method::GET, SHELF, "").await.unwrap();
    // The same object under another key.
    m1.write("shop.yaml", &SHOP.replace("{name: top, namespace: shop}", "{name: top}"));
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.send(Method::GET, SHELF, "").await.unwrap()["metadata"]["uid"], shelf["metadata"]["uid"]);

    m1.remove("shop.yaml");
    assert_eq!(cluster.settle(&mut m1).await, "");
    for pruned in [SHELF, "/api/v1/namespaces/shop/configmaps/inside"] {
        assert_eq!(cluster.send(Method::GET, pruned, "").await, None);
    }
    for kept in
        ["/api/v1/namespaces/shop", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/shelves.example.com"]
    {
        assert!(cluster.send(Method::GET, kept, "").await.unwrap()["metadata"]["deletionTimestamp"].is_null());
    }
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn a_chart_waits_for_its_definition_comes_after_its_config_and_is_not_pruned() {
    const HELM: &str = "/apis/helm.cattle.io/v1/namespaces/default";
    const KINDS: [(&str, &str); 2] = [("HelmChart", "helmcharts"), ("HelmChartConfig", "helmchartconfigs")];
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    let objects =
        KINDS.map(|(kind, _)| format!("---\napiVersion: helm.cattle.io/v1\nkind: {kind}\nmetadata: {{name: web}}\n"));
    m1.write("web.yaml", &objects.concat());
    assert!(cluster.settle(&mut m1).await.contains("add its CRD"));

    for (kind, plural) in KINDS {
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        let names = json!({"kind": kind, "plural": plural});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.helm.cattle.io")},
            "spec": {"group": "helm.cattle.io", "scope": "Namespaced", "names": names, "versions": [version]},
        });
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        cluster.send(Method::POST, definitions, &definition.to_string()).await.unwrap();
        let path = format!("{HELM}/{plural}");
        eventually(TIMEOUT, async || cluster.send(Method::GET, &path, "").await.ok_or("it is not served")).await;
    }
    assert_eq!(cluster.settle(&mut m1).await, "");

    m1.remove("web.yaml");
    assert_eq!(cluster.settle(&mut m1).await, "");
    let mut revisions = Vec::<i64>::new();
    for (_, plural) in KINDS {
        let kept = cluster.send(Method::GET, &format!("{HELM}/{plural}/web"), "").await.unwrap();
        revisions.push(kept["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap());
    }
    assert!(revisions[0] > revisions[1], "{revisions:?}");
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn masters_with_different_directories_agree() {
    let mut cluster = Cluster::start().await;
    let [mut m1, mut m2, mut m3] = [1, 2, 3].map(|id| cluster.master(id));
    m1.write("a.yaml", &(map("both", 1) + &map("own", 1)));
    cluster.settle(&mut m1).await;
    m2.write("a.yaml", &map("both", 2));
    assert!(cluster.settle(&mut m2).await.contains("differs in a.yaml on m1"));
    assert_eq!(cluster.settle(&mut m3).await, "");
    assert_eq!(cluster.maps().await, "both=1 own=1");

    m2.write("a.yaml", &map("both", 3));
    assert_eq!(cluster.settle(&mut m2).await, "");
    let mut m1 = cluster.master(1);
    assert!(cluster.settle(&mut m1).await.contains("differs in a.yaml on m2"));
    assert_eq!(cluster.maps().await, "both=3 own=1");

    m2.remove("a.yaml");
    cluster.settle(&mut m2).await;
    assert_eq!(cluster.maps().await, "both=3 own=1");
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.maps().await, "both=1 own=1");

    // A new machine takes the name of m1, and has none of its files.
    cluster.members.remove(&1);
    cluster.members.insert(4, "m1".to_owned());
    let mut m4 = cluster.master(4);
    m4.write("b.yaml", &map("both", 4));
    assert_eq!(cluster.settle(&mut m4).await, "");
    assert_eq!(cluster.maps().await, "both=4 own=1");
    m4.remove("b.yaml");
    cluster.settle(&mut m4).await;
    assert_eq!(cluster.maps().await, "own=1");
    assert_eq!([1, 2, 4].map(|id| cluster.listed_by(id)), ["own", "", ""]);
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn an_overruled_file_stays_overruled_when_the_other_master_leaves() {
    let mut cluster = Cluster::start().await;
    let [mut m1, mut m2] = [1, 2].map(|id| cluster.master(id));
    for master in [&mut m1, &mut m2] {
        master.write("a.yaml", &map("shop", 1));
        cluster.settle(master).await;
    }
    // m1 is down until m2 has left.
    m2.write("a.yaml", &map("shop", 2));
    cluster.settle(&mut m2).await;
    cluster.members.remove(&2);
    assert!(cluster.settle(&mut m1).await.contains("on a master that has left"));
    assert_eq!(cluster.maps().await, "shop=2");

    // As after a restore, all members are new, and the one with the old file comes first.
    cluster.members = [4, 5].map(|id| (id, format!("m{id}"))).into();
    let [mut m4, mut m5] = [4, 5].map(|id| cluster.master(id));
    m4.write("a.yaml", &map("shop", 1));
    assert!(cluster.settle(&mut m4).await.contains("on a master that has left"));
    m5.write("a.yaml", &map("shop", 2));
    assert_eq!(cluster.settle(&mut m5).await, "");
    assert_eq!(cluster.maps().await, "shop=2");
    assert_eq!([1, 2].map(|id| cluster.listed_by(id)), ["", ""]);

    m4.write("a.yaml", &map("shop", 3));
    assert_eq!(cluster.settle(&mut m4).await, "");
    assert_eq!(cluster.maps().await, "shop=3");

    // The new members know who created it.
    for master in [&mut m5, &mut m4] {
        master.remove("a.yaml");
        cluster.settle(master).await;
    }
    assert_eq!(cluster.maps().await, "");
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn only_what_the_directory_created_is_pruned_unless_the_file_asks() {
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    for name in ["asked", "older"] {
        let older = json!({"metadata": {"name": name}, "data": {"v": "0"}});
        cluster.send(Method::POST, MAPS, &older.to_string()).await.unwrap();
    }
    let asked = map("asked", 1).replace("name: asked", "name: asked, annotations: {kontiki.io/prune: 'true'}");
    m1.write("a.yaml", &[asked, map("created", 1), map("older", 1), map("replaced", 1)].concat());
    m1.write("none.yaml", "# nothing\n");
    cluster.settle(&mut m1).await;
    cluster.send(Method::DELETE, &format!("{MAPS}/replaced"), "").await.unwrap();
    cluster.send(Method::POST, MAPS, r#"{"metadata": {"name": "replaced"}}"#).await.unwrap();
    cluster.settle(&mut m1).await;

    m1.remove("a.yaml");
    let mut m1 = cluster.master(1);
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.maps().await, "older=1 replaced=1");
    assert!(m1.news.contains("ConfigMap older stays, because the directory is not known to have created it"));
    assert!(m1.news.contains("deleted ConfigMap created (UID "), "{}", m1.news);
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn an_object_stays_if_data_depends_on_it_or_may() {
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let cluster = Cluster::start().await;
    let owned = async |path: &str, name: &str, owner: Value| {
        let mut object = json!({"metadata": {"name": name, "ownerReferences": [owner]}});
        if path == CLAIMS {
            object["spec"] = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
        }
        cluster.send(Method::POST, path, &object.to_string()).await.unwrap();
    };
    let reference = async |collection: &str, name: &str| {
        let object = cluster.send(Method::GET, &format!("{collection}/{name}"), "").await.unwrap();
        json!({"apiVersion": object["apiVersion"], "kind": object["kind"], "name": name, "uid": object["metadata"]["uid"]})
    };
    let role = |metadata: &str| {
        format!("---\napiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {{{metadata}}}\n")
    };
    let mut m1 = cluster.master(1);
    let roles = role("name: top") + &role("name: guarded, finalizers: [example.com/uninstall]");
    m1.write("a.yaml", &[map("direct", 1), map("plain", 1), roles].concat());
    m1.write("b.yaml", &map("doubted", 1));
    cluster.settle(&mut m1).await;
    owned(CLAIMS, "first", reference(MAPS, "direct").await).await;
    owned(MAPS, "middle", reference(ROLES, "top").await).await;
    let mut middle = reference(MAPS, "middle").await;
    middle["apiVersion"] = "v1alpha1".into();
    owned(CLAIMS, "second", middle).await;

    m1.remove("a.yaml");
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.maps().await, "direct=1 doubted=1");
    for kept in [
        "ConfigMap direct stays, because it owns PersistentVolumeClaim first",
        "ClusterRole top stays, because it owns PersistentVolumeClaim second",
        "ClusterRole guarded stays, because its finalizer example.com/uninstall",
    ] {
        assert!(m1.news.contains(kept), "{kept}: {}", m1.news);
    }

    owned(CLAIMS, "third", json!({"apiVersion": "example.com/v1", "kind": "Shelf", "name": "top", "uid": "u"})).await;
    m1.remove("b.yaml");
    assert!(cluster.settle(&mut m1).await.contains("may own PersistentVolumeClaim third through Shelf top"));
    assert_eq!(cluster.maps().await, "direct=1 doubted=1");
    cluster.store.shutdown().await;
}

#[tokio::test]
async fn an_empty_subdirectory_may_lack_its_mount() {
    let cluster = Cluster::start().await;
    let mut m1 = cluster.master(1);
    fs::create_dir_all(m1.root.join("mount/apps")).unwrap();
    m1.write("mount/apps/a.yaml", &map("mounted", 1));
    m1.write("none.yaml", "# nothing\n");
    cluster.settle(&mut m1).await;
    fs::remove_dir_all(m1.root.join("mount/apps")).unwrap();
    assert!(cluster.settle(&mut m1).await.starts_with("mount:0: the directory is empty"));
    assert_eq!(cluster.maps().await, "mounted=1");
    fs::remove_dir(m1.root.join("mount")).unwrap();
    assert_eq!(cluster.settle(&mut m1).await, "");
    assert_eq!(cluster.maps().await, "");
    cluster.store.shutdown().await;
}

#[test]
fn claims_of_format_7_are_read_and_later_ones_refused() {
    let row = include_str!("../../../../testing/fixtures/format-7/claims.json");
    let claims = claims::decode(row.as_bytes()).unwrap();
    assert_eq!((claims[0].key.to_string().as_str(), claims[0].rank, claims[0].prune), ("Deployment shop/web", 2, true));
    assert!(!claims[0].created && !claims[0].forced);
    assert!(claims::decode(row.replace("\"format\":7", "\"format\":70").as_bytes()).is_err());
}

#[test]
fn claims_of_format_32_say_who_created_their_objects() {
    let row = include_str!("../../../../testing/fixtures/format-32/claims.json");
    let claims = claims::decode(row.as_bytes()).unwrap();
    assert!(claims[0].created && claims[0].forced);
}

#[test]
fn released_claims_are_read_whole() {
    for release in Release::WITH_NUMBERED_FORMATS {
        let row = release.json("claims.json");
        let claims = claims::decode(row.to_string().as_bytes()).unwrap();
        assert_eq!(claims[0].key.to_string(), "ConfigMap listed");
        assert_kept(&row["claims"], &json!(claims));
    }
}
