//! One check: a TCP connection, an HTTP or a gRPC request from the node to the pod, or a program in the container.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use node_agent_runtime::runtime::Ran;

use super::connection::Endpoint;
use super::{grpc, http};
use crate::pod::environment::{self, Budget};

/// How a check went.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    /// A success that someone should look at.
    Warning(String),
    Failure(String),
    /// The check could not be made; this counts neither way.
    Unknown(String),
}

/// Runs programs in the containers of one pod: the container's id, the program, how long it may take.
pub(crate) type Programs =
    Arc<dyn Fn(String, Vec<String>, Duration) -> BoxFuture<'static, Result<Ran, String>> + Send + Sync>;

/// What is checked.
pub(super) struct Target<'a> {
    pub(super) container: &'a Container,
    pub(super) id: &'a str,
    /// The pod's address.
    pub(super) address: Option<IpAddr>,
}

pub(super) async fn check(probe: &Probe, at: &Target<'_>, programs: &Programs, limit: Duration) -> Outcome {
    if let Some(action) = &probe.exec {
        let command =
            match environment::words(action.command.as_ref(), &literals(at.container), &mut Budget::of_process(1)) {
                Ok(command) => command,
                Err(error) => return Outcome::Unknown(error.to_string()),
            };
        return judge(&command, programs(at.id.to_owned(), command.clone(), limit).await, limit);
    }
    match tokio::time::timeout(limit, over_the_network(probe, at)).await {
        Ok(outcome) => outcome.unwrap_or_else(Outcome::Unknown),
        Err(_) => Outcome::Failure(format!("context deadline exceeded: no response within {}s", limit.as_secs())),
    }
}

/// `$(NAME)` in a probe's command stands for a variable's `value` as it is written. The last definition counts.
fn literals(container: &Container) -> Vec<(String, String)> {
    let variables = container.env.iter().flatten();
    let pairs = variables.map(|variable| (variable.name.clone(), variable.value.clone().unwrap_or_default()));
    BTreeMap::from_iter(pairs).into_iter().collect()
}

/// An error is a probe that cannot be made.
async fn over_the_network(probe: &Probe, at: &Target<'_>) -> Result<Outcome, String> {
    let endpoint = |host: Option<&str>, port: &IntOrString| Endpoint::of(host, port, at.container, at.address);
    if let Some(action) = &probe.tcp_socket {
        let connected = endpoint(action.host.as_deref(), &action.port)?.connect(false, false).await;
        return Ok(connected.map_or_else(Outcome::Failure, |_| Outcome::Success));
    }
    if let Some(action) = &probe.http_get {
        return Ok(match http::get(action, &endpoint(action.host.as_deref(), &action.port)?).await {
            Ok((200..300, _)) => Outcome::Success,
            Ok((300..400, body)) => Outcome::Warning(format!("Probe terminated redirects, Response body: {body}")),
            Ok((status, _)) => Outcome::Failure(format!("HTTP probe failed with statuscode: {status}")),
            Err(why) => Outcome::Failure(why),
        });
    }
    let action = probe.grpc.as_ref().ok_or("the probe has no handler")?;
    let (service, with_tls) = (action.service.as_deref().unwrap_or_default(), action.mode.as_deref() == Some("TLS"));
    Ok(grpc::check(&endpoint(None, &IntOrString::Int(action.port))?, service, with_tls).await)
}

fn judge(command: &[String], ran: Result<Ran, String>, limit: Duration) -> Outcome {
    match ran {
        Ok(Ran { code: Some(0), .. }) => Outcome::Success,
        Ok(Ran { code: Some(_), output }) => Outcome::Failure(output.trim_end().to_owned()),
        Ok(Ran { code: None, .. }) => {
            Outcome::Failure(format!("command timed out: {:?} timed out after {}s", command.join(" "), limit.as_secs()))
        }
        Err(why) => Outcome::Unknown(why),
    }
}

/// Makes the request, and returns the response's status code.
pub(crate) async fn http_get(
    action: &HTTPGetAction,
    container: &Container,
    pod: Option<IpAddr>,
) -> Result<u16, String> {
    Ok(http::get(action, &Endpoint::of(action.host.as_deref(), &action.port, container, pod)?).await?.0)
}

/// For tests of checks that run none.
#[cfg(test)]
pub(super) fn no_programs() -> Programs {
    Arc::new(|_, _, _| Box::pin(async { Err("there are no programs".to_owned()) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use hyper_util::rt::TokioIo;
    use serde_json::json;

    async fn outcome(probe: serde_json::Value, ports: serde_json::Value) -> Outcome {
        let probe: Probe = serde_json::from_value(probe).unwrap();
        let container: Container = serde_json::from_value(
            json!({ "name": "a", "ports": ports, "env": [{ "name": "PROGRAM", "value": "true" }] }),
        )
        .unwrap();
        let at = Target { container: &container, id: "id", address: Some("127.0.0.1".parse().unwrap()) };
        check(&probe, &at, &programs(), Duration::from_secs(5)).await
    }

    /// `true` ends well, `slow` takes too long, `none` cannot be run; anything else says its name and ends badly.
    fn programs() -> Programs {
        Arc::new(|id, command, _| {
            Box::pin(async move {
                let (code, output) = match command[0].as_str() {
                    "true" => (Some(0), String::new()),
                    "slow" => (None, String::new()),
                    "none" => return Err("not found".to_owned()),
                    other => (Some(1), format!("{other} in {id}\n")),
                };
                Ok(Ran { code, output })
            })
        })
    }

    #[tokio::test]
    async fn exit_codes_decide() {
        for (program, expected) in [
            ("true", Outcome::Success),
            ("$(PROGRAM)", Outcome::Success),
            ("false", Outcome::Failure("false in id".to_owned())),
            ("slow", Outcome::Failure("command timed out: \"slow\" timed out after 5s".to_owned())),
            ("none", Outcome::Unknown("not found".to_owned())),
        ] {
            assert_eq!(outcome(json!({ "exec": { "command": [program] } }), json!([])).await, expected, "{program}");
        }
    }

    #[tokio::test]
    async fn https_asks_whoever_answers() {
        let key = rcgen::generate_simple_self_signed(["nobody.example".to_owned()]).unwrap();
        let (certificate, key) = (key.cert.der().clone(), key.signing_key.serialize_der());
        let provider = Arc::new(tls_provider::provider());
        let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let key = rustls::pki_types::PrivateKeyDer::try_from(key).unwrap();
        let config = config.unwrap().with_no_client_auth().with_single_cert(vec![certificate], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = tokio::spawn(async move {
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                let Ok(tls) = acceptor.accept(tcp).await else { continue };
                let router = axum::Router::new().route("/ok", get(|| async { "fine" }));
                let service = hyper_util::service::TowerToHyperService::new(router);
                let connection =
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(tls), service);
                connection.await.ok();
            }
        });
        let asks = |scheme: &str| json!({ "httpGet": { "path": "/ok", "port": port, "scheme": scheme } });
        assert_eq!(outcome(asks("HTTPS"), json!([])).await, Outcome::Success);
        assert!(matches!(outcome(asks("HTTP"), json!([])).await, Outcome::Failure(_)), "it speaks TLS alone");
        server.abort();
        let gone = outcome(asks("HTTPS"), json!([])).await;
        assert!(matches!(gone, Outcome::Failure(_)), "{gone:?}");
    }

    #[tokio::test]
    async fn http_codes_decide() {
        let router = axum::Router::new()
            .route("/ok", get(|| async { "fine" }))
            .route("/bad", get(|| async { axum::http::StatusCode::SERVICE_UNAVAILABLE }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = tokio::task::spawn(async move { axum::serve(listener, router).await });
        let ports = json!([{ "name": "web", "containerPort": port }]);
        let by_name = json!({ "httpGet": { "path": "ok", "port": "web" } });
        assert_eq!(outcome(by_name, ports.clone()).await, Outcome::Success);
        let bad = json!({ "httpGet": { "path": "/bad", "port": port } });
        assert_eq!(
            outcome(bad, ports.clone()).await,
            Outcome::Failure("HTTP probe failed with statuscode: 503".to_owned())
        );
        let tcp = json!({ "tcpSocket": { "port": port } });
        assert_eq!(outcome(tcp, ports.clone()).await, Outcome::Success);
        let exec = json!({ "exec": { "command": ["true"] } });
        assert_eq!(outcome(exec, ports.clone()).await, Outcome::Success);
        server.abort();
        let unknown = json!({ "tcpSocket": { "port": "none" } });
        assert!(matches!(outcome(unknown, ports).await, Outcome::Unknown(_)));
    }
}
