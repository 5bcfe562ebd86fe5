//! Loads on admission: creates of a custom resource with 20 CEL rules or through a webhook, and hooks that match nothing.

use std::{
    convert::Infallible,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use kontiki_pki::{Authority, Leaf};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde::Deserialize;
use serde_json::{Value, json};
use testing::kubernetes::Process;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;

use crate::{
    api::{CONNECTIONS, Endpoint, JSON},
    load::{Figures, note, times},
};

/// The resource whose schema has the 20 rules.
pub const WITH_RULES: &str = "ruleds";
/// The resource with the same schema, no rules, and a validating webhook.
pub const WITH_WEBHOOK: &str = "hookeds";
const GROUP: &str = "bench.example.com";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
/// Policies, and as many webhooks, that match no request of a load.
pub const BYSTANDERS: usize = 10;
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

const RULES: [&str; 20] = [
    "self.replicas >= self.minReplicas",
    "self.replicas <= self.maxReplicas",
    "self.minReplicas <= self.maxReplicas",
    "self.mode in ['primary', 'standby']",
    "self.mode != 'standby' || has(self.source)",
    "!has(self.source) || self.source.startsWith('https://')",
    "self.image.contains(':')",
    "!self.image.endsWith(':latest')",
    "self.image.matches('^[a-z0-9./-]+:[a-z0-9.]+$')",
    "self.image.split('/')[0] == 'registry.example.com'",
    "size(self.ports) > 0",
    "self.ports.all(p, p.port > 0 && p.port < 65536)",
    "self.ports.all(p, self.ports.exists_one(q, q.name == p.name))",
    "self.ports.exists(p, p.name == 'http')",
    "self.ports.filter(p, p.port < 1024).size() <= 2",
    "self.ports.map(p, p.port).isSorted()",
    "self.settings.all(key, key.size() <= 32)",
    "'tier' in self.settings && self.settings['tier'] != ''",
    "isQuantity(self.memory) && quantity(self.memory).isGreaterThan(quantity('1Mi'))",
    "duration(self.timeout) <= duration('1h')",
];

fn collection(plural: &str) -> String {
    format!("/apis/{GROUP}/v1/namespaces/default/{plural}")
}

/// `ruleds` are of kind `Ruled`.
fn kind(plural: &str) -> String {
    format!("{}{}", plural[..1].to_uppercase(), &plural[1..plural.len() - 1])
}

fn definition(plural: &str, rules: &[&str]) -> Value {
    let (text, number) = (json!({ "type": "string", "maxLength": 128 }), json!({ "type": "integer" }));
    let port = json!({ "type": "object", "properties": { "name": text, "port": number } });
    let spec = json!({
        "type": "object",
        "x-kubernetes-validations": rules.iter().map(|rule| json!({ "rule": rule })).collect::<Vec<_>>(),
        "properties": {
            "replicas": number, "minReplicas": number, "maxReplicas": number,
            "mode": text, "source": text, "image": text, "memory": text, "timeout": text,
            "ports": { "type": "array", "maxItems": 16, "items": port },
            "settings": { "type": "object", "maxProperties": 16, "additionalProperties": text },
        },
    });
    let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.{GROUP}") },
        "spec": {
            "group": GROUP, "scope": "Namespaced", "names": { "plural": plural, "kind": kind(plural) },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    })
}

/// The rules and the webhook both refuse an object without replicas.
fn object(plural: &str, name: &str, replicas: u32) -> Bytes {
    let kind = kind(plural);
    let mut text = format!(
        r#"{{"apiVersion":"{GROUP}/v1","kind":"{kind}","metadata":{{"name":"{name}"}},"spec":{{"replicas":{replicas},"#
    );
    text.push_str(concat!(
        r#""minReplicas":1,"maxReplicas":5,"mode":"standby","source":"https://primary.example.com","#,
        r#""image":"registry.example.com/team/app:1.2.3","memory":"512Mi","timeout":"30s","#,
        r#""ports":[{"name":"http","port":80},{"name":"https","port":443},{"name":"metrics","port":9090}],"#,
        r#""settings":{"tier":"backend","zone":"a","log-level":"info"}}}"#,
    ));
    text.into()
}

fn rule(plural: &str) -> Value {
    json!({ "apiGroups": [GROUP], "apiVersions": ["v1"], "resources": [plural], "operations": ["CREATE", "UPDATE"] })
}

async fn post(endpoint: &Endpoint, path: &str, body: Bytes) -> Result<(http::StatusCode, String)> {
    let request = Request::post(path).header(header::CONTENT_TYPE, JSON);
    let (status, body) = endpoint.connect().await?.send(request, body).await?;
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}

async fn create(endpoint: &Endpoint, path: &str, object: &Value) -> Result<()> {
    let (status, body) = post(endpoint, path, object.to_string().into()).await?;
    ensure!(status.is_success(), "{path} returned {status}: {body}");
    Ok(())
}

/// The webhook, in a process of its own; dropping it ends it.
pub struct Webhook {
    _process: Process,
    client_config: Value,
}

impl Webhook {
    /// Starts this program as the webhook, with its certificate in `folder`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(folder: &Path) -> Result<Self> {
        let authority = Authority::generate("bench")?;
        let addresses = vec![[127, 0, 0, 1].into()];
        let leaf = Leaf { common_name: "webhook".into(), addresses, server: true, ..Leaf::default() };
        authority.issue(&leaf)?.save(folder, "webhook")?;
        let port = testing::free_address().port();
        let mut command = crate::this_benchmark()?;
        command.args(["--webhook", &port.to_string(), "--pki"]).arg(folder);
        let process = Process::spawn(&mut command, &folder.join("webhook.log"))?;
        let url = format!("https://127.0.0.1:{port}/");
        Ok(Self {
            _process: process,
            client_config: json!({ "url": url, "caBundle": BASE64_STANDARD.encode(authority.cert()) }),
        })
    }

    fn configuration(&self, name: &str, plural: &str) -> Value {
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": { "name": name },
            "webhooks": [{
                "name": format!("{name}.{GROUP}"), "clientConfig": self.client_config, "rules": [rule(plural)],
                "sideEffects": "None", "admissionReviewVersions": ["v1"],
            }],
        })
    }

    /// Creates both CRDs and the webhook's configuration, and waits until the rules and the webhook refuse a bad object.
    ///
    /// # Errors
    /// When they do not.
    pub async fn install(&self, endpoint: &Endpoint) -> Result<()> {
        for crd in [definition(WITH_RULES, &RULES), definition(WITH_WEBHOOK, &[])] {
            create(endpoint, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &crd).await?;
        }
        let path = format!("{ADMISSION}/validatingwebhookconfigurations");
        create(endpoint, &path, &self.configuration("measured", WITH_WEBHOOK)).await?;
        let deadline = Instant::now() + SETUP_TIMEOUT;
        for (plural, refusal) in [(WITH_RULES, "failed rule"), (WITH_WEBHOOK, "denied the request")] {
            loop {
                let path = format!("{}?dryRun=All", collection(plural));
                let (_, body) = post(endpoint, &path, object(plural, "bad", 0)).await?;
                if body.contains(refusal) {
                    break;
                }
                ensure!(Instant::now() < deadline, "a bad object of {plural} is not refused: {body}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    /// Creates [`BYSTANDERS`] webhooks and bound policies for other resources.
    ///
    /// # Errors
    /// When one is refused.
    pub async fn add_bystanders(&self, endpoint: &Endpoint) -> Result<()> {
        for number in 0..BYSTANDERS {
            let (name, plural) = (format!("bystander-{number}"), format!("others{number}"));
            let constraints = json!({ "resourceRules": [rule(&plural)] });
            let policy =
                json!({ "matchConstraints": constraints, "validations": [{ "expression": "has(object.spec)" }] });
            let binding = json!({ "policyName": name, "validationActions": ["Deny"] });
            for (resource, object) in [
                ("validatingwebhookconfigurations", self.configuration(&name, &plural)),
                ("validatingadmissionpolicies", json!({ "metadata": { "name": name }, "spec": policy })),
                ("validatingadmissionpolicybindings", json!({ "metadata": { "name": name }, "spec": binding })),
            ] {
                create(endpoint, &format!("{ADMISSION}/{resource}"), &object).await?;
            }
        }
        Ok(())
    }
}

/// Deletes all validating webhooks and policies.
///
/// # Errors
/// When that is refused.
pub async fn remove_hooks(endpoint: &Endpoint) -> Result<()> {
    let mut connection = endpoint.connect().await?;
    for resource in
        ["validatingwebhookconfigurations", "validatingadmissionpolicybindings", "validatingadmissionpolicies"]
    {
        connection.ask(Method::DELETE, &format!("{ADMISSION}/{resource}"), Bytes::new()).await?;
    }
    Ok(())
}

/// Creates objects of a resource for a while.
///
/// # Errors
/// When a request fails.
pub async fn run(plural: &'static str, duration: Duration, endpoint: &Endpoint) -> Result<Figures> {
    let run = std::time::SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros());
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(endpoint.connect().await?);
    }
    let (start, mut clients) = (Instant::now(), JoinSet::new());
    for (number, mut connection) in connections.into_iter().enumerate() {
        clients.spawn(async move {
            let (path, mut latencies) = (collection(plural), times());
            while start.elapsed() < duration {
                let body = object(plural, &format!("o-{run:x}-{number}-{}", latencies.len()), 3);
                let sent = Instant::now();
                connection.ask(Method::POST, &path, body).await?;
                note(&mut latencies, sent.elapsed());
            }
            anyhow::Ok(latencies)
        });
    }
    let mut all = times();
    while let Some(finished) = clients.join_next().await {
        all.add(finished??)?;
    }
    Ok(Figures::of(&all, start.elapsed(), 0))
}

/// Serves the webhook over HTTP/1.1 and HTTP/2 until the process is ended.
///
/// # Errors
/// When the port is taken or the certificate cannot be read.
pub async fn serve(port: u16, folder: &Path) -> Result<()> {
    let chain = vec![CertificateDer::from_pem_file(folder.join("webhook.crt"))?];
    let key = PrivateKeyDer::from_pem_file(folder.join("webhook.key"))?;
    let builder = ServerConfig::builder_with_provider(Arc::new(tls_provider::provider()));
    let mut config =
        builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let (acceptor, listener) = (TlsAcceptor::from(Arc::new(config)), TcpListener::bind(("127.0.0.1", port)).await?);
    loop {
        let (tcp, _) = listener.accept().await?;
        tcp.set_nodelay(true)?;
        let acceptor = acceptor.clone();
        drop(tokio::spawn(async move {
            let Ok(stream) = acceptor.accept(tcp).await else { return };
            let server = auto::Builder::new(TokioExecutor::new());
            drop(server.serve_connection(TokioIo::new(stream), service_fn(review)).await);
        }));
    }
}

async fn review(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    #[derive(Deserialize, Default)]
    struct Review {
        request: Reviewed,
    }
    #[derive(Deserialize, Default)]
    struct Reviewed {
        uid: String,
        object: Object,
    }
    #[derive(Deserialize, Default)]
    struct Object {
        spec: Spec,
    }
    #[derive(Deserialize, Default)]
    struct Spec {
        replicas: u32,
    }
    let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let Reviewed { uid, object } = serde_json::from_slice::<Review>(&body).unwrap_or_default().request;
    let allowed = object.spec.replicas > 0;
    let text = format!(
        r#"{{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{{"uid":"{uid}","allowed":{allowed}}}}}"#
    );
    let mut response = Response::new(Full::from(text));
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(JSON));
    Ok(response)
}
