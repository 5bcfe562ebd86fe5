//! `kontiki ingress-proxy`: what the pods of the built-in Ingress and Gateway proxy run.

use std::{net::IpAddr, num::NonZero, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::{ArgAction, Args, builder::BoolishValueParser};
use ingress::{
    proxy::{Options, Proxy},
    table::{ADMIN_PORT, Certificates, Table},
};
use serde::Deserialize;

use crate::{machine, shutdown};

/// On a large machine, more threads would cost memory and serve no more requests.
const THREADS_MAX: usize = 8;

/// Flags of `kontiki ingress-proxy`.
#[derive(Args, Clone, Debug)]
pub(crate) struct IngressProxyArgs {
    /// A JSON file with `table` and `certificates`, to serve without a cluster
    #[arg(long, value_name = "FILE")]
    table_file: PathBuf,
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

pub(crate) fn run(args: &IngressProxyArgs) -> Result<()> {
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
    let file = read(&args.table_file).with_context(|| format!("cannot read {}", args.table_file.display()))?;
    proxy.apply(&file.table, &file.certificates);
    proxy.run(stop.cancelled()).await;
    Ok(())
}

fn read(path: &std::path::Path) -> Result<TableFile> {
    Ok(serde_json::from_slice(&std::fs::read(path)?)?)
}
