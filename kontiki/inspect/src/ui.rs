//! `kontiki ui`: serves the dashboard on the loopback, and forwards its requests to the masters as the user.
//!
//! Whoever can reach the port gets the page's files and nothing else. Everything else needs the session's secret, which a
//! page gets for a one-time code (docs/decisions/0075).

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use apimachinery::view::View as _;
use axum::{
    Json,
    body::Body,
    extract::Query,
    response::{IntoResponse as _, Response},
};
use clap::Args;
use futures_util::FutureExt;
use http::{Method, Request, StatusCode, request::Parts};
use hyper_util::rt::{TokioIo, TokioTimer};
use kontiki_access::{connection::TargetArgs, routes::STATUS_PATH, store_report::StoreReport};
use kontiki_admin::node_loss;
use kontiki_host::shutdown;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
};

use crate::{
    any_kind::{Api, Failure, JSON},
    history, why,
};

mod assets;
mod browser;
mod forward;
mod guard;
mod login;
pub(crate) mod masters;
mod sockets;
mod yaml;

/// Connections and WebSockets, each.
const OPEN_MAX: usize = 512;
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
const LOGIN_BYTES_MAX: usize = 1024;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `kontiki ui`.
#[derive(Args, Clone, Debug)]
pub struct UiArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// The port on 127.0.0.1 [default: a free one]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Only print the link
    #[arg(long)]
    pub(crate) no_browser: bool,
    /// For development: serve the page from this directory
    #[arg(long, value_name = "DIR", env = "KONTIKI_UI_DIR", hide = true)]
    pub(crate) assets: Option<PathBuf>,
}

/// What all requests share.
struct Ui {
    api: Arc<Api>,
    port: u16,
    assets: assets::Assets,
    login: login::Login,
    masters: masters::Monitor,
    sockets: Arc<Semaphore>,
    /// The printed link has been used.
    used: mpsc::Sender<()>,
}

/// The options of `/ui/why`, `/ui/problems` and `/ui/history`.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Question {
    r#type: String,
    namespace: String,
    name: String,
    limit: Option<u16>,
    before: Option<i64>,
    reveal: bool,
}

/// Runs until a signal.
pub async fn run(args: &UiArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let assets = assets::Assets::load(args.assets.as_deref())?;
    kontiki_host::machine::use_all_descriptors();
    let stop = shutdown::on_signal();
    let api = Arc::new(Api::connect(&args.target).await?);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0)));
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot listen on {address}: choose another --port, or none"))?;
    let port = listener.local_addr()?.port();
    let (used, mut is_used) = mpsc::channel(1);
    let ui = Arc::new(Ui {
        masters: masters::Monitor::new(api.clone()),
        api,
        port,
        assets,
        login: login::Login::new(),
        sockets: Arc::new(Semaphore::new(OPEN_MAX)),
        used,
    });
    let link = |code: String| format!("http://127.0.0.1:{port}/#code={code}");
    say(&format!(
        "The dashboard runs until you press Ctrl-C. This link logs in once:\n\n  {}\n",
        link(ui.login.printed_code())
    ));
    if !args.no_browser {
        match browser::Browser::find() {
            Some(browser) => {
                if let Err(error) = browser.open(&link(ui.login.browser_code(browser.user()))) {
                    say(&format!("Cannot start a browser ({error}): open the link yourself."));
                }
            }
            None => say(&format!(
                "There is no display here. From another machine, run `ssh -L {port}:127.0.0.1:{port} THIS-HOST` and open the link."
            )),
        }
    }
    let connections = Arc::new(Semaphore::new(OPEN_MAX));
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            Some(()) = is_used.recv() => say(&format!("Logged in. For another browser: {}", link(ui.login.printed_code()))),
            accepted = listener.accept() => match (accepted, connections.clone().try_acquire_owned()) {
                (Ok((socket, peer)), Ok(turn)) => {
                    let ui = ui.clone();
                    // It ends with its connection, or with the process.
                    drop(tokio::spawn(FutureExt::boxed(async move {
                        serve(ui, socket, peer).await;
                        drop(turn);
                    })));
                }
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            },
        }
    }
}

async fn serve(ui: Arc<Ui>, socket: TcpStream, peer: SocketAddr) {
    if socket.set_nodelay(true).is_err() {
        return;
    }
    let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
        let ui = ui.clone();
        async move {
            let (parts, body) = request.into_parts();
            let mut response = route(&ui, parts, Body::new(body), peer).await.unwrap_or_else(|it| refusal(&it));
            guard::protect(response.headers_mut());
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    if let Err(error) = builder.serve_connection(TokioIo::new(socket), service).with_upgrades().await {
        tracing::debug!(%error, "a connection of the dashboard ended");
    }
}

fn refusal(failure: &Failure) -> Response {
    (StatusCode::from_u16(failure.code).unwrap_or(StatusCode::BAD_GATEWAY), Json(failure.status())).into_response()
}

async fn route(ui: &Arc<Ui>, parts: Parts, body: Body, peer: SocketAddr) -> Result<Response, Failure> {
    let host = guard::check_origin(&parts, ui.port)?;
    let path = parts.uri.path();
    let is_api = guard::is_api(path);
    if path == "/ui/login" && parts.method == Method::POST {
        return log_in(ui, body, peer).await;
    }
    if path == "/ui/yaml" && parts.method == Method::POST {
        ui.login.check(&parts.headers)?;
        return yaml::convert(body).await;
    }
    if !is_api && parts.method != Method::GET && parts.method != Method::HEAD {
        return Err(Failure::new(405, "MethodNotAllowed", "this path can only be read"));
    }
    if !is_api && !path.starts_with("/ui/") {
        return ui.assets.respond(&parts, host);
    }
    ui.login.check(&parts.headers)?;
    if is_api {
        let subresource = guard::subresource(path)?;
        return match sockets::is_requested(&parts.headers) {
            true => sockets::open(ui, parts, &subresource).await,
            false => forward::request(&ui.api, parts, body).await,
        };
    }
    let question: Question = query(&parts)?;
    let subject = ui.api.subject(&question.r#type, &question.namespace, &question.name);
    match path {
        "/ui/session" => {
            let (cluster, namespace) = (&ui.api.cluster, &ui.api.namespace);
            Ok(Json(json!({"cluster": cluster, "namespace": namespace, "version": env!("CARGO_PKG_VERSION")}))
                .into_response())
        }
        "/ui/masters" => Ok(Json(ui.masters.report().await).into_response()),
        "/ui/why" => Ok(Json(why::explain(&ui.api, &subject.await?).await?).into_response()),
        "/ui/problems" => Ok(Json(why::problems(&ui.api, &question.namespace).await?).into_response()),
        "/ui/node-loss" => Ok(Json(losses(&ui.api).await?).into_response()),
        "/ui/node-summary" => Ok(Json(node_summary(&ui.api, &question.name).await?).into_response()),
        "/ui/history" => {
            let limit = question.limit.unwrap_or(history::LIMIT).clamp(1, history::LIMIT_MAX);
            let options = history::Options { limit, before: question.before, reveal: question.reveal };
            Ok(Json(history::fetch(&ui.api, &subject.await?, options).await?).into_response())
        }
        _ => Err(Failure::new(404, "NotFound", "there is no such route")),
    }
}

fn query<T: DeserializeOwned>(parts: &Parts) -> Result<T, Failure> {
    Query::try_from_uri(&parts.uri)
        .map(|Query(options)| options)
        .map_err(|error| Failure::bad_request(error.body_text()))
}

apimachinery::view! {
    struct LoginRequest, LoginRequestMut {
        "code" code: &'a str,
    }
}

async fn log_in(ui: &Ui, body: Body, peer: SocketAddr) -> Result<Response, Failure> {
    let body = tokio::time::timeout(LOGIN_TIMEOUT, axum::body::to_bytes(body, LOGIN_BYTES_MAX)).await;
    let request: Value = body.ok().and_then(|body| serde_json::from_slice(&body.ok()?).ok()).unwrap_or_default();
    let code = ui.login.redeem(LoginRequest::of(&request).code(), || login::socket_owner(peer, ui.port))?;
    if code == login::Code::Printed && ui.used.try_send(()).is_err() {
        tracing::debug!("a new link is being printed already");
    }
    Ok(Json(BTreeMap::from([("secret", ui.login.secret())])).into_response())
}

/// A node's statistics, which include how full its volumes are. The page reaches nothing else behind `nodes/proxy`.
async fn node_summary(api: &Api, node: &str) -> Result<Value, Failure> {
    if !apimachinery::names::dns1123_subdomain(node).is_empty() {
        return Err(Failure::bad_request("give the name of a node".to_owned()));
    }
    api.get(&format!("/api/v1/nodes/{node}/proxy/stats/summary"), JSON).await
}

async fn losses(api: &Api) -> Result<node_loss::Report, Failure> {
    let status = api.bytes(STATUS_PATH, JSON).await.ok();
    let store: StoreReport = status.and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default();
    node_loss::analyse(&api.kube(), &store.members, &[]).await.map_err(|error| match error {
        kube::Error::Api(status) => Failure::new(status.code, &status.reason, &status.message),
        other => Failure::unavailable(other),
    })
}
