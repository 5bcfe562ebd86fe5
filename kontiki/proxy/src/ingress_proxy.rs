//! `kontiki ingress-proxy`: what the pods of the built-in Ingress and Gateway proxy run.

use std::{net::IpAddr, num::NonZero, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::{ArgAction, Args, builder::BoolishValueParser};
use ingress::{
    feed::{self, Snapshot},
    proxy::{Options, Proxy},
    table::{ADMIN_PORT, Certificates, Table},
};
use kontiki_host::{machine, shutdown};
use serde::Deserialize;
use tokio::sync::watch;

/// On a large machine, more threads would cost memory and serve no more requests.
const THREADS_MAX: usize = 8;

/// Flags of `kontiki ingress-proxy`.
#[derive(Args, Clone, Debug)]
pub struct IngressProxyArgs {
    /// The proxy's name, which begins the names of the Secrets that hold its table
    #[arg(long, value_name = "NAME", required_unless_present = "table_file", conflicts_with = "table_file")]
    table_secret: Option<String>,
    /// A JSON file with `table` and `certificates`, to serve without a cluster
    #[arg(long, value_name = "FILE")]
    table_file: Option<PathBuf>,
    /// The address to listen on [default: all]
    #[arg(long)]
    address: Option<IpAddr>,
    /// The port of /healthz, /readyz and /metrics
    #[arg(long, default_value_t = ADMIN_PORT)]
    admin_port: u16,
    /// Whether each request is logged to the standard output
    #[arg(long, value_name = "on|off", env = "KONTIKI_ACCESS_LOG", default_value = "on")]
    #[arg(action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    access_log: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TableFile {
    table: Table,
    #[serde(default)]
    certificates: Certificates,
}

/// Runs the proxy until a signal stops it.
pub fn run(args: &IngressProxyArgs) -> Result<()> {
    machine::use_all_descriptors();
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?.block_on(serve(args))
}

async fn serve(args: &IngressProxyArgs) -> Result<()> {
    let stop = shutdown::on_signal();
    let mut options = Options::default();
    (options.address, options.admin_port) = (args.address, args.admin_port);
    if args.access_log {
        options.access_log = Some(Box::new(std::io::stdout()));
    }
    let proxy = Proxy::start(options)?;
    if let Some(path) = &args.table_file {
        let file = read(path).with_context(|| format!("cannot read {}", path.display()))?;
        proxy.apply(&file.table, &file.certificates);
    }
    let (sender, mut snapshots) = watch::channel(None::<Snapshot>);
    let follow = async {
        match &args.table_secret {
            Some(name) => feed::follow(name, sender).await,
            None => std::future::pending().await,
        }
    };
    let apply = async {
        while snapshots.changed().await.is_ok() {
            let snapshot = snapshots.borrow_and_update().clone();
            if let Some(Snapshot { table, certificates }) = snapshot {
                proxy.apply(&table, &certificates);
            }
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = proxy.run(stop.cancelled()) => Ok(()),
        followed = follow => Ok(followed?),
        () = apply => Ok(()),
    }
}

fn read(path: &std::path::Path) -> Result<TableFile> {
    Ok(serde_json::from_slice(&std::fs::read(path)?)?)
}
