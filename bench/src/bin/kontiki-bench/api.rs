//! The API part of `make bench`: one and three masters, compared with kube-apiserver and a server that does no work.

mod admission;
mod arguments;
mod facts;
mod loads;
mod measuring;
mod one_master;
mod servers;

use anyhow::Result;
use bench::{api_admission, api_ceiling, kube_apiserver, table::say};
use clap::Parser as _;

use self::{arguments::Arguments, servers::Server};

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    arguments.etcd.apply()?;
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    let runtime = bench::runtime(arguments.ceiling.is_some())?;
    if let (Some(port), Some(pki)) = (arguments.webhook, &arguments.pki) {
        return runtime.block_on(api_admission::serve(port, pki));
    }
    match (arguments.ceiling, &arguments.pki) {
        (Some(port), Some(pki)) => runtime.block_on(api_ceiling::serve(([127, 0, 0, 1], port).into(), pki)),
        _ => runtime.block_on(async {
            tokio::select! {
                biased;
                // The servers are ended on the way out.
                _ = tokio::signal::ctrl_c() => Ok(()),
                measured = measure(&arguments) => measured,
            }
        }),
    }
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let with_loads = loads::is_wanted(arguments);
    if let Some(other) = &arguments.against {
        anyhow::ensure!(with_loads, "--against compares only loads, and none is selected: see --help");
        return loads::compare_builds(arguments, other).await;
    }
    let (with_facts, with_one_master) = (facts::is_wanted(arguments), one_master::is_wanted(arguments));
    let with_admission = arguments.wants_slow(admission::NAME);
    anyhow::ensure!(with_loads || with_facts || with_one_master || with_admission, "nothing is selected: see --help");
    let has_peer = arguments.servers().iter().any(|server| matches!(server, Server::Peer | Server::SinglePeer));
    if with_admission || (has_peer && (with_loads || with_facts)) {
        say(&kube_apiserver::versions()?);
    }
    if with_loads {
        loads::compare_servers(arguments).await?;
    }
    if with_facts {
        facts::measure(arguments).await?;
    }
    if with_one_master {
        one_master::measure(arguments).await?;
    }
    if with_admission {
        admission::measure(arguments).await?;
    }
    Ok(())
}
