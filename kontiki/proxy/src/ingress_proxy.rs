//! `kontiki ingress-proxy`: what the pods of the built-in Ingress and Gateway proxy run.

use std::{collections::BTreeMap, net::IpAddr, num::NonZero, path::PathBuf};

use anyhow::Result;
use clap::{ArgAction, Args, builder::BoolishValueParser};
use ingress::{
    address_range,
    proxy::{Options, Proxy},
    route_table::{ADMIN_PORT, Certificate, Credentials, Table},
    table_watch::{self, Snapshot},
};
use ipnet::IpNet;
use kontiki_host::{files::PathContext as _, machine, shutdown};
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
    /// The front proxies whose X-Forwarded-For and X-Forwarded-Proto are believed: addresses and ranges, with commas
    #[arg(long, value_name = "RANGES", env = "KONTIKI_TRUSTED_PROXIES", value_parser = ranges)]
    trusted_proxies: Option<Ranges>,
    /// The load balancers whose connections begin with the PROXY protocol: addresses and ranges, with commas
    #[arg(long, value_name = "RANGES", env = "KONTIKI_PROXY_PROTOCOL_FROM", value_parser = ranges)]
    proxy_protocol_from: Option<Ranges>,
}

#[derive(Clone, Debug, Default)]
struct Ranges(Vec<IpNet>);

fn ranges(text: &str) -> Result<Ranges, String> {
    let range = |item: &str| {
        let range = address_range::parse(item);
        range.ok_or_else(|| format!("{item:?} is neither an address nor a range such as 192.0.2.0/24"))
    };
    text.split([',', ' ', '\n']).filter(|item| !item.is_empty()).map(range).collect::<Result<_, _>>().map(Ranges)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TableFile {
    table: Table,
    #[serde(default)]
    certificates: BTreeMap<String, Certificate>,
}

/// Runs the proxy until a signal stops it.
pub fn run(args: &IngressProxyArgs) -> Result<()> {
    machine::use_all_descriptors();
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    // It accepts connections, and serves UDP and the admin port. TCP connections run on the proxy's own threads.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    runtime.block_on(serve(args, threads))
}

async fn serve(args: &IngressProxyArgs, threads: usize) -> Result<()> {
    let stop = shutdown::on_signal();
    let mut options = Options::default();
    (options.address, options.admin_port, options.threads) = (args.address, args.admin_port, threads);
    options.trusted_proxies = args.trusted_proxies.clone().unwrap_or_default().0;
    options.proxy_protocol_from = args.proxy_protocol_from.clone().unwrap_or_default().0;
    if args.access_log {
        options.access_log = Some(Box::new(std::io::stdout()));
    }
    let proxy = Proxy::start(options)?;
    if let Some(path) = &args.table_file {
        let file = read(path).cannot("read", path)?;
        proxy.serve(&file.table, &Credentials::of_certificates(file.certificates));
    }
    let (sender, mut snapshots) = watch::channel(None::<Snapshot>);
    let follow = async {
        match &args.table_secret {
            Some(name) => table_watch::follow_in_pod(name, sender).await,
            None => std::future::pending().await,
        }
    };
    let apply = async {
        while snapshots.changed().await.is_ok() {
            let snapshot = snapshots.borrow_and_update().clone();
            if let Some(snapshot) = snapshot {
                proxy.serve(snapshot.table(), snapshot.credentials());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_ranges_may_be_empty_but_not_misspelt() {
        assert_eq!(format!("{:?}", ranges("10.0.0.0/8, ::1").unwrap().0), "[10.0.0.0/8, ::1/128]");
        assert!(ranges("").unwrap().0.is_empty() && ranges("10.0.0.0/8,cdn").is_err());
    }
}
