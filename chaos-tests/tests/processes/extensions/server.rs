//! The pods' program: admission and conversion webhooks and an aggregated API server, written with kube-rs.

use std::{convert::Infallible, sync::Arc};

use axum::body::Body;
use http::{Request, Response, StatusCode, request::Parts};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::{authorization::v1::SubjectAccessReview, core::v1::ConfigMap};
use kube::{
    Api, Client,
    api::PostParams,
    core::conversion::{ConversionRequest, ConversionResponse, ConversionReview},
};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const GROUP: &str = "hello.example.com";

/// Serves on port 8443, with the certificate in `/tls`.
pub(super) async fn run() {
    let client = Client::try_default().await.expect("the pod has a service account");
    let acceptor = TlsAcceptor::from(Arc::new(tls(&client).await));
    let listener = TcpListener::bind("0.0.0.0:8443").await.expect("the port is free");
    while let Ok((tcp, _)) = listener.accept().await {
        let (acceptor, client) = (acceptor.clone(), client.clone());
        tokio::spawn(async move {
            tcp.set_nodelay(true).ok();
            let Ok(stream) = acceptor.accept(tcp).await else { return };
            let is_front_proxy = stream.get_ref().1.peer_certificates().is_some();
            let service = service_fn(move |request| serve(client.clone(), is_front_proxy, request));
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.ok();
        });
    }
}

/// Clients may be anonymous, or have a certificate of the CA that the cluster publishes for its front proxy.
async fn tls(client: &Client) -> ServerConfig {
    let published = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let published = published.get("extension-apiserver-authentication").await.expect("the ConfigMap is readable");
    let data = published.data.unwrap_or_default();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(
        CertificateDer::pem_slice_iter(data["requestheader-client-ca-file"].as_bytes()).flatten(),
    );
    let provider = Arc::new(tls_provider::provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let verifier = verifier.allow_unauthenticated().build().expect("there is a CA");
    let certificate = CertificateDer::from_pem_file("/tls/tls.crt").expect("a certificate");
    let key = PrivateKeyDer::from_pem_file("/tls/tls.key").expect("a key");
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("TLS versions");
    builder.with_client_cert_verifier(verifier).with_single_cert(vec![certificate], key).expect("a matching key")
}

async fn serve(client: Client, is_front_proxy: bool, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let result = match parts.uri.path() {
        "/mutate" | "/validate" => Ok(admit(parts.uri.path(), &serde_json::from_slice(&body).expect("a review"))),
        "/convert" => Ok(convert(serde_json::from_slice(&body).expect("a review"))),
        _ if is_front_proxy => aggregated(client, &parts).await,
        _ => Err(StatusCode::UNAUTHORIZED),
    };
    let (code, body) = match result {
        Ok(body) => (StatusCode::OK, body),
        Err(code) => (
            code,
            json!({ "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code.as_u16(), "message": code.to_string() }),
        ),
    };
    let response = Response::builder().status(code).header("content-type", "application/json");
    Ok(response.body(Body::from(body.to_string())).expect("a response"))
}

fn pod_name() -> String {
    std::env::var("POD_NAME").unwrap_or_default()
}

/// Labels an object with this pod's name, and denies the host `forbidden`.
fn admit(path: &str, review: &Value) -> Value {
    let request = &review["request"];
    let mut response = json!({ "uid": request["uid"], "allowed": true });
    if path == "/mutate" {
        let patch = json!([{ "op": "add", "path": "/metadata/labels", "value": { "admitted-by": pod_name() } }]);
        // As kube-rs writes it: an array of bytes, not base64.
        response["patch"] = json!(patch.to_string().into_bytes());
        response["patchType"] = "JSONPatch".into();
    } else if request["object"]["spec"]["address"] == "forbidden" {
        response["allowed"] = false.into();
        response["status"] = json!({ "message": "this address is forbidden" });
    }
    json!({ "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response })
}

/// `spec.address` of v1 is `spec.host` of v2.
fn convert(review: ConversionReview) -> Value {
    let request = ConversionRequest::from_review(review).expect("a request");
    let (from, to) =
        if request.desired_api_version.ends_with("/v2") { ("address", "host") } else { ("host", "address") };
    let mut objects = request.objects.clone();
    for object in &mut objects {
        object["apiVersion"] = request.desired_api_version.as_str().into();
        object["spec"] = json!({ to: object["spec"][from] });
    }
    json!(ConversionResponse::for_request(request).success(objects).into_review())
}

/// Discovery, and a cluster-scoped resource `greetings` that greets whoever may get it.
async fn aggregated(client: Client, parts: &Parts) -> Result<Value, StatusCode> {
    let group_version = format!("{GROUP}/v1");
    let rest = parts.uri.path().strip_prefix(&format!("/apis/{group_version}")).ok_or(StatusCode::NOT_FOUND)?;
    if rest.is_empty() {
        let resource = json!({ "name": "greetings", "singularName": "greeting", "kind": "Greeting", "namespaced": false, "verbs": ["get"] });
        return Ok(
            json!({ "apiVersion": "v1", "kind": "APIResourceList", "groupVersion": group_version, "resources": [resource] }),
        );
    }
    let name = rest.strip_prefix("/greetings/").ok_or(StatusCode::NOT_FOUND)?;
    let values = |header: &str| -> Vec<&str> {
        parts.headers.get_all(header).iter().filter_map(|value| value.to_str().ok()).collect()
    };
    let (user, groups) = (values("x-remote-user").concat(), values("x-remote-group"));
    let attributes = json!({ "group": GROUP, "resource": "greetings", "verb": "get", "name": name });
    let review =
        json!({ "metadata": {}, "spec": { "user": user, "groups": groups, "resourceAttributes": attributes } });
    let review: SubjectAccessReview = serde_json::from_value(review).expect("a review");
    let reviews = Api::<SubjectAccessReview>::all(client);
    let review = reviews.create(&PostParams::default(), &review).await.map_err(|_| StatusCode::FAILED_DEPENDENCY)?;
    if !review.status.is_some_and(|status| status.allowed) {
        return Err(StatusCode::FORBIDDEN);
    }
    Ok(
        json!({ "apiVersion": group_version, "kind": "Greeting", "metadata": { "name": name }, "user": user, "pod": pod_name() }),
    )
}
