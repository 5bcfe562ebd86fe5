//! Sends the same requests to this API server and to a real kube-apiserver, and compares the responses.
//!
//! Every object in `objects.yaml` is created as a dry run: unchanged, and with each field in turn missing, empty, too
//! long, out of range or of the wrong type. The requests in `requests.txt` follow. The comparison covers the code,
//! message, causes and warnings of an error, and every field of an object. Known differences are in `differences.txt`,
//! which `UPDATE_EXPECT=1` regenerates. Most are rules that changed after the compared version, and
//! Go's formatting of its own structs.
//!
//! The gate sends every object, every known difference, and a fixed third of the other changes, with at least one for each field.
//! `KONTIKI_SLOW=1` and `UPDATE_EXPECT=1` send all changes.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use regex::Regex;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use serde_json::{Value, json};
use testing::{
    free_address,
    kubernetes::{self, Process},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    task::JoinSet,
};
use tokio_rustls::TlsConnector;

use crate::harness::{Authority, Fixture, runs_every_case};

mod policies;
mod requests;
mod rules;
mod webhooks;

const OBJECTS: &str = include_str!("beside_kubernetes/objects.yaml");
static KNOWN: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| include_str!("beside_kubernetes/differences.txt").lines().collect());
/// How long Kubernetes' programs may take on a machine that is busy with other tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);
/// Objects that are compared at the same time.
const AT_ONCE: usize = 3;
/// The gate sends one in so many changes of a field.
const GATE_STRIDE: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn answers_are_those_of_kube_apiserver() {
    let (ours, theirs) = (Arc::new(Fixture::start().await), Arc::new(KubeApiserver::start().await));
    // Pods need it, and what makes it elsewhere is a controller.
    let account = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "default" } });
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    ours.post(accounts, &account).await.expect(201);
    assert_eq!(theirs.connect().await.create(accounts, &account).await.unwrap().0, 201);

    let stride = if runs_every_case() { 1 } else { GATE_STRIDE };
    let objects: Vec<Value> = serde_saphyr::from_multiple(OBJECTS).unwrap();
    let mut compared = JoinSet::new();
    let mut different = vec![Vec::new(); objects.len()];
    for (number, object) in objects.into_iter().enumerate() {
        // If the object itself is refused, its variants may all get that same error and compare nothing.
        testing::eventually(TIMEOUT, async || {
            let path = format!("{}?dryRun=All", collection(&object));
            let (code, body, _) = theirs.connect().await.create(&path, &object).await.unwrap();
            if code == 201 { Ok(()) } else { Err(format!("objects.yaml has an invalid object: {body}")) }
        })
        .await;
        if compared.len() == AT_ONCE {
            let (number, names) = compared.join_next().await.unwrap().unwrap();
            different[number] = names;
        }
        let (ours, theirs) = (ours.clone(), theirs.clone());
        compared.spawn(async move { (number, differences(&ours, &theirs, &object, stride).await) });
    }
    while let Some(finished) = compared.join_next().await {
        let (number, names) = finished.unwrap();
        different[number] = names;
    }
    different.push(requests::differences(&ours, &theirs).await);
    different.push(rules::differences(&ours, &theirs).await);
    different.push(webhooks::differences(&ours, &theirs).await);
    let text = different.concat().iter().fold(String::new(), |text, name| text + name + "\n");
    expect_test::expect_file!["beside_kubernetes/differences.txt"].assert_eq(&text);
}

/// The cases of this object that are answered differently.
async fn differences(ours: &Fixture, theirs: &KubeApiserver, object: &Value, stride: usize) -> Vec<String> {
    let path = format!("{}?dryRun=All", collection(object));
    let mut connection = theirs.connect().await;
    let mut names = Vec::new();
    for (name, changed) in variants(object, stride) {
        // What either says once, because it is busy, is no difference.
        for last in [false, true] {
            let answer = ours.post(&path, &changed).await;
            let body = serde_json::from_slice(&answer.body).unwrap_or_else(|_| answer.text().into());
            let ours = comparable(answer.code.as_u16(), body, answer.warnings);
            let theirs = match connection.create(&path, &changed).await {
                Ok((code, body, warnings)) => comparable(code, correct_service_field(body), warnings),
                Err(_) => {
                    connection = theirs.connect().await;
                    "it fails at this, and ends the connection".into()
                }
            };
            if ours == theirs {
                break;
            }
            if last || KNOWN.contains(name.as_str()) {
                names.push(report(name.clone(), &ours, &theirs));
                break;
            }
        }
    }
    names
}

/// Logs both responses and returns the name. A new difference is logged as an error, which a failed run shows first.
fn report(name: String, ours: &Value, theirs: &Value) -> String {
    if KNOWN.contains(name.as_str()) {
        tracing::info!("{name}\n  ours {ours}\n  theirs {theirs}");
    } else {
        tracing::error!("a new difference: {name}\n  ours {ours}\n  theirs {theirs}");
    }
    name
}

/// For an admission webhook's Service, kube-apiserver asks for the name when the namespace is missing, and the reverse.
/// Kontiki names the field that is missing.
fn correct_service_field(status: Value) -> Value {
    let text = status.to_string();
    let [name, namespace] =
        ["name", "namespace"].map(|field| format!("].clientConfig.service.{field}: Required value"));
    let (from, to) = match (text.contains(&name), text.contains(&namespace)) {
        (true, false) => ("name", "namespace"),
        (false, true) => ("namespace", "name"),
        _ => return status,
    };
    let field = Regex::new(&format!(r"(service[. ]){from}\b")).unwrap();
    serde_json::from_str(&field.replace_all(&text, format!("${{1}}{to}"))).unwrap()
}

/// Where objects of this kind are created.
fn collection(object: &Value) -> String {
    let version = object["apiVersion"].as_str().unwrap();
    let (group, number) = version.split_once('/').unwrap_or(("", version));
    let kind = api::kind::lookup_kind(group, number, object["kind"].as_str().unwrap()).unwrap();
    let root = if group.is_empty() { "api" } else { "apis" };
    let namespace = if kind.scope == api::kind::Scope::Namespaced { "/namespaces/default" } else { "" };
    format!("/{root}/{version}{namespace}/{}", kind.plural)
}

/// The object as it is, and with one field at a time changed; each with a name that says what it is.
fn variants(object: &Value, stride: usize) -> Vec<(String, Value)> {
    let name =
        format!("{}/{}", object["kind"].as_str().unwrap(), object["metadata"]["name"].as_str().unwrap_or_default());
    let mut variants = vec![(name.clone(), object.clone())];
    let mut places = Vec::new();
    list_places(object, "", &mut places);

    for place in places.iter().filter(|place| !["/apiVersion", "/kind", "/metadata"].contains(&place.as_str())) {
        let field = format!("{name} {}", place.replace("~1", "/"));
        let changes = changes(&field, object.pointer(place).unwrap());
        for (name, value) in share(&field, changes, stride) {
            let changed = value.map_or_else(|| without(object, place), |value| with(object, place, value));
            variants.push((name, changed));
        }
    }
    variants
}

/// A variant's name, and the field's new value. Without a value, the field is removed.
type Change = (String, Option<Value>);

fn changes(field: &str, value: &Value) -> Vec<Change> {
    let mut changes = vec![(format!("{field} gone"), None)];
    for other in others(value) {
        let mut text = other.to_string();
        text.truncate(40);
        changes.push((format!("{field} = {text}"), Some(other)));
    }
    changes
}

/// One in `stride` of a field's changes, but at least one, and those that are known to differ.
/// The choice depends only on the field's name, so that it stays the same when other fields are added.
fn share(field: &str, changes: Vec<Change>, stride: usize) -> Vec<Change> {
    let stride = stride.min(changes.len());
    let offset = field.bytes().map(usize::from).sum::<usize>() % stride;

    let numbered = changes.into_iter().enumerate();
    let chosen = numbered.filter(|(number, (name, _))| number % stride == offset || KNOWN.contains(name.as_str()));
    chosen.map(|(_, change)| change).collect()
}

#[test]
fn the_gate_changes_every_field() {
    for value in [json!(null), json!(true), json!(1), json!("a"), json!([1]), json!({})] {
        for field in ["a", "b", "c"] {
            let all = changes(field, &value);
            assert!(!share(field, all.clone(), GATE_STRIDE).is_empty(), "{field}: {value}");
            assert_eq!(share(field, all.clone(), 1), all);
        }
    }
}

/// The JSON pointers of all fields and elements.
fn list_places(value: &Value, place: &str, places: &mut Vec<String>) {
    let inner: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.replace('/', "~1"), value)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(number, value)| (number.to_string(), value)).collect(),
        _ => Vec::new(),
    };
    for (name, value) in inner {
        let place = format!("{place}/{name}");
        places.push(place.clone());
        list_places(value, &place, places);
    }
}

fn with(object: &Value, place: &str, value: Value) -> Value {
    let mut object = object.clone();
    *object.pointer_mut(place).unwrap() = value;
    object
}

fn without(object: &Value, place: &str) -> Value {
    let mut object = object.clone();
    let (parent, name) = place.rsplit_once('/').unwrap();
    match object.pointer_mut(parent).unwrap() {
        Value::Object(fields) => drop(fields.remove(&name.replace("~1", "/"))),
        Value::Array(items) => drop(items.remove(name.parse().unwrap())),
        _ => unreachable!("only those have something in them"),
    }
    object
}

/// What is put in this value's place.
fn others(value: &Value) -> Vec<Value> {
    match value {
        Value::Bool(value) => vec![json!(!value)],
        Value::Number(_) => vec![json!(-1), json!(0), json!(1), json!(70_000), json!(1_u64 << 31), json!("x")],
        Value::String(_) => {
            ["", "Bad_Value!", &"a".repeat(254), "-1", "a/b"].map(Value::from).into_iter().chain([json!(7)]).collect()
        }
        Value::Array(items) => {
            let twice = items.iter().chain(items.first()).cloned().collect();
            vec![json!([]), Value::Array(twice), json!("x")]
        }
        Value::Object(_) => vec![json!({}), Value::Null],
        Value::Null => Vec::new(),
    }
}

/// An answer without what differs from run to run, from server to server, or between Kubernetes' versions.
fn comparable(code: u16, body: Value, mut warnings: Vec<String>) -> Value {
    // The first is Kontiki's own, and the others are newer than the compared version.
    let unknown = ["but does not act on it", "externalIPs is deprecated", "PreferSameZone", "TokenInSecrets is unset"];
    warnings.retain(|warning| !unknown.iter().any(|part| warning.contains(part)));
    let mut answer = json!({ "code": code, "body": body, "warnings": warnings });
    make_comparable(&mut answer);
    answer
}

static MASKS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let masks = [
        ("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
        (r"kube-api-access-\w{5}", "kube-api-access-X"),
        (r"selfType\d+", "selfType"),
        // Names of Go's types.
        (r"(Go (struct field \S+|value) of type) \S+", "$1 T"),
        // It has been said in bytes since 1.35.
        (r"no more than (\d+) characters", "no more than $1 bytes"),
        // There has been one more source since 1.35.
        ("`configMapKeyRef` or `secretKeyRef`", "`configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"),
    ];
    masks.map(|(pattern, with)| (Regex::new(pattern).unwrap(), with)).into()
});

fn make_comparable(value: &mut Value) {
    match value {
        Value::String(text) => {
            for (pattern, with) in MASKS.iter() {
                if let Cow::Owned(masked) = pattern.replace_all(text, *with) {
                    *text = masked;
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(make_comparable),
        Value::Object(fields) => {
            for drawn in ["uid", "creationTimestamp", "resourceVersion", "managedFields", "username"] {
                fields.remove(drawn);
            }
            // Since 1.37, this field of a CSIDriver has a default, and an autoscaler has a generation.
            fields.remove("preventPodSchedulingIfMissing");
            if fields.get("kind").is_some_and(|kind| kind == "HorizontalPodAutoscaler")
                && let Some(Value::Object(metadata)) = fields.get_mut("metadata")
            {
                metadata.remove("generation");
            }
            // Since 1.37, a StatefulSet's rolling update has `maxUnavailable`.
            if fields.contains_key("partition") {
                fields.remove("maxUnavailable");
            }
            if let Some(time) = fields.get_mut("lastPhaseTransitionTime") {
                *time = "now".into();
            }
            // Addresses and ports that the server chose.
            if fields.get("clusterIP").and_then(Value::as_str).is_some_and(|address| address.starts_with("10.96.")) {
                fields.insert("clusterIP".into(), "drawn".into());
                fields.remove("clusterIPs");
            }
            if fields.get("nodePort").is_some_and(|port| *port != 30080) {
                fields.insert("nodePort".into(), "drawn".into());
            }
            // Pods leave a node that is away after 30 seconds here, and after 300 there.
            if fields.get("key").and_then(Value::as_str).is_some_and(|key| key.starts_with("node.kubernetes.io/")) {
                fields.remove("tolerationSeconds");
            }
            fields.values_mut().for_each(make_comparable);
            // The rules of one who asks are in no order there.
            for name in ["resourceRules", "nonResourceRules"] {
                if let Some(Value::Array(rules)) = fields.get_mut(name) {
                    rules.sort_by_cached_key(Value::to_string);
                }
            }
        }
        _ => {}
    }
}

/// A real kube-apiserver with an etcd of its own.
struct KubeApiserver {
    port: u16,
    tls: TlsConnector,
    _processes: [Process; 2],
    _folder: tempfile::TempDir,
}

impl KubeApiserver {
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    async fn start_with(flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new("kubernetes");
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let (cert, key) = authority.issue("kube-apiserver", &[], &[]);
        for (name, text) in [("ca.crt", &authority.pem), ("server.crt", &cert), ("server.key", &key)] {
            write(name, text);
        }
        let port = free_address().port();
        let (etcd, url) = kubernetes::etcd(folder.path()).unwrap();
        let mut server = kubernetes::kube_apiserver(port, folder.path());
        // It would take the address of the default route, which a test has none of.
        server.arg("--advertise-address=192.0.2.1").args(flags);
        let server = Process::spawn(server.arg(format!("--etcd-servers={url}")), &folder.path().join("log")).unwrap();
        let this = Self { port, tls: administrator(&authority), _processes: [server, etcd], _folder: folder };
        testing::eventually(TIMEOUT, async || this.is_ready().await).await;
        this
    }

    async fn is_ready(&self) -> Result<(), String> {
        let mut connection = self.try_connect().await.map_err(|error| error.to_string())?;
        let asked = connection.ask(Method::GET, "/readyz", Bytes::new()).await;
        let (code, body, _) = asked.map_err(|error| error.to_string())?;
        if code == 200 { Ok(()) } else { Err(body.to_string()) }
    }

    async fn try_connect(&self) -> std::io::Result<Connection> {
        let tcp = TcpStream::connect(("127.0.0.1", self.port)).await?;
        tcp.set_nodelay(true)?;
        let stream = self.tls.connect(ServerName::from(std::net::Ipv4Addr::LOCALHOST), tcp).await?;
        handshake(stream).await.map_err(std::io::Error::other)
    }

    async fn connect(&self) -> Connection {
        self.try_connect().await.unwrap()
    }
}

async fn handshake(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> hyper::Result<Connection> {
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(Connection(sender))
}

fn administrator(authority: &Authority) -> TlsConnector {
    let (cert, key) = authority.issue("admin", &["system:masters"], &[]);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(tls_provider::provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let chain = vec![CertificateDer::from_pem_slice(cert.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    Arc::new(config.with_root_certificates(roots).with_client_auth_cert(chain, key).unwrap()).into()
}

struct Connection(SendRequest<Full<Bytes>>);

/// Code, body and warnings.
type Answer = (u16, Value, Vec<String>);

impl Connection {
    async fn create(&mut self, path: &str, object: &Value) -> hyper::Result<Answer> {
        self.ask(Method::POST, path, object.to_string().into()).await
    }

    async fn ask(&mut self, method: Method, path: &str, body: Bytes) -> hyper::Result<Answer> {
        let request = Request::builder().method(method).uri(path).header(header::HOST, "kubernetes");
        let request = request.header(header::CONTENT_TYPE, "application/json").header(header::USER_AGENT, "test/1.0");
        self.0.ready().await?;
        let response = self.0.send_request(request.body(Full::new(body)).unwrap()).await?;
        let warnings = response.headers().get_all(header::WARNING).iter();
        let warnings = warnings.map(|value| value.to_str().unwrap().to_owned()).collect();
        let code = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        let text = || String::from_utf8_lossy(&body).into_owned().into();
        Ok((code, serde_json::from_slice(&body).unwrap_or_else(|_| text()), warnings))
    }
}
