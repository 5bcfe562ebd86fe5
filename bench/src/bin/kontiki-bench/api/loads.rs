//! Compares the rates of get, list, update and create: between servers, or between two builds.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use bench::{
    api::{CONNECTIONS, Clients, Kind, Operation},
    table::{self, Run, say},
    turns,
};

use super::{
    arguments::Arguments,
    measuring::{NONE, costed, say_head, say_row},
    servers::{Server, Started},
};

/// A load's name and its operation.
type Load = (&'static str, Operation);

/// Reads come first and creates last, so that no load depends on how much an earlier one has written.
const LOADS: [Load; 4] = [
    ("get", Operation::Get),
    ("list of 500", Operation::List),
    ("update", Operation::Update),
    ("create", Operation::Create),
];
/// The ratios of rates that are shown if both servers are chosen.
const RATIOS: [(Server, Server); 4] = [
    (Server::Three, Server::Peer),
    (Server::Three, Server::One),
    (Server::One, Server::SinglePeer),
    (Server::One, Server::Ceiling),
];
/// A load runs for this long before it is measured.
const WARM_UP: Duration = Duration::from_millis(500);

/// The selected kinds, each with its selected loads.
fn selected(arguments: &Arguments) -> Vec<(Kind, Vec<Load>)> {
    let mut all = Vec::new();
    for &kind in &arguments.kinds {
        let mut loads = LOADS.to_vec();
        loads.retain(|&(name, operation)| {
            arguments.wants_load(name, operation) && (operation != Operation::List || kind == Kind::ConfigMap)
        });
        if !loads.is_empty() && arguments.servers().iter().any(|server| server.serves(kind)) {
            all.push((kind, loads));
        }
    }
    all
}

/// Whether the arguments select any load.
pub(crate) fn is_wanted(arguments: &Arguments) -> bool {
    !selected(arguments).is_empty()
}

/// Prints the table of the servers. Each is restarted with an empty store for each kind, and is the only one that runs meanwhile.
pub(crate) async fn compare_servers(arguments: &Arguments) -> Result<()> {
    let servers = arguments.servers();
    say_head(&format!("load, {CONNECTIONS} connections"), &head(&servers));
    for (kind, loads) in selected(arguments) {
        let mut rows: Vec<Vec<(Server, Run)>> = vec![Vec::new(); loads.len()];
        for server in servers.iter().copied().filter(|server| server.serves(kind)) {
            let failed = || format!("measuring {} on {}", kind.title(), server.title());
            let started = server.start(&arguments.kontiki, kind).await.with_context(failed)?;
            for (&(_, operation), row) in loads.iter().zip(&mut rows) {
                row.push((server, median_run(arguments, &started, kind, operation).await.with_context(failed)?));
            }
        }
        for ((name, _), row) in loads.iter().zip(&rows) {
            say_row(&format!("{}: {name}", kind.title()), &cells(&servers, row));
        }
    }
    Ok(())
}

async fn warm_clients(started: &Started, kind: Kind, operation: Operation) -> Result<Clients> {
    let mut clients = Clients::connect(kind, operation, started.endpoints()).await?;
    clients.run(WARM_UP).await?;
    Ok(clients)
}

async fn median_run(arguments: &Arguments, started: &Started, kind: Kind, operation: Operation) -> Result<Run> {
    let mut clients = warm_clients(started, kind, operation).await?;
    let (pids, mut runs) = (started.pids(), Vec::new());
    // Without a pause, so that what a server puts off falls into its runs.
    for _ in 0..arguments.runs {
        runs.push(costed(&pids, clients.run(arguments.duration())).await?);
    }
    table::median(runs).context("there was no run")
}

fn ratios(servers: &[Server]) -> Vec<(Server, Server)> {
    RATIOS.into_iter().filter(|(first, second)| servers.contains(first) && servers.contains(second)).collect()
}

fn head(servers: &[Server]) -> Vec<String> {
    let mut head: Vec<String> = servers.iter().map(|server| server.title().to_owned()).collect();
    let costs = format!("CPU time per operation: {}, generator", head.join(", "));
    head.extend(ratios(servers).into_iter().map(|(first, second)| format!("{} / {}", first.title(), second.title())));
    head.push(costs);
    head
}

/// The cells below [`head`]. The generator's CPU time is that of the first server's run.
fn cells(servers: &[Server], row: &[(Server, Run)]) -> Vec<String> {
    let run = |wanted: Server| row.iter().find(|(server, _)| *server == wanted).map(|(_, run)| run);
    let mut cells: Vec<String> =
        servers.iter().map(|server| table::cell(run(*server).map(|run| &run.figures))).collect();
    for (first, second) in ratios(servers) {
        let ratio = run(first).zip(run(second)).map(|(first, second)| first.figures.rate / second.figures.rate);
        cells.push(ratio.map_or(NONE.into(), |ratio| format!("{ratio:.2}×")));
    }
    let mut costs: Vec<Option<Duration>> = servers.iter().map(|server| run(*server).map(|run| run.servers)).collect();
    costs.push(row.first().map(|(_, run)| run.generator));
    let costs: Vec<String> = costs.into_iter().map(|cost| cost.map_or(NONE.into(), table::micros)).collect();
    cells.push(costs.join(", "));
    cells
}

/// Prints the table of two builds with three masters each. Each build has each load for as long as all runs would take.
pub(crate) async fn compare_builds(arguments: &Arguments, other: &Path) -> Result<()> {
    say(turns::HEAD);
    for (kind, loads) in selected(arguments) {
        let builds = [Server::Three.start(&arguments.kontiki, kind).await?, Server::Three.start(other, kind).await?];
        let pids = builds.each_ref().map(Started::pids);
        for (name, operation) in loads {
            let mut clients =
                [warm_clients(&builds[0], kind, operation).await?, warm_clients(&builds[1], kind, operation).await?];
            let mut errors = [0_u64; 2];
            let turn = async |build: usize, duration: Duration, _round: u64| {
                let figures = clients[build].run(duration).await?;
                errors[build] += figures.errors;
                anyhow::Ok(figures.count)
            };
            let (name, duration) = (format!("{}: {name}", kind.title()), arguments.duration() * arguments.runs);
            say(&turns::alternate(&name, duration, [pids[0].as_slice(), pids[1].as_slice()], turn).await?);
            if errors != [0, 0] {
                say(&format!("| {name}, failed requests | {} | {} | |", errors[0], errors[1]));
            }
        }
    }
    Ok(())
}
