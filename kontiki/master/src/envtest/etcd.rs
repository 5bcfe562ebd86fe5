//! envtest's `etcd`. The store is in the API server's process, so this only says that it is healthy, and where the data belongs.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use axum::{Router, body::Body, routing::get};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};

const DATA_DIR: &str = "/kontiki/data-dir";

/// The flags that envtest gives etcd.
#[derive(clap::Args, Debug)]
#[command(args_override_self = true)]
pub struct EtcdArgs {
    /// Where the API server keeps its objects
    #[arg(long)]
    data_dir: PathBuf,
    /// Where /health is served
    #[arg(long, value_name = "URL", value_parser = address)]
    listen_client_urls: String,
    /// Not needed, since the API server is the only client
    #[arg(long, alias = "listen-peer-urls", value_name = "URL")]
    advertise_client_urls: Option<String>,
}

pub(super) fn address(url: &str) -> Result<String> {
    Ok(url.strip_prefix("http://").context("give one URL, such as http://127.0.0.1:2379")?.trim_end_matches('/').into())
}

/// Runs until a signal ends the process.
pub async fn run(args: EtcdArgs) -> Result<()> {
    let (dir, address) = (std::path::absolute(args.data_dir)?.display().to_string(), args.listen_client_urls);
    let routes = Router::new().route("/health", get(r#"{"health":"true"}"#)).route(DATA_DIR, get(dir));
    let listener = TcpListener::bind(&address).await.with_context(|| format!("cannot listen at {address}"))?;
    Ok(axum::serve(listener, routes).await?)
}

/// Asks the process at `address` for its data directory. envtest keeps that when a test restarts the API server.
pub(super) async fn data_dir(address: &str) -> Result<PathBuf> {
    let ask = async {
        let (mut sender, _) = client_base::http1::handshake(TcpStream::connect(address).await?).await?;
        let request = http::Request::get(DATA_DIR).header(http::header::HOST, address).body(String::new())?;
        let response = sender.send_request(request).await?;
        ensure!(response.status().is_success(), "it names no data directory");
        let body = axum::body::to_bytes(Body::new(response.into_body()), 8192).await?;
        anyhow::Ok(String::from_utf8(body.into())?)
    };
    Ok(timeout(Duration::from_secs(10), ask).await??.into())
}
