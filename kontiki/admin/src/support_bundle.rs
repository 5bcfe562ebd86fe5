//! `kontiki support-bundle`: packs the logs, settings and checks of the machines that respond (docs/decisions/0184).

mod archive;
mod redaction;

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use futures_util::future::join_all;
use http::Request;
use kontiki_access::{
    api_access::{ApiAccess, Transport},
    connection::{Connection, TargetArgs},
    objects,
    service_report::{REPORT_PATH, ServiceReport, Settings},
    store_report::MemberReport,
};
use kontiki_config::Config;
use kontiki_host::config_file;
use kontiki_problems::masters::api_address;
use kube::client::Body;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::archive::Archive;
use crate::{
    cluster::into_items,
    doctor,
    local_service::{LocalService, accepted, text},
    node::listing,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const CHECKS_TIMEOUT: Duration = Duration::from_secs(90);
const PARALLEL_NODES: usize = 32;

/// Flags of `kontiki support-bundle`.
#[derive(Args, Clone, Debug)]
pub struct SupportBundleArgs {
    /// The file to create [default: kontiki-support-TIME.tar.gz]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Writes the bundle, and lists what it lacks.
pub async fn run(args: SupportBundleArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let default = format!("kontiki-support-{}.tar.gz", apimachinery::clock::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = args.file.unwrap_or_else(|| default.into());
    let archive = Archive::create(&path)?;

    let missing = Box::pin(collect(archive, args.target)).await.inspect_err(|_| drop(fs::remove_file(&path)))?;
    missing.iter().for_each(|line| say(&format!("missing: {line}")));
    say(&format!("wrote {}", path.display()));
    Ok(())
}

/// Returns a line for each part that is missing.
async fn collect(mut archive: Archive, target: TargetArgs) -> Result<Vec<String>> {
    let connection = Connection::find(&target);
    let local = match &connection {
        Ok(Connection::Local(cluster, _)) => LocalService::of_cluster(cluster),
        // A cluster that is named need not be this machine's.
        _ if target.kubeconfig.is_some() || target.context.is_some() => Vec::new(),
        _ => {
            let installed = LocalService::installed(target.dir.as_deref());
            if !installed.is_empty() {
                archive.add("config.json", configuration_file())?;
            }
            installed
        }
    };

    if let Err(error) = async { from_cluster(&mut archive, &connection?).await }.await {
        archive.lacks("the cluster", &error);
    }
    for service in &local {
        from_this_machine(&mut archive, service).await?;
    }
    archive.ensure_any_log()?;

    let checks = timeout(CHECKS_TIMEOUT, doctor::for_bundle(target)).await.context("the checks take too long");
    archive.add("doctor.txt", checks.flatten().map(|text| redaction::scrub(&text)))?;
    archive.finish()
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.map_err(|_| anyhow!("no response"))?
}

/// None of these requests needs a quorum.
async fn from_cluster(archive: &mut Archive, connection: &Connection) -> Result<()> {
    let access = connection.api()?.current().await?;
    let members = in_time(connection.store_report()).await?.store.members;
    from_masters(archive, &access, &members).await?;

    let transport = Transport::start(&access, CancellationToken::new()).await?;
    let nodes = serde_json::from_str(&get(&transport, "/api/v1/nodes?resourceVersion=0").await?)?;
    let nodes = Vec::from_iter(into_items(nodes).iter().map(objects::node).filter(|node| !node.simulated));
    for nodes in nodes.chunks(PARALLEL_NODES) {
        let reports = join_all(nodes.iter().map(|node| ask_agent(&transport, &node.name))).await;
        for (node, report) in nodes.iter().zip(reports) {
            match report {
                Ok(report) => archive.add_report("agent", report)?,
                Err(error) => archive.lacks(&format!("node {}", node.name), &error),
            }
        }
    }
    archive.add("pods.txt", get(&transport, "/api/v1/pods?resourceVersion=0").await.and_then(pod_table))
}

async fn from_masters(archive: &mut Archive, access: &ApiAccess, members: &[MemberReport]) -> Result<()> {
    // A master may be reachable only at an address of the kubeconfig, so its response says who it is.
    let known = access.addresses().await?;
    let mut addresses = BTreeSet::from_iter(known.iter().copied());
    addresses.extend(members.iter().filter_map(|member| api_address(&known, member)));
    let ask = async |address| anyhow::Ok(serde_json::from_str(&text(access.get(address, REPORT_PATH).await?).await?)?);
    let reports = join_all(addresses.iter().map(|address| in_time(ask(*address)))).await;

    let mut failures = Vec::new();
    for (address, report) in addresses.into_iter().zip(reports) {
        match report {
            Ok(report) => archive.add_report("server", report)?,
            Err(error) => failures.push((Some(address), error)),
        }
    }

    let no_port = anyhow!("it has no API port: run this as root on it");
    for member in members {
        if !archive.has_log(&member.name, "server") {
            let failure = failures.iter().find(|(address, _)| *address == api_address(&known, member));
            archive.lacks(&format!("master {}", member.name), failure.map_or(&no_port, |(_, error)| error));
        }
    }
    Ok(())
}

async fn get(transport: &Transport, path: &str) -> Result<String> {
    let request = Request::get(path).body(Body::empty())?;
    in_time(async {
        let response = transport.clone().send(request).await.map_err(anyhow::Error::from_boxed)?;
        text(accepted(response).await?).await
    })
    .await
}

async fn ask_agent(transport: &Transport, name: &str) -> Result<ServiceReport> {
    let ask = async |path| get(transport, &format!("/api/v1/nodes/{name}/proxy/{path}")).await;
    let (settings, log) = tokio::try_join!(ask("configz"), ask("logs/"))?;
    Ok(ServiceReport { name: name.to_owned(), settings: serde_json::from_str(&settings)?, log })
}

/// Adds a service that the masters have not delivered. Its log can be read even if it does not run.
async fn from_this_machine(archive: &mut Archive, service: &LocalService) -> Result<()> {
    let LocalService { role, name, .. } = service;
    if archive.has_log(name, role) {
        return Ok(());
    }

    archive.add_log(name, role, service.log().tail())?;
    if *role == "agent" {
        archive.add(&format!("{name}/agent.json"), service.get("/configz").await)?;
        archive.add(&format!("{name}/pods.txt"), service.get("/pods").await.and_then(pod_table))?;
    }
    Ok(())
}

fn configuration_file() -> Result<String> {
    // The reason may quote a value.
    let file = Config::read(&config_file::path()).ok().context("the file cannot be used: see `kontiki doctor`")?;
    let (_, config) = file.context("there is no configuration file")?;
    Ok(serde_json::to_string_pretty(&Settings::new(config.0))?)
}

fn pod_table(list: String) -> Result<String> {
    Ok(listing::table(&listing::rows(&listing::decode(&list)?)))
}
