//! A made-up cluster, and a real proxy that serves what was translated.

use std::{collections::BTreeMap, convert::Infallible, fmt::Write as _, net::SocketAddr, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json, value::RawValue};
use testing::free_address;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::{Cluster, Configuration};
use crate::proxy::{Options, Proxy};
use crate::route_table::format::decode;
use crate::route_table::parts::{self, Kind};

/// What a proxy makes of the documents.
fn republished(configuration: &Configuration) -> Configuration {
    let json = |kind| parts::join::<Box<RawValue>>(&configuration.document(kind).split().unwrap()).unwrap();
    Configuration {
        table: decode(&json(Kind::Routes)).unwrap(),
        credentials: decode(&json(Kind::Certificates)).unwrap(),
    }
}

/// Objects in YAML, as a list. Each is in the namespace `a` unless it names one, and older than those after it.
///
/// Every other Service exists with port 80 named `http`, unless its name begins with `missing`. Secrets whose names begin
/// with `cert` hold a certificate, and `mismatched` has the key of another. A namespace has the label `team` with its name.
/// Looking up the name `panics` does that.
pub(crate) struct Given(pub(crate) Vec<Value>);

impl Given {
    pub(crate) fn new(yaml: &str) -> Self {
        let mut objects: Vec<Value> = serde_saphyr::from_str(yaml).unwrap();
        for (index, object) in objects.iter_mut().enumerate() {
            let metadata = &mut object["metadata"];
            if metadata["namespace"].is_null() {
                metadata["namespace"] = "a".into();
            }
            metadata["creationTimestamp"] = format!("2026-01-01T00:00:{index:02}Z").into();
        }
        Self(objects)
    }

    /// Those whose kind ends like this.
    pub(crate) fn all<T: DeserializeOwned>(&self, kind: &str) -> Vec<T> {
        let objects = self.0.iter().filter(|object| object["kind"].as_str().unwrap().ends_with(kind));
        objects.map(|object| serde_json::from_value(object.clone()).unwrap()).collect()
    }

    fn named(&self, kind: &str, name: &str) -> Vec<Bytes> {
        assert_ne!(name, "panics", "a planted bug");
        let objects = self.0.iter().filter(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        objects.map(|object| Bytes::from(object.to_string())).collect()
    }
}

impl Cluster for Given {
    fn service(&self, _namespace: &str, name: &str) -> Option<Bytes> {
        let usual = json!({"spec": {"ports": [{"name": "http", "port": 80}]}}).to_string();
        self.named("Service", name).pop().or_else(|| (!name.starts_with("missing")).then(|| usual.into()))
    }

    fn endpoint_slices(&self, _namespace: &str, service: &str) -> Vec<Bytes> {
        self.named("EndpointSlice", service)
    }

    fn secret(&self, _namespace: &str, name: &str) -> Option<Bytes> {
        if let Some(given) = self.named("Secret", name).pop() {
            return Some(given);
        }
        let pair = || rcgen::generate_simple_self_signed(vec!["a.test".to_owned()]).unwrap();
        let own = pair();
        let key = match name {
            "mismatched" => pair().signing_key.serialize_pem(),
            "garbage" => "not a key".to_owned(),
            _ if name.starts_with("cert") => own.signing_key.serialize_pem(),
            _ => return None,
        };
        let data = json!({"tls.crt": STANDARD.encode(own.cert.pem()), "tls.key": STANDARD.encode(key)});
        Some(json!({"data": data}).to_string().into())
    }

    fn config_map(&self, _namespace: &str, name: &str) -> Option<Bytes> {
        self.named("ConfigMap", name).pop()
    }

    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String> {
        BTreeMap::from([("team".to_owned(), name.to_owned())])
    }
}

/// A proxy on the loopback interface.
pub(crate) struct Served {
    proxy: Proxy,
    /// What stands in for each port of the table.
    pub(crate) ports: BTreeMap<u16, SocketAddr>,
}

impl Served {
    /// Without TLS. Each Service is a backend that describes the request.
    pub(crate) async fn new(configuration: &Configuration) -> Self {
        let mut configuration = configuration.clone();
        configuration.table.listeners.iter_mut().for_each(|listener| listener.tls = false);
        let mut served = Self::empty(|_| {});
        served.apply(&configuration, &[]).await;
        served
    }

    pub(crate) fn empty(change: impl FnOnce(&mut Options)) -> Self {
        let admin = free_address();
        let mut options = Options { address: Some(admin.ip()), admin_port: admin.port(), ..Options::default() };
        change(&mut options);
        Self { proxy: Proxy::start(options).unwrap(), ports: BTreeMap::new() }
    }

    /// A Service without one of these endpoints is a backend that describes the request.
    pub(crate) async fn apply(&mut self, configuration: &Configuration, given: &[(&str, SocketAddr)]) {
        let mut table = configuration.table.clone();
        for (key, endpoints) in &mut table.endpoints {
            let name = key.split(['/', ':']).nth(1).unwrap();
            *endpoints = given.iter().filter(|(own, _)| *own == name).map(|(_, address)| *address).collect();
            if endpoints.is_empty() {
                endpoints.push(backend(name.to_owned()).await);
            }
        }
        for listener in &mut table.listeners {
            listener.port = self.ports.entry(listener.port).or_insert_with(free_address).port();
        }
        // Whatever is served in a test must also reach a proxy unchanged.
        let configuration = Configuration { table, credentials: configuration.credentials.clone() };
        assert_eq!(republished(&configuration), configuration);
        self.proxy.serve(&configuration.table, &configuration.credentials);
    }

    /// The whole response to `[METHOD] HOST[:PORT]/TARGET [HEADER=VALUE]...`, with its head in lower case.
    pub(crate) async fn send(&self, request: &str) -> String {
        let mut words = request.split(' ').peekable();
        let method = words.next_if(|word| !word.contains('/')).unwrap_or("GET");
        let (authority, target) = words.next().unwrap().split_once('/').unwrap();
        let port: u16 = authority.split_once(':').map_or(80, |(_, port)| port.parse().unwrap());
        let mut text = format!("{method} /{target} HTTP/1.0\r\nHost: {authority}\r\n");
        for header in words {
            write!(text, "{}\r\n", header.replacen('=', ": ", 1).replacen("Basic+", "Basic ", 1)).unwrap();
        }
        text.push_str("\r\n");
        let mut stream = TcpStream::connect(self.ports[&port]).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut response = String::new();
        tokio::time::timeout(Duration::from_secs(30), stream.read_to_string(&mut response)).await.unwrap().unwrap();
        let head = response.find("\r\n\r\n").unwrap();
        response[..head].make_ascii_lowercase();
        // A redirect names the port that stands in for the listener's.
        response.replace(&format!(":{}/", self.ports[&port].port()), ":LISTENER/")
    }

    /// The Service, followed by the target if that changed; or the status, followed by the location.
    pub(crate) async fn outcome(&self, request: &str) -> String {
        let response = self.send(request).await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = &head[9..12];
        if status != "200" {
            let location = head.lines().find_map(|line| line.strip_prefix("location:"));
            return format!("{status}{}", location.unwrap_or_default());
        }
        let line = body.lines().next().unwrap();
        let sent = request[request.find('/').unwrap()..].split(' ').next().unwrap();
        line.strip_suffix(&format!(" {sent}")).unwrap_or(line).to_owned()
    }

    /// Checks lines of the form `REQUEST -> OUTCOME`.
    pub(crate) async fn expect(&self, cases: &str) {
        let mut wrong = Vec::new();
        for case in cases.lines().map(str::trim).filter(|case| !case.is_empty()) {
            let (request, expected) = case.split_once(" -> ").unwrap();
            let outcome = self.outcome(request).await;
            if outcome != expected {
                wrong.push(format!("{case}, but it was {outcome}"));
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    /// How many of 100 requests have this outcome.
    pub(crate) async fn share(&self, request: &str, outcome: &str) -> usize {
        let mut count = 0;
        for _ in 0..100 {
            count += usize::from(self.outcome(request).await == outcome);
        }
        count
    }
}

/// What a Service whose name begins with `auth` responds: the status in the cookie, or else 401.
fn verdict(request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let header = |name| request.headers().get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap());
    let about = ["host", "x-original-method", "x-original-url", "x-real-ip"].map(|name| header(name).unwrap());
    Response::builder()
        .status(header("cookie").unwrap_or("401"))
        .header("x-asked", format!("{} {} {}", request.method(), request.uri(), about.join(" ")).into_bytes())
        .header("x-user", "ann")
        .header("set-cookie", "fresh")
        .header("www-authenticate", "Bearer")
        .body(Full::from("a verdict"))
        .unwrap()
}

async fn backend(name: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let name = name.clone();
            let describe = service_fn(move |request: Request<Incoming>| {
                if name.starts_with("auth") {
                    return std::future::ready(Ok(verdict(&request)));
                }
                let mut text = format!("{name} {}\n{:?}\n", request.uri().path_and_query().unwrap(), request.version());
                for (name, value) in request.headers() {
                    writeln!(text, "saw {name}: {}", value.to_str().unwrap()).unwrap();
                }
                std::future::ready(Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(text)))))
            });
            tokio::spawn(async move {
                auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), describe).await.ok();
            });
        }
    });
    address
}
