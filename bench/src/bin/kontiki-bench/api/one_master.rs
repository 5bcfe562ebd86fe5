//! Measures one master without a peer: the cost of watches that match nothing, and 100,000 pods.

use std::time::{Duration, Instant};

use anyhow::Result;
use bench::{
    api::{self, Operation},
    api_pods, api_watchers,
    masters::Masters,
    processes,
    table::{self, say},
};

use super::{
    arguments::Arguments,
    measuring::{REST, costed},
};

/// Lists of each form; the median is kept.
const LISTS: usize = 5;
const UNWANTED: &str =
    "extra CPU time per selector for an update that matches none of 1,000 watchers with 100 selectors";
const LARGE: &str = "100,000 pods of 7 KiB";

/// Whether the arguments select any of its rows.
pub(crate) fn is_wanted(arguments: &Arguments) -> bool {
    arguments.wants_slow(UNWANTED) || arguments.wants_slow(LARGE)
}

/// Prints the table.
pub(crate) async fn measure(arguments: &Arguments) -> Result<()> {
    say("\n| what | 1 master |\n|---|---|");
    if arguments.wants_slow(UNWANTED) {
        say(&format!("| {UNWANTED} | {} |", unwanted(arguments).await?));
    }
    if arguments.wants_slow(LARGE) {
        for (what, figure) in large(arguments).await? {
            say(&format!("| {LARGE}: {what} | {figure} |"));
        }
    }
    Ok(())
}

/// What a watch costs whom no event concerns: how much more an update costs, for each selector.
async fn unwanted(arguments: &Arguments) -> Result<String> {
    let master = Masters::start(&arguments.kontiki, 1).await?;
    let (endpoints, pids) = (master.endpoints(), master.pids());
    api::fill(&endpoints[0]).await?;
    let duration = arguments.duration();
    let mut costs = [Duration::ZERO; 2];
    for (with, cost) in costs.iter_mut().enumerate() {
        let watches = if with == 1 { Some(api_watchers::bystanders(&endpoints[0]).await?) } else { None };
        let mut runs = Vec::new();
        for _ in 0..arguments.runs {
            runs.push(costed(&pids, api::run(Operation::Update, duration, endpoints)).await?);
        }
        *cost = table::median(runs).map_or(Duration::ZERO, |run| run.servers);
        drop(watches);
    }
    let more = costs[1].saturating_sub(costs[0]) / u32::try_from(api_watchers::SELECTORS)?;
    Ok(format!(
        "{:.2} µs ({} instead of {})",
        more.as_secs_f64() * 1e6,
        table::micros(costs[1]),
        table::micros(costs[0])
    ))
}

/// What a master does with many pods.
async fn large(arguments: &Arguments) -> Result<Vec<(String, String)>> {
    let master = Masters::start(&arguments.kontiki, 1).await?;
    let (endpoint, pid) = (&master.endpoints()[0], master.pids()[0]);
    let start = Instant::now();
    api_pods::fill(endpoint).await?;
    let rate = api_pods::PODS as f64 / start.elapsed().as_secs_f64();
    let mut rows = vec![("made".to_owned(), format!("{rate:.0}/s"))];
    let mut memory = processes::proportional_mebibytes(pid)?;
    rows.push(("memory of the master (PSS), at once".to_owned(), format!("{memory:.0} MiB")));
    tokio::time::sleep(REST).await;
    memory = processes::proportional_mebibytes(pid)?;
    rows.push(("the same a minute later".to_owned(), format!("{memory:.0} MiB")));
    let mut connection = endpoint.connect().await?;
    for (form, accept) in [("JSON", api::JSON), ("protobuf", api_pods::PROTOBUF)] {
        let mut times = Vec::new();
        let mut bytes = 0;
        for _ in 0..LISTS {
            let (time, size) = api_pods::list(&mut connection, accept).await?;
            times.push(time);
            bytes = size;
        }
        times.sort();
        let what = format!("a list of {} as {form}, {:.0} MiB", api_pods::LISTED, bytes as f64 / 1024.0 / 1024.0);
        rows.push((what, format!("{:.0} ms", times[LISTS / 2].as_secs_f64() * 1e3)));
    }
    Ok(rows)
}
