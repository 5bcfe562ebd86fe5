//! Compares what is not a rate: watch fan-out, the time until a server is ready, and memory at rest.

use std::time::Duration;

use anyhow::Result;
use bench::{
    api::{self, Endpoint, Kind, Operation},
    api_watchers,
    masters::Masters,
    processes, table,
    test_clusters::master_pids,
};
use test_cluster::Cluster;

use super::{
    arguments::Arguments,
    measuring::{NONE, REST, say_head, say_row},
    servers::{Processes, Server},
};

const FAN_OUT: &str = "watch: 500 updates delivered to 100 watchers";
const READY: &str = "ready after its start";
const MEMORY: &str = "memory of a master (PSS), idle for a minute, two nodes";

fn servers(arguments: &Arguments) -> Vec<Server> {
    arguments.servers().into_iter().filter(|server| *server != Server::Ceiling).collect()
}

/// Whether the arguments select any of its rows.
pub(crate) fn is_wanted(arguments: &Arguments) -> bool {
    let has_rows = arguments.wants(FAN_OUT) || arguments.wants(READY) || arguments.wants_slow(MEMORY);
    has_rows && !servers(arguments).is_empty()
}

/// Prints the table. One server runs at a time.
pub(crate) async fn measure(arguments: &Arguments) -> Result<()> {
    let servers = servers(arguments);
    let titles: Vec<String> = servers.iter().map(|server| server.title().to_owned()).collect();
    say_head("what", &titles);
    let (mut fan_out, mut young, mut filled) = (Vec::new(), Vec::new(), Vec::new());
    for server in servers.iter().filter(|_| arguments.wants(FAN_OUT) || arguments.wants(READY)) {
        let mut started = server.start(&arguments.kontiki, Kind::ConfigMap).await?;
        if arguments.wants(FAN_OUT) {
            // kube-apiserver ends the watches of those who cannot keep up, and a busy machine keeps up with nothing.
            let time = median_fan_out(arguments, started.endpoints()).await;
            fan_out.push(time.map_or_else(|error| error.to_string(), table::seconds));
        }
        if arguments.wants(READY) {
            let (first, second) = ready(arguments, &mut started.processes).await?;
            young.push(first);
            filled.push(second);
        }
    }
    if arguments.wants(FAN_OUT) {
        say_row(FAN_OUT, &fan_out);
    }
    if arguments.wants(READY) {
        say_row(&format!("{READY}, 500 objects"), &young);
        say_row(&format!("{READY}, after a load of creates"), &filled);
    }
    if arguments.wants_slow(MEMORY) {
        let mut cells = Vec::new();
        for server in servers {
            cells.push(memory(arguments, server).await?);
        }
        say_row(MEMORY, &cells);
    }
    Ok(())
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}

async fn median_fan_out(arguments: &Arguments, endpoints: &[Endpoint]) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..arguments.runs {
        times.push(api_watchers::run(endpoints).await?);
    }
    Ok(median(times))
}

/// How long one server takes from its start until it is ready: as it is, and after a load of creates.
async fn ready(arguments: &Arguments, running: &mut Processes) -> Result<(String, String)> {
    match running {
        Processes::Kontiki(masters) => {
            let young = median_restart(arguments, masters).await?;
            let duration = arguments.duration() * arguments.runs;
            let created = api::run(Operation::Create, duration, masters.endpoints()).await?.count;
            let filled = median_restart(arguments, masters).await?;
            Ok((table::seconds(young), format!("{} ({created} objects)", table::seconds(filled))))
        }
        Processes::Kubernetes(peer) => {
            Ok((format!("{} (no objects)", table::seconds(peer.ready_after())), NONE.into()))
        }
        Processes::Ceiling(_) => Ok((NONE.into(), NONE.into())),
    }
}

async fn median_restart(arguments: &Arguments, masters: &mut Masters) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..arguments.runs {
        times.push(masters.restart().await?);
    }
    Ok(median(times))
}

/// The memory of each master with two nodes, or of each kube-apiserver and etcd member without nodes.
async fn memory(arguments: &Arguments, server: Server) -> Result<String> {
    let masters = match server {
        Server::One => "1",
        Server::Three => "3",
        Server::Peer | Server::SinglePeer | Server::Ceiling => {
            let started = server.start_empty(&arguments.kontiki).await?;
            let sizes: Vec<String> = rested(&started.pids()).await?.iter().map(|size| format!("{size:.0}")).collect();
            return Ok(format!("{} MiB, no nodes", sizes.join(" + ")));
        }
    };
    let program = std::fs::canonicalize(&arguments.kontiki)?;
    let cluster = Cluster::up(program, &["--masters", masters, "--workers", "2"]);
    let sizes = rested(&master_pids(&cluster)).await?;
    let (least, most) = sizes.iter().fold((f64::MAX, 0.0_f64), |(a, b), size| (a.min(*size), b.max(*size)));
    Ok(format!("{least:.0} to {most:.0} MiB"))
}

/// The memory of each process after a rest, which is what is asked for: there is no condition to wait for.
async fn rested(pids: &[i32]) -> Result<Vec<f64>> {
    tokio::time::sleep(REST).await;
    pids.iter().copied().map(processes::proportional_mebibytes).collect()
}
