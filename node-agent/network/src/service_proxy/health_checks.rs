//! `healthCheckNodePort`: tells a load balancer which nodes have local endpoints of a Service with
//! `externalTrafficPolicy: Local`.
//!
//! The response is kube-proxy's: 200 or 503, with the number of endpoints in a header and in a JSON body. The port is
//! open only while such a Service exists.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::ServiceSpec;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::claims::Update;
use super::frontends::{Place, port_number};
use super::{Filter, Key, Known};
use crate::dns::is_ready;
use crate::listener::accept;

/// A connection is for one question; whoever takes longer is no balancer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// What a Service wants to be told about this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HealthCheck {
    /// Where balancers ask.
    port: u16,
    /// Endpoints that are ready on this node.
    endpoints: usize,
}

impl HealthCheck {
    /// Reads a Service and its slices.
    pub(super) fn of(spec: &ServiceSpec, slices: &[&EndpointSlice], place: &Place) -> Option<Self> {
        let port = spec.health_check_node_port.and_then(port_number)?;
        // Those on their way out are not ready, so that balancers turn away before they are gone.
        let here = slices
            .iter()
            .flat_map(|slice| slice.endpoints.iter().flatten())
            .filter(|endpoint| endpoint.node_name.as_ref() == Some(&place.node) && is_ready(endpoint));
        let addresses: BTreeSet<&String> = here.filter_map(|endpoint| endpoint.addresses.first()).collect();
        Some(Self { port, endpoints: addresses.len() })
    }
}

/// What is said at a port.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Answer {
    service: Key,
    endpoints: usize,
    /// The packet filter is as it should be.
    is_programmed: bool,
}

/// A port that is listened at, until it is dropped.
struct Port {
    answer: watch::Sender<Answer>,
    _task: AbortOnDropHandle<()>,
}

/// A filter, and the answers about what it programs.
pub(super) struct HealthChecks<F> {
    filter: F,
    ports: BTreeMap<SocketAddr, Port>,
    /// Ports that could not be opened, which has been logged.
    busy: BTreeSet<SocketAddr>,
}

impl<F> HealthChecks<F> {
    pub(super) fn new(filter: F) -> Self {
        Self { filter, ports: BTreeMap::new(), busy: BTreeSet::new() }
    }

    /// Answers at the addresses of the node.
    async fn answer(&mut self, known: &Known, is_programmed: bool) {
        let mut wanted = BTreeMap::new();
        for (service, proxied) in &known.proxied {
            let Some(HealthCheck { port, endpoints }) = proxied.health_check else { continue };
            for address in known.place.all_addresses() {
                wanted.insert(
                    SocketAddr::new(*address, port),
                    Answer { service: service.clone(), endpoints, is_programmed },
                );
            }
        }
        self.ports.retain(|at, _| wanted.contains_key(at));
        let was_busy = std::mem::take(&mut self.busy);
        for (at, answer) in wanted {
            if let Some(port) = self.ports.get(&at) {
                port.answer.send_replace(answer);
                continue;
            }
            match TcpListener::bind(at).await {
                Ok(listener) => self.ports.insert(at, Port::open(listener, answer)),
                // The next look at the filter tries again.
                Err(error) => {
                    let (namespace, name) = &answer.service;
                    if !was_busy.contains(&at) {
                        tracing::warn!(%error, address = %at, namespace, service = name, "cannot serve health checks");
                    }
                    self.busy.insert(at);
                    None
                }
            };
        }
    }
}

impl<F: Filter + Send> Filter for HealthChecks<F> {
    async fn sync(&mut self, known: &Known, update: Update, check: bool) -> io::Result<()> {
        let done = self.filter.sync(known, update, check).await;
        self.answer(known, done.is_ok()).await;
        done
    }
}

impl Port {
    fn open(listener: TcpListener, answer: Answer) -> Self {
        let (sender, answers) = watch::channel(answer);
        let serve = async move {
            let never = CancellationToken::new();
            accept(listener, &never, |stream| reply(stream, answers.borrow().clone())).await;
        };
        Self { answer: sender, _task: AbortOnDropHandle::new(tokio::spawn(serve.boxed())) }
    }
}

async fn reply(stream: TcpStream, answer: Answer) {
    let service = service_fn(|_: Request<Incoming>| std::future::ready(response(&answer)));
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(ANSWER_LIMIT, connection).await {
        tracing::debug!(%error, "a health check connection failed");
    }
}

fn response(answer: &Answer) -> Result<Response<Full<Bytes>>, Infallible> {
    let Answer { service: (namespace, name), endpoints, is_programmed } = answer;
    let body = serde_json::json!({
        "service": { "namespace": namespace, "name": name },
        "localEndpoints": endpoints,
        "serviceProxyHealthy": is_programmed,
    });
    let mut response = Response::new(Full::from(body.to_string()));
    if *endpoints == 0 || !is_programmed {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, header::HeaderValue::from_static("nosniff"));
    headers.insert("x-load-balancing-endpoint-weight", (*endpoints).into());
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::services::Services;
    use client::changes::Change;

    /// A filter that can be told to fail.
    struct Told {
        works: bool,
    }

    impl Filter for Told {
        async fn sync(&mut self, _known: &Known, _update: Update, _check: bool) -> io::Result<()> {
            if self.works { Ok(()) } else { Err(io::Error::other("told to")) }
        }
    }

    /// The status, the weight and the body that a balancer gets; an error when nobody listens.
    async fn ask(port: u16) -> io::Result<(u16, usize, Value)> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: node\r\n\r\n").await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let weight = head.lines().find_map(|line| line.strip_prefix("x-load-balancing-endpoint-weight: "));
        Ok((status, weight.unwrap().parse().unwrap(), serde_json::from_str(body)?))
    }

    fn slice(endpoints: &[(&str, &str, bool)]) -> Change<EndpointSlice> {
        let endpoint = |(address, node, ready): &(&str, &str, bool)| {
            let conditions = json!({ "ready": ready });
            json!({ "addresses": [address], "nodeName": node, "conditions": conditions })
        };
        let endpoints: Vec<Value> = endpoints.iter().map(endpoint).collect();
        let slice = json!({
            "metadata": { "name": "web-x", "namespace": "a", "labels": { "kubernetes.io/service-name": "web" } },
            "addressType": "IPv4", "endpoints": endpoints, "ports": [{ "port": 8080 }],
        });
        Change::Applied(serde_json::from_value(slice).unwrap())
    }

    #[tokio::test]
    async fn balancers_hear_of_the_endpoints_on_this_node_as_long_as_there_is_the_service() {
        let port = testing::free_address().port();
        let place = Place { node: "n1".to_owned(), addresses: vec![Ipv4Addr::LOCALHOST.into()], ..Place::default() };
        let mut checks = HealthChecks::new(Told { works: true });
        let (mut known, services) = (Known::new(place), Services::default());
        let service: k8s_openapi::api::core::v1::Service = serde_json::from_value(json!({
            "metadata": { "name": "web", "namespace": "a" },
            "spec": {
                "type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": port,
                "clusterIP": "10.96.0.7", "ports": [{ "port": 80 }],
            },
        }))
        .unwrap();
        known.take_service(Change::Applied(service.clone()), &services);
        for (endpoints, works, expected) in [
            (vec![("10.244.2.2", "n2", true)], true, (503, 0)),
            (vec![("10.244.1.2", "n1", true), ("10.244.1.3", "n1", false), ("10.244.2.2", "n2", true)], true, (200, 1)),
            (vec![("10.244.1.2", "n1", true), ("10.244.1.3", "n1", true)], false, (503, 2)),
        ] {
            known.take_slice(slice(&endpoints));
            let update = known.refresh(&services);
            checks.filter.works = works;
            assert_eq!(checks.sync(&known, update, false).await.is_ok(), works);
            let (status, weight, body) = ask(port).await.unwrap();
            assert_eq!((status, weight), expected, "{endpoints:?}");
            let service = json!({ "namespace": "a", "name": "web" });
            let told = json!({ "service": service, "localEndpoints": weight, "serviceProxyHealthy": works });
            assert_eq!(body, told);
        }
        known.take_service(Change::Deleted(service), &services);
        let update = known.refresh(&services);
        checks.filter.works = true;
        checks.sync(&known, update, false).await.unwrap();
        let is_over = async || match ask(port).await {
            Ok(answer) => Err(format!("somebody still says {answer:?}")),
            Err(_) => Ok(()),
        };
        testing::eventually(ANSWER_LIMIT, is_over).await;
    }
}
